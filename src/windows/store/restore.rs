//! Applies changelog records directly to the committed state, without decoding their series.

use xxhash_rust::xxh3::xxh3_128;

use super::engine::{Engine, Totals};
use super::ids::EntryId;
use super::restore_buffer::{BufferedEntry, RestoreBuffer};
use super::series_table::HashedKey;
use crate::changelog::{Progress, SeriesKey, log_time_value};
use crate::settings::Semantics;
use hotspare_readings::Identity;

/// The capacity of the restore buffer, in records.
const BUFFERED_MAX: usize = 64;

fn entry_hash(key: &[u8], value: &[u8], scratch: &mut Vec<u8>) -> u128 {
    scratch.clear();
    scratch.extend_from_slice(key);
    scratch.extend_from_slice(value);
    xxh3_128(scratch)
}

impl Engine {
    /// Buffers a validated record of an entry, or of the series metadata if `id` is `None`. `names` must point into `key`.
    pub(super) fn buffer_entry(
        &mut self,
        semantics: &Semantics,
        (names, id): (SeriesKey<'_>, Option<EntryId>),
        key: &[u8],
        value: Option<&[u8]>,
    ) {
        debug_assert!(self.state.touched().len() == 0, "a batch is open");
        self.state.unload_all();
        let Some(HashedKey { device, metric, hash }) = self.state.hashed_key(names, value.is_some()) else { return };
        let RestoreBuffer { bytes, values, .. } = &mut self.restore_buffer;
        let mut add = |part: &[u8]| {
            let begin = bytes.len();
            bytes.extend_from_slice(part);
            begin..bytes.len()
        };
        let (key_at, value) = (add(key), add(value.unwrap_or_default()));
        let device_at = key_at.start + device.as_ptr().addr() - key.as_ptr().addr();
        values.push(BufferedEntry {
            key: key_at,
            device: device_at..device_at + device.len(),
            metric,
            hash,
            id,
            value,
        });
        if values.len() == BUFFERED_MAX {
            self.apply_and_schedule(semantics);
        }
    }

    /// Applies the buffered records, and sets the timers of their series.
    pub(super) fn apply_and_schedule(&mut self, semantics: &Semantics) {
        self.apply_buffered();
        while let Some(id) = self.restore_buffer.unscheduled.pop() {
            self.schedule(semantics, id);
        }
    }

    pub(super) fn apply_buffered(&mut self) {
        let Self { state, digest, entries, restore_buffer, .. } = self;
        let RestoreBuffer { bytes, values, scratch, unscheduled } = restore_buffer;
        state.prefetch(values.iter().map(|value| value.hash));
        for BufferedEntry { key, device, metric, hash, id, value } in values.drain(..) {
            if !value.is_empty() {
                *digest = digest.wrapping_add(xxh3_128(&bytes[key.start..value.end]));
                *entries += 1;
            }
            let series = state.put(HashedKey { device: &bytes[device], metric, hash }, id, &bytes[value], |old| {
                *digest = digest.wrapping_sub(entry_hash(&bytes[key], old, scratch));
                *entries -= 1;
            });
            if state.has_series_entries() && series.as_ref() != unscheduled.last() {
                unscheduled.extend(series);
            }
        }
        bytes.clear();
    }

    /// Inserts, replaces or deletes a deduplication key.
    pub(super) fn put_identity(&mut self, key: &[u8], names: SeriesKey<'_>, identity: Identity, since_ms: Option<i64>) {
        self.state.unload_all();
        let found = match since_ms {
            Some(_) => self.state.find_or_insert(names.device, names.metric),
            None => self.state.find(names.device, names.metric),
        };
        let Some(id) = found else { return };
        let scratch = &mut self.restore_buffer.scratch;
        if let Some(old_ms) = self.identities.finalize(id, identity, since_ms) {
            self.digest = self.digest.wrapping_sub(entry_hash(key, &log_time_value(old_ms), scratch));
            self.entries -= 1;
        }
        let Some(since_ms) = since_ms else { return self.state.remove_later_if_empty(id) };
        self.digest = self.digest.wrapping_add(entry_hash(key, &log_time_value(since_ms), scratch));
        self.entries += 1;
        self.timers.schedule_identity(since_ms, id, identity);
    }

    /// Restores the counters and the log time from a progress record. `None` resets them.
    pub(super) fn restore_progress(&mut self, semantics: &Semantics, progress: Option<&Progress>) {
        self.totals = progress.map_or_else(Totals::default, |progress| {
            let counters = progress.counters.clone();
            let consumed = counters.consumed();
            Totals { counters, log_time_ms: progress.log_time_ms, consumed }
        });
        self.committed = self.totals.clone();
        self.set_back_slot = 0;
        self.apply_and_schedule(semantics);
        self.prune_timers(semantics);
        self.prune_subject_timers(semantics);
        self.flush();
    }
}
