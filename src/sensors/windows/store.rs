//! The state of one partition, with rollback of uncommitted changes.
//!
//! The active applies input records, builds the batch for one transaction, and then commits the batch or rolls it back.
//! A standby applies changelog records. Equal digests prove that both reach the same state.
//!
//! From the bottom up: `memory` holds bytes, `series` computes the windows of one series, `tables` hold all entries and can undo a
//! batch, `time` and `alarms` keep their own logic, and `engine` applies records to them. The other modules are the methods of
//! [`Store`].

mod alarms;
mod clock;
mod devices;
mod engine;
mod ids;
mod memory;
mod migrations;
mod open_batch;
mod operations;
mod part;
mod plans;
mod query;
mod records;
mod releases;
mod schemas;
mod series;
mod sizing;
mod state_machine;
mod stats;
mod streaks;
mod tables;
mod time;
mod time_facts;
mod trial;
mod work;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

pub use devices::DevicesPage;
use engine::Engine;
pub use hotspare_machine::batch::{BatchSize, ChangelogRecord, Output};
pub use hotspare_machine::record::DeadLetter;
use hotspare_machine::state_machine::{LimitUsage, StateMachine};
use hotspare_types::{Epoch, Offset, PartitionId};
pub use ids::SeriesId;
pub use memory::allocator::Backing;
pub use operations::Operation;
pub use plans::SettingsRequest;
pub use query::{AlarmPosition, Cursor, OpenWindow, Query, QueryKind, QueryPage, StaleCursor};
pub use releases::{Holding, HoldingsPage};
pub use schemas::StoredSchemas;
pub use sizing::SeriesCost;
pub use stats::{AlarmCount, Stats};
pub use tables::series::SeriesEvent;
pub use time_facts::{TimeFact, recorded_facts};
pub use trial::RuleCounts;
use xxhash_rust::xxh3::xxh3_64;

use crate::changelog::{ChangelogError, Counters, EntryKey, Progress};
use crate::settings::{Change, ReconfigureError, Settings};
use hotspare_readings::Reader;

pub type RestoreOutcome = hotspare_machine::changelog::RestoreOutcome<Counters>;
pub type Batch = hotspare_machine::batch::Batch<Counters>;

/// The complete state of one partition.
#[derive(Debug)]
pub struct Store {
    /// A random id that ties query cursors to this store, because series ids differ between stores.
    id: u64,
    settings: Arc<Settings>,
    reader: Reader,
    engine: Engine,
    progress: Option<Progress>,
    /// The previous settings, if the open batch changes the settings.
    previous_settings: Option<Arc<Settings>>,
    previous_commit: Option<PreviousCommit>,
    /// The time of the latest complete tick in this process. It is not part of the state.
    ticked_ms: Option<i64>,
}

/// The data needed to revert the last commit, apart from the old entries, which [`open_batch::OpenBatch`] keeps.
#[derive(Debug)]
struct PreviousCommit {
    progress: Option<Progress>,
    /// The previous settings, if the last commit changed the settings.
    settings: Option<Arc<Settings>>,
}

impl Store {
    /// Creates an empty store in memory.
    #[must_use]
    pub fn new(settings: Arc<Settings>, partition: PartitionId) -> Self {
        Self::with_backing(settings, partition, &Backing::Memory)
    }

    /// Creates an empty store that keeps its series in memory or in files.
    #[must_use]
    pub fn with_backing(settings: Arc<Settings>, partition: PartitionId, backing: &Backing) -> Self {
        Self {
            id: RandomState::new().hash_one(0),
            engine: Engine::new(&settings, partition, backing),
            settings,
            reader: Reader::default(),
            progress: None,
            previous_settings: None,
            previous_commit: None,
            ticked_ms: None,
        }
    }

    /// Switches to compatible new settings and returns the old ones. Call it only between batches.
    pub fn reconfigure(&mut self, settings: Arc<Settings>) -> Arc<Settings> {
        debug_assert!(!self.has_changes(), "settings changed during a batch");
        self.engine.reconfigure(&settings);
        std::mem::replace(&mut self.settings, settings)
    }

    /// Switches settings as part of the next batch, so that reverting the batch restores the old settings. Active only.
    pub fn reconfigure_in_batch(&mut self, settings: Arc<Settings>) {
        self.previous_settings = Some(self.reconfigure(settings));
    }

