//! Changelog keys, and the values of open windows.

use hotspare_types::bytes::{Reader, write_bytes};

use super::series::{self, SeriesKey};
use super::{ChangelogError, EXTENDED_VERSION, Fact, NoteKey, VERSION, kind, strip_version, subject};
use crate::aggregates::{EncodedBasic, PartSet, Parts};
use crate::alarms::SubjectKey;
use crate::window::{Accumulator, Shape};
use hotspare_readings::Identity;
use hotspare_readings::scan::short_text;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowKey<'a> {
    /// The index of the window's `[[window]]` table in the configuration.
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
    /// An entry in a lane of this kind, such as a pane or a chunk of pending points.
    Auxiliary(u8, WindowKey<'a>),
    Series(SeriesKey<'a>),
    Fact(Fact),
    Note(NoteKey),
    Identity(SeriesKey<'a>, Identity),
    /// A schema from the registry, with its encoded id.
    Schema(&'a [u8]),
    UnfinishedRecord,
    Subject(SubjectKey<'a>),
    /// A key whose first byte, the entry kind, is unknown to this release.
    Unknown,
}

/// Writes the key: kind byte, `[[window]]` index, device, metric, window start. The start's sign bit is flipped, so that keys
/// sort by time.
fn write_window_key(out: &mut Vec<u8>, key: &WindowKey<'_>) {
    write_lane_key(out, kind::WINDOW, key);
}

#[inline]
fn write_lane_key(out: &mut Vec<u8>, kind: u8, key: &WindowKey<'_>) {
    out.extend_from_slice(&[kind, key.definition]);
    write_bytes(out, key.device.as_bytes());
    write_bytes(out, key.metric.as_bytes());
    out.extend_from_slice(&(key.start_ms ^ i64::MIN).to_be_bytes());
}

impl<'a> EntryKey<'a> {
    /// Encodes the key. Writes nothing for an unknown kind.
    pub fn write_key(&self, out: &mut Vec<u8>) {
        match self {
            EntryKey::Progress => out.push(kind::PROGRESS),
            EntryKey::Window(key) => write_window_key(out, key),
            EntryKey::Auxiliary(lane, key) => {
                out.push(kind::AUXILIARY);
                write_lane_key(out, *lane, key);
            }
            EntryKey::Series(key) => series::write_series_key(out, *key),
            EntryKey::Fact(fact) => fact.write_key(out),
            EntryKey::Identity(key, identity) => series::write_identity_key(out, *key, identity),
            EntryKey::UnfinishedRecord => out.push(kind::UNFINISHED_RECORD),
            EntryKey::Schema(id) => out.extend([kind::SCHEMA].iter().chain(*id)),
            EntryKey::Subject(key) => subject::write_key(out, *key),
            EntryKey::Note(key) => key.write(out),
            EntryKey::Unknown => {}
        }
    }

    /// Decodes a changelog key, or returns `None` if it is malformed.
    #[inline]
    pub fn decode(key: &'a [u8]) -> Option<Self> {
        match key.split_first()? {
            (&kind::PROGRESS, rest) => rest.is_empty().then_some(EntryKey::Progress),
            (&kind::WINDOW, rest) => read_window_key(&mut Reader::new(rest)).map(EntryKey::Window),
            (&kind::AUXILIARY, [lane @ 1..=14, rest @ ..]) => {
                read_window_key(&mut Reader::new(rest)).map(|key| EntryKey::Auxiliary(*lane, key))
            }
            (&kind::SERIES, rest) => series::read_series_key(rest).map(EntryKey::Series),
            (
                &kind @ (kind::LOG_TIME
                | kind::ARRIVAL
                | kind::CLOCK
                | kind::OUTAGE..=kind::HOLD
                | kind::TABLE_SWITCH
                | kind::CONFIRMATION),
                rest,
            ) => Fact::read_key(kind, rest).map(EntryKey::Fact),
            (&kind::IDENTITY, rest) => {
                series::read_identity_key(rest).map(|(series, identity)| EntryKey::Identity(series, identity))
            }
            (&kind::UNFINISHED_RECORD, rest) => rest.is_empty().then_some(EntryKey::UnfinishedRecord),
            (&kind::SCHEMA, id) => Some(EntryKey::Schema(id)),
            (&kind::SUBJECT, rest) => subject::read_key(rest).map(EntryKey::Subject),
            (&kind @ (kind::PUBLISHED_RUN | kind::UNDECIDED_ALARM), rest) => {
                NoteKey::read(kind, rest).map(EntryKey::Note)
            }
            _ => Some(EntryKey::Unknown),
        }
    }
}

#[inline]
fn read_window_key<'a>(reader: &mut Reader<'a>) -> Option<WindowKey<'a>> {
    let key = WindowKey {
        definition: reader.byte()?,
        device: short_text(reader.bytes()?)?,
        metric: short_text(reader.bytes()?)?,
        start_ms: reader.i64()? ^ i64::MIN,
    };
    if reader.is_at_end() { Some(key) } else { None }
}

/// Whether version 1 of the value format can represent a window with these optional aggregates.
fn fits_version_1(parts: PartSet) -> bool {
    parts == PartSet { squares: parts.squares, ..PartSet::NONE }
}

/// Encodes a window: the format version, the basic aggregates, and the states of the optional aggregates. Version 2 puts a bit
/// set before those states to say which are present. Version 1 has no bit set, and its only optional state is the sum of squares.
pub(crate) fn write_window_value(out: &mut Vec<u8>, start_ms: i64, Accumulator { basic, parts }: &Accumulator) {
    let set = parts.as_ref().map(|parts| parts.present()).filter(|set| !fits_version_1(*set));
    out.push(if set.is_some() { EXTENDED_VERSION } else { VERSION });
    basic.encode(out, start_ms);
    if let Some(set) = set {
        out.push(set.bits());
    }
    if let Some(parts) = parts {
        parts.encode(out, start_ms);
    }
}

/// A partly decoded window value. The sum and the optional aggregates are still encoded.
pub(crate) struct WindowValue<'a> {
    basic: EncodedBasic<'a>,
    start_ms: i64,
    set: PartSet,
    parts: &'a [u8],
}

impl<'a> WindowValue<'a> {
    #[inline]
    fn read(value: &'a [u8], start_ms: i64) -> Option<Self> {
        let mut reader = Reader::new(value);
        let (version, basic) = (reader.byte()?, EncodedBasic::read(&mut reader, start_ms)?);
        let set = match version {
            VERSION => PartSet { squares: !reader.is_at_end(), ..PartSet::NONE },
            _ => PartSet::from_bits(reader.byte()?).filter(|set| !fits_version_1(*set) && !reader.is_at_end())?,
        };
        Some(Self { basic, start_ms, set, parts: reader.rest() })
    }

    /// The time of the latest reading.
    pub(crate) fn last_ms(&self) -> i64 {
        self.basic.last_ms
    }

    fn decode_parts(&self) -> Option<Parts> {
        let mut reader = Reader::new(self.parts);
        Parts::decode(&mut reader, self.start_ms, self.set).filter(|_| reader.is_at_end())
    }

    pub(crate) fn to_accumulator(&self) -> Option<Accumulator> {
        let parts = if self.parts.is_empty() { None } else { Some(Box::new(self.decode_parts()?)) };
        Some(Accumulator { basic: self.basic.decode()?, parts })
    }

    /// Whether some set of readings could have produced this value.
    fn is_consistent(&self) -> bool {
        let check_parts = || Some(self.decode_parts()?.is_consistent(&self.basic.decode()?));
        self.basic.is_consistent() && (self.parts.is_empty() || check_parts() == Some(true))
    }
}

/// Decodes and validates a window value. Its times must lie in the window, and it must have exactly the configured optional
/// aggregates.
#[inline]
pub(crate) fn decode_window<'a>(
    key: &[u8],
    value: &'a [u8],
    start_ms: i64,
    shape: &Shape,
    parts: PartSet,
) -> Result<WindowValue<'a>, ChangelogError> {
    strip_version(key, value)?;
    WindowValue::read(value, start_ms)
        .filter(|window| {
            let EncodedBasic { first_ms, last_ms, .. } = window.basic;
            let is_inside = start_ms <= first_ms && last_ms < shape.end_of(start_ms, last_ms);
            // Only rules version 1 keeps a timeline in the window.
            let parts = PartSet { timeline: parts.timeline && window.set.timeline, ..parts };
            is_inside && window.set == parts && window.is_consistent()
        })
        .ok_or_else(|| ChangelogError::corrupt(key, Some(value), "invalid value for this window"))
}

