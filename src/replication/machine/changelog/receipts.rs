//! Receipts let a replica check that the output, dead-letter and alarm topics still hold the committed records.

use std::ops::Range;

use hotspare_types::Offset;
use serde::{Deserialize, Serialize};

use crate::replay::Destination;

/// One receipt for each published topic. A topic without a receipt is not checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipts {
    pub output: Option<Receipt>,
    pub dead_letters: Option<Receipt>,
    #[serde(skip_serializing_if = "is_default")]
    pub alarms: Option<Receipt>,
}

impl Receipts {
    #[must_use]
    pub fn of(&self, destination: Destination) -> Option<&Receipt> {
        match destination {
            Destination::Outputs => self.output.as_ref(),
            Destination::Alarms => self.alarms.as_ref(),
            Destination::DeadLetters => self.dead_letters.as_ref(),
        }
    }

    pub fn of_mut(&mut self, destination: Destination) -> &mut Option<Receipt> {
        match destination {
            Destination::Outputs => &mut self.output,
            Destination::Alarms => &mut self.alarms,
            Destination::DeadLetters => &mut self.dead_letters,
        }
    }
}

/// Identifies the last transaction that wrote to a topic. Earlier transactions need no receipt, because the offsets that Kafka
/// assigned to this one showed that they were intact.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipt {
    /// The id of the topic to which the offsets belong; empty if unknown.
    pub topic_id: String,
    /// The transaction starts at or after this offset.
    pub from: Offset,
    /// The number of records in the transaction, or 0 if no transaction is known.
    #[serde(skip_serializing_if = "is_default")]
    pub records: usize,
    /// The hash of the transaction's last record.
    #[serde(skip_serializing_if = "is_default")]
    pub last_hash: u64,
    /// During a replay: from this offset on, the topic holds records that the replay will produce again.
    #[serde(skip_serializing_if = "is_default")]
    pub ahead_from: Option<Offset>,
    /// During a replay: which of those records the state has yet to note. If this is absent, the state has no notes.
    #[serde(skip_serializing_if = "is_default")]
    pub unnoted: Option<Unnoted>,
    /// The remaining time for which deduplication continues after the replay.
    #[serde(skip_serializing_if = "is_default")]
    pub ahead_for_ms: i64,
    /// The latest offset ranges whose commits are missing from the changelog. Their timers cannot be replayed exactly, because the
    /// log-time facts were lost with them.
    #[serde(skip_serializing_if = "is_default")]
    pub abandoned: Vec<Range<Offset>>,
}

/// Records of lost commits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unnoted {
    pub offsets: Range<Offset>,
    /// The ids of their producers. If it is empty, every transaction counts.
    #[serde(skip_serializing_if = "is_default")]
    pub producers: Vec<i64>,
    /// The hash of the last record that the state has published itself, if the offsets begin with that transaction.
    #[serde(skip_serializing_if = "is_default")]
    pub after_hash: Option<u64>,
    /// Whether the notes in the state have to be dropped first.
    #[serde(skip_serializing_if = "is_default")]
    pub voids_notes: bool,
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
