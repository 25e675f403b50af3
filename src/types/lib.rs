//! The types that the data plane and the control plane share. This crate imports no other hotspare crate.

pub mod batch;
pub mod bytes;
pub mod changelog;
mod ids;
pub mod invariants;
mod longest;
pub mod metrics;
mod operation;
mod piece;
pub mod prefetch;
mod problem;
pub mod record;
mod report;
pub mod state_machine;
pub mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text_file;
pub mod units;
mod wall_time;

pub use ids::{Epoch, EventId, NodeId, Offset, PartitionId, Slot};
pub use longest::RecentMax;
pub use operation::{InputPosition, OperationId};
pub use piece::{CHUNK_BYTES_MAX, CheckpointChunk, ChunkRequest};
pub use problem::{Problem, ProblemReport, Severity};
pub use report::{IncidentKind, IncidentReport, OpenTransaction, PromotionPhases, PromotionPoint, ReplicaReport, Role};
pub use wall_time::WallTime;

/// The highest format level that this program supports. A level covers peer messages, Raft entries, snapshots,
/// changelog records and checkpoints.
///
/// Each node reports its level in handshakes and heartbeats. A cluster starts at the lowest level of its nodes, and
/// only `hotspare upgrade finalize` raises it. Nodes write a level's formats only once the cluster has that level.
/// Until then a rollback is possible; afterwards older programs refuse to start.
///
/// - 1: the first release.
/// - 2: acts `remove`, `replace` and `unsafe_recover`; checkpoints from peers.
/// - 3: the cluster's level itself; the act `finalize`; automatic orders that meet a pause in the log are not given.
/// - 4: drills: the acts `drill` and `finish`, and faults that peers ask for; changelog records of windows and series with the parts
///   that several definitions, aggregates in order of time, percentiles and labels need. Only a configuration that older programs refuse
///   writes those records. Whoever passes on what an operator asks for shows the operator's token (`TokenHash`). Settings that change while
///   the state goes on, input that was lost, and partitions that were added: the acts `configure`, `restart-input` and `adopt-partitions`.
/// - 5: reseeded changelogs, versioned rules, and incidents in the history.
pub const FORMAT_LEVEL: u32 = 5;
