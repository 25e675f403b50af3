//! Compares the conditions with the separate decisions that they replace, on random reports.
#![allow(unreachable_pub, dead_code, clippy::all, reason = "a copy of the earlier code")]

use hotspare_types::{
    Epoch, NodeId, Offset, OpenTransaction, PartitionId, ReplicaReport, Role, Wait, WaitingOn, WallTime,
};
use proptest::prelude::*;
use proptest::sample::select;

use super::of_view::{self, PartitionState, active_wait};
use super::{Condition, Facts, Limits, Stall, resolve};
use crate::downtime::{Evidence, Source, duration_ms, ongoing};
use crate::history::whole_ms;
use crate::kafka_outage::KafkaOutage;
use crate::report::NodeReport;
use crate::view::{Liveness, NodeView, PartitionView, View};

const STANDSTILL_MS: u64 = 10_000;
const STUCK_MS: u64 = 3_000;
const RELAPSE_MS: u64 = 1_000;

#[must_use]
pub fn partition_state(view: &View, partition: &PartitionView) -> PartitionState {
    working_node(view, partition).map_or(PartitionState::NoActive, |node| state_on(node, partition))
}

/// The node that is meant to process a partition now. During a switchover, the old active works until its successor is ready.
pub fn working_node<'a>(view: &'a View, partition: &PartitionView) -> Option<&'a NodeView> {
    let old = partition.handover_from.and_then(|id| view.node(id));
    old.filter(|old| state_on(old, partition) == PartitionState::Active).or_else(|| view.node(partition.active?))
}

/// Treats a suspect node as live for a while, because its active keeps working until it is fenced.
fn state_on(node: &NodeView, partition: &PartitionView) -> PartitionState {
    match node.state {
        Liveness::Unknown => PartitionState::Unknown,
        Liveness::Suspect if node.last_heard_ms.is_some_and(|ms| ms >= STUCK_MS) => PartitionState::Unknown,
        Liveness::Dead | Liveness::Stopped => PartitionState::NoActive,
        Liveness::Live | Liveness::Suspect => match replica_on(node, partition.partition) {
            None => PartitionState::Unknown,
            Some(replica) if replica.barred => PartitionState::NoActive,
            Some(replica) if replica.awaits_first_commit && !partition.confirmed => PartitionState::Promoting,
            Some(replica) => match replica.role {
                Role::Active => PartitionState::Active,
                Role::Promoting | Role::Standby => PartitionState::Promoting,
                Role::Restoring | Role::Fenced | Role::Divergent => PartitionState::NoActive,
            },
        },
    }
}

pub(crate) fn replica_on(node: &NodeView, partition: PartitionId) -> Option<&ReplicaReport> {
    node.report.as_ref()?.replica(partition)
}

/// The live node that is reseeding the changelog of a partition, if any.
#[must_use]
pub fn reseeding_node<'a>(view: &'a View, partition: &PartitionView) -> Option<&'a NodeView> {
    let active = view.node(partition.active?)?;
    let is_reseeding = active.state == Liveness::Live && replica_on(active, partition.partition)?.reseeding;
    is_reseeding.then_some(active)
}

/// Why an active is not making progress on its input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputStall {
    /// Input is waiting, but none has been committed for `for_ms`.
    Standstill {
        for_ms: u64,
        /// The problem that the active or its node reports.
        cause: Option<String>,
    },
    /// No fetch of the input has succeeded for `for_ms`, so nobody knows whether input is waiting.
    Unreadable { for_ms: u64, cause: Option<String> },
    /// An input producer has an open transaction, which blocks all later records.
    OpenTransaction {
        /// The first offset of the open transaction in the input partition.
        offset: Offset,
        for_ms: u64,
    },
}

