//! The interface between replication and the state that it replicates.

use std::fmt::Debug;
use std::ops::ControlFlow;
use std::sync::Arc;

use hotspare_types::{Epoch, InputPartition, Offset, PartitionId, WallTime};
use xxhash_rust::xxh3::xxh3_128;

use crate::batch::{Batch, BatchSize, Urgency};
use crate::changelog::{ChangelogError, Origin, Progress, ProgressCounters, RestoreOutcome};
use crate::record::InputRecord;
use crate::replay::{Deduplication, PublishedRecord};

mod operation;
mod timers;

pub use operation::{InputWait, MachineOperation, OperationContext, OperationStep};
pub use timers::{Arrival, Clock, InputObservation, Timers};

/// The deterministic state of one partition, stored as key-value entries.
///
/// An active applies input records to an *open batch* and seals the batch into a transaction. A standby restores the entries
/// of committed batches. Both must reach the same entries, wherever the batches were cut.
pub trait StateMachine: Deduplication + Timers + Send + Sized + 'static {
    type Settings: MachineSettings;
    type Counters: ProgressCounters;
    /// Node-local storage options, which must not affect the results.
    type Storage: Clone + Default + Send + Sync;
    /// What the machine adds to the status of a replica. Replication does not read it.
    type Stats: Clone + Debug + Default + Send + Sync;
    type Operation: MachineOperation<Self>;

    fn empty(settings: Arc<Self::Settings>, partition: PartitionId, storage: &Self::Storage) -> Self;

    fn settings(&self) -> &Arc<Self::Settings>;

    /// The progress record that was last sealed or restored.
    fn progress(&self) -> Option<&Progress<Self::Counters>>;

    /// Returns the state's digest and statistics. Must be cheap, because replicas call it in every loop iteration.
    fn summary(&self) -> Summary;

    /// Called after each commit.
    fn stats(&self) -> Self::Stats {
        Self::Stats::default()
    }

    /// Visits the key and value of every entry in any order, including the changes of the open batch.
    fn try_for_each_entry(&self, visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>) -> ControlFlow<()>;

    /// Like [`Self::try_for_each_entry`], without an early end.
    fn for_each_entry(&self, mut visit: impl FnMut(&[u8], &[u8])) {
        _ = self.try_for_each_entry(|key, value| {
            visit(key, value);
            ControlFlow::Continue(())
        });
    }

    /// Applies an input record to the open batch.
    fn apply(&mut self, record: &InputRecord<'_>);

    /// Counts a record on which [`Self::apply`] panicked, without applying it.
    fn reject(&mut self, record: &InputRecord<'_>);

    /// Counts input records that were deleted before they were read.
    fn count_lost(&mut self, records: u64);

    /// The size of the open batch.
    fn pending(&self) -> BatchSize;

    fn urgency(&self) -> Urgency {
        Urgency::Normal
    }

    /// Whether any batch may be urgent. Otherwise the urgent topic need not exist.
    fn uses_urgent_topic(&self) -> bool {
        false
    }

    /// Closes the open batch as the next commit, and opens a new batch.
    fn seal(&mut self, epoch: Epoch, next_input: Offset) -> Batch<Self::Counters>;

    /// Discards the open batch. Must also work after a panic in [`Self::apply`].
    fn roll_back(&mut self);

    /// Discards the open batch and the last sealed batch. Called at most once after each [`Self::seal`].
    fn unseal(&mut self);

    /// Applies a changelog record while the open batch is empty. An error leaves the state unchanged.
    ///
    /// Entries may be buffered until the next progress record or [`Self::flush`].
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<RestoreOutcome<Self::Counters>, ChangelogError>;

    /// Switches to compatible settings between two batches. If `is_committed` is false, the switch belongs to the next batch,
    /// and [`Self::unseal`] reverts it.
    fn switch_settings(&mut self, settings: Arc<Self::Settings>, is_committed: bool);

    /// Stores what only the old rules could derive. It precedes the first step under settings that [need a
    /// migration](MachineSettings::needs_migration), and may be repeated.
    fn begin_migration(&mut self) {}

    /// Plans a switch to newer computation rules, if this release has any: the migration, or else the newest rules.
    fn plan_upgrade(&self, _offset: Offset) -> Option<SettingsPlan<Self::Settings>> {
        None
    }

    /// The settings with which an empty state starts at `offset`, if Kafka had deleted input before the cluster started. `written_ms`
    /// is the time of the first record, if this partition has lost any.
    fn plan_cut_input(&self, _offset: Offset, _written_ms: Option<i64>, _now_ms: i64) -> Option<Arc<Self::Settings>> {
        None
    }

    /// Whether [`Self::apply`] stopped within its record to keep the batch small. The caller may commit, with that record as the
    /// next input, and must then apply it again.
    fn is_mid_record(&self) -> bool {
        false
    }

    /// Applies the entries that [`Self::restore`] has buffered.
    fn flush(&mut self) {}

    /// Hints that an input record with this key follows shortly.
    fn prefetch(&mut self, _key: &[u8]) {}

    /// Hints that this many entries are about to be restored.
    fn reserve(&mut self, _entries: u64) {}

    /// Describes the key of an entry for error messages.
    fn describe_key(_key: &[u8]) -> Option<String> {
        None
    }
}

/// The settings that determine a state machine's results, with the history of their changes. Every commit names them.
pub trait MachineSettings: Send + Sync + Sized + 'static {
    /// Identifies the settings and their history in progress records and checkpoints.
    fn hash(&self) -> u64;

    /// The hashes of all settings whose state can continue with these settings, starting with [`Self::hash`].
    fn compatible_hashes(self: &Arc<Self>) -> impl Iterator<Item = u64>;

    fn encode(&self) -> String;

    /// The number of changes that led to these settings, if they get a changelog record of their own. Otherwise every commit repeats them.
    fn record_number(&self) -> Option<u64> {
        None
    }

    /// Decodes the settings of a commit, if they have this hash and a node configured with `self` can run them.
    fn decode(&self, encoded: &str, hash: u64) -> Option<Self>;

    /// Finds the settings with this hash among the current and earlier versions of `self`.
    fn version(self: &Arc<Self>, hash: u64) -> Option<Arc<Self>>;

    /// Whether the rules are too old for this release. The active then switches them before it reads more input.
    fn needs_migration(&self) -> bool {
        false
    }

    /// Whether they result from [`StateMachine::plan_cut_input`].
    fn has_cut_input(&self) -> bool {
        false
    }

    /// The time up to which this partition's results may lack deleted input.
    fn partial_until(&self) -> Option<WallTime> {
        None
    }

    /// The same settings without their history, for a new partition.
    fn for_new_state(&self) -> Option<Self>;

    /// The settings with which an empty partition starts in a cluster of this format level. An error explains the refusal.
    fn for_format_level(self: &Arc<Self>, _level: u32) -> Result<Arc<Self>, String> {
        Ok(Arc::clone(self))
    }

    /// The keys whose values differ in a node's configuration.
    fn differing_keys(&self, configured: &Arc<Self>) -> Vec<String>;

    /// What a partition with these settings reads, if the settings say so.
    fn input_of(&self, _partition: PartitionId) -> Option<InputPartition> {
        None
    }

    /// The settings with which an empty partition starts to read this input. An error explains the refusal.
    fn for_input(self: &Arc<Self>, _input: &InputPartition) -> Result<Arc<Self>, String> {
        Ok(Arc::clone(self))
    }

    /// Whether the partitions of the cluster may read different topics.
    fn has_several_topics(&self) -> bool {
        false
    }

    /// Whether the partition has stopped reading for good. All its timers are due then.
    fn is_retired(&self) -> bool {
        false
    }

    /// Whether these settings need the urgent topic.
    fn needs_urgent_topic(&self) -> bool {
        false
    }

    /// Whether the settings of a commit are predecessors that are too old to appear in [`Self::compatible_hashes`].
    fn has_forgotten(&self, _origin: &Origin) -> bool {
        false
    }

    /// The deduplication key and version of a record. A lost record is not written again if a version at least as new is
    /// published. With `None`, the record is deduplicated by its bytes.
    fn identify(&self, _record: PublishedRecord<'_>) -> Option<(u128, u64)> {
        None
    }
}

