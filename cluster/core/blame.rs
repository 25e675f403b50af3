//! Decides from the reports of the live nodes whether trouble with Kafka is a node's fault or Kafka's. Pure: the planner, the status
//! and the readiness probe share it.

use std::collections::BTreeSet;

use hotspare_types::{PartitionId, ReplicaReport, Wait, WaitingOn};

use crate::detector::ms;
use crate::kafka_outage::KafkaOutage;
use crate::paths::BrokenPath;
use crate::report::{AgedReport, NodeReport};
use crate::view::View;

/// Trouble elsewhere in Kafka excuses a wait for this long. By then Kafka has dropped a lost follower, which takes it up to 45 s.
const EXCUSED_MAX_MS: u64 = 60_000;

/// Whether a node's probes have succeeded where, and since, those of another node fail. Nodes learn of new leaders at different
/// times, so it must have reached the same broker.
pub(crate) fn succeeds_where(node: AgedReport<'_>, failing: &BrokenPath, partition: PartitionId) -> bool {
    let Some(paths) = &node.report.paths else { return false };
    node.report.replica(partition).is_some()
        && node.proves(partition, failing.for_ms)
        && failing.broker.is_none_or(|broker| paths.reach(broker))
}

/// A path that is broken for this node while it works for another.
pub(crate) fn own_broken_path<'a, 'b>(
    report: &'a NodeReport,
    live: &(impl Iterator<Item = AgedReport<'b>> + Clone),
) -> Option<&'a BrokenPath> {
    report.broken_paths().find(|path| {
        live.clone().any(|other| path.partitions.iter().any(|partition| succeeds_where(other, path, *partition)))
    })
}

/// Whether Kafka responds to the replica with an error that every client would get.
pub(crate) fn has_shared_refusal(replica: &ReplicaReport) -> bool {
    replica.wait().is_some_and(|wait| wait.on == WaitingOn::Refused) && replica.unshared_error.is_none()
}

/// The partitions that Kafka itself may be holding up, so that their waits say nothing about their actives.
#[derive(Clone, Debug, Default)]
pub(crate) struct KafkaTrouble {
    /// Whether a broker has recently been silent to all nodes that probe it. It may be a follower of any partition.
    has_lost_broker: bool,
    partitions: BTreeSet<PartitionId>,
    /// The partitions that have waited for longer than trouble elsewhere explains.
    overdue: BTreeSet<PartitionId>,
    refuses_commits: bool,
}

impl KafkaTrouble {
    pub(crate) fn of<'a>(live: &(impl Iterator<Item = AgedReport<'a>> + Clone)) -> Self {
        let mut silent = live.clone().filter_map(|node| node.report.paths.as_ref()).flat_map(|paths| &paths.silent);
        let has_lost_broker = silent.any(|broker| !live.clone().any(|node| has_reached(node, *broker)));
        let mut trouble = Self { has_lost_broker, ..Self::default() };
        for AgedReport { report, .. } in live.clone() {
            let is_overdue =
                |replica: &&ReplicaReport| replica.wait().is_some_and(|wait| wait.own_ms >= EXCUSED_MAX_MS);
            trouble.overdue.extend(report.replicas.iter().filter(is_overdue).map(|replica| replica.partition));
            if own_broken_path(report, live).is_none() {
                trouble.add_node(report, live);
            }
        }
        trouble
    }

    /// Adds the waits of a node that is not known to be at fault.
    fn add_node<'a>(&mut self, report: &NodeReport, live: &(impl Iterator<Item = AgedReport<'a>> + Clone)) {
        // The partitions of a node share connections, so their requests may queue behind one that waits for a follower.
        let is_held_up = report.replicas.iter().any(has_shared_refusal);
        for replica in &report.replicas {
            let Some(wait) = replica.wait() else { continue };
            let partition = replica.partition;
            self.refuses_commits |= wait.on.is_refusal();
            let may_queue = is_held_up && replica.unshared_error.is_none() && wait.own_ms < EXCUSED_MAX_MS;
            let works_elsewhere = |other: AgedReport<'_>| {
                other.report.replica(partition).is_some() && other.proves(partition, wait.own_ms)
            };
            let fails_everywhere = report.fails_probes(partition) && !live.clone().any(works_elsewhere);
            if has_shared_refusal(replica) || may_queue || fails_everywhere {
                self.partitions.insert(partition);
            }
        }
    }

    pub(crate) fn affects(&self, partition: PartitionId) -> bool {
        self.partitions.contains(&partition) || (self.has_lost_broker && !self.overdue.contains(&partition))
    }

    /// Whether a switchover would probably be unable to commit.
    pub(crate) fn blocks_moves(&self) -> bool {
        self.has_lost_broker || self.refuses_commits
    }
}

/// Whether a broker has responded to the node, and never been silent, in the time for which nodes remember a silence.
fn has_reached(node: AgedReport<'_>, broker: i32) -> bool {
    let Some(paths) = &node.report.paths else { return false };
    let is_recent = paths.age_ms.saturating_add(node.age_ms) < ms(Wait::KAFKA_HEALS_WITHIN);
    is_recent && paths.reach(broker) && !paths.silent.contains(&broker)
}

/// Whether a broker has recently been silent to all of these nodes that probe it.
pub fn has_lost_broker<'a>(live: impl Iterator<Item = &'a NodeReport>) -> bool {
    let reports: Vec<_> = live.map(|report| AgedReport { report, age_ms: 0 }).collect();
    KafkaTrouble::of(&reports.into_iter()).has_lost_broker
}

/// Whether the reports show that no other node would do better as the active of a partition.
#[must_use]
pub fn is_kafka_at_fault(view: &View, partition: PartitionId) -> bool {
    KafkaOutage::of(view).is_some() || KafkaTrouble::of(&view.aged_reports()).affects(partition)
}
