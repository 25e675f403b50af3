//! The drill report and the rules for its verdict.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use hotspare_api::document::StatusDoc;
use hotspare_cluster_core::drill::Verdict;
use hotspare_cluster_core::history::HistoryEvent;
use hotspare_types::{OperationId, PartitionId, WallTime};
use hotspare_verify::verify;
use serde::{Deserialize, Serialize};

use super::results::{Outcome, compared, rank};
use super::{Measure, Scenario, ms};
use crate::durations::duration;
use crate::outage::Summary;

/// The measurements of one fault or operation.
#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    /// The target nodes, or `all` for a rolling restart.
    pub slot: String,
    /// The variant of the scenario, if it has several.
    pub detail: String,
    pub at: WallTime,
    /// The outage or longest silence of each affected partition, at the drill's own reader.
    pub times_ms: BTreeMap<PartitionId, f64>,
    /// The maximum of `times_ms`, or `None` if the successor of an affected partition was not seen.
    pub observed_ms: Option<f64>,
    /// The outage according to the cluster's history.
    pub outage_ms: Option<f64>,
    /// The time until the input was caught up, according to the cluster's history.
    pub caught_up_ms: Option<f64>,
    /// The time until all partitions had warm standbys again, according to the cluster's history.
    pub protected_ms: Option<f64>,
    /// The time that is compared with the objective. See `Sample::judge`.
    pub time_ms: Option<f64>,
    /// Time until the cluster regained its redundancy, or `None` if it did not.
    pub whole_ms: Option<f64>,
    /// The events that the cluster added to its history during this fault or operation.
    pub events: Vec<HistoryEvent>,
}

impl Sample {
    /// Takes the time that the cluster shows everywhere, unless the drill's reader has waited much longer. The reader may
    /// wait `allowance` more, because commits take time to reach it.
    pub(super) fn judge(&mut self, measure: Measure, allowance: Duration) {
        let recorded_ms = if measure == Measure::Protection { self.protected_ms } else { self.outage_ms };
        self.time_ms =
            self.observed_ms.map(|observed| recorded_ms.map_or(observed, |it| it.max(observed - ms(allowance))));
    }

