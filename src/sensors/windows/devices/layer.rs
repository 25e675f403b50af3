//! An immutable set of rows with a hash index. Kafka, files and memory hold the same bytes.
//!
//! Each row is the device's name with its length, and then 0 for a removed row, or else the length of the cells plus 1, and the cells.

use std::fmt;

use hotspare_readings::scan::{is_equal, short_text};
use hotspare_types::bytes::{Reader, write_bytes, write_varint};
use hotspare_types::hash_table::{Entry, HashTable};
use hotspare_types::prefetch::prefetch;
use xxhash_rust::xxh3::xxh3_64;

use super::row::Row;

pub const KEY_BYTES_MAX: usize = 1024;
const CACHE_LINE_BYTES: usize = 64;

#[inline]
#[must_use]
pub fn device_hash(device: &str) -> u64 {
    xxh3_64(device.as_bytes())
}

#[inline]
pub(super) fn index_hash(device: &[u8]) -> u32 {
    xxh3_64(device) as u32
}

#[derive(Clone, Copy)]
struct Slot {
    hash: u32,
    position: u32,
}

impl Entry for Slot {
    const NONE: Self = Self { hash: 0, position: u32::MAX };

    fn is_none(&self) -> bool {
        self.position == u32::MAX
    }

    fn hash(&self) -> u32 {
        self.hash
    }
}

pub struct Layer {
    bytes: Vec<u8>,
    index: HashTable<Slot>,
}

impl fmt::Debug for Layer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a layer of {} rows", self.len())
    }
}

#[inline(always)]
fn read_row<'a>(reader: &mut Reader<'a>) -> Option<(&'a [u8], Row<'a>)> {
    let device = reader.bytes()?;
    match usize::try_from(reader.varint()?).ok()?.checked_sub(1) {
        Some(length) => Some((device, Row(Some(reader.take(length)?)))),
        None => Some((device, Row(None))),
    }
}

fn rows_of(bytes: &[u8]) -> impl Iterator<Item = (&str, Row<'_>)> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(move || read_row(&mut reader).and_then(|(device, row)| Some((short_text(device)?, row))))
}

impl Layer {
    /// Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(mut bytes: Vec<u8>) -> Option<Self> {
        bytes.shrink_to_fit();
        let mut index = HashTable::default();
        index.reserve(rows_of(&bytes).count());
        let mut reader = Reader::new(&bytes);
        while !reader.is_at_end() {
            let position = u32::try_from(bytes.len() - reader.rest().len()).ok()?;
            let device = short_text(read_row(&mut reader)?.0)?;
            index.insert(Slot { hash: index_hash(device.as_bytes()), position });
        }
        Some(Self { bytes, index })
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// Includes the removed rows.
    pub fn rows(&self) -> impl Iterator<Item = (&str, Row<'_>)> {
        rows_of(&self.bytes)
    }

    #[inline]
    pub(super) fn find(&self, hash: u32, device: &str) -> Option<Row<'_>> {
        let at = |slot: &Slot| Reader::new(&self.bytes[slot.position as usize..]);
        let slot =
            self.index.find(hash, |slot| at(slot).bytes().is_some_and(|name| is_equal(name, device.as_bytes())))?;
        Some(read_row(&mut at(slot))?.1)
    }

    /// Prefetches the index slot of one hash, and the row of a hash whose slot has been prefetched.
    #[inline]
    pub(super) fn prefetch(&self, slot_hash: u32, row_hash: u32) {
        self.index.prefetch(slot_hash);
        if let Some(slot) = self.index.find(row_hash, |_| true) {
            self.bytes[slot.position as usize..].iter().step_by(CACHE_LINE_BYTES).take(2).for_each(prefetch);
        }
    }
}

#[derive(Debug, Default)]
pub struct LayerBuilder(Vec<u8>);

impl LayerBuilder {
    /// Each device may come once. The row of an unlisted device removes it.
    pub fn push(&mut self, device: &str, row: Row<'_>) {
        write_bytes(&mut self.0, device.as_bytes());
        write_varint(&mut self.0, row.0.map_or(0, |cells| cells.len() as u64 + 1));
        self.0.extend_from_slice(row.0.unwrap_or_default());
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn finish(self) -> Layer {
        Layer::decode(self.0).expect("the size of a table is limited")
    }
}
