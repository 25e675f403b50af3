//! The records of one transaction.

use std::sync::Arc;

use hotspare_types::prefetch::prefetch_spare;

use crate::changelog::Progress;
use crate::record::DeadLetter;
use crate::replay::Destination;

/// Buffers that grow beyond this size are reused only while batches fill a quarter of them, as they do in a backlog.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The size of the open batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchSize {
    /// The number of changed entries.
    pub entries: usize,
    /// The approximate size of the transaction.
    pub bytes: usize,
    /// The number of applied input records.
    pub records: u64,
    /// The steps of computation, where they do not follow from the size of the records.
    pub steps: usize,
}

impl BatchSize {
    /// Whether there is nothing to commit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries == 0 && self.records == 0
    }
}

/// How long the open batch may wait for its commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Urgency {
    /// The batch publishes nothing, so no consumer waits for it.
    #[default]
    Quiet,
    Normal,
    /// The batch has records for the urgent topic.
    Urgent,
}

/// The records of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch<C> {
    pub buffers: BatchBuffers,
    /// Sorted by input offset.
    pub dead_letters: Vec<Arc<DeadLetter>>,
    /// Written to the changelog after the entries.
    pub progress: Progress<C>,
}

impl<C> Batch<C> {
    /// The full values of changed entries, and tombstones for deleted entries.
    #[must_use]
    pub fn entries<'a>(&'a self) -> impl DoubleEndedIterator<Item = ChangelogRecord<'a>> + ExactSizeIterator {
        self.buffers.entries.changelog()
    }

    /// The outputs in publishing order.
    #[must_use]
    pub fn outputs(&self) -> impl DoubleEndedIterator<Item = Output<'_>> + ExactSizeIterator {
        self.buffers.outputs.outputs()
    }

    /// The events of alarms in publishing order.
    pub fn alarms(&self) -> impl Iterator<Item = Output<'_>> {
        self.buffers.alarms.outputs()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangelogRecord<'a> {
    pub key: &'a [u8],
    /// `None` for a tombstone.
    pub value: Option<&'a [u8]>,
}

/// A record of the output topic or of the alarm topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
}

/// The record buffers of a batch. The next batch reuses them unless they are still shared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchBuffers {
    pub entries: Arc<Records>,
    pub outputs: Arc<Records>,
    pub alarms: Arc<Records>,
}

impl BatchBuffers {
    /// The outputs for a topic. Dead letters have headers, so they are not in a buffer.
    #[must_use]
    pub fn published(&self, destination: Destination) -> &Records {
        static EMPTY: Records = Records { bytes: Vec::new(), ends: Vec::new() };
        match destination {
            Destination::Outputs => &self.outputs,
            Destination::Alarms => &self.alarms,
            Destination::DeadLetters => &EMPTY,
        }
    }
}

/// Key-value records packed into one buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    bytes: Vec<u8>,
    /// The key start, value start and end of each record.
    ends: Vec<(usize, usize, usize)>,
}

impl Records {
    /// Appends a record whose value is written in place. Returns the key and value as one slice.
    #[inline]
    pub fn put(&mut self, key: &[u8], write_value: impl FnOnce(&mut Vec<u8>)) -> &[u8] {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        write_value(&mut self.bytes);
        let end = self.bytes.len();
        self.ends.push((start, start + key.len(), end));
        prefetch_spare(&mut self.bytes, end - start);
        prefetch_spare(&mut self.ends, 1);
        &self.bytes[start..]
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    #[must_use]
    pub fn allocated_bytes(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<(usize, usize, usize)>()
    }

    #[inline]
    pub fn clear(&mut self) {
        if self.bytes.capacity() > KEPT_BYTES_MAX.max(4 * self.bytes.len()) {
            *self = Self::default();
        }
        self.bytes.clear();
        self.ends.clear();
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(Output<'_>) -> bool) {
        for record in std::mem::take(self).outputs().filter(|record| keeps(*record)) {
            self.put(record.key, |value| value.extend_from_slice(record.value));
        }
    }

    /// Replaces the contents with a copy of `others`, reusing the allocation.
    #[inline]
    pub fn copy_from(&mut self, others: &Records) {
        self.clear();
        self.bytes.extend_from_slice(&others.bytes);
        self.ends.extend_from_slice(&others.ends);
    }

    /// Iterates over the records, treating an empty value as a tombstone.
    #[inline]
    pub fn changelog<'a>(&'a self) -> impl DoubleEndedIterator<Item = ChangelogRecord<'a>> + ExactSizeIterator {
        let record =
            |(key, value): (_, &'a [u8])| ChangelogRecord { key, value: Some(value).filter(|it| !it.is_empty()) };
        self.iter().map(record)
    }

    #[inline]
    pub fn outputs(&self) -> impl DoubleEndedIterator<Item = Output<'_>> + ExactSizeIterator {
        self.iter().map(|(key, value)| Output { key, value })
    }

    #[inline]
    fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> + ExactSizeIterator {
        self.ends.iter().map(|(start, middle, end)| (&self.bytes[*start..*middle], &self.bytes[*middle..*end]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_buffer_is_reused_until_a_batch_is_small() {
        let mut records = Records::default();
        let is_kept = [2 * KEPT_BYTES_MAX, KEPT_BYTES_MAX, 100].map(|bytes| {
            records.put(b"key", |value| value.resize(bytes, 0));
            records.clear();
            records.allocated_bytes() > 0
        });
        assert_eq!(is_kept, [true, true, false]);
    }
}
