//! Detects split devices: devices that appear on more than one partition, each of which then computes partial windows
//! (`docs/reference/semantics.md`, section 1). The usual cause is a producer that does not use the device as the record key.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hotspare_os::sync::Mutex;
use hotspare_replica::machine::StateObserver;
use hotspare_types::PartitionId;
use hotspare_types::hash_table::{Entry, HashTable};
use hotspare_windows::store::{SeriesEvent, Store};

use crate::watch::metrics::MetricWatch;

/// At most this many devices that span partitions are reported by name. The rest are only counted.
const NAMED_MAX: usize = 100;
/// How many hash table buckets are prefetched into the CPU cache at a time.
const PREFETCH_BATCH: usize = 32;

/// A shared index of the devices in all replicas of a node. Uses about 16 bytes per device.
#[derive(Clone, Debug, Default)]
pub struct Devices(Arc<Mutex<DeviceIndex>>);

/// A device that is on more than one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitDevice {
    pub device: String,
    pub partitions: Vec<PartitionId>,
}

/// Maps each device to its partitions. All maps are keyed by the device's hash multiplied by `factor`.
#[derive(Debug)]
struct DeviceIndex {
    /// The first partition on which each device was seen.
    first: HashTable<Placement>,
    /// For devices on several partitions, all partitions but the first.
    others: HashMap<u64, Vec<Placement>>,
    names: HashMap<u64, String>,
    /// For each partition, the number of its recorded releases and their devices.
    released: HashMap<PartitionNumber, (usize, HashSet<u64>)>,
    /// A random multiplier for device hashes, so that crafted names cannot make the hashes' leading bits collide. It is odd, so
    /// distinct hashes stay distinct.
    factor: u64,
    metrics: MetricWatch,
}

/// A device's presence on one partition. Packed into 12 bytes, because there can be millions.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(4))]
struct Placement {
    hash: u64,
    partition: PartitionNumber,
    /// The number of the device's series on this partition, at least 1.
    series: u16,
}

/// A compact partition number. Partitions from 65,535 up share one value, so a device that spans only those goes unnoticed.
type PartitionNumber = u16;

fn number_of(partition: PartitionId) -> PartitionNumber {
    partition.0.try_into().unwrap_or(PartitionNumber::MAX)
}

impl Entry for Placement {
    const NONE: Self = Self { hash: 0, partition: 0, series: 0 };

    fn is_none(&self) -> bool {
        self.series == 0
    }

    fn hash(&self) -> u32 {
        hash_prefix(self.hash)
    }
}

#[allow(clippy::cast_possible_truncation, reason = "the first half")]
fn hash_prefix(hash: u64) -> u32 {
    (hash >> 32) as u32
}

impl Default for DeviceIndex {
    fn default() -> Self {
        let factor = RandomState::new().hash_one(0) | 1;
        Self {
            first: HashTable::default(),
            others: HashMap::new(),
            names: HashMap::new(),
            released: HashMap::new(),
            factor,
            metrics: MetricWatch::default(),
        }
    }
}

