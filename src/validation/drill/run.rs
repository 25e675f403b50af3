//! Runs `hotspare drill run` from the preflight checks to the verdict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hotspare_api::client::ClientArgs;
use hotspare_api::document::StatusDoc;
use hotspare_api::operations::FinishDrill;
use hotspare_cluster::Verdict;
use hotspare_config::Config;

use super::client::ClusterClient;
use super::engine::Drill;
use super::lease::Lease;
use super::preflight::{Redundancy, objections};
use super::probe::Probe;
use super::remote::RemoteCluster;
use super::report::{Condition, Report, ScenarioReport, ms};
use super::{DrillError, Options};
use crate::generate::feed::spawn_feed;
use crate::outage::OutputReader;
use crate::verify;

/// A partition without output for this long is too quiet to measure.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long verification waits for the cluster to consume the remaining input.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs only the preflight checks, and returns the status that passed them.
pub fn dry_run(args: &ClientArgs, options: &Options) -> Result<StatusDoc, DrillError> {
    let status = ClusterClient::new(args).status()?;
    let reasons = objections(&status, &options.scenarios, options.partition);
    if reasons.is_empty() { Ok(status) } else { Err(DrillError::Refused(reasons)) }
}

/// Runs a drill and blocks until it ends. An error means that no fault was injected; later problems are in the report.
pub fn run(
    config: &Config,
    args: &ClientArgs,
    options: &Options,
    progress: &mut dyn FnMut(String),
) -> Result<Report, DrillError> {
    let status = dry_run(args, options)?;
    // Probe readings must match the cluster's current window settings, which may differ from the configuration file.
    let config = &verify::effective_config(config)?;
    let reader = OutputReader::start(config)?;
    let lease = Lease::acquire(args, options)?;
    progress(format!("{} begins: {}", lease.drill, status.summary));
    let nodes = status.nodes.iter().map(|node| (node.slot.0.clone(), node.version.clone().unwrap_or_default()));
    let mut report = Report {
        verdict: Verdict::Unknown,
        detail: String::new(),
        cluster: status.cluster.clone(),
        drill: lease.drill,
        reason: options.reason.clone(),
        version: env!("CARGO_PKG_VERSION"),
        nodes: nodes.collect(),
        partitions: status.partitions.len(),
        settings_ms: settings(config),
        before: Condition::of(&status),
        after: None,
        ended_early: None,
        scenarios: Vec::new(),
        verify: None,
        command: command(options),
    };
    let (operations, redundancy) = (ClusterClient::for_operations(args), Redundancy::of(&status));
    let mut cluster = RemoteCluster { config, options, operations, lease, redundancy, drained: None };
    let mut drill = Drill::new(&mut cluster, ClusterClient::new(args), reader, status, &options.stop);
    let result = run_scenarios(&mut drill, &mut report, progress);
    if let Err(error) = &result {
        progress(format!("the drill ends early: {error}"));
        report.ended_early = Some(error.to_string());
        drill.target.heal(&drill.status);
    }
    report.after = drill.client.status().ok().as_ref().map(Condition::of);
    report.judge(matches!(result, Err(DrillError::Failed(_))));
    if let Err(error) = drill.target.operations.submit(&finish_request(options, &report), "") {
        progress(format!("cannot record the result in the cluster: {error}"));
    }
    Ok(report)
}

fn run_scenarios(
    drill: &mut Drill<'_, RemoteCluster<'_>>,
    report: &mut Report,
    progress: &mut dyn FnMut(String),
) -> Result<(), DrillError> {
    let RemoteCluster { config, options, .. } = *drill.target;
    let verification = verify::Options {
        states: Some(options.states.clone()),
        catch_up_timeout: CATCH_UP_TIMEOUT,
        stop: Arc::clone(&options.stop),
        ..verify::Options::default()
    };
    verify::save_states(config, &verification)?;
    let probe = config.drill.probe.then(|| Probe::new(config, &report.drill.to_string(), drill.reader.partitions));
    let probe = probe.transpose()?.map(|probe| spawn_feed(probe, config)).transpose()?;
    if let Some(partition) = drill.wait_for_outputs(options.partition, OUTPUT_TIMEOUT)? {
        return Err(DrillError::Inconclusive(format!(
            "partition {partition} gave no output within {} s, so an outage cannot be measured. Set drill.probe = true to \
             let the drill send its own readings",
            OUTPUT_TIMEOUT.as_secs()
        )));
    }
    for &scenario in &options.scenarios {
        let mut samples = Vec::new();
        let result = (0..options.repeat).try_for_each(|turn| {
            let (sample, recovery) = drill.run_scenario(scenario, turn)?;
            let time = sample.time_ms.map_or_else(|| "not seen".to_owned(), |time| format!("{time:.0} ms"));
            progress(format!("{} {} of {}: {}: {time}", scenario.name(), turn + 1, options.repeat, sample.slot));
            samples.push(sample);
            recovery
        });
        report.scenarios.push(ScenarioReport::of(scenario, scenario.objective(config), options.repeat, samples));
        result?;
    }
    drill.wait_recovered()?;
    drop(probe);
    progress("verifying all outputs since the start of the drill".to_owned());
    report.verify = Some(verify::run(config, &verification)?);
    Ok(())
}

fn finish_request(options: &Options, report: &Report) -> FinishDrill {
    let verdicts = options.scenarios.iter().map(|scenario| {
        let result = report.scenarios.iter().find(|result| result.scenario == *scenario);
        (scenario.name().to_owned(), result.map_or(Verdict::Unknown, |result| result.verdict))
    });
    let detail = format!("{}: {}", report.verdict.name(), report.detail).chars().take(1000).collect();
    FinishDrill { drill: report.drill, verdicts: verdicts.collect(), detail }
}

fn settings(config: &Config) -> BTreeMap<&'static str, f64> {
    let failover = &config.failover;
    BTreeMap::from([
        ("active.commit_interval", ms(config.active.commit_interval.get())),
        ("failover.suspect_after", ms(failover.suspect_after.get())),
        ("failover.stalled_after", ms(failover.stalled_after.get())),
        ("failover.objective", ms(failover.objective.get())),
        ("failover.objective_silent", ms(failover.objective_silent.get())),
    ])
}

fn command(options: &Options) -> String {
    let names: Vec<&str> = options.scenarios.iter().map(|scenario| scenario.name()).collect();
    let partition = options.partition.map_or_else(String::new, |partition| format!(" --partition {partition}"));
    format!("hotspare drill run {} --repeat {}{partition}", names.join(" "), options.repeat)
}
