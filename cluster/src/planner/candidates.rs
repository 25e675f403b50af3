//! Who is promoted, and why the others are not.

use std::cmp::Reverse;
use std::time::Duration;

use hotspare_types::{Epoch, NodeId, PartitionId, Role};

use super::{Facts, Loads, Need, placement};
use crate::features::major_and_minor;
use crate::history::{CandidateReason, EventKind, PassedOver, Reason};
use crate::judge::{self, Host};
use crate::state::{Partition, Stage, State};

/// A node that Kafka has not answered for so long cannot be promoted.
const KAFKA_AGE_MAX: Duration = Duration::from_secs(3);

/// The target of an order, and those passed over.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    pub(crate) target: Option<NodeId>,
    pub(crate) passed_over: Vec<PassedOver>,
    /// The highest epoch that any replica has seen.
    pub(crate) highest_epoch: Epoch,
}

/// Chooses the target for a partition.
pub(crate) fn choose(
    facts: &Facts<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    need: &Need,
    loads: &Loads,
) -> Choice {
    let judge = Judge { facts, state, partition, entry, need };
    let mut choice = Choice { highest_epoch: judge.highest_epoch(), ..Choice::default() };
    let mut good = Vec::new();
    for (rank, node) in judge.candidates().into_iter().enumerate() {
        match judge.judge(node) {
            Ok(_) if need.wish.to.is_some_and(|to| to != node) => {}
            Ok(applied) => good.push((node, applied, rank)),
            Err(reason) => choice.passed_over.push(passed_over(state, node, reason)),
        }
    }
    // Preferred ones that are warm, then furthest first; of equals the one with fewest actives, not the Raft leader if it can be helped.
    // A planned change waits for its successor, so there the load decides, and only who is warm comes before it; where a node
    // ends, for a rollout may be going on, also who is not to be restarted by it, or last: so a partition moves at most twice.
    let planned = need.kind == EventKind::Switchover;
    let best = good.iter().max_by_key(|(node, applied, rank)| {
        let (warm, far) = if planned { (judge.is_warm(*node), 0) } else { (true, *applied) };
        let stays = (need.reason == Reason::Shutdown).then(|| judge.stays(*node));
        let preferred = facts.is_preferred(*node) && judge.is_warm(*node);
        (warm, stays, preferred, far, Reverse(loads.actives(*node)), *node != facts.me, Reverse(*rank), Reverse(*node))
    });
    let Some((target, best, _)) = best.copied() else {
        return choice;
    };
    let behind = good.iter().filter(|(node, applied, _)| !planned && *node != target && *applied < best);
    for (node, applied, _) in behind {
        let reason = CandidateReason::Behind { applied: *applied, best };
        choice.passed_over.push(passed_over(state, *node, reason));
    }
    choice.target = Some(target);
    choice
}

/// Major, minor and patch.
type Release = (u64, u64, u64);

/// What comes after major, minor and patch is not looked at.
fn release(version: &str) -> Option<Release> {
    let (major, minor) = major_and_minor(version)?;
    let patch = version.split('.').nth(2)?;
    let digits = patch.find(|c: char| !c.is_ascii_digit()).unwrap_or(patch.len());
    Some((major, minor, patch[..digits].parse().ok()?))
}

/// The number at the end of a slot's name, by which a StatefulSet restarts its pods from the highest down.
fn ordinal(slot: &str) -> Option<u64> {
    slot[slot.trim_end_matches(|c: char| c.is_ascii_digit()).len()..].parse().ok()
}

fn passed_over(state: &State, node_id: NodeId, reason: CandidateReason) -> PassedOver {
    PassedOver { slot: state.slot_of(node_id), node_id, reason }
}

struct Judge<'a> {
    facts: &'a Facts<'a>,
    state: &'a State,
    partition: PartitionId,
    entry: &'a Partition,
    need: &'a Need,
}

