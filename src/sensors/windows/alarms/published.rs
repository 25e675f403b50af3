//! Parses published alarm events for a restored state and for `verify`.

use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_128;

/// The `reason` of a `cleared` event for an alarm that the restored state does not have.
const RESTORED: &str = "restored";

#[derive(Debug, Deserialize)]
pub struct AlarmEvent {
    pub id: String,
    pub alarm: String,
    pub device: String,
    pub metric: Option<String>,
    pub raised_ms: i64,
    state: String,
    reason: String,
}

impl AlarmEvent {
    #[must_use]
    pub fn parse(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    #[must_use]
    pub fn is_raised(&self) -> bool {
        self.state == "raised"
    }

    #[must_use]
    pub fn is_cleared_by_restore(&self) -> bool {
        !self.is_raised() && self.reason == RESTORED
    }

    /// The deduplication key. A replay can trigger the event by a reading instead of a timer, which changes the other fields.
    #[must_use]
    pub fn identity(&self) -> u128 {
        Self::identity_of(&self.id, &self.state)
    }

    #[must_use]
    pub fn identity_of(id: &str, state: &str) -> u128 {
        xxh3_128([id, state].concat().as_bytes())
    }

    /// Builds the `cleared` event from the JSON of this `raised` event: replaces `state` and `reason`, and drops `history`.
    #[must_use]
    pub fn cleared_by_restore(&self, value: &[u8]) -> Vec<u8> {
        let fields = |state: &str, reason: &str| format!(r#""state":"{state}","reason":"{reason}""#);
        String::from_utf8_lossy(value)
            .replacen(&fields(&self.state, &self.reason), &fields("cleared", RESTORED), 1)
            .replace(r#","history":true}"#, "}")
            .into_bytes()
    }
}
