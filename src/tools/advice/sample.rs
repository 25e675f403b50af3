//! Computes the windows of sample records without a cluster, for `hotspare try`.

mod excerpt;
mod lookahead;
mod source;
mod spool;
mod summary;
mod topic;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use hotspare_device_table::FileTable;
use hotspare_readings::InputRecord;
use hotspare_readings::checks::Advice;
use hotspare_readings::text::{as_string, write_string};
use hotspare_registry::SchemaSource;
use hotspare_types::sensors::rejection::IdleLosses;
use hotspare_types::{Epoch, InputPartition, Offset, PartitionId, printable, text_file};
use hotspare_windows::devices::DeviceTable;
use hotspare_windows::settings::{Emit, OutputFormat, Settings};
use hotspare_windows::store::{Store, StoredSchemas};
use hotspare_windows::window::is_final;

use self::lookahead::Lookahead;
use self::source::list;
pub use self::source::{Source, TryError};
use self::spool::Spool;
use crate::account::Account;
use crate::device_table;
use crate::sample_file::{Entry, FileError, Target};

/// Committing after this many records keeps the undo log short.
const BATCH_RECORDS_MAX: u64 = 1000;
/// A batch holds its dead letters in memory, so its size is limited too.
const BATCH_BYTES_MAX: usize = 1024 * 1024;
/// How many timers fire between two checks of these limits.
const TIMERS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// With several input topics: the one whose settings apply.
    pub topic: Option<&'a str>,
    /// Leaves out the table, and the warnings that need the sample.
    pub skips_review: bool,
    /// A CSV file of devices. Default: the cluster's newest table.
    pub devices: Option<&'a Path>,
    /// Writes no other result than the alarm events.
    pub only_alarms: bool,
}

/// What a person should know about a run.
#[derive(Debug)]
pub struct Report {
    /// How the sample was read. Empty for a file of records.
    pub notes: Vec<String>,
    pub advice: Advice,
    pub summary: Vec<String>,
    /// The lines that account for each field and setting.
    pub table: Vec<String>,
}

/// Processes a sample. Writes outputs, dead letters, alarm events, counters and open windows as JSON
/// lines, ordered by partition. Writes nothing unless the whole sample can be read.
///
/// With `emit = "changes"` only final outputs are written, because the others depend on commit timing.
pub fn run(config: &Path, options: Options<'_>, records: Source<'_>, out: &mut dyn Write) -> Result<Report, TryError> {
    let mut run = Run::new(config, options)?;
    run.collected.results = Some(Spool::default());
    let report = run.read(config, records, |store, record, between| store.apply_in_steps(record, between))?;
    run.finish(out)?;
    Ok(report)
}

/// Like [`run`], but writes one line per reading with its outcome, in file order. `hotspare try --help` describes the
/// format.
pub fn explain(
    config: &Path,
    options: Options<'_>,
    records: Source<'_>,
    out: &mut dyn Write,
) -> Result<Report, TryError> {
    let mut run = Run::new(config, options)?;
    run.read(config, records, |store, record, between| {
        let (id, offset) = (store.partition(), record.offset);
        let mut written = Ok(());
        let print = |body: Option<u32>, text: String| {
            let body = body.map_or(String::new(), |body| format!(" body {body}"));
            if written.is_ok() {
                written = writeln!(out, "p{id} o{offset}{body}: {}", printable(&text));
            }
        };
        store.apply_explained(record, print, between)?;
        written
    })
}

struct Run {
    /// The configuration file, which may be a pipe that cannot be read again.
    config_text: String,
    settings: Arc<Settings>,
    table: Option<DeviceTable>,
    /// The file of `--devices`.
    file: Option<FileTable>,
    partitions: BTreeMap<PartitionId, Partition>,
    collected: Collected,
    skips_review: bool,
}

/// What the commits of all partitions have given.
#[derive(Default)]
struct Collected {
    alarm_events: usize,
    only_alarms: bool,
    idle_losses: IdleLosses,
    /// Outputs, dead letters and alarm events to print at the end. `None` with `--explain`.
    results: Option<Spool<(Kind, PartitionId)>>,
}

/// Commits within a record if the batch is full.
type Between<'a> = dyn FnMut(&mut Store) -> io::Result<()> + 'a;

struct Partition {
    store: Store,
    next_offset: Offset,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Output,
    DeadLetter,
    Alarm,
}

