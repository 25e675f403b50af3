//! An alarm event on its way to a receiver.

use std::sync::Arc;
use std::time::Instant;

use hotspare_api::responses::AlarmDoc;
use hotspare_types::Offset;
use jiff::Timestamp;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(crate) const TEST_REASON: &str = "test";

/// The hash of an alarm's id, of a rule, or of a rule and a subject. Stored positions contain keys.
pub(crate) type Key = u64;

pub(crate) fn key_of(text: &str) -> Key {
    xxh3_64(text.as_bytes())
}

/// Many events can wait, so this holds only the text and what the queues need.
#[derive(Debug)]
pub struct Event {
    /// The JSON as it was published.
    pub text: Box<str>,
    pub(crate) rule: Arc<str>,
    pub(crate) id: Key,
    /// The same for all alarms of one rule and subject.
    pub(crate) subject: Key,
    pub(crate) is_raised: bool,
    pub(crate) is_history: bool,
}

/// An event of the alarm topic.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) event: Arc<Event>,
    pub(crate) offset: Offset,
    pub(crate) timestamp_ms: i64,
    pub(crate) committed_at: Instant,
}

pub(crate) fn after(offset: Offset) -> Offset {
    Offset(offset.0 + 1)
}

impl Event {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Arc<Self>> {
        let text = str::from_utf8(bytes).ok()?;
        let fields: AlarmDoc = serde_json::from_str(text).ok()?;
        // These two become a header.
        if !fields.id.bytes().all(|byte| byte.is_ascii_hexdigit()) || !matches!(&*fields.state, "raised" | "cleared") {
            return None;
        }
        let names = [&fields.alarm, &fields.device].into_iter().chain(&fields.metric);
        Some(Arc::new(Self {
            text: text.into(),
            id: key_of(&fields.id),
            subject: names.fold(0, |seed, name| xxh3_64_with_seed(name.as_bytes(), seed)),
            is_raised: fields.state == "raised",
            is_history: fields.history,
            rule: fields.alarm.into(),
        }))
    }

    pub(crate) fn fields(&self) -> AlarmDoc {
        serde_json::from_str(&self.text).expect("the text has been parsed before")
    }

    /// A repeat has an id of its own, or a receiver would drop it.
    pub(crate) fn webhook_id(&self, repeat: Option<&str>) -> String {
        let AlarmDoc { id, state, .. } = self.fields();
        match repeat {
            Some(repeat) => format!("{id}-{state}-{repeat}"),
            None => format!("{id}-{state}"),
        }
    }

    pub(crate) fn describe(&self) -> String {
        let AlarmDoc { alarm, state, device, id, .. } = self.fields();
        format!("the event {alarm} {state} of {device:?} (id {id})")
    }

    #[cfg(test)]
    pub(crate) fn sample(rule: &str, device: &str, id: &str, state: &str) -> serde_json::Value {
        serde_json::json!({
            "id": id, "alarm": rule, "state": state, "reason": "condition", "device": device, "metric": null, "partition": 0,
            "time_ms": 1_000, "since_ms": 1_000, "raised_ms": 1_000, "value": null, "labels": {},
        })
    }
}

/// Formats a time as RFC 3339. A wrong clock must not make a receiver refuse the event.
pub(crate) fn timestamp(time_ms: i64) -> String {
    Timestamp::from_millisecond(time_ms.max(0)).unwrap_or(Timestamp::MAX).to_string()
}
