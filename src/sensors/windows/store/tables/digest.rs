//! The digest of the committed entries, and the writer that every change of a batch passes through.

use hotspare_machine::batch::Records;
use xxhash_rust::xxh3::xxh3_128;

use crate::changelog::{EntryKey, Progress, log_time_value};

/// The number of entries, and the wrapping sum of their XXH3-128 hashes. An entry is its key followed by its value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Digest {
    sum: u128,
    entries: u64,
}

impl Digest {
    pub(crate) fn recorded_in(progress: &Progress) -> Self {
        Self { sum: progress.digest, entries: progress.entries }
    }

    pub(crate) fn sum(self) -> u128 {
        self.sum
    }

    pub(crate) fn entries(self) -> u64 {
        self.entries
    }

    #[inline]
    pub(crate) fn add(&mut self, entry: &[u8]) {
        self.sum = self.sum.wrapping_add(xxh3_128(entry));
        self.entries += 1;
    }

    #[inline]
    fn remove(&mut self, entry: &[u8]) {
        self.sum = self.sum.wrapping_sub(xxh3_128(entry));
        self.entries = self.entries.saturating_sub(1);
    }

    /// Follows the change of an entry whose key and values lie apart. `None` means absent.
    #[inline]
    pub(crate) fn replace(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>, scratch: &mut Vec<u8>) {
        scratch.clear();
        scratch.extend_from_slice(key);
        if let Some(old) = old {
            scratch.extend_from_slice(old);
            self.remove(scratch);
        }
        if let Some(new) = new {
            scratch.truncate(key.len());
            scratch.extend_from_slice(new);
            self.add(scratch);
        }
    }
}

/// Writes the changelog records of changed entries and the records that revert them, and computes the resulting digest.
#[derive(Debug)]
pub(crate) struct EntryWriter<'a> {
    records: &'a mut Records,
    undo_log: &'a mut Records,
    digest: Digest,
    scratch: Vec<u8>,
}

impl<'a> EntryWriter<'a> {
    /// Clears both buffers.
    pub(crate) fn new(records: &'a mut Records, undo_log: &'a mut Records, digest: Digest) -> Self {
        records.clear();
        undo_log.clear();
        Self { records, undo_log, digest, scratch: Vec::new() }
    }

    /// Records that an entry changed from its committed value to a new one. `None` means absent.
    pub(crate) fn change(&mut self, entry: &EntryKey<'_>, old: Option<&[u8]>, current: Option<&[u8]>) {
        self.scratch.clear();
        entry.write_key(&mut self.scratch);
        let key = &self.scratch;
        let replaced = self.undo_log.put(key, |value| value.extend_from_slice(old.unwrap_or(&[])));
        if old.is_some() {
            self.digest.remove(replaced);
        }
        let written = self.records.put(key, |value| value.extend_from_slice(current.unwrap_or(&[])));
        if current.is_some() {
            self.digest.add(written);
        }
    }

    /// Records a change of an entry whose value is a log time.
    pub(crate) fn change_time(&mut self, entry: &EntryKey<'_>, old_ms: Option<i64>, current_ms: Option<i64>) {
        if old_ms.is_some() || current_ms.is_some() {
            let [old, current] = [old_ms, current_ms].map(|time_ms| time_ms.map(log_time_value));
            self.change(entry, old.as_ref().map(|value| &value[..]), current.as_ref().map(|value| &value[..]));
        }
    }

    pub(crate) fn finish(self) -> Digest {
        self.digest
    }
}