impl Run {
    fn new(config: &Path, options: Options<'_>) -> Result<Self, TryError> {
        let text = text_file::read(config).map_err(|source| FileError::Read { path: config.to_owned(), source })?;
        let settings = hotspare_config::parse_settings_file(&text, config)
            .map_err(|errors| TryError::Config { path: config.to_path_buf(), errors })?;
        let settings = match (Arc::new(settings), options.topic) {
            (all, Some(topic)) => all.for_input(&InputPartition::new(topic, 0)).map_err(TryError::Topic)?,
            (all, None) if all.has_several_topics() => {
                return Err(TryError::Topic(
                    "the configuration has several input topics; choose one with --topic".to_owned(),
                ));
            }
            (only, None) => only,
        };
        let file =
            options.devices.map(|path| device_table::read(path, &settings)).transpose().map_err(TryError::Devices)?;
        Ok(Self {
            table: file.as_ref().map(|file| file.table.clone()),
            file,
            config_text: text,
            settings,
            partitions: BTreeMap::new(),
            collected: Collected { only_alarms: options.only_alarms, ..Collected::default() },
            skips_review: options.skips_review,
        })
    }

    /// Calls `apply` with each record of the sample and the store of its partition.
    fn read(
        &mut self,
        config: &Path,
        source: Source<'_>,
        mut apply: impl FnMut(&mut Store, &InputRecord<'_>, &mut Between<'_>) -> io::Result<()>,
    ) -> Result<Report, TryError> {
        let tables: &[_] = if matches!(source, Source::File(_) | Source::FileAtOwnTime(_)) {
            &["schema_registry"]
        } else {
            &["schema_registry", "kafka"]
        };
        let mut sections =
            hotspare_config::parse_tables(Some(config), &self.config_text, std::env::vars(), &[], tables)?;
        if let Some(source) = self.settings.source() {
            sections.input =
                sections.input.for_topic(&source.topic).map_err(|error| TryError::Topic(error.to_string()))?;
        }
        let table_note = self.find_table(&sections)?;
        let mut schemas = SchemaSource::new(&sections.schema_registry, StoredSchemas::default());
        let settings = Arc::clone(&self.settings);
        let mut account = (!self.skips_review).then(|| Account::new(&settings));
        let mut take = |run: &mut Self, entry, lookahead: Option<&mut Lookahead>| -> Result<(), TryError> {
            match entry {
                Entry::Fact(id, fact) => {
                    let (Partition { store, next_offset }, collected) = run.with_collected(id);
                    while !fact.apply(store, *next_offset, TIMERS_MAX) {
                        collected.commit_if_full(store, *next_offset)?;
                    }
                    run.commit_if_due(id)?;
                }
                Entry::Settings { partition, toml, line } => {
                    run.change(partition, &toml)?.map_err(|message| TryError::Change { line, message })?;
                }
                Entry::Devices { partition, csv, written_ms, line } => {
                    let Partition { store, next_offset } = run.partition(partition);
                    let table = device_table::parse(csv.into_bytes(), store.settings())
                        .map_err(|message| TryError::Change { line, message })?
                        .table;
                    store.switch_table(table, *next_offset, written_ms.unwrap_or(i64::MIN), written_ms, 0);
                    store.raise_log_time(i64::MIN, usize::MAX);
                }
                Entry::Record(id, offset, record) => {
                    let (record, store) = (record.at(offset.0), &mut run.partition(id).store);
                    lookahead.into_iter().for_each(|lookahead| lookahead.prepare(store, record.timestamp_ms));
                    schemas.supply(store, &record)?;
                    if let Some(account) = &mut account {
                        account.add(store, id, &record);
                    }
                    run.process(id, &record, &mut apply)?;
                }
            }
            Ok(())
        };
        let mut lookahead = settings.uses_log_time().then(Lookahead::default);
        let target = Target { input: &sections.input, settings: &settings };
        let layout = source.read(&sections, Some(target), |entry| {
            if lookahead.is_none() && !matches!(entry, Entry::Settings { .. }) {
                return take(self, entry, None);
            }
            let lookahead = lookahead.get_or_insert_default();
            lookahead.push(entry);
            while let Some(entry) = lookahead.is_full().then(|| lookahead.pop()).flatten() {
                take(self, entry, Some(lookahead))?;
            }
            Ok(())
        })?;
        while let Some(entry) = lookahead.as_mut().and_then(Lookahead::pop) {
            take(self, entry, lookahead.as_mut())?;
        }
        let ids: Vec<_> = self.partitions.keys().copied().collect();
        ids.into_iter().try_for_each(|id| self.commit(id))?;
        let stores: Vec<_> = self.partitions.values().map(|partition| &partition.store).collect();
        let mut summary = summary::describe(&stores);
        if !self.collected.idle_losses.is_empty() {
            summary.push(format!("  {}", self.collected.idle_losses));
        }
        summary.extend(summary::alarms(&stores, self.collected.alarm_events));
        let mut advice = match &account {
            Some(account) => account.advice(&stores),
            None => Advice { warnings: settings.warnings(None), notes: settings.notes() },
        };
        if let Some(file) = &self.file {
            device_table::advise(file, &settings, &stores, &mut advice);
        }
        advice.warnings.extend(summary::nothing_counted(&stores));
        let table = account.map(|account| account.table(&stores)).unwrap_or_default();
        Ok(Report { notes: layout.notes.into_iter().chain(table_note).collect(), advice, summary, table })
    }

