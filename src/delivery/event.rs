//! An alarm event on its way to a receiver.

use std::sync::Arc;

use hotspare_api::responses::AlarmDoc;
use jiff::Timestamp;
use serde_json::json;
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) const TEST_REASON: &str = "test";

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) fields: AlarmDoc,
    /// The event as it was published.
    pub(crate) text: Box<RawValue>,
    /// Events with the same key are delivered in order.
    pub(crate) key: u64,
}

impl Event {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Arc<Self>> {
        let fields: AlarmDoc = serde_json::from_slice(bytes).ok()?;
        let names = [&fields.alarm, &fields.device].into_iter().chain(&fields.metric);
        let key = names.fold(0, |seed, name| xxh3_64_with_seed(name.as_bytes(), seed));
        // These two become a header.
        let is_valid =
            fields.id.bytes().all(|byte| byte.is_ascii_hexdigit()) && matches!(&*fields.state, "raised" | "cleared");
        let text = serde_json::from_slice(bytes).ok()?;
        is_valid.then(|| Arc::new(Self { fields, text, key }))
    }

    pub(crate) fn test(now_ms: i64) -> Arc<Self> {
        let event = json!({
            "id": format!("{now_ms:032x}"), "alarm": "hotspare-test", "state": "raised", "reason": TEST_REASON, "device": "test",
            "metric": null, "partition": 0, "time_ms": now_ms, "since_ms": now_ms, "raised_ms": now_ms, "value": null,
            "labels": {}, "summary": "This is a test of alarm delivery.",
        });
        Self::parse(event.to_string().as_bytes()).expect("the event has all fields")
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.fields.state == "raised"
    }

    /// An event whose device is the first digit of its id.
    #[cfg(test)]
    pub(crate) fn sample(id: &str, state: &str, is_history: bool) -> Arc<Self> {
        let mut event = json!(Self::test(1_000).fields);
        for (field, value) in [("id", id), ("device", &id[..1]), ("state", state), ("reason", "condition")] {
            event[field] = value.into();
        }
        event["history"] = is_history.into();
        Self::parse(event.to_string().as_bytes()).unwrap()
    }
}

/// Formats a time as RFC 3339. A wrong clock must not make a receiver refuse the event.
pub(crate) fn timestamp(time_ms: i64) -> String {
    Timestamp::from_millisecond(time_ms.max(0)).unwrap_or(Timestamp::MAX).to_string()
}
