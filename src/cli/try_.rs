//! `hotspare try`: runs a file of records through the pure rooms and shows what comes out.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Seek as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use hotspare_types::{Epoch, Offset, PartitionId, WallTime, text_file};
use hotspare_windows::changelog::Counters;
use hotspare_windows::formats::InputRecord;
use hotspare_windows::payload_file;
use hotspare_windows::payload_file::first_line;
use hotspare_windows::record_file::{Line, has_records};
use hotspare_windows::settings::{OutputFormat, Semantics, SemanticsError};
use hotspare_windows::store::Store;
use hotspare_windows::window::is_final;
use hotspare_windows::window::text::{as_string, write_string};

use crate::spool::Spool;

/// So many records make a batch, as a transaction would: it keeps the undo log short.
const BATCH_RECORDS_MAX: u64 = 1000;
/// So many bytes do too, for a batch holds its dead letters.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Why a run cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum TryError {
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// The configuration is refused.
    #[error("{} is refused:{}", path.display(), list(errors))]
    Config {
        /// The file.
        path: PathBuf,
        /// All that is wrong.
        errors: Vec<SemanticsError>,
    },
    /// A line is neither a record nor a log-time fact, or its settings cannot be followed.
    #[error("{} line {line}: {message}", path.display())]
    Line {
        /// The file of records.
        path: PathBuf,
        /// The line's number, from 1.
        line: u64,
        /// What is wrong with it.
        message: String,
    },
    /// The result cannot be written.
    #[error("cannot write the result: {0}")]
    Write(#[from] io::Error),
}

fn read_error(path: &Path) -> impl Fn(io::Error) -> TryError {
    let path = path.to_path_buf();
    move |source| TryError::Read { path: path.clone(), source }
}

fn list(errors: &[SemanticsError]) -> String {
    errors.iter().map(|error| format!("\n  {error}")).collect()
}

/// Runs the records of a file (one JSON object a line: `partition`, `offset`, `timestamp`, `key` or `key_base64`,
/// `value` or `value_base64`, perhaps `headers`; or plain payloads) and writes outputs, dead letters, counters and open
/// windows as JSON lines, partition by partition. Of the configuration only `[input]`, `[window]` and `[output]` are looked
/// at. With `emit = "changes"` only the final outputs are shown: the others depend on commits, which a file does not have.
///
/// Gives a note for people if the file has plain payloads.
///
/// # Errors
/// [`TryError`]; nothing is written unless the whole file was read.
pub fn run(config: &Path, records: &Path, out: &mut impl Write) -> Result<Option<String>, TryError> {
    let mut run = Run::new(config)?;
    run.results = Some(Spool::default());
    let note = run.read(records, |store, record| {
        store.apply(record);
        Ok(())
    })?;
    run.finish(out)?;
    Ok(note)
}

/// Runs the records of a file as [`run`] does, and writes, in the order of the file, one line for each candidate for a
/// reading: `pPARTITION oOFFSET body N: ` (without `body N` for the record as a whole), what was read and where it
/// stood, and at the end the outcome and why, all parted by `; `. Texts of the data are JSON strings, cut after 120
/// characters.
///
/// # Errors
/// [`TryError`]; the lines before that error are written.
pub fn explain(config: &Path, records: &Path, out: &mut impl Write) -> Result<Option<String>, TryError> {
    let mut run = Run::new(config)?;
    run.read(records, |store, record| {
        let (id, offset) = (store.partition(), record.offset);
        let mut written = Ok(());
        store.apply_explained(record, |body, text| {
            let body = body.map_or(String::new(), |body| format!(" body {body}"));
            if written.is_ok() {
                written = writeln!(out, "p{id} o{offset}{body}: {text}");
            }
        });
        written
    })
}

struct Run {
    semantics: Arc<Semantics>,
    partitions: BTreeMap<PartitionId, Partition>,
    /// What is shown at the end, in this order; none if nothing of it is shown.
    results: Option<Spool<(Kind, PartitionId)>>,
}

struct Partition {
    store: Store,
    next_offset: Offset,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Output,
    DeadLetter,
}

impl Run {
    fn new(config: &Path) -> Result<Self, TryError> {
        let text = text_file::read(config).map_err(read_error(config))?;
        let semantics =
            Semantics::from_toml(&text).map_err(|errors| TryError::Config { path: config.to_path_buf(), errors })?;
        Ok(Self { semantics: Arc::new(semantics), partitions: BTreeMap::new(), results: None })
    }

