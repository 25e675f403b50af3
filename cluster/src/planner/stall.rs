//! Detects an active that is alive but not working: it cannot reach Kafka, its loop is stuck, or it does not commit
//! waiting input. Each active is compared with the others, so a Kafka problem that affects all nodes causes no
//! failover.

use std::time::Duration;

use hotspare_types::{NodeId, PartitionId, Problem, Role};

use super::{Facts, Trigger};
use crate::detector::{Moment, ms_between};
use crate::health::has_waited_throughout;
use crate::history::{EventKind, Evidence, Reason, Symptom};
use crate::options::Settings;
use crate::report::NodeReport;
use crate::state::{Partition, Stage, State};

/// With no other active to compare with, an active counts as stalled only after its input has waited this multiple of
/// `stalled_after`.
const ALONE_FACTOR: u32 = 5;
/// An active that can reach Kafka counts as stalled only after its input has waited this multiple of `stalled_after`. A Kafka
/// leader change blocks a partition for over a second, because followers retry only after `replica.fetch.backoff.ms`. A successor
/// would be blocked too.
const REACHABLE_FACTOR: u32 = 3;
/// If a failover has not ended a stall, the cause is probably in Kafka. The next attempt waits for this multiple of `stalled_after`.
const INHERITED_FACTOR: u32 = 60;
/// An active must be this many times slower than the others to be replaced. If all are slow, Kafka is the cause.
const SLOWER_FACTOR: u32 = 3;
/// The approximate number of sequential Kafka requests in a commit.
const COMMIT_ROUND_TRIPS: u32 = 4;

/// Returns a failover trigger if the live active is stuck or stalled.
pub(super) fn find_trigger(
    facts: &Facts<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
) -> Option<Trigger> {
    if facts.kafka_outage().is_some() {
        // The waits that actives report include the outage, and Kafka does not bring back all partitions at once.
        return None;
    }
    let reseeding = facts.is_reseeding(partition, entry);
    let active = entry.active.filter(|_| entry.stage == Stage::Confirmed || reseeding)?;
    let node = facts.nodes.get(&active)?;
    let report = node.report?;
    // Only `suspect_after` judges a pause of the whole process.
    let without_pause = |ms| Duration::from_millis(ms).saturating_sub(node.recent_pause);
    let reaches_kafka =
        |node: NodeId| facts.nodes.get(&node).is_some_and(|node| node.reaches_kafka(facts.stalled_after));
    let connected_standby = entry.standbys.iter().copied().find(|standby| reaches_kafka(*standby));
    let by = |node: NodeId, what: String| Evidence { seen_by: state.slot_of(node), what, at_ms: 0.0 };
    let heard = connected_standby.map(|standby| by(standby, "kafka_answers".to_owned()));
    // Each node reports its longest recent gap between Kafka responses. The smallest among the other connected nodes is the
    // baseline for judging the active.
    let others = facts.nodes.iter().filter(|(id, _)| **id != active && reaches_kafka(**id));
    let gap = others.filter_map(|(_, node)| Some(node.report?.kafka_gap_ms)).min().map(Duration::from_millis);
    let slower = |than: Option<Duration>| than.unwrap_or_default().saturating_mul(SLOWER_FACTOR);
    let kafka_age = without_pause(report.kafka_age_ms);
    // If no standby reaches Kafka either, Kafka itself is down.
    if kafka_age >= facts.stalled_after && kafka_age >= slower(gap) && connected_standby.is_some() {
        let own = by(active, format!("{} {} ms", Symptom::KafkaSilent.as_ref(), report.kafka_age_ms));
        return Some(trigger(facts, Reason::Stalled, kafka_age, [Some(own), heard]));
    }
    if reseeding {
        // Do not replace a slow active that is reseeding the changelog: a successor would have to start over.
        return None;
    }
    let replica = report.replica(partition).filter(|r| r.role == Role::Active && r.epoch == entry.epoch)?;
    let loop_age = without_pause(replica.loop_age_ms);
    if loop_age >= facts.stuck_after {
        let own = by(active, format!("loop_stopped {} ms", replica.loop_age_ms));
        return Some(trigger(facts, Reason::Stuck, loop_age, [Some(own), None]));
    }
    let waiting = without_pause(replica.waiting_ms);
    // A successor would wait for the same schema, and have the same quota.
    let waits_for_registry = replica.problem_code == Some(Problem::SchemaRegistryUnavailable);
    let is_throttled = report.kafka_problem_code == Some(Problem::KafkaThrottled);
    if waits_for_registry || is_throttled || waiting < facts.stalled_after * REACHABLE_FACTOR {
        return None;
    }
    let is_inherited = entry.since_stall_ms(facts.wall).is_some_and(|ms| has_waited_throughout(replica, ms));
    if is_overloaded(report, partition, waiting) || (is_inherited && waiting < facts.stalled_after * INHERITED_FACTOR) {
        return None;
    }
    let own = by(active, format!("input_waits {} ms", replica.waiting_ms));
    let others = OtherActives::of(facts, state, partition, active, waiting);
    if let Some((other, of, waits)) = others.most_are_faster(waiting) {
        let other = by(other, format!("partition {of} commits within {} ms", waits.as_millis()));
        return Some(trigger(facts, Reason::Stalled, waiting, [Some(own), Some(other)]));
    }
    let alone =
        others.0.is_empty() && connected_standby.is_some() && waiting >= slower(gap).saturating_mul(COMMIT_ROUND_TRIPS);
    (alone && waiting >= facts.stalled_after * ALONE_FACTOR)
        .then(|| trigger(facts, Reason::Stalled, waiting, [Some(own), heard]))
}