/// Returns the partition's stall if it has lasted long enough to count as an outage.
#[must_use]
pub fn input_stall(view: &View, partition: &PartitionView) -> Option<InputStall> {
    let active = partition.active.and_then(|id| view.node(id))?;
    let replica = replica_on(active, partition.partition)?;
    if replica.role != Role::Active || replica.reseeding {
        return None;
    }
    // The reported durations end when the report was sent, so add the time since then.
    let now = |ms: u64| ms.saturating_add(active.last_heard_ms.unwrap_or(0));
    let cause = || replica.problem.clone().or_else(|| active.report.as_ref()?.kafka_problem.clone());
    match replica.wait().map(|wait| (wait.on, now(wait.for_ms))) {
        Some((WaitingOn::Input, for_ms @ Wait::UNREADABLE_MS..)) => {
            return Some(InputStall::Unreadable { for_ms, cause: cause() });
        }
        Some((_, for_ms @ STANDSTILL_MS..)) => return Some(InputStall::Standstill { for_ms, cause: cause() }),
        _ => {}
    }
    let stuck_ms = if partition.failovers_recent > 0 { RELAPSE_MS } else { STUCK_MS };
    if replica.loop_age_ms >= stuck_ms {
        let offset = replica.next_input.unwrap_or_default();
        let stuck = || format!("the active on {} is stuck at or after input offset {offset}", active.slot);
        let cause = Some(replica.problem.clone().unwrap_or_else(stuck));
        return Some(InputStall::Standstill { for_ms: now(replica.loop_age_ms), cause });
    }
    if replica.standstill_ms >= STANDSTILL_MS {
        return Some(InputStall::Standstill { for_ms: now(replica.standstill_ms), cause: cause() });
    }
    let open = replica.open_transaction.as_ref().filter(|open| now(open.for_ms) >= STANDSTILL_MS)?;
    Some(InputStall::OpenTransaction { offset: open.offset, for_ms: now(open.for_ms) })
}

/// After this much silence, the last report of a node no longer shows what its replicas do.
const REPORT_AGE_MS_MAX: u64 = 1_000;
/// Shorter waits are part of normal work. Longer ones that follow each other add up to an outage.
const USUAL_WAIT_MS_MAX: u64 = 500;

/// If the partition is not being processed, returns for at least how long. The result is 0 if the reports do not show that.
#[must_use]
pub fn unavailable_for_ms(view: &View, partition: &PartitionView) -> Option<u64> {
    duration_ms(alarming_evidence(view, partition).as_slice()).map(whole_ms)
}

/// Like [`unavailable_for_ms`], for the history. It includes the waits that are too short to alarm anybody, and leaves out the
/// time before a partition's first commit.
pub fn downtime_ms(view: &View, partition: &PartitionView) -> Option<u64> {
    if partition.epoch <= Epoch(1) && !partition.confirmed {
        return None;
    }
    let evidence = match working_node(view, partition) {
        None => vec![Source::NotRunning.aged(0)],
        Some(node) if is_silent(node) => Vec::from_iter(silence(view, partition, node)),
        Some(node) => reported_evidence(view, partition, replica_on(node, partition.partition)),
    };
    duration_ms(&evidence).map(whole_ms)
}

pub fn is_silent(node: &NodeView) -> bool {
    node.state != Liveness::Live || node.last_heard_ms.is_none_or(|ms| ms >= REPORT_AGE_MS_MAX)
}

/// The first reason for which the status shows an outage.
fn alarming_evidence(view: &View, partition: &PartitionView) -> Option<Evidence> {
    let kafka = KafkaOutage::of(view);
    if let Some(KafkaOutage::Ongoing { for_ms }) = kafka {
        return Some(Source::KafkaOutage.aged(for_ms));
    }
    if let Some(InputStall::Standstill { for_ms, .. } | InputStall::Unreadable { for_ms, .. }) =
        input_stall(view, partition)
    {
        return Some(Source::InputStall.aged(for_ms));
    }
    if matches!(partition_state(view, partition), PartitionState::NoActive | PartitionState::Promoting) {
        let heard_ms = partition.active.and_then(|id| view.node(id)?.last_heard_ms);
        return Some(Source::LastSign.aged(heard_ms.unwrap_or(0)));
    }
    if reseeding_node(view, partition).is_some() {
        return Some(Source::NotRunning.aged(0));
    }
    if kafka == Some(KafkaOutage::Recovering)
        && let Some(wait) = active_wait(view, partition)
        && wait.for_ms >= RELAPSE_MS
    {
        return Some(Source::InputStall.aged(wait.for_ms));
    }
    None
}

