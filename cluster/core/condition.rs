//! The one answer to "does this partition work?". Pure.
//!
//! `resolve` turns aged reports into a [`Condition`]. The planner, the status, the metrics and the history all read it, and differ
//! only in their [`Limits`]: the history counts a wait of half a second, for which nobody should be woken up.
//!
//! Missing reports never mean health. Where the active is not heard, a standby is the *witness*: it sees in Kafka whether the
//! committed input offset advances while input waits. Without a witness, the condition is unknown.

mod limits;
pub mod of_view;

use hotspare_types::{Offset, ReplicaReport, Role, Wait, WaitingOn, WitnessReport};
pub use limits::Limits;
pub(crate) use limits::RELAPSE_MS;

use crate::view::Liveness;

/// What a partition does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Working,
    /// The active runs, and waits for something that it names.
    Waiting(Stall),
    /// The active runs, but makes no progress and knows no cause.
    Stuck(Stall),
    /// A replica is becoming the active, and has not made its first commit yet.
    Promoting(Option<Stall>),
    /// No process is known to work on the partition, and something shows that none does.
    NoActive(Option<Stall>),
    /// The reports do not show whether the partition works.
    Unknown,
}

/// A delay that has reached its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    pub cause: Cause,
    pub for_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Wait(WaitingOn),
    /// A producer's open transaction begins at this input offset, and blocks all later records.
    OpenTransaction(Offset),
    /// The active's loop does not turn.
    Loop,
    /// Input waits, and the committed offset does not advance.
    Backlog,
}

/// A commit can become visible this long after the last message of its active.
const COMMIT_DELAY_MS: u64 = 500;

/// What is known of the node that is meant to process a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts<'a> {
    pub(crate) liveness: Liveness,
    pub(crate) silence_ms: u64,
    /// The node's last report of its replica.
    pub(crate) replica: Option<&'a ReplicaReport>,
    /// How much longer than reported the replica's waits are taken to have lasted.
    pub(crate) report_age_ms: u64,
    /// Whether Raft has recorded the success of the promotion.
    pub(crate) is_confirmed: bool,
    /// Whether only silence says that the node is dead. It may be cut off from its peers, and still commit.
    pub(crate) may_be_running: bool,
    pub(crate) witness: Option<WitnessReport>,
}

impl Limits {
    /// Whether a node's last report still shows what its replicas do.
    #[must_use]
    pub fn is_heard(&self, liveness: Liveness, silence_ms: u64) -> bool {
        match liveness {
            Liveness::Live => silence_ms < self.silence_ms,
            Liveness::Suspect => silence_ms < self.suspect_ms,
            Liveness::Unknown | Liveness::Dead | Liveness::Stopped => false,
        }
    }
}

pub(crate) fn resolve(facts: &Facts<'_>, limits: &Limits) -> Condition {
    let reported = by_report(facts, limits);
    hotspare_types::deliberate_bug!("witness_ignored", return reported);
    let Some(WitnessReport { advanced_ms, overdue_ms }) = facts.witness.filter(|_| !reported.has_active()) else {
        return reported;
    };
    if overdue_ms >= limits.backlog_ms {
        let stall = reported.stall().or(Some(Stall { cause: Cause::Backlog, for_ms: overdue_ms }));
        return match reported {
            Condition::Promoting(_) => Condition::Promoting(stall),
            _ => Condition::NoActive(stall),
        };
    }
    let may_work = reported == Condition::Unknown || facts.may_be_running;
    match advanced_ms.filter(|age_ms| may_work && age_ms.saturating_add(COMMIT_DELAY_MS) < facts.silence_ms) {
        Some(age_ms) if age_ms < limits.backlog_ms && overdue_ms < Wait::OUTAGE_MS => Condition::Working,
        Some(_) => Condition::Unknown,
        None => reported,
    }
}

fn by_report(facts: &Facts<'_>, limits: &Limits) -> Condition {
    if matches!(facts.liveness, Liveness::Dead | Liveness::Stopped) {
        return Condition::NoActive(None);
    }
    if !limits.is_heard(facts.liveness, facts.silence_ms) {
        return Condition::Unknown;
    }
    let Some(replica) = facts.replica else { return Condition::Unknown };
    let stall = Stall::of(replica, facts.report_age_ms, limits);
    match replica.role {
        _ if replica.barred => Condition::NoActive(stall),
        _ if replica.awaits_first_commit && !facts.is_confirmed => Condition::Promoting(stall),
        Role::Promoting | Role::Standby => Condition::Promoting(stall),
        Role::Restoring | Role::Fenced | Role::Divergent => Condition::NoActive(stall),
        Role::Active => match stall {
            None => Condition::Working,
            Some(stall @ Stall { cause: Cause::Loop | Cause::Backlog, .. }) => Condition::Stuck(stall),
            Some(stall) => Condition::Waiting(stall),
        },
    }
}

impl Condition {
    #[must_use]
    pub fn stall(self) -> Option<Stall> {
        match self {
            Self::Working | Self::Unknown => None,
            Self::Waiting(stall) | Self::Stuck(stall) => Some(stall),
            Self::Promoting(stall) | Self::NoActive(stall) => stall,
        }
    }

    /// Whether the partition has an active that has committed, however it fares now.
    #[must_use]
    pub fn has_active(self) -> bool {
        matches!(self, Self::Working | Self::Waiting(_) | Self::Stuck(_))
    }
}

impl Stall {
    /// The delay that a report of this age shows, if it has reached its limit.
    #[must_use]
    pub fn of(replica: &ReplicaReport, age_ms: u64, limits: &Limits) -> Option<Self> {
        let stall = |cause, for_ms: u64| Some(Self { cause, for_ms: for_ms.saturating_add(age_ms) });
        let is_active = replica.role == Role::Active;
        // The loop of a standby also stands still while the changelog is unreadable, which does not stop the active.
        let loop_ms = if is_active { replica.loop_age_ms } else { 0 };
        let wait = replica.wait();
        let longest_ms = wait.map_or(0, |wait| wait.for_ms).max(loop_ms);
        // A reseed keeps the loop from turning.
        if loop_ms >= limits.loop_ms && !replica.reseeding {
            return stall(Cause::Loop, longest_ms);
        }
        if let Some(wait) = wait {
            let (for_ms, limit_ms) = match wait.on {
                WaitingOn::Input => (wait.for_ms, limits.fetch_ms),
                WaitingOn::Reseed => (longest_ms, limits.reseed_ms),
                _ => (wait.for_ms, limits.wait_ms),
            };
            if for_ms.saturating_add(age_ms) >= limit_ms {
                return stall(Cause::Wait(wait.on), for_ms);
            }
        }
        if !is_active {
            return None;
        }
        if replica.standstill_ms >= limits.backlog_ms {
            return stall(Cause::Backlog, replica.standstill_ms);
        }
        let open = replica.open_transaction?;
        if open.for_ms.saturating_add(age_ms) < limits.backlog_ms {
            return None;
        }
        stall(Cause::OpenTransaction(open.offset), open.for_ms)
    }

    /// A reseed is work, and a producer decides how long its transactions last.
    #[must_use]
    pub fn is_fault(self) -> bool {
        !matches!(self.cause, Cause::Wait(WaitingOn::Reseed) | Cause::OpenTransaction(_))
    }
}
