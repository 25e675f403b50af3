//! The in-memory encoding of a committed series.
//!
//! An arena cell holds the device name, the interned metric number, the series metadata (empty if it has no changelog entry),
//! and then either the sorted entries or the byte `PAGED`. Each entry has its lane, time and value. Names and values are
//! length-prefixed, and values use the changelog format.

use std::num::NonZeroU64;
use std::ops::Range;

use hotspare_types::bytes::{Reader, write_bytes, write_signed, write_varint};

use crate::store::ids::{EntryId, Lane};
use crate::store::work;
use hotspare_readings::scan::short_text;

/// Pads a cell after the last entry. No lane has this byte.
pub(crate) const PADDING: u8 = u8::MAX;
/// Says that the entries are in pages. No lane has this byte.
pub(crate) const PAGED: u8 = u8::MAX - 1;

#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedSeries<'a> {
    pub(crate) device: &'a [u8],
    pub(crate) metric: u32,
    /// The offset of the metadata's length in the cell.
    pub(crate) metadata_at: usize,
    /// The encoded series metadata, if it has a changelog entry.
    pub(crate) metadata: Option<&'a [u8]>,
    /// The rest of the cell, including its padding.
    pub(crate) entries: &'a [u8],
}

impl<'a> EncodedSeries<'a> {
    #[inline]
    pub(crate) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let device = reader.bytes()?;
        let metric = u32::try_from(reader.varint()?).ok()?;
        let metadata_at = bytes.len() - reader.rest().len();
        let metadata = reader.bytes().filter(|metadata| !metadata.is_empty());
        Some(Self { device, metric, metadata_at, metadata, entries: reader.rest() })
    }

    pub(crate) fn device(&self) -> &'a str {
        short_text(self.device).unwrap_or_default()
    }

    pub(crate) fn is_paged(&self) -> bool {
        self.entries.first() == Some(&PAGED)
    }

    /// Whether the series has neither stored metadata nor entries.
    pub(crate) fn is_empty(&self) -> bool {
        self.metadata.is_none() && self.entries.first().is_none_or(|byte| *byte == PADDING)
    }
}

/// Iterates over consecutive encoded entries. Holds the bytes that it has not read yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryReader<'a>(pub(crate) &'a [u8]);

impl<'a> Iterator for EntryReader<'a> {
    type Item = (EntryId, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (lane, rest) = self.0.split_first().filter(|(lane, _)| **lane < PAGED)?;
        let (time_ms, value, rest) = split_short_entry(rest).or_else(|| split_entry(rest))?;
        self.0 = rest;
        Some(((Lane { kind: lane >> 4, definition: lane & 15 }, time_ms), value))
    }
}

/// Returns the time and the value that follow a lane, and the remaining bytes.
#[inline(never)]
fn split_entry(bytes: &[u8]) -> Option<(i64, &[u8], &[u8])> {
    let mut reader = Reader::new(bytes);
    Some((reader.signed()?, reader.bytes()?, reader.rest()))
}

/// The fast path of [`split_entry`] for a time of up to eight bytes and a value of under 128. Every lookup scans entries, and
/// decoding their times byte by byte would be most of its cost.
#[inline(always)]
fn split_short_entry(bytes: &[u8]) -> Option<(i64, &[u8], &[u8])> {
    let word = u64::from_le_bytes(*bytes.first_chunk()?);
    let last_bytes = NonZeroU64::new(!word & 0x8080_8080_8080_8080)?;
    let (length, rest) = bytes.get(last_bytes.trailing_zeros() as usize / 8 + 1..)?.split_first()?;
    let (value, rest) = rest.split_at_checked(usize::from(*length)).filter(|_| *length < 0x80)?;
    // Keep the bytes of the varint, and join their groups of seven bits.
    let word = word & (last_bytes.get() ^ (last_bytes.get() - 1));
    let word = (word & 0x007F_007F_007F_007F) | ((word & 0x7F00_7F00_7F00_7F00) >> 1);
    let word = (word & 0x0000_3FFF_0000_3FFF) | ((word & 0x3FFF_0000_3FFF_0000) >> 2);
    let zigzag = (word & 0x0FFF_FFFF) | ((word >> 32) << 28);
    Some(((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed(), value, rest))
}

/// Returns the byte range and the value of an entry or, if it is absent, the empty range where it belongs.
#[inline]
pub(crate) fn locate(entries: &[u8], id: EntryId) -> (Range<usize>, Option<&[u8]>) {
    work::step(0);
    let mut reader = EntryReader(entries);
    loop {
        let from = entries.len() - reader.0.len();
        match reader.next() {
            Some((found, value)) if found == id => return (from..entries.len() - reader.0.len(), Some(value)),
            Some((found, _)) if found < id => {}
            _ => return (from..from, None),
        }
    }
}

/// Writes a series without metadata and entries.
pub(crate) fn write_names(out: &mut Vec<u8>, device: &[u8], metric: u32) {
    write_bytes(out, device);
    write_varint(out, u64::from(metric));
    write_bytes(out, &[]);
}

/// Writes an entry, unless its value is empty.
#[inline]
pub(crate) fn write_entry(out: &mut Vec<u8>, (lane, time_ms): EntryId, value: &[u8]) {
    debug_assert!(lane.kind < 15 && lane.definition < 16, "{lane:?} does not fit into a byte");
    work::step(value.len());
    if !value.is_empty() {
        out.push(lane.kind << 4 | lane.definition);
        write_signed(out, time_ms);
        write_bytes(out, value);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{EntryReader, Lane, write_entry};

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn entries_round_trip(
            entries in prop::collection::vec((any::<i64>(), 0u32..64, prop::collection::vec(any::<u8>(), 1..200)), 1..4),
        ) {
            let entries: Vec<_> =
                entries.iter().map(|(time_ms, shift, value)| ((Lane::windows(3), time_ms >> shift), &value[..])).collect();
            let mut bytes = Vec::new();
            entries.iter().for_each(|(id, value)| write_entry(&mut bytes, *id, value));
            prop_assert_eq!(EntryReader(&bytes).collect::<Vec<_>>(), entries);
        }
    }
}
