//! The records of what is not a window: series, log-time facts and identities.

use hotspare_types::Offset;
use hotspare_types::bytes::{Reader, write_bytes, write_varint};

use super::{ChangelogError, VERSION, WITH_EXTRA, kind, versioned};
use crate::formats::Identity;
use crate::window::Point;

/// Which series an entry is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesKey<'a> {
    pub(crate) device: &'a str,
    pub(crate) metric: &'a str,
}

/// What a series knows beyond its windows. Times are milliseconds since 1970, or the smallest i64 for never.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Life {
    /// Largest time among its counted readings.
    pub(crate) watermark_ms: i64,
    /// Log time at which its newest reading was counted.
    pub(crate) active_ms: i64,
    /// Of the first definition of windows.
    past: Past,
    /// Of the others, up to the last that has any.
    others: Vec<Past>,
}

/// What is known of the closed windows of a definition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Past {
    /// Largest end of the windows that gave final outputs.
    pub(crate) closed_end_ms: i64,
    /// Their latest reading, where there are aggregates in order of time.
    pub(crate) last: Option<Point>,
}

impl Default for Life {
    fn default() -> Self {
        Self::NEVER
    }
}

impl Past {
    const NEVER: Past = Past { closed_end_ms: i64::MIN, last: None };
}

impl Life {
    /// Before the first reading.
    pub(crate) const NEVER: Life =
        Life { watermark_ms: i64::MIN, active_ms: i64::MIN, past: Past::NEVER, others: Vec::new() };

    /// What is known of a definition's closed windows.
    #[inline]
    pub(crate) fn past(&self, definition: u8) -> Past {
        match definition {
            0 => self.past,
            _ => self.others.get(usize::from(definition) - 1).copied().unwrap_or(Past::NEVER),
        }
    }

    /// Windows of the definition with ends up to this one gave their final outputs. `last`: their latest reading, if it is needed.
    pub(crate) fn close(&mut self, definition: u8, end_ms: i64, last: Option<Point>) {
        let past = match usize::from(definition).checked_sub(1) {
            None => &mut self.past,
            Some(place) => {
                if self.others.len() <= place {
                    self.others.resize(place + 1, Past::NEVER);
                }
                &mut self.others[place]
            }
        };
        past.closed_end_ms = past.closed_end_ms.max(end_ms);
        if let Some(last) = last.filter(|last| past.last.is_none_or(|known| known.time_ms <= last.time_ms)) {
            past.last = Some(last);
        }
    }

    /// Largest end of all windows that gave final outputs.
    pub(crate) fn closed_end_ms(&self) -> i64 {
        self.others.iter().fold(self.past.closed_end_ms, |end_ms, past| end_ms.max(past.closed_end_ms))
    }
}

pub(super) fn write_series_key(out: &mut Vec<u8>, key: SeriesKey<'_>) {
    out.push(kind::SERIES);
    write_names(out, key);
}

/// Writes the value: version, watermark, closed end, active time. With several definitions or readings of closed windows it is
/// version 2: watermark, active time, how many definitions, and for each the closed end and perhaps time and value of the latest reading.
pub(crate) fn write_series_value(out: &mut Vec<u8>, life: &Life) {
    let times = |out: &mut Vec<u8>, times_ms: &[i64]| {
        times_ms.iter().for_each(|time_ms| out.extend_from_slice(&time_ms.to_be_bytes()));
    };
    if life.others.is_empty() && life.past.last.is_none() {
        out.push(VERSION);
        return times(out, &[life.watermark_ms, life.past.closed_end_ms, life.active_ms]);
    }
    out.push(WITH_EXTRA);
    times(out, &[life.watermark_ms, life.active_ms]);
    write_varint(out, 1 + life.others.len() as u64);
    for past in std::iter::once(&life.past).chain(&life.others) {
        times(out, &[past.closed_end_ms]);
        out.push(u8::from(past.last.is_some()));
        if let Some(Point { time_ms, value }) = past.last {
            times(out, &[time_ms]);
            out.extend_from_slice(&value.to_bits().to_be_bytes());
        }
    }
}

/// Writes the key of a log-time fact: it stands before the input record of this offset.
pub(super) fn write_fact_key(out: &mut Vec<u8>, before: Offset) {
    out.push(kind::LOG_TIME);
    out.extend_from_slice(&before.0.to_be_bytes());
}

/// The value of a fact or an identity: version and a log time in milliseconds since 1970.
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
    let device = std::str::from_utf8(reader.bytes()?).ok()?;
    let metric = std::str::from_utf8(reader.bytes()?).ok()?;
    Some(SeriesKey { device, metric })
}

/// Reads what follows the kind in the key of a series.
pub(super) fn read_series_key(rest: &[u8]) -> Option<SeriesKey<'_>> {
    let mut reader = Reader::new(rest);
    let key = read_names(&mut reader)?;
    if reader.is_at_end() { Some(key) } else { None }
}

/// Reads what follows the kind in the key of an identity.
pub(super) fn read_identity_key(rest: &[u8]) -> Option<(SeriesKey<'_>, Identity)> {
    let mut reader = Reader::new(rest);
    let key = read_names(&mut reader)?;
    let identity = Identity(reader.array()?);
    if reader.is_at_end() { Some((key, identity)) } else { None }
}

/// Reads what follows the kind in the key of a fact.
pub(super) fn read_fact_key(rest: &[u8]) -> Option<Offset> {
    let offset = i64::from_be_bytes(rest.try_into().ok()?);
    if offset >= 0 { Some(Offset(offset)) } else { None }
}

