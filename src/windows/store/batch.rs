//! What one transaction writes.

use std::sync::Arc;

use super::DeadLetter;
use crate::changelog::Progress;

/// Room for records that grew beyond this is not kept for the next batch.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The size of the open batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    /// Changed entries.
    pub entries: usize,
    /// About how many bytes the transaction will have.
    pub bytes: usize,
    /// Records applied.
    pub records: u64,
}

impl Pending {
    /// Whether there is nothing to commit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries == 0 && self.records == 0
    }
}

/// What one transaction writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub(super) written: Written,
    /// Dead letters by offset.
    pub dead_letters: Vec<Arc<DeadLetter>>,
    /// The progress record, to be written to the changelog with the entries, after them.
    pub progress: Progress,
}

impl Batch {
    /// The changed entries in full, and tombstones.
    #[must_use]
    pub fn entries<'a>(&'a self) -> impl DoubleEndedIterator<Item = ChangelogRecord<'a>> + ExactSizeIterator {
        self.written.entries.changelog()
    }

    /// Final outputs in their order, then changes.
    #[must_use]
    pub fn outputs(&self) -> impl DoubleEndedIterator<Item = Output<'_>> + ExactSizeIterator {
        self.written.outputs.iter().map(|(key, value)| Output { key, value })
    }
}

/// A record of the changelog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangelogRecord<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value; None for a tombstone.
    pub value: Option<&'a [u8]>,
}

/// A record of the output topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output<'a> {
    /// The device.
    pub key: &'a [u8],
    /// The object of SEMANTICS 8.
    pub value: &'a [u8],
}

/// The records of a batch. Their room is used again for the next one, unless somebody still holds it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) entries: Arc<Records>,
    pub(super) outputs: Arc<Records>,
}

/// Records one after the other in one piece of memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Records {
    bytes: Vec<u8>,
    /// Where each record's key begins, its value begins and it ends.
    ends: Vec<(usize, usize, usize)>,
}

impl Records {
    /// Adds a record whose value is written in place, and gives its key and value in one piece.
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

    /// Becomes the same as others, in its own room.
    pub(super) fn copy(&mut self, others: &Records) {
        self.clear();
        self.bytes.extend_from_slice(&others.bytes);
        self.ends.extend_from_slice(&others.ends);
    }

    /// As records of the changelog: an empty value is a tombstone.
    pub(super) fn changelog<'a>(&'a self) -> impl DoubleEndedIterator<Item = ChangelogRecord<'a>> + ExactSizeIterator {
        let record =
            |(key, value): (_, &'a [u8])| ChangelogRecord { key, value: Some(value).filter(|it| !it.is_empty()) };
        self.iter().map(record)
    }

    /// Keys and values.
    fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> + ExactSizeIterator {
        self.ends.iter().map(|(start, middle, end)| (&self.bytes[*start..*middle], &self.bytes[*middle..*end]))
    }
}
