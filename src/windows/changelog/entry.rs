//! Changelog keys, and the values of open windows.

use hotspare_types::Offset;
use hotspare_types::bytes::{Reader, write_bytes, write_signed, write_varint};

use super::series::{self, SeriesKey};
use super::{ChangelogError, EXTENDED_VERSION, VERSION, kind, strip_version};
use crate::formats::Identity;
use crate::settings::Parts;
use crate::window::{Accumulator, ExactSquares, ExactSum, Extra, Histogram, Point, Points, Shape, Sums};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowKey<'a> {
    /// Index of the window definition.
    pub(crate) definition: u8,
    pub(crate) device: &'a str,
    pub(crate) metric: &'a str,
    pub(crate) start_ms: i64,
}

/// A decoded changelog key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKey<'a> {
    Progress,
    Window(WindowKey<'a>),
    Series(SeriesKey<'a>),
    /// A log-time fact that applies just before this input offset.
    LogTime(Offset),
    Identity(SeriesKey<'a>, Identity),
    /// A kind that this version does not know.
    Unknown,
}

/// Writes the key: kind, definition, device, metric, start. The start's sign is flipped, so that keys sort by time.
fn write_window_key(out: &mut Vec<u8>, key: &WindowKey<'_>) {
    out.extend_from_slice(&[kind::WINDOW, key.definition]);
    write_bytes(out, key.device.as_bytes());
    write_bytes(out, key.metric.as_bytes());
    out.extend_from_slice(&(key.start_ms ^ i64::MIN).to_be_bytes());
}

/// Writes the value: version, count, sum (number of zero bytes, bytes), min, max, time of first from the start, first,
/// time of last from the first, last; where a variance is shown, the sum of the squares (zero bytes, bytes). With other
/// parts it is version 2, where after `last` stands which parts there are, and then each.
pub(crate) fn write_window_value(out: &mut Vec<u8>, start_ms: i64, aggregate: &Accumulator) {
    let parts = aggregate.extra.as_ref().map_or(Parts::default(), |extra| extra.parts());
    let is_plain = parts == Parts { squares: parts.squares, ..Parts::default() };
    out.push(if is_plain { VERSION } else { EXTENDED_VERSION });
    write_varint(out, aggregate.count);
    write_sum(out, &aggregate.sum);
    write_double(out, aggregate.min);
    write_double(out, aggregate.max);
    write_signed(out, aggregate.first_ms.wrapping_sub(start_ms));
    write_double(out, aggregate.first);
    write_signed(out, aggregate.last_ms.wrapping_sub(aggregate.first_ms));
    write_double(out, aggregate.last);
    let Some(extra) = &aggregate.extra else { return };
    if !is_plain {
        out.push(flags(parts));
    }
    if let Some(squares) = &extra.squares {
        squares.with_canonical(|zeros, bytes| write_canonical(out, zeros, bytes));
    }
    if let Some(classes) = &extra.classes {
        write_classes(out, classes);
    }
    if let Some(points) = &extra.points {
        write_points(out, start_ms, points);
    }
    if let Some(labels) = &extra.labels {
        write_bytes(out, labels);
    }
}

fn flags(parts: Parts) -> u8 {
    [parts.squares, parts.classes, parts.points, parts.labels]
        .into_iter()
        .rev()
        .fold(0, |flags, is_there| flags << 1 | u8::from(is_there))
}

fn parts_of(flags: u8) -> Option<Parts> {
    let is_there = |bit: u8| flags >> bit & 1 == 1;
    let parts = Parts { squares: is_there(0), classes: is_there(1), points: is_there(2), labels: is_there(3) };
    (flags < 1 << 4 && (parts.classes || parts.points || parts.labels)).then_some(parts)
}

fn write_sum(out: &mut Vec<u8>, sum: &ExactSum) {
    sum.with_canonical(|zeros, bytes| write_canonical(out, zeros, bytes));
}

/// How many zero bytes were left out, and the others.
fn write_canonical(out: &mut Vec<u8>, zeros: usize, bytes: &[u8]) {
    write_varint(out, zeros as u64);
    write_bytes(out, bytes);
}

fn read_sum(reader: &mut Reader<'_>) -> Option<ExactSum> {
    ExactSum::from_canonical(reader.length()?, reader.bytes()?)
}

/// How many, then each with its distance from the one before and its count.
fn write_classes(out: &mut Vec<u8>, classes: &Histogram) {
    write_varint(out, classes.iter().len() as u64);
    let mut before = 0;
    for (class, count) in classes.iter() {
        write_signed(out, i64::from(class) - before);
        write_varint(out, count);
        before = i64::from(class);
    }
}

fn read_classes(reader: &mut Reader<'_>) -> Option<Histogram> {
    let (mut counts, mut before) = (Vec::new(), 0i64);
    for _ in 0..reader.length()? {
        before = before.checked_add(reader.signed()?)?;
        counts.push((i32::try_from(before).ok()?, reader.varint()?));
    }
    Histogram::from_counts(counts)
}

/// The point before the open ones, if there is one, the sums, then how many open points and each. Times are from the start.
fn write_points(out: &mut Vec<u8>, start_ms: i64, points: &Points) {
    let write = |point: &Point, out: &mut Vec<u8>| {
        write_signed(out, point.time_ms.wrapping_sub(start_ms));
        write_double(out, point.value);
    };
    write_varint(out, u64::from(points.before.is_some()));
    if let Some(before) = &points.before {
        write(before, out);
    }
    write_sum(out, &points.sums.weighted);
    write_varint(out, points.sums.held_ms);
    write_sum(out, &points.sums.increase);
    write_varint(out, points.open.len() as u64);
    points.open.iter().for_each(|point| write(point, out));
}

fn read_points(reader: &mut Reader<'_>, start_ms: i64) -> Option<Points> {
    let read = |reader: &mut Reader<'_>| {
        Some(Point { time_ms: start_ms.checked_add(reader.signed()?)?, value: reader.double()? })
    };
    let before = match reader.varint()? {
        0 => None,
        1 => Some(read(reader)?),
        _ => return None,
    };
    let sums = Sums { weighted: read_sum(reader)?, held_ms: reader.varint()?, increase: read_sum(reader)? };
    let mut open = Vec::new();
    for _ in 0..reader.length()? {
        open.push(read(reader)?);
    }
    let is_in_order = before.iter().chain(&open).is_sorted_by(|one, next| one.time_ms < next.time_ms);
    is_in_order.then_some(Points { before, sums, open })
}

fn write_double(out: &mut Vec<u8>, value: f64) {
    out.extend_from_slice(&value.to_bits().to_be_bytes());
}

impl<'a> EntryKey<'a> {
    /// Encodes the key. Writes nothing for an unknown kind.
    pub fn write_key(&self, out: &mut Vec<u8>) {
        match self {
            EntryKey::Progress => out.push(kind::PROGRESS),
            EntryKey::Window(key) => write_window_key(out, key),
            EntryKey::Series(key) => series::write_series_key(out, *key),
            EntryKey::LogTime(before) => series::write_fact_key(out, *before),
            EntryKey::Identity(key, identity) => series::write_identity_key(out, *key, identity),
            EntryKey::Unknown => {}
        }
    }

    /// Decodes a changelog key, or returns `None` if it is malformed.
    #[inline]
    pub fn decode(key: &'a [u8]) -> Option<Self> {
        match key.split_first()? {
            (&kind::PROGRESS, rest) => rest.is_empty().then_some(EntryKey::Progress),
            (&kind::WINDOW, rest) => read_window_key(&mut Reader::new(rest)).map(EntryKey::Window),
            (&kind::SERIES, rest) => series::read_series_key(rest).map(EntryKey::Series),
            (&kind::LOG_TIME, rest) => series::read_fact_key(rest).map(EntryKey::LogTime),
            (&kind::IDENTITY, rest) => {
                series::read_identity_key(rest).map(|(series, identity)| EntryKey::Identity(series, identity))
            }
            _ => Some(EntryKey::Unknown),
        }
    }
}

#[inline]
fn read_window_key<'a>(reader: &mut Reader<'a>) -> Option<WindowKey<'a>> {
    let key = WindowKey {
        definition: reader.byte()?,
        device: std::str::from_utf8(reader.bytes()?).ok()?,
        metric: std::str::from_utf8(reader.bytes()?).ok()?,
        start_ms: reader.i64()? ^ i64::MIN,
    };
    if reader.is_at_end() { Some(key) } else { None }
}

