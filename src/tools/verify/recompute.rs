//! Computes the windows of a time range again from the input, for `hotspare recompute`. Never touches the cluster's state.

mod cluster;
mod comparison;
mod pass;
mod range;
mod results;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use hotspare_config::Config;
use hotspare_device_table::TableReader;
use hotspare_kafka::{LogError, Topic, Topics};
use hotspare_os::task::block_on;
use hotspare_os::wall_clock_ms;
use hotspare_registry::RegistryError;
use hotspare_replica::last_commit::{effective_settings, read_inputs};
use hotspare_types::{InputPartition, PartitionId, WallTime};
use hotspare_windows::changelog::{ReplayPoint, TableSwitch};
use hotspare_windows::devices::DeviceTable;
use hotspare_windows::store::Store;
pub use range::Loss;
pub use results::Results;

use self::cluster::Cluster;
use self::pass::{Event, Pass};
use self::range::Coverage;
use crate::observer::Observer;
use crate::verify::reader::RangeReader;
use crate::verify::{self, VerifyError};

/// Selects the windows that overlap the event times `from..to`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub from: WallTime,
    pub to: WallTime,
    /// Empty selects all devices.
    pub devices: Vec<String>,
    /// Whether to compute windows whose readings may no longer all be in the input.
    pub allow_partial: bool,
    /// Gives all readings their labels, instead of the versions that the cluster has used.
    pub table: Option<DeviceTable>,
}

impl Options {
    fn has_device(&self, name: &[u8]) -> bool {
        self.devices.is_empty() || self.devices.iter().any(|device| device.as_bytes() == name)
    }
}

/// What the broker says about the input topic.
#[derive(Clone, Debug, Default)]
struct InputTopic {
    /// Empty if it is not known.
    id: String,
    is_compacted: bool,
    has_append_time: bool,
}

impl InputTopic {
    /// Returns the default if the broker does not describe the topic, because that needs a permission of its own.
    fn describe(config: &Config) -> Self {
        let name = config.input.topic.as_str();
        let found = config.kafka_admin().find(&[name]).ok().and_then(|mut found| found.topics.remove(name));
        let Some(topic) = found else { return Self::default() };
        let has = |key: &str, value: &str| topic.settings.get(key).is_some_and(|found| found.contains(value));
        let (is_compacted, has_append_time) =
            (has("cleanup.policy", "compact"), has("message.timestamp.type", "LogAppendTime"));
        Self { id: topic.id, is_compacted, has_append_time }
    }
}

/// The counts of a recomputation. The outcomes cover all records that were read, also outside the selection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub offsets_read: i64,
    pub offsets_total: i64,
    pub windows: u64,
    /// Windows that were computed, but that a later reading could still change.
    pub still_open: u64,
    /// Windows that were left out because they end in the future.
    pub unfinished: u64,
    /// Partitions whose range begins before their oldest recorded version of the device table. That version stands in.
    pub before_oldest_table: u64,
    pub counted: u64,
    pub late: u64,
    pub missing: u64,
    pub rejected: u64,
}

const REPAIR: &str = "Repair: choose a later --since, or accept windows that may lack readings with --allow-partial";

