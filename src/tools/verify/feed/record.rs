//! The records that a feed sends.

use std::time::Duration;

/// The intended outcome of a generated record. The actual outcome also depends on the window size and grace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Valid and in order.
    #[default]
    Good,
    /// Delayed by more than the grace period.
    Late,
    /// Slightly older than the previous record of its series.
    OutOfOrder,
    /// A repetition of the device's previous record.
    Duplicate,
    /// Invalid, with the expected rejection reason.
    Bad(&'static str),
}

impl Kind {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Late => "late",
            Self::OutOfOrder => "out_of_order",
            Self::Duplicate => "duplicate",
            Self::Bad(reason) => reason,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// When to send the record, relative to the start of the feed.
    pub due: Duration,
    pub kind: Kind,
    /// The device name, which is also the record key.
    pub device: String,
    pub value: Vec<u8>,
    pub envelope: Envelope,
}

/// The parts of a record that only a replayed sample has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// Replaces the device name as the key.
    pub key: Option<Vec<u8>>,
    /// Replaces the time of sending as the timestamp.
    pub timestamp_ms: Option<i64>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    pub is_null: bool,
}

/// A sequence of records, ordered by due time.
pub trait Source: Send {
    /// Overwrites `record` with the next record. Returns false at the end.
    fn next(&mut self, record: &mut Record) -> bool;
}
