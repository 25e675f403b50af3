//! The control plane of hotspare: replicated state, planner, failure detector, Raft and peer transport.
//!
//! A Raft group decides which node is the active of each partition and which nodes are standbys. `state`, `planner` and
//! `detector` are pure: they take facts and the time, and return commands and verdicts. Only `raft` uses openraft, and
//! only `transport` opens sockets. `agent` connects them behind the [`Cluster`] handle.

mod agent;
mod assignment;
mod blame;
mod can_stop;
mod capacity;
mod compat;
mod detector;
mod downtime;
mod drill;
mod framing;
#[cfg(test)]
mod golden;
mod history;
mod identity;
mod kafka_outage;

mod health;
mod operation;
mod options;
mod paths;
mod planner;
mod probation;
mod publisher;
mod query;
mod quorum;
mod raft;
mod raft_status;
mod readings;
mod recover;
mod report;
mod settings;
mod state;
pub mod tls;

mod transport;
mod view;

pub use agent::{Cluster, HandoverSummary, JoinError, StartError};
pub use assignment::{Assignment, Assignments, Order};
pub use blame::is_kafka_at_fault;
pub use can_stop::can_stop;
pub use capacity::{Capacity, Limit, Shortfall};
pub use downtime::ongoing::unavailable_for_ms;
pub use drill::{DRILL_MS_MAX, DrillTotals, Fault, Verdict};
pub use health::{
    InputStall, PartitionState, active_wait, input_stall, kafka_obstacle, network_advice, partition_problem,
    partition_state, reseeding_node, takeover_obstacle,
};
pub use history::{
    CandidateReason, EventKind, EventResult, Evidence, HistoryEvent, INCIDENT_SHOWN_HOURS, Incident, LastChange,
    NodeRef, Outage, OutageKind, Phases, Reason, RejectedCandidate, STANDSTILLS_MAX, Standstill, StandstillCause,
    Statistics, Stop, Totals, TypicalFailover, phases_by_name,
};
pub use identity::{Identity, IdentityError};
pub use kafka_outage::KafkaOutage;
pub use operation::{
    Candidate, Drain, Operation, OperationError, OperationKind, OperationRequest, OperationResponse, OperationState,
    PAUSE_MS_MAX, PartitionPreflight, PartitionSelector, Pause, Preflight, Step, StepState, Task, TokenHash,
};
pub use options::Options;
pub use paths::{BrokenPath, Paths};
pub use query::{IncomingQuery, PeerQuery, PeerQueryResult};
pub use quorum::{Contact, are_cut_off, has_quorum, is_majority_stopped, judge_voters};
pub use raft::is_raft_panic;
pub use readings::{READINGS_SAMPLE_MIN, ReadingCounts, RecentReadings, RefusingPartitions};
pub use recover::{RecoverError, RecoveryResult, Survivor};
pub use report::{ConfigState, HandoverMessage, HandoverStep, NodeReport, PromotionOutcome, PromotionResult, Replicas};
pub use settings::Settings;
pub use view::{Liveness, NodeView, PartitionView, View, WithheldView};
