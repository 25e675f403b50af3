//! An active can send heartbeats and still commit nothing: its loop may hang, or its node may have lost the path to one
//! broker. The failure detector sees a live node, so the planner needs another reason to replace such an active.
//!
//! The simple design replaces every active that has not committed for some seconds. Suppose that a broker dies. Its
//! partitions take no writes until Kafka has moved their leaders, so the actives that use them all time out. Each
//! successor needs the same Kafka partitions, and times out too. One fault becomes a series of failovers, none of
//! which ends the wait. A timeout long enough for Kafka to heal would also leave a node with a broken network in charge
//! for that long, although its standby could commit at once.
//!
//! This module therefore compares the nodes. The active reports what it waits for, and every node reports what it can
//! reach. `find_trigger` tries four cases in order:
//!
//! 1. Cut off: no broker responds to the active's node, for much longer than is usual elsewhere, but a standby gets
//!    responses.
//! 2. Stuck: the active's loop does not turn, although it waits for nothing.
//! 3. Bad path: the active waits, and its node's probes fail where those of a standby succeed.
//! 4. Unexplained: the wait has outlasted Kafka's own timeouts and is unusually long, and a standby shows no sign of
//!    the same fault. A probe writes nothing and cannot show every fault, so a failover is worth one attempt.
//!
//! A wait that any node would have, such as for a quota or for too few in-sync replicas, gets no such attempt. If the
//! successor inherits the wait, the next attempt comes when the predecessor's probation ends. It comes at once only if
//! the two failures do not show a shared fault, and an untried standby is ready. No case applies during a Kafka outage.
//! A recent pause of the whole process does not count, because the failure detector judges pauses.
//!
//! The invariant is that a wait alone is never a stall: the trigger must also name a standby that may do better.
//! Only a stuck loop needs no comparison, because that fault is the active's own. The module only finds the trigger.
//! The planner then chooses the successor, and may still withhold the failover.

use std::time::Duration;

use hotspare_types::{NodeId, PartitionId, Problem, ReplicaReport, Role, Wait, WaitingOn};

use super::{Inaction, NodeSurvey, Survey, Trigger};
use crate::blame::{KafkaTrouble, has_shared_refusal, own_broken_path, succeeds_where};
use crate::condition::{Cause, Limits, Stall};
use crate::detector::{Moment, ms, ms_between};
use crate::health::check_ready;
use crate::history::{EventKind, Evidence, HistoryEvent, Reason, Symptom};
use crate::report::{AgedReport, NodeReport};
use crate::state::{Partition, Stage, State};
use crate::tuning::Tuning;

/// A wait is a stall at this many times what is usual, and this many times `stalled_after`. A Kafka leader change blocks a partition
/// for over a second, because followers retry only after `replica.fetch.backoff.ms`.
const SLOWER_FACTOR: u32 = 3;
/// The approximate number of sequential Kafka requests in a commit.
const COMMIT_ROUND_TRIPS: u32 = 4;
/// A probation can last for half an hour, but a successor that has never committed keeps trying only for this long.
const PROMOTION_RETRIED_MS: u64 = 60_000;

/// Returns a failover trigger if the live active is cut off from Kafka, stuck or stalled. `shared_wait` is the result of [`why_shared`].
pub(super) fn find_trigger(
    survey: &Survey<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    shared_wait: Option<Inaction>,
) -> Result<Trigger, Inaction> {
    if survey.kafka_outage().is_some() {
        // The waits that actives report include the outage, and Kafka does not bring back all partitions at once.
        return Err(Inaction::KafkaOutage);
    }
    let active = Active::of(survey, state, partition, entry).ok_or(Inaction::NoReport)?;
    if let Some(trigger) = active.cut_off() {
        return Ok(trigger);
    }
    if active.stall().ok_or(Inaction::NoStall)?.cause == Cause::Loop {
        return Ok(active.stuck());
    }
    hotspare_types::deliberate_bug!("stall_ignored", return Err(Inaction::NoStall));
    let (wait, waited) = active.long_wait()?;
    if let Some(trigger) = active.bad_path(wait, waited) {
        return Ok(trigger);
    }
    match shared_wait {
        Some(reason) => Err(reason),
        None => active.unexplained(wait, waited),
    }
}

