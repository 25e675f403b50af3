//! Runs `hotspare drill run` from the preflight checks to the verdict.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_api::client::{ClientArgs, ClientError};
use hotspare_api::document::StatusDoc;
use hotspare_api::operations::{FinishDrill, SendTest};
use hotspare_cluster_core::drill::{Fault, Verdict};
use hotspare_cluster_core::operation::Operation;
use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, Topic, Topics as _};
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::last_commit;
use hotspare_types::{PartitionId, Slot};
use hotspare_verify::verify;
use hotspare_windows::changelog::Counters;

use super::client::{ClusterClient, new_request_id, with_all_nodes};
use super::engine::{Drill, poll};
use super::lease::Lease;
use super::preflight::{Redundancy, objections, passing_problem};
use super::progress::Progress;
use super::remote::RemoteCluster;
use super::report::{Condition, Report, ScenarioReport};
use super::results::Outcome;
use super::settings::ClusterSettings;
use super::{DrillError, Options, Scenario};
use crate::outage::OutageReader;

/// How much later a commit may become visible in the output topic than in the changelog.
const MARKER_DELAY: Duration = Duration::from_millis(500);
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_millis(250);
/// How long verification waits for the cluster to consume the remaining input.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs only the preflight checks, and returns the status that passed them.
pub fn dry_run(config: &Config, args: &ClientArgs, options: &Options) -> Result<StatusDoc, DrillError> {
    preflight(ClusterClient::new(args).status()?, config, args, options)
}

fn preflight(
    status: StatusDoc,
    config: &Config,
    args: &ClientArgs,
    options: &Options,
) -> Result<StatusDoc, DrillError> {
    if let Some(wrong) = args.wrong_cluster(&status.cluster) {
        return Err(DrillError::Refused(vec![wrong]));
    }
    if status.has_quorum && args.token_file.is_some() {
        Lease::check(args, options)?;
    }
    let mut reasons = objections(&status, &options.scenarios, options.partition);
    let absence = ClusterSettings::new(&status.settings, config, options).absence();
    if options.scenarios.contains(&Scenario::StayAway) && absence > Fault::DURATION_MAX {
        reasons.push(format!(
            "stay-away would freeze a node for {} s, and at most {} s are allowed. Repair: lower --protected-within or \
             planner.rebalance_after",
            absence.as_secs(),
            Fault::DURATION_MAX.as_secs()
        ));
    }
    if options.sends_tests && status.delivery.is_empty() {
        reasons.push("--send-test needs a receiver. Repair: add [delivery] to the nodes".to_owned());
    }
    if reasons.is_empty() {
        reasons.extend(topic_objection(config, &status)?);
    }
    if reasons.is_empty() { Ok(status) } else { Err(DrillError::Refused(reasons)) }
}

/// Checks that the configuration leads to the topics of the cluster that responded.
fn topic_objection(config: &Config, status: &StatusDoc) -> Result<Option<String>, DrillError> {
    let (log, names) = (KafkaLog::new(config.kafka_options())?, config.topic_names());
    let repair = format!("Repair: pass the configuration of a node of cluster \"{}\" with --config", status.cluster);
    let only_input = status.partitions.iter().all(|partition| partition.input.is_none()).then_some(&Topic::Input);
    for topic in only_input.into_iter().chain(Topic::written(status.open_alarms.is_some())).copied() {
        if log.partitions(topic)?.is_none() {
            return Ok(Some(format!("the {topic} topic \"{}\" does not exist. {repair}", names.of(topic))));
        }
    }
    let is_own = block_on(last_commit::<Counters>(&log, PartitionId(0)))?
        .is_some_and(|last| last.origin.is_none_or(|origin| origin.cluster_mismatch(&status.cluster_id).is_none()));
    Ok((!is_own).then(|| format!("this cluster does not write to \"{}\". {repair}", names.of(Topic::Changelog))))
}

/// Gives nodes that have just started the time to become ready. Returns the last status.
fn wait_for_start(args: &ClientArgs, options: &Options, progress: &mut Progress<'_>) -> Result<StatusDoc, DrillError> {
    let (mut client, start) = (ClusterClient::new(args), Instant::now());
    loop {
        let status = client.status()?;
        match passing_problem(&status, &options.scenarios)
            .filter(|_| start.elapsed() < START_TIMEOUT.min(options.back_within))
        {
            Some(problem) => progress.waiting(&problem),
            None => return Ok(status),
        }
        poll(&options.stop, START_INTERVAL, || Ok(false))?;
    }
}