    /// Takes the cluster's device table, unless the run has one or needs none. Returns a note for the user.
    fn find_table(&mut self, sections: &hotspare_config::Sections) -> Result<Option<String>, TryError> {
        if self.table.is_some() || self.settings.devices().is_none() {
            return Ok(None);
        }
        self.table = device_table::newest(sections).map_err(TryError::DeviceTopic)?;
        Ok(Some(match &self.table {
            Some(table) => format!("The device table is version {} of the cluster", table.id.version),
            None => "There is no device table, so all devices have the defaults. Name a file with --devices".to_owned(),
        }))
    }

    fn partition(&mut self, id: PartitionId) -> &mut Partition {
        self.with_collected(id).0
    }

    fn with_collected(&mut self, id: PartitionId) -> (&mut Partition, &mut Collected) {
        let own = || self.settings.for_input(&InputPartition::new(self.settings.topic(), id.0));
        let new = || {
            let mut store = Store::new(own().unwrap_or_else(|_| Arc::clone(&self.settings)), id);
            store.supply_table(self.table.clone().unwrap_or_default());
            Partition { store, next_offset: Offset(0) }
        };
        (self.partitions.entry(id).or_insert_with(new), &mut self.collected)
    }

    /// Switches a partition to new settings. The inner error says why they were refused.
    fn change(&mut self, id: PartitionId, text: &str) -> io::Result<Result<(), String>> {
        let wanted = match hotspare_config::parse_settings(text) {
            Ok(wanted) => wanted,
            Err(errors) => return Ok(Err(format!("these settings are refused:{}", list(&errors)))),
        };
        self.partition(id);
        self.commit(id)?;
        let Partition { store, next_offset } = self.partition(id);
        match store.plan_reconfiguration(&wanted, *next_offset) {
            Ok(next) => store.apply_change(next),
            Err(refusal) => return Ok(Err(refusal.to_string())),
        }
        // The alarms of removed rules are cleared now.
        store.raise_log_time(i64::MIN, usize::MAX);
        Ok(Ok(()))
    }

    fn process(
        &mut self,
        id: PartitionId,
        record: &InputRecord<'_>,
        apply: &mut impl FnMut(&mut Store, &InputRecord<'_>, &mut Between<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (partition, collected) = self.with_collected(id);
        let idle_closed = partition.store.counters().idle_closed;
        apply(&mut partition.store, record, &mut |store| collected.commit_if_full(store, record.offset))?;
        collected.idle_losses.add(partition.store.counters().idle_losses_since(idle_closed));
        partition.next_offset = Offset(record.offset.0.saturating_add(1));
        self.commit_if_due(id)
    }

    /// On-time outputs need a commit after every step, because a commit publishes only the last version of a window.
    fn commit_if_due(&mut self, id: PartitionId) -> io::Result<()> {
        let (Partition { store, next_offset }, collected) = self.with_collected(id);
        if store.settings().emit() == Emit::OnTime {
            return collected.commit(store, *next_offset);
        }
        collected.commit_if_full(store, *next_offset)
    }

    fn commit(&mut self, id: PartitionId) -> io::Result<()> {
        let (Partition { store, next_offset }, collected) = self.with_collected(id);
        collected.commit(store, *next_offset)
    }

    fn finish(self, out: &mut dyn Write) -> io::Result<()> {
        self.collected.results.unwrap_or_default().write_to(out)?;
        if self.collected.only_alarms {
            return Ok(());
        }
        let counters: Vec<_> = self.partitions.values().map(|partition| partition.store.counters()).collect();
        writeln!(out, "{{\"counters\":{}}}", summary::counters_json(&counters))?;
        let mut written = Ok(());
        for partition in self.partitions.values() {
            partition.store.for_each_open_window(|window| {
                if written.is_ok() {
                    written = write_window(out, "open", &self.settings, window.as_bytes());
                }
            });
        }
        written
    }
}

impl Collected {
    fn commit_if_full(&mut self, store: &mut Store, next_offset: Offset) -> io::Result<()> {
        let pending = store.pending();
        let is_full = pending.records >= BATCH_RECORDS_MAX || pending.bytes >= BATCH_BYTES_MAX;
        if is_full { self.commit(store, next_offset) } else { Ok(()) }
    }

