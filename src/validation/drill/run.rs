//! The run of a drill: look, hurt, measure, heal, and in the end compare.

mod samples;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_api::client::ClientArgs;
use hotspare_api::document::StatusDoc;
use hotspare_api::operations::{Accepted, FinishDrill, Request as _, Undrain};
use hotspare_cluster::{Fault, Liveness, Verdict};
use hotspare_config::Config;
use hotspare_types::{PartitionId, Slot};

use super::hold::Hold;
use super::nodes::ClusterClient;
use super::probe::Probe;
use super::report::{Condition, Report, ScenarioReport, ms};
use super::{DrillError, Options, Redundancy, Scenario, objections};
use crate::outage::OutputReader;
use crate::verify;

const STEP: Duration = Duration::from_millis(5);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A cluster that has been whole for so long is steady.
const STEADY: Duration = Duration::from_secs(2);
/// Replicas of a node that is back are level within this time.
const LEVEL_WITHIN: Duration = Duration::from_secs(240);
/// Outputs of all partitions come within this time, or the input is too quiet to measure anything.
const OUTPUTS_WITHIN: Duration = Duration::from_secs(30);
/// What the active had read when the drill ended is published within this time.
const PATIENCE: Duration = Duration::from_secs(30);

struct Run<'a> {
    config: &'a Config,
    options: &'a Options,
    nodes: ClusterClient,
    acts: ClusterClient,
    hold: Hold,
    reader: OutputReader,
    whole: Redundancy,
    /// The newest status, and when it was asked for.
    status: (Instant, StatusDoc),
    /// A node that this drill drains.
    drained: Option<Slot>,
    say: &'a mut dyn FnMut(String),
}

/// What would speak against a drill now.
///
/// # Errors
/// [`DrillError::Refused`] with every reason, or no node answers.
pub fn would(args: &ClientArgs, options: &Options) -> Result<StatusDoc, DrillError> {
    let status: StatusDoc = ClusterClient::new(args).get("/v1/status")?;
    let found = objections(&status, &options.scenarios, options.partition);
    if found.is_empty() { Ok(status) } else { Err(DrillError::Refused(found)) }
}

