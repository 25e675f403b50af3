//! The demo's report, built from the measurements of each fault. Scripts depend on the JSON field names.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;

use hotspare_cluster_core::history::{EventKind, HistoryEvent, phases_by_name};
use hotspare_verify::feed::FeedReport;
use hotspare_verify::verify;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::options::{LoadPlan, Options};
use super::webhook::Received;
use crate::drill::engine::Times;
use crate::drill::report::Sample;
use crate::outage::Summary;

#[derive(Default, Serialize)]
pub(super) struct Kill {
    slot: String,
    /// The role of the killed node: `active`, `leader` (of Raft) or `both`.
    role: &'static str,
    partitions: Vec<u32>,
    outages_ms: Times,
    /// The longest outage, or `None` if the node had no active partition.
    pub(super) outage_ms: Option<f64>,
    /// The longest output gap of any partition during the failover.
    gap_max_ms: f64,
    /// The time from the kill until all standbys had caught up again.
    healthy_ms: f64,
    #[serde(serialize_with = "serialize_failovers")]
    failovers: Vec<HistoryEvent>,
}

impl Kill {
    pub(super) fn new(sample: Sample, role: &'static str, gap_max_ms: f64) -> Self {
        let Sample { slot, times_ms: outages_ms, time_ms: outage_ms, whole_ms, events: mut failovers, .. } = sample;
        failovers.retain(|event| event.kind == EventKind::Failover && outages_ms.contains_key(&event.partition));
        let partitions = outages_ms.keys().map(|partition| partition.0).collect();
        Self {
            slot,
            role,
            partitions,
            outages_ms,
            outage_ms,
            gap_max_ms,
            healthy_ms: whole_ms.unwrap_or(0.0),
            failovers,
        }
    }
}

fn serialize_failovers<S: Serializer>(events: &[HistoryEvent], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(events.iter().map(|event| {
        json!({
            "seq": event.seq, "partition": event.partition, "epoch": event.epoch, "reason": event.reason,
            "result": event.result, "to": event.to.slot, "phases_ms": event.phases_ms, "total_ms": event.total_ms,
        })
    }))
}

impl fmt::Display for Kill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "killed {} ({}): ", self.slot, self.role)?;
        let Some(outage_ms) = self.outage_ms else { return f.write_str("no partition lost its active") };
        write!(f, "outage {outage_ms:.1} ms for partitions {:?}", self.partitions)?;
        let total = |event: &HistoryEvent| event.total_ms.unwrap_or(0.0);
        let Some(slowest) = self.failovers.iter().max_by(|a, b| total(a).total_cmp(&total(b))) else { return Ok(()) };
        write!(f, "; partition {}: {}", slowest.partition, format_phases(&phases_by_name(&slowest.phases_ms).into()))
    }
}

fn format_phases(ms: &BTreeMap<&str, f64>) -> String {
    let phases = ["detect", "held", "elect", "decide", "fence", "catch_up", "first_output", "total"];
    phases.iter().filter_map(|phase| Some(format!("{phase} {:.1}", ms.get(phase)?))).collect::<Vec<_>>().join(", ")
}

/// How long the broker and the cluster took to recover, both measured from the start of the restart command.
#[derive(Serialize)]
pub(super) struct BrokerRestart {
    pub(super) broker_back_ms: f64,
    pub(super) healthy_ms: f64,
}

#[derive(Default)]
pub struct Report {
    pub(super) options: Options,
    pub(super) plan: LoadPlan,
    pub(super) kills: Vec<Kill>,
    pub(super) broker_restarts: Vec<BrokerRestart>,
    pub(super) load: FeedReport,
    pub(super) verify: verify::Report,
    pub(super) webhook: Received,
    /// The exit code of each node after SIGTERM, or `None` if the node had to be killed.
    pub(super) exit_codes: Vec<Option<i32>>,
    /// The folder with the nodes' files and logs, if it was kept.
    pub(super) kept: Option<PathBuf>,
}

