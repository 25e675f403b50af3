//! Lets an operator amend a changelog by appending a modified progress record. The state entries do not change.

use hotspare_kafka::{FenceResult, Log, Message, Topic};
use hotspare_machine::changelog::{Origin, PROGRESS_KEY, Progress, ProgressCounters};
use hotspare_os::task::block_on;
use hotspare_os::wall_clock_ms;
use hotspare_types::{InputPosition, Offset, PartitionId, WallTime};

use crate::last_commit::{LastCommit, last_commit};
use crate::reseed::RewriteError;

/// The warning that both `restart-input` commands print before they read a replaced topic.
pub const MIRROR_WARNING: &str = "warning: if the input topic was replaced by a copy (a mirror or a restore), --from start counts \
    readings twice and --from end skips readings. For a copy, use hotspare state import (docs/operate/backup-and-migration.md)";

/// A move of the input offset that an operator asked for with `restart-input`. Open windows stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InputRestart {
    /// The next input offset of the last commit.
    pub from: Offset,
    /// Where reading resumes.
    pub to: Offset,
    /// False if the input topic has been recreated since the last commit.
    pub is_same_topic: bool,
    /// False if the committed input offset is still valid.
    pub is_needed: bool,
    /// Log time of the last commit, in milliseconds.
    since_ms: i64,
}

impl InputRestart {
    /// Plans a restart, given the input topic's current id and offset range.
    #[must_use]
    pub fn new<C>(
        progress: &Progress<C>,
        origin: Option<&Origin>,
        topic_id: &str,
        (first, end): (Offset, Offset),
        position: InputPosition,
    ) -> Self {
        let from = progress.next_input_offset;
        let is_same_topic = origin.is_none_or(|origin| origin.topic_mismatch(topic_id, from).is_none());
        let to = match position {
            InputPosition::Start => first,
            InputPosition::End => end,
        };
        let is_needed = !is_same_topic || !(first..=end).contains(&from);
        Self { from, to, is_same_topic, is_needed, since_ms: progress.log_time_ms }
    }

    /// Marks `commit` as an input restart in its origin, and returns the number of skipped input records.
    #[must_use]
    pub fn record(&self, origin: &mut Origin, commit: u64) -> u64 {
        origin.begun_anew_at = commit;
        origin.input_leader_epoch = None;
        origin.imported_from.iter_mut().for_each(|source| source.input_end = Offset(0));
        self.lost()
    }

    /// The number of input records that the restart skips, or 0 (unknown) if the topic was recreated.
    #[must_use]
    pub fn lost(&self) -> u64 {
        if self.is_same_topic { u64::try_from(self.to.0 - self.from.0).unwrap_or(0) } else { 0 }
    }

    /// Describes the skipped input for the operator. `until_ms` is the timestamp of the first record after the gap, if known.
    #[must_use]
    pub fn describe(&self, until_ms: Option<i64>) -> String {
        let Self { from, to, since_ms, is_same_topic, .. } = *self;
        let since = WallTime(since_ms);
        let until = WallTime(until_ms.unwrap_or_else(wall_clock_ms).max(since_ms));
        let what = if !is_same_topic {
            format!("the input topic was recreated after offset {from}")
        } else if self.lost() == 0 {
            format!("the input ends before offset {from}")
        } else {
            format!("{} input records from offset {from} on were deleted unread", self.lost())
        };
        format!("{what}; reading resumed at {to}. Windows between {since} and {until} may lack readings")
    }
}

/// Fences the partition and appends a modified copy of its last readable progress record. Returns the new commit, or
/// `None` if there is no such record. An error leaves the changelog unchanged.
pub fn amend<C: ProgressCounters>(
    log: &dyn Log,
    partition: PartitionId,
    change: impl FnOnce(&mut Progress<C>, &mut Origin),
) -> Result<Option<LastCommit<C>>, RewriteError> {
    let FenceResult { mut writer, .. } = block_on(log.fence(partition))?;
    let Some(mut newest) = block_on(last_commit::<C>(log, partition))? else { return Ok(None) };
    let mut origin = newest.origin.take().unwrap_or_default();
    newest.progress.commit += 1;
    change(&mut newest.progress, &mut origin);
    let value = newest.progress.encode();
    let headers = origin.headers();
    let record = Message { topic: Topic::Changelog, key: Some(PROGRESS_KEY), value: Some(&value), headers: &headers };
    block_on(writer.transact(&[record]))?;
    Ok(Some(LastCommit { origin: Some(origin), ..newest }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_names_the_lost_records_and_the_windows_that_lack_them() {
        let (from, to) = (Offset(100), Offset(350));
        let lost = InputRestart { from, to, is_same_topic: true, is_needed: true, since_ms: 1_700_000_000_000 };
        assert_eq!(
            lost.describe(Some(1_700_000_060_000)),
            "250 input records from offset 100 on were deleted unread; reading resumed at 350. Windows between 2023-11-14T22:13:20.000Z \
             and 2023-11-14T22:14:20.000Z may lack readings"
        );
        assert!(
            InputRestart { is_same_topic: false, ..lost }.describe(None).starts_with("the input topic was recreated")
        );
        assert!(InputRestart { to: Offset(50), ..lost }.describe(None).starts_with("the input ends before offset 100"));
    }
}
