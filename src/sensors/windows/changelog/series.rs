//! The changelog records of series metadata, log-time facts and deduplication keys.

use hotspare_types::bytes::{Reader, write_bytes, write_varint};

use super::{ChangelogError, EXTENDED_VERSION, VERSION, kind, strip_version};
use crate::aggregates::Point;
use hotspare_readings::Identity;
use hotspare_readings::scan::short_text;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesKey<'a> {
    pub(crate) device: &'a str,
    pub(crate) metric: &'a str,
}

/// The state of a series apart from its open windows. Times are Unix milliseconds, and `i64::MIN` means never.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SeriesMetadata {
    /// The largest event time of any counted reading.
    pub(crate) watermark_ms: i64,
    /// The arrival of the last sign of life.
    pub(crate) active_ms: i64,
    /// The length of the silence that has closed windows, until the watermark passes them too. Otherwise 0.
    pub(crate) silence_ms: u64,
    /// The time of the last reading, if it was a leap in a backlog that the watermark has not followed.
    pub(crate) leap_ms: i64,
    /// A summary of the windows that this series has closed for the first `[[window]]` table.
    first: ClosedWindows,
    /// One summary of closed windows per `[[window]]` table after the first. The vector ends at the last table that has closed a
    /// window.
    others: Vec<ClosedWindows>,
}

/// A summary of the windows that a series has closed for one `[[window]]` table.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ClosedWindows {
    /// The latest end of any closed window.
    pub(crate) closed_end_ms: i64,
    /// The latest reading in any closed window. Kept only for the time-weighted mean and the increase.
    pub(crate) last: Option<Point>,
}

impl Default for SeriesMetadata {
    fn default() -> Self {
        Self::NEVER
    }
}

impl ClosedWindows {
    const NEVER: ClosedWindows = ClosedWindows { closed_end_ms: i64::MIN, last: None };
}

impl SeriesMetadata {
    /// The metadata of a series without readings.
    pub(crate) const NEVER: SeriesMetadata = SeriesMetadata {
        watermark_ms: i64::MIN,
        active_ms: i64::MIN,
        silence_ms: 0,
        leap_ms: i64::MIN,
        first: ClosedWindows::NEVER,
        others: Vec::new(),
    };

    /// Stands in an entry for the time of the last reading in the newest window of the first `[[window]]` table.
    pub(crate) const DERIVED_WATERMARK_MS: i64 = i64::MAX;

    /// The series' own time when it was last active.
    #[inline]
    pub(crate) fn own_time_ms(&self) -> i64 {
        self.watermark_ms.max(self.leap_ms)
    }

    #[inline]
    pub(crate) fn closed(&self, definition: u8) -> ClosedWindows {
        match definition {
            0 => self.first,
            _ => self.others.get(usize::from(definition) - 1).copied().unwrap_or(ClosedWindows::NEVER),
        }
    }

    /// Records that a window has closed. `last` is its latest reading, if a time-ordered aggregate needs it.
    pub(crate) fn close(&mut self, definition: u8, end_ms: i64, last: Option<Point>) {
        let closed = match usize::from(definition).checked_sub(1) {
            None => &mut self.first,
            Some(index) => {
                if self.others.len() <= index {
                    self.others.resize(index + 1, ClosedWindows::NEVER);
                }
                &mut self.others[index]
            }
        };
        closed.closed_end_ms = closed.closed_end_ms.max(end_ms);
        if let Some(last) = last.filter(|last| closed.last.is_none_or(|latest| latest.time_ms <= last.time_ms)) {
            closed.last = Some(last);
        }
    }

    /// Removes the latest reading of the closed windows, which only rules version 1 keeps here.
    pub(crate) fn take_last(&mut self, definition: u8) -> Option<Point> {
        std::iter::once(&mut self.first).chain(&mut self.others).nth(definition.into())?.last.take()
    }

    /// The latest end of any closed window, across all `[[window]]` tables.
    pub(crate) fn closed_end_ms(&self) -> i64 {
        self.others.iter().fold(self.first.closed_end_ms, |end_ms, closed| end_ms.max(closed.closed_end_ms))
    }
}

pub(super) fn write_series_key(out: &mut Vec<u8>, key: SeriesKey<'_>) {
    out.push(kind::SERIES);
    write_names(out, key);
}

/// Encodes series metadata. Version 1 holds the watermark, the end of the latest closed window and the log time of the last
/// accepted reading (`active_ms`).
///
/// Version 2 is used for several `[[window]]` tables or time-ordered aggregates. It holds the watermark, `active_ms` and the
/// number of tables. For each table follow the end of its latest closed window and, optionally, the latest reading in a closed
/// window.
///
/// Both versions end with `silence_ms` and `leap_ms`. Without a leap, that is left out, and so is a silence of 0.
///
/// If `is_watermark_derived`, the watermark is written as [`SeriesMetadata::DERIVED_WATERMARK_MS`].
pub(crate) fn write_series_value(out: &mut Vec<u8>, metadata: &SeriesMetadata, is_watermark_derived: bool) {
    let watermark_ms = if is_watermark_derived { SeriesMetadata::DERIVED_WATERMARK_MS } else { metadata.watermark_ms };
    write_times(out, metadata, watermark_ms);
    let has_leap = metadata.leap_ms > i64::MIN;
    if metadata.silence_ms > 0 || has_leap {
        write_varint(out, metadata.silence_ms);
    }
    if has_leap {
        out.extend_from_slice(&metadata.leap_ms.to_be_bytes());
    }
}