/// A partly decoded window value. The sum and the optional aggregates are still encoded.
pub(crate) struct WindowValue<'a> {
    count: u64,
    /// The canonical encoding of the sum: the number of low zero bytes, and the remaining bytes.
    sum: (usize, &'a [u8]),
    min: f64,
    max: f64,
    first_ms: i64,
    first: f64,
    last_ms: i64,
    last: f64,
    start_ms: i64,
    parts: Parts,
    extra: &'a [u8],
}

impl<'a> WindowValue<'a> {
    #[inline]
    fn read(value: &'a [u8], start_ms: i64) -> Option<Self> {
        let mut reader = Reader::new(value.get(1..)?);
        let count = reader.varint().filter(|count| *count > 0)?;
        let sum = (reader.length()?, reader.bytes()?);
        let (min, max) = (reader.double()?, reader.double()?);
        let first_ms = start_ms.checked_add(reader.signed()?)?;
        let first = reader.double()?;
        let last_ms = first_ms.checked_add(reader.signed()?)?;
        let last = reader.double()?;
        let parts = match value.first() {
            Some(&VERSION) => Parts { squares: !reader.is_at_end(), ..Parts::default() },
            _ => parts_of(reader.byte()?).filter(|_| !reader.is_at_end())?,
        };
        Some(Self { count, sum, min, max, first_ms, first, last_ms, last, start_ms, parts, extra: reader.rest() })
    }

