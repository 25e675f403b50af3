//! Times the failovers after kills. The simulation knows both ends of such an outage, so the history must match closely.

use std::collections::BTreeMap;

use hotspare_cluster_core::history::{EventResult, HistoryEvent};
use hotspare_types::{Epoch, PartitionId};

use super::{Period, TOLERANCE_MS};

/// The reset of a connection and the response to a commit each take time to arrive.
const DELAY_MS: i64 = 20;

#[derive(Default)]
pub(super) struct Kills {
    /// By incarnation.
    pub(super) killed_at: BTreeMap<u64, i64>,
    /// The longest step of the clock. A message takes at least one.
    pub(super) step_ms: i64,
    /// The two samples between which the first commit of each epoch appeared.
    pub(super) first_commits: BTreeMap<(PartitionId, Epoch), Period>,
    /// The same for the first commit of input. An active that does not know the broker's clock begins with an empty commit.
    pub(super) first_inputs: BTreeMap<(PartitionId, Epoch), Period>,
}

impl Kills {
    /// Returns the number of failovers that it could judge.
    pub(super) fn check(&self, history: &[HistoryEvent]) -> Result<u64, String> {
        let delay_ms = DELAY_MS.max(2 * self.step_ms);
        let mut judged = 0;
        for event in history.iter().filter(|event| !follows_failure(event, history)) {
            let Some((seen, recorded_ms)) = self.downtime_ms(event).zip(event.downtime_ms()) else { continue };
            if !(seen.start - delay_ms..=seen.end + delay_ms).contains(&(recorded_ms as i64)) {
                return Err(format!(
                    "a failover took {seen:?} ms from the kill, but the history has {recorded_ms} ms: {event:?}"
                ));
            }
            // Coarse samples bound the failover, but not to within the delay.
            judged += u64::from(delay_ms == DELAY_MS && seen.end - seen.start <= DELAY_MS);
        }
        Ok(judged)
    }

    /// Bounds a failover that only a kill has caused, and that no other fault has held up.
    fn downtime_ms(&self, event: &HistoryEvent) -> Option<Period> {
        let killed_at = *self.killed_at.get(&event.from_incarnation)?;
        let commits = if event.readings_replayed > 0 { &self.first_inputs } else { &self.first_commits };
        let commit = commits.get(&(event.partition, event.epoch))?;
        let has_worked = self.first_commits.contains_key(&(event.partition, Epoch(event.epoch.0 - 1)));
        // Without a reset, the leader can only count from the last heartbeat or note.
        let was_reset = event.evidence.first().is_some_and(|evidence| evidence.what == "connection_reset");
        if !was_reset || !has_worked || commit.end - killed_at > TOLERANCE_MS {
            return None;
        }
        Some(commit.start - killed_at..commit.end - killed_at)
    }
}

/// A node that dies before it has reported its own promotion leaves that downtime to its successor.
fn follows_failure(event: &HistoryEvent, history: &[HistoryEvent]) -> bool {
    let mut predecessors =
        history.iter().filter(|it| it.partition == event.partition && it.epoch.0 + 1 == event.epoch.0);
    predecessors.any(|it| it.result == EventResult::Failed)
}
