//! `hotspare generate`: produces synthetic or replayed readings to the input topic.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hotspare_advice::shape::Shape;
use hotspare_api::Exit;
use hotspare_config::Config;
use hotspare_drill::generate::fleet::{Fleet, FleetOptions};
use hotspare_drill::generate::playback::{Mapping, Pace, Playback, Readings};
use hotspare_os::wall_clock_ms;
use hotspare_types::units::Timespan;
use hotspare_verify::feed::Source;
use hotspare_verify::feed::{FeedError, FeedOptions, FeedReport, feed};

use crate::kafka::KafkaArgs;

#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("to").required(true).multiple(true).args(["kafka", "kafka_properties", "config"]))]
pub(crate) struct GenerateArgs {
    #[command(flatten)]
    pub kafka: KafkaArgs,
    /// The input topic. It is created if it does not exist.
    #[arg(long, value_name = "T", required_unless_present = "config")]
    pub topic: Option<String>,
    /// Take the Kafka settings, topic and record format from this node configuration, unless --kafka is given.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Number of devices.
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub devices: u32,
    /// Records per second.
    #[arg(long, value_name = "R", value_parser = positive)]
    pub rate: Option<f64>,
    /// How long to send, such as 30s or 5m. By default until Ctrl-C, or until the end of the file.
    #[arg(long, value_name = "D")]
    pub duration: Option<Timespan>,
    /// Seed. The same seed sends the same readings.
    #[arg(long, value_name = "S", default_value_t = 1)]
    pub seed: u64,
    /// Share of late records, from 0 to 1.
    #[arg(long, value_name = "RATIO", default_value_t = 0.0, value_parser = ratio)]
    pub late: f64,
    /// Minimum delay of late records. The maximum is twice this value.
    #[arg(long, value_name = "D", default_value = "10m")]
    pub late_by: Timespan,
    /// Share of records that are sent twice.
    #[arg(long, value_name = "RATIO", default_value_t = 0.0, value_parser = ratio)]
    pub duplicates: f64,
    /// Share of records that hotspare must reject.
    #[arg(long, value_name = "RATIO", default_value_t = 0.0, value_parser = ratio)]
    pub bad: f64,
    /// Share of records that are slightly out of order.
    #[arg(long, value_name = "RATIO", default_value_t = 0.0, value_parser = ratio)]
    pub out_of_order: f64,
    /// Maximum delay of out-of-order records.
    #[arg(long, value_name = "D", default_value = "5s")]
    pub disorder: Timespan,
    /// Write every acknowledged record to this file. `hotspare try` computes the expected windows from it.
    #[arg(long, value_name = "FILE")]
    pub ledger: Option<PathBuf>,
    /// Replay a sample file: one payload per line, one JSON array, CSV, or the output of `kcat -J`. May be repeated.
    #[arg(long, value_name = "FILE")]
    pub replay: Vec<PathBuf>,
    /// Replay speed as a multiple of the original speed. Default: 1.
    #[arg(long, value_name = "X", value_parser = positive, conflicts_with = "rate", requires = "replay")]
    pub speed: Option<f64>,
    /// Restart at the end of the file. Timestamps keep increasing.
    #[arg(long = "loop", requires = "replay")]
    pub is_endless: bool,
    /// Send each reading for this many devices, each with its own name.
    #[arg(long, value_name = "N", default_value_t = 1, requires = "replay")]
    pub copies: u32,
}

fn ratio(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| (0.0..=1.0).contains(number));
    number.ok_or_else(|| "expected a share from 0 to 1, such as 0.01".to_owned())
}

fn positive(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| *number > 0.0 && number.is_finite());
    number.ok_or_else(|| "expected a number above 0".to_owned())
}

/// The default `--rate` for synthetic readings, in records per second.
const DEFAULT_RATE: f64 = 1000.0;

struct Job {
    source: Box<dyn Source>,
    options: FeedOptions,
    notes: Vec<String>,
}

/// Prints the summary to `out`, and progress and errors to `err`.
pub(crate) async fn run(args: &GenerateArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let Job { mut source, options, notes } = match job(args) {
        Ok(job) => job,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(Exit::Usage);
        }
    };
    notes.iter().try_for_each(|note| writeln!(err, "{note}"))?;
    let (stop, counts) = (Arc::clone(&options.stop), Arc::clone(&options.counts));
    let mut work = tokio::task::spawn_blocking(move || feed(source.as_mut(), &options));
    let mut tick = tokio::time::interval(Duration::from_secs(10));
    tick.tick().await;
    let done = loop {
        tokio::select! {
            done = &mut work => break done,
            _ = tick.tick() => {
                let (sent, acknowledged) = (counts.sent.load(Ordering::Relaxed), counts.acknowledged.load(Ordering::Relaxed));
                writeln!(err, "{sent} records sent, {acknowledged} acknowledged")?;
            }
            _ = tokio::signal::ctrl_c() => stop.store(true, Ordering::Relaxed),
        }
    };
    match done {
        Ok(Ok(report)) => {
            show(&report, out)?;
            Ok(if report.failed == 0 { Exit::Done } else { Exit::Error })
        }
        Ok(Err(error)) => {
            writeln!(err, "{error}")?;
            Ok(match error {
                FeedError::Unreachable { .. } => Exit::Unreachable,
                FeedError::NoTopic { .. } | FeedError::Client(_) => Exit::Usage,
                FeedError::Ledger { .. } | FeedError::Producer(_) => Exit::Error,
            })
        }
        Err(error) => {
            writeln!(err, "{error}")?;
            Ok(Exit::Error)
        }
    }
}

