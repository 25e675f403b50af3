//! `hotspare drill`: failures on purpose, and what they cost.

use std::fs;
use std::io::{self, BufRead as _, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_api::client::{ClientArgs, EXIT_DONE, EXIT_ERROR, EXIT_REFUSED, EXIT_UNREACHABLE, EXIT_USAGE, Format};
use hotspare_cluster::Verdict;
use hotspare_config::Config;
use hotspare_system::atomic_file;
use hotspare_types::PartitionId;
use hotspare_types::units::Timespan;
use hotspare_validation::drill;
use hotspare_validation::drill::{Baseline, DrillError, Options, Report, Scenario};
use hotspare_validation::outage::OutputReader;
use tokio::signal::unix::{SignalKind, signal};

use crate::verify::{EXIT_DIFFERENT, EXIT_UNKNOWN};

/// `hotspare drill`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum DrillCommand {
    /// Fail on purpose, and say whether the cluster kept its promises. Needs `drill.enabled = true` on all nodes.
    ///
    /// Exit code 0: every promise was kept. 6: one was broken. 7: it could not be decided. 3: the cluster is not fit for a drill
    /// now.
    Run(Box<RunArgs>),
    /// Measure how long outputs stay away, for scripts.
    ///
    /// For each line of the standard input it prints, as JSON, the longest time in milliseconds without an output since the line
    /// before, by partition. Partitions without any output so far are left out.
    Watch,
}

/// `hotspare drill run`.
#[derive(Clone, Debug, clap::Args)]
pub struct RunArgs {
    /// What to do, one after the other.
    #[arg(value_enum, required = true, value_name = "SCENARIO")]
    pub scenarios: Vec<Scenario>,
    /// How often to do each.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub repeat: u32,
    /// Let the active of this partition fail. By default those of all partitions take turns.
    #[arg(long, value_name = "P")]
    pub partition: Option<u32>,
    /// Folder for the report: report.html, report.json and junit.xml.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// An earlier report.json, to be shown beside.
    #[arg(long, value_name = "FILE")]
    pub baseline: Option<PathBuf>,
    /// Reason for the history.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub reason: String,
    /// End the drill if no active gives an output after this time.
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub abort_after: Timespan,
    /// End the drill if a process that was ended is not back after this time.
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    pub back_within: Timespan,
    /// Only say whether the drill could begin.
    #[arg(long)]
    pub dry_run: bool,
    /// Which nodes to ask. Name several, for one may be the one that fails.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Runs the command: results to `out`, progress and errors to `err`. Returns the exit code.
///
/// # Errors
/// Only if nothing can be written to `out` or `err`.
pub async fn run(command: &DrillCommand, config: Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    match command {
        DrillCommand::Watch => watch(&config, out, err),
        DrillCommand::Run(args) => drill(args, config, out, err).await,
    }
}

fn watch(config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let reader = match OutputReader::start(config) {
        Ok(reader) => reader,
        Err(error) => {
            writeln!(err, "cannot read the output: {error}")?;
            return Ok(EXIT_UNREACHABLE);
        }
    };
    for line in io::stdin().lock().lines() {
        line?;
        let now = Instant::now();
        let silences = reader.watch(|watch| {
            let silences = watch.silences(now);
            watch.begin(now);
            silences
        });
        let shown: std::collections::BTreeMap<_, _> =
            silences.into_iter().map(|(partition, time)| (partition, time.as_millis())).collect();
        writeln!(out, "{}", serde_json::to_string(&shown)?)?;
        out.flush()?;
    }
    Ok(EXIT_DONE)
}

async fn drill(args: &RunArgs, config: Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let baseline = match args.baseline.as_ref().map(fs::read).transpose()?.map(|text| serde_json::from_slice(&text)) {
        Some(Err(error)) => {
            writeln!(err, "--baseline is no report of a drill: {error}")?;
            return Ok(EXIT_USAGE);
        }
        found => found.and_then(Result::ok),
    };
    let folder = tempfile::Builder::new().prefix("hotspare-drill-").tempdir()?;
    let options = Options {
        scenarios: args.scenarios.clone(),
        repeat: args.repeat,
        partition: args.partition.map(PartitionId),
        reason: args.reason.clone(),
        abort_after: args.abort_after.get().max(Duration::from_secs(1)),
        back_within: args.back_within.get(),
        states: folder.path().to_owned(),
        stop: Arc::default(),
    };
    let (stop, client, dry_run) = (Arc::clone(&options.stop), args.client.clone(), args.dry_run);
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    let mut work = tokio::task::spawn_blocking(move || {
        if dry_run {
            return drill::would(&client, &options).map(|_| None);
        }
        drill::run(&config, &client, &options, &mut |line| drop(tell.send(line))).map(Some)
    });
    let mut terminate = signal(SignalKind::terminate())?;
    let done = loop {
        tokio::select! {
            biased;
            Some(line) = told.recv() => writeln!(err, "{line}")?,
            done = &mut work => break done,
            _ = tokio::signal::ctrl_c() => stop.store(true, Ordering::Relaxed),
            _ = terminate.recv() => stop.store(true, Ordering::Relaxed),
        }
    };
    match done.unwrap_or_else(|error| Err(DrillError::Unknown(error.to_string()))) {
        Ok(None) => writeln!(out, "allowed: the cluster is fit for this drill").map(|()| EXIT_DONE),
        Ok(Some(report)) => told_to_people(args, &report, baseline.as_ref(), out, err),
        Err(error) => {
            writeln!(err, "{error}")?;
            Ok(match &error {
                DrillError::Refused(_) => EXIT_REFUSED,
                DrillError::Client(error) => error.exit_code(),
                DrillError::Output(_) => EXIT_UNREACHABLE,
                _ => EXIT_ERROR,
            })
        }
    }
}

fn told_to_people(
    args: &RunArgs,
    report: &Report,
    baseline: Option<&Baseline>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<u8> {
    let json = serde_json::to_string_pretty(report)?;
    match args.client.format {
        Format::Json => writeln!(out, "{json}")?,
        Format::Table => report.show(out)?,
    }
    if let Some(folder) = &args.out {
        fs::create_dir_all(folder)?;
        for (name, text) in
            [("report.json", json), ("report.html", report.page(baseline)), ("junit.xml", report.junit())]
        {
            atomic_file::write(&folder.join(name), text.as_bytes())?;
        }
        writeln!(err, "report: {}", folder.join("report.html").display())?;
    }
    Ok(match report.verdict {
        Verdict::Pass => EXIT_DONE,
        Verdict::Fail => EXIT_DIFFERENT,
        Verdict::Unknown => EXIT_UNKNOWN,
    })
}
