//! Plans and executes the changelog writes of `hotspare state import`, `state reseed` and `state discard`.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_device_table::{Catalog, Seal};
use hotspare_kafka::{Log, LogError, Message, Topic};
use hotspare_machine::changelog::RESEED_KEY;
use hotspare_os::task::block_on;
use hotspare_replica::checkpoint::CheckpointFile;
use hotspare_replica::reseed::{Limits, reseed_offline};
use hotspare_replica::restore::load_checkpoint;
use hotspare_types::{Offset, PartitionId};
use hotspare_windows::changelog::{Origin, Progress, VERSION};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;

use super::BackupError;
use super::changelog::newest_commit;
use super::manifest::Manifest;
use crate::topics;
use crate::topics::Severity;

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An import, reseed or discard that has been validated but not executed.
#[derive(Debug, Default)]
pub struct Plan {
    /// What was found, what will happen and what is at risk, for the operator.
    pub lines: Vec<String>,
    /// Partitions whose state is lost and that this plan does not restore.
    pub unrepaired: Vec<PartitionId>,
    pub(super) steps: Vec<Step>,
    /// It is written before the states that name it.
    pub(super) devices: Catalog,
    /// The versions that a mirror has copied, with offsets of the mirrored input.
    pub(super) seals: Vec<Seal>,
}

/// The planned write of one partition's state. The state is loaded on demand, so only one partition is in memory at a time.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) partition: PartitionId,
    /// The newest commit of the changelog when the plan was made.
    pub(super) found: Option<Progress>,
    /// The checkpoint to load the state from; `None` writes an empty state.
    pub(super) checkpoint: Option<CheckpointFile>,
    pub(super) settings: Arc<Settings>,
    /// The progress record to write. `load` fills in the digest, the entry count and the settings hash.
    pub(super) progress: Progress,
    pub(super) origin: Origin,
    /// Whether the input offsets in the checkpoint's facts are still valid.
    pub(super) keeps_facts: bool,
    /// The input before this offset pages nobody.
    pub(super) history_until: Option<Offset>,
}

impl Plan {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(super) fn add_devices(&mut self, manifest: &Manifest, backup: &Path) -> Result<(), BackupError> {
        self.devices = manifest.open_devices(backup)?;
        if let Some(change) = self.devices.newest().map(|version| &version.seal.change) {
            self.lines.push(format!(
                "device table: version {} with {} rows, unless its topic has a newer one",
                change.version, change.rows
            ));
        }
        Ok(())
    }

    /// The state that the plan would write, with its device table. `None` if the plan leaves the partition alone.
    pub fn state(&mut self, partition: PartitionId) -> Result<Option<Store>, BackupError> {
        let Some(step) = self.steps.iter_mut().find(|step| step.partition == partition) else { return Ok(None) };
        let mut store = step.load()?;
        if let Some(id) = store.missing_table() {
            store.supply_table(self.devices.get(id).map(|version| version.table.clone()).unwrap_or_default());
        }
        Ok(Some(store))
    }

    /// Creates the missing topics, writes the partitions one after the other, and reports each new commit to `done`.
    ///
    /// # Errors
    /// A topic is unusable, a node has committed since the plan was made, or Kafka fails. The operation can be planned again.
    pub fn execute(
        self,
        log: &dyn Log,
        config: &Config,
        mut done: impl FnMut(PartitionId, &Progress),
    ) -> Result<(), BackupError> {
        let report = topics::ensure(config, config.topics.create)?;
        if let Some(problem) = report.problems.iter().find(|problem| problem.severity == Severity::Fatal) {
            return Err(BackupError::Refused(problem.to_string()));
        }
        // Retired topics keep their partitions, but add none to a new changelog.
        let count = self.steps.iter().map(|step| step.partition.0 + 1).max().unwrap_or(0);
        for growth in report.growth(count) {
            topics::repair(config, &growth)?;
        }
        let deadline = Instant::now() + config.kafka.operation_timeout.get();
        self.steps.iter().for_each(|step| step.await_leaders(log, deadline));
        self.steps.iter().try_for_each(|step| step.check_unchanged(log))?;
        self.steps.iter().filter(|step| step.found.is_none()).try_for_each(|step| step.mark_unfinished(log))?;
        super::devices::import(log, &self.devices, &self.seals)?;
        let limits = Limits {
            entries: usize::try_from(config.active.commit_entries_max).unwrap_or(usize::MAX),
            bytes: usize::try_from(config.active.commit_bytes_max.get()).unwrap_or(usize::MAX),
        };
        for mut step in self.steps {
            let store = step.load()?;
            step.check_unchanged(log)?;
            let written = reseed_offline(log, &store, step.origin, limits);
            done(step.partition, &written.map_err(|error| BackupError::Unfinished(step.partition, error))?);
        }
        Ok(())
    }
}

impl Step {
    /// Builds the state that will be written.
    pub(super) fn load(&mut self) -> Result<Store, BackupError> {
        let mut store = Store::new(Arc::clone(&self.settings), self.partition);
        if let Some(checkpoint) = &mut self.checkpoint {
            load_checkpoint(&mut store, checkpoint)?;
        }
        let invalid = |error| BackupError::Refused(format!("partition {}: {error}", self.partition));
        if !self.keeps_facts {
            store.rebase_facts();
        }
        if let Some(until) = self.history_until {
            store.reopen_history(until);
        }
        let progress = Progress {
            digest: store.digest(),
            entries: store.entries(),
            semantics_hash: self.settings.hash(),
            ..self.progress.clone()
        };
        store.apply_changelog(Progress::key(), Some(&progress.encode())).map_err(invalid)?;
        Ok(store)
    }

    /// Metadata can list a new partition before its leader serves it. If the error outlasts the deadline, the next request reports it.
    fn await_leaders(&self, log: &dyn Log, deadline: Instant) {
        for topic in Topic::written(false) {
            while Instant::now() < deadline
                && matches!(log.bounds(*topic, self.partition), Err(LogError::Unavailable { .. }))
            {
                std::thread::sleep(LEADER_POLL_INTERVAL);
            }
        }
    }

    fn check_unchanged(&self, log: &dyn Log) -> Result<(), BackupError> {
        if newest_commit(log, self.partition)?.map(|newest| newest.progress) == self.found {
            return Ok(());
        }
        Err(BackupError::Refused(format!(
            "changelog partition {} is in use: it got a commit while this command ran. See hotspare status",
            self.partition
        )))
    }

    /// Writes a changelog record that marks a reseed as in progress, so that nodes do not start with an empty state if the
    /// command is interrupted.
    fn mark_unfinished(&self, log: &dyn Log) -> Result<(), BackupError> {
        let marker = Message { topic: Topic::Changelog, key: Some(RESEED_KEY), value: Some(&[VERSION]), headers: &[] };
        let written = block_on(block_on(log.fence(self.partition))?.writer.transact(&[marker]));
        written.map(drop).map_err(|error| BackupError::Unfinished(self.partition, error.into()))
    }
}