    fn commit(&mut self, store: &mut Store, next_offset: Offset) -> io::Result<()> {
        let (id, batch) = (store.partition(), store.batch(Epoch(0), next_offset));
        store.committed();
        self.alarm_events += batch.alarms().count();
        let is_on_time = store.settings().emit() == Emit::OnTime;
        let Some(results) = &mut self.results else { return Ok(()) };
        let alarms = batch.alarms().flat_map(|event| [b"{\"alarm\":", event.value, b"}\n"]);
        results.append((Kind::Alarm, id), &alarms.collect::<Vec<&[u8]>>().concat())?;
        if self.only_alarms {
            return Ok(());
        }

        let (mut outputs, mut dead_letters) = (Vec::new(), Vec::new());
        for output in batch.outputs().filter(|output| is_on_time || is_final(output.value) == Some(true)) {
            write_window(&mut outputs, "output", store.settings(), output.value)?;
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
}

/// Writes a window as one JSON line. Line protocol is wrapped in a JSON string.
fn write_window(out: &mut dyn Write, name: &str, settings: &Settings, window: &[u8]) -> io::Result<()> {
    write!(out, "{{\"{name}\":")?;
    match settings.output().format {
        OutputFormat::Influx => {
            out.write_all(as_string(|text| write_string(text, &String::from_utf8_lossy(window))).as_bytes())?;
        }
        _ => out.write_all(window)?,
    }
    out.write_all(b"}\n")
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::{Options, Source, run};

    const CONFIG: &str = "[cluster]\nname = \"plant\"\n[input]\ntopic = \"t\"\n";

    fn try_records(config: &str, records: &str) -> Result<String, String> {
        try_with_note(config, records).map(|(text, _)| text)
    }

    fn try_with_note(config: &str, records: &str) -> Result<(String, Option<String>), String> {
        let file = |text: &str| {
            let mut file = tempfile::NamedTempFile::new().expect("a file");
            file.write_all(text.as_bytes()).expect("written");
            file
        };
        let (config, records) = (file(config), file(records));
        let mut out = Vec::new();
        let report = run(config.path(), Options::default(), Source::File(records.path()), &mut out)
            .map_err(|error| error.to_string())?;
        let note = [report.notes, report.advice.warnings, report.advice.notes].concat().join("\n");
        Ok((String::from_utf8(out).expect("UTF-8"), Some(note).filter(|note| !note.is_empty())))
    }

    #[test]
    fn a_misspelt_metric_is_named_beside_those_of_the_sample() {
        let record = |(offset, name)| {
            let value = format!(r#"{{"device_id":"a","ts":1700000000,"v":{{"{name}":1}}}}"#);
            format!("{{\"partition\":0,\"offset\":{offset},\"timestamp\":1700000000000,\"value\":{value:?}}}\n")
        };
        let records: String = ["volts", "volts", "kwh"].into_iter().enumerate().map(record).collect();
        for emit in ["final", "on_time"] {
            let config = format!(
                "{CONFIG}value = [{{ pointer = '/v', members = true }}]\n\
                 [output]\nemit = '{emit}'\nincrease.metrics = ['kwh', 'kWh']"
            );
            let note = try_with_note(&config, &records).expect("a result").1.expect("a warning");
            assert_eq!(note.lines().count(), 1, "{note}");
            assert!(note.contains(r#""kWh" matches no metric"#) && note.contains(r#"["kwh", "volts"]"#), "{note}");
        }
    }

    #[test]
    fn a_bad_line_is_named_with_what_is_wrong() {
        let good = "{\"partition\":0,\"offset\":0,\"timestamp\":0,\"value\":null}\n";
        for (line, wanted) in [
            ("{\"partition\":0}", "line 3: invalid record: missing field `offset`"),
            ("{\"offset\":0}", "line 3: invalid record: missing field `partition`"),
            ("{", "line 3: invalid record: EOF"),
            (
                "{\"partition\":0,\"offset\":1,\"timestamp\":0,\"value_base64\":\"?\"}",
                "line 3: value_base64 is not base64",
            ),
        ] {
            let error = try_records(CONFIG, &format!("{good}\n{line}\n{good}")).expect_err(line);
            assert!(error.contains(wanted), "{error}");
        }
    }

    #[test]
    fn a_bad_configuration_is_named_with_what_is_wrong() {
        let config = "[input]\ntopic = \"t\"\nformat = \"senml\"\nrecords = \"/r\"\n";
        let error = try_records(config, "").expect_err("refused");
        assert!(error.contains("input.records: is only for format = \"json\""), "{error}");
    }

    #[test]
    fn log_time_facts_are_no_records() {
        let text = try_records(CONFIG, "{\"partition\":0,\"log_time\":5}\n").expect("a result");
        assert!(text.starts_with("{\"counters\":{\"records\":0,"), "{text}");
    }

    #[test]
    fn payloads_are_read_as_devices_send_them() {
        let reading = |value: f64| format!(r#"{{"device_id":"a","ts":1704067200,"value":{value}}}"#);
        let (one, two) = (reading(1.0), reading(2.5));
        for (file, how) in [
            (format!("{one}\r\n{two}"), "payloads, one per line"),
            (format!("[{one},\n {two}]"), "the elements of one JSON array"),
            (format!("\u{feff}{one}\n{two}\n"), "payloads, one per line"),
        ] {
            let (text, note) = try_with_note(CONFIG, &file).expect("a result");
            assert!(text.contains("\"counted\":2,") && text.contains("\"sum\":3.5"), "{text}");
            let note = note.expect("a note");
            assert!(note.contains(how) && note.contains("the time of the file"), "{note}");
        }
        let pack = r#"[{"bn":"a:","n":"t","t":1704067200,"v":1},{"n":"t","t":1704067260,"v":2}]"#;
        let senml = "[input]\ntopic = \"t\"\nformat = \"senml\"\n";
        let (text, _) = try_with_note(senml, pack).expect("a result");
        assert!(text.contains("\"records\":1,\"counted\":2,"), "a pack is one record: {text}");
    }

    #[test]
    fn records_are_also_read_as_kcat_writes_them() {
        let value = r#"{\"device_id\":\"a\",\"ts\":1704067200,\"value\":1}"#;
        let line = format!(
            r#"{{"topic":"t","partition":1,"offset":7,"tstype":"create","ts":1704067200000,"broker":1,"headers":["id","m1"],"key":"a","payload":"{value}"}}"#
        );
        let config = format!("{CONFIG}[input.dedup]\nby = \"header:id\"\nkeep = \"1h\"\n");
        let (text, note) = try_with_note(&config, &format!("{line}\n{line}\n")).expect("a result");
        assert!(text.contains("\"counted\":1,\"late\":0,\"missing\":0,\"duplicate\":1,") && note.is_none(), "{text}");
    }

    #[test]
    fn binary_headers_are_accepted() {
        let mut file = br#"{"partition":0,"offset":0,"ts":1704067200000,"headers":["id",""#.to_vec();
        file.extend_from_slice(b"\xa1\\u0006pump-3");
        file.extend_from_slice(br#""],"payload":"{\"device_id\":\"a\",\"ts\":1704067200,\"value\":1}"}"#);
        let folder = tempfile::tempdir().expect("a folder");
        let (config, records) = (folder.path().join("config.toml"), folder.path().join("records.jsonl"));
        std::fs::write(&config, CONFIG).expect("written");
        std::fs::write(&records, file).expect("written");
        let mut out = Vec::new();
        assert!(run(&config, Options::default(), Source::File(&records), &mut out).expect("a result").notes.is_empty());
        assert!(String::from_utf8_lossy(&out).contains("\"counted\":1,"), "{out:?}");
    }

    #[test]
    fn changes_are_left_out() {
        let config = format!("{CONFIG}[output]\nemit = \"changes\"\n");
        let value = r#"{\"device_id\":\"a\",\"ts\":1704067200,\"value\":1}"#;
        let records = format!("{{\"partition\":0,\"offset\":0,\"timestamp\":-1,\"value\":\"{value}\"}}\n");
        let text = try_records(&config, &records).expect("a result");
        assert!(text.contains("{\"open\":{\"device\":\"a\"") && !text.contains("{\"output\":"), "{text}");
    }
}