pub(super) fn alarm_events(verify: &verify::Report) -> u64 {
    verify.partitions.iter().map(|part| part.alarm_events).sum()
}

impl Report {
    fn delivery(&self) -> String {
        let Received { events, repeats } = self.webhook;
        format!("the webhook received {events} of {} alarm events, and {repeats} repeats", alarm_events(&self.verify))
    }

    #[must_use]
    pub fn is_pass(&self) -> bool {
        self.failures().is_empty()
    }

    fn failures(&self) -> Vec<String> {
        let (FeedReport { failed, acknowledged, .. }, verify) = (&self.load, &self.verify);
        let input: u64 = verify.partitions.iter().map(|part| part.input_end.0.unsigned_abs()).sum();
        let checks = [
            (!verify.is_clean(), verify.counts()),
            (self.webhook.events != alarm_events(verify), self.delivery()),
            (*failed > 0, format!("{failed} records of the load were not acknowledged")),
            (verify.unverified() > 0, format!("{} records of the input were not consumed", verify.unverified())),
            (input < *acknowledged, format!("the input holds {input} records, but {acknowledged} were acknowledged")),
        ];
        let exits = self.exit_codes.iter().enumerate().map(|(index, code)| {
            let exit = code.map_or("had to be killed".to_owned(), |code| format!("exited with code {code}"));
            (*code != Some(0), format!("hotspare-{index} {exit} after SIGTERM"))
        });
        checks.into_iter().chain(exits).filter_map(|(has_failed, text)| has_failed.then_some(text)).collect()
    }

    /// Outage statistics keyed by the role of the killed node. The key `all` covers every role.
    fn outages(&self) -> BTreeMap<&'static str, Summary> {
        let outages = self.kills.iter().filter_map(|kill| Some((kill.role, kill.outage_ms?)));
        summarize(outages.flat_map(|(role, ms)| [(role, ms), ("all", ms)]))
    }

    fn failovers(&self) -> impl Iterator<Item = &HistoryEvent> {
        self.kills.iter().flat_map(|kill| &kill.failovers)
    }

    fn phase_medians(&self) -> BTreeMap<&'static str, f64> {
        let phases = self.failovers().flat_map(|event| phases_by_name(&event.phases_ms));
        let totals = self.failovers().filter_map(|event| Some(("total", event.total_ms?)));
        summarize(phases.chain(totals)).into_iter().map(|(phase, summary)| (phase, summary.median)).collect()
    }

    #[must_use]
    pub fn to_json(&self) -> Value {
        let Self { options, plan, kills, broker_restarts, load, verify, webhook, exit_codes, kept } = self;
        let settings = json!({
            "nodes": options.nodes, "partitions": options.partitions, "standbys": options.standbys,
            "kill_every_s": options.kill_every.as_secs_f64(), "seed": options.seed, "command": options.command(),
            "rate": options.rate, "readings_per_record": 2,
            "devices": plan.devices, "event_time_speed": plan.speed, "window": plan.window(),
            "security": options.security(), "sasl_mechanism": options.kafka_property("sasl.mechanism"),
        });
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let machine = json!({
            "cores": std::thread::available_parallelism().map_or(1, usize::from),
            "os": format!("{} {kernel}", std::env::consts::OS).trim_end(), "arch": std::env::consts::ARCH,
            "hotspare": env!("CARGO_PKG_VERSION"), "debug_build": cfg!(debug_assertions),
        });
        json!({
            "verdict": if self.is_pass() { "pass" } else { "fail" }, "failures": self.failures(),
            "lost": verify.lost, "duplicated": verify.duplicated, "wrong": verify.wrong,
            "outages_ms": kills.iter().map(|kill| kill.outage_ms).collect::<Vec<_>>(),
            "killed": kills.iter().map(|kill| kill.role).collect::<Vec<_>>(),
            "phases_ms": self.failovers().map(|event| &event.phases_ms).collect::<Vec<_>>(),
            "outages": self.outages(), "phases_median_ms": self.phase_medians(),
            "kills": kills, "broker_restarts": broker_restarts, "load": load, "verify": verify, "exit_codes": exit_codes,
            "kept": kept.as_ref().map(|path| path.to_string_lossy()), "settings": settings, "machine": machine,
            "webhook": webhook,
        })
    }

    /// Prints the report as text.
    pub fn show(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "\noutage in ms, from the SIGKILL to the successor's first output at a read_committed reader")?;
        writeln!(out, "  KILLED      N      MIN   MEDIAN      P90      MAX")?;
        for (role, Summary { count, min, median, p90, max, .. }) in self.outages() {
            writeln!(out, "  {role:<8} {count:>4} {min:>8.1} {median:>8.1} {p90:>8.1} {max:>8.1}")?;
        }
        let idle = self.kills.iter().filter(|kill| kill.outage_ms.is_none()).count();
        if idle > 0 {
            writeln!(out, "  {idle} killed while running no active: no failover was needed")?;
        }
        writeln!(out, "median of each phase in ms: {}", format_phases(&self.phase_medians()))?;
        for BrokerRestart { broker_back_ms: back, healthy_ms: healthy } in &self.broker_restarts {
            writeln!(out, "broker restart: back after {back:.0} ms, cluster healthy after {healthy:.0} ms")?;
        }
        let FeedReport { acknowledged, elapsed_s, .. } = self.load;
        let rate = acknowledged as f64 / elapsed_s.max(0.001);
        writeln!(out, "load: {acknowledged} records in {elapsed_s:.1} s, {rate:.0} a second")?;
        let login = self.options.kafka_property("sasl.mechanism").map(|mechanism| format!(", login by {mechanism}"));
        writeln!(out, "kafka: {}{}", self.options.security(), login.unwrap_or_default())?;
        writeln!(out, "{}", self.delivery())?;
        verify::show(&self.verify, out)?;
        for failure in self.failures() {
            writeln!(out, "FAILED: {failure}")?;
        }
        if let Some(kept) = &self.kept {
            writeln!(out, "files and logs are kept in {}", kept.display())?;
        }
        writeln!(out, "again: {}", self.options.command())
    }
}