/// Whether another active of the node has recently needed almost as long, and got its commit. The node's commits then stand in a
/// queue, which promotions would only lengthen.
fn is_overloaded(report: &NodeReport, partition: PartitionId, waiting: Duration) -> bool {
    let mut others = report.replicas.iter().filter(|other| other.role == Role::Active && other.partition != partition);
    others.any(|other| Duration::from_millis(other.waited_ms).saturating_mul(SLOWER_FACTOR) > waiting)
}

/// Collects evidence from standbys that a silent active still commits, which means that it is only cut off from its
/// peers.
pub(super) fn still_commits(
    facts: &Facts<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    last_sign: Moment,
    settings: &Settings,
) -> Vec<Evidence> {
    // A commit made before the last heartbeat may arrive shortly after it.
    let after = last_sign + 2 * settings.heartbeat_interval;
    let seen = |standby: &NodeId| {
        let node = facts.nodes.get(standby)?;
        let replica = node.report?.replica(partition).filter(|r| r.role == Role::Standby && r.epoch == entry.epoch)?;
        let age = Duration::from_millis(replica.commit_age_ms?.saturating_add(node.last_heard_ms?));
        let at = facts.now.checked_sub(age).filter(|at| *at >= after)?;
        let (seen_by, what) = (state.slot_of(*standby), Symptom::StillCommits.as_ref().to_owned());
        Some(Evidence { seen_by, what, at_ms: ms_between(last_sign, at) })
    };
    entry.standbys.iter().filter_map(seen).collect()
}

fn trigger(facts: &Facts<'_>, reason: Reason, since: Duration, evidence: [Option<Evidence>; 2]) -> Trigger {
    let evidence = evidence.into_iter().flatten().collect();
    let last_sign = Some(facts.now.saturating_sub(since));
    Trigger { evidence, last_sign, ..Trigger::new(EventKind::Failover, reason) }
}

/// The actives of other partitions, as a baseline for Kafka's latency.
struct OtherActives(Vec<OtherActive>);

struct OtherActive {
    node: NodeId,
    partition: PartitionId,
    commits: bool,
    /// The longest recent or current wait for a commit.
    waits: Duration,
}

impl OtherActives {
    /// Collects the actives that are not idle. Prefers those on other nodes, because a fault may affect every active on
    /// one node.
    fn of(facts: &Facts<'_>, state: &State, without: PartitionId, active: NodeId, waiting: Duration) -> Self {
        let late = facts.stalled_after / 2;
        let all = state.partitions.iter().filter(|(partition, _)| **partition != without);
        let all = all.filter_map(|(partition, entry)| {
            let node = entry.active?;
            let replica = facts.nodes.get(&node)?.report?.replica(*partition).filter(|replica| !replica.reseeding)?;
            let ms = Duration::from_millis;
            let commits = replica.commit_age_ms.is_some_and(|age| ms(age) <= late);
            // A replica that is assigned as active but reports another role has had trouble with Kafka too, so count it as not
            // committing. Skip idle actives, which say nothing about Kafka, unless they have recently waited almost as long.
            let is_active = replica.role == Role::Active;
            let (commits, is_relevant) = (commits && is_active, !is_active || commits || ms(replica.waiting_ms) > late);
            let waits = ms(replica.waited_ms.max(replica.waiting_ms));
            (is_relevant || waits.saturating_mul(SLOWER_FACTOR) > waiting).then_some(OtherActive {
                node,
                partition: *partition,
                commits,
                waits,
            })
        });
        let (elsewhere, here): (Vec<_>, Vec<_>) = all.partition(|other| other.node != active);
        Self(if elsewhere.is_empty() { here } else { elsewhere })
    }

    /// Returns the fastest of the other actives if at least half of them commit within `waiting` divided by [`SLOWER_FACTOR`].
    fn most_are_faster(&self, waiting: Duration) -> Option<(NodeId, PartitionId, Duration)> {
        let is_faster = |other: &&OtherActive| other.commits && other.waits.saturating_mul(SLOWER_FACTOR) <= waiting;
        let faster: Vec<_> = self.0.iter().filter(is_faster).collect();
        let first = faster.iter().min_by_key(|other| other.waits)?;
        (2 * faster.len() >= self.0.len()).then_some((first.node, first.partition, first.waits))
    }
}