impl Judge<'_> {
    fn candidates(&self) -> Vec<NodeId> {
        if self.need.kind == EventKind::Initial {
            return self.state.nodes.keys().copied().collect();
        }
        if self.need.reason == Reason::EpochJump {
            // The log is above the order, not the node wrong: the same one again, above the log.
            return self.entry.active.into_iter().collect();
        }
        let mut all = self.entry.standbys.clone();
        if self.need.kind == EventKind::Failover {
            // A node that returned, or that failed and is the only one; never the very process that is to be replaced.
            let replaced = matches!(self.need.reason, Reason::Operator | Reason::Stuck | Reason::Stalled);
            let without = |a: &NodeId| replaced && self.is_ordered_process(*a);
            all.extend(self.entry.active.filter(|a| !self.entry.standbys.contains(a) && !without(a)));
        }
        all
    }

    /// Whether the process of a node is the one that was ordered to be active.
    fn is_ordered_process(&self, node: NodeId) -> bool {
        let seen = self.facts.nodes.get(&node);
        seen.is_some_and(|seen| seen.incarnation == Some(self.entry.active_incarnation))
    }

    fn highest_epoch(&self) -> Epoch {
        let replicas = self.facts.nodes.values().filter_map(|n| n.report?.replica(self.partition));
        replicas.map(|r| r.epoch).max().unwrap_or_default()
    }

    /// The changelog offset of an eligible replica, or why it is not eligible.
    fn judge(&self, node: NodeId) -> Result<i64, CandidateReason> {
        let initial = self.need.kind == EventKind::Initial;
        let known = self.state.nodes.get(&node).ok_or(CandidateReason::Dead)?;
        let seen = self.facts.nodes.get(&node).ok_or(CandidateReason::Dead)?;
        let host = Host {
            liveness: seen.liveness,
            stopping: known.stopping,
            draining: known.drain.is_some(),
            nofailover: seen.nofailover,
            replicas_here: seen.replicas_here,
            version: &seen.version,
            report: seen.report,
        };
        host.answers()?;
        let again = self.entry.active == Some(node) && self.is_ordered_process(node);
        if again && self.need.reason == Reason::EpochJump {
            return Ok(0);
        }
        let active = self.entry.active.and_then(|id| self.facts.nodes.get(&id));
        let version = active.map(|node| node.version.as_str()).unwrap_or_default();
        let report = host.may_follow(version, self.need.wish.allow_nofailover)?;
        let is_cut_off = match self.need.reason {
            Reason::Stalled => !seen.hears_kafka(self.facts.stalled_after),
            // What failed because Kafka was away fails again.
            Reason::PromotionFailed => Duration::from_millis(report.kafka_age_ms) > KAFKA_AGE_MAX,
            _ => false,
        };
        if is_cut_off {
            return Err(CandidateReason::KafkaUnreachable);
        }
        if again {
            self.again(node)?;
        }
        let Some(replica) = report.replica(self.partition) else {
            return if initial || again { Ok(0) } else { Err(CandidateReason::NoReplica) };
        };
        match judge::may_begin(replica) {
            Err(reason @ (CandidateReason::Divergent | CandidateReason::PromotionFailed)) => Err(reason),
            _ if again || initial => Ok(replica.applied.0),
            Ok(()) if self.must_be_warm() && !self.is_warm(node) => Err(CandidateReason::Cold),
            Ok(()) => Ok(replica.applied.0),
            // The successor did not come: it works on, and may go on under another epoch.
            Err(_) if replica.role == Role::Active && self.hands_over(node, replica.epoch) => Ok(replica.applied.0),
            Err(reason) => Err(reason),
        }
    }

    /// What operators ask for needs a warm successor, unless they say otherwise; who ends or has died does not wait.
    fn must_be_warm(&self) -> bool {
        matches!(self.need.reason, Reason::Operator | Reason::Drain) && !self.need.wish.allow_cold
    }

    fn is_warm(&self, node: NodeId) -> bool {
        placement::warm(self.facts, self.partition, node)
    }

    /// How likely a node is to go on while others are restarted one after the other: the newest version, because it has been
    /// restarted already; else the lowest ordinal, because it will be the last.
    fn stays(&self, node: NodeId) -> (Option<Release>, Reverse<Option<u64>>) {
        let version = self.facts.nodes.get(&node).and_then(|seen| release(&seen.version));
        (version, Reverse(ordinal(&self.state.slot_of(node).0)))
    }

    /// Whether a node is the old active of a switchover that has not come to its end.
    fn hands_over(&self, node: NodeId, epoch: Epoch) -> bool {
        let order = self.entry.order.as_ref();
        let switchover = order.is_some_and(|o| o.kind == EventKind::Switchover && o.from == Some(node));
        self.need.kind == EventKind::Failover && switchover && epoch < self.entry.epoch
    }

    /// Whether the node whose promotion failed may be ordered again: after a pause, and if no other can.
    fn again(&self, node: NodeId) -> Result<(), CandidateReason> {
        if self.need.reason != Reason::PromotionFailed {
            return Ok(());
        }
        let others = self.entry.standbys.iter().filter(|s| **s != node);
        if others.into_iter().any(|s| self.judge(*s).is_ok()) {
            return Err(CandidateReason::PromotionFailed);
        }
        let Stage::Failed { at } = self.entry.stage else {
            return Ok(());
        };
        let passed = u64::try_from(self.facts.wall.0.saturating_sub(at.0)).unwrap_or(0);
        // Another leader's clock may have been ahead: nobody waits for it to come true.
        let waited = self.facts.withheld_since.get(&self.partition).map(|since| self.facts.now.saturating_sub(*since));
        if Duration::from_millis(passed).max(waited.unwrap_or_default()) < self.facts.promote_retry_after {
            return Err(CandidateReason::PromotionFailed);
        }
        Ok(())
    }
}
