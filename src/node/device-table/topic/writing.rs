//! Writes versions to the topic, writes lost ones again, and deletes old ones.

use std::collections::BTreeSet;

use hotspare_kafka::{Log, LogError, OwnedRecord, Topic};
use hotspare_os::task::block_on;
use hotspare_windows::devices::TableId;
use serde_json::json;
use uuid::Uuid;

use super::{CHUNK_BYTES, Key, SealRecord, TableTopic};
use crate::catalog::{Catalog, Version};
use crate::seal::{LayerId, Seal};

/// A replaced version keeps its rows for a day longer than `verify` reaches back.
const ROWS_KEPT_MS: i64 = 8 * 86_400_000;
/// So many seals stay as the history, even without their rows.
const SEALS_KEPT: usize = 1_000;
/// Bounds the topic if a program changes the table all the time.
const VERSIONS_MAX: usize = 10_000;
const TOMBSTONES_PER_BATCH: usize = 1_000;

fn record(key: Key, value: Option<&[u8]>) -> OwnedRecord {
    OwnedRecord { key: Some(json!(key).to_string().into_bytes()), value: value.map(Vec::from), headers: Vec::new() }
}

fn write_layer(log: &dyn Log, id: LayerId, bytes: &[u8]) -> Result<(), LogError> {
    let mut chunks = bytes.chunks(CHUNK_BYTES).enumerate();
    chunks.try_for_each(|(index, chunk)| {
        block_on(log.append(Topic::Devices, &[record(Key::Chunk(id, index), Some(chunk))]))
    })
}

fn seal_record(seal: &Seal) -> OwnedRecord {
    record(Key::Seal(seal.version(), Uuid::new_v4()), Some(json!(seal).to_string().as_bytes()))
}

fn write_seal(log: &dyn Log, seal: &Seal) -> Result<(), LogError> {
    block_on(log.append(Topic::Devices, &[seal_record(seal)]))
}

impl TableTopic {
    /// Returns false if another writer has sealed this version number first.
    pub(crate) fn write(&mut self, log: &dyn Log, version: &Version) -> Result<bool, LogError> {
        self.write_layers(log, &[version])?;
        fail::fail_point!("before_table_seal");
        write_seal(log, &version.seal)?;
        self.refresh(log, true)?;
        Ok(self.seal(version.seal.version()).is_some_and(|first| first.id() == version.table.id))
    }

    fn write_layers(&self, log: &dyn Log, versions: &[&Version]) -> Result<(), LogError> {
        let mut written = BTreeSet::new();
        for (id, layer) in versions.iter().flat_map(|version| version.layers()) {
            if self.offsets_of(id).is_none() && written.insert(id) {
                write_layer(log, id, layer.bytes())?;
            }
        }
        Ok(())
    }

    /// The versions of a copy that the topic must have, but lacks: its newest or newer ones, and those in force.
    pub(crate) fn lost<'a>(&self, copy: &'a Catalog, in_force: &[TableId]) -> Vec<&'a Version> {
        let is_needed = |id: TableId| id.version >= self.newest_version() || in_force.contains(&id);
        let is_lost = |id: TableId| self.seal(id.version).is_none_or(|seal| seal.id() == id && !self.has_rows(seal));
        copy.versions.iter().filter(|version| is_needed(version.table.id) && is_lost(version.table.id)).collect()
    }

    /// Writes what the topic has lost of a copy. Several nodes may do so at once. A table that was applied later stays the newest.
    pub fn restore(&mut self, log: &dyn Log, copy: &Catalog, in_force: &[TableId]) -> Result<(), LogError> {
        let lost = self.lost(copy, in_force);
        let Some(last) = lost.last() else { return Ok(()) };
        self.write_layers(log, &lost)?;
        if let Some(found) = self.seals().next_back()
            && found.version() < last.seal.version()
            && found.change.at > last.seal.change.at
            && copy.seals.iter().all(|seal| seal.id() != found.id())
        {
            let mut renumbered = Seal::clone(found);
            renumbered.change.version = last.seal.version() + 1;
            write_seal(log, &renumbered)?;
        }
        // The newest comes first, so that no writer builds on an older one meanwhile.
        for seal in copy.seals.iter().rev().filter(|seal| self.seal(seal.version()).is_none()) {
            if seal.version() > self.newest_version() || in_force.contains(&seal.id()) {
                write_seal(log, seal)?;
            }
        }
        self.refresh(log, true).map(drop)
    }

    /// Makes this the seal that counts for its version.
    pub fn replace_seal(&self, log: &dyn Log, seal: &Seal) -> Result<(), LogError> {
        let old = self.seals.get(&seal.version()).into_iter().flatten().rev().map(|it| record(it.key, None));
        block_on(log.append(Topic::Devices, &Vec::from_iter([seal_record(seal)].into_iter().chain(old))))
    }

    /// Deletes what neither a partition nor `verify` needs, including the layers of writers that have died or lost.
    pub(crate) fn delete_old(&self, log: &dyn Log, now_ms: i64, oldest_in_force: u64) -> Result<(), LogError> {
        let mut used = BTreeSet::<LayerId>::new();
        let mut old = Vec::new();
        let mut replaced_ms = now_ms;
        for (age, records) in self.seals.values().rev().enumerate() {
            let Some(SealRecord { seal, written_ms, .. }) = records.first() else { continue };
            let is_recent = now_ms.saturating_sub(replaced_ms) < ROWS_KEPT_MS && age < VERSIONS_MAX;
            if is_recent || seal.version() >= oldest_in_force {
                used.extend(&seal.layers);
            } else if age >= SEALS_KEPT {
                // The first seal goes last, or a later one would take its place.
                old.extend(records.iter().rev().map(|it| record(it.key, None)));
            }
            // The later time counts, in case the clock of the node or the broker was behind.
            replaced_ms = seal.change.at.0.max(*written_ms);
        }
        let unused =
            self.chunks.keys().filter(|(layer, _)| layer.version <= self.newest_version() && !used.contains(layer));
        old.extend(unused.map(|(layer, index)| record(Key::Chunk(*layer, *index), None)));
        old.chunks(TOMBSTONES_PER_BATCH).try_for_each(|tombstones| block_on(log.append(Topic::Devices, tombstones)))
    }
}
