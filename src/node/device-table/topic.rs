//! Reads the compacted topic of the table. It holds the chunks of layers, and seals as JSON. Of the seals with one version number, the
//! first counts. All calls block.

mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_kafka::{LogError, Record, Topic, Topics};
use hotspare_replica::scan::scan;
use hotspare_types::sensors::device_table::TABLE_BYTES_MAX;
use hotspare_types::{Offset, PartitionId, WallTime};
use hotspare_windows::devices::{DeviceTable, Layer, TableId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::catalog::Catalog;
use crate::seal::{LayerId, Seal};

const PARTITION: PartitionId = PartitionId(0);
/// A quarter of Kafka's default size limit. Readers rely on it.
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Key {
    /// Each write has an id of its own, so that compaction cannot change which seal is first.
    Seal(u64, Uuid),
    Chunk(LayerId, usize),
}

impl Key {
    fn of(record: &Record<'_>) -> Option<Self> {
        serde_json::from_slice(record.key?).ok()
    }
}

#[derive(Debug)]
struct SealRecord {
    key: Key,
    seal: Arc<Seal>,
    /// The highest record timestamp up to this one. With `LogAppendTime`, it is independent of the writer's clock.
    written_ms: i64,
}

/// What the topic holds, without the rows.
#[derive(Debug, Default)]
pub struct TableTopic {
    start: Offset,
    next: Offset,
    last: Option<(Offset, Key)>,
    /// By version, in the order of the topic.
    seals: BTreeMap<u64, Vec<SealRecord>>,
    chunks: BTreeMap<(LayerId, usize), Offset>,
    /// The highest timestamp of a record.
    pub(crate) written_ms: i64,
}

impl TableTopic {
    /// A topic that does not exist holds nothing.
    pub fn open(log: &dyn Topics) -> Result<Self, LogError> {
        let mut topic = Self::default();
        if log.partitions(Topic::Devices)?.is_some() {
            topic.refresh(log, false)?;
        }
        Ok(topic)
    }

    /// Reads to the end, and starts again if records were deleted or replaced. Unless it `is_thorough`, it trusts unchanged offsets, and
    /// returns false then.
    pub(crate) fn refresh(&mut self, log: &dyn Topics, is_thorough: bool) -> Result<bool, LogError> {
        let (start, end) = log.bounds(Topic::Devices, PARTITION)?;
        if (start, end) == (self.start, self.next) && !is_thorough {
            return Ok(false);
        }
        if start != self.start || end < self.next || !self.read_on(log, end)? {
            *self = Self { start, next: start, ..Self::default() };
            self.read_on(log, end)?;
        }
        Ok(true)
    }

    /// Returns false if the last known record is no longer in its place.
    fn read_on(&mut self, log: &dyn Topics, end: Offset) -> Result<bool, LogError> {
        let mut awaited = self.last;
        let from = awaited.map_or(self.start, |(offset, _)| offset);
        scan(log, Topic::Devices, PARTITION, from..end, |record| {
            let Some(key) = Key::of(record) else { return };
            if awaited.is_none() {
                self.note(key, record);
            } else if awaited == Some((record.offset, key)) {
                awaited = None;
            }
        })?;
        self.next = end;
        Ok(awaited.is_none())
    }

    fn note(&mut self, key: Key, record: &Record<'_>) {
        self.last = Some((record.offset, key));
        self.written_ms = self.written_ms.max(record.timestamp_ms);
        match (key, record.value) {
            (Key::Chunk(layer, index), Some(_)) => _ = self.chunks.insert((layer, index), record.offset),
            (Key::Chunk(layer, index), None) => _ = self.chunks.remove(&(layer, index)),
            (Key::Seal(version, _), Some(value)) => match serde_json::from_slice::<Seal>(value) {
                Ok(seal) if seal.version() == version => {
                    let record = SealRecord { key, seal: Arc::new(seal), written_ms: self.written_ms };
                    self.seals.entry(version).or_default().push(record);
                }
                _ => tracing::warn!(offset = %record.offset, "ignoring an unreadable seal in the device topic"),
            },
            (Key::Seal(version, _), None) => {
                let mut seals = self.seals.remove(&version).unwrap_or_default();
                seals.retain(|known| known.key != key);
                if !seals.is_empty() {
                    self.seals.insert(version, seals);
                }
            }
        }
    }

    /// The seals that count, oldest first.
    pub fn seals(&self) -> impl DoubleEndedIterator<Item = &Arc<Seal>> {
        self.seals.values().filter_map(|seals| Some(&seals.first()?.seal))
    }

    pub(crate) fn seal(&self, version: u64) -> Option<&Arc<Seal>> {
        Some(&self.seals.get(&version)?.first()?.seal)
    }

    /// The timestamp of a version in the topic. A mirror keeps it.
    #[must_use]
    pub fn sealed_at(&self, version: u64) -> Option<WallTime> {
        Some(WallTime(self.seals.get(&version)?.first()?.written_ms))
    }

    /// 0 without a seal.
    pub(crate) fn newest_version(&self) -> u64 {
        self.seals.last_key_value().map_or(0, |(version, _)| *version)
    }

    /// `None` if a chunk is missing.
    fn offsets_of(&self, layer: LayerId) -> Option<Vec<Offset>> {
        (0..layer.bytes.div_ceil(CHUNK_BYTES)).map(|index| self.chunks.get(&(layer, index)).copied()).collect()
    }

    fn has_rows(&self, seal: &Seal) -> bool {
        seal.layers.iter().all(|layer| layer.bytes <= TABLE_BYTES_MAX && self.offsets_of(*layer).is_some())
    }

    fn read_layer(&mut self, log: &dyn Topics, id: LayerId) -> Result<Option<Layer>, LogError> {
        let Some(offsets) = self.offsets_of(id) else { return Ok(None) };
        let mut bytes = vec![0; id.bytes];
        if let Some((first, last)) = offsets.iter().min().zip(offsets.iter().max()) {
            scan(log, Topic::Devices, PARTITION, *first..Offset(last.0 + 1), |record| {
                if let Some(Key::Chunk(layer, index)) = Key::of(record)
                    && layer == id
                    && let Some((chunk, value)) = bytes.chunks_mut(CHUNK_BYTES).nth(index).zip(record.value)
                    && chunk.len() == value.len()
                {
                    chunk.copy_from_slice(value);
                }
            })?;
        }
        let layer = id.decode(bytes);
        if layer.is_none() {
            tracing::warn!(layer = %id, "a layer in the device topic fails its checksum");
            self.chunks.retain(|(layer, _), _| *layer != id);
        }
        Ok(layer)
    }

    /// Loads the versions that are wanted and complete. Takes from `known` what that has.
    pub(crate) fn load(
        &mut self,
        log: &dyn Topics,
        known: &Catalog,
        is_wanted: impl Fn(&Seal) -> bool,
    ) -> Result<Catalog, LogError> {
        let seals: Vec<_> = self.seals().cloned().collect();
        let mut catalog = Catalog::default();
        for seal in seals.iter().filter(|seal| is_wanted(seal)) {
            if self.has_rows(seal) {
                catalog.load(seal, known, |id| self.read_layer(log, id))?;
            }
        }
        Ok(Catalog { seals, ..catalog })
    }

    /// Loads what partitions with these versions in force need: all from the oldest on, and at least the newest.
    pub fn load_for(&mut self, log: &dyn Topics, known: &Catalog, in_force: &[TableId]) -> Result<Catalog, LogError> {
        let versions = in_force.iter().map(|id| id.version).filter(|version| *version > 0);
        let oldest = versions.fold(self.newest_version(), u64::min);
        self.load(log, known, |seal| seal.version() >= oldest)
    }
}

/// Loads single versions for a replay. It reads the topic only if one is needed.
pub struct TableReader<'a> {
    log: &'a dyn Topics,
    topic: Option<TableTopic>,
    last: Catalog,
}

impl<'a> TableReader<'a> {
    #[must_use]
    pub fn new(log: &'a dyn Topics) -> Self {
        Self { log, topic: None, last: Catalog::default() }
    }

    /// A version by its number, or else the newest. `None` if the topic lacks it.
    pub fn version(&mut self, version: Option<u64>) -> Result<Option<DeviceTable>, LogError> {
        let topic = match &mut self.topic {
            Some(topic) => topic,
            unread => unread.insert(TableTopic::open(self.log)?),
        };
        let version = version.unwrap_or(topic.newest_version());
        self.last = topic.load(self.log, &self.last, |seal| seal.version() == version)?;
        Ok(self.last.newest().map(|version| version.table.clone()))
    }

    pub fn get(&mut self, id: TableId) -> Result<Option<DeviceTable>, LogError> {
        Ok(self.version(Some(id.version))?.filter(|table| table.id == id))
    }
}
