//! Replays readings from a JSON array, JSON Lines, or CSV with the columns time and value.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hotspare_types::text_file;
use hotspare_windows::settings::InputSection;
use serde_json::value::RawValue;

use super::locate::locate;
use super::replay_time::FileTime;
use super::shape::Shape;
use super::{Kind, Record, Source};

#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} record {number}: {what}", path.display())]
    InvalidRecord {
        path: PathBuf,
        /// The position of the record in the file, starting at 1.
        number: usize,
        what: &'static str,
    },
    #[error("{} holds no readings; it must be a JSON array, one JSON object a line, or CSV (time,value)", path.display())]
    Empty { path: PathBuf },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    /// A multiple of the original speed.
    Speed(f64),
    /// Records per second.
    Rate(f64),
}

/// The JSON pointers to device and time in a replayed file, and the template for CSV rows.
#[derive(Clone, Debug, Default)]
pub struct Mapping {
    device: Option<String>,
    time: Option<String>,
    shape: Shape,
}

impl Mapping {
    #[must_use]
    pub fn of(input: &InputSection, shape: Shape) -> Self {
        Self { device: input.device.pointer.clone(), time: input.time.pointer.clone(), shape }
    }

    fn device(&self) -> &str {
        self.device.as_deref().unwrap_or("/device_id")
    }

    fn time(&self) -> &str {
        self.time.as_deref().unwrap_or("/ts")
    }
}

#[derive(Clone, Debug)]
struct Reading {
    text: String,
    device: Option<Range<usize>>,
    name: String,
    time: Range<usize>,
    at: FileTime,
    at_ms: i64,
}

#[derive(Clone, Debug, Default)]
pub struct Readings(Vec<Reading>);

impl Readings {
    /// Loads files. A single file keeps its order; several files are merged by time.
    pub fn load(paths: &[PathBuf], mapping: &Mapping) -> Result<Self, ReplayError> {
        let mut all = Vec::new();
        for path in paths {
            let text = text_file::read(path).map_err(|source| ReplayError::Read { path: path.clone(), source })?;
            let readings = parse(path, &text, mapping)?;
            if readings.is_empty() {
                return Err(ReplayError::Empty { path: path.clone() });
            }
            all.extend(readings);
        }
        if paths.len() > 1 {
            all.sort_by_key(|reading: &Reading| reading.at_ms);
        }
        Ok(Self(all))
    }

    pub fn parse(text: &str, mapping: &Mapping) -> Result<Self, ReplayError> {
        parse(Path::new("readings"), text, mapping).map(Self)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of distinct devices.
    pub(crate) fn devices(&self) -> usize {
        self.0.iter().map(|reading| &reading.name).collect::<std::collections::BTreeSet<_>>().len()
    }

    /// The time between the earliest and the latest reading.
    #[must_use]
    pub fn span_ms(&self) -> i64 {
        let times = || self.0.iter().map(|reading| reading.at_ms);
        times().max().unwrap_or(0) - times().min().unwrap_or(0)
    }
}

pub struct Replay {
    readings: Readings,
    pace: Pace,
    copies: u32,
    is_endless: bool,
    begin_ms: i64,
    pass_ms: i64,
    /// What to send next: the index of the reading, the index of the device copy, and the number of completed loops over the
    /// readings.
    position: (usize, u32, i64),
    sent: u64,
}

impl Replay {
    /// Sends each reading `copies` times. With more than one copy, device names get a numeric suffix. An endless replay
    /// loops over the readings and shifts their times forward in each pass.
    #[must_use]
    pub fn new(readings: Readings, pace: Pace, copies: u32, is_endless: bool) -> Self {
        let begin_ms = readings.0.iter().map(|reading| reading.at_ms).min().unwrap_or(0);
        let span_ms = readings.span_ms();
        // When the replay loops, leave the average interval between the last reading and the repeated first one.
        let gap_ms = (span_ms / i64::try_from(readings.len().max(1)).unwrap_or(1)).max(1);
        let pass_ms = span_ms + gap_ms;
        Self { readings, pace, copies: copies.max(1), is_endless, begin_ms, pass_ms, position: (0, 0, 0), sent: 0 }
    }