/// The digest and statistics of a state.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    pub partition: PartitionId,
    /// The wrapping sum of `xxh3_128(key ++ value)` over all entries, without the open batch.
    pub digest: u128,
    /// The number of entries, without the open batch.
    pub entries: u64,
    /// Log time, including the open batch.
    pub log_time_ms: i64,
    /// Whether the open batch has consumed a record or advanced log time.
    pub has_changes: bool,
    /// The number of items consumed up to the last commit. One input record can hold several items.
    pub consumed: u64,
    /// The number of independent keys. One key can have several entries.
    pub keys: usize,
    /// Grows whenever this copy of the state gains a key.
    pub keys_added: u64,
    /// Whether the state has recently released keys that moved to another partition.
    pub has_moved_keys: bool,
    /// The approximate memory use.
    pub bytes: u64,
    /// The part of `bytes` that every replica needs, without the working copies and buffers of an active.
    pub stored_bytes: u64,
    /// The limit of the state that is nearest to being reached.
    pub limit: Option<LimitUsage>,
    /// The hash of the settings without their history, which is comparable with a configuration file.
    pub settings_hash: u64,
}

/// How much of a limit is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitUsage {
    /// What sets the limit, for messages.
    pub key: &'static str,
    pub used: u64,
    pub max: u64,
}

impl LimitUsage {
    #[must_use]
    pub fn percent(&self) -> u64 {
        self.used.saturating_mul(100) / self.max.max(1)
    }
}

/// A planned change of settings, or the reason why the change is refused.
pub type SettingsPlan<S> = Result<SettingsChange<S>, String>;

#[derive(Debug)]
pub struct SettingsChange<S> {
    /// `None` if the requested settings are already in force.
    pub settings: Option<Arc<S>>,
    /// The result to show to the operator.
    pub description: String,
}

/// Computes the digest from scratch, including the open batch.
pub fn recompute_digest(state: &impl StateMachine) -> u128 {
    let (mut digest, mut entry) = (0u128, Vec::new());
    state.for_each_entry(|key, value| {
        entry.clear();
        entry.extend_from_slice(key);
        entry.extend_from_slice(value);
        digest = digest.wrapping_add(xxh3_128(&entry));
    });
    digest
}

/// The settings of a state's last commit. A restored state may have newer ones already.
pub fn committed_settings<M: StateMachine>(state: &M) -> Arc<M::Settings> {
    let named = state.progress().and_then(|progress| state.settings().version(progress.semantics_hash));
    named.unwrap_or_else(|| Arc::clone(state.settings()))
}