/// Reads the value of a series' record.
pub(crate) fn decode_series(key: &[u8], value: &[u8]) -> Result<Life, ChangelogError> {
    versioned(key, value)?;
    read_series_value(value).ok_or_else(|| ChangelogError::corrupt(key, Some(value), "it is no record of a series"))
}

/// The same of one whose version is known.
pub(crate) fn read_series_value(value: &[u8]) -> Option<Life> {
    let mut reader = Reader::new(value.get(1..)?);
    let life = match value.first() {
        Some(&VERSION) => {
            let (watermark_ms, closed_end_ms, active_ms) = (reader.i64()?, reader.i64()?, reader.i64()?);
            Life { watermark_ms, active_ms, past: Past { closed_end_ms, last: None }, others: Vec::new() }
        }
        _ => read_definitions(&mut reader)?,
    };
    if reader.is_at_end() { Some(life) } else { None }
}

fn read_definitions(reader: &mut Reader<'_>) -> Option<Life> {
    let (watermark_ms, active_ms) = (reader.i64()?, reader.i64()?);
    let count = reader.varint().filter(|count| (1..=256).contains(count))?;
    let mut past = || {
        let closed_end_ms = reader.i64()?;
        let last = match reader.byte()? {
            0 => None,
            1 => Some(Point { time_ms: reader.i64()?, value: reader.double()? }),
            _ => return None,
        };
        Some(Past { closed_end_ms, last })
    };
    let first = past()?;
    let others: Vec<_> = (1..count).map(|_| past()).collect::<Option<_>>()?;
    let is_shortest = others.last().map_or(first.last.is_some(), |last| *last != Past::NEVER);
    is_shortest.then_some(Life { watermark_ms, active_ms, past: first, others })
}

/// Reads the value of a fact or an identity.
pub(crate) fn decode_log_time(key: &[u8], value: &[u8]) -> Result<i64, ChangelogError> {
    let mut reader = Reader::new(versioned(key, value)?);
    let time_ms = reader.i64();
    time_ms.filter(|_| reader.is_at_end()).ok_or_else(|| ChangelogError::corrupt(key, Some(value), "it is no log time"))
}

#[cfg(test)]
mod tests {
    use hotspare_types::Offset;
    use proptest::prelude::*;

    use super::{
        Life, SeriesKey, decode_log_time, decode_series, log_time_value, write_fact_key, write_identity_key,
        write_series_key, write_series_value,
    };
    use crate::changelog::Entry;
    use crate::formats::Identity;
    use crate::window::Point;

    const KEY: SeriesKey<'static> = SeriesKey { device: "é1", metric: "temp" };
    fn life() -> Life {
        Life { watermark_ms: 1_704_067_200_000, active_ms: -1, ..Life::NEVER }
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
        assert_eq!(hex(&written(|out| write_series_value(out, &life()))), value);
        assert_eq!(hex(&written(|out| write_fact_key(out, Offset(258)))), "030000000000000102");
        assert_eq!(hex(&log_time_value(258)), "010000000000000102");
        let identity = ["04", "03c3a931", "0474656d70", &"07".repeat(16)].concat();
        assert_eq!(hex(&written(|out| write_identity_key(out, KEY, &IDENTITY))), identity);
    }

    #[test]
    fn each_definition_has_a_past_of_its_own() {
        let mut life = life();
        life.close(2, 7, None);
        life.close(2, 5, None);
        life.close(0, 3, Some(Point { time_ms: 2, value: 1.5 }));
        life.close(0, 4, Some(Point { time_ms: 1, value: 9.0 }));
        assert_eq!([0, 1, 2, 3].map(|definition| life.past(definition).closed_end_ms), [4, i64::MIN, 7, i64::MIN]);
        assert_eq!((life.past(0).last, life.closed_end_ms()), (Some(Point { time_ms: 2, value: 1.5 }), 7));
        let value = written(|out| write_series_value(out, &life));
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
        assert_eq!(decode_series(&[2], &value), Ok(life));
    }

    #[test]
    fn records_come_back_as_they_were() {
        let key = written(|out| write_series_key(out, KEY));
        assert_eq!(Entry::of_key(&key), Some(Entry::Series(KEY)));
        assert_eq!(decode_series(&key, &written(|out| write_series_value(out, &life()))), Ok(life()));
        let key = written(|out| write_identity_key(out, KEY, &IDENTITY));
        assert_eq!(Entry::of_key(&key), Some(Entry::Identity(KEY, IDENTITY)));
        assert_eq!(Entry::of_key(&key[..key.len() - 1]), None);
        let key = written(|out| write_fact_key(out, Offset(9)));
        assert_eq!(Entry::of_key(&key), Some(Entry::LogTime(Offset(9))));
        assert_eq!(Entry::of_key(&written(|out| write_fact_key(out, Offset(-1)))), None);
        assert_eq!(decode_log_time(&key, &log_time_value(-5)), Ok(-5));
        assert!(decode_log_time(&key, &[1, 0]).is_err());
        assert!(decode_series(&key, &[1; 26]).is_err());
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn bytes_of_any_kind_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..60), kind in 2..5u8) {
            let _ = decode_series(&[2], &bytes);
            let _ = decode_log_time(&[3], &bytes);
            bytes.insert(0, kind);
            let _ = Entry::of_key(&bytes);
        }
    }
}