    fn step(&mut self) {
        let (reading, copy, pass) = self.position;
        self.position = if copy + 1 < self.copies {
            (reading, copy + 1, pass)
        } else if reading + 1 < self.readings.len() || !self.is_endless {
            (reading + 1, 0, pass)
        } else {
            (0, 0, pass + 1)
        };
        self.sent += 1;
    }
}

impl Source for Replay {
    fn next(&mut self, record: &mut Record) -> bool {
        let (index, copy, pass) = self.position;
        let Some(reading) = self.readings.0.get(index) else { return false };
        let shift_ms = self.pass_ms.saturating_mul(pass);
        record.due = match self.pace {
            Pace::Rate(rate) => Duration::from_secs_f64(self.sent as f64 / rate.max(1e-6)),
            Pace::Speed(speed) => {
                let after_ms = (reading.at_ms - self.begin_ms).saturating_add(shift_ms).max(0);
                Duration::from_secs_f64(after_ms as f64 / 1000.0 / speed.max(1e-6))
            }
        };
        record.kind = Kind::Good;
        record.device.clone_from(&reading.name);
        if self.copies > 1 {
            record.device.push_str(&format!("-{copy:03}"));
        }
        write(reading, (self.copies > 1).then_some(record.device.as_str()), shift_ms, &mut record.value);
        self.step();
        true
    }
}

/// Writes the reading with a replaced device name and a shifted time.
fn write(reading: &Reading, device: Option<&str>, shift_ms: i64, out: &mut Vec<u8>) {
    out.clear();
    let device = match (device, &reading.device) {
        (Some(device), Some(range)) => Some((range, serde_json::Value::from(device).to_string())),
        _ => None,
    };
    let time = (shift_ms != 0).then(|| (&reading.time, reading.at.shifted(shift_ms)));
    let mut replacements: Vec<_> = device.into_iter().chain(time).collect();
    replacements.sort_unstable_by_key(|(range, _)| range.start);
    let text = reading.text.as_bytes();
    let mut at = 0;
    for (range, new) in replacements {
        out.extend_from_slice(text.get(at..range.start).unwrap_or_default());
        out.extend_from_slice(new.as_bytes());
        at = range.end;
    }
    out.extend_from_slice(text.get(at..).unwrap_or_default());
}

fn parse(path: &Path, text: &str, mapping: &Mapping) -> Result<Vec<Reading>, ReplayError> {
    let stem = path.file_stem().map_or_else(String::new, |stem| stem.to_string_lossy().into_owned());
    let broken = |number, what| ReplayError::InvalidRecord { path: path.to_owned(), number, what };
    let begin = text.trim_start_matches('\u{feff}').trim_start();
    let of = |(number, record): (usize, &str)| {
        reading(record, &stem, mapping).ok_or_else(|| broken(number, "the timestamp is missing or invalid"))
    };
    if begin.starts_with('[') {
        let array: Vec<&RawValue> =
            serde_json::from_str(begin).map_err(|_| broken(1, "the file is not a JSON array"))?;
        return (1..).zip(array.into_iter().map(RawValue::get)).map(of).collect();
    }
    let lines = || (1..).zip(begin.lines()).filter(|(_, line)| !line.trim().is_empty());
    if begin.starts_with('{') {
        return lines().map(of).collect();
    }
    let csv = |(number, line)| {
        let what = "expected time,value";
        csv_line(line, &stem, mapping).ok_or_else(|| broken(number, what))
    };
    // The first line names the columns.
    lines().skip(1).map(csv).collect()
}

fn reading(text: &str, stem: &str, mapping: &Mapping) -> Option<Reading> {
    let text = text.trim();
    let device = locate(text, mapping.device());
    let name = match &device {
        None => stem.to_owned(),
        Some(range) => {
            let json = text.get(range.clone())?;
            serde_json::from_str(json).unwrap_or_else(|_| json.to_owned())
        }
    };
    let time = locate(text, mapping.time())?;
    let at = FileTime::of(text.get(time.clone())?)?;
    let at_ms = at.ms();
    Some(Reading { text: text.to_owned(), device, name, time, at, at_ms })
}

fn csv_line(line: &str, stem: &str, mapping: &Mapping) -> Option<Reading> {
    let (time, value) = line.trim_end().split_once(',')?;
    let at = FileTime::of(&serde_json::Value::from(time).to_string())?;
    let value: f64 = value.parse().ok()?;
    let device = serde_json::Value::from(mapping.shape.device(stem)).to_string();
    let mut out = Vec::new();
    mapping.shape.write(&mut out, &device, &mapping.shape.time(at.ms()), |_, out| {
        out.extend_from_slice(value.to_string().as_bytes());
    });
    reading(std::str::from_utf8(&out).ok()?, stem, mapping)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARRAY: &str = r#"[{"device_id":"a","ts":1000.5,"v":1}, {"v":2,"ts":1004,"device_id":"b"}]"#;

    fn readings(name: &str, text: &str) -> Result<Readings, ReplayError> {
        parse(Path::new(name), text, &Mapping::default()).map(Readings)
    }

    fn texts(mut replay: Replay, count: usize) -> Vec<(String, String, u64)> {
        let mut record = Record::default();
        let mut all = Vec::new();
        while all.len() < count && replay.next(&mut record) {
            let text = String::from_utf8(record.value.clone()).expect("UTF-8");
            all.push((record.device.clone(), text, record.due.as_millis() as u64));
        }
        all
    }

    #[test]
    fn a_file_is_replayed_byte_for_byte_at_its_own_pace() {
        let replay = Replay::new(readings("x.json", ARRAY).unwrap(), Pace::Speed(2.0), 1, false);
        let wanted =
            [("a", r#"{"device_id":"a","ts":1000.5,"v":1}"#, 0), ("b", r#"{"v":2,"ts":1004,"device_id":"b"}"#, 1750)];
        assert_eq!(texts(replay, 9), wanted.map(|(device, text, due)| (device.to_owned(), text.to_owned(), due)));
    }

    #[test]
    fn in_a_loop_event_time_goes_on_and_copies_have_names_of_their_own() {
        let replay = Replay::new(readings("x.json", ARRAY).unwrap(), Pace::Rate(10.0), 2, true);
        let all = texts(replay, 6);
        assert_eq!(all[1], ("a-001".to_owned(), r#"{"device_id":"a-001","ts":1000.5,"v":1}"#.to_owned(), 100));
        // One loop over the readings takes 3.5 s, and the gap between loops is 1.75 s.
        assert_eq!(all[4].1, r#"{"device_id":"a-000","ts":1005.75,"v":1}"#);
        assert_eq!(all[4].2, 400);
    }

    #[test]
    fn lines_of_json_and_csv_are_read() {
        let lines = readings("x.jsonl", "{\"device_id\":7,\"ts\":1}\n\n{\"ts\":\"2020-01-01T00:00:00Z\"}\n").unwrap();
        assert_eq!((lines.0[0].name.as_str(), lines.0[1].name.as_str()), ("7", "x"));
        let csv =
            readings("speed_6005.csv", "timestamp,value\n2015-08-31 18:22:00,90\n2015-08-31 18:32:00,80.5\n").unwrap();
        let all = texts(Replay::new(csv, Pace::Speed(600.0), 1, false), 9);
        assert_eq!(all[1].1, r#"{"device_id":"speed_6005","ts":1441045920000,"value":80.5}"#);
        assert_eq!((all[1].0.as_str(), all[1].2), ("speed_6005", 1000));
    }

    #[test]
    fn a_broken_record_is_named() {
        let error = readings("x.jsonl", "{\"ts\":1}\n{\"ts\":null}\n").unwrap_err();
        assert_eq!(error.to_string(), "x.jsonl record 2: the timestamp is missing or invalid");
        assert!(readings("x.csv", "time,value\nnow,1\n").is_err());
        assert!(readings("x.json", "[{]").is_err());
    }

    #[test]
    fn the_real_readings_that_are_shipped_can_be_replayed() {
        let path = hotspare_types::testing::repository_root().join("tests/data/iot-telemetry/raw_data_large.json");
        let readings = Readings::load(&[path], &Mapping::default()).unwrap();
        assert_eq!(readings.len(), 9995);
        assert!(readings.span_ms() > 3_600_000);
    }
}