/// Why another node would have the same wait as the active, if it would.
pub(super) fn why_shared(
    survey: &Survey<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    trouble: &KafkaTrouble,
) -> Option<Inaction> {
    if entry.active.and_then(|active| survey.replica(partition, active)).is_some_and(is_exempt) {
        Some(Inaction::ExemptWait)
    } else if trouble.affects(partition) {
        Some(Inaction::KafkaAtFault)
    } else if has_had_attempt(survey, state, partition, entry) {
        Some(Inaction::Attempted)
    } else {
        None
    }
}

/// Whether the replica waits for something that cannot depend on its node. A reseed would start over.
fn is_exempt(replica: &ReplicaReport) -> bool {
    let Some(wait) = replica.wait() else { return false };
    match wait.on {
        WaitingOn::Input | WaitingOn::Commit => false,
        WaitingOn::Refused => has_shared_refusal(replica),
        WaitingOn::Schema => !waits_for_table(replica),
        WaitingOn::Quota | WaitingOn::SizeLimit | WaitingOn::Reseed | WaitingOn::Other => true,
    }
}

fn waits_for_table(replica: &ReplicaReport) -> bool {
    replica.wait().is_some_and(|wait| wait.on == WaitingOn::Schema)
        && replica.problem_code == Some(Problem::DeviceTableUnavailable)
}

/// Whether the successor of a node that did not commit has the same wait. The next attempt comes when that node's probation ends.
/// Only if the two failures do not show a shared fault, a standby that is ready gets it at once.
pub(super) fn has_had_attempt(survey: &Survey<'_>, state: &State, partition: PartitionId, entry: &Partition) -> bool {
    let order = entry.order.as_ref().filter(|order| matches!(order.reason, Reason::Stalled | Reason::PromotionFailed));
    let Some((order, predecessor)) = order.and_then(|order| Some((order, order.from?))) else { return false };
    let Some(replica) = entry.active.and_then(|active| survey.replica(partition, active)) else { return false };
    let is_retry = entry.active == Some(predecessor);
    let has_same_wait = replica.wait().is_some_and(|wait| wait.is_inherited() || is_retry);
    if !has_same_wait || replica.role == Role::Divergent || !survey.is_on_probation(predecessor) {
        return false;
    }
    if entry.stage != Stage::Confirmed {
        let event = state.history.events.iter().rfind(|event| event.seq == order.seq);
        // A predecessor that alone had lost Kafka says nothing about why the promotion fails.
        let was_own_fault = event.is_some_and(HistoryEvent::was_cut_off_from_kafka);
        if was_own_fault || survey.wall.0.abs_diff(entry.since.0) >= PROMOTION_RETRIED_MS {
            return false;
        }
    }
    let shows_shared_fault = !is_retry && !survey.is_impaired(partition, predecessor);
    let is_untried = |node: &NodeId| survey.is_warm(partition, *node) && !survey.is_on_probation(*node);
    shows_shared_fault || !entry.standbys.iter().any(is_untried)
}

struct Active<'a> {
    survey: &'a Survey<'a>,
    state: &'a State,
    partition: PartitionId,
    entry: &'a Partition,
    id: NodeId,
    node: &'a NodeSurvey<'a>,
    report: &'a NodeReport,
}

impl<'a> Active<'a> {
    fn of(survey: &'a Survey<'a>, state: &'a State, partition: PartitionId, entry: &'a Partition) -> Option<Self> {
        let id = entry.active?;
        let node = survey.nodes.get(&id)?;
        Some(Self { survey, state, partition, entry, id, node, report: node.report()? })
    }

    /// The active's delay, if it is longer than a leader change. Only `suspect_after` judges a pause of the whole process.
    fn stall(&self) -> Option<Stall> {
        let pause = self.node.recent_pause;
        let has_tenure = self.entry.stage == Stage::Confirmed && self.running().is_some();
        let stuck_after = has_tenure.then_some(self.survey.stuck_after + pause);
        let limits = Limits::failover(self.survey.stalled_after * SLOWER_FACTOR + pause, stuck_after);
        self.survey.condition(self.partition, self.entry, &limits).stall()
    }