    /// The time of the latest reading.
    pub(crate) fn last_ms(&self) -> i64 {
        self.last_ms
    }

    fn read_extra(&self) -> Option<Extra> {
        let mut reader = Reader::new(self.extra);
        let Parts { squares, classes, points, labels } = self.parts;
        let extra = Extra {
            squares: if squares {
                Some(ExactSquares::from_canonical(reader.length()?, reader.bytes()?)?)
            } else {
                None
            },
            classes: if classes { Some(read_classes(&mut reader)?) } else { None },
            points: if points { Some(read_points(&mut reader, self.start_ms)?) } else { None },
            labels: if labels { Some(reader.bytes()?.into()) } else { None },
        };
        reader.is_at_end().then_some(extra)
    }

    pub(crate) fn to_accumulator(&self) -> Option<Accumulator> {
        let Self { count, sum: (zeros, bytes), min, max, first_ms, first, last_ms, last, .. } = *self;
        let sum = ExactSum::from_canonical(zeros, bytes)?;
        let extra = if self.extra.is_empty() { None } else { Some(Box::new(self.read_extra()?)) };
        Some(Accumulator { count, sum, min, max, first_ms, first, last_ms, last, extra })
    }

    /// Whether some set of readings could have produced this value.
    fn is_consistent(&self) -> bool {
        if self.extra.is_empty() {
            return ExactSum::is_canonical(self.sum.0, self.sum.1);
        }
        self.to_accumulator().is_some_and(|aggregate| aggregate.is_possible())
    }
}

