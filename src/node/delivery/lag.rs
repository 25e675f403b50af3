//! Compares what the actives have committed with what a receiver has accepted.
//! This runs outside the courier, so it also detects a stuck courier.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hotspare_types::{Epoch, Offset, PartitionId};

use crate::ports::Tenure;

const SAMPLE_GAP_MIN: Duration = Duration::from_secs(1);
/// The gap between samples grows with the lag, so that a lag of days needs only a few hundred samples.
const SAMPLES_PER_LAG: u32 = 16;

/// A courier's last report about a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accepted {
    pub(crate) epoch: Epoch,
    /// Each event before this offset is accepted, skipped, or covered by `due_at`.
    pub(crate) next: Offset,
    /// Since when the oldest event that the courier holds has been due. The end of a short alarm is due in the future.
    pub(crate) due_at: Option<Instant>,
    pub(crate) obstacle: Obstacle,
}

/// The likely cause of a lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Courier,
    Kafka,
    Lease,
    Replica,
    Receiver,
}

impl Obstacle {
    pub(crate) fn explain(self) -> &'static str {
        match self {
            Self::Courier => "the node's delivery has stopped. Repair: restart the node",
            Self::Kafka => {
                "Kafka does not return the events or the receiver's position. Repair: check the node's access to the alarm \
                 topic and the group coordinator, or drain the node"
            }
            Self::Lease => {
                "the node cannot confirm that it is still the active. Repair: restore its access to the changelog"
            }
            Self::Replica => "the active does not return its open alarms. Repair: switch the partition over",
            Self::Receiver => "the receiver has not accepted them. Repair: let it respond faster",
        }
    }
}

pub(crate) struct Lag {
    pub(crate) duration: Duration,
    pub(crate) partition: PartitionId,
    pub(crate) obstacle: Obstacle,
}

/// For each active, ends of the alarm topic that the receiver has not reached, and when they were first seen.
#[derive(Default)]
pub(crate) struct Commits(BTreeMap<PartitionId, VecDeque<(Offset, Instant)>>);

impl Commits {
    /// Returns the longest wait. `as_of` is the last time at which `accepted` was known to be current.
    pub(crate) fn lag(
        &mut self,
        tenures: &BTreeMap<PartitionId, Tenure>,
        accepted: &BTreeMap<PartitionId, Accepted>,
        as_of: Instant,
        now: Instant,
    ) -> Option<Lag> {
        self.0.retain(|partition, _| tenures.contains_key(partition));
        let lags = tenures.iter().filter_map(|(&partition, tenure)| {
            let accepted = accepted.get(&partition).filter(|accepted| accepted.epoch == tenure.epoch);
            let samples = self.0.entry(partition).or_default();
            let next = accepted.map_or(Offset(0), |accepted| accepted.next);
            sample(samples, next, tenure.alarms_end.unwrap_or(Offset(0)), now);
            let committed_at = samples.front().map(|(_, at)| *at);
            let since = committed_at.into_iter().chain(accepted.and_then(|accepted| accepted.due_at)).min()?;
            let obstacle = accepted.map_or(Obstacle::Courier, |accepted| accepted.obstacle);
            Some(Lag { duration: as_of - since, partition, obstacle })
        });
        lags.max_by_key(|lag| lag.duration)
    }
}

fn sample(samples: &mut VecDeque<(Offset, Instant)>, next: Offset, end: Offset, now: Instant) {
    // The end goes back if Kafka loses records.
    samples.retain(|(seen, _)| next < *seen && *seen <= end);
    let is_due = match samples.front().zip(samples.back()) {
        Some(((_, first_at), (last, last_at))) => {
            *last < end && now - *last_at >= SAMPLE_GAP_MIN.max((now - *first_at) / SAMPLES_PER_LAG)
        }
        None => next < end,
    };
    if is_due {
        samples.push_back((end, now));
    }
}