fn write_times(out: &mut Vec<u8>, metadata: &SeriesMetadata, watermark_ms: i64) {
    let times = |out: &mut Vec<u8>, times_ms: &[i64]| {
        times_ms.iter().for_each(|time_ms| out.extend_from_slice(&time_ms.to_be_bytes()));
    };
    if metadata.others.is_empty() && metadata.first.last.is_none() {
        out.push(VERSION);
        return times(out, &[watermark_ms, metadata.first.closed_end_ms, metadata.active_ms]);
    }
    out.push(EXTENDED_VERSION);
    times(out, &[watermark_ms, metadata.active_ms]);
    write_varint(out, 1 + metadata.others.len() as u64);
    for closed in std::iter::once(&metadata.first).chain(&metadata.others) {
        times(out, &[closed.closed_end_ms]);
        out.push(u8::from(closed.last.is_some()));
        if let Some(Point { time_ms, value }) = closed.last {
            times(out, &[time_ms]);
            out.extend_from_slice(&value.to_bits().to_be_bytes());
        }
    }
}

/// Encodes a log time as a changelog value: the version byte, then Unix milliseconds. Used for log-time facts and deduplication
/// entries.
pub(crate) fn log_time_value(log_time_ms: i64) -> [u8; 9] {
    let mut value = [VERSION; 9];
    value[1..].copy_from_slice(&log_time_ms.to_be_bytes());
    value
}

pub(super) fn write_identity_key(out: &mut Vec<u8>, key: SeriesKey<'_>, identity: &Identity) {
    out.push(kind::IDENTITY);
    write_names(out, key);
    out.extend_from_slice(&identity.0);
}

fn write_names(out: &mut Vec<u8>, key: SeriesKey<'_>) {
    write_bytes(out, key.device.as_bytes());
    write_bytes(out, key.metric.as_bytes());
}

fn read_names<'a>(reader: &mut Reader<'a>) -> Option<SeriesKey<'a>> {
    let device = short_text(reader.bytes()?)?;
    let metric = short_text(reader.bytes()?)?;
    Some(SeriesKey { device, metric })
}

/// Decodes a series key without its kind byte.
pub(super) fn read_series_key(rest: &[u8]) -> Option<SeriesKey<'_>> {
    let mut reader = Reader::new(rest);
    let key = read_names(&mut reader)?;
    if reader.is_at_end() { Some(key) } else { None }
}

/// Decodes the changelog key of a deduplication entry, without its kind byte.
pub(super) fn read_identity_key(rest: &[u8]) -> Option<(SeriesKey<'_>, Identity)> {
    let mut reader = Reader::new(rest);
    let key = read_names(&mut reader)?;
    let identity = Identity(reader.array()?);
    if reader.is_at_end() { Some((key, identity)) } else { None }
}

/// Checks the version of a series value and decodes the value.
pub(crate) fn decode_series(key: &[u8], value: &[u8]) -> Result<SeriesMetadata, ChangelogError> {
    strip_version(key, value)?;
    read_series_value(value).ok_or_else(|| ChangelogError::corrupt(key, Some(value), "invalid series value"))
}

/// Decodes a series value whose version has already been checked.
pub(crate) fn read_series_value(value: &[u8]) -> Option<SeriesMetadata> {
    let mut reader = Reader::new(value.get(1..)?);
    let mut metadata = match value.first() {
        Some(&VERSION) => {
            let (watermark_ms, closed_end_ms, active_ms) = (reader.i64()?, reader.i64()?, reader.i64()?);
            let first = ClosedWindows { closed_end_ms, last: None };
            SeriesMetadata { watermark_ms, active_ms, first, ..SeriesMetadata::NEVER }
        }
        _ => read_definitions(&mut reader)?,
    };
    if !reader.is_at_end() {
        metadata.silence_ms = reader.varint()?;
        if metadata.silence_ms == 0 || !reader.is_at_end() {
            metadata.leap_ms = reader.i64().filter(|leap_ms| *leap_ms > i64::MIN)?;
        }
    }
    if reader.is_at_end() { Some(metadata) } else { None }
}

fn read_definitions(reader: &mut Reader<'_>) -> Option<SeriesMetadata> {
    let (watermark_ms, active_ms) = (reader.i64()?, reader.i64()?);
    let count = reader.varint().filter(|count| (1..=256).contains(count))?;
    let mut closed = || {
        let closed_end_ms = reader.i64()?;
        let last = match reader.byte()? {
            0 => None,
            1 => Some(Point { time_ms: reader.i64()?, value: reader.double()? }),
            _ => return None,
        };
        Some(ClosedWindows { closed_end_ms, last })
    };
    let first = closed()?;
    let others: Vec<_> = (1..count).map(|_| closed()).collect::<Option<_>>()?;
    let is_canonical = others.last().map_or(first.last.is_some(), |last| *last != ClosedWindows::NEVER);
    is_canonical.then_some(SeriesMetadata { watermark_ms, active_ms, first, others, ..SeriesMetadata::NEVER })
}