fn summarize(values: impl Iterator<Item = (&'static str, f64)>) -> BTreeMap<&'static str, Summary> {
    let mut groups: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    values.for_each(|(key, value)| groups.entry(key).or_default().push(value));
    groups.into_iter().filter_map(|(key, values)| Some((key, Summary::of(&values)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_are_summarized_by_role_and_skip_idle_victims() {
        let kills = [("active", Some(40.0), 1.0), ("both", Some(60.0), 2.0), ("leader", None, 9.0)];
        let kills = kills.map(|(role, outage_ms, fence)| {
            let mut failover = hotspare_api::fixture::events().remove(1);
            failover.phases_ms.fence = fence;
            Kill { role, outage_ms, failovers: vec![failover], ..Kill::default() }
        });
        let json = Report { kills: kills.into(), ..Report::default() }.to_json();
        assert_eq!(json["outages_ms"], json!([40.0, 60.0, null]));
        assert_eq!(json["outages"]["all"], json!({"count": 2, "min": 40.0, "median": 60.0, "p90": 60.0, "max": 60.0}));
        assert_eq!(json["outages"].as_object().unwrap().keys().collect::<Vec<_>>(), ["active", "all", "both"]);
        assert_eq!(json["phases_median_ms"]["fence"], 2.0);
    }

    #[test]
    fn every_kind_of_failure_is_named() {
        let mut report = Report { exit_codes: vec![Some(0)], ..Report::default() };
        assert!(report.is_pass());
        (report.verify.lost, report.load.failed, report.load.acknowledged) = (1, 2, 3);
        report.exit_codes.extend([Some(1), None]);
        report.webhook.events = 1;
        assert_eq!(report.failures().len(), 6, "{:?}", report.failures());
    }
}
