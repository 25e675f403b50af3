//! Applies changelog records to the state. If the settings store series metadata in the changelog, records modify decoded copies
//! of the series, as readings do. Otherwise they go straight into the encoded series.

use xxhash_rust::xxh3::xxh3_128;

use super::engine::{Engine, Totals};
use super::ids::SeriesId;
use super::restore_buffer::{BufferedWindow, RestoreBuffer};
use super::series_table::HashedKey;
use crate::changelog::{Progress, SeriesKey, SeriesMetadata, WindowKey};
use crate::formats::Identity;
use crate::settings::Semantics;
use crate::window::Accumulator;

/// The number of touched series that triggers a flush. This bounds memory while a checkpoint is loaded.
const TOUCHED_MAX: usize = 1024;

/// The capacity of the restore buffer, in records.
const BUFFERED_MAX: usize = 64;

impl Engine {
    /// Buffers a window record or tombstone without decoding its series. Only for settings that store no series metadata in the
    /// changelog.
    pub(super) fn buffer_window(&mut self, key: &WindowKey<'_>, written_key: &[u8], value: Option<&[u8]>) {
        debug_assert!(self.state.touched().len() == 0, "a batch is open");
        self.state.unload_all();
        let Some(HashedKey { device, metric, hash }) = self.state.hashed_key(key, value.is_some()) else { return };
        let RestoreBuffer { bytes, values, .. } = &mut self.restore_buffer;
        let mut add = |part: &[u8]| {
            let begin = bytes.len();
            bytes.extend_from_slice(part);
            begin..bytes.len()
        };
        let (key_at, value) = (add(written_key), value.map(add));
        let device_at = key_at.start + device.as_ptr().addr() - written_key.as_ptr().addr();
        values.push(BufferedWindow {
            key: key_at,
            device: device_at..device_at + device.len(),
            metric,
            hash,
            window_id: (key.definition, key.start_ms),
            value,
        });
        if values.len() == BUFFERED_MAX {
            self.apply_buffered();
        }
    }

    pub(super) fn apply_buffered(&mut self) {
        let Self { state, digest, entries, restore_buffer: RestoreBuffer { bytes, values, replaced }, .. } = self;
        state.prefetch(values.iter().map(|value| value.hash));
        for BufferedWindow { key, device, metric, hash, window_id, value } in values.drain(..) {
            if let Some(value) = &value {
                *digest = digest.wrapping_add(xxh3_128(&bytes[key.start..value.end]));
                *entries += 1;
            }
            let hashed = HashedKey { device: &bytes[device], metric, hash };
            state.put_window(hashed, window_id, value.map(|value| &bytes[value]), |old| {
                replaced.clear();
                replaced.extend_from_slice(&bytes[key]);
                replaced.extend_from_slice(old);
                *digest = digest.wrapping_sub(xxh3_128(replaced));
                *entries -= 1;
            });
        }
        bytes.clear();
    }

    /// Inserts, replaces or deletes a window in the decoded copy of its series. Only for settings that store series metadata in
    /// the changelog.
    pub(super) fn put_window(
        &mut self,
        semantics: &Semantics,
        key: &WindowKey<'_>,
        window: Option<(i64, Accumulator)>,
    ) {
        let names = SeriesKey { device: key.device, metric: key.metric };
        let Some(id) = self.series_for_entry(names, window.is_some()) else { return };
        let since_ms = self.state.since_ms();
        let Some(series) = self.state.load(id, semantics.windows()) else { return };
        if let Some((_, accumulator)) = &window {
            series.observe_window(since_ms, accumulator.basic.last_ms);
        }
        series.put((key.definition, key.start_ms), window, semantics.windows(), &mut self.open);
        self.schedule(semantics, id);
    }

    /// Inserts, replaces or deletes the metadata of a series.
    pub(super) fn put_series(&mut self, semantics: &Semantics, key: SeriesKey<'_>, metadata: Option<SeriesMetadata>) {
        let Some(id) = self.series_for_entry(key, metadata.is_some()) else { return };
        self.touch_series(id, semantics);
        if let Some(series) = self.state.get_mut(id) {
            (series.has_entry, series.metadata) = (metadata.is_some(), metadata.unwrap_or(SeriesMetadata::NEVER));
        }
        self.schedule(semantics, id);
    }

    /// Inserts, replaces or deletes a deduplication key.
    pub(super) fn put_identity(
        &mut self,
        semantics: &Semantics,
        key: SeriesKey<'_>,
        identity: Identity,
        since_ms: Option<i64>,
    ) {
        let Some(id) = self.series_for_entry(key, since_ms.is_some()) else { return };
        self.state.load(id, semantics.windows());
        self.change_identity(id, identity, since_ms);
    }

    /// Finds the series of an entry. A missing series is created unless the record is a tombstone.
    fn series_for_entry(&mut self, key: SeriesKey<'_>, has_value: bool) -> Option<SeriesId> {
        if self.state.touched().len() >= TOUCHED_MAX {
            self.flush();
        }
        if has_value {
            self.state.find_or_insert(key.device, key.metric)
        } else {
            self.state.find(key.device, key.metric)
        }
    }

    /// Restores the counters and the log time from a progress record. `None` resets them.
    pub(super) fn restore_progress(&mut self, semantics: &Semantics, progress: Option<&Progress>) {
        self.totals = progress.map_or_else(Totals::default, |progress| {
            let counters = progress.counters.clone();
            let consumed = counters.consumed();
            Totals { counters, log_time_ms: progress.log_time_ms, consumed }
        });
        self.committed = self.totals.clone();
        self.prune_timers(semantics);
        self.flush();
    }
}
