//! The estimate of `hotspare config check --devices N --rate R`.
#![allow(clippy::cast_precision_loss, reason = "estimates")]

use hotspare_config::Config;
use hotspare_replica::pacer::{QUIET_INTERVAL, REPLAY_RECORDS_MAX};
use hotspare_windows::store::SeriesCost;

use crate::table::Align::{Left, Right};
use crate::table::table;

const MIB: f64 = 1_048_576.0;
/// The memory of a node without state, including its Kafka buffers.
const NODE_BYTES: f64 = 80.0 * MIB;
/// The working copy of a series and its share of the commit buffers, and their limit in one partition.
const WORKING_BYTES: f64 = 600.0;
const WORKING_BYTES_MAX: f64 = 14.0 * MIB;
/// The partly filled chunks of a partition's arena.
const PARTITION_BYTES: f64 = 0.5 * MIB;
/// The share of the entries' bytes that is left after compression.
const COMPRESSED_SHARE: f64 = 0.5;
/// The progress record, the batch header and the transaction marker of a commit.
const COMMIT_BYTES: f64 = 600.0;
/// The time to load a checkpoint, on the machine of the measurements page.
const RESTORE_S: f64 = 0.05;
const RESTORE_S_PER_ENTRY: f64 = 0.5e-6;
const RESTORE_S_PER_BYTE: f64 = 2.5e-9;
const YEAR_MS: f64 = 365.0 * 86_400_000.0;

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct FleetArgs {
    /// Estimate memory, changelog traffic and restore time for this many devices.
    #[arg(long, value_name = "N", requires = "rate", value_parser = clap::value_parser!(u32).range(1..))]
    pub devices: Option<u32>,
    /// Readings per second of all devices together. A record with three values has three readings.
    #[arg(long, value_name = "R", requires = "devices", value_parser = positive)]
    pub rate: Option<f64>,
    /// Metrics per device, for the estimate. By default one for each configured value.
    #[arg(long, value_name = "M", requires = "devices", value_parser = clap::value_parser!(u32).range(1..))]
    pub metrics: Option<u32>,
    /// Partitions of the input topic, for the estimate and the failover time. By default 1.
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u32).range(1..))]
    pub partitions: Option<u32>,
}

fn positive(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|rate: &f64| rate.is_finite() && *rate > 0.0).ok_or("must be a number above 0")
}

/// The mean time between the commits of a partition that gets `rate` readings a second.
fn mean_commit_interval_ms(config: &Config, interval_ms: f64, rate: f64) -> f64 {
    let base_ms = config.active.commit_interval.as_ms() as f64;
    if !config.is_commit_interval_flexible() {
        return base_ms;
    }
    let quiet_s = QUIET_INTERVAL.as_secs_f64().min(REPLAY_RECORDS_MAX as f64 / rate);
    let busy = SeriesCost::output_share(config.settings(), interval_ms);
    1.0 / (busy / base_ms + (1.0 - busy) / (1000.0 * quiet_s).max(base_ms))
}

/// Describes what the fleet needs, or returns `None` if no fleet is given.
pub(crate) fn estimate(fleet: &FleetArgs, config: &Config) -> Option<String> {
    let (devices, rate, partitions) = (fleet.devices?, fleet.rate?, f64::from(fleet.partitions.unwrap_or(1)));
    let metrics = SeriesCost::metrics(config.settings());
    let series = f64::from(devices) * fleet.metrics.map_or(metrics.len() as f64, f64::from);
    let interval_ms = (1000.0 * series / rate).min(YEAR_MS);
    let commit_ms = mean_commit_interval_ms(config, interval_ms, rate / partitions);
    let costs: Vec<_> =
        metrics.iter().map(|metric| SeriesCost::estimate(config.settings(), metric, interval_ms, commit_ms)).collect();
    let mean = |figure: fn(&SeriesCost) -> f64| costs.iter().map(figure).sum::<f64>() / costs.len() as f64;
    let device = SeriesCost::of_device(config.settings());
    let of_fleet = |figure: fn(&SeriesCost) -> f64| series * mean(figure) + f64::from(devices) * figure(&device);

    let facts = SeriesCost::of_facts(config.settings(), 1000.0 * partitions / rate);
    let total = |figure: fn(&SeriesCost) -> f64| of_fleet(figure) + partitions * figure(&facts);
    let entries = total(|cost| cost.entries);
    let checkpoint = total(|cost| cost.checkpoint_bytes);
    let working = (series * WORKING_BYTES).min(partitions * WORKING_BYTES_MAX);
    let state = total(|cost| cost.memory_bytes) + working + partitions * PARTITION_BYTES;
    let commits = rate.min(partitions * 1000.0 / commit_ms);
    let producer = config.kafka.producer_properties().unwrap_or_default();
    let is_compressed = !producer.iter().any(|(name, value)| name.starts_with("compression.") && value == "none");
    let share = if is_compressed { COMPRESSED_SHARE } else { 1.0 };
    let changelog = share * rate * mean(|cost| cost.changelog_bytes_per_reading) + commits * COMMIT_BYTES;
    let restore_s = RESTORE_S + entries * RESTORE_S_PER_ENTRY + checkpoint * RESTORE_S_PER_BYTE;
    let rows = [
        ("series", format!("{series:.0}")),
        ("entries", format!("{entries:.0}")),
        ("of these, facts about time at most", format!("{:.0}", partitions * facts.entries)),
        ("state", format!("{:.1} MiB", state / MIB)),
        (
            "memory of a node that holds every partition",
            format!("{:.0} MiB", (NODE_BYTES + state + checkpoint / partitions) / MIB),
        ),
        ("changelog", format!("{:.1} KiB/s", changelog / 1024.0)),
        ("restore from checkpoints", format!("{restore_s:.2} s")),
    ];
    let title =
        format!("{devices} devices, {rate} readings/s in all (one per series every {:.3} s)", interval_ms / 1000.0);
    let mut text =
        table(&[(&title, Left), ("estimate", Right)], &rows.map(|(name, value)| vec![name.to_owned(), value]));
    let limited_entries = of_fleet(|cost| cost.entries);
    let limits = &config.input.limits;
    for (name, needed, limit) in
        [("series", series, limits.max_series), ("entries", limited_entries, limits.max_entries)]
    {
        let needed = (needed / partitions).ceil();
        let repair = format!("Repair: input.limits.max_{name} = {:.0}", 2.0 * needed);
        text += &match limit {
            None => format!("warning: nothing limits the {name} of a partition. {repair}\n"),
            Some(limit) if needed >= 0.8 * f64::from(limit) => {
                format!("warning: a partition needs about {needed:.0} {name}, and the limit is {limit}. {repair}\n")
            }
            Some(_) => continue,
        };
    }
    Some(text)
}