    /// Calls the function with each record of the file and the store of its partition.
    fn read(
        &mut self,
        path: &Path,
        mut apply: impl FnMut(&mut Store, &InputRecord<'_>) -> io::Result<()>,
    ) -> Result<Option<String>, TryError> {
        let mut file = text_file::open(path).map_err(read_error(path))?;
        let begin = file.stream_position().map_err(read_error(path))?;
        let first = first_line(&mut file).map_err(read_error(path))?;
        file.seek(io::SeekFrom::Start(begin)).map_err(read_error(path))?;
        // kcat prints the bytes of headers as they are, and those of Azure are no text.
        if !has_records(String::from_utf8_lossy(&first).as_bytes()) {
            return self.read_payloads(path, &mut file, apply).map(Some);
        }
        for (line, text) in (1..).zip(file.split(b'\n')) {
            let text = text.map_err(read_error(path))?;
            let bad = |message| TryError::Line { path: path.to_path_buf(), line, message };
            match Line::parse(String::from_utf8_lossy(&text).as_bytes()).map_err(bad)? {
                Line::Blank => {}
                Line::LogTime(id, log_time_ms) => {
                    let partition = self.partition(id);
                    partition.store.log_time_fact(partition.next_offset, log_time_ms, usize::MAX);
                }
                Line::Settings(id, text) => self.change(id, &text)?.map_err(bad)?,
                Line::Record(id, record) => self.take(id, &record.borrowed(), &mut apply)?,
            }
        }
        Ok(None)
    }

    /// The same with what devices send and nothing around it: the records have the time of the file.
    fn read_payloads(
        &mut self,
        path: &Path,
        file: &mut BufReader<File>,
        mut apply: impl FnMut(&mut Store, &InputRecord<'_>) -> io::Result<()>,
    ) -> Result<String, TryError> {
        let modified = fs::metadata(path).and_then(|metadata| metadata.modified()).map_err(read_error(path))?;
        let since = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        let timestamp_ms = i64::try_from(since.as_millis()).unwrap_or(i64::MAX);
        let takes_arrays = self.semantics.takes_arrays();
        let mut offset = Offset(0);
        let how = payload_file::read(
            file,
            |_| takes_arrays,
            |payload| {
                let record = InputRecord { offset, timestamp_ms, key: None, value: Some(payload), headers: Vec::new() };
                offset.0 += 1;
                self.take(PartitionId(0), &record, &mut apply)
            },
        );
        let how = how.map_err(read_error(path))??;
        Ok(format!(
            "{} was read as {how}. Each record has the time of the file, {}, and no key",
            path.display(),
            WallTime(timestamp_ms)
        ))
    }

    fn partition(&mut self, id: PartitionId) -> &mut Partition {
        self.partitions
            .entry(id)
            .or_insert_with(|| Partition { store: Store::new(Arc::clone(&self.semantics), id), next_offset: Offset(0) })
    }

    /// Has a partition go on by other settings; the inner error says why it cannot.
    fn change(&mut self, id: PartitionId, text: &str) -> io::Result<Result<(), String>> {
        let wanted = match Semantics::from_toml(text) {
            Ok(wanted) => wanted,
            Err(errors) => return Ok(Err(format!("these settings are refused:{}", list(&errors)))),
        };
        self.partition(id);
        self.commit(id)?;
        let Partition { store, next_offset } = self.partition(id);
        let next = store.changed_rules(&wanted, *next_offset).map_err(|refusal| refusal.to_string());
        Ok(next.map(|next| drop(store.go_on_by(next))))
    }

    fn take(
        &mut self,
        id: PartitionId,
        record: &InputRecord<'_>,
        apply: &mut impl FnMut(&mut Store, &InputRecord<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let partition = self.partition(id);
        apply(&mut partition.store, record)?;
        partition.next_offset = Offset(record.offset.0.saturating_add(1));
        let pending = partition.store.pending();
        if pending.records >= BATCH_RECORDS_MAX || pending.bytes >= BATCH_BYTES_MAX {
            self.commit(id)?;
        }
        Ok(())
    }

    fn commit(&mut self, id: PartitionId) -> io::Result<()> {
        let Partition { store, next_offset } = self.partition(id);
        let batch = store.batch(Epoch(0), *next_offset);
        store.committed();
        let Some(results) = &mut self.results else { return Ok(()) };
        let format = self.semantics.output().format;
        let (mut outputs, mut dead_letters) = (Vec::new(), Vec::new());
        for output in batch.outputs().filter(|output| is_final(format, output.value) == Some(true)) {
            write_window(&mut outputs, "output", &self.semantics, output.value)?;
        }
        for letter in &batch.dead_letters {
            let (offset, reasons, readings) = (letter.offset, &letter.reasons, &letter.readings);
            writeln!(
                dead_letters,
                "{{\"dead_letter\":{{\"partition\":{id},\"offset\":{offset},\"reasons\":\"{reasons}\",\"readings\":{readings}}}}}"
            )?;
        }
        results.append((Kind::Output, id), &outputs)?;
        results.append((Kind::DeadLetter, id), &dead_letters)
    }

    fn finish(mut self, out: &mut impl Write) -> io::Result<()> {
        for id in self.partitions.keys().copied().collect::<Vec<_>>() {
            self.commit(id)?;
        }
        self.results.unwrap_or_default().write_to(out)?;
        let counters: Vec<_> = self.partitions.values().map(|partition| partition.store.counters()).collect();
        writeln!(out, "{{\"counters\":{}}}", counters_text(&counters))?;
        for window in self.partitions.values().flat_map(|partition| partition.store.open_windows()) {
            write_window(out, "open", &self.semantics, window.as_bytes())?;
        }
        Ok(())
    }
}

/// A line with a window, which in line protocol is a text.
fn write_window(out: &mut impl Write, name: &str, semantics: &Semantics, window: &[u8]) -> io::Result<()> {
    write!(out, "{{\"{name}\":")?;
    match semantics.output().format {
        OutputFormat::Influx => {
            out.write_all(as_string(|text| write_string(text, &String::from_utf8_lossy(window))).as_bytes())?;
        }
        _ => out.write_all(window)?,
    }
    out.write_all(b"}\n")
}

/// The counters of all partitions, rejections in byte order of their names without zeros.
fn counters_text(partitions: &[&Counters]) -> String {
    let sum = |counter: fn(&Counters) -> u64| partitions.iter().map(|counters| counter(counters)).sum::<u64>();
    let mut rejected = BTreeMap::new();
    for (reason, count) in partitions.iter().flat_map(|counters| counters.rejected.by_name()) {
        *rejected.entry(reason.name()).or_insert(0) += count;
    }
    rejected.retain(|_, count| *count > 0u64);
    let rejected: Vec<_> = rejected.iter().map(|(reason, count)| format!("\"{reason}\":{count}")).collect();
    format!(
        "{{\"records\":{},\"counted\":{},\"late\":{},\"missing\":{},\"duplicate\":{},\"null_record\":{},\"rejected\":{{{}}}}}",
        sum(|counters| counters.records),
        sum(|counters| counters.counted),
        sum(|counters| counters.late),
        sum(|counters| counters.missing),
        sum(|counters| counters.duplicate),
        sum(|counters| counters.null_record),
        rejected.join(",")
    )
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::run;

    const CONFIG: &str = "[cluster]\nname = \"plant\"\n[input]\ntopic = \"t\"\n";

    fn tried(config: &str, records: &str) -> Result<String, String> {
        tried_with_note(config, records).map(|(text, _)| text)
    }

    fn tried_with_note(config: &str, records: &str) -> Result<(String, Option<String>), String> {
        let file = |text: &str| {
            let mut file = tempfile::NamedTempFile::new().expect("a file");
            file.write_all(text.as_bytes()).expect("written");
            file
        };
        let (config, records) = (file(config), file(records));
        let mut out = Vec::new();
        let note = run(config.path(), records.path(), &mut out).map_err(|error| error.to_string())?;
        Ok((String::from_utf8(out).expect("UTF-8"), note))
    }

    #[test]
    fn a_bad_line_is_named_with_what_is_wrong() {
        let good = "{\"partition\":0,\"offset\":0,\"timestamp\":0,\"value\":null}\n";
        for (line, wanted) in [
            ("{\"partition\":0}", "line 3: no record: missing field `offset`"),
            ("{\"offset\":0}", "line 3: no record: missing field `partition`"),
            ("{", "line 3: no record: EOF"),
            (
                "{\"partition\":0,\"offset\":1,\"timestamp\":0,\"value_base64\":\"?\"}",
                "line 3: value_base64 is not base64",
            ),
        ] {
            let error = tried(CONFIG, &format!("{good}\n{line}\n{good}")).expect_err(line);
            assert!(error.contains(wanted), "{error}");
        }
    }

    #[test]
    fn a_bad_configuration_is_named_with_what_is_wrong() {
        let config = "[input]\ntopic = \"t\"\nformat = \"senml\"\nrecords = \"/r\"\n";
        let error = tried(config, "").expect_err("refused");
        assert!(error.contains("input.records: is only for format = \"json\"; remove it"), "{error}");
    }

    #[test]
    fn log_time_facts_are_no_records() {
        let text = tried(CONFIG, "{\"partition\":0,\"log_time\":5}\n").expect("a result");
        assert!(text.starts_with("{\"counters\":{\"records\":0,"), "{text}");
    }

    #[test]
    fn payloads_are_read_as_devices_send_them() {
        let reading = |value: f64| format!(r#"{{"device_id":"a","ts":1704067200,"value":{value}}}"#);
        let (one, two) = (reading(1.0), reading(2.5));
        for (file, how) in [
            (format!("{one}\r\n{two}"), "payloads, one a line"),
            (format!("[{one},\n {two}]"), "the elements of one JSON array"),
            (format!("\u{feff}{one}\n{two}\n"), "payloads, one a line"),
        ] {
            let (text, note) = tried_with_note(CONFIG, &file).expect("a result");
            assert!(text.contains("\"counted\":2,") && text.contains("\"sum\":3.5"), "{text}");
            let note = note.expect("a note");
            assert!(note.contains(how) && note.contains("the time of the file"), "{note}");
        }
        let pack = r#"[{"bn":"a:","n":"t","t":1704067200,"v":1},{"n":"t","t":1704067260,"v":2}]"#;
        let senml = "[input]\ntopic = \"t\"\nformat = \"senml\"\n";
        let (text, _) = tried_with_note(senml, pack).expect("a result");
        assert!(text.contains("\"records\":1,\"counted\":2,"), "a pack is one record: {text}");
    }

    #[test]
    fn records_are_also_read_as_kcat_writes_them() {
        let value = r#"{\"device_id\":\"a\",\"ts\":1704067200,\"value\":1}"#;
        let line = format!(
            r#"{{"topic":"t","partition":1,"offset":7,"tstype":"create","ts":1704067200000,"broker":1,"headers":["id","m1"],"key":"a","payload":"{value}"}}"#
        );
        let config = format!("{CONFIG}[input.dedup]\nby = \"header:id\"\nkeep = \"1h\"\n");
        let (text, note) = tried_with_note(&config, &format!("{line}\n{line}\n")).expect("a result");
        assert!(text.contains("\"counted\":1,\"late\":0,\"missing\":0,\"duplicate\":1,") && note.is_none(), "{text}");
    }

    #[test]
    fn headers_that_are_no_text_do_not_matter() {
        let mut file = br#"{"partition":0,"offset":0,"ts":1704067200000,"headers":["id",""#.to_vec();
        file.extend_from_slice(b"\xa1\\u0006pump-3");
        file.extend_from_slice(br#""],"payload":"{\"device_id\":\"a\",\"ts\":1704067200,\"value\":1}"}"#);
        let folder = tempfile::tempdir().expect("a folder");
        let (config, records) = (folder.path().join("config.toml"), folder.path().join("records.jsonl"));
        std::fs::write(&config, CONFIG).expect("written");
        std::fs::write(&records, file).expect("written");
        let mut out = Vec::new();
        assert!(run(&config, &records, &mut out).expect("a result").is_none());
        assert!(String::from_utf8_lossy(&out).contains("\"counted\":1,"), "{out:?}");
    }

    #[test]
    fn changes_are_left_out() {
        let config = format!("{CONFIG}[output]\nemit = \"changes\"\n");
        let value = r#"{\"device_id\":\"a\",\"ts\":1704067200,\"value\":1}"#;
        let records = format!("{{\"partition\":0,\"offset\":0,\"timestamp\":-1,\"value\":\"{value}\"}}\n");
        let text = tried(&config, &records).expect("a result");
        assert!(text.contains("{\"open\":{\"device\":\"a\"") && !text.contains("{\"output\":"), "{text}");
    }
}
