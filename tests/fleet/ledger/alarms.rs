//! The alarms that the sent readings must cause.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::fleet::METER;
use super::{Sent, Stage};

/// The values of a meter are whole numbers whose last bits are random.
pub const RULES: &str = r#"
[[alarm]]
name = "band"
raise = "int(value) % 4 == 0"
clear = "int(value) % 4 == 3"
[[alarm]]
name = "held"
raise = "int(value) % 4 != 1"
for = "600ms"
[[alarm]]
name = "offline"
silent = "10s"
"#;
const HELD_MS: i64 = 600;
pub const SILENT_MS: i64 = 10_000;
/// An active may take the arrival of a record to be this much earlier than it was.
const TOLERANCE_MS: i64 = 1_000;

/// Whether an event is `raised`, its time, and its value.
type Event = (bool, i64, i64);

/// The published events, by device and rule.
#[derive(Debug, Clone, Default)]
pub struct Events(BTreeMap<(String, String), Vec<Value>>);

impl Events {
    /// Fails unless `raised` and `cleared` alternate, and each pair has an id of its own.
    pub(super) fn publish(&mut self, event: &[u8]) -> Result<(), String> {
        let event: Value = serde_json::from_slice(event).map_err(|error| format!("an event is no JSON: {error}"))?;
        let text = |field: &str| event[field].as_str().unwrap_or_default().to_owned();
        let earlier = self.0.entry((text("device"), text("alarm"))).or_default();
        let is_in_turn = match earlier.last().filter(|last| last["state"] == "raised") {
            Some(raised) => event["state"] == "cleared" && event["id"] == raised["id"],
            None => event["state"] == "raised" && earlier.iter().all(|other| other["id"] != event["id"]),
        };
        if !is_in_turn && text("device").starts_with(METER) {
            return Err(format!("the event {event} follows {:?}", earlier.last()));
        }
        earlier.push(event);
        Ok(())
    }

    pub fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    fn of(&self, device: &str, rule: &str) -> Vec<Event> {
        let events = self.0.get(&(device.to_owned(), rule.to_owned())).into_iter().flatten();
        let number = |value: &Value| value.as_i64().unwrap_or_default();
        events.map(|event| (event["state"] == "raised", number(&event["time_ms"]), number(&event["value"]))).collect()
    }

    /// Compares the events of a device with its consumed readings.
    pub(super) fn check(&self, device: &str, readings: &[&Sent], stage: Stage) -> Result<(), String> {
        let mut newest_ms = i64::MIN;
        // A repetition is no sign of life.
        let mut times_ms = BTreeSet::new();
        let readings: Vec<_> = readings.iter().copied().filter(|sent| times_ms.insert(sent.reading.time_ms)).collect();
        let mut followed = readings.clone();
        followed.retain(|sent| {
            newest_ms = newest_ms.max(sent.reading.time_ms);
            newest_ms == sent.reading.time_ms
        });
        let found = self.of(device, "held");
        for (rule, found, wanted) in
            [("band", &self.of(device, "band"), band(&followed)), ("held", &found, held(&followed, &found, stage))]
        {
            if let Some(index) =
                (0..found.len().max(wanted.len())).find(|index| found.get(*index) != wanted.get(*index))
            {
                let (found, wanted) = (found.get(index), wanted.get(index));
                return Err(format!("event {index} of alarm {rule} of {device} is {found:?}, but must be {wanted:?}"));
            }
        }
        let offline = self.of(device, "offline");
        for (_, time_ms, _) in offline.iter().filter(|(is_raised, ..)| *is_raised) {
            let is_within = |sent: &&&Sent| {
                time_ms - SILENT_MS + TOLERANCE_MS < *sent.arrival_ms.start() && sent.arrival_ms.end() < time_ms
            };
            if let Some(sent) = readings.iter().find(is_within) {
                return Err(format!("{device} is offline at {time_ms}, although it has sent {sent:?}"));
            }
            let is_around = |pair: &&[&Sent]| (pair[0].arrival_ms.end()..pair[1].arrival_ms.start()).contains(&time_ms);
            if let Some([before, after]) = readings.windows(2).find(is_around)
                && after.arrival_ms.end() - before.arrival_ms.start() - (after.outages_ms - before.outages_ms)
                    < SILENT_MS - TOLERANCE_MS
            {
                return Err(format!("{device} is offline at {time_ms} only because of an outage before {after:?}"));
            }
        }
        if stage == Stage::Silent && !readings.is_empty() { self.check_offline(device) } else { Ok(()) }
    }

    pub(super) fn check_offline(&self, device: &str) -> Result<(), String> {
        let is_missing = self.of(device, "offline").len().is_multiple_of(2);
        if is_missing { Err(format!("{device} is silent, but not offline")) } else { Ok(()) }
    }
}

fn band(followed: &[&Sent]) -> Vec<Event> {
    let mut events = Vec::new();
    for Sent { reading, .. } in followed {
        let is_open = events.len() % 2 == 1;
        if reading.value % 4 == if is_open { 3 } else { 0 } {
            events.push((!is_open, reading.time_ms, reading.value));
        }
    }
    events
}

/// If a reading arrives after the duration has run out, the cluster may have raised the alarm meanwhile. `found` tells.
fn held(followed: &[&Sent], found: &[Event], stage: Stage) -> Vec<Event> {
    let (mut events, mut due_ms) = (Vec::<Event>::new(), None);
    for (index, sent) in followed.iter().enumerate() {
        let (time_ms, value) = (sent.reading.time_ms, sent.reading.value);
        match events.last().filter(|(is_raised, ..)| *is_raised) {
            Some((_, raised_ms, _)) if value % 4 == 1 => events.push((false, time_ms.max(*raised_ms), value)),
            Some(_) => {}
            None => due_ms = due_ms.or(Some(time_ms + HELD_MS)).filter(|_| value % 4 != 1),
        }
        let next = followed.get(index + 1);
        let is_raised = |due_ms: &mut i64| {
            let must = next.map_or(stage == Stage::Silent, |next| *due_ms <= next.reading.time_ms);
            let may = next.is_none_or(|next| sent.arrival_ms.start() + *due_ms - time_ms <= *next.arrival_ms.end());
            must || (may && found.get(events.len()) == Some(&(true, *due_ms, value)))
        };
        if let Some(due_ms) = due_ms.take_if(is_raised) {
            events.push((true, due_ms, value));
        }
    }
    events
}
