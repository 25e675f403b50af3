//! The values that a series keeps beside its windows from rules version 2 on. `docs/internals/window-engine.md` explains them.

use hotspare_types::bytes::{Reader, write_bytes, write_f64, write_signed, write_varint};

use crate::aggregates::{Meter, Totals};

/// The encoding of a value after its version byte.
pub(crate) trait Codec: Sized {
    /// `key_ms` is the time in the entry's key.
    fn encode(&self, out: &mut Vec<u8>, key_ms: i64);

    /// Returns `None` for any bytes that `encode` cannot produce.
    fn decode(reader: &mut Reader<'_>, key_ms: i64) -> Option<Self>;
}

/// A reading that waits to be folded, because an earlier one may still arrive.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct PendingPoint {
    pub(crate) time_ms: i64,
    /// `None` for a missing value that ends the hold.
    pub(crate) value: Option<f64>,
    /// One bit for each window definition that has accepted the reading and not yet folded it.
    pub(crate) definitions: u16,
}

impl PendingPoint {
    /// Passes the points of a chunk to `each`. Returns `None` if the chunk is invalid.
    #[inline]
    pub(crate) fn read_chunk(reader: &mut Reader<'_>, mut time_ms: i64, mut each: impl FnMut(Self)) -> Option<()> {
        loop {
            time_ms = time_ms.checked_add_unsigned(reader.varint()?)?;
            let flags = reader.varint()?;
            let definitions = u16::try_from(flags >> 1).ok().filter(|bits| *bits != 0)?;
            let value = if flags & 1 == 1 { Some(reader.double()?) } else { None };
            each(Self { time_ms, value, definitions });
            if reader.is_at_end() {
                return Some(());
            }
        }
    }
}

/// A chunk of points in order of time. None of them is before the time in the key.
impl Codec for Vec<PendingPoint> {
    fn encode(&self, out: &mut Vec<u8>, mut previous_ms: i64) {
        for point in self {
            write_varint(out, point.time_ms.abs_diff(previous_ms));
            write_varint(out, u64::from(point.definitions) << 1 | u64::from(point.value.is_some()));
            point.value.into_iter().for_each(|value| write_f64(out, value));
            previous_ms = point.time_ms;
        }
    }

    fn decode(reader: &mut Reader<'_>, key_ms: i64) -> Option<Self> {
        // A point usually takes more than ten bytes, and the next reading adds one.
        let mut points = Vec::with_capacity(reader.rest().len() / 10 + 2);
        PendingPoint::read_chunk(reader, key_ms, |point| points.push(point))?;
        Some(points)
    }
}

/// The totals of all points of a window definition up to one point.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Subtotal {
    /// The time of that point, or `i64::MIN` before the first.
    pub(crate) time_ms: i64,
    /// The value that holds from then on.
    pub(crate) held: Option<f64>,
    pub(crate) totals: Totals,
}

impl Default for Subtotal {
    fn default() -> Self {
        Self { time_ms: i64::MIN, held: None, totals: Totals::default() }
    }
}

impl Subtotal {
    /// Decodes a validated value, which starts with its version.
    pub(crate) fn read(value: &[u8], key_ms: i64) -> Option<Self> {
        Self::decode(&mut Reader::new(value.get(1..)?), key_ms)
    }
}

impl Codec for Subtotal {
    fn encode(&self, out: &mut Vec<u8>, key_ms: i64) {
        write_signed(out, self.time_ms.wrapping_sub(key_ms));
        out.push(self.held.is_some().into());
        self.held.into_iter().for_each(|value| write_f64(out, value));
        self.totals.encode(out);
    }

    fn decode(reader: &mut Reader<'_>, key_ms: i64) -> Option<Self> {
        let time_ms = key_ms.wrapping_add(reader.signed()?);
        let held = if reader.byte().filter(|flag| *flag <= 1)? == 1 { Some(reader.double()?) } else { None };
        Some(Self { time_ms, held, totals: Totals::decode(reader)? })
    }
}

/// The running fold over the points of one window definition.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FoldState {
    /// The time of the last folded point. In a run of missing values, `subtotal` stays at the first one.
    pub(crate) folded_ms: i64,
    pub(crate) subtotal: Subtotal,
    pub(crate) meter: Meter,
}

impl Default for FoldState {
    fn default() -> Self {
        Self { folded_ms: i64::MIN, subtotal: Subtotal::default(), meter: Meter::default() }
    }
}

impl FoldState {
    /// Decodes a validated value, which starts with its version.
    pub(crate) fn read(value: &[u8]) -> Option<Self> {
        Self::decode(&mut Reader::new(value.get(1..)?), 0)
    }

    /// Reads only `folded_ms` from such a value.
    #[inline]
    pub(crate) fn read_folded_ms(value: &[u8]) -> Option<i64> {
        Reader::new(value.get(1..)?).signed()
    }
}

impl Codec for FoldState {
    fn encode(&self, out: &mut Vec<u8>, _: i64) {
        write_signed(out, self.folded_ms);
        self.subtotal.encode(out, self.folded_ms);
        self.meter.encode(out);
    }

    fn decode(reader: &mut Reader<'_>, _: i64) -> Option<Self> {
        let folded_ms = reader.signed()?;
        Some(Self { folded_ms, subtotal: Subtotal::decode(reader, folded_ms)?, meter: Meter::decode(reader)? })
    }
}

/// A position in event time, and the labels of the reading there if they are needed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Bookmark {
    pub(crate) time_ms: i64,
    pub(crate) labels: Box<[u8]>,
}

impl Codec for Bookmark {
    fn encode(&self, out: &mut Vec<u8>, _: i64) {
        write_signed(out, self.time_ms);
        write_bytes(out, &self.labels);
    }

    fn decode(reader: &mut Reader<'_>, _: i64) -> Option<Self> {
        Some(Self { time_ms: reader.signed()?, labels: reader.bytes()?.into() })
    }
}
