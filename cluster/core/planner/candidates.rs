//! Chooses the node to promote and records why the others were rejected.

use std::cmp::Reverse;
use std::time::Duration;

use hotspare_types::{Epoch, NodeId, PartitionId, Role};

use super::{Loads, Survey, Trigger};
use crate::compat::major_and_minor;
use crate::health;
use crate::history::{CandidateReason, EventKind, Reason, RejectedCandidate};
use crate::state::{Partition, Stage, State};

/// After a failed promotion, a candidate must have had a Kafka response within this time.
const KAFKA_AGE_MAX: Duration = Duration::from_secs(3);

/// A warm standby that is at most this many commits behind the best one is as good. Reports are not taken at the same moment, so the
/// newest report would otherwise win every partition.
const CLOSE_COMMITS: u64 = 5;

/// The node to promote and the rejected candidates.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    pub(crate) target: Option<NodeId>,
    pub(crate) passed_over: Vec<RejectedCandidate>,
    /// The highest epoch that any replica has seen.
    pub(crate) highest_epoch: Epoch,
}

/// The candidate with the highest rank is promoted. Earlier fields decide first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// A node that fails at Kafka or has fallen silent is the last resort.
    reaches_kafka: bool,
    /// A switchover waits for its successor, so warm nodes go first.
    is_ready: bool,
    /// A shutdown may be part of a rolling restart. With nodes that restart last or have restarted, a partition moves at most twice.
    stays_up: Option<(Option<Version>, Reverse<Option<u64>>)>,
    is_preferred: bool,
    /// In a failover, the applied changelog offset, or the highest one if it is close to that.
    rounded_offset: Option<i64>,
    /// Whether the node is not on probation.
    is_trusted: bool,
    /// Two nodes with the same fault must not take turns while a third has not tried.
    is_untried: bool,
    actives: Reverse<usize>,
    offset: Option<i64>,
    /// The Raft leader has other work.
    is_follower: bool,
    /// The position in the list of candidates.
    position: Reverse<usize>,
}

