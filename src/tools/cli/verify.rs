//! `hotspare verify`: recomputes everything from the input and compares.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hotspare_api::Exit;
use hotspare_config::DEFAULT_PATH;
use hotspare_types::WallTime;
use hotspare_types::{Offset, PartitionId};
use hotspare_verify::verify;
use hotspare_verify::verify::{ComparedTopics, Options, VerifyError, show};

/// How long to wait for the cluster to consume the input that existed when verification started.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// A table.
    Table,
    /// One JSON document.
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// The output topic.
    Output,
    /// The state in the changelog.
    Changelog,
    /// The dead-letter topic.
    DeadLetters,
    /// The alarm topic, if the cluster has alarms.
    Alarms,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct VerifyArgs {
    /// The configuration file of the nodes.
    #[arg(long, default_value = DEFAULT_PATH)]
    pub config: PathBuf,
    /// Override a key from the file or the environment.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub sets: Vec<String>,
    /// Check only this partition. May be given several times.
    #[arg(long, value_name = "P")]
    pub partition: Vec<u32>,
    /// Compare only windows with input from this offset on. The computation still begins at the start.
    #[arg(long = "from-offset", value_name = "start|OFFSET", default_value = "start", value_parser = from)]
    pub from: Bound,
    /// Compare only windows with input before this offset. The changelog is then not compared.
    #[arg(long = "to-offset", value_name = "now|OFFSET", default_value = "now", value_parser = to)]
    pub to: Bound,
    /// Check only the period since this time, or since a duration before now such as 1h. The starting state comes from the
    /// changelog, so compaction limits how far back the check can go.
    #[arg(long, value_name = "TIME", value_parser = hotspare_api::time::parse)]
    pub since: Option<WallTime>,
    /// Folder for saved states. The check resumes from the last successful check that used this folder. Regular checks
    /// thus cover all input, even with short retention.
    #[arg(long, value_name = "DIR")]
    pub states: Option<PathBuf>,
    /// Topics to compare with the recomputed results.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "output,changelog,dead-letters,alarms")]
    pub against: Vec<Part>,
    /// Format of the result.
    #[arg(short, long, value_enum, default_value = "table")]
    pub output: Format,
}

/// One end of an offset range. `None` is unbounded.
pub(crate) type Bound = Option<Offset>;

fn from(text: &str) -> Result<Bound, String> {
    bound(text, "start")
}

fn to(text: &str) -> Result<Bound, String> {
    bound(text, "now")
}

fn bound(text: &str, open: &str) -> Result<Bound, String> {
    if text == open {
        return Ok(None);
    }
    let offset = text.parse().ok().filter(|offset| *offset >= 0).map(Offset);
    offset.map(Some).ok_or_else(|| format!("expected {open} or a non-negative input offset"))
}

impl VerifyArgs {
    fn options(&self) -> Options {
        let partitions: Vec<_> = self.partition.iter().copied().map(PartitionId).collect();
        let has = |part| self.against.contains(&part);
        Options {
            partitions: (!partitions.is_empty()).then_some(partitions),
            from: self.from,
            to: self.to,
            since_ms: self.since.map(|since| since.0),
            states: self.states.clone(),
            against: ComparedTopics {
                output: has(Part::Output),
                changelog: has(Part::Changelog),
                dead_letters: has(Part::DeadLetters),
                alarms: has(Part::Alarms),
            },
            catch_up_timeout: CATCH_UP_TIMEOUT,
            ..Options::default()
        }
    }
}

/// Prints the result to `out` and errors to `err`.
pub(crate) async fn run(args: &VerifyArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let config = match hotspare_verify::librdkafka::load_config(&args.config, &args.sets) {
        Ok(config) => config,
        Err(errors) => {
            writeln!(err, "{errors}")?;
            return Ok(Exit::Usage);
        }
    };
    let options = Options { progress: crate::progress::on_terminal("verified"), ..args.options() };
    let stop = Arc::clone(&options.stop);
    let mut work = tokio::task::spawn_blocking(move || verify::run(&config, &options));
    let done = tokio::select! {
        done = &mut work => done,
        _ = tokio::signal::ctrl_c() => {
            stop.store(true, Ordering::Relaxed);
            work.await
        }
    };
    match done.unwrap_or(Err(VerifyError::Interrupted)) {
        Ok(report) => {
            match args.output {
                Format::Json => writeln!(out, "{}", serde_json::to_string_pretty(&report)?)?,
                Format::Table => show(&report, out)?,
            }
            Ok(match (report.is_clean(), report.unread) {
                (false, _) => Exit::Failed,
                (true, 0) => Exit::Done,
                (true, _) => Exit::NoVerdict,
            })
        }
        Err(error) => {
            writeln!(err, "{error}")?;
            Ok(exit_code(&error))
        }
    }
}

fn exit_code(error: &VerifyError) -> Exit {
    match error {
        VerifyError::Log { .. } | VerifyError::Stalled { .. } => Exit::Unreachable,
        VerifyError::NoTopic(_)
        | VerifyError::NoCommit(_)
        | VerifyError::NoPartition { .. }
        | VerifyError::OtherSettings { .. }
        | VerifyError::State { .. }
        | VerifyError::Scratch(_) => Exit::Usage,
        VerifyError::Deleted { .. }
        | VerifyError::StartedEmpty { .. }
        | VerifyError::Reseeding { .. }
        | VerifyError::NoStart { .. }
        | VerifyError::NotMigrated { .. }
        | VerifyError::EndsBeforeStart { .. }
        | VerifyError::NoTable { .. }
        | VerifyError::Replaced { .. }
        | VerifyError::Changelog { .. }
        | VerifyError::Interrupted => Exit::NoVerdict,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        args: VerifyArgs,
    }

    fn parse(args: &[&str]) -> Result<VerifyArgs, clap::Error> {
        <Cli as clap::Parser>::try_parse_from([&["verify"], args].concat()).map(|cli| cli.args)
    }

    #[test]
    fn by_default_everything_is_compared_from_the_start_to_now() {
        let options = parse(&[]).unwrap().options();
        assert_eq!((options.from, options.to), (None, None));
        assert_eq!((options.partitions, options.against), (None, ComparedTopics::default()));
    }

    #[test]
    fn parts_and_bounds_are_taken_and_others_refused() {
        let args =
            parse(&["--against", "output,dead-letters", "--from-offset", "7", "--to-offset", "9", "--partition", "3"])
                .unwrap();
        let options = args.options();
        assert_eq!((options.from, options.to), (Some(Offset(7)), Some(Offset(9))));
        assert_eq!(options.partitions, Some(vec![PartitionId(3)]));
        assert_eq!(
            options.against,
            ComparedTopics { output: true, changelog: false, dead_letters: true, alarms: false }
        );
        for wrong in [["--from-offset", "now"], ["--to-offset", "-1"], ["--against", "input"]] {
            assert!(parse(&wrong).is_err(), "{wrong:?}");
        }
    }
}
