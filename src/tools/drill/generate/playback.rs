//! Replays the records of sample files.

use std::io::{self, BufRead, Seek};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hotspare_advice::infer::SampleRecord;
use hotspare_config::Config;
use hotspare_readings::{Probe, TimeFallback};
use hotspare_windows::settings::{Format, InputSection, Settings};

use super::locate::locate;
use super::playback_time::FileTime;
use super::{Envelope, Kind, Record, Source};
use hotspare_advice::sample_file::{self, Entry, FileError, SampleFile, Target};

#[derive(Debug, thiserror::Error)]
pub enum PlaybackError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{} holds no reading with a time. Pass --config, and check the file with hotspare try --explain", path.display())]
    Empty { path: PathBuf },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    /// A multiple of the original speed.
    Speed(f64),
    /// Records per second.
    Rate(f64),
}

/// The settings by which a playback finds the device and the time of a record.
#[derive(Clone, Debug)]
pub struct Mapping {
    input: InputSection,
    settings: Arc<Settings>,
}

impl Default for Mapping {
    fn default() -> Self {
        let settings =
            hotspare_config::parse_settings("input = { topic = 't', time.zone = 'UTC' }").expect("valid settings");
        Self { input: InputSection::default(), settings: Arc::new(settings) }
    }
}

impl Mapping {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self { input: config.input.clone(), settings: Arc::clone(config.settings()) }
    }

    /// Whether event times may come from Kafka timestamps, which a playback must then keep.
    fn uses_timestamps(&self) -> bool {
        let time = &self.input.time;
        time.from == "record"
            || [time.on_absent, time.on_implausible].contains(&TimeFallback::RecordTime)
            || matches!(self.input.format, Format::Senml | Format::Influx)
    }
}

#[derive(Clone, Debug)]
struct Reading {
    value: Vec<u8>,
    envelope: Envelope,
    name: String,
    /// Where a JSON value has its device and its time.
    device: Option<Range<usize>>,
    time: Option<(Range<usize>, FileTime)>,
    at_ms: i64,
}