#[derive(Debug, thiserror::Error)]
pub enum RecomputeError {
    #[error(
        "the input no longer holds the whole range: partition {partition} {loss}, so it is known to be complete only \
         after {complete_after}, but the windows need readings from {needed} on. {REPAIR}"
    )]
    Incomplete { partition: PartitionId, loss: Loss, complete_after: WallTime, needed: WallTime },
    #[error(
        "the input no longer holds the whole range: partition {partition} lacks records, and the remaining ones do not reproduce {windows} of \
         the cluster's windows. The last of these ends at {last_end}. {REPAIR}"
    )]
    Differs { partition: PartitionId, windows: u64, last_end: WallTime },
    #[error(
        "partition {partition} lacks records, and an older release has computed part of the range, so the remaining records cannot be \
         checked against its windows. {REPAIR}"
    )]
    OlderRules { partition: PartitionId },
    #[error(transparent)]
    Read(#[from] VerifyError),
    #[error("{0}, or name a table with --devices FILE")]
    Table(VerifyError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error("cannot use a temporary file: {0}. Repair: set TMPDIR to a folder with free space")]
    Scratch(#[from] io::Error),
}

/// Computes the selected windows with the settings of `config`, and calls `progress` as it reads. Blocks.
pub fn run(
    config: &Config,
    options: &Options,
    progress: &mut dyn FnMut(&Report),
) -> Result<(Results, Report), RecomputeError> {
    let log = Observer::new(config).map_err(|source| VerifyError::Log { what: "from Kafka".to_owned(), source })?;
    // Without a changelog there is no cluster to agree with. `Cluster::find` reports other errors.
    let in_force = block_on(effective_settings::<Store>(&log, config.settings(), PartitionId(0)));
    let settings = in_force.map_or_else(|_| Arc::clone(config.settings()), |(_, it)| config.settings().beside(&it));
    let config = &config.with_settings(settings);
    let partitions = partition_configs(config, &log)?;
    let mut topics = BTreeMap::new();
    for (_, own) in &partitions {
        topics.entry(own.input.topic.as_str()).or_insert_with(|| InputTopic::describe(own));
    }
    let partitions: Vec<_> = partitions.iter().map(|(id, own)| (*id, own, &topics[own.input.topic.as_str()])).collect();
    run_on(config, (&log, &partitions), options, progress)
}

/// The configuration of each input partition. Partitions that a cluster reads keep their numbers, and retired ones are left out.
fn partition_configs(config: &Config, log: &Observer) -> Result<Vec<(PartitionId, Config)>, VerifyError> {
    let numbers = (0..).map(PartitionId);
    if !config.input.has_several_topics() {
        return Ok(numbers.zip(vec![config.clone(); verify::input_partitions(config, log)? as usize]).collect());
    }
    let error = |source| VerifyError::Log { what: "the input topics".to_owned(), source };
    let recorded = block_on(read_inputs::<Store>(log, config.settings())).map_err(error)?.unwrap_or_default();
    let known = (0..recorded.keys().last().map_or(0, |last| last.0 + 1)).map(|it| log.inputs().get(PartitionId(it)));
    let found = config.find_inputs(&config.input, |names| config.kafka_admin().list_topics(names)).map_err(error)?;
    if let Some(missing) =
        config.input.topics.iter().find(|it| !found.contains_key(*it) && !config.input.is_retired(it))
    {
        return Err(VerifyError::NoTopic(missing.clone()));
    }
    let inputs =
        numbers.zip(InputPartition::number(known, &found)).filter(|(_, input)| found.contains_key(&input.topic));
    let configure = |(partition, input): (PartitionId, InputPartition)| {
        let own = config.for_input(&input).map_err(|why| error(LogError::Configuration(why)))?;
        log.inputs().set(partition, input);
        Ok((partition, own))
    };
    inputs.map(configure).collect()
}

fn run_on(
    config: &Config,
    (log, partitions): (&dyn Topics, &[(PartitionId, &Config, &InputTopic)]),
    options: &Options,
    progress: &mut dyn FnMut(&Report),
) -> Result<(Results, Report), RecomputeError> {
    let (stop, now_ms) = (AtomicBool::new(false), wall_clock_ms());
    let (mut plans, mut report) = (Vec::new(), Report::default());
    for &(partition, config, topic) in partitions {
        let input = RangeReader { log, topic: Topic::Input, name: &config.input.topic, partition, stop: &stop };
        let found = Cluster::find(config, &input, &topic.id);
        let cluster = if options.allow_partial { found.unwrap_or(None) } else { found? };
        let known = cluster.as_ref().filter(|_| !options.allow_partial);
        let coverage = Coverage::find((&input, topic), (config.settings(), known), options, now_ms)?;
        let needs_check = known.is_some() && coverage.loss.is_some();
        report.offsets_total += (coverage.end.0 - coverage.start.0) * (1 + i64::from(needs_check));
        plans.push((config, input, coverage, cluster, needs_check));
    }
    for (config, input, coverage, cluster, needs_check) in &plans {
        let Some(cluster) = cluster.as_ref().filter(|_| *needs_check) else { continue };
        let done = report.offsets_read + coverage.end.0 - coverage.start.0;
        cluster.check_windows(config, options, (input, coverage), |offsets| {
            report.offsets_read = done.min(report.offsets_read + offsets);
            progress(&report);
        })?;
        report.offsets_read = done;
    }
    let mut run = Run { config, options, now_ms, results: Results::new(config)?, report, progress };
    for (config, input, coverage, cluster, _) in &plans {
        run.config = config;
        run.partition(coverage, input, cluster.as_ref())?;
    }
    Ok((run.results, run.report))
}

struct Run<'a> {
    config: &'a Config,
    options: &'a Options,
    now_ms: i64,
    results: Results,
    report: Report,
    progress: &'a mut dyn FnMut(&Report),
}