    /// No broker responds to the active's node.
    fn cut_off(&self) -> Option<Trigger> {
        // A node that has just started has had no response yet, and no replica.
        self.report.replica(self.partition)?;
        let silence = self.without_pause(self.report.kafka_age_ms);
        if silence < self.survey.stalled_after || silence < self.usual_gap() * SLOWER_FACTOR {
            return None;
        }
        let what = format!("{} {} ms", Symptom::KafkaSilent.as_ref(), self.report.kafka_age_ms);
        self.with_better_standby(silence, what, |standby| standby.report.broken_path(self.partition).is_none())
    }

    /// The active's loop does not turn, although it waits for nothing.
    fn stuck(&self) -> Trigger {
        let age_ms = self.running().map_or(0, |replica| replica.loop_age_ms);
        self.trigger(Reason::Stuck, self.without_pause(age_ms), format!("loop_stopped {age_ms} ms"))
    }

    /// The active waits, and its node's probes fail where those of a standby succeed. A probe of the writes gets no error from a
    /// wrong broker, so the probes of the node's other partitions count too.
    fn bad_path(&self, wait: Wait, waited: Duration) -> Option<Trigger> {
        let of_node = || own_broken_path(self.report, &self.survey.aged_reports());
        let path = self.report.broken_path(self.partition).or_else(of_node)?;
        let what =
            format!("{} {} ms on {}: {}", Symptom::KafkaSilent.as_ref(), wait.for_ms, wait.on.name(), path.error);
        self.with_better_standby(waited, what, |standby| succeeds_where(standby, path, self.partition))
    }

    /// Nothing shows whose fault the wait is. It gets one attempt if it is unusual, and has outlasted Kafka's own timeouts.
    fn unexplained(&self, wait: Wait, waited: Duration) -> Result<Trigger, Inaction> {
        // Until a promotion has caught up, it has its own timeout.
        let has_begun = self.entry.stage == Stage::Confirmed || self.running().is_some();
        if !has_begun || waited < Wait::KAFKA_HEALS_WITHIN || waited < self.usual_wait() * SLOWER_FACTOR {
            return Err(Inaction::UsualWait);
        }
        let replica = self.report.replica(self.partition).ok_or(Inaction::NoReport)?;
        let mut what = format!("input_waits {} ms on {}", wait.for_ms, wait.on.name());
        if let Some(problem) = &replica.problem {
            what = format!("{what}: {problem}");
        }
        let is_better = |standby: AgedReport<'_>| {
            // A version without probes is worth the attempt too.
            let has_paths = standby.report.paths.is_none() || standby.proves(self.partition, ms(waited));
            has_paths && !would_wait_too(standby.report, replica)
        };
        self.with_better_standby(waited, what, is_better).ok_or(Inaction::NoBetterStandby)
    }

    /// The active's wait for Kafka or the device table, and its own part of that wait, if that part alone is a stall.
    fn long_wait(&self) -> Result<(Wait, Duration), Inaction> {
        let replica = self.report.replica(self.partition).ok_or(Inaction::NoReport)?;
        let wait = replica.wait().ok_or(Inaction::NoStall)?;
        if !wait.on.is_unexplained() && wait.on != WaitingOn::Refused && !waits_for_table(replica) {
            return Err(Inaction::ExemptWait);
        }
        let waited = self.without_pause(wait.own_ms);
        if waited < self.survey.stalled_after * SLOWER_FACTOR {
            return Err(Inaction::Attempted);
        }
        Ok((wait, waited))
    }

    fn running(&self) -> Option<&ReplicaReport> {
        self.report.replica(self.partition).filter(|it| it.role == Role::Active && it.epoch == self.entry.epoch)
    }

    fn without_pause(&self, ms: u64) -> Duration {
        Duration::from_millis(ms).saturating_sub(self.node.recent_pause)
    }

    /// The other nodes to which Kafka responds.
    fn others(&self) -> impl Iterator<Item = (NodeId, AgedReport<'_>)> {
        let connected = self
            .survey
            .nodes
            .iter()
            .filter(|(id, node)| **id != self.id && node.reaches_kafka(self.survey.stalled_after));
        connected.filter_map(|(id, node)| Some((*id, node.aged_report()?)))
    }

    /// The longest recent time between two responses of Kafka, on the other node that fares best.
    fn usual_gap(&self) -> Duration {
        Duration::from_millis(self.others().map(|(_, node)| node.report.kafka_gap_ms).min().unwrap_or(0))
    }

    /// How long commits take at present: on half of the other busy nodes, or for this node's other partitions. Here only finished
    /// commits count, because one fault may stall them all.
    fn usual_wait(&self) -> Duration {
        let longest_ms = |replica: &ReplicaReport| {
            let current = replica.wait().filter(|wait| matches!(wait.on, WaitingOn::Commit | WaitingOn::Quota));
            current.map_or(0, |wait| wait.own_ms).max(replica.waited_ms)
        };
        let is_other = |replica: &&ReplicaReport| replica.partition != self.partition;
        let by_node =
            self.others().filter_map(|(_, node)| node.report.replicas.iter().filter(is_other).map(longest_ms).max());
        let mut elsewhere: Vec<_> = by_node.filter(|ms| *ms > 0).collect();
        elsewhere.sort_unstable();
        let median = elsewhere.get(elsewhere.len().saturating_sub(1) / 2).copied();
        let here = self.report.replicas.iter().filter(is_other).map(|replica| replica.waited_ms).max();
        let elsewhere = median.map_or(self.usual_gap() * COMMIT_ROUND_TRIPS, Duration::from_millis);
        elsewhere.max(Duration::from_millis(here.unwrap_or(0)))
    }

    /// Returns a trigger if a standby reaches Kafka and `is_better`.
    fn with_better_standby(
        &self,
        lasted: Duration,
        what: String,
        is_better: impl Fn(AgedReport<'_>) -> bool,
    ) -> Option<Trigger> {
        let better = self.others().filter(|(id, node)| self.entry.standbys.contains(id) && is_better(*node));
        let mut trigger = self.trigger(Reason::Stalled, lasted, what);
        trigger.successors = better.map(|(id, _)| id).collect();
        trigger.evidence.push(self.evidence(*trigger.successors.first()?, "kafka_answers".to_owned()));
        Some(trigger)
    }

    fn trigger(&self, reason: Reason, lasted: Duration, what: String) -> Trigger {
        let last_sign = Some(self.survey.now.saturating_sub(lasted));
        Trigger { evidence: vec![self.evidence(self.id, what)], last_sign, ..Trigger::new(EventKind::Failover, reason) }
    }

    fn evidence(&self, node: NodeId, what: String) -> Evidence {
        Evidence { seen_by: self.state.slot_of(node), what, at_ms: 0.0 }
    }
}