/// Runs a drill and blocks until it ends. An error means that no fault was injected; later problems are in the report.
pub fn run(
    config: &Config,
    args: &ClientArgs,
    options: &Options,
    progress: &mut dyn FnMut(String),
) -> Result<Report, DrillError> {
    let mut progress = Progress::new(progress);
    let status = wait_for_start(args, options, &mut progress)?;
    let args = &with_all_nodes(args, &status);
    let status = preflight(status, config, args, options)?;
    let settings = ClusterSettings::new(&status.settings, config, options);
    let log = KafkaLog::new(config.kafka_options())?;
    let reader = OutageReader::of_commits(&log, &status.partitions)?;
    let lease = Lease::acquire(args, options)?;
    let nodes = status.nodes.iter().map(|node| (node.slot.0.clone(), node.version.clone().unwrap_or_default()));
    let mut report = Report {
        verdict: Verdict::Unknown,
        detail: String::new(),
        cluster: status.cluster.clone(),
        drill: lease.drill,
        by: None,
        exact: None,
        in_time: None,
        test_events: Vec::new(),
        reason: options.reason.clone(),
        version: env!("CARGO_PKG_VERSION"),
        nodes: nodes.collect(),
        partitions: status.partitions.len(),
        settings_ms: settings.by_key(),
        before: Condition::of(&status),
        after: None,
        ended_early: None,
        scenarios: Vec::new(),
        verify: None,
        command: command(options),
    };
    let (operations, redundancy) = (ClusterClient::for_operations(args), Redundancy::of(&status));
    let mut cluster = RemoteCluster { settings, options, operations, lease, progress, redundancy, drained: None };
    let mut drill = Drill::new(&mut cluster, ClusterClient::new(args), reader, status, &options.stop);
    let result = run_scenarios(&mut drill, config, &log, &mut report);
    if let Err(error) = &result {
        drill.target.progress.print(format!("the drill ends early: {error}"));
        report.ended_early = Some(error.to_string());
        drill.target.heal(&drill.status);
    }
    report.after = drill.client.status().ok().as_ref().map(Condition::of);
    report.by = drill.client.get(&format!("/v1/operations/{}", report.drill)).ok().map(|drill: Operation| drill.by);
    report.judge(matches!(result, Err(DrillError::Failed(_))));
    for &skipped in options.scenarios.iter().skip(report.scenarios.len()) {
        report.scenarios.push(ScenarioReport::of(skipped, skipped.objective(&settings), options.repeat, Vec::new()));
    }
    if let Err(error) = drill.target.operations.submit(&finish_request(options, &report), "") {
        drill.target.progress.print(format!("cannot record the result in the cluster: {error}"));
    }
    Ok(report)
}

fn run_scenarios(
    drill: &mut Drill<'_, RemoteCluster<'_>>,
    config: &Config,
    log: &KafkaLog,
    report: &mut Report,
) -> Result<(), DrillError> {
    let RemoteCluster { settings, options, .. } = *drill.target;
    let mut verification = verify::Options {
        states: Some(options.states.clone()),
        catch_up_timeout: CATCH_UP_TIMEOUT,
        stop: Arc::clone(&options.stop),
        ..verify::Options::default()
    };
    verify::save_states(config, &verification)?;
    drill.pause(MARKER_DELAY)?;
    for partition in (0..drill.reader.partitions).map(PartitionId) {
        verification.outputs_from.insert(partition, log.bounds(Topic::Output, partition)?.1);
    }
    drill.target.progress.print(format!("{} begins: {}", report.drill, drill.status.summary));
    let mut tested = BTreeSet::new();
    for &scenario in &options.scenarios {
        let mut samples = Vec::new();
        let result = (0..options.repeat).try_for_each(|turn| {
            let (sample, recovery) = drill.run_scenario(scenario, turn)?;
            let mut line = format!(
                "{} {} of {}: {}: {}",
                scenario.name(),
                turn + 1,
                options.repeat,
                sample.slot,
                sample.describe(scenario.measure())
            );
            if scenario.fails_zone() {
                line += &format!(" ({})", sample.detail);
            }
            drill.target.progress.print(line);
            for successor in sample.events.iter().map(|event| &event.to.slot) {
                if options.sends_tests && tested.insert(successor.clone()) {
                    report.test_events.push(send_test(&mut drill.target.operations, successor));
                }
            }
            samples.push(sample);
            recovery
        });
        report.scenarios.push(ScenarioReport::of(scenario, scenario.objective(&settings), options.repeat, samples));
        result?;
    }
    drill.target.progress.print("verifying the open windows, and all outputs since the start of the drill".to_owned());
    report.verify = Some(verify::run(config, &verification)?);
    Ok(())
}

fn send_test(client: &mut ClusterClient, slot: &Slot) -> Outcome {
    match client.post::<Vec<String>>(SendTest::PATH, &SendTest { slot: slot.clone() }, &new_request_id()) {
        Ok(receivers) => Outcome::new(Verdict::Pass, format!("{slot} has reached {}", receivers.join(", "))),
        Err(ClientError::Refused { status: 409, detail, .. }) => {
            Outcome::new(Verdict::Fail, format!("the test event of {slot} has failed: {detail}"))
        }
        Err(error) => Outcome::new(Verdict::Unknown, format!("{slot} has not confirmed its test event: {error}")),
    }
}

fn finish_request(options: &Options, report: &Report) -> FinishDrill {
    let verdicts = options.scenarios.iter().map(|scenario| {
        let result = report.scenarios.iter().find(|result| result.scenario == *scenario);
        (scenario.name().to_owned(), result.map_or(Verdict::Unknown, |result| result.verdict))
    });
    let detail = format!("{}: {}", report.verdict.name(), report.detail).chars().take(1000).collect();
    FinishDrill { drill: report.drill, verdicts: verdicts.collect(), detail }
}

fn command(options: &Options) -> String {
    let names: Vec<&str> = options.scenarios.iter().map(|scenario| scenario.name()).collect();
    let partition = options.partition.map_or_else(String::new, |partition| format!(" --partition {partition}"));
    let mut command = format!("hotspare drill run {} --repeat {}{partition}", names.join(" "), options.repeat);
    if options.scenarios.contains(&Scenario::StayAway) {
        command += &format!(" --protected-within {}ms", options.protected_within.as_millis());
    }
    if options.sends_tests {
        command += " --send-test";
    }
    command
}
