//! Finds devices that are on more than one partition: their windows are split (SEMANTICS 1), mostly because a producer
//! does not use the device as the key.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hotspare_system::sync::Mutex;
use hotspare_types::PartitionId;
use hotspare_types::table::{Entry, Table};
use hotspare_windows::store::{DeviceMove, Store};

/// So many of them are named; the others are only counted.
const NAMED_MAX: usize = 100;
/// For so many at a time their places are fetched before they are needed.
const FETCHED: usize = 32;

/// The devices of all replicas of a node; a cheap handle. Some 16 bytes for each device.
#[derive(Clone, Debug, Default)]
pub struct Devices(Arc<Mutex<Book>>);

/// A device that is on more than one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// The device.
    pub device: String,
    /// Its partitions, in order.
    pub partitions: Vec<PartitionId>,
}

/// All by the hashes of their names, multiplied.
#[derive(Debug)]
struct Book {
    /// Where a device was seen first.
    first: Table<Place>,
    /// Where else, for devices that are on more than one partition.
    others: HashMap<u64, Vec<Place>>,
    names: HashMap<u64, String>,
    /// Against device ids that were chosen to have hashes that begin alike. Odd, so that different hashes stay different.
    factor: u64,
}

/// In 12 bytes, for there are millions of them.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(4))]
struct Place {
    hash: u64,
    partition: Number,
    /// Series of the device there, at least one.
    series: u16,
}

/// Of a partition. Beyond 65,535 they are not told apart, and nor are devices that are on two of those.
type Number = u16;

fn number_of(partition: PartitionId) -> Number {
    partition.0.try_into().unwrap_or(Number::MAX)
}

impl Entry for Place {
    const NONE: Self = Self { hash: 0, partition: 0, series: 0 };

    fn is_none(&self) -> bool {
        self.series == 0
    }

    fn hash(&self) -> u32 {
        begin_of(self.hash)
    }
}

#[allow(clippy::cast_possible_truncation, reason = "the first half")]
fn begin_of(hash: u64) -> u32 {
    (hash >> 32) as u32
}

impl Default for Book {
    fn default() -> Self {
        let factor = RandomState::new().hash_one(0) | 1;
        Self { first: Table::default(), others: HashMap::new(), names: HashMap::new(), factor }
    }
}

impl Devices {
    fn lock(&self) -> hotspare_system::sync::MutexGuard<'_, Book> {
        self.0.lock()
    }

    /// Takes in which devices came to and went from a state. Gives those that turned out to be on a further partition.
    pub fn note(&self, store: &mut Store) -> Vec<Split> {
        let moves = store.take_device_moves();
        if moves.is_empty() {
            return Vec::new();
        }
        let (partition, mut book, mut found) = (number_of(store.partition()), self.lock(), Vec::new());
        book.first.reserve(moves.iter().filter(|it| it.has_come).count());
        for moves in moves.chunks(FETCHED) {
            for DeviceMove { device_hash, .. } in moves {
                book.first.prefetch(begin_of(book.hash(*device_hash)));
            }
            for DeviceMove { device_hash, series, has_come } in moves {
                let hash = book.hash(*device_hash);
                if !has_come {
                    book.goes(hash, partition);
                } else if book.comes(hash, partition)
                    && book.names.len() < NAMED_MAX
                    && let Some(device) = store.device_of(*series, *device_hash)
                {
                    book.names.insert(hash, device.to_owned());
                    found.extend(book.split(hash));
                }
            }
        }
        found
    }

    /// A replica is gone from this node.
    pub fn forget(&self, partition: PartitionId) {
        let partition = number_of(partition);
        let mut book = self.lock();
        let hashes: Vec<u64> =
            book.places().filter(|place| place.partition == partition).map(|place| place.hash).collect();
        for hash in hashes {
            book.drop_place(hash, partition);
        }
    }

    /// How many devices are on more than one partition of this node's replicas, and the first of them, by name.
    #[must_use]
    pub fn split(&self) -> (usize, Vec<Split>) {
        let book = self.lock();
        let mut named: Vec<_> = book.names.keys().filter_map(|hash| book.split(*hash)).collect();
        named.sort_by(|a, b| a.device.cmp(&b.device));
        (book.others.len(), named)
    }
}

impl Book {
    fn hash(&self, device_hash: u64) -> u64 {
        device_hash.wrapping_mul(self.factor)
    }

    fn places(&self) -> impl Iterator<Item = &Place> {
        self.first.iter().chain(self.others.values().flatten())
    }