    /// Switches to the successor of the current settings as part of the next batch, and carries out the reset or set-back that it may record.
    pub fn apply_change(&mut self, settings: Arc<Settings>) {
        self.reconfigure_in_batch(settings);
        self.engine.apply_change(&self.settings);
    }

    /// Returns the settings that result from switching to `wanted` at this input offset, or the reason why the state
    /// cannot switch.
    pub fn plan_reconfiguration(&self, wanted: &Settings, offset: Offset) -> Result<Arc<Settings>, ReconfigureError> {
        self.settings.changed(wanted, self.change_at(offset)).map(Arc::new)
    }

    /// Returns the `Change` (offset, log time and newest event time) for new settings that take effect at this input offset.
    #[must_use]
    pub fn change_at(&self, offset: Offset) -> Change {
        Change {
            offset,
            log_time_ms: self.log_time_ms(),
            newest_ms: self.engine.newest_ms(),
            set_back_ms: None,
            idle_since_ms: None,
        }
    }

    /// Reserves capacity for this many additional entries.
    pub fn reserve(&mut self, entries: u64) {
        self.engine.reserve(usize::try_from(entries).unwrap_or(0));
    }

    /// Prefetches the series of an upcoming record into the CPU cache. This helps only if the record key is the device
    /// name.
    #[inline]
    pub fn prefetch(&mut self, key: &[u8]) {
        self.engine.prefetch_device(key);
    }

    /// Counts input records that Kafka deleted before they were read. Active only.
    pub fn count_lost(&mut self, records: u64) {
        self.engine.count_lost(records);
    }

    /// The size of the open batch.
    #[must_use]
    #[inline]
    pub fn pending(&self) -> BatchSize {
        self.engine.pending()
    }

