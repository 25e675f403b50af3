//! An active that lives and does not work: its node hears nothing of Kafka, its loop does not turn, or input waits and
//! nothing is committed. Each is a named cause, with evidence of the active itself and, where there can be one, of another.
//! What Kafka does to all alike is no cause: an active is measured by how long the others wait.

use std::time::Duration;

use hotspare_types::{NodeId, PartitionId, Role};

use super::{Facts, Need};
use crate::detector::{Moment, ms_between};
use crate::history::{EventKind, Evidence, KAFKA_SILENT, Reason, STILL_COMMITS};
use crate::options::Settings;
use crate::state::{Partition, Stage, State};

/// Where no other partition shows that commits go through, input waits so many times longer before the active is replaced.
const ALONE_FACTOR: u32 = 5;
/// Where Kafka answers the active's node, input waits so many times longer. A leader that has moved keeps its partition waiting for more than a
/// second: its followers ask the new one, are refused once, and ask again after `replica.fetch.backoff.ms`. A successor would wait for them too.
const ANSWERED_FACTOR: u32 = 3;
/// So many times longer than the others did of late an active waits before it is replaced: where all wait, Kafka is slow, and
/// a successor would wait as long.
const SLOWER_FACTOR: u32 = 3;
/// A commit takes about so many answers of Kafka, one after the other.
const COMMIT_ANSWERS: u32 = 4;

/// What is wrong with a live active, if anything is.
pub(super) fn need(facts: &Facts<'_>, state: &State, partition: PartitionId, entry: &Partition) -> Option<Need> {
    let reseeding = facts.is_reseeding(partition, entry);
    let active = entry.active.filter(|_| entry.stage == Stage::Confirmed || reseeding)?;
    let report = facts.nodes.get(&active)?.report?;
    let hears = |node: NodeId| facts.nodes.get(&node).is_some_and(|node| node.hears_kafka(facts.stalled_after));
    let hearing = entry.standbys.iter().copied().find(|standby| hears(*standby));
    let by = |node: NodeId, what: String| Evidence { seen_by: state.slot_of(node), what, at_ms: 0.0 };
    let heard = hearing.map(|standby| by(standby, "kafka_answers".to_owned()));
    // Of those that Kafka answers, the one that had to wait least.
    let others = facts.nodes.iter().filter(|(id, _)| **id != active && hears(**id));
    let gap = others.filter_map(|(_, node)| Some(node.report?.kafka_gap_ms)).min().map(Duration::from_millis);
    let slower = |than: Option<Duration>| than.unwrap_or_default().saturating_mul(SLOWER_FACTOR);
    let kafka_age = Duration::from_millis(report.kafka_age_ms);
    // Where no standby hears Kafka either, Kafka itself is away.
    if kafka_age >= facts.stalled_after && kafka_age >= slower(gap) && hearing.is_some() {
        let own = by(active, format!("{KAFKA_SILENT} {} ms", report.kafka_age_ms));
        return Some(found(facts, Reason::Stalled, kafka_age, [Some(own), heard]));
    }
    if reseeding {
        // A successor would have to start the same reseed from the beginning.
        return None;
    }
    let replica = report.replica(partition).filter(|r| r.role == Role::Active && r.epoch == entry.epoch)?;
    let turned = Duration::from_millis(replica.loop_age_ms);
    if turned >= facts.stuck_after {
        let own = by(active, format!("loop_stopped {} ms", replica.loop_age_ms));
        return Some(found(facts, Reason::Stuck, turned, [Some(own), None]));
    }
    let waiting = Duration::from_millis(replica.waiting_ms);
    if waiting < facts.stalled_after * ANSWERED_FACTOR {
        return None;
    }
    let own = by(active, format!("input_waits {} ms", replica.waiting_ms));
    let others = Others::of(facts, state, partition, active);
    if let Some((other, of, waits)) = others.most_are_faster(waiting) {
        let other = by(other, format!("partition {of} commits within {} ms", waits.as_millis()));
        return Some(found(facts, Reason::Stalled, waiting, [Some(own), Some(other)]));
    }
    let alone = others.0.is_empty() && hearing.is_some() && waiting >= slower(gap).saturating_mul(COMMIT_ANSWERS);
    (alone && waiting >= facts.stalled_after * ALONE_FACTOR)
        .then(|| found(facts, Reason::Stalled, waiting, [Some(own), heard]))
}

