//! Computes the windows of a time range again from the input, for `hotspare recompute`. Never touches the cluster's state.

mod range;
mod results;

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use hotspare_config::Config;
use hotspare_kafka::{Topic, Topics};
use hotspare_registry::{RegistryError, SchemaSource};
use hotspare_system::wall_clock_ms;
use hotspare_types::{Epoch, Offset, PartitionId, WallTime};
use hotspare_windows::changelog::EntryKey;
use hotspare_windows::formats::InputRecord;
use hotspare_windows::store::{Store, StoredSchemas};
use hotspare_windows::window::final_bounds;
pub use results::Results;

use self::range::Coverage;
use crate::observer::Observer;
use crate::verify::reader::{RangeReader, input_record};
use crate::verify::{self, VerifyError};

const BATCH_RECORDS_MAX: u64 = 1000;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Selects the windows that overlap the event times `from..to`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub from: WallTime,
    pub to: WallTime,
    /// Empty selects all devices.
    pub devices: Vec<String>,
    /// Whether to compute windows of which retention may have deleted readings.
    pub allow_partial: bool,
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
    pub counted: u64,
    pub late: u64,
    pub missing: u64,
    pub rejected: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum RecomputeError {
    #[error(
        "the input no longer holds the whole range: partition {partition} begins at offset {begin}, so it is sure to have all \
         readings only after {complete_after}, and the windows need them from {needed} on. Repair: choose a later --from, or \
         accept windows that may lack readings with --allow-partial"
    )]
    Incomplete { partition: PartitionId, begin: Offset, complete_after: WallTime, needed: WallTime },
    #[error(transparent)]
    Read(#[from] VerifyError),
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
    let (log, stop, now_ms): (&dyn Topics, _, _) = (&log, AtomicBool::new(false), wall_clock_ms());
    let mut plans = Vec::new();
    for partition in verify::partitions(config, log, &verify::Options::default())? {
        let input = RangeReader { log, topic: Topic::Input, name: &config.input.topic, partition, stop: &stop };
        plans.push((Coverage::find(&input, config.semantics(), options, now_ms)?, input));
    }
    let offsets_total = plans.iter().map(|(coverage, _)| coverage.end.0 - coverage.start.0).sum();
    let report = Report { offsets_total, ..Report::default() };
    let mut run = Run { config, options, now_ms, results: Results::new(config)?, report, progress };
    for (coverage, input) in &plans {
        run.partition(coverage, input)?;
    }
    Ok((run.results, run.report))
}

/// The schemas in the cluster's changelog, which the registry may have deleted since.
fn stored_schemas(config: &Config, input: &RangeReader<'_>) -> Result<StoredSchemas, VerifyError> {
    let mut store = Store::new(Arc::clone(config.semantics()), input.partition);
    if store.uses_registry()
        && input.log.partitions(Topic::Changelog).is_ok_and(|count| count > Some(input.partition.0))
    {
        let changelog = RangeReader { topic: Topic::Changelog, name: config.topics.changelog(), ..*input };
        let (begin, end) = changelog.bounds()?;
        changelog.read(begin, end, |record| {
            if let Some(key) = record.key.filter(|key| matches!(EntryKey::decode(key), Some(EntryKey::Schema(_)))) {
                // The registry supplies a schema whose entry is unreadable.
                store.apply_changelog(key, record.value).ok();
            }
        })?;
    }
    Ok(store.stored_schemas())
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
    fn partition(&mut self, coverage: &Coverage, input: &RangeReader<'_>) -> Result<(), RecomputeError> {
        let mut store = Store::new(Arc::clone(self.config.semantics()), input.partition);
        let mut schemas = SchemaSource::new(&self.config.schema_registry, stored_schemas(self.config, input)?);
        let base = self.report.offsets_read - coverage.start.0;
        input.try_read(coverage.start, coverage.end, |record| {
            self.report.offsets_read = base + record.offset.0;
            let record = input_record(record);
            schemas.supply(&mut store, &record)?;
            self.apply(&mut store, &record, coverage)
        })?;
        self.report.offsets_read = base + coverage.end.0;
        self.commit(&mut store, coverage)?;
        let closed = self.report.windows;
        store.close_all(self.options.to.0);
        self.commit(&mut store, coverage)?;
        let (report, counters) = (&mut self.report, store.counters());
        report.still_open += report.windows - closed;
        report.counted += counters.counted;
        report.late += counters.late;
        report.missing += counters.missing;
        report.rejected += counters.rejected.by_name().into_iter().map(|(_, count)| count).sum::<u64>();
        Ok(())
    }

    fn apply(
        &mut self,
        store: &mut Store,
        record: &InputRecord<'_>,
        coverage: &Coverage,
    ) -> Result<(), RecomputeError> {
        store.apply(record);
        let pending = store.pending();
        if pending.records >= BATCH_RECORDS_MAX || pending.bytes >= BATCH_BYTES_MAX {
            self.commit(store, coverage)?;
        }
        Ok(())
    }

    /// Moves the selected final outputs of the open batch to the results.
    fn commit(&mut self, store: &mut Store, coverage: &Coverage) -> Result<(), RecomputeError> {
        let batch = store.batch(Epoch(0), Offset(0));
        store.committed();
        let Options { from, to, devices, .. } = self.options;
        let is_selected = |key: &[u8]| devices.is_empty() || devices.iter().any(|device| device.as_bytes() == key);
        for output in batch.outputs().filter(|output| is_selected(output.key)) {
            match final_bounds(store.semantics().output().format, output.value) {
                Some((start_ms, end_ms)) if end_ms <= from.0 || start_ms >= to.0 => {}
                Some((_, end_ms)) if end_ms > self.now_ms => self.report.unfinished += 1,
                Some((start_ms, _)) => {
                    // Only the readings tell where a session starts.
                    coverage.check(start_ms)?;
                    self.results.push(output.key, output.value)?;
                    self.report.windows += 1;
                }
                None => {}
            }
        }
        (self.progress)(&self.report);
        Ok(())
    }
}
