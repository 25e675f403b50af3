//! Finds the last commit of a changelog partition by reading only its tail.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_kafka::{LogError, Record, Topic, Topics};
use hotspare_machine::changelog::{Origin, PROGRESS_KEY, Progress, ProgressCounters, SETTINGS_KEY, SettingsRecord};
use hotspare_machine::state_machine::{MachineSettings, StateMachine};
use hotspare_types::{Epoch, Offset, PartitionId};

use crate::scan::{STALL_TIMEOUT, read_through};

/// The initial length of the searched tail. It grows eightfold until it contains a progress record.
const LOOK_BACK: i64 = 1_000;

/// The last readable progress record of a changelog partition.
#[derive(Clone, Debug)]
pub struct LastCommit<C> {
    pub progress: Progress<C>,
    pub origin: Option<Origin>,
    /// The record's timestamp, in Unix milliseconds.
    pub at_ms: i64,
    /// False if an unreadable progress record follows this one.
    pub is_last: bool,
}

impl<C> LastCommit<C> {
    /// Whether [`last_commit_with_settings`] has not found the record that the commit names.
    pub fn lacks_settings(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.settings_record.is_some() && origin.settings.is_empty())
    }
}

type EffectiveSettings<M> = (Option<LastCommit<<M as StateMachine>::Counters>>, Arc<<M as StateMachine>::Settings>);

/// Returns the last commit of a partition and the settings that the commit names.
///
/// A partition without commits inherits the settings of partition 0. The node's `own` settings apply if partition 0 is
/// empty too, or if this version cannot decode the named settings.
pub async fn effective_settings<M: StateMachine>(
    log: &dyn Topics,
    own: &Arc<M::Settings>,
    partition: PartitionId,
) -> Result<EffectiveSettings<M>, LogError> {
    let recorded = |newest: &LastCommit<M::Counters>| {
        let hash = newest.progress.semantics_hash;
        own.version(hash).or_else(|| own.decode(&newest.origin.as_ref()?.settings, hash).map(Arc::new))
    };
    let found = last_commit_with_settings(log, partition).await?;
    let settings = match &found {
        Some(newest) => recorded(newest),
        None if partition == PartitionId(0) => None,
        None => last_commit_with_settings(log, PartitionId(0))
            .await?
            .as_ref()
            .and_then(recorded)
            .and_then(|settings| settings.for_new_state())
            .map(Arc::new),
    };
    Ok((found, settings.unwrap_or_else(|| Arc::clone(own))))
}

/// If the cluster has several input topics, returns the settings of each partition that has a commit, and tells `log` what those
/// partitions read.
pub async fn read_inputs<M: StateMachine>(
    log: &dyn Topics,
    own: &Arc<M::Settings>,
) -> Result<Option<BTreeMap<PartitionId, Arc<M::Settings>>>, LogError> {
    let mut has_several_topics = own.has_several_topics();
    let mut all = BTreeMap::new();
    for partition in (0..log.partitions(Topic::Changelog)?.unwrap_or(0)).map(PartitionId) {
        let (newest, settings) = effective_settings::<M>(log, own, partition).await?;
        has_several_topics |= settings.has_several_topics();
        if !has_several_topics {
            break;
        }
        if newest.is_some()
            && let Some(input) = settings.input_of(partition)
        {
            log.inputs().set(partition, input);
            all.insert(partition, settings);
        }
    }
    Ok(has_several_topics.then_some(all))
}

/// The epoch of the last commit, or 0 if there is none. Epochs never decrease.
pub async fn highest_epoch<C: ProgressCounters>(log: &dyn Topics, partition: PartitionId) -> Result<Epoch, LogError> {
    Ok(last_commit::<C>(log, partition).await?.map_or(Epoch(0), |newest| newest.progress.epoch))
}

/// Like [`last_commit`], but the origin also has the text of the settings if they are in a record of their own.
pub async fn last_commit_with_settings<C: ProgressCounters>(
    log: &dyn Topics,
    partition: PartitionId,
) -> Result<Option<LastCommit<C>>, LogError> {
    let mut newest = last_commit::<C>(log, partition).await?;
    if let Some(LastCommit { progress, origin: Some(origin), .. }) = &mut newest
        && let Some(pointer) = origin.settings_record
    {
        origin.settings = read_settings(log, partition, pointer.from, progress.semantics_hash).await?;
    }
    Ok(newest)
}

/// Returns an empty text if the changelog has lost the record.
async fn read_settings(log: &dyn Topics, partition: PartitionId, from: Offset, hash: u64) -> Result<String, LogError> {
    let (start, end) = log.range(Topic::Changelog, partition).await?;
    let from = from.max(start).min(end);
    // A copy of the changelog has other offsets.
    for range in [from..Offset(from.0 + LOOK_BACK).min(end), start..end] {
        let mut text = None;
        let visit = |record: &Record<'_>| {
            if record.key == Some(SETTINGS_KEY)
                && let Some(found) = record.value.and_then(SettingsRecord::decode)
                && found.hash == hash
            {
                text = Some(found.text);
            }
        };
        read_through(&mut *log.reader(Topic::Changelog, "newest")?, partition, range, STALL_TIMEOUT, visit).await?;
        if let Some(text) = text {
            return Ok(text);
        }
    }
    Ok(String::new())
}

/// Finds the last readable progress record, if any.
pub async fn last_commit<C: ProgressCounters>(
    log: &dyn Topics,
    partition: PartitionId,
) -> Result<Option<LastCommit<C>>, LogError> {
    let (start, end) = log.range(Topic::Changelog, partition).await?;
    let mut look_back = LOOK_BACK;
    let mut from = end;
    let mut newest = None;
    while newest.is_none() && from > start {
        from = Offset(start.0.max(end.0.saturating_sub(look_back)));
        look_back = look_back.saturating_mul(8);
        let visit = |record: &Record<'_>| {
            if record.key != Some(PROGRESS_KEY) {
                return;
            }
            if let Some(Ok(progress)) = record.value.map(Progress::decode) {
                let origin = Origin::from_headers(&record.headers());
                let at_ms = record.timestamp_ms;
                newest = Some(LastCommit { progress, origin, at_ms, is_last: true });
            } else if let Some(newest) = &mut newest {
                newest.is_last = false;
            }
        };
        read_through(&mut *log.reader(Topic::Changelog, "newest")?, partition, from..end, STALL_TIMEOUT, visit).await?;
    }
    Ok(newest)
}
