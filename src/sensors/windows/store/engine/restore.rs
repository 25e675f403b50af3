//! Applies changelog records. Series, deduplication keys and subjects change in place. The small tables change as in a batch,
//! until the next flush.

use hotspare_readings::Identity;

use super::{Engine, Totals};
use crate::changelog::{
    ChangelogError, EntryKey, NoteKey, Progress, SeriesKey, SeriesMetadata, UnfinishedRecord, decode_log_time,
    decode_series, decode_subject, log_time_value, strip_version,
};
use crate::settings::Settings;
use crate::store::RestoreOutcome;
use crate::store::alarms::DecodedSubject;
use crate::store::ids::EntryId;
use crate::store::series::value::{CheckedEntry, check_entry};
use crate::store::tables::storage::RestoredEntry;

impl Engine {
    /// Validates and applies the record of an entry. `entry` must point into `key`. The caller validates a schema.
    #[inline]
    pub(crate) fn restore_entry(
        &mut self,
        settings: &Settings,
        entry: EntryKey<'_>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<RestoreOutcome, ChangelogError> {
        let log_time = || value.map(|value| decode_log_time(key, value)).transpose();
        match entry {
            EntryKey::UnfinishedRecord => {
                self.unfinished.replace(value.map(|value| UnfinishedRecord::decode(key, value)).transpose()?);
            }
            EntryKey::Note(NoteKey::Run(run)) => self.notes.runs.put(run, log_time()?, &mut self.open),
            EntryKey::Note(NoteKey::Alarm(alarm)) => {
                let event = value.map(|value| strip_version(key, value)).transpose()?;
                self.notes.alarms.put(alarm, event.map(Vec::from), &mut self.open);
            }
            EntryKey::Schema(id) => self.schemas.put(id, value),
            EntryKey::Fact(fact) => self.time.facts_mut().change(fact, log_time()?, &mut self.open),
            // The current settings write only window and progress records, so skip this entry. If other settings wrote it, the
            // next progress record will reveal the mismatch.
            EntryKey::Identity(..) if !settings.has_series_entries() => return Ok(RestoreOutcome::Unknown),
            EntryKey::Identity(series, identity) => self.restore_identity(key, series, identity, log_time()?),
            EntryKey::Subject(names) => {
                let decode = |value| decode_subject(key, value).map(|subject| DecodedSubject { value, subject });
                let decoded = value.map(decode).transpose()?;
                let mut digest = self.digest;
                self.alarm_runner(settings).restore(key, names, decoded, &mut digest);
                self.digest = digest;
            }
            // Never skipped: a reset writes series entries before the progress record that turns them on.
            EntryKey::Series(series) => {
                let metadata = value.map(|value| decode_series(key, value)).transpose()?;
                let watermark_ms = metadata.map(|metadata| metadata.watermark_ms);
                self.observe_event_time(watermark_ms.filter(|ms| *ms != SeriesMetadata::DERIVED_WATERMARK_MS));
                self.buffer_entry(series, None, key, value);
            }
            EntryKey::Window(_) | EntryKey::Auxiliary(..) => {
                if let Some(CheckedEntry { names, id, last_ms }) = check_entry(settings, &entry, key, value)? {
                    self.observe_event_time(last_ms);
                    self.buffer_entry(names, Some(id), key, value);
                }
            }
            EntryKey::Progress | EntryKey::Unknown => return Ok(RestoreOutcome::Unknown),
        }
        Ok(if value.is_some() { RestoreOutcome::Entry } else { RestoreOutcome::Tombstone })
    }

    /// Restores the counters and the log time from a progress record. `None` resets them.
    pub(crate) fn restore_progress(&mut self, settings: &Settings, progress: Option<&Progress>) {
        self.committed = progress.map_or_else(Totals::default, |progress| Totals {
            counters: progress.counters.clone(),
            consumed: progress.counters.consumed(),
            log_time_ms: progress.log_time_ms,
        });
        self.return_to_committed_totals();
        self.restore_buffer.apply(&mut self.series, &mut self.digest);
        self.alarms.restart_change();
        self.release_old_table();
        self.prune_timers(settings);
        self.flush();
    }

    /// Raises `newest_ms` to an event time found in the changelog.
    fn observe_event_time(&mut self, time_ms: Option<i64>) {
        self.newest_ms = self.newest_ms.max(time_ms.unwrap_or(i64::MIN));
    }

    /// Buffers a validated record of an entry, or of the series metadata if `id` is `None`.
    fn buffer_entry(&mut self, names: SeriesKey<'_>, id: Option<EntryId>, key: &[u8], value: Option<&[u8]>) {
        debug_assert!(self.series.touched().len() == 0, "a batch is open");
        self.series.unload_all();
        self.restore_buffer.push(&mut self.series, names, RestoredEntry { id, key, value: value.unwrap_or_default() });
        if self.restore_buffer.is_full() {
            self.restore_buffer.apply(&mut self.series, &mut self.digest);
        }
    }

    fn restore_identity(&mut self, key: &[u8], names: SeriesKey<'_>, identity: Identity, since_ms: Option<i64>) {
        let old = self.series.restore_identity(names, identity, since_ms).map(log_time_value);
        let new = since_ms.map(log_time_value);
        let [old, new] = [&old, &new].map(|value| value.as_ref().map(|value| &value[..]));
        self.digest.replace(key, old, new, self.restore_buffer.scratch());
    }
}