/// An active that is cut off from its peers keeps committing. Its standbys see that, so its commits are its signs of life.
fn silence(view: &View, partition: &PartitionView, active: &NodeView) -> Option<Evidence> {
    let standbys = view.live_nodes().filter(|node| node.node_id != active.node_id);
    let commit_age_ms = standbys.filter_map(|node| replica_on(node, partition.partition)?.commit_age_ms).min();
    if let Some(age_ms) = commit_age_ms
        && active.last_heard_ms.is_none_or(|heard_ms| age_ms + REPORT_AGE_MS_MAX / 2 < heard_ms)
    {
        return if age_ms >= Wait::OUTAGE_MS { Some(Source::LastSign.aged(age_ms)) } else { None };
    }
    Some(Source::LastSign.aged(active.last_heard_ms.unwrap_or(0)))
}

fn reported_evidence(view: &View, partition: &PartitionView, replica: Option<&ReplicaReport>) -> Vec<Evidence> {
    let Some(replica) = replica else { return vec![Source::NotRunning.aged(0)] };
    let mut evidence = Vec::new();
    let mut waiting_ms = replica.wait().map_or(0, |wait| wait.for_ms);
    // The loop of a standby also stands still while the changelog is unreadable, which does not stop the active.
    if replica.role == Role::Active {
        waiting_ms = waiting_ms.max(replica.loop_age_ms);
    }
    if waiting_ms >= USUAL_WAIT_MS_MAX {
        evidence.push(Source::OwnWait.aged(waiting_ms));
    }
    // A Kafka outage counts from the live nodes' last contact, and only a running active knows whether a commit came later.
    if partition_state(view, partition) == PartitionState::Active {
        let commit_age_ms = replica.commit_age_ms.unwrap_or(0);
        // The polls of all nodes can fail while commits succeed.
        let is_disproved = |sign: &Evidence| {
            matches!(sign.source, Source::KafkaOutage) && whole_ms(sign.age_ms) > commit_age_ms + Wait::OUTAGE_MS
        };
        evidence.extend(alarming_evidence(view, partition).filter(|sign| !is_disproved(sign)));
        evidence.push(Source::Commit.aged(commit_age_ms));
    } else {
        evidence.push(Source::NotRunning.aged(0));
    }
    evidence
}

fn time() -> impl Strategy<Value = u64> {
    select(vec![
        0, 0, 0, 0, 0, 20, 450, 451, 499, 500, 999, 1_000, 1_999, 2_000, 2_999, 3_000, 8_990, 9_000, 9_990, 10_000,
        40_000,
    ])
}

prop_compose! {
    fn replica()(
        role in select(vec![Role::Active, Role::Active, Role::Active, Role::Active, Role::Standby, Role::Promoting, Role::Restoring, Role::Fenced, Role::Divergent]),
        times in [time(), time(), time(), time(), time(), time()],
        waiting_on in proptest::option::of(select(WaitingOn::KNOWN[..6].to_vec())),
        flags in [0..8, 0..8, 0..8, 0..8],
    ) -> ReplicaReport {
        ReplicaReport {
            role, waiting_on, loop_age_ms: times[0], waiting_ms: times[1], standstill_ms: times[2], commit_age_ms: Some(times[3]),
            inherited_ms: if flags[3] == 0 { times[4] } else { 0 },
            open_transaction: Some(OpenTransaction { offset: Offset(3), for_ms: times[5] }),
            barred: flags[0] == 0 && role != Role::Active,
            reseeding: flags[1] == 0 && matches!(role, Role::Active | Role::Promoting),
            awaits_first_commit: flags[2] == 0 && role == Role::Active,
            ..ReplicaReport::default()
        }
    }
}