impl Run<'_> {
    fn partition(
        &mut self,
        coverage: &Coverage,
        input: &RangeReader<'_>,
        cluster: Option<&Cluster>,
    ) -> Result<(), RecomputeError> {
        let mut settings = Arc::clone(self.config.settings());
        if let Some(recorded) = cluster.and_then(|cluster| cluster.settings.first()) {
            settings = Arc::new(settings.with_cut_input_of(recorded));
        }
        let store = Store::new(settings, input.partition);
        let mut pass = Pass::new(store, self.options);
        pass.schedule.facts = cluster.map(|cluster| cluster.facts(self.config, input)).transpose()?.unwrap_or_default();
        if self.config.settings().has_column_labels() {
            self.choose_tables(&mut pass, coverage, input, cluster)?;
        }
        pass.read(self.config, input, coverage.start..coverage.end, &mut |event| self.note(event, coverage))?;
        let closed = self.report.windows;
        pass.close(&mut |event| self.note(event, coverage))?;
        let report = &mut self.report;
        let counters = pass.replay.store.counters();
        report.still_open += report.windows - closed;
        report.counted += counters.counted;
        report.late += counters.late;
        report.missing += counters.missing;
        report.rejected += counters.rejected.total();
        Ok(())
    }

    /// Takes the given device table, else the cluster's recorded switches, else the newest version.
    fn choose_tables(
        &mut self,
        pass: &mut Pass<'_>,
        coverage: &Coverage,
        input: &RangeReader<'_>,
        cluster: Option<&Cluster>,
    ) -> Result<(), VerifyError> {
        if let Some(table) = &self.options.table {
            pass.replay.store.supply_table(table.clone());
            return Ok(());
        }
        let mut switches = cluster.map(|cluster| cluster.switches(self.config, input)).transpose()?.unwrap_or_default();
        match switches.front_mut() {
            Some(oldest) if oldest.number > 1 && oldest.point.before > coverage.start => {
                oldest.point.before = coverage.start;
                self.report.before_oldest_table += 1;
            }
            Some(_) => {}
            None => {
                let newest = TableReader::new(input.log).version(None).map_err(verify::tables::unreadable)?;
                pass.replay.store.supply_table(newest.unwrap_or_default());
            }
        }
        for switch in switches {
            // Other settings have another log time, so only the offset applies. A version that no record uses may be gone.
            let point =
                ReplayPoint { before: switch.point.before.max(coverage.start), changes: 0, log_time_ms: i64::MIN };
            pass.schedule.switches.pop_back_if(|(previous, _)| previous.point == point);
            pass.schedule.switches.push_back((TableSwitch { point, ..switch }, self.now_ms));
        }
        Ok(())
    }

    fn note(&mut self, event: Event<'_>, coverage: &Coverage) -> Result<(), RecomputeError> {
        match event {
            Event::Read(offsets) => self.report.offsets_read += offsets,
            Event::Window(_, bounds) if bounds.end > self.now_ms => self.report.unfinished += 1,
            Event::Window(output, bounds) => {
                // Only the readings tell where a session starts.
                coverage.check(bounds.start)?;
                self.results.push(output.key, output.value)?;
                self.report.windows += 1;
            }
        }
        (self.progress)(&self.report);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
