//! The control plane of hotspare: replicated state, planner, failure detector, Raft and peer transport.
//!
//! A small Raft group decides which node is the active of each partition and which nodes stand by. The pure
//! rooms (`state`, `planner`, `detector`) know no clock, no socket and no task: facts and the time come
//! in, commands and verdicts go out. `raft/` is the only place that names openraft, `transport/` the only one
//! with sockets, and `agent/` wires them together behind the handle [`Cluster`].

mod agent;
mod assignment;
mod can_stop;
mod detector;
mod disk;
mod drill;
mod features;
#[cfg(test)]
mod golden;
mod history;
mod identity;
mod incident;
mod judge;
mod operation;
mod options;
mod planner;
mod raft;
mod recover;
mod report;
mod state;
pub mod tls;
mod totals;
mod transport;
mod view;

pub use agent::{Cluster, HandOver, JoinError, StartError};
pub use assignment::{Assignment, Assignments, Order};
pub use can_stop::can_stop;
pub use drill::{DRILL_MS_MAX, DrillTotals, Fault, Verdict};
pub use history::{
    CandidateReason, EventKind, EventResult, Evidence, HistoryEvent, NodeRef, PassedOver, Phases, Reason,
};
pub use identity::{Identity, IdentityError};
pub use incident::{INCIDENT_SHOWN_HOURS, Incident};
pub use judge::{PartitionState, Waits, follows, obstacle, partition_state, reseeding_node, trouble, waits};
pub use operation::{
    Act, ActError, ActRequest, Acted, Candidate, Drain, Operation, OperationState, PAUSE_MS_MAX, PartitionPreflight,
    Pause, Preflight, Step, StepState, Task, TokenHash, Which,
};
pub use options::{Options, Settings};
pub use recover::{RecoverError, Recovered, Survivor};
pub use report::{HandoverStep, HandoverWord, NodeReport, PromotionOutcome, PromotionResult, Replicas};
pub use totals::{LastChange, Totals, phases_by_name};
pub use view::{Liveness, Meters, NodeView, PartitionView, View, WithheldView};
