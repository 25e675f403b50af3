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
use hotspare_machine::state_machine::StateMachine;
use hotspare_readings::InputRecord;
use hotspare_readings::checks::Advice;
use hotspare_readings::text::{as_string, write_string};
use hotspare_registry::SchemaSource;
use hotspare_types::sensors::rejection::IdleLosses;
use hotspare_types::{InputPartition, PartitionId, printable, text_file};
use hotspare_windows::alarms::Rule;
use hotspare_windows::devices::DeviceTable;
use hotspare_windows::settings::{Emit, OutputFormat, Settings};
use hotspare_windows::store::{Batch, Store, StoredSchemas};
use hotspare_windows::window::is_final;
use indicatif::ProgressBar;

use self::lookahead::Lookahead;
use self::source::list;
pub use self::source::{Source, TryError};
use self::spool::Spool;
use crate::account::Account;
use crate::device_table;
use crate::replay::{Commits, Host, Replay};
use crate::sample_file::{Entry, FileError, TABLE, Target};

/// The progress line gets a new count after this many records.
const COUNT_STEP: u64 = 1000;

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
    /// It is erased before the results are written.
    pub progress: Option<&'a ProgressBar>,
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
    let mut run = Run::new(config, options, &records)?;
    run.collected.results = Some(Spool::default());
    let progress = options.progress.cloned().unwrap_or_else(ProgressBar::hidden);
    let report = run.read(records, &progress);
    progress.finish_and_clear();
    let report = report?;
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
    let mut run = Run::new(config, options, &records)?;
    run.explanations = Some(out);
    run.read(records, &ProgressBar::hidden())
}

struct Run<'a> {
    sections: Arc<hotspare_config::Sections>,
    settings: Arc<Settings>,
    table: Option<DeviceTable>,
    /// The file of `--devices`.
    file: Option<FileTable>,
    partitions: BTreeMap<PartitionId, Replay>,
    collected: Collected,
    account: Option<Account>,
    /// Where `--explain` writes.
    explanations: Option<&'a mut dyn Write>,
}

/// What the commits of all partitions have given.
struct Collected {
    schemas: SchemaSource,
    alarm_events: usize,
    only_alarms: bool,
    idle_losses: IdleLosses,
    /// Outputs, dead letters and alarm events to print at the end. `None` with `--explain`.
    results: Option<Spool<(Kind, PartitionId)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Output,
    DeadLetter,
    Alarm,
}