fn job(args: &GenerateArgs) -> Result<Job, String> {
    if args.late + args.duplicates + args.bad + args.out_of_order > 1.0 {
        return Err("--late, --duplicates, --bad and --out-of-order must add up to at most 1".to_owned());
    }
    let config = match args.config.as_ref().filter(|_| !args.kafka.is_given()) {
        None => None,
        Some(path) => Some(hotspare_verify::librdkafka::load_config(path, &[]).map_err(|errors| errors.to_string())?),
    };
    let of_topic = |config: Config| match &args.topic {
        _ if !config.input.has_several_topics() => Ok(config),
        Some(topic) => config.for_input(&hotspare_types::InputPartition::new(topic, 0)),
        None => Err("the configuration has several input topics; choose one with --topic".to_owned()),
    };
    let config = config.map(of_topic).transpose()?;
    let mut options = options(args, config.as_ref())?;
    options.duration = args.duration.map(Timespan::get);
    options.ledger.clone_from(&args.ledger);
    let mut notes = Vec::new();
    let source: Box<dyn Source> = if args.replay.is_empty() {
        let shape = config.as_ref().map(|config| Shape::of(&config.input)).transpose();
        let shape = shape.map_err(|error| error.to_string())?.unwrap_or_default();
        Box::new(Fleet::new(FleetOptions {
            devices: args.devices,
            rate: args.rate.unwrap_or(DEFAULT_RATE),
            seed: args.seed,
            begin_ms: wall_clock_ms(),
            late: args.late,
            late_by: args.late_by.get(),
            duplicates: args.duplicates,
            bad: args.bad,
            out_of_order: args.out_of_order,
            disorder: args.disorder.get(),
            shape,
        }))
    } else {
        let mapping = config.as_ref().map_or_else(Mapping::default, Mapping::of);
        let readings = Readings::load(&args.replay, &mapping).map_err(|error| error.to_string())?;
        if args.is_endless && !readings.can_shift(&mapping) {
            return Err("--loop needs JSON records with one time each, or input.time.from = \"record\"".to_owned());
        }
        if args.copies > 1 && !readings.can_rename(&mapping) {
            return Err("--copies needs JSON records with one device each, or input.device.from = \"key\"".to_owned());
        }
        notes.clone_from(&readings.notes);
        let pace = args.rate.map_or(Pace::Speed(args.speed.unwrap_or(1.0)), Pace::Rate);
        Box::new(Playback::new(readings, pace, args.copies, args.is_endless))
    };
    Ok(Job { source, options, notes })
}

fn options(args: &GenerateArgs, config: Option<&Config>) -> Result<FeedOptions, String> {
    let Some(config) = config else {
        return Ok(FeedOptions {
            kafka: args.kafka.section()?,
            topic: args.topic.clone().ok_or("--kafka needs --topic")?,
            ..FeedOptions::default()
        });
    };
    Ok(FeedOptions {
        kafka: config.kafka.clone(),
        topic: args.topic.clone().unwrap_or_else(|| config.input.topic.clone()),
        ..FeedOptions::default()
    })
}

fn show(report: &FeedReport, out: &mut dyn Write) -> io::Result<()> {
    if report.created_topic {
        writeln!(out, "the topic did not exist and was created")?;
    }
    let rate = if report.elapsed_s > 0.0 { report.sent as f64 / report.elapsed_s } else { 0.0 };
    writeln!(
        out,
        "{} records sent in {:.1} s ({rate:.0} a second), {} acknowledged, {} failed, at most {} ms behind",
        report.sent, report.elapsed_s, report.acknowledged, report.failed, report.behind_ms_max
    )?;
    let kinds: Vec<_> = report.kinds.iter().map(|(kind, count)| format!("{kind}={count}")).collect();
    writeln!(out, "{}", kinds.join(" "))?;
    match &report.error {
        Some(error) => writeln!(out, "first failure: {error}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        args: GenerateArgs,
    }

    fn parse(line: &str) -> Result<GenerateArgs, clap::Error> {
        let args = std::iter::once("generate").chain(line.split_whitespace());
        <Cli as clap::Parser>::try_parse_from(args).map(|cli| cli.args)
    }

    #[test]
    fn a_topic_or_a_configuration_is_needed() {
        assert!(parse("--kafka a:1 --topic t --devices 3 --rate 5e4 --late 0.1").is_ok());
        assert!(parse("--kafka-properties x --topic t").is_ok());
        assert!(parse("--config x.toml --replay a.json --speed 60 --loop").is_ok());
        for wrong in ["", "--kafka a:1", "--topic t", "--config x --speed 2"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn shares_are_from_0_to_1_also_together() {
        for wrong in ["--bad 1.5", "--bad -1", "--bad NaN", "--rate 0"] {
            assert!(parse(&format!("--kafka a:1 --topic t {wrong}")).is_err(), "{wrong}");
        }
        let args = parse("--kafka a:1 --topic t --bad 0.6 --late 0.6").unwrap();
        assert!(job(&args).is_err());
    }
}
