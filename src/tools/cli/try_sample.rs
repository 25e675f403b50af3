//! `hotspare try`.

use std::io::{self, Write};
use std::path::PathBuf;

use hotspare_advice::sample::{self, Options, Source};
use hotspare_types::{WallTime, printable};

use crate::failure::{CommandResult, Failure, fail_if_strict};
use crate::printable::results;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TryArgs {
    /// The configuration file. Only [input], [window], [output], [[alarm]], [devices], [kafka] and [schema_registry] are used.
    #[arg(long, value_name = "FILE", default_value = hotspare_config::DEFAULT_PATH)]
    config: PathBuf,
    /// Show the outcome of each reading and the reason for it.
    ///
    /// One line for each reading, in the order of the file:
    ///
    /// `p0 o17 body 2: device "a1" from /device_id; metric "temp" from /value; time 1577898000300 from
    /// "2020-01-01T17:00:00.3Z" at /ts; rejected not_numeric: "n/a" is not a numeric string`
    ///
    /// p is the partition, o the offset, and body the position in the record. Next come the decoded values and their
    /// sources. The last part is the outcome with its reason: `counted: in [START, END)`, `late`, `missing`, `duplicate`,
    /// `null_record` or `rejected REASON`. Times are milliseconds since 1970. Long texts are cut after 120 characters.
    /// Notes on alarms follow, including the events that log time has caused since the last reading.
    #[arg(long, verbatim_doc_comment)]
    explain: bool,
    /// Exit with 1 if there is a warning about the settings. Notes are guesses from the sample, and do not count.
    #[arg(long)]
    strict: bool,
    /// Skip the table and the warnings about the sample. This is faster for large files.
    #[arg(long)]
    no_review: bool,
    /// A sample file: one payload per line, one JSON array, CSV, or the output of `kcat -J`. Default: the input topic.
    records: Option<PathBuf>,
    /// Read the topic from this time on: a duration before now such as 7d, a date (UTC), or a time.
    #[arg(long, value_name = "TIME", value_parser = hotspare_api::time::parse, conflicts_with_all = ["records", "max_records"])]
    since: Option<WallTime>,
    /// Sort the file's records by their own time, and let each arrive then. Rules on silence need that.
    #[arg(long, requires = "records")]
    own_time: bool,
    /// Print only the alarm events.
    #[arg(long, conflicts_with = "explain")]
    alarms: bool,
    /// A CSV file of devices. Default: the newest table of the cluster.
    #[arg(long, value_name = "FILE")]
    devices: Option<PathBuf>,
    /// With several input topics: the one whose settings apply, and which is sampled.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// How many of the topic's newest records to read.
    #[arg(short = 'n', long = "limit", value_name = "COUNT", default_value_t = 1000, conflicts_with = "records")]
    max_records: u32,
}

pub(crate) fn run(args: &TryArgs, err: &mut dyn Write) -> CommandResult {
    let mut out = io::BufWriter::new(results());
    let source = match (&args.records, args.since) {
        (Some(path), _) if args.own_time => Source::FileAtOwnTime(path),
        (Some(path), _) => Source::File(path),
        (None, Some(since)) => Source::TopicSince(since),
        (None, None) => Source::Topic { records_max: args.max_records },
    };
    // The lines of --explain appear while the sample is read.
    let progress = if args.explain { None } else { crate::progress::on_terminal("read") };
    let options = Options {
        progress: progress.as_ref(),
        topic: args.topic.as_deref(),
        skips_review: args.no_review,
        devices: args.devices.as_deref(),
        only_alarms: args.alarms,
    };
    let run = if args.explain { sample::explain } else { sample::run };
    let report = run(&args.config, options, source, &mut out).map_err(Failure::other)?;
    out.flush()?;
    let notes = report.advice.notes.iter().map(|note| format!("note: {note}"));
    let warnings = report.advice.warnings.iter().map(|warning| format!("warning: {warning}"));
    for line in report.notes.into_iter().chain(report.summary).chain(report.table).chain(notes).chain(warnings) {
        writeln!(err, "{}", printable(&line))?;
    }
    fail_if_strict(args.strict, &report.advice.warnings)
}