prop_compose! {
    fn node(id: u64)(
        state in select(vec![Liveness::Live, Liveness::Live, Liveness::Live, Liveness::Live, Liveness::Suspect, Liveness::Dead, Liveness::Unknown, Liveness::Stopped]),
        heard_ms in time(),
        kafka in [time(), time()],
        replica in proptest::option::weighted(0.9, replica()),
    ) -> NodeView {
        let fields = serde_json::json!({
            "node_id": id, "slot": format!("n{id}"), "address": "", "zone": "", "state": state, "last_heard_ms": heard_ms,
            "voter": true, "draining": false, "stopping": false,
        });
        let report = NodeReport { kafka_age_ms: kafka[0], kafka_gap_ms: kafka[1], replicas: Vec::from_iter(replica), ..NodeReport::default() };
        NodeView { report: Some(report), ..serde_json::from_value(fields).unwrap() }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100_000, failure_persistence: None, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    fn all_readers_decide_as_before(active in node(1), other in node(2), confirmed: bool, is_handover: bool, failovers_recent in 0..2_u32) {
        let view = View { nodes: vec![active.clone(), other], voters: [1, 2, 3].map(NodeId).into(), ..View::default() };
        let partition = PartitionView {
            partition: PartitionId(0), input: None, epoch: Epoch(2), active: Some(NodeId(1)), standbys: vec![NodeId(2)], since: WallTime(0),
            confirmed, handover_from: is_handover.then_some(NodeId(2)), pause: None, failovers_recent, next_failover_held_ms: 0,
        };
        let condition = of_view::condition(&view, &partition);
        prop_assert_eq!(PartitionState::from(condition), partition_state(&view, &partition));
        // The stall is now that of the node whose report decides the state. Before, a dead node's last report counted too.
        let is_same_report = working_node(&view, &partition).is_some_and(|node| node.node_id == NodeId(1));
        if is_same_report {
            // If the loop stands still during a wait, the longer of the two now gets the age of the report.
            let has_both = matches!(condition.stall(), Some(Stall { cause: super::Cause::Loop, .. }))
                && replica_on(&active, PartitionId(0)).is_some_and(|replica| replica.wait().is_some());
            let (now, then) = (ongoing::downtime_ms(&view, &partition), downtime_ms(&view, &partition));
            prop_assert_eq!(now.is_some(), then.is_some());
            let slack_ms = if has_both { active.last_heard_ms.unwrap() } else { 0 };
            prop_assert!(now.unwrap_or(0).abs_diff(then.unwrap_or(0)) <= slack_ms, "{now:?}, not {then:?}");
            if Limits::STATUS.is_heard(active.state, active.last_heard_ms.unwrap()) {
                prop_assert_eq!(ongoing::unavailable_for_ms(&view, &partition).is_some(), unavailable_for_ms(&view, &partition).is_some());
            }
        }
        let Some(replica) = replica_on(&active, PartitionId(0)) else { return Ok(()) };
        let was_late = replica.wait().is_some_and(|wait| wait.for_ms > 450) || (replica.role == Role::Active && replica.loop_age_ms > 450);
        prop_assert_eq!(Stall::of(replica, 0, &Limits::reporting(&crate::tuning::Tuning::default())).is_some(), was_late);
        let overdue_ms = active.last_heard_ms.unwrap();
        let waiting_ms = replica.wait().map_or(0, |wait| wait.for_ms).max(replica.loop_age_ms).max(overdue_ms);
        let was_working = active.state == Liveness::Live && replica.role == Role::Active && waiting_ms < Wait::OUTAGE_MS;
        let facts = Facts { is_confirmed: true, ..of_view::facts(&active, &partition) };
        prop_assert_eq!(resolve(&facts, &Limits::PLACEMENT) == Condition::Working, was_working);
    }
}
