//! `hotspare recompute`.

use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hotspare_api::{Exit, time};
use hotspare_config::Config;
use hotspare_os::private_files;
use hotspare_types::WallTime;
use hotspare_verify::recompute::{self, Options, RecomputeError, Report};

use crate::failure::{CommandResult, Failure};

/// The time between two reports of progress, in a log and on a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(2);
const TERMINAL_INTERVAL: Duration = Duration::from_millis(100);
/// Progress is reported for each record, which is too often to read the clock.
const CALLS_PER_CHECK: u32 = 64;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RecomputeArgs {
    /// Start of the range in event time, such as 2026-03-01T00:00:00Z, or 2h for two hours ago. Every window that overlaps the range
    /// is computed whole.
    #[arg(long = "since", value_name = "TIME", value_parser = time::parse)]
    from: WallTime,
    /// End of the range, exclusive.
    #[arg(long = "until", value_name = "TIME", value_parser = time::parse, default_value = "now")]
    to: WallTime,
    /// Only the windows of this device. May be given several times.
    #[arg(long, value_name = "NAME")]
    device: Vec<String>,
    /// Write the windows to this file, one per line. Default: standard output.
    #[arg(long = "out", value_name = "FILE", conflicts_with = "topic")]
    file: Option<PathBuf>,
    /// Produce the windows to this topic, which is created if it is missing.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Also compute windows whose readings may no longer all be in the input.
    #[arg(long)]
    allow_partial: bool,
    /// Take the labels from this CSV file of devices. Default: the versions of the table that the cluster has used.
    #[arg(long = "devices", value_name = "FILE")]
    table: Option<PathBuf>,
}

pub(crate) fn run(args: RecomputeArgs, config: &Config, err: &mut dyn Write) -> CommandResult {
    let RecomputeArgs { from, to, device: devices, file, topic, allow_partial, table } = args;
    if from >= to {
        return Err(Failure::new(Exit::Usage, format!("--since {from} must be before --until {to}")));
    }
    let is_input = config.input.selector();
    if let Some(topic) = topic.as_deref().filter(|topic| is_input(topic) || config.is_own_topic(topic)) {
        let why = format!(
            "refused: the cluster uses the topic \"{topic}\". Repair: name another topic, such as \"{topic}-corrected\""
        );
        return Err(Failure::new(Exit::Refused, why));
    }
    let table = table
        .map(|path| hotspare_advice::device_table::read(&path, config.settings()).map(|file| file.table))
        .transpose()
        .map_err(Failure::other)?;
    let done = recompute::run(config, &Options { from, to, devices, allow_partial, table }, &mut show_progress(err));
    let (results, report) = done.map_err(|error| match error {
        RecomputeError::Incomplete { .. } | RecomputeError::Differs { .. } | RecomputeError::OlderRules { .. } => {
            Failure::new(Exit::Refused, format!("refused: {error}"))
        }
        RecomputeError::Read(_) | RecomputeError::Table(_) | RecomputeError::Registry(_) => {
            Failure::new(Exit::Unreachable, error)
        }
        RecomputeError::Scratch(_) => Failure::other(error),
    })?;
    let (written, target) = match (file, topic) {
        (Some(path), _) => {
            (private_files::create(&path).and_then(|file| results.write_lines(file)), path.display().to_string())
        }
        (_, Some(topic)) => (results.produce(config, &topic), format!("topic \"{topic}\"")),
        (None, None) => (results.write_lines(crate::printable::results()), "standard output".to_owned()),
    };
    written.map_err(|error| Failure::other(format!("cannot write to {target}: {error}")))?;
    let Report { windows, still_open, unfinished, counted, late, missing, rejected, .. } = report;
    writeln!(err, "done: {windows} windows written to {target}")?;
    writeln!(
        err,
        "readings in the scanned input: {counted} counted, {late} late, {missing} missing, {rejected} rejected"
    )?;
    for (count, note) in [
        (late, "late readings were not counted; to include them, use a longer grace, such as --set window.grace=1d"),
        (still_open, "of these windows have ended, but a reading that is still to come could change them"),
        (
            report.before_oldest_table,
            "partitions were read from before their oldest recorded device table, and took its labels there",
        ),
        (unfinished, "windows were left out because they have not ended"),
    ] {
        if count > 0 {
            writeln!(err, "note: {count} {note}")?;
        }
    }
    Ok(Exit::Done)
}

fn show_progress(err: &mut dyn Write) -> impl FnMut(&Report) {
    let line = crate::progress::on_terminal("read");
    let interval = if line.is_some() { TERMINAL_INTERVAL } else { LOG_INTERVAL };
    let (mut shown_at, mut calls) = (None::<Instant>, 0_u32);
    move |&Report { offsets_read, offsets_total, windows, .. }| {
        calls = calls.wrapping_add(1);
        if shown_at.is_some_and(|at| !calls.is_multiple_of(CALLS_PER_CHECK) || at.elapsed() < interval) {
            return;
        }
        shown_at = Some(Instant::now());
        let counts = format!("{offsets_read} of {offsets_total} input offsets, {windows} windows");
        if let Some(line) = &line {
            line.set_length(offsets_total.unsigned_abs());
            line.set_position(offsets_read.unsigned_abs());
            line.set_message(counts);
        } else {
            let percent = (offsets_read * 100).checked_div(offsets_total).unwrap_or(100);
            writeln!(err, "{percent:>3} %  {counts}").ok();
        }
    }
}
