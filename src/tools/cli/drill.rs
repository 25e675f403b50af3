//! `hotspare drill`: injects faults and measures the outages.

use std::fs;
use std::io::{self, BufRead as _, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_api::Exit;
use hotspare_api::client::{Client, ClientArgs, Format};
use hotspare_api::responses::OperationList;
use hotspare_cluster_core::drill::Verdict;
use hotspare_cluster_core::operation::OperationKind;
use hotspare_config::Config;
use hotspare_drill::drill;
use hotspare_drill::drill::{Baseline, DrillError, Options, Report, Scenario};
use hotspare_drill::outage::OutageReader;
use hotspare_types::PartitionId;
use hotspare_types::units::Timespan;
use serde_json::json;

use crate::config_arguments::ConfigArguments;
use crate::failure::{CommandResult, Failure};
use crate::report_files::{self, ReportFiles};
use crate::signals::run_until_stopped;
use crate::table::{Align, quorum_warning, table};

#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum DrillCommand {
    /// Inject faults and check that the cluster meets its objectives. Needs `drill.enabled = true` on all nodes.
    ///
    /// Exit codes: 0 passed, 6 failed, 7 inconclusive, 3 the cluster is not fit for a drill.
    Run(Box<RunArgs>),
    /// Show past drills and their verdicts, newest first.
    List(ClientArgs),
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
    /// Keep earlier reports: write into a subfolder of --out that is named after the time.
    #[arg(long, requires = "out")]
    pub archive: bool,
    /// Have each successor send one test event to the receivers of alarms.
    #[arg(long)]
    pub send_test: bool,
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
    /// For stay-away: all partitions must have warm standbys again within this time.
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    pub protected_within: Timespan,
    /// Only check whether the drill could start.
    #[arg(long)]
    pub dry_run: bool,
    /// The nodes to contact. The drill also uses the addresses that the nodes advertise.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Prints results to `out`, and progress and errors to `err`.
pub(crate) async fn run(
    command: &DrillCommand,
    config: &ConfigArguments,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    match command {
        DrillCommand::List(_) if !config.sets.is_empty() => {
            Err(Failure::new(Exit::Usage, "--set has no effect on drill list; remove it"))
        }
        DrillCommand::List(client) => list(client, out),
        DrillCommand::Watch => Ok(watch(&config.load()?, out, err)?),
        DrillCommand::Run(args) => {
            without_effect(args, &config.sets).iter().try_for_each(|warning| writeln!(err, "warning: {warning}"))?;
            Ok(drill(args, config.load()?, out, err).await?)
        }
    }
}

/// Describes the flags that change nothing. Released versions accept them, so they are no errors.
fn without_effect(args: &RunArgs, sets: &[String]) -> Vec<String> {
    const USED: [&str; 8] =
        ["cluster.name", "kafka.", "topics.", "input.", "window.", "output.", "schema_registry.", "node.data_dir"];
    let keys = sets
        .iter()
        .filter_map(|set| set.split('=').next())
        .filter(|key| !USED.iter().any(|used| key.starts_with(used)));
    let keys = keys.filter(|key| *key != "http.listen" && !key.starts_with("tls."));
    let mut warnings: Vec<_> =
        keys.map(|key| format!("--set {key} has no effect: a drill uses the settings of the running nodes")).collect();
    let is_for_all = args.scenarios.iter().all(|scenario| *scenario == Scenario::RestartAll);
    let flags = [
        (args.baseline.is_some() && args.out.is_none(), "--baseline has no effect without --out"),
        (args.dry_run && args.out.is_some(), "--out has no effect with --dry-run"),
        (args.dry_run && args.repeat > 1, "--repeat has no effect with --dry-run"),
        (args.partition.is_some() && is_for_all, "--partition has no effect on restart-all"),
    ];
    warnings.extend(flags.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning.to_owned()));
    warnings
}

fn list(client: &ClientArgs, out: &mut dyn Write) -> CommandResult {
    let OperationList { has_quorum, operations } = Client::new(client).get("/v1/operations")?.document()?;
    let drills = operations.iter().filter_map(|operation| match &operation.kind {
        OperationKind::Drill { scenarios, .. } => {
            Some((operation, scenarios, operation.drill_verdict().map_or("running", Verdict::name)))
        }
        _ => None,
    });
    if client.format == Format::Json {
        let entry = |(drill, _, verdict)| {
            let mut entry = json!(drill);
            entry["verdict"] = json!(verdict);
            entry
        };
        writeln!(out, "{}", json!({ "has_quorum": has_quorum, "drills": drills.map(entry).collect::<Vec<_>>() }))?;
        return Ok(Exit::Done);
    }
    let rows: Vec<_> = drills
        .map(|(drill, scenarios, verdict)| {
            let result = drill.detail.as_deref().unwrap_or_default().trim_start_matches(&format!("{verdict}: "));
            vec![
                drill.id.to_string(),
                drill.at.to_string(),
                drill.by.clone(),
                scenarios.join(" "),
                verdict.to_owned(),
                result.to_owned(),
            ]
        })
        .collect();
    let columns = ["DRILL", "BEGAN", "BY", "SCENARIOS", "VERDICT", "RESULT"].map(|title| (title, Align::Left));
    out.write_all(quorum_warning(has_quorum).as_bytes())?;
    out.write_all(if rows.is_empty() { "no drills\n".to_owned() } else { table(&columns, &rows) }.as_bytes())?;
    Ok(Exit::Done)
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
        protected_within: args.protected_within.get(),
        sends_tests: args.send_test,
        states: folder.path().to_owned(),
        stop: Arc::default(),
    };
    let (stop, client, dry_run) = (Arc::clone(&options.stop), args.client.clone(), args.dry_run);
    let work = run_until_stopped(&stop, err, move |progress| {
        if dry_run {
            return drill::dry_run(&config, &client, &options).map(|_| None);
        }
        drill::run(&config, &client, &options, progress).map(Some)
    });
    match work.await? {
        Ok(None) => {
            if args.client.token_file.is_none() {
                writeln!(err, "not checked without --token-file: the token, drill.enabled, and other running drills")?;
            }
            writeln!(out, "allowed: the cluster is ready for this drill").map(|()| Exit::Done)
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
        let files = ReportFiles { json, html: report.page(baseline), junit: report.junit() };
        files.write(folder, args.archive.then_some(report.before.at), err)?;
    }
    Ok(report_files::exit(report.verdict))
}
