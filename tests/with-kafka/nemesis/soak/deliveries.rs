//! The alarm rules of the soak, and the alarms that the receivers must get for what the devices did.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_fleet::ledger::fleet::Reading;
use hotspare_harness::alertmanager::Alertmanager;
use serde_json::Value;

use super::fleet::{Kind, PROBING, Series, WARM, site};
use super::minutes;

pub const PROBE: &str = "probe";
const TOO_WARM: &str = "too-warm";
const OFFLINE: &str = "offline";
pub const RULES: [&str; 3] = [TOO_WARM, OFFLINE, PROBE];

/// The rules of the guide. `limit` is an expression.
pub fn rules(limit: &str) -> String {
    format!(
        "[[alarm]]\nname = '{TOO_WARM}'\nmetrics = ['temperature']\nlabels.severity = 'critical'
        raise = 'value > {limit}'\nfor = {}\nclear = 'value < -17'\nclear_for = {}
        [[alarm]]\nname = '{OFFLINE}'\nsilent = {}
        [[alarm]]\nname = '{PROBE}'\nraise = 'value == {PROBING}'",
        minutes(5),
        minutes(10),
        minutes(60)
    )
}

pub fn check_offline(device: &str, state: &str, events: &[Value]) -> Result<(), String> {
    let last = events.iter().rfind(|it| it["device"] == device && it["alarm"] == OFFLINE);
    if last.is_some_and(|it| it["state"] == state) {
        Ok(())
    } else {
        Err(format!("the webhook lacks the {state} event of {OFFLINE} for {device}"))
    }
}

pub fn check_delicate_are_fine(all: &[Series], events: &[Value]) -> Result<(), String> {
    for series in all.iter().filter(|series| series.kind == Kind::Delicate) {
        if let Some(event) = events.iter().find(|it| it["device"] == series.device() && it["alarm"] == TOO_WARM) {
            return Err(format!("an alarm came before the table asked for it: {event}"));
        }
    }
    Ok(())
}

/// Checks that the alarms of a listed device have its site.
fn check_site(series: &Series, events: &[&Value]) -> Result<(), String> {
    let Some(listed_ms) = series.listed_ms else { return Ok(()) };
    // The time of an event follows the clock of either the device or the broker.
    let from_ms = listed_ms + series.clock_ahead_ms.max(0);
    let mut later = events.iter().filter(|it| it["since_ms"].as_i64() > Some(from_ms));
    match later.find(|it| it["labels"]["site"] != site(series.device())) {
        Some(event) => Err(format!("an event lacks the site from the table: {event}")),
        None => Ok(()),
    }
}

/// Checks that the alerts in Alertmanager are the alarms that the webhook knows as open, and that each alarm since `from_ms` has paged.
pub fn check_firing(events: &[Value], alertmanager: &Alertmanager, from_ms: i64) -> Result<(), String> {
    let ids = |state: &str| -> BTreeSet<_> {
        events.iter().filter(|it| it["state"] == state).filter_map(|it| Some(it["id"].as_str()?.to_owned())).collect()
    };
    let firing = BTreeSet::from_iter(alertmanager.firing("id").unwrap_or_default());
    let open = &ids("raised") - &ids("cleared");
    let paged = alertmanager.check_notifications(&open)?;
    let mut live = events.iter().filter(|it| it["raised_ms"].as_i64().is_some_and(|time_ms| time_ms >= from_ms));
    if let Some(event) = live.find(|it| !paged.contains(it["id"].as_str().unwrap_or_default())) {
        return Err(format!("nobody was notified of {event}"));
    }
    let Some(id) = open.symmetric_difference(&firing).next() else { return Ok(()) };
    let delivered = Value::from_iter(events.iter().filter(|it| it["id"] == *id).cloned());
    Err(format!("Alertmanager and the webhook disagree on {id}; the webhook has {delivered}"))
}

/// Compares the events at the webhook with the readings, and counts the alarms of each rule. Alarms before `from_ms` may be missing.
pub fn check(all: &[Series], events: &[Value], from_ms: i64) -> Result<BTreeMap<&'static str, usize>, String> {
    let mut counts = BTreeMap::new();
    for series in all {
        let Reading { device, partition, .. } = &series.readings[0];
        let own = Vec::from_iter(events.iter().filter(|it| it["device"] == *device && it["partition"] == *partition));
        check_site(series, &own)?;
        for rule in RULES {
            let events = Vec::from_iter(own.iter().copied().filter(|it| it["alarm"] == rule));
            let checked = Alarms::of(&events).and_then(|alarms| alarms.check(rule, series, from_ms));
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

    fn check(&self, rule: &str, series: &Series, from_ms: i64) -> Result<usize, String> {
        let is_offline = series.kind != Kind::Probe && !series.has_moved;
        let (count, is_open) = match (rule, series.kind) {
            (OFFLINE, _) if self.has_orphan && self.since_ms.len() > series.failures => {
                (series.failures + 1, is_offline)
            }
            (OFFLINE, _) => (series.failures, is_offline),
            (TOO_WARM, Kind::Mild | Kind::Delicate) => (1, true),
            _ => {
                let cause = if rule == PROBE { PROBING } else { WARM };
                self.check_starts(series, cause, from_ms)?;
                (self.since_ms.len(), !series.has_moved && series.readings.last().is_some_and(|it| it.value == cause))
            }
        };
        if (self.since_ms.len(), self.is_open) != (count, is_open) {
            return Err(format!("expected {count} alarms, the last one open: {is_open}; found {self:?}"));
        }
        Ok(count)
    }

    /// Each run of readings with the value `cause` is one alarm.
    fn check_starts(&self, series: &Series, cause: i64, from_ms: i64) -> Result<(), String> {
        let runs = series.readings.chunk_by(|a, b| a.value == b.value).filter(|run| run[0].value == cause);
        let starts = Vec::from_iter(runs.map(|run| run[0].time_ms));
        let is_missing = |ms: &&i64| **ms - series.clock_ahead_ms >= from_ms && !self.since_ms.contains(ms);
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
