//! Decides from the reports of the live nodes whether trouble with Kafka is a node's fault or Kafka's. Pure: the planner, the status
//! and the readiness probe share it.

use std::collections::BTreeSet;

use hotspare_types::{PartitionId, WaitingOn};

use crate::kafka_outage::KafkaOutage;
use crate::paths::BrokenPath;
use crate::report::NodeReport;
use crate::view::View;

/// Whether a node's probes have succeeded where, and since, those of another node fail. Nodes learn of new leaders at different
/// times, so it must have reached the same broker.
pub(crate) fn succeeds_where(report: &NodeReport, failing: &BrokenPath, partition: PartitionId) -> bool {
    let Some(paths) = &report.paths else { return false };
    report.replica(partition).is_some()
        && paths.prove(partition, failing.for_ms)
        && failing.broker.is_none_or(|broker| paths.reach(broker))
}

/// A path that is broken for this node while it works for another.
pub(crate) fn own_broken_path<'a, 'b>(
    report: &'a NodeReport,
    live: &(impl Iterator<Item = &'b NodeReport> + Clone),
) -> Option<&'a BrokenPath> {
    report.broken_paths().find(|path| {
        live.clone().any(|other| path.partitions.iter().any(|partition| succeeds_where(other, path, *partition)))
    })
}

/// The partitions that Kafka itself may be holding up, so that their waits say nothing about their actives.
#[derive(Clone, Debug, Default)]
pub(crate) struct KafkaTrouble {
    /// Whether a broker has recently been silent to all nodes that probe it. It may be a follower of any partition.
    has_lost_broker: bool,
    partitions: BTreeSet<PartitionId>,
    refuses_commits: bool,
}

impl KafkaTrouble {
    pub(crate) fn of<'a>(live: &(impl Iterator<Item = &'a NodeReport> + Clone)) -> Self {
        let all_paths = live.clone().filter_map(|report| report.paths.as_ref());
        let is_alive =
            |broker: &i32| all_paths.clone().any(|paths| paths.reach(*broker) && !paths.silent.contains(broker));
        let has_lost_broker = !all_paths.clone().flat_map(|paths| &paths.silent).all(is_alive);
        let mut trouble = Self { has_lost_broker, ..Self::default() };
        for report in live.clone() {
            trouble.partitions.extend(report.refused_probes().flat_map(|path| &path.partitions));
            if own_broken_path(report, live).is_none() {
                trouble.add_node(report);
            }
        }
        trouble
    }

    /// Adds the failures of a node that is not at fault.
    fn add_node(&mut self, report: &NodeReport) {
        let waits = report.replicas.iter().filter_map(|replica| Some((replica.partition, replica.wait()?.on)));
        // The partitions of a node share connections, so their requests may queue behind one that waits for a follower.
        let is_held_up = waits.clone().any(|(_, on)| on == WaitingOn::Refused);
        for (partition, on) in waits {
            self.refuses_commits |= on.is_refusal();
            if is_held_up || report.broken_path(partition).is_some() {
                self.partitions.insert(partition);
            }
        }
    }

    pub(crate) fn affects(&self, partition: PartitionId) -> bool {
        self.has_lost_broker || self.partitions.contains(&partition)
    }

    /// Whether a switchover would probably be unable to commit.
    pub(crate) fn blocks_moves(&self) -> bool {
        self.has_lost_broker || self.refuses_commits
    }
}

/// Whether the reports show that no other node would do better as the active of a partition.
#[must_use]
pub fn is_kafka_at_fault(view: &View, partition: PartitionId) -> bool {
    KafkaOutage::of(view).is_some() || KafkaTrouble::of(&view.live_reports()).affects(partition)
}