/// Who sees commits of an active that its peers do not hear any more: it is cut off from them, and neither dead nor frozen.
pub(super) fn still_commits(
    facts: &Facts<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    last_sign: Moment,
    settings: &Settings,
) -> Vec<Evidence> {
    // What it committed before its last sign of life may arrive after it.
    let after = last_sign + 2 * settings.heartbeat_interval;
    let seen = |standby: &NodeId| {
        let node = facts.nodes.get(standby)?;
        let replica = node.report?.replica(partition).filter(|r| r.role == Role::Standby && r.epoch == entry.epoch)?;
        let age = Duration::from_millis(replica.commit_age_ms?.saturating_add(node.last_heard_ms?));
        let at = facts.now.checked_sub(age).filter(|at| *at >= after)?;
        let (seen_by, what) = (state.slot_of(*standby), STILL_COMMITS.to_owned());
        Some(Evidence { seen_by, what, at_ms: ms_between(last_sign, at) })
    };
    entry.standbys.iter().filter_map(seen).collect()
}

fn found(facts: &Facts<'_>, reason: Reason, since: Duration, evidence: [Option<Evidence>; 2]) -> Need {
    let evidence = evidence.into_iter().flatten().collect();
    let last_sign = Some(facts.now.saturating_sub(since));
    Need { evidence, last_sign, ..Need::new(EventKind::Failover, reason) }
}

/// What the actives of other partitions show of Kafka.
struct Others(Vec<Other>);

struct Other {
    node: NodeId,
    partition: PartitionId,
    commits: bool,
    /// The longest that its input waited of late, or waits.
    waits: Duration,
}

impl Others {
    /// Those that commit or wait, or were fenced and are not back; of other nodes, if there are any, for what ails this one may ail all actives of its node.
    fn of(facts: &Facts<'_>, state: &State, without: PartitionId, active: NodeId) -> Self {
        let late = facts.stalled_after / 2;
        let all = state.partitions.iter().filter(|(partition, _)| **partition != without);
        let all = all.filter_map(|(partition, entry)| {
            let node = entry.active?;
            let replica = facts.nodes.get(&node)?.report?.replica(*partition).filter(|replica| !replica.reseeding)?;
            let ms = Duration::from_millis;
            let commits = replica.commit_age_ms.is_some_and(|age| ms(age) <= late);
            // One that is not active is in trouble with Kafka too, or was a moment ago; one that is idle tells nothing.
            let is_active = replica.role == Role::Active;
            let (commits, tells) = (commits && is_active, !is_active || commits || ms(replica.waiting_ms) > late);
            let waits = ms(replica.waited_ms.max(replica.waiting_ms));
            tells.then_some(Other { node, partition: *partition, commits, waits })
        });
        let (elsewhere, here): (Vec<_>, Vec<_>) = all.partition(|other| other.node != active);
        Self(if elsewhere.is_empty() { here } else { elsewhere })
    }

    /// The fastest, if at least half of them commit and none of those waited for more than a fraction of this.
    fn most_are_faster(&self, waiting: Duration) -> Option<(NodeId, PartitionId, Duration)> {
        let is_faster = |other: &&Other| other.commits && other.waits.saturating_mul(SLOWER_FACTOR) <= waiting;
        let faster: Vec<_> = self.0.iter().filter(is_faster).collect();
        let first = faster.iter().min_by_key(|other| other.waits)?;
        (2 * faster.len() >= self.0.len()).then_some((first.node, first.partition, first.waits))
    }
}