/// Chooses the node to promote for a partition.
pub(crate) fn choose(
    survey: &Survey<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    trigger: &Trigger,
    loads: &Loads,
) -> Choice {
    let judge = Evaluator { survey, state, partition, entry, trigger };
    let mut choice = Choice { highest_epoch: survey.highest_epoch(partition), ..Choice::default() };
    let mut good = Vec::new();
    for (position, node) in judge.candidates().into_iter().enumerate() {
        match judge.evaluate(node) {
            Ok(_) if trigger.intent.to.is_some_and(|to| to != node) => {}
            Ok(applied) => good.push((node, applied, position)),
            Err(reason) => choice.passed_over.push(passed_over(state, node, reason)),
        }
    }
    let planned = trigger.kind == EventKind::Switchover;
    let commit = |node: NodeId| survey.replica(partition, node).map_or(0, |it| it.commit);
    let (highest, newest) = good.iter().map(|(node, applied, _)| (*applied, commit(*node))).max().unwrap_or_default();
    let best = good.iter().max_by_key(|&&(node, applied, position)| {
        let is_warm = judge.is_warm(node);
        let is_close = applied == highest || (is_warm && commit(node) + CLOSE_COMMITS >= newest);
        let is_trusted = !survey.is_on_probation(node);
        let rounded_offset = if is_close { highest } else { applied };
        Rank {
            reaches_kafka: !survey.is_impaired(partition, node),
            is_ready: (is_warm && is_trusted) || !planned,
            stays_up: (trigger.reason == Reason::Shutdown).then(|| judge.rollout_rank(node)),
            is_preferred: is_warm && is_trusted && survey.is_preferred(node),
            rounded_offset: if planned { None } else { Some(rounded_offset) },
            is_trusted,
            is_untried: !judge.has_failed_last(node),
            actives: Reverse(loads.actives(node)),
            offset: if planned { None } else { Some(applied) },
            is_follower: node != survey.me,
            position: Reverse(position),
        }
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

/// A program version: major, minor and patch.
type Version = (u64, u64, u64);

/// Parses `major.minor.patch` and ignores any suffix.
fn parse_version(version: &str) -> Option<Version> {
    let (major, minor) = major_and_minor(version)?;
    let patch = version.split('.').nth(2)?;
    let digits = patch.find(|c: char| !c.is_ascii_digit()).unwrap_or(patch.len());
    Some((major, minor, patch[..digits].parse().ok()?))
}

/// The numeric suffix of a slot name. A StatefulSet restarts its pods from the highest ordinal down.
fn ordinal(slot: &str) -> Option<u64> {
    slot[slot.trim_end_matches(|c: char| c.is_ascii_digit()).len()..].parse().ok()
}

fn passed_over(state: &State, node_id: NodeId, reason: CandidateReason) -> RejectedCandidate {
    RejectedCandidate { slot: state.slot_of(node_id), node_id, reason }
}

struct Evaluator<'a> {
    survey: &'a Survey<'a>,
    state: &'a State,
    partition: PartitionId,
    entry: &'a Partition,
    trigger: &'a Trigger,
}

impl Evaluator<'_> {
    /// Whether the active does not commit, and has replaced this node for the same reason.
    fn has_failed_last(&self, node: NodeId) -> bool {
        let is_stall = |reason| matches!(reason, Reason::Stalled | Reason::PromotionFailed);
        let Some(order) = &self.entry.order else { return false };
        is_stall(self.trigger.reason) && is_stall(order.reason) && order.from == Some(node)
    }

    fn candidates(&self) -> Vec<NodeId> {
        if self.trigger.kind == EventKind::Initial {
            return self.state.nodes.keys().copied().collect();
        }
        if self.trigger.reason == Reason::EpochJump {
            // Only the epoch is outdated, so promote the same node again with a higher one.
            return self.entry.active.into_iter().collect();
        }
        let mut all = self.entry.standbys.clone();
        if self.trigger.kind == EventKind::Failover {
            // The active's own node is a candidate too, after a restart or as a last resort. It is excluded if the same process
            // still runs and is stuck, stalled or being replaced by an operator.
            let replaced = matches!(self.trigger.reason, Reason::Operator | Reason::Stuck | Reason::Stalled);
            let without = |a: &NodeId| replaced && self.is_ordered_process(*a);
            all.extend(self.entry.active.filter(|a| !self.entry.standbys.contains(a) && !without(a)));
        }
        all
    }

    /// Whether the node still runs the process that was promoted, so it has not restarted since.
    fn is_ordered_process(&self, node: NodeId) -> bool {
        let seen = self.survey.nodes.get(&node);
        seen.is_some_and(|seen| seen.incarnation == Some(self.entry.active_incarnation))
    }

    /// The changelog offset of an eligible replica, or why it is not eligible.
    fn evaluate(&self, node: NodeId) -> Result<i64, CandidateReason> {
        let initial = self.trigger.kind == EventKind::Initial;
        let host = self.survey.host(self.state, node).ok_or(CandidateReason::Dead)?;
        host.check_live()?;
        let again = self.entry.active == Some(node) && self.is_ordered_process(node);
        if again && self.trigger.reason == Reason::EpochJump {
            return Ok(0);
        }
        let version = self.survey.active_version(self.entry);
        let report = host.check_eligible(version, self.trigger.intent.allow_nofailover)?;
        let is_cut_off = match self.trigger.reason {
            Reason::Stalled => !self.trigger.successors.contains(&node),
            // A promotion would fail again while Kafka is unreachable.
            Reason::PromotionFailed => self.survey.nodes[&node].kafka_age().is_none_or(|age| age > KAFKA_AGE_MAX),
            _ => false,
        };
        if is_cut_off {
            return Err(CandidateReason::KafkaUnreachable);
        }
        if again {
            self.check_retry(node)?;
        }
        let Some(replica) = report.replica(self.partition) else {
            return if initial || again { Ok(0) } else { Err(CandidateReason::NoReplica) };
        };
        match health::check_promotable(replica) {
            Err(reason @ (CandidateReason::Divergent | CandidateReason::PromotionFailed)) => Err(reason),
            _ if again || initial => Ok(replica.applied.0),
            Ok(()) if self.must_be_warm() => health::check_ready(report, self.partition).map(|()| replica.applied.0),
            Ok(()) => Ok(replica.applied.0),
            // The switchover failed and the old active is still working, so it can continue in a new epoch.
            Err(_) if replica.role == Role::Active && self.is_handing_over(node, replica.epoch) => {
                Ok(replica.applied.0)
            }
            Err(reason) => Err(reason),
        }
    }

    /// Operator requests and drains need a nearly caught-up successor unless `allow_cold` is set. Shutdowns and failures cannot
    /// wait for one.
    fn must_be_warm(&self) -> bool {
        matches!(self.trigger.reason, Reason::Operator | Reason::Drain) && !self.trigger.intent.allow_cold
    }

    fn is_warm(&self, node: NodeId) -> bool {
        self.survey.is_warm(self.partition, node)
    }

    /// Ranks nodes by how long they will stay up in a rolling restart. The newest version has already restarted, and
    /// the lowest ordinal restarts last.
    fn rollout_rank(&self, node: NodeId) -> (Option<Version>, Reverse<Option<u64>>) {
        let version = self.survey.nodes.get(&node).and_then(|seen| parse_version(&seen.version));
        (version, Reverse(ordinal(&self.state.slot_of(node).0)))
    }

    /// Whether a node is the old active of an unfinished switchover.
    fn is_handing_over(&self, node: NodeId, epoch: Epoch) -> bool {
        let order = self.entry.order.as_ref();
        let switchover = order.is_some_and(|o| o.kind == EventKind::Switchover && o.from == Some(node));
        self.trigger.kind == EventKind::Failover && switchover && epoch < self.entry.epoch
    }

    /// A node may retry its failed promotion only after a delay, and only if no other node is eligible.
    fn check_retry(&self, node: NodeId) -> Result<(), CandidateReason> {
        if self.trigger.reason != Reason::PromotionFailed {
            return Ok(());
        }
        let others = self.entry.standbys.iter().filter(|s| **s != node);
        if others.into_iter().any(|s| self.evaluate(*s).is_ok()) {
            return Err(CandidateReason::PromotionFailed);
        }
        let Stage::Failed { at } = self.entry.stage else {
            return Ok(());
        };
        let passed = u64::try_from(self.survey.wall.0.saturating_sub(at.0)).unwrap_or(0);
        // The failure's timestamp may come from a leader whose clock was ahead, so also count the time waited locally.
        let waited =
            self.survey.withheld_since.get(&self.partition).map(|since| self.survey.now.saturating_sub(*since));
        if Duration::from_millis(passed).max(waited.unwrap_or_default()) < self.survey.promote_retry_after {
            return Err(CandidateReason::PromotionFailed);
        }
        Ok(())
    }
}
