//! The types that the data plane and the control plane share. This crate imports no other hotspare crate.

pub mod bytes;
mod ids;
pub mod invariants;
mod longest;
pub mod metrics;
mod operation;
mod piece;
pub mod prefetch;
mod report;
pub mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text_file;
pub mod units;
mod wall_time;

pub use ids::{Epoch, EventId, NodeId, Offset, PartitionId, Slot};
pub use longest::Longest;
pub use operation::{InputPlace, OperationId};
pub use piece::{PIECE_BYTES_MAX, Piece, PieceAsk};
pub use report::{IncidentKind, IncidentReport, OpenTransaction, PromotionPhases, PromotionPoint, ReplicaReport, Role};
pub use wall_time::WallTime;

/// The newest level of the formats in which nodes talk and remember that this program knows: peer messages, Raft entries and
/// snapshots, changelog records, checkpoints. Each node tells its own at the handshake and in its heartbeats; one that tells none
/// has level 1. The cluster has a level too, in the replicated state: that of its oldest node when it was formed, raised by
/// `hotspare upgrade finalize` alone. What a level added is written only when the cluster has that level (`may_write`), so
/// until then every node can go back to the version before; from then on a program that knows less does not start.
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
