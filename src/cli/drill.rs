//! `hotspare drill`: injects faults and measures the outages.

use std::fs;
use std::io::{self, BufRead as _, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_api::Exit;
use hotspare_api::client::{ClientArgs, Format};
use hotspare_cluster::Verdict;
use hotspare_config::Config;
use hotspare_system::atomic_file;
use hotspare_types::PartitionId;
use hotspare_types::units::Timespan;
use hotspare_validation::drill;
use hotspare_validation::drill::{Baseline, DrillError, Options, Report, Scenario};
use hotspare_validation::outage::OutageReader;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum DrillCommand {
    /// Inject faults and check that the cluster meets its objectives. Needs `drill.enabled = true` on all nodes.
    ///
    /// Exit codes: 0 passed, 6 failed, 7 inconclusive, 3 the cluster is not fit for a drill.
    Run(Box<RunArgs>),
    /// Measure gaps in the output, for scripts.
    ///
    /// For each line on standard input, prints each partition's longest gap since the previous line, as JSON in
    /// milliseconds. Partitions that have had no output yet are omitted.
    Watch,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// Scenarios to run, in order.
    #[arg(value_enum, required = true, value_name = "SCENARIO")]
    pub scenarios: Vec<Scenario>,
    /// How many times to run each scenario.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub repeat: u32,
    /// Target the active of this partition. Default: rotate through all partitions.
    #[arg(long, value_name = "P")]
    pub partition: Option<u32>,
    /// Folder for the report: report.html, report.json and junit.xml.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// An earlier report.json to show for comparison.
    #[arg(long, value_name = "FILE")]
    pub baseline: Option<PathBuf>,
    /// Reason to record in the history.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub reason: String,
    /// Abort if no successor commits within this time, or within the objective if that is longer.
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub abort_after: Timespan,
    /// Abort if a terminated node does not restart within this time.
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    pub back_within: Timespan,
    /// Only check whether the drill could start.
    #[arg(long)]
    pub dry_run: bool,
    /// The nodes to contact. List several, because the drill may take one down.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Prints results to `out`, and progress and errors to `err`.
pub(crate) async fn run(
    command: &DrillCommand,
    config: Config,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    match command {
        DrillCommand::Watch => watch(&config, out, err),
        DrillCommand::Run(args) => drill(args, config, out, err).await,
    }
}

fn watch(config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let reader = match OutageReader::of_outputs(config) {
        Ok(reader) => reader,
        Err(error) => {
            writeln!(err, "cannot read the output: {error}")?;
            return Ok(Exit::Unreachable);
        }
    };
    for line in io::stdin().lock().lines() {
        line?;
        let now = Instant::now();
        let mut tracker = reader.tracker();
        let silences = tracker.silences(now);
        tracker.begin(now);
        drop(tracker);
        let gaps_ms: std::collections::BTreeMap<_, _> =
            silences.into_iter().map(|(partition, time)| (partition, time.as_millis())).collect();
        writeln!(out, "{}", serde_json::to_string(&gaps_ms)?)?;
        out.flush()?;
    }
    Ok(Exit::Done)
}

async fn drill(args: &RunArgs, config: Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let baseline = match args.baseline.as_ref().map(fs::read).transpose()?.map(|text| serde_json::from_slice(&text)) {
        Some(Err(error)) => {
            writeln!(err, "--baseline is not a drill report: {error}")?;
            return Ok(Exit::Usage);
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
    let (sender, mut progress) = tokio::sync::mpsc::unbounded_channel();
    let mut work = tokio::task::spawn_blocking(move || {
        if dry_run {
            return drill::dry_run(&config, &client, &options).map(|_| None);
        }
        drill::run(&config, &client, &options, &mut |line| drop(sender.send(line))).map(Some)
    });
    let mut terminate = signal(SignalKind::terminate())?;
    let done = loop {
        tokio::select! {
            biased;
            Some(line) = progress.recv() => writeln!(err, "{line}")?,
            done = &mut work => break done,
            _ = tokio::signal::ctrl_c() => stop.store(true, Ordering::Relaxed),
            _ = terminate.recv() => stop.store(true, Ordering::Relaxed),
        }
    };
    match done.unwrap_or_else(|error| Err(DrillError::Inconclusive(error.to_string()))) {
        Ok(None) => {
            if args.client.token_file.is_none() {
                writeln!(err, "not checked without --token-file: the token, drill.enabled, and other running drills")?;
            }
            writeln!(out, "allowed: the cluster is fit for this drill").map(|()| Exit::Done)
        }
        Ok(Some(report)) => write_report(args, &report, baseline.as_ref(), out, err),
        Err(error) => {
            writeln!(err, "{error}")?;
            Ok(match &error {
                DrillError::Refused(_) => Exit::Refused,
                DrillError::Client(error) => error.exit(),
                DrillError::Kafka(_) => Exit::Unreachable,
                _ => Exit::Error,
            })
        }
    }
}

fn write_report(
    args: &RunArgs,
    report: &Report,
    baseline: Option<&Baseline>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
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
        Verdict::Pass => Exit::Done,
        Verdict::Fail => Exit::Failed,
        Verdict::Unknown => Exit::NoVerdict,
    })
}
