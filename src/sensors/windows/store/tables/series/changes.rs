//! Changes the committed series: by a commit on the active, and by changelog records on a standby.

use std::ops::ControlFlow;

use hotspare_readings::Identity;
use xxhash_rust::xxh3::xxh3_64;

use super::{HashedKey, SeriesEvent, SeriesTable};
use crate::changelog::{EntryKey, SeriesKey, log_time_value};
use crate::store::ids::SeriesId;
use crate::store::memory::encoded::EncodedSeries;
use crate::store::memory::pages::PAGE_BYTES;
use crate::store::series::value::entry_key;
use crate::store::tables::digest::EntryWriter;
use crate::store::tables::identities::Change;
use crate::store::tables::storage::RestoredEntry;
use crate::store::tables::{EntryTable, EntryVisitor};

impl SeriesTable {
    /// Changes committed entries of one series, and passes each old value to `replaced`. No series may be loaded.
    #[inline]
    pub(crate) fn restore<'a>(
        &mut self,
        hashed: HashedKey<'_>,
        entries: impl Iterator<Item = RestoredEntry<'a>> + Clone,
        mut replaced: impl FnMut(RestoredEntry<'a>, &[u8]),
    ) {
        self.entries += entries.clone().filter(|entry| entry.id.is_some() && !entry.value.is_empty()).count() as u64;
        let mut entries = entries.peekable();
        let found = self.find_hashed(hashed).or_else(|| {
            while entries.next_if(|entry| entry.value.is_empty()).is_some() {}
            entries.peek()?;
            let first = entries.next_if(|entry| entry.id.is_some() && entry.value.len() < PAGE_BYTES / 2);
            self.insert(hashed, first.and_then(|entry| Some((entry.id?, entry.value))))
        });
        let Some(id) = found else { return };
        let replaced = |entry: RestoredEntry<'a>, old: &[u8]| {
            self.entries -= u64::from(entry.id.is_some());
            replaced(entry, old);
        };
        if entries.peek().is_some() && self.storage.restore(id, entries, replaced) {
            self.emptied.push(id);
        }
        if self.has_deadlines {
            self.timers.recheck(id);
        }
    }

    /// Changes a committed deduplication key, and returns its old log time.
    pub(crate) fn restore_identity(
        &mut self,
        names: SeriesKey<'_>,
        identity: Identity,
        since_ms: Option<i64>,
    ) -> Option<i64> {
        self.unload_all();
        let id = match since_ms {
            Some(_) => self.find_or_insert(names.device, names.metric)?,
            None => self.find(names.device, names.metric)?,
        };
        if since_ms.is_none() {
            self.emptied.extend(self.storage.encoded(id).filter(EncodedSeries::is_empty).map(|_| id));
        }
        self.identities.restore(id, identity, since_ms)
    }

    /// Removes the series that have neither entries nor deduplication keys, at the end of a batch.
    fn remove_emptied(&mut self) {
        for id in std::mem::take(&mut self.emptied) {
            if self.storage.encoded(id).is_some_and(|encoded| encoded.is_empty()) && !self.identities.has_any(id) {
                self.remove(id);
            }
        }
        self.storage.compact();
        self.index.shrink();
    }

    /// Removes a series that is not loaded.
    fn remove(&mut self, id: SeriesId) {
        let Some(EncodedSeries { device, metric, .. }) = self.storage.encoded(id) else { return };
        let hash = self.hash(device, metric).hash;
        self.index.remove(hash, |it| it.slot == id.0);
        if let Some(events) = &mut self.events {
            events.push(SeriesEvent { device_hash: xxh3_64(device), series: id, is_added: false });
        }
        self.storage.names.release(metric);
        self.storage.remove(id);
    }
}

impl EntryTable for SeriesTable {
    fn write_changes(&mut self, writer: &mut EntryWriter<'_>) {
        self.staged.clear();
        for (number, series) in self.storage.touched().enumerate() {
            series.stage(&mut self.staged, self.storage.derives_watermarks);
            for (id, value) in self.staged.get(number) {
                let (entry, old) = match id {
                    Some(id) => (entry_key(series.key(), id), series.stored.get(id)),
                    None => (EntryKey::Series(series.key()), series.stored.metadata()),
                };
                writer.change(&entry, old, Some(value).filter(|value| !value.is_empty()));
            }
        }
        for &Change { series: id, identity, old_ms } in self.identities.changes() {
            if let Some(series) = self.get(id) {
                let since_ms = self.identities.since_ms(id, &identity);
                writer.change_time(&EntryKey::Identity(series.key(), identity), old_ms, since_ms);
            }
        }
    }

    fn commit(&mut self) {
        self.identities.commit();
        self.storage.end_batch(Some(&self.staged), &mut self.emptied);
        self.remove_emptied();
        self.timers.shrink(self.slots());
    }

    fn undo(&mut self) {
        self.identities.undo();
        if self.has_deadlines {
            self.storage.touched().for_each(|series| self.timers.recheck(series.id));
        }
        self.storage.end_batch(None, &mut self.emptied);
        self.remove_emptied();
        self.unload_all();
    }

    fn try_for_each_entry(&self, each: &mut EntryVisitor<'_>) -> ControlFlow<()> {
        for id in (0..self.slots()).map(SeriesId) {
            let Some(names) = self.names_of(id) else { continue };
            let visited = self.storage.with_entries(id, |encoded, mut entries| {
                entries.try_for_each(|(id, value)| each(&entry_key(names, id), value))?;
                encoded.metadata.into_iter().try_for_each(|metadata| each(&EntryKey::Series(names), metadata))
            });
            visited.unwrap_or(ControlFlow::Continue(()))?;
            for (identity, since_ms) in self.identities.of(id) {
                each(&EntryKey::Identity(names, identity), &log_time_value(since_ms))?;
            }
        }
        ControlFlow::Continue(())
    }

    fn bytes(&self) -> usize {
        self.storage.bytes() + self.index.bytes() + self.identities.bytes() + self.timers.bytes()
    }
}