    fn first(&self, hash: u64) -> Option<&Place> {
        self.first.find(begin_of(hash), |place| place.hash == hash)
    }

    fn first_mut(&mut self, hash: u64) -> Option<&mut Place> {
        self.first.find_mut(begin_of(hash), |place| place.hash == hash)
    }

    fn split(&self, hash: u64) -> Option<Split> {
        let mut partitions: Vec<_> = self.others.get(&hash)?.iter().map(|place| place.partition).collect();
        partitions.extend(self.first(hash).map(|place| place.partition));
        partitions.sort_unstable();
        let partitions = partitions.into_iter().map(|partition| PartitionId(partition.into())).collect();
        Some(Split { device: self.names.get(&hash)?.clone(), partitions })
    }

    fn place_mut(&mut self, hash: u64, partition: Number) -> Option<&mut Place> {
        let is_first = self.first(hash)?.partition == partition;
        if is_first {
            return self.first_mut(hash);
        }
        self.others.get_mut(&hash)?.iter_mut().find(|place| place.partition == partition)
    }

    /// A series of a device is there. True if that makes it a device of a further partition.
    fn comes(&mut self, hash: u64, partition: Number) -> bool {
        let place = Place { hash, partition, series: 1 };
        let Some(first) = self.first.find_or_insert(place, |first| first.hash == hash) else { return false };
        if first.partition == partition {
            first.series = first.series.saturating_add(1);
            return false;
        }
        let others = self.others.entry(hash).or_default();
        if let Some(place) = others.iter_mut().find(|place| place.partition == partition) {
            place.series = place.series.saturating_add(1);
            return false;
        }
        others.push(place);
        true
    }

    fn goes(&mut self, hash: u64, partition: Number) {
        let Some(place) = self.place_mut(hash, partition) else { return };
        if place.series > 1 {
            place.series -= 1;
        } else {
            self.drop_place(hash, partition);
        }
    }

    fn drop_place(&mut self, hash: u64, partition: Number) {
        let mut others = self.others.remove(&hash).unwrap_or_default();
        others.retain(|place| place.partition != partition);
        if let Some(first) = self.first_mut(hash).filter(|first| first.partition == partition) {
            match others.pop() {
                Some(place) => *first = place,
                None => self.first.remove(begin_of(hash), |place| place.hash == hash),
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

    use hotspare_types::{Epoch, Offset, PartitionId};
    use hotspare_windows::formats::InputRecord;
    use hotspare_windows::settings::Semantics;
    use hotspare_windows::store::Store;

    use super::{Devices, Split};

    fn store(partition: u32) -> Store {
        let text = "[input]\ntopic = \"t\"\n[input.time]\nfrom = \"record\"\n[window]\nretention = \"1h\"\n";
        let mut store =
            Store::new(Arc::new(Semantics::from_toml(text).expect("a configuration")), PartitionId(partition));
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

    fn split(device: &str, partitions: &[u32]) -> Split {
        Split { device: device.to_owned(), partitions: partitions.iter().map(|number| PartitionId(*number)).collect() }
    }

    #[test]
    fn devices_on_two_partitions_are_named_until_one_forgets_them() {
        let devices = Devices::default();
        let (mut first, mut second) = (store(0), store(3));
        for device in ["a", "b"] {
            read(&mut first, device, 0);
        }
        assert_eq!(devices.note(&mut first), []);
        for device in ["b", "c"] {
            read(&mut second, device, 0);
        }
        assert_eq!(devices.note(&mut second), [split("b", &[0, 3])]);
        assert_eq!(devices.split(), (1, vec![split("b", &[0, 3])]));
        // Undone and read again it is not counted twice.
        second.undo();
        assert_eq!(devices.note(&mut second), []);
        assert_eq!(devices.split(), (0, vec![]));
        read(&mut second, "b", 0);
        assert_eq!(devices.note(&mut second), [split("b", &[0, 3])]);
        // It goes silent on the first partition and is forgotten there.
        read(&mut first, "a", 3 * 3_600_000);
        first.batch(Epoch(1), Offset(1));
        first.committed();
        devices.note(&mut first);
        assert_eq!(devices.split(), (0, vec![]));
        read(&mut first, "b", 3 * 3_600_000);
        assert_eq!(devices.note(&mut first), [split("b", &[0, 3])]);
        devices.forget(PartitionId(3));
        assert_eq!(devices.split(), (0, vec![]));
    }
}