/// Decodes a window value that has already been validated.
pub(crate) fn read_window_value(value: &[u8], start_ms: i64) -> Option<Accumulator> {
    WindowValue::read(value, start_ms)?.to_accumulator()
}

/// Reads only the time of the latest reading from a window value.
pub(crate) fn last_ms_of(value: &[u8], start_ms: i64) -> Option<i64> {
    EncodedBasic::read_last_ms(&mut Reader::new(value.get(1..)?), start_ms)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{EntryKey, WindowKey, write_window_key, write_window_value};
    use crate::aggregates::{Bounds, OrderedSettings, PartSet, Point, Timeline};
    use crate::changelog::ChangelogError;
    use crate::window::{Accumulator, Shape};

    const START_MS: i64 = 1_704_067_200_000;

    const HOURS: Shape = Shape::Tumbling { size_ms: 3_600_000, offset_ms: 0 };

    fn decode_window(
        key: &[u8],
        value: &[u8],
        start_ms: i64,
        shape: &Shape,
        has_squares: bool,
    ) -> Result<Accumulator, ChangelogError> {
        let parts = PartSet { squares: has_squares, ..PartSet::NONE };
        let fields = super::decode_window(key, value, start_ms, shape, parts)?;
        Ok(fields.to_accumulator().expect("it was checked"))
    }

    fn aggregate_with(parts: PartSet) -> Accumulator {
        let point = |after_ms, value| Point { time_ms: START_MS + after_ms, value };
        let mut aggregate = Accumulator::new(point(300, 21.5), b"north\xff", parts);
        aggregate.add(point(1000, -1.0), b"north\xff");
        aggregate
    }

    fn aggregate(has_squares: bool) -> Accumulator {
        aggregate_with(PartSet { squares: has_squares, ..PartSet::NONE })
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

    /// Builds an accumulator with every optional aggregate. Its timeline gets one reading before the window, one that is folded
    /// into the totals, and one that is still pending.
    fn with_all_parts() -> Accumulator {
        let mut aggregate = aggregate_with(PartSet {
            squares: true,
            histogram: true,
            timeline: true,
            labels: true,
            degrees: false,
            radians: false,
        });
        aggregate.histogram().expect("a histogram").widen_fully();
        let points = aggregate.parts.as_mut().and_then(|parts| parts.timeline.as_mut()).expect("points");
        let point = |after_ms, value| Point { time_ms: START_MS + after_ms, value };
        let bounds = Bounds { start_ms: START_MS, end_ms: START_MS + 3_600_000 };
        let pending = vec![point(300, 21.5), point(1000, -1.0)];
        *points = Timeline::of(point(-100, 20.0), pending, START_MS + 500, bounds, OrderedSettings::default());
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
            "0281fe0f01da842001", // two buckets of one value each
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
        assert!(
            decode_window(&[1], &bytes, START_MS, &Shape::Tumbling { size_ms: 1000, offset_ms: 0 }, false).is_err()
        );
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
            let index = at.index(bytes.len());
            bytes[index] = byte;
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