impl Devices {
    fn lock(&self) -> hotspare_os::sync::MutexGuard<'_, DeviceIndex> {
        self.0.lock()
    }

    /// Records the devices that the store has added or removed. Returns those that have just appeared on more than one partition.
    fn record(&self, store: &mut Store) -> Vec<SplitDevice> {
        let events = store.take_series_events();
        for warning in self.lock().metrics.record(store, &events) {
            tracing::warn!(event = "metric_unmatched", "{warning}");
        }
        self.lock().note_releases(store);
        if events.is_empty() {
            return Vec::new();
        }
        let partition = number_of(store.partition());
        let mut index = self.lock();
        let mut found = Vec::new();
        let devices = events.chunk_by(|one, other| one.device_hash == other.device_hash);
        index.first.reserve(devices.filter(|events| events[0].is_added).count());
        for events in events.chunks(PREFETCH_BATCH) {
            for SeriesEvent { device_hash, .. } in events {
                index.first.prefetch(hash_prefix(index.hash(*device_hash)));
            }
            for SeriesEvent { device_hash, series, is_added: has_come } in events {
                let hash = index.hash(*device_hash);
                if !has_come {
                    index.remove_series(hash, partition);
                } else if index.add_series(hash, partition)
                    && index.names.len() < NAMED_MAX
                    && let Some(device) = store.device_of(*series, *device_hash)
                {
                    index.names.insert(hash, device.to_owned());
                    found.extend(index.split(hash));
                }
            }
        }
        index.first.shrink();
        found
    }

    /// Removes all devices of a partition whose replica has left this node.
    fn forget(&self, partition: PartitionId) {
        let partition = number_of(partition);
        let mut index = self.lock();
        index.released.remove(&partition);
        let hashes: Vec<u64> = index
            .placements()
            .filter(|placement| placement.partition == partition)
            .map(|placement| placement.hash)
            .collect();
        for hash in hashes {
            index.remove_placement(hash, partition);
        }
    }

    /// Returns the number of devices on more than one partition, and up to `NAMED_MAX` of them sorted by name.
    #[must_use]
    pub fn split(&self) -> (usize, Vec<SplitDevice>) {
        let index = self.lock();
        let mut named: Vec<_> =
            index.names.keys().filter(|hash| !index.has_moved(**hash)).filter_map(|hash| index.split(*hash)).collect();
        named.sort_by(|a, b| a.device.cmp(&b.device));
        let moved = if index.released.is_empty() {
            0
        } else {
            index.others.keys().filter(|hash| index.has_moved(**hash)).count()
        };
        (index.others.len() - moved, named)
    }
}

impl StateObserver<Store> for Devices {
    fn attach(&self, store: &mut Store) {
        store.watch_devices();
    }

    fn committed(&self, store: &mut Store) {
        let describe = |SplitDevice { device, partitions }| format!("{device:?} on {partitions:?}");
        let split: Vec<_> = self.record(store).into_iter().map(describe).collect();
        if !split.is_empty() {
            tracing::warn!(
                event = "device_on_two_partitions",
                devices = split.join(", "),
                "the windows of these devices are split by partition: produce their records with the device as the key"
            );
        }
    }

    fn detach(&self, partition: PartitionId) {
        self.forget(partition);
    }
}

impl DeviceIndex {
    fn hash(&self, device_hash: u64) -> u64 {
        device_hash.wrapping_mul(self.factor)
    }

    fn note_releases(&mut self, store: &Store) {
        let partition = number_of(store.partition());
        let releases = store.releases();
        if releases.len() != self.released.get(&partition).map_or(0, |(count, _)| *count) {
            let devices = releases.keys().map(|release| self.hash(release.name.device)).collect();
            self.released.insert(partition, (releases.len(), devices));
        }
    }

    /// Whether all partitions but one have released the device, and only wait for the end of its last windows.
    fn has_moved(&self, hash: u64) -> bool {
        let placements = self.first(hash).into_iter().chain(self.others.get(&hash).into_iter().flatten());
        placements.filter(|placement| !self.has_released(placement.partition, hash)).count() == 1
    }

    fn has_released(&self, partition: PartitionNumber, hash: u64) -> bool {
        self.released.get(&partition).is_some_and(|(_, devices)| devices.contains(&hash))
    }

    fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.first.iter().chain(self.others.values().flatten())
    }

    fn first(&self, hash: u64) -> Option<&Placement> {
        self.first.find(hash_prefix(hash), |placement| placement.hash == hash)
    }

    fn first_mut(&mut self, hash: u64) -> Option<&mut Placement> {
        self.first.find_mut(hash_prefix(hash), |placement| placement.hash == hash)
    }

    fn split(&self, hash: u64) -> Option<SplitDevice> {
        let mut partitions: Vec<_> = self.others.get(&hash)?.iter().map(|placement| placement.partition).collect();
        partitions.extend(self.first(hash).map(|placement| placement.partition));
        partitions.sort_unstable();
        let partitions = partitions.into_iter().map(|partition| PartitionId(partition.into())).collect();
        Some(SplitDevice { device: self.names.get(&hash)?.clone(), partitions })
    }

    fn placement_mut(&mut self, hash: u64, partition: PartitionNumber) -> Option<&mut Placement> {
        let is_first = self.first(hash)?.partition == partition;
        if is_first {
            return self.first_mut(hash);
        }
        self.others.get_mut(&hash)?.iter_mut().find(|placement| placement.partition == partition)
    }

    /// Counts a new series. Returns true if a known device thereby appears on another partition.
    fn add_series(&mut self, hash: u64, partition: PartitionNumber) -> bool {
        let placement = Placement { hash, partition, series: 1 };
        let Some(first) = self.first.find_or_insert(placement, |first| first.hash == hash) else { return false };
        if first.partition == partition {
            first.series = first.series.saturating_add(1);
            return false;
        }
        let others = self.others.entry(hash).or_default();
        if let Some(placement) = others.iter_mut().find(|placement| placement.partition == partition) {
            placement.series = placement.series.saturating_add(1);
            return false;
        }
        others.push(placement);
        true
    }

    fn remove_series(&mut self, hash: u64, partition: PartitionNumber) {
        let Some(placement) = self.placement_mut(hash, partition) else { return };
        if placement.series > 1 {
            placement.series -= 1;
        } else {
            self.remove_placement(hash, partition);
        }
    }

    fn remove_placement(&mut self, hash: u64, partition: PartitionNumber) {
        let mut others = self.others.remove(&hash).unwrap_or_default();
        others.retain(|placement| placement.partition != partition);
        if let Some(first) = self.first_mut(hash)
            && first.partition == partition
        {
            match others.pop() {
                Some(placement) => *first = placement,
                None => self.first.remove(hash_prefix(hash), |placement| placement.hash == hash),
            }
        }
        if others.is_empty() {
            self.names.remove(&hash);
        } else {
            self.others.insert(hash, others);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hotspare_readings::InputRecord;
    use hotspare_types::{Epoch, Offset, PartitionId};
    use hotspare_windows::settings::Settings;
    use hotspare_windows::store::Store;

    use super::{Devices, SplitDevice};

    fn store(partition: u32) -> Store {
        let text = "[input]\ntopic = \"t\"\n[input.time]\nfrom = \"record\"\n[window]\nretention = \"1h\"\n";
        let mut store =
            Store::new(Arc::new(Settings::from_toml(text).expect("a configuration")), PartitionId(partition));
        store.watch_devices();
        store
    }

    fn read(store: &mut Store, device: &str, timestamp_ms: i64) {
        let value = format!("{{\"device_id\":\"{device}\",\"value\":1}}");
        store.apply(&InputRecord {
            offset: Offset(0),
            timestamp_ms: 1_704_067_200_000 + timestamp_ms,
            key: None,
            value: Some(value.as_bytes()),
            headers: Vec::new(),
        });
    }

    fn split(device: &str, partitions: &[u32]) -> SplitDevice {
        SplitDevice {
            device: device.to_owned(),
            partitions: partitions.iter().map(|number| PartitionId(*number)).collect(),
        }
    }

    #[test]
    fn devices_on_two_partitions_are_named_until_one_forgets_them() {
        let devices = Devices::default();
        let (mut first, mut second) = (store(0), store(3));
        for device in ["a", "b"] {
            read(&mut first, device, 0);
        }
        assert_eq!(devices.record(&mut first), []);
        for device in ["b", "c"] {
            read(&mut second, device, 0);
        }
        assert_eq!(devices.record(&mut second), [split("b", &[0, 3])]);
        assert_eq!(devices.split(), (1, vec![split("b", &[0, 3])]));
        // A record that is rolled back and applied again counts only once.
        second.undo();
        assert_eq!(devices.record(&mut second), []);
        assert_eq!(devices.split(), (0, vec![]));
        read(&mut second, "b", 0);
        assert_eq!(devices.record(&mut second), [split("b", &[0, 3])]);
        // Device "b" falls silent on the first partition and expires there.
        read(&mut first, "a", 3 * 3_600_000);
        first.batch(Epoch(1), Offset(1));
        first.committed();
        devices.record(&mut first);
        assert_eq!(devices.split(), (0, vec![]));
        read(&mut first, "b", 3 * 3_600_000);
        assert_eq!(devices.record(&mut first), [split("b", &[0, 3])]);
        devices.forget(PartitionId(3));
        assert_eq!(devices.split(), (0, vec![]));
    }
}