impl Run<'_> {
    fn new(config: &Path, options: Options<'_>, source: &Source<'_>) -> Result<Self, TryError> {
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
        let tables: &[_] = if matches!(source, Source::File(_) | Source::FileAtOwnTime(_)) {
            &["schema_registry"]
        } else {
            &["schema_registry", "kafka"]
        };
        let mut sections = hotspare_config::parse_tables(Some(config), &text, std::env::vars(), &[], tables)?;
        if let Some(source) = settings.source() {
            sections.input =
                sections.input.for_topic(&source.topic).map_err(|error| TryError::Topic(error.to_string()))?;
        }
        let collected = Collected {
            schemas: SchemaSource::new(&sections.schema_registry, StoredSchemas::default()),
            alarm_events: 0,
            only_alarms: options.only_alarms,
            idle_losses: IdleLosses::default(),
            results: None,
        };
        Ok(Self {
            table: file.as_ref().map(|file| file.table.clone()),
            file,
            sections: Arc::new(sections),
            partitions: BTreeMap::new(),
            collected,
            account: (!options.skips_review).then(|| Account::new(&settings)),
            settings,
            explanations: None,
        })
    }

    fn read(&mut self, source: Source<'_>, progress: &ProgressBar) -> Result<Report, TryError> {
        let table_note = self.find_table()?;
        let settings = Arc::clone(&self.settings);
        let sections = Arc::clone(&self.sections);
        let mut lookahead = settings.uses_log_time().then(Lookahead::default);
        let target = Target { input: &sections.input, settings: &settings };
        let mut count = 0;
        let layout = source.read(&sections, Some(target), progress, |entry| {
            count += 1;
            if count % COUNT_STEP == 0 {
                progress.set_message(format!("{count} records computed"));
            }
            if lookahead.is_none() && !matches!(entry, Entry::Settings { .. }) {
                return self.take(entry, None);
            }
            let lookahead = lookahead.get_or_insert_default();
            lookahead.push(entry);
            while let Some(entry) = lookahead.is_full().then(|| lookahead.pop()).flatten() {
                self.take(entry, Some(lookahead))?;
            }
            Ok(())
        })?;
        while let Some(entry) = lookahead.as_mut().and_then(Lookahead::pop) {
            self.take(entry, lookahead.as_mut())?;
        }
        self.partitions.values_mut().try_for_each(|replay| replay.commit(&mut self.collected))?;
        let stores: Vec<_> = self.partitions.values().map(|partition| &partition.store).collect();
        let mut summary = summary::describe(&stores);
        if !self.collected.idle_losses.is_empty() {
            summary.push(format!("  {}", self.collected.idle_losses));
        }
        summary.extend(summary::alarms(&stores, self.collected.alarm_events));
        if let Some(account) = &mut self.account
            && layout.name == TABLE
        {
            account.review_mut().allow_for_table();
        }
        let mut advice = match &self.account {
            Some(account) => account.advice(&stores),
            None => Advice { warnings: settings.warnings(None), notes: settings.notes() },
        };
        if matches!(source, Source::File(_)) && !layout.has_metadata {
            advice.notes.extend(self.account.as_ref().and_then(Account::order_note));
        }
        if let Some(file) = &self.file {
            device_table::advise(file, &settings, &stores, &mut advice);
        }
        advice.warnings.extend(settings.alarms().rules().iter().filter_map(Rule::time_of_day_warning));
        advice.warnings.extend(summary::nothing_counted(&stores));
        let table = self.account.as_ref().map(|account| account.table(&stores)).unwrap_or_default();
        Ok(Report { notes: layout.notes.into_iter().chain(table_note).collect(), advice, summary, table })
    }

    /// Takes the cluster's device table, unless the run has one or needs none. Returns a note for the user.
    fn find_table(&mut self) -> Result<Option<String>, TryError> {
        if self.table.is_some() || self.settings.devices().is_none() {
            return Ok(None);
        }
        self.table = device_table::newest(&self.sections).map_err(TryError::DeviceTopic)?;
        Ok(Some(match &self.table {
            Some(table) => format!("The device table is version {} of the cluster", table.id.version),
            None => "There is no device table, so all devices have the defaults. Name a file with --devices".to_owned(),
        }))
    }

    fn take(&mut self, entry: Entry, lookahead: Option<&mut Lookahead>) -> Result<(), TryError> {
        let (Entry::Record(id, ..)
        | Entry::Fact(id, _)
        | Entry::Settings { partition: id, .. }
        | Entry::Devices { partition: id, .. }) = entry;
        let replay = self.partitions.entry(id).or_insert_with(|| {
            let own = self.settings.for_input(&InputPartition::new(self.settings.topic(), id.0));
            let mut store = Store::new(own.unwrap_or_else(|_| Arc::clone(&self.settings)), id);
            store.supply_table(self.table.clone().unwrap_or_default());
            Replay::new(store, Commits::WhenFull)
        });
        let next = replay.next_offset();
        let collected = &mut self.collected;
        match entry {
            Entry::Fact(_, fact) => replay.fact(next, fact, collected),
            Entry::Settings { toml, line, .. } => {
                let refused = |message| TryError::Change { line, message };
                let wanted = hotspare_config::parse_settings(&toml)
                    .map_err(|errors| refused(format!("these settings are refused:{}", list(&errors))))?;
                replay.commit(collected)?;
                let planned =
                    replay.store.plan_reconfiguration(&Arc::new(wanted).beside(replay.store.settings()), next);
                replay.change(next, planned.map_err(|refusal| refused(refusal.to_string()))?, collected)
            }
            Entry::Devices { csv, written_ms, line, .. } => {
                let file = device_table::parse(csv.into_bytes(), replay.store.settings())
                    .map_err(|message| TryError::Change { line, message })?;
                let time_ms = written_ms.unwrap_or(i64::MIN);
                replay.edit(next, collected, |store| store.switch_table(file.table, next, time_ms, written_ms, 0))
            }
            Entry::Record(_, offset, record) => {
                lookahead.into_iter().for_each(|lookahead| lookahead.prepare(replay, record.timestamp_ms));
                let record = record.at(offset.0);
                let idle_closed = replay.store.counters().idle_closed;
                let mut review = |store: &mut Store| {
                    if let Some(account) = self.account.as_mut().filter(|_| !store.is_mid_record()) {
                        account.add(store, id, &record);
                    }
                };
                // After a panic, the earlier records of a batch are applied again, and would be explained again.
                let is_single = replay.store.settings().emit() == Emit::OnTime || self.explanations.is_some();
                replay.commits = if is_single { Commits::EachRecord } else { Commits::WhenFull };
                match &mut self.explanations {
                    Some(out) => explain_record(replay, &record, collected, review, out)?,
                    None => replay.record_with(&record, collected, |store| {
                        review(store);
                        StateMachine::apply(store, &record);
                    })?,
                }
                collected.idle_losses.add(replay.store.counters().idle_losses_since(idle_closed));
                Ok(())
            }
        }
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

fn explain_record(
    replay: &mut Replay,
    record: &InputRecord<'_>,
    collected: &mut Collected,
    mut review: impl FnMut(&mut Store),
    out: &mut dyn Write,
) -> Result<(), TryError> {
    let id = replay.store.partition();
    let offset = record.offset;
    let mut written = Ok(());
    let mut print = |body: Option<u32>, text: String| {
        let body = body.map_or(String::new(), |body| format!(" body {body}"));
        if written.is_ok() {
            written = writeln!(out, "p{id} o{offset}{body}: {}", printable(&text));
        }
    };
    replay.store.begin_explaining();
    replay.record_with(record, collected, |store| {
        review(store);
        store.apply_explained(record, &mut print);
    })?;
    let notes = replay.store.end_explaining();
    if !notes.is_empty() {
        print(None, notes);
    }
    Ok(written?)
}

impl Host for Collected {
    type Error = TryError;

    fn supply_schemas(&mut self, store: &mut Store, record: &InputRecord<'_>) -> Result<(), TryError> {
        Ok(self.schemas.supply(store, record)?)
    }

    fn take(&mut self, store: &Store, batch: &Batch) -> Result<(), TryError> {
        let id = store.partition();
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
        Ok(results.append((Kind::DeadLetter, id), &dead_letters)?)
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
            let value = format!(r#"{{"device_id":"a","ts":170000000{offset},"v":{{"{name}":1}}}}"#);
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