impl Reading {
    fn of(record: SampleRecord, name: String, at_ms: i64, input: &InputSection) -> Self {
        let SampleRecord { timestamp_ms, key, headers, value } = record;
        let envelope = Envelope { key, timestamp_ms: Some(timestamp_ms), headers, is_null: value.is_none() };
        let value = value.unwrap_or_default();
        let text = str::from_utf8(&value).unwrap_or_default();
        let device = locate(text, input.device.pointer.as_deref().unwrap_or("/device_id"));
        let name = device.clone().and_then(|range| serde_json::from_str(&text[range]).ok()).unwrap_or(name);
        let time = locate(text, input.time.pointer.as_deref().unwrap_or("/ts"));
        let time = time.and_then(|range| Some((range.clone(), FileTime::of(&text[range])?)));
        Self { value, envelope, name, device, time, at_ms }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Readings {
    all: Vec<Reading>,
    /// Sentences about what was assumed, converted or skipped in the files.
    pub notes: Vec<String>,
}

impl Readings {
    /// Loads files. A single file keeps its order; several files are merged by time.
    pub fn load(paths: &[PathBuf], mapping: &Mapping) -> Result<Self, PlaybackError> {
        let mut readings = Self::default();
        for path in paths {
            readings = readings.with_file(sample_file::open(path)?, mapping)?;
        }
        if paths.len() > 1 {
            readings.all.sort_by_key(|reading| reading.at_ms);
        }
        Ok(readings)
    }

    pub fn parse(text: &str, mapping: &Mapping) -> Result<Self, PlaybackError> {
        let file = SampleFile { path: Path::new("readings"), content: io::Cursor::new(text), timestamp_ms: -1 };
        Self::default().with_file(file, mapping)
    }

    fn with_file(
        mut self,
        file: SampleFile<'_, impl BufRead + Seek>,
        mapping: &Mapping,
    ) -> Result<Self, PlaybackError> {
        let (Mapping { input, settings }, path) = (mapping, file.path);
        let (mut probe, mut records) = (Probe::default(), Vec::new());
        let layout = file.read(Some(Target { input, settings }), |entry| {
            if let Entry::Record(_, _, record) = entry {
                let (device, time_ms) = probe.read(settings.input(), &record.at(0));
                records.push((record, device, time_ms));
            }
            Ok::<_, FileError>(())
        })?;
        // Records that only a registry can decode follow their Kafka timestamps.
        if layout.has_metadata && records.iter().all(|(.., time_ms)| time_ms.is_none()) {
            records.iter_mut().for_each(|(record, _, time_ms)| *time_ms = Some(record.timestamp_ms));
        }
        let mut at_ms =
            records.iter().find_map(|it| it.2).ok_or_else(|| PlaybackError::Empty { path: path.to_owned() })?;
        for (record, device, time_ms) in records {
            at_ms = time_ms.unwrap_or(at_ms);
            let name = device.unwrap_or_else(|| path.file_stem().unwrap_or_default().to_string_lossy().into_owned());
            let mut reading = Reading::of(record, name, at_ms, input);
            reading.envelope.timestamp_ms.take_if(|ms| *ms < 0 || !layout.has_metadata || !mapping.uses_timestamps());
            self.all.push(reading);
        }
        self.notes.extend(layout.notes.iter().map(|note| format!("{}: {note}", path.display())));
        Ok(self)
    }

    /// Whether a loop can advance the event times.
    #[must_use]
    pub fn can_shift(&self, mapping: &Mapping) -> bool {
        mapping.input.time.from == "record" || self.all.iter().any(|reading| reading.time.is_some())
    }

    /// Whether copies can get other device names.
    #[must_use]
    pub fn can_rename(&self, mapping: &Mapping) -> bool {
        mapping.input.device.from == "key" || self.all.iter().any(|it| it.device.is_some() || it.time.is_some())
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.all.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The number of distinct devices.
    pub(crate) fn devices(&self) -> usize {
        self.all.iter().map(|reading| &reading.name).collect::<std::collections::BTreeSet<_>>().len()
    }

    /// The time between the earliest and the latest reading.
    #[must_use]
    pub fn span_ms(&self) -> i64 {
        let times = || self.all.iter().map(|reading| reading.at_ms);
        times().max().unwrap_or(0) - times().min().unwrap_or(0)
    }
}

pub struct Playback {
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

impl Playback {
    /// Sends each reading `copies` times. With more than one copy, device names get a numeric suffix. An endless replay
    /// loops over the readings and shifts their times forward in each pass.
    #[must_use]
    pub fn new(readings: Readings, pace: Pace, copies: u32, is_endless: bool) -> Self {
        let begin_ms = readings.all.first().map_or(0, |reading| reading.at_ms);
        let span_ms = readings.span_ms();
        // When the playback loops, leave the average interval between the last reading and the repeated first one.
        let gap_ms = (span_ms / i64::try_from(readings.len().max(1)).unwrap_or(1)).max(1);
        let pass_ms = span_ms + gap_ms;
        Self { readings, pace, copies: copies.max(1), is_endless, begin_ms, pass_ms, position: (0, 0, 0), sent: 0 }
    }

    /// Resumes after the records that an earlier playback has sent.
    pub(crate) fn after(mut self, records: u64) -> Self {
        (0..records).for_each(|_| self.step());
        Self { sent: 0, ..self }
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

impl Source for Playback {
    fn next(&mut self, record: &mut Record) -> bool {
        let (index, copy, pass) = self.position;
        let Some(reading) = self.readings.all.get(index) else { return false };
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
        record.envelope.clone_from(&reading.envelope);
        record.envelope.timestamp_ms = reading.envelope.timestamp_ms.map(|time_ms| time_ms.saturating_add(shift_ms));
        if self.copies > 1 {
            record.envelope.key.iter_mut().for_each(|key| key.extend(format!("-{copy:03}").bytes()));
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
    let time = reading.time.as_ref().filter(|_| shift_ms != 0).map(|(range, time)| (range, time.shifted(shift_ms)));
    let mut replacements: Vec<_> = device.into_iter().chain(time).collect();
    replacements.sort_unstable_by_key(|(range, _)| range.start);
    let text = &reading.value;
    let mut at = 0;
    for (range, new) in replacements {
        out.extend_from_slice(text.get(at..range.start).unwrap_or_default());
        out.extend_from_slice(new.as_bytes());
        at = range.end;
    }
    out.extend_from_slice(text.get(at..).unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARRAY: &str = r#"[{"device_id":"a","ts":1000.5,"v":1}, {"v":2,"ts":1004,"device_id":"b"}]"#;

    fn readings(name: &str, text: &str) -> Result<Readings, PlaybackError> {
        let file = SampleFile { path: Path::new(name), content: io::Cursor::new(text), timestamp_ms: -1 };
        Readings::default().with_file(file, &Mapping::default())
    }

    fn texts(mut playback: Playback, count: usize) -> Vec<(String, String, u64)> {
        let mut record = Record::default();
        let mut all = Vec::new();
        while all.len() < count && playback.next(&mut record) {
            let text = String::from_utf8(record.value.clone()).expect("UTF-8");
            all.push((record.device.clone(), text, record.due.as_millis() as u64));
        }
        all
    }

    #[test]
    fn a_file_is_replayed_byte_for_byte_at_its_own_pace() {
        let playback = Playback::new(readings("x.json", ARRAY).unwrap(), Pace::Speed(2.0), 1, false);
        let wanted =
            [("a", r#"{"device_id":"a","ts":1000.5,"v":1}"#, 0), ("b", r#"{"v":2,"ts":1004,"device_id":"b"}"#, 1750)];
        assert_eq!(texts(playback, 9), wanted.map(|(device, text, due)| (device.to_owned(), text.to_owned(), due)));
    }

    #[test]
    fn in_a_loop_event_time_goes_on_and_copies_have_names_of_their_own() {
        let playback = Playback::new(readings("x.json", ARRAY).unwrap(), Pace::Rate(10.0), 2, true);
        let all = texts(playback, 6);
        assert_eq!(all[1], ("a-001".to_owned(), r#"{"device_id":"a-001","ts":1000.5,"v":1}"#.to_owned(), 100));
        // One loop over the readings takes 3.5 s, and the gap between loops is 1.75 s.
        assert_eq!(all[4].1, r#"{"device_id":"a-000","ts":1005.75,"v":1}"#);
        assert_eq!(all[4].2, 400);
    }

    #[test]
    fn lines_of_json_and_csv_are_read() {
        let lines = readings("x.jsonl", "{\"device_id\":7,\"ts\":1}\n\n{\"ts\":\"2020-01-01T00:00:00Z\"}\n").unwrap();
        assert_eq!((lines.all[0].name.as_str(), lines.all[1].name.as_str()), ("7", "x"));
        let csv =
            readings("speed_6005.csv", "timestamp,value\n2015-08-31 18:22:00,90\n2015-08-31 18:32:00,80.5\n").unwrap();
        let all = texts(Playback::new(csv, Pace::Speed(600.0), 1, false), 9);
        assert_eq!(all[1].1, r#"{"device_id":"speed_6005","ts":1441045920000,"value":80.5}"#);
        assert_eq!((all[1].0.as_str(), all[1].2), ("speed_6005", 1000));
    }

    #[test]
    fn an_envelope_is_replayed_as_its_record() {
        let file = r#"{"partition":0,"offset":0,"ts":5,"key":"k","headers":["h","1"],"payload":"{\"ts\":1}"}
            {"partition":0,"offset":1,"ts":6,"value_base64":"AP8="}"#;
        let mut playback = Playback::new(readings("x.jsonl", file).unwrap(), Pace::Speed(1.0), 1, false);
        let (mut record, headers) = (Record::default(), vec![("h".to_owned(), Some(b"1".to_vec()))]);
        assert!(playback.next(&mut record) && record.value == br#"{"ts":1}"#);
        assert_eq!(record.envelope, Envelope { key: Some(b"k".to_vec()), headers, ..Envelope::default() });
        assert!(playback.next(&mut record) && record.value == [0, 0xff]);
    }

    #[test]
    fn a_file_without_times_is_refused() {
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
