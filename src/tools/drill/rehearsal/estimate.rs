//! Estimates the times of an import from what this machine has needed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::error::Error;
use std::num::NonZero;
use std::time::Duration;

use hotspare_config::Config;
use hotspare_kafka::Topics;
use hotspare_maintenance::backup::{Backlog, Findings, Plan};
use hotspare_verify::replay_speed;

/// The import loads each state again and writes it, and a node reads it. Each takes about as long as loading it.
const LOADS_PER_RESTORE: u32 = 3;
/// The partitions with the most input are sampled, and share this time.
const SAMPLED_PARTITIONS: usize = 3;
const SAMPLE_TIME: Duration = Duration::from_secs(6);
/// A sample writes nothing. This is about the CPU time to compress and send a changelog entry, and for the broker and a standby to take it.
const TIME_PER_ENTRY: Duration = Duration::from_nanos(1_200);

pub(super) fn restore(planning: Duration, findings: &Findings) -> Duration {
    planning + LOADS_PER_RESTORE * findings.load_time
}

/// Returns the time, and what it assumes.
pub(super) fn replay(
    log: &dyn Topics,
    config: &Config,
    plan: &mut Plan,
    backlogs: &[Backlog],
) -> Result<(Duration, String), Box<dyn Error>> {
    let mut backlogs = Vec::from_iter(backlogs.iter().filter(|backlog| backlog.records > 0));
    backlogs.sort_by_key(|backlog| Reverse(backlog.records));
    let sampled = &backlogs[..backlogs.len().min(SAMPLED_PARTITIONS)];
    let (mut records, mut time, mut writing) = (0, Duration::ZERO, Duration::ZERO);
    for backlog in sampled {
        let Some(store) = plan.state(backlog.partition)? else { continue };
        let within = SAMPLE_TIME / sampled.len() as u32;
        let sample = replay_speed::sample(log, config, store, backlog.offsets.clone(), within)?;
        (records, time) = (records + sample.records, time + sample.time);
        writing += TIME_PER_ENTRY.mul_f64(sample.entries as f64);
    }
    let (machines, cores) = (machines(config), std::thread::available_parallelism().map_or(1, NonZero::get));
    let samples_in = |backlog: &&Backlog| backlog.records as f64 / records.max(1) as f64;
    let on_all_cores =
        (time + writing).mul_f64(backlogs.iter().map(samples_in).sum::<f64>().abs() / (machines * cores) as f64);
    // A partition computes on one core.
    let largest = time.mul_f64(backlogs.first().map_or(0.0, samples_in));
    let basis = format!("on {machines} × {cores} cores like these, by a sample of {records} records");
    Ok((on_all_cores.max(largest), basis))
}

/// The number of hosts among the seeds.
fn machines(config: &Config) -> usize {
    let hosts = config.cluster.seeds.iter().map(|seed| seed.rsplit_once(':').map_or(seed.as_str(), |(host, _)| host));
    BTreeSet::from_iter(hosts).len().max(1)
}