/// Whether a standby's node gets the active's error for its own partitions, or lacks the device table that the active waits for.
fn would_wait_too(standby: &NodeReport, active: &ReplicaReport) -> bool {
    if waits_for_table(active) {
        let has_newest =
            standby.devices.as_ref().is_some_and(|table| table.version >= active.devices_version.unwrap_or(0));
        // A standby that lacks the version in force reports itself as cold.
        return !has_newest || check_ready(standby, active.partition).is_err();
    }
    active.unshared_error.is_some()
        && standby.replicas.iter().any(|other| other.unshared_error == active.unshared_error)
}

/// Collects evidence from standbys that a silent active still commits, which means that it is only cut off from its
/// peers.
pub(super) fn still_commits(
    survey: &Survey<'_>,
    state: &State,
    partition: PartitionId,
    entry: &Partition,
    last_sign: Moment,
    tuning: &Tuning,
) -> Vec<Evidence> {
    // A commit made before the last heartbeat may arrive shortly after it.
    let after = last_sign + 2 * tuning.heartbeat_interval;
    let seen = |standby: &NodeId| {
        let node = survey.nodes.get(standby)?;
        let replica =
            node.report()?.replica(partition).filter(|r| r.role == Role::Standby && r.epoch == entry.epoch)?;
        let age = Duration::from_millis(replica.commit_age_ms?.saturating_add(node.report_age_ms));
        let at = survey.now.checked_sub(age).filter(|at| *at >= after)?;
        let seen_by = state.slot_of(*standby);
        let what = Symptom::StillCommits.as_ref().to_owned();
        Some(Evidence { seen_by, what, at_ms: ms_between(last_sign, at) })
    };
    entry.standbys.iter().filter_map(seen).collect()
}
