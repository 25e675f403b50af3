//! The records of one transaction.

use std::sync::Arc;

use super::DeadLetter;
use crate::changelog::Progress;

/// Buffers that grow beyond this size are freed instead of being reused.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The size of the open batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    /// The number of changed entries.
    pub entries: usize,
    /// The approximate size of the transaction.
    pub bytes: usize,
    /// The number of applied input records.
    pub records: u64,
}

impl Pending {
    /// Whether there is nothing to commit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries == 0 && self.records == 0
    }
}

/// The records of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub(super) buffers: BatchBuffers,
    /// Sorted by input offset.
    pub dead_letters: Vec<Arc<DeadLetter>>,
    /// Written to the changelog after the entries.
    pub progress: Progress,
}

impl Batch {
    /// The full values of changed entries, and tombstones for deleted entries.
    #[must_use]
    pub fn entries<'a>(&'a self) -> impl DoubleEndedIterator<Item = ChangelogRecord<'a>> + ExactSizeIterator {
        self.buffers.entries.changelog()
    }

    /// The final outputs in closing order, followed by the non-final outputs.
    #[must_use]
    pub fn outputs(&self) -> impl DoubleEndedIterator<Item = Output<'_>> + ExactSizeIterator {
        self.buffers.outputs.iter().map(|(key, value)| Output { key, value })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangelogRecord<'a> {
    pub key: &'a [u8],
    /// `None` for a tombstone.
    pub value: Option<&'a [u8]>,
}

/// A record of the output topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output<'a> {
    /// The device name.
    pub key: &'a [u8],
    /// The rendered window (SEMANTICS 8).
    pub value: &'a [u8],
}

/// The record buffers of a batch. The next batch reuses them unless they are still shared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BatchBuffers {
    pub(super) entries: Arc<Records>,
    pub(super) outputs: Arc<Records>,
}

/// Key-value records packed into one buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Records {
    bytes: Vec<u8>,
    /// The key start, value start and end of each record.
    ends: Vec<(usize, usize, usize)>,
}

impl Records {
    /// Appends a record whose value is written in place. Returns the key and value as one slice.
    pub(super) fn put(&mut self, key: &[u8], write_value: impl FnOnce(&mut Vec<u8>)) -> &[u8] {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        write_value(&mut self.bytes);
        self.ends.push((start, start + key.len(), self.bytes.len()));
        &self.bytes[start..]
    }

    pub(super) fn clear(&mut self) {
        if self.bytes.capacity() > KEPT_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes.clear();
        self.ends.clear();
    }

    /// Replaces the contents with a copy of `others`, reusing the allocation.
    pub(super) fn copy_from(&mut self, others: &Records) {
        self.clear();
        self.bytes.extend_from_slice(&others.bytes);
        self.ends.extend_from_slice(&others.ends);
    }

    /// Iterates over the records, treating an empty value as a tombstone.
    pub(super) fn changelog<'a>(&'a self) -> impl DoubleEndedIterator<Item = ChangelogRecord<'a>> + ExactSizeIterator {
        let record =
            |(key, value): (_, &'a [u8])| ChangelogRecord { key, value: Some(value).filter(|it| !it.is_empty()) };
        self.iter().map(record)
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> + ExactSizeIterator {
        self.ends.iter().map(|(start, middle, end)| (&self.bytes[*start..*middle], &self.bytes[*middle..*end]))
    }
}