/// Decodes and validates a window value. Its times must lie in the window, and it must have exactly the configured
/// parts.
#[inline]
pub(crate) fn decode_window<'a>(
    key: &[u8],
    value: &'a [u8],
    start_ms: i64,
    shape: &Shape,
    parts: Parts,
) -> Result<WindowValue<'a>, ChangelogError> {
    strip_version(key, value)?;
    WindowValue::read(value, start_ms)
        .filter(|fields| {
            let (times, range) = (fields.first_ms..=fields.last_ms, fields.min..=fields.max);
            start_ms <= *times.start()
                && !times.is_empty()
                && *times.end() < shape.end_of(start_ms, *times.end())
                && range.contains(&fields.first)
                && range.contains(&fields.last)
                && fields.parts == parts
                && fields.is_consistent()
        })
        .ok_or_else(|| ChangelogError::corrupt(key, Some(value), "it is no aggregate of such a window"))
}

/// Decodes a window value that has already been validated.
pub(crate) fn read_window_value(value: &[u8], start_ms: i64) -> Option<Accumulator> {
    WindowValue::read(value, start_ms)?.to_accumulator()
}

/// Reads only the time of the latest reading from a window value.
pub(crate) fn last_ms_of(value: &[u8], start_ms: i64) -> Option<i64> {
    let mut reader = Reader::new(value.get(1..)?);
    let (_count, _zeros, _sum, _min, _max) =
        (reader.varint()?, reader.varint()?, reader.bytes()?, reader.u64()?, reader.u64()?);
    let first_ms = start_ms.checked_add(reader.signed()?)?;
    reader.u64()?;
    first_ms.checked_add(reader.signed()?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{EntryKey, WindowKey, write_window_key, write_window_value};
    use crate::changelog::ChangelogError;
    use crate::settings::{Parts, PointRules};
    use crate::window::{Accumulator, Bounds, Point, Shape};

    const START_MS: i64 = 1_704_067_200_000;

    const HOURS: Shape = Shape::Tumbling { size_ms: 3_600_000 };

    fn decode_window(
        key: &[u8],
        value: &[u8],
        start_ms: i64,
        shape: &Shape,
        has_squares: bool,
    ) -> Result<Accumulator, ChangelogError> {
        let parts = Parts { squares: has_squares, ..Parts::default() };
        let fields = super::decode_window(key, value, start_ms, shape, parts)?;
        Ok(fields.to_accumulator().expect("it was checked"))
    }

    fn aggregate_with(parts: Parts) -> Accumulator {
        let point = |after_ms, value| Point { time_ms: START_MS + after_ms, value };
        let mut aggregate = Accumulator::of(point(300, 21.5), b"north\xff", parts);
        aggregate.add(point(1000, -1.0), b"north\xff");
        aggregate
    }

    fn aggregate(has_squares: bool) -> Accumulator {
        aggregate_with(Parts { squares: has_squares, ..Parts::default() })
    }

    fn key(start_ms: i64) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_window_key(&mut bytes, &WindowKey { definition: 0, device: "é1", metric: "temp", start_ms });
        bytes
    }

    fn value(start_ms: i64, aggregate: &Accumulator) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_window_value(&mut bytes, start_ms, aggregate);
        bytes
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn the_bytes_of_version_1_stay() {
        assert_eq!(hex(&key(START_MS)), ["01", "00", "03c3a931", "0474656d70", "8000018cc251f400"].concat());
        let wanted = [
            "01",
            "02",
            "8601", // 134 zero bytes, then 20.5
            "0152",
            "bff0000000000000",
            "4035800000000000",
            "d804",
            "4035800000000000",
            "f80a",
            "bff0000000000000",
        ];
        let wanted = wanted.concat();
        assert_eq!(hex(&value(START_MS, &aggregate(false))), wanted);
        // 2148 bits are 268 zero bytes and four bits: 463.25 times 2^4 is 0x1cf4.
        assert_eq!(hex(&value(START_MS, &aggregate(true))), format!("{wanted}8c0202f41c"));
    }

    /// Builds an accumulator with every part. It has a settled point, a pending point and a point before the window.
    fn with_all_parts() -> Accumulator {
        let mut aggregate = aggregate_with(Parts { squares: true, classes: true, points: true, labels: true });
        let points = aggregate.points_mut().expect("points");
        points.precede(Point { time_ms: START_MS - 100, value: 20.0 });
        let (bounds, rules) = (Bounds { start_ms: START_MS, end_ms: START_MS + 3_600_000 }, PointRules::default());
        for (after_ms, value) in [(300, 21.5), (1000, -1.0)] {
            points.add(Point { time_ms: START_MS + after_ms, value }, START_MS + 500, bounds, rules);
        }
        aggregate
    }

    #[test]
    fn the_bytes_of_version_2_stay() {
        let written = hex(&value(START_MS, &with_all_parts()));
        let plain = hex(&value(START_MS, &aggregate(true)));
        let plain = plain.strip_prefix("01").expect("version 1").strip_suffix("8c0202f41c").expect("squares");
        let parts = [
            "0f",
            "8c0202f41c",
            "0281fe0f01da842001", // two classes of one value each
            "01d8044035800000000000",
            "0000000000",
            "01d00fbff0000000000000",
            "066e6f727468ff",
        ];
        assert_eq!(written, format!("02{plain}{}", parts.concat()));
    }

    #[test]
    fn records_round_trip() {
        let window = WindowKey { definition: 0, device: "é1", metric: "temp", start_ms: START_MS };
        assert_eq!(EntryKey::decode(&key(START_MS)), Some(EntryKey::Window(window)));
        let bytes = value(START_MS, &aggregate(false));
        assert_eq!(decode_window(&[1], &bytes, START_MS, &HOURS, false), Ok(aggregate(false)));
        assert!(decode_window(&[1], &bytes, START_MS, &Shape::Tumbling { size_ms: 1000 }, false).is_err());
        let whole = with_all_parts();
        assert_eq!(super::read_window_value(&value(START_MS, &whole), START_MS), Some(whole));
    }

    #[test]
    fn keys_sort_by_time_below_zero_too() {
        let keys = [i64::MIN, -1, 0, 1, i64::MAX].map(key);
        assert!(keys.is_sorted());
    }

    #[test]
    fn newer_records_are_distinguished_from_corrupt_ones() {
        assert_eq!(EntryKey::decode(&[0]), Some(EntryKey::Progress));
        assert_eq!(EntryKey::decode(&[5, 1, b'a', 1, b'b']), Some(EntryKey::Unknown));
        assert_eq!(EntryKey::decode(&[]), None);
        assert_eq!(EntryKey::decode(&key(0)[..5]), None);
        let mut bytes = value(START_MS, &aggregate(false));
        bytes[0] = 9;
        assert_eq!(
            decode_window(&[1], &bytes, START_MS, &HOURS, false),
            Err(ChangelogError::Newer { kind: 1, version: 9 })
        );
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn arbitrary_bytes_round_trip_or_are_refused(
            mut any_bytes in prop::collection::vec(any::<u8>(), 0..80), at in any::<prop::sample::Index>(), byte in any::<u8>()
        ) {
            let _ = EntryKey::decode(&any_bytes);
            let _ = decode_window(&[1], &any_bytes, START_MS, &HOURS, false);
            any_bytes.splice(0..0, [1, 0]);
            if let Some(EntryKey::Window(window)) = EntryKey::decode(&any_bytes) {
                let mut again = Vec::new();
                write_window_key(&mut again, &window);
                prop_assert_eq!(again, any_bytes);
            }
            let mut bytes = value(START_MS, &with_all_parts());
            let place = at.index(bytes.len());
            bytes[place] = byte;
            if let Some(aggregate) = super::read_window_value(&bytes, START_MS).filter(|_| bytes[0] == 2) {
                prop_assert_eq!(value(START_MS, &aggregate), bytes);
            }
            for has_squares in [false, true] {
                let mut bytes = value(START_MS, &aggregate(has_squares));
                let at = at.index(bytes.len());
                bytes[at] = byte;
                if let Ok(aggregate) = decode_window(&[1], &bytes, START_MS, &HOURS, has_squares) {
                    prop_assert_eq!(value(START_MS, &aggregate), bytes);
                }
            }
        }
    }
}