    /// The judged time, for people.
    pub(super) fn describe(&self, measure: Measure) -> String {
        match (self.time_ms, self.outage_ms) {
            (Some(time), ..) if measure == Measure::Protection => format!("protected again after {}", duration(time)),
            (Some(time), Some(outage)) if time > outage => {
                format!("{} at the drill's reader, which is more than the history has", duration(time))
            }
            (Some(time), ..) => match self.caught_up_ms.filter(|caught_up| *caught_up >= time * 1.5) {
                Some(caught_up) => format!("{}; the input was caught up after {}", duration(time), duration(caught_up)),
                None => duration(time),
            },
            (None, ..) => "not seen".to_owned(),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct ScenarioReport {
    pub scenario: Scenario,
    /// What the times of this scenario are.
    pub measure: Measure,
    pub objective_ms: Option<f64>,
    pub verdict: Verdict,
    /// Explains the verdict.
    pub detail: String,
    pub times: Option<Summary>,
    pub samples: Vec<Sample>,
}

/// The cluster's health at one moment.
#[derive(Clone, Debug, Serialize)]
pub struct Condition {
    pub at: WallTime,
    pub summary: String,
    /// How many nodes could fail without an outage.
    pub tolerance: Option<u32>,
    pub input_lag_records: i64,
}

impl Condition {
    pub(super) fn of(status: &StatusDoc) -> Self {
        Self {
            at: status.at,
            summary: status.summary.clone(),
            tolerance: status.tolerance,
            input_lag_records: status.partitions.iter().filter_map(|part| part.input_lag_records).sum(),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The worst verdict of all scenarios.
    pub verdict: Verdict,
    /// Explains the verdict.
    pub detail: String,
    /// Whether the compared results were right.
    pub exact: Option<Outcome>,
    /// Whether the outages met their objectives.
    pub in_time: Option<Outcome>,
    /// One for each successor that was asked for a test event.
    pub test_events: Vec<Outcome>,
    pub cluster: String,
    pub drill: OperationId,
    /// The name of the token that ran the drill, or `None` if no node responded.
    pub by: Option<String>,
    pub reason: String,
    /// Version of hotspare that ran the drill.
    pub version: &'static str,
    /// Nodes and their versions.
    pub nodes: BTreeMap<String, String>,
    pub partitions: usize,
    /// The cluster settings that affect the measured outages, in milliseconds.
    pub settings_ms: BTreeMap<&'static str, f64>,
    pub before: Condition,
    /// The cluster's health after the drill, or `None` if no node responded.
    pub after: Option<Condition>,
    /// The reason, if the drill was aborted.
    pub ended_early: Option<String>,
    pub scenarios: Vec<ScenarioReport>,
    /// Verification of the state and of all outputs during the drill, or `None` if it did not run.
    pub verify: Option<verify::Report>,
    /// The command that repeats the drill.
    pub command: String,
}

fn describe(times: &Summary) -> String {
    format!("median {}, longest {}", duration(times.median), duration(times.max))
}

impl ScenarioReport {
    /// Derives a scenario's verdict from the measured outages or gaps only. [`Report::judge`] adds the verification result.
    pub(super) fn of(scenario: Scenario, objective: Option<Duration>, wanted: u32, samples: Vec<Sample>) -> Self {
        let times: Vec<f64> = samples.iter().filter_map(|sample| sample.time_ms).collect();
        let (summary, objective_ms) = (Summary::of(&times), objective.map(ms));
        let unseen = samples.len() - times.len();
        let (verdict, detail) = match (&summary, objective_ms) {
            _ if unseen > 0 => (
                Verdict::Unknown,
                format!("the successor's first commit was not seen in {unseen} of {}", samples.len()),
            ),
            _ if samples.len() < wanted as usize => {
                (Verdict::Unknown, format!("only {} of {wanted} were done", samples.len()))
            }
            (None, _) => (Verdict::Unknown, "nothing was measured".to_owned()),
            (Some(times), None) => (Verdict::Pass, format!("{}; this scenario has no objective", describe(times))),
            (Some(summary @ Summary { count, p99, max, .. }), Some(objective_ms)) => {
                let over = times.iter().filter(|time| **time > objective_ms).count();
                // With at least 100 samples, the objective applies to p99 instead of the maximum.
                let is_met = p99.unwrap_or(*max) <= objective_ms;
                let verdict = if is_met { Verdict::Pass } else { Verdict::Fail };
                let within = count - over;
                (verdict, format!("{within} of {count} within {}; {}", duration(objective_ms), describe(summary)))
            }
        };
        Self { scenario, measure: scenario.measure(), objective_ms, verdict, detail, times: summary, samples }
    }
}

impl Report {
    /// Sets the overall verdict. An abort or a verification failure downgrades every scenario.
    pub(super) fn judge(&mut self, has_failed: bool) {
        let of_scenario = |result: &ScenarioReport| {
            Outcome::new(result.verdict, format!("{}: {}", result.scenario.name(), result.detail))
        };
        let scenarios: Vec<_> = self.scenarios.iter().map(of_scenario).collect();
        let early = Vec::from_iter(
            self.ended_early
                .iter()
                .map(|why| Outcome::new(if has_failed { Verdict::Fail } else { Verdict::Unknown }, why)),
        );
        let exact = Outcome::of_data(self.verify.as_ref());
        self.in_time = Outcome::worst(&[&early[..], &scenarios].concat());
        self.exact = Some(exact.clone());
        let common = early.into_iter().chain([exact]).chain(Outcome::worst(&self.test_events));
        let Some(common) = common.min_by_key(|outcome| rank(outcome.verdict)) else { return };
        for scenario in self.scenarios.iter_mut().filter(|scenario| rank(common.verdict) < rank(scenario.verdict)) {
            scenario.verdict = common.verdict;
        }
        if let Some(Outcome { verdict, detail }) = Outcome::worst(&[vec![common], scenarios].concat()) {
            self.verdict = verdict;
            self.detail = detail;
        }
    }

    /// The results that make up the verdict, with their names.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = (&'static str, Outcome)> {
        let all = [
            ("exact", self.exact.clone()),
            ("in time", self.in_time.clone()),
            ("delivered", Outcome::worst(&self.test_events)),
        ];
        all.into_iter().filter_map(|(name, outcome)| Some((name, outcome?)))
    }

    /// Prints the report as a table.
    pub fn show(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{:<15} {:>4} {:>9} {:>9} {:>9} {:>9} {:>9}  VERDICT",
            "SCENARIO", "N", "MIN MS", "MEDIAN", "P95", "MAX", "PROMISED"
        )?;
        let shown = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.0}"));
        for result in &self.scenarios {
            let of = |figure: fn(&Summary) -> Option<f64>| shown(result.times.as_ref().and_then(figure));
            writeln!(
                out,
                "{:<15} {:>4} {:>9} {:>9} {:>9} {:>9} {:>9}  {}",
                result.scenario.name(),
                result.samples.len(),
                of(|times| Some(times.min)),
                of(|times| Some(times.median)),
                of(|times| times.p95),
                of(|times| Some(times.max)),
                shown(result.objective_ms),
                result.verdict.name()
            )?;
        }
        if let Some(verify) = &self.verify {
            writeln!(out, "compared: {}", compared(verify))?;
            if !verify.is_clean() {
                verify::show(verify, out)?;
            }
        }
        for (name, Outcome { verdict, detail }) in self.outcomes() {
            writeln!(out, "{name}: {}: {detail}", verdict.name())?;
        }
        writeln!(out, "verdict: {}", self.verdict.name())
    }
}

/// The fields of an earlier report that the HTML page shows for comparison.
#[derive(Clone, Debug, Deserialize)]
pub struct Baseline {
    pub(super) before: BaselineCondition,
    pub(super) scenarios: Vec<BaselineScenario>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct BaselineCondition {
    pub(super) at: WallTime,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct BaselineScenario {
    pub(super) scenario: Scenario,
    pub(super) verdict: Verdict,
    pub(super) times: Option<BaselineTimes>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct BaselineTimes {
    pub(super) count: usize,
    pub(super) median: f64,
    pub(super) max: f64,
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::drill) fn sample(time_ms: Option<f64>) -> Sample {
        let times_ms = time_ms.map(|time_ms| (PartitionId(0), time_ms)).into_iter().collect();
        let events = hotspare_api::fixture::events();
        Sample {
            slot: "<a>".into(),
            detail: String::new(),
            at: WallTime(7),
            times_ms,
            observed_ms: time_ms,
            outage_ms: time_ms,
            caught_up_ms: None,
            protected_ms: None,
            time_ms,
            whole_ms: Some(900.0),
            events,
        }
    }

    fn judged(times: &[Option<f64>], wanted: u32) -> (Verdict, String) {
        let samples = times.iter().copied().map(sample).collect();
        let report = ScenarioReport::of(Scenario::Kill, Some(Duration::from_millis(250)), wanted, samples);
        (report.verdict, report.detail)
    }

    #[test]
    fn times_are_held_against_the_objective_and_never_guessed() {
        let (verdict, detail) = judged(&[Some(40.0), Some(50.0), Some(90.0)], 3);
        assert_eq!((verdict, detail.as_str()), (Verdict::Pass, "3 of 3 within 250 ms; median 50 ms, longest 90 ms"));
        assert_eq!(judged(&[Some(40.0), Some(251.0)], 2).0, Verdict::Fail);
        assert_eq!(judged(&[Some(40.0), None], 2).0, Verdict::Unknown, "the reader was blind");
        assert_eq!(judged(&[Some(40.0)], 2).0, Verdict::Unknown, "it ended early");
        let mut hundred = vec![Some(40.0); 99];
        hundred.push(Some(300.0));
        assert_eq!(judged(&hundred, 100).0, Verdict::Pass, "one of a hundred");
        assert_eq!(
            ScenarioReport::of(Scenario::KillSuccessor, None, 1, vec![sample(Some(4000.0))]).verdict,
            Verdict::Pass
        );
    }

    #[test]
    fn the_history_counts_unless_the_reader_contradicts_it() {
        let judged = |outage_ms, observed_ms| {
            let mut sample = Sample { outage_ms, ..sample(observed_ms) };
            sample.judge(Measure::Outage, Duration::from_millis(50));
            sample.describe(Measure::Outage)
        };
        assert_eq!(judged(Some(244.0), Some(255.0)), "244 ms");
        assert_eq!(judged(Some(55.0), Some(900.0)), "850 ms at the drill's reader, which is more than the history has");
        assert_eq!([judged(None, Some(70.0)), judged(Some(55.0), None)], ["70 ms", "not seen"]);
    }

    pub(in crate::drill) fn report(lost: u64) -> Report {
        let verify = verify::Report {
            verdict: "pass",
            unread: 0,
            lost,
            duplicated: 0,
            wrong: 0,
            examples: verify::Examples::default(),
            partitions: vec![],
        };
        let condition =
            Condition { at: WallTime(7), summary: "healthy".into(), tolerance: Some(1), input_lag_records: 0 };
        let scenario = |scenario, time_ms| {
            ScenarioReport::of(scenario, Some(Duration::from_millis(250)), 1, vec![sample(Some(time_ms))])
        };
        let mut report = Report {
            verdict: Verdict::Unknown,
            detail: String::new(),
            cluster: "plant & <b>".into(),
            drill: OperationId(7),
            by: Some("alice".into()),
            exact: None,
            in_time: None,
            test_events: Vec::new(),
            reason: "monthly".into(),
            version: "0.1.0",
            nodes: BTreeMap::from([("a".into(), "0.1.0".into())]),
            partitions: 2,
            settings_ms: BTreeMap::from([("failover.objective", 250.0)]),
            before: condition.clone(),
            after: Some(condition),
            ended_early: None,
            scenarios: vec![scenario(Scenario::Kill, 40.0), scenario(Scenario::Stop, 30.0)],
            verify: Some(verify),
            command: "hotspare drill run kill stop".into(),
        };
        report.judge(false);
        report
    }

    #[test]
    fn wrong_data_fail_every_scenario_and_an_early_end_leaves_them_open() {
        let pass = report(0);
        assert_eq!(pass.verdict, Verdict::Pass, "{}", pass.detail);
        assert!(
            pass.detail.starts_with("there was no open window and no output and no alarm event to compare"),
            "{}",
            pass.detail
        );
        assert!(!pass.junit().contains("message"));
        let fail = report(1);
        assert_eq!(
            (fail.verdict, fail.detail.as_str()),
            (Verdict::Fail, "outputs and open state: 1 lost, 0 duplicated, 0 wrong")
        );
        assert!(fail.scenarios.iter().all(|result| result.verdict == Verdict::Fail));
        assert_eq!(
            Vec::from_iter(fail.outcomes().map(|(name, it)| (name, it.verdict))),
            [("exact", Verdict::Fail), ("in time", Verdict::Pass)]
        );
        assert_eq!(fail.junit().matches("<failure").count(), 2);
        let mut slow = report(0);
        slow.scenarios[0] = ScenarioReport::of(
            Scenario::Kill,
            Some(Duration::ZERO),
            1,
            vec![Sample { whole_ms: None, ..sample(Some(40.0)) }],
        );
        slow.judge(false);
        assert!(
            slow.junit().contains(r#"time="0.0"><failure message="0 of 1 within 0 ms; median 40 ms, longest 40 ms">"#),
            "{}",
            slow.junit()
        );
        slow.scenarios[1] = ScenarioReport::of(Scenario::Stop, Some(Duration::ZERO), 1, vec![sample(Some(30.0))]);
        slow.judge(false);
        assert!(slow.detail.starts_with("kill: 0 of 1") && slow.detail.contains(". stop: 0 of 1"), "{}", slow.detail);
        let mut early = report(0);
        early.ended_early = Some("interrupted".into());
        early.judge(false);
        assert_eq!((early.verdict, early.detail.as_str()), (Verdict::Unknown, "interrupted"));
        let mut blind = report(0);
        blind.verify = None;
        blind.judge(false);
        assert_eq!(blind.verdict, Verdict::Unknown);
    }
}
