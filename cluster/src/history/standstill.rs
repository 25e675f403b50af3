//! Standstills: periods in which partitions processed nothing, with or without a failover. Pure: no clock and no IO.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hotspare_types::{PartitionId, WallTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const STANDSTILLS_MAX: usize = 1_000;
/// Reports with the same cause belong to one standstill unless this much time lies between them.
const MERGE_WITHIN_MS: u64 = 10_000;

/// Why partitions stood still.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StandstillCause {
    /// No node reached Kafka.
    KafkaUnreachable,
    /// There was no active, or the active did not commit.
    NoProgress,
}

/// How the nodes ended that a standstill waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Stop {
    /// They were shut down, for example with SIGTERM.
    Planned,
    /// They crashed, were killed, or lost their machines.
    Unplanned,
}

/// A period in which partitions processed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Standstill {
    /// When the first partition stopped.
    pub at: WallTime,
    /// When the last partition resumed. Advances while the standstill lasts.
    pub until: WallTime,
    pub cause: StandstillCause,
    /// Present if the partitions waited for nodes to start again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<Stop>,
    pub partitions: BTreeSet<PartitionId>,
    /// The lost time of all partitions added up, in milliseconds.
    pub unavailable_ms: u64,
    /// The part of `unavailable_ms` that the `total_ms` of a failover or switchover also covers.
    pub overlap_ms: u64,
}

/// The Raft leader's report of the partitions that stand still.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StandstillReport {
    pub(crate) at: WallTime,
    pub(crate) cause: StandstillCause,
    /// Programs before format level 6 ignore this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop: Option<Stop>,
    /// Each partition, with the milliseconds for which it has stood still.
    pub(crate) partitions: Vec<(PartitionId, u64)>,
}

/// The newest standstills. No moment of a partition counts twice, whichever leaders report it and however often.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Standstills {
    /// Newest last.
    pub(crate) list: VecDeque<Standstill>,
    counted_until: BTreeMap<PartitionId, WallTime>,
}

impl Standstills {
    pub(crate) fn is_empty(&self) -> bool {
        self.counted_until.is_empty()
    }

    /// The start of the oldest standstill, if older ones may have been dropped.
    pub(super) fn trimmed_before(&self) -> Option<WallTime> {
        self.list.front().filter(|_| self.list.len() >= STANDSTILLS_MAX).map(|oldest| oldest.at)
    }

    /// Returns the partition-milliseconds that were not counted before.
    pub(super) fn record(&mut self, report: &StandstillReport) -> u64 {
        let StandstillReport { at: until, cause, stop, .. } = *report;
        let mut new =
            Standstill { at: until, until, cause, stop, partitions: BTreeSet::new(), unavailable_ms: 0, overlap_ms: 0 };
        let mut overlap_ms = 0;
        for &(partition, for_ms) in &report.partitions {
            if stop.is_some() {
                // A stop is reported after its end, and so begins before what a slow restart has reported.
                overlap_ms += self.record_promotion(partition, until, for_ms);
            }
            let counted = self.counted_until.insert(partition, until).filter(|_| stop.is_none());
            let new_ms = counted.map_or(for_ms, |counted| for_ms.min(until.ms_since(counted)));
            new.at = new.at.min(until.before(new_ms));
            new.unavailable_ms += new_ms;
            new.partitions.insert(partition);
        }
        let added_ms = new.unavailable_ms;
        match self.list.back_mut() {
            Some(last) if (last.cause, last.stop) == (cause, stop) && new.at <= last.until.after(MERGE_WITHIN_MS) => {
                (last.at, last.until) = (last.at.min(new.at), last.until.max(until));
                last.unavailable_ms += added_ms;
                last.partitions.append(&mut new.partitions);
            }
            _ => self.list.push_back(new),
        }
        if self.list.len() > STANDSTILLS_MAX {
            self.list.pop_front();
        }
        added_ms - overlap_ms
    }

    /// Notes a promotion that ended at `end`. Returns how much of its duration standstills have already counted.
    pub(super) fn record_promotion(&mut self, partition: PartitionId, end: WallTime, total_ms: u64) -> u64 {
        let Some(counted) = self.counted_until.get_mut(&partition) else { return 0 };
        let (start, counted) = (end.before(total_ms), std::mem::replace(counted, end).min(end));
        let mut left_ms = counted.ms_since(start);
        let mut overlap_ms = 0;
        for standstill in self.list.iter_mut().filter(|standstill| standstill.partitions.contains(&partition)) {
            let limit_ms = left_ms.min(standstill.unavailable_ms.saturating_sub(standstill.overlap_ms));
            let shared_ms = standstill.until.min(counted).ms_since(standstill.at.max(start)).min(limit_ms);
            standstill.overlap_ms += shared_ms;
            (overlap_ms, left_ms) = (overlap_ms + shared_ms, left_ms - shared_ms);
        }
        overlap_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(at_s: i64, partitions: u32, for_s: u64) -> StandstillReport {
        let partitions = (0..partitions).map(|partition| (PartitionId(partition), for_s * 1000)).collect();
        StandstillReport { at: WallTime(at_s * 1000), cause: StandstillCause::KafkaUnreachable, stop: None, partitions }
    }

    #[test]
    fn repeated_reports_extend_one_standstill() {
        let mut standstills = Standstills::default();
        let reports =
            [report(105, 4, 5), report(105, 4, 5), report(234, 4, 134), report(236, 1, 136), report(900, 1, 7)];
        assert_eq!(reports.map(|report| standstills.record(&report)), [20_000, 0, 516_000, 2_000, 7_000]);
        let periods: Vec<_> = standstills.list.iter().map(|it| (it.at.0, it.until.0, it.unavailable_ms)).collect();
        assert_eq!(periods, [(100_000, 236_000, 538_000), (893_000, 900_000, 7_000)]);
        let json = serde_json::to_string(&standstills).unwrap();
        assert_eq!(serde_json::from_str::<Standstills>(&json).unwrap(), standstills);
    }

    #[test]
    fn a_stop_counts_whole_after_a_slow_restart_was_reported() {
        let mut standstills = Standstills::default();
        assert_eq!(standstills.record(&report(372, 1, 12)), 12_000);
        let stop = StandstillReport { stop: Some(Stop::Planned), ..report(375, 1, 375) };
        assert_eq!([standstills.record(&stop), standstills.record(&stop)], [363_000, 0]);
    }

    #[test]
    fn a_failover_that_ends_a_standstill_is_not_counted_twice() {
        let mut standstills = Standstills::default();
        standstills.record(&report(160, 1, 60));
        assert_eq!(standstills.record_promotion(PartitionId(0), WallTime(161_000), 31_000), 30_000);
        assert_eq!(standstills.record(&report(161, 1, 61)), 0);
        assert_eq!(standstills.record_promotion(PartitionId(0), WallTime(170_000), 500), 0);
        assert_eq!(standstills.record_promotion(PartitionId(1), WallTime(161_000), 31_000), 0);
    }
}