/// Decodes a changelog value that holds only a log time, as log-time facts and deduplication entries do.
pub(crate) fn decode_log_time(key: &[u8], value: &[u8]) -> Result<i64, ChangelogError> {
    let mut reader = Reader::new(strip_version(key, value)?);
    let time_ms = reader.i64();
    time_ms.filter(|_| reader.is_at_end()).ok_or_else(|| ChangelogError::corrupt(key, Some(value), "invalid log time"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{
        SeriesKey, SeriesMetadata, decode_log_time, decode_series, log_time_value, write_identity_key,
        write_series_key, write_series_value,
    };
    use crate::aggregates::Point;
    use crate::changelog::EntryKey;
    use hotspare_readings::Identity;

    const KEY: SeriesKey<'static> = SeriesKey { device: "é1", metric: "temp" };
    fn metadata() -> SeriesMetadata {
        SeriesMetadata { watermark_ms: 1_704_067_200_000, active_ms: -1, ..SeriesMetadata::NEVER }
    }
    const IDENTITY: Identity = Identity([7; 16]);

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = Vec::new();
        write(&mut bytes);
        bytes
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn the_bytes_of_version_1_stay() {
        assert_eq!(hex(&written(|out| write_series_key(out, KEY))), "0203c3a9310474656d70");
        let value = ["01", "0000018cc251f400", "8000000000000000", "ffffffffffffffff"].concat();
        assert_eq!(hex(&written(|out| write_series_value(out, &metadata(), false))), value);
        assert_eq!(hex(&log_time_value(258)), "010000000000000102");
        let identity = ["04", "03c3a931", "0474656d70", &"07".repeat(16)].concat();
        assert_eq!(hex(&written(|out| write_identity_key(out, KEY, &IDENTITY))), identity);
    }

    #[test]
    fn closed_windows_are_tracked_per_definition() {
        let mut metadata = metadata();
        metadata.close(2, 7, None);
        metadata.close(2, 5, None);
        metadata.close(0, 3, Some(Point { time_ms: 2, value: 1.5 }));
        metadata.close(0, 4, Some(Point { time_ms: 1, value: 9.0 }));
        assert_eq!(
            [0, 1, 2, 3].map(|definition| metadata.closed(definition).closed_end_ms),
            [4, i64::MIN, 7, i64::MIN]
        );
        assert_eq!((metadata.closed(0).last, metadata.closed_end_ms()), (Some(Point { time_ms: 2, value: 1.5 }), 7));
        let value = written(|out| write_series_value(out, &metadata, false));
        let wanted = [
            "02",
            "0000018cc251f400",
            "ffffffffffffffff",
            "03",
            "0000000000000004",
            "01",
            "0000000000000002",
            "3ff8000000000000",
            "8000000000000000",
            "00",
            "0000000000000007",
            "00",
        ];
        assert_eq!(hex(&value), wanted.concat());
        assert_eq!(decode_series(&[2], &value), Ok(metadata));
    }

    #[test]
    fn records_round_trip() {
        let key = written(|out| write_series_key(out, KEY));
        assert_eq!(EntryKey::decode(&key), Some(EntryKey::Series(KEY)));
        assert_eq!(decode_series(&key, &written(|out| write_series_value(out, &metadata(), false))), Ok(metadata()));
        let key = written(|out| write_identity_key(out, KEY, &IDENTITY));
        assert_eq!(EntryKey::decode(&key), Some(EntryKey::Identity(KEY, IDENTITY)));
        assert_eq!(EntryKey::decode(&key[..key.len() - 1]), None);
        let key = [3, 0, 0, 0, 0, 0, 0, 0, 9];
        assert_eq!(decode_log_time(&key, &log_time_value(-5)), Ok(-5));
        assert!(decode_log_time(&key, &[1, 0]).is_err());
        assert!(decode_series(&key, &[1; 27]).is_err());
        let silent = SeriesMetadata { silence_ms: 300, ..metadata() };
        let value = written(|out| write_series_value(out, &silent, false));
        assert_eq!((hex(&value[25..]).as_str(), decode_series(&[2], &value)), ("ac02", Ok(silent)));
        let leaping = SeriesMetadata { leap_ms: 7, ..metadata() };
        let value = written(|out| write_series_value(out, &leaping, false));
        assert_eq!((hex(&value[25..]).as_str(), decode_series(&[2], &value)), ("000000000000000007", Ok(leaping)));
        assert!(decode_series(&[2], &value[..26]).is_err());
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn bytes_of_any_kind_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..60), kind in 2..5u8) {
            let _ = decode_series(&[2], &bytes);
            let _ = decode_log_time(&[3], &bytes);
            bytes.insert(0, kind);
            let _ = EntryKey::decode(&bytes);
        }
    }
}
