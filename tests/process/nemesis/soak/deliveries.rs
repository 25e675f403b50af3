//! The alarm rules of the soak, and the alarms that the receivers must get for what the devices did.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_devices::ledger::fleet::Reading;
use hotspare_harness::alertmanager::Alertmanager;
use serde_json::Value;

use super::fleet::{Kind, PROBING, Series, WARM};
use super::minutes;

pub const PROBE: &str = "probe";
const TOO_WARM: &str = "too-warm";
const OFFLINE: &str = "offline";

/// The rules as the last release knows them.
pub fn released_rules() -> String {
    rules_with("raise = 'value > -15'")
}

/// The rules of the guide, with this limit.
pub fn rules(limit: f64) -> String {
    rules_with(&format!("raise = 'value > {limit}'\nclear_for = {}\nlabels.severity = 'critical'", minutes(10)))
}

fn rules_with(too_warm: &str) -> String {
    format!(
        "[[alarm]]\nname = '{TOO_WARM}'\nmetrics = ['temperature']\nclear = 'value < -17'\nfor = {}\n{too_warm}
        [[alarm]]\nname = '{OFFLINE}'\nsilent = {}
        [[alarm]]\nname = '{PROBE}'\nraise = 'value == {PROBING}'",
        minutes(5),
        minutes(60)
    )
}

pub fn check_offline(device: &str, state: &str, events: &[Value]) -> Result<(), String> {
    let is_reported = events.iter().any(|it| it["device"] == device && it["alarm"] == OFFLINE && it["state"] == state);
    if is_reported { Ok(()) } else { Err(format!("the webhook lacks the {state} event of {OFFLINE} for {device}")) }
}

/// Checks that the alerts in Alertmanager are the alarms that the webhook knows as open, and that each alarm since the upgrade has paged.
/// Earlier alarms are history for the receivers.
pub fn check_firing(events: &[Value], alertmanager: &Alertmanager, upgraded_ms: i64) -> Result<(), String> {
    let ids = |state: &str| -> BTreeSet<_> {
        events.iter().filter(|it| it["state"] == state).filter_map(|it| Some(it["id"].as_str()?.to_owned())).collect()
    };
    let firing = BTreeSet::from_iter(alertmanager.firing("id").unwrap_or_default());
    let open = &ids("raised") - &ids("cleared");
    let paged = alertmanager.check_notifications(&open)?;
    let mut live = events.iter().filter(|it| it["raised_ms"].as_i64().is_some_and(|time_ms| time_ms >= upgraded_ms));
    if let Some(event) = live.find(|it| !paged.contains(it["id"].as_str().unwrap_or_default())) {
        return Err(format!("nobody was notified of {event}; delivery began at {upgraded_ms}"));
    }
    let Some(id) = open.symmetric_difference(&firing).next() else { return Ok(()) };
    let delivered = Value::from_iter(events.iter().filter(|it| it["id"] == *id).cloned());
    Err(format!("Alertmanager and the webhook disagree on {id}; the webhook has {delivered}"))
}

/// Compares the events at the webhook with the readings, and counts the alarms of each rule. Delivery began with the upgrade.
pub fn check(all: &[Series], events: &[Value], upgraded_ms: i64) -> Result<BTreeMap<&'static str, usize>, String> {
    let mut counts = BTreeMap::new();
    for series in all {
        let Reading { device, partition, .. } = &series.readings[0];
        let own = Vec::from_iter(events.iter().filter(|it| it["device"] == *device && it["partition"] == *partition));
        for rule in [TOO_WARM, OFFLINE, PROBE] {
            let events = Vec::from_iter(own.iter().copied().filter(|it| it["alarm"] == rule));
            let checked = Alarms::of(&events).and_then(|alarms| alarms.check(rule, series, upgraded_ms));
            *counts.entry(rule).or_default() +=
                checked.map_err(|error| format!("{rule} of {device} in {partition}: {error}"))?;
        }
    }
    Ok(counts)
}

/// The delivered alarms of one rule and series.
#[derive(Debug)]
struct Alarms {
    since_ms: Vec<i64>,
    is_open: bool,
    /// Whether an alarm was cleared as `restored`. A device that is still silent then gets a second alarm.
    has_orphan: bool,
}

impl Alarms {
    /// Fails unless each `raised` is followed by its `cleared`.
    fn of(events: &[&Value]) -> Result<Self, String> {
        let mut since_ms = Vec::new();
        for pair in events.chunks(2) {
            if pair[0]["state"] != "raised" || pair.iter().any(|it| it["id"] != pair[0]["id"]) {
                return Err(format!("out of order: {}", Value::from_iter(pair.iter().copied().cloned())));
            }
            since_ms.extend(pair[0]["since_ms"].as_i64());
        }
        let has_orphan = events.iter().any(|it| it["reason"] == "restored");
        Ok(Self { since_ms, has_orphan, is_open: events.len() % 2 == 1 })
    }

    fn check(&self, rule: &str, series: &Series, upgraded_ms: i64) -> Result<usize, String> {
        let (count, is_open) = match (rule, series.kind) {
            (OFFLINE, _) if self.has_orphan && self.since_ms.len() > series.failures => (series.failures + 1, true),
            (OFFLINE, _) => (series.failures, series.failures > 0),
            (TOO_WARM, Kind::Mild) => (1, true),
            _ => {
                let cause = if rule == PROBE { PROBING } else { WARM };
                self.check_starts(series, cause, upgraded_ms)?;
                (self.since_ms.len(), !series.has_moved && series.readings.last().is_some_and(|it| it.value == cause))
            }
        };
        if (self.since_ms.len(), self.is_open) != (count, is_open) {
            return Err(format!("expected {count} alarms, the last one open: {is_open}; found {self:?}"));
        }
        Ok(count)
    }

    /// Each run of readings with the value `cause` is one alarm.
    fn check_starts(&self, series: &Series, cause: i64, upgraded_ms: i64) -> Result<(), String> {
        let runs = series.readings.chunk_by(|a, b| a.value == b.value).filter(|run| run[0].value == cause);
        let starts = Vec::from_iter(runs.map(|run| run[0].time_ms));
        let is_missing = |ms: &&i64| **ms - series.clock_ahead_ms >= upgraded_ms && !self.since_ms.contains(ms);
        if let Some(ms) = starts.iter().find(is_missing) {
            return Err(format!("the alarm since {ms} is missing in {self:?}"));
        }
        let mut unused = starts.iter();
        match self.since_ms.iter().find(|ms| !unused.any(|start| start == *ms)) {
            Some(ms) => Err(format!("the alarm since {ms} is false or repeated in {self:?}")),
            None => Ok(()),
        }
    }
}