/// Runs a drill to its end, and tells what happens. Blocks.
///
/// # Errors
/// It did not begin; nothing was done to the cluster then.
pub fn run(
    config: &Config,
    args: &ClientArgs,
    options: &Options,
    say: &mut dyn FnMut(String),
) -> Result<Report, DrillError> {
    let status = would(args, options)?;
    // The readings of the drill have to close the windows that the cluster has.
    let config = &verify::effective_config(config)?;
    let reader = OutputReader::start(config)?;
    let hold = Hold::take(args, options)?;
    let drill = hold.drill;
    say(format!("{drill} begins: {}", status.summary));
    let (before, partitions) = (Condition::of(&status), status.partitions.len());
    let nodes = status.nodes.iter().map(|node| (node.slot.0.clone(), node.version.clone().unwrap_or_default()));
    let mut report = Report {
        verdict: Verdict::Unknown,
        detail: String::new(),
        cluster: status.cluster.clone(),
        drill,
        reason: options.reason.clone(),
        version: env!("CARGO_PKG_VERSION"),
        nodes: nodes.collect(),
        partitions,
        settings_ms: settings(config),
        before,
        after: None,
        ended_early: None,
        scenarios: Vec::new(),
        verify: None,
        command: command(options),
    };
    let mut run = Run {
        config,
        options,
        nodes: ClusterClient::new(args),
        acts: ClusterClient::for_operations(args),
        hold,
        reader,
        whole: Redundancy::of(&status),
        status: (Instant::now(), status),
        drained: None,
        say,
    };
    let ended = run.all(&mut report);
    let is_broken = matches!(ended, Err(DrillError::Failed(_)));
    if let Err(error) = ended {
        (run.say)(format!("the drill ends early: {error}"));
        report.ended_early = Some(error.to_string());
        run.heal();
    }
    report.after = run.nodes.get::<StatusDoc>("/v1/status").ok().map(|status| Condition::of(&status));
    report.judge(is_broken);
    run.finish(&report);
    Ok(report)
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

impl Run<'_> {
    fn all(&mut self, report: &mut Report) -> Result<(), DrillError> {
        let states = verify::Options {
            states: Some(self.options.states.clone()),
            catch_up_timeout: PATIENCE,
            stop: Arc::clone(&self.options.stop),
            ..verify::Options::default()
        };
        // What is computed again in the end begins here.
        verify::save_states(self.config, &states)?;
        let probe = self
            .config
            .drill
            .probe
            .then(|| Probe::start(self.config, &self.hold.drill.to_string(), self.reader.partitions));
        let probe = probe.transpose()?;
        self.wait_for_outputs()?;
        for scenario in self.options.scenarios.clone() {
            let (mut samples, mut ended) = (Vec::new(), Ok(()));
            for turn in 0..self.options.repeat {
                match self.one(scenario, turn as usize) {
                    Ok((sample, whole)) => {
                        let time = sample.time_ms.map_or_else(|| "not seen".to_owned(), |time| format!("{time:.0} ms"));
                        let (name, number) = (scenario.name(), turn + 1);
                        (self.say)(format!("{name} {number} of {}: {}: {time}", self.options.repeat, sample.slot));
                        samples.push(sample);
                        ended = whole;
                    }
                    Err(error) => ended = Err(error),
                }
                if ended.is_err() {
                    break;
                }
            }
            let objective = scenario.objective(self.config);
            report.scenarios.push(ScenarioReport::of(scenario, objective, self.options.repeat, samples));
            ended?;
        }
        self.wait_whole()?;
        drop(probe);
        (self.say)("comparing all outputs of this time".to_owned());
        report.verify = Some(verify::run(self.config, &states)?);
        Ok(())
    }

    fn wait<T>(
        &mut self,
        within: Duration,
        late: impl FnOnce(&mut Self) -> DrillError,
        mut check: impl FnMut(&mut Self) -> Result<Option<T>, DrillError>,
    ) -> Result<T, DrillError> {
        let begin = Instant::now();
        loop {
            if self.options.stop.load(Ordering::Relaxed) {
                return Err(DrillError::Interrupted);
            }
            if self.hold.is_lost() {
                return Err(DrillError::Inconclusive(
                    "the cluster has not answered for so long that it ended the drill".into(),
                ));
            }
            if let Some(found) = check(self)? {
                return Ok(found);
            }
            if begin.elapsed() >= within {
                return Err(late(self));
            }
            std::thread::sleep(STEP);
        }
    }

    /// Asks for the status now and then; whether it is a new one.
    fn look(&mut self) -> bool {
        if self.status.0.elapsed() < LOOK_EVERY {
            return false;
        }
        let answer = self.nodes.get::<StatusDoc>("/v1/status");
        let is_new = answer.is_ok();
        let status = answer.unwrap_or_else(|_| self.status.1.clone());
        self.status = (Instant::now(), status);
        is_new
    }

    fn wait_for_outputs(&mut self) -> Result<(), DrillError> {
        let all: Vec<PartitionId> = match self.options.partition {
            Some(partition) => vec![partition],
            None => (0..self.reader.partitions).map(PartitionId).collect(),
        };
        let silent = |run: &Self| {
            let gave = |partition: &&PartitionId| run.reader.watch(|watch| watch.outputs(**partition)) == 0;
            all.iter().find(gave).copied()
        };
        let late = |run: &mut Self| {
            let partition = silent(run).unwrap_or_default();
            let within = OUTPUTS_WITHIN.as_secs();
            DrillError::Inconclusive(format!(
                "partition {partition} gave no output within {within} s, so no outage could be seen. Set drill.probe = true, and the drill \
                 sends readings of its own"
            ))
        };
        self.wait(OUTPUTS_WITHIN, late, |run| Ok(silent(run).is_none().then_some(())))
    }

    /// Waits until the cluster has been whole for a while.
    fn wait_whole(&mut self) -> Result<(), DrillError> {
        let mut whole_since: Option<Instant> = None;
        let back_within = self.options.back_within;
        let (begin, within) = (Instant::now(), back_within + LEVEL_WITHIN);
        let late = |run: &mut Self| {
            let missing = run.whole.missing(&run.status.1).unwrap_or_default();
            DrillError::Inconclusive(format!("the cluster is not whole again after {} s: {missing}", within.as_secs()))
        };
        self.wait(within, late, |run| {
            if !run.look() {
                return Ok(None);
            }
            match run.whole.missing(&run.status.1) {
                None => {
                    let since = *whole_since.get_or_insert_with(Instant::now);
                    Ok((since.elapsed() >= STEADY).then_some(()))
                }
                Some(_) => {
                    whole_since = None;
                    let gone = run.status.1.nodes.iter().find(|node| node.state != Liveness::Live);
                    match gone.filter(|_| begin.elapsed() > back_within) {
                        Some(node) => Err(DrillError::Inconclusive(format!(
                            "{} did not come back within {} s: nothing starts it again. Use a supervisor, such as systemd with \
                             Restart=always, or start it yourself",
                            node.slot,
                            back_within.as_secs()
                        ))),
                        None => Ok(None),
                    }
                }
            }
        })
    }

    /// Ends what does not end by itself, or not soon.
    fn heal(&mut self) {
        if let Some(slot) = self.drained.take() {
            let body = Undrain { slot }.body("", false);
            let _ = self.acts.post::<Accepted>(Undrain::PATH, &body, &uuid::Uuid::new_v4().to_string());
        }
        for slot in self.status.1.nodes.iter().map(|node| node.slot.clone()).collect::<Vec<_>>() {
            let _ = self.inject(&slot, Fault::Heal);
        }
    }

    /// Puts the result into the cluster's state.
    fn finish(&mut self, report: &Report) {
        let verdicts = self.options.scenarios.iter().map(|scenario| {
            let found = report.scenarios.iter().find(|found| found.scenario == *scenario);
            (scenario.name().to_owned(), found.map_or(Verdict::Unknown, |found| found.verdict))
        });
        let detail = format!("{}: {}", report.verdict.name(), report.detail).chars().take(1000).collect();
        let (drill, verdicts) = (self.hold.drill, verdicts.collect());
        let body = FinishDrill { drill, verdicts, detail }.body("", false);
        if let Err(error) = self.acts.post::<Accepted>(FinishDrill::PATH, &body, &uuid::Uuid::new_v4().to_string()) {
            (self.say)(format!("the cluster does not know the result: {error}"));
        }
    }
}