    /// Whether anything was applied since the last commit.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        self.engine.has_changes()
    }

    /// Builds the transaction for all changes since the last commit. The batch stays open until [`Store::committed`] or
    /// [`Store::undo`], and repeated calls return the same batch.
    pub fn batch(&mut self, epoch: Epoch, next_input_offset: Offset) -> Batch {
        self.build_batch(epoch, next_input_offset, false)
    }

    fn build_batch(&mut self, epoch: Epoch, next_input_offset: Offset, takes_outputs: bool) -> Batch {
        self.previous_commit = None;
        let commit = self.progress.as_ref().map_or(0, |progress| progress.commit).saturating_add(1);
        self.engine.batch(&self.settings, epoch, commit, next_input_offset, takes_outputs)
    }

    /// Marks the batch last returned by [`Store::batch`] as committed. If the transaction fails later, call
    /// [`Store::revert_commit`]. Commits nothing if there is no batch or a record was applied since.
    pub fn committed(&mut self) {
        let progress = self.engine.committed();
        debug_assert!(progress.is_some(), "committed without a batch");
        if progress.is_some() {
            let progress = std::mem::replace(&mut self.progress, progress);
            self.previous_commit = Some(PreviousCommit { progress, settings: self.previous_settings.take() });
        }
    }

    /// Restores the exact state before the last commit, and discards anything applied since. Valid once after
    /// [`Store::committed`], until the next [`Store::batch`].
    pub fn revert_commit(&mut self) {
        self.undo();
        let Some(PreviousCommit { progress, settings }) = self.previous_commit.take() else {
            debug_assert!(false, "no commit to revert");
            return;
        };
        // Apply the old entries as if they came from the changelog.
        let entries = self.engine.take_undo_log();
        for ChangelogRecord { key, value } in entries.changelog() {
            let applied = self.apply_changelog(key, value);
            debug_assert!(applied.is_ok(), "invalid undo record: {applied:?}");
        }
        if let Some(settings) = settings {
            self.reconfigure(settings);
        }
        self.engine.restore_progress(&self.settings, progress.as_ref());
        self.progress = progress;
    }

    /// Restores the exact state of the last commit. This is safe after a panic in [`Store::apply`].
    pub fn undo(&mut self) {
        self.undo_compiled_schemas();
        self.engine.undo();
    }

    /// Applies a changelog record. The change may stay buffered until the next progress record or [`Store::flush`].
    /// Standby only, with no open batch.
    ///
    /// A corrupt record, or one from a newer version, returns an error and leaves the state unchanged.
    pub fn apply_changelog(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<RestoreOutcome, ChangelogError> {
        debug_assert!(!self.has_changes(), "a changelog record in an open batch");
        let damaged = || ChangelogError::corrupt(key, value, "malformed key");
        match EntryKey::decode(key).ok_or_else(damaged)? {
            EntryKey::Progress => {
                let value = value.ok_or_else(|| ChangelogError::corrupt(key, None, "progress without a value"))?;
                let progress = Progress::decode(value)?;
                self.engine.restore_progress(&self.settings, Some(&progress));
                self.progress = Some(progress.clone());
                self.previous_commit = None;
                Ok(RestoreOutcome::Progress(Box::new(progress)))
            }
            entry => {
                if let EntryKey::Schema(id) = entry {
                    self.compile_schema(id, key, value)?;
                }
                self.engine.restore_entry(&self.settings, entry, key, value)
            }
        }
    }

    /// Applies all buffered changelog records. Standby only.
    pub fn flush(&mut self) {
        self.engine.flush();
    }

    #[must_use]
    pub fn settings(&self) -> &Arc<Settings> {
        &self.settings
    }

    /// The progress record of the last commit, if any.
    #[must_use]
    pub fn progress(&self) -> Option<&Progress> {
        self.progress.as_ref()
    }

    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.engine.partition()
    }

    /// The counters, including the open batch.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        self.engine.counters()
    }

    /// The number of readings, valid or not, plus null records, up to the last commit. Since the last restore, it is counted
    /// independently of [`Counters::consumed`], so that an invariant can compare the two.
    #[must_use]
    pub fn consumed(&self) -> u64 {
        self.engine.committed_consumed()
    }

    /// The wrapping sum of the XXH3-128 hashes of all entries (key and value) at the last commit. It is updated
    /// incrementally and excludes the progress record.
    #[must_use]
    pub fn digest(&self) -> u128 {
        self.engine.digest().sum()
    }

    /// Computes the digest from scratch, including the open batch.
    #[must_use]
    pub fn recompute_digest(&self) -> u128 {
        hotspare_machine::state_machine::recompute_digest(self)
    }

    /// The number of entries as of the last commit.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.engine.digest().entries()
    }

    /// The memory that the store holds at the last commit, including working copies and buffers. Takes constant time.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let series = self.engine.series();
        self.engine.bytes() + (series.copies_bytes() + series.buffer_bytes() + self.engine.open().buffer_bytes()) as u64
    }

    /// Starts recording added and removed series for [`Store::take_series_events`]. Existing series count as added.
    pub fn watch_devices(&mut self) {
        self.engine.record_series_events();
    }

    /// Returns the series that were added or removed since the last call.
    pub fn take_series_events(&mut self) -> Vec<SeriesEvent> {
        self.engine.take_series_events()
    }

    /// Returns the device name of a series, unless its id has been reused for a device with a different hash.
    #[must_use]
    pub fn device_of(&self, series: SeriesId, device_hash: u64) -> Option<&str> {
        let device = self.engine.series().names_of(series)?.device;
        if xxh3_64(device.as_bytes()) == device_hash { Some(device) } else { None }
    }

    /// The limit of the state that is nearest to being reached, if any is set.
    #[must_use]
    pub fn nearest_limit(&self) -> Option<LimitUsage> {
        self.engine.nearest_limit(&self.settings)
    }

    /// Adds the names of the metrics that have a series to `names`, until it holds `max` names.
    pub fn collect_metrics(&self, names: &mut BTreeSet<String>, max: usize) {
        for metric in self.engine.series().metrics() {
            if names.len() >= max {
                break;
            }
            if !names.contains(metric) {
                names.insert(metric.to_owned());
            }
        }
    }

    /// The number of series.
    #[must_use]
    pub fn series(&self) -> usize {
        self.engine.series().len()
    }

    /// Calls `each` with the changelog key and value of every entry, in arbitrary order. Includes the open batch.
    pub fn for_each_entry(&self, each: impl FnMut(&[u8], &[u8])) {
        StateMachine::for_each_entry(self, each);
    }
}

#[cfg(test)]
mod tests;
