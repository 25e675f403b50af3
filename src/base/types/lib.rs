//! The types that the data plane and the control plane share. This crate imports no other hotspare crate.
//!
//! Begin with `ids.rs`: [`PartitionId`], [`Offset`], [`Epoch`], [`NodeId`] and [`Slot`] are newtypes, so they cannot be mixed up.
//! Then read `report.rs`. Replication and the control plane do not import each other, so the messages between them are defined here:
//!
//! ```text
//! replica --> report.rs: role, progress, incidents --> control plane --> planner, status, history
//! replica <-- operation.rs: an operator's request  <-- control plane
//! replica <-> chunk.rs: a part of a checkpoint     <-> control plane <-> peer
//! ```
//!
//! - [`sensors`] has what heartbeats and operations say about devices, readings and alarms. The control plane carries these values.
//! - [`Problem`] lists the problems that nodes report. Clients match on the code, and people read the message.
//! - [`invariants`] gives each invariant a name and a pure check. The product, the tests and the protocol model share these checks.
//! - [`metrics`] has the catalogue of all metrics. The exporter and the reference page are derived from the catalogue.
//! - [`units`] parses and prints durations and sizes. [`WallTime`] is a timestamp in the history and in HTTP responses.
//! - [`bytes`] has the primitives of the binary encodings. [`hash_table`] and [`prefetch`] speed up lookups among millions of entries.
//! - [`text_file`] reads hand-edited files. [`printable()`] keeps the names that devices send from controlling a terminal.
//!
//! [`FORMAT_LEVEL`] is the version of everything that nodes store and exchange.

mod bugs;
pub mod bytes;
mod chunk;
pub mod hash_table;
mod huge_pages;
mod ids;
mod input;
pub mod invariants;
pub mod metrics;
mod operation;
pub mod prefetch;
mod printable;
mod problem;
mod recent_max;
mod report;
pub mod sensors;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text_file;
pub mod units;
mod wall_time;

pub use chunk::{CHUNK_BYTES_MAX, CheckpointChunk, ChunkRequest};
pub use ids::{Epoch, EventId, NodeId, Offset, PartitionId, Slot};
pub use input::InputPartition;
pub use operation::{InputPosition, OperationId};
pub use printable::printable;
pub use problem::{Problem, ProblemReport, Severity};
pub use recent_max::RecentMax;
pub use report::{
    IncidentKind, IncidentReport, InputSilence, OpenTransaction, PromotionPhases, PromotionPoint, ReplicaReport, Role,
    Wait, WaitingOn, WitnessReport,
};
pub use wall_time::WallTime;

/// The highest format level that this program supports. A level covers peer messages, Raft entries, snapshots,
/// changelog records and checkpoints.
///
/// Each node reports its level in handshakes and heartbeats. A cluster starts at the lowest level of its nodes, and
/// only `hotspare upgrade finalize` raises it. Nodes write a level's formats only once the cluster has that level.
/// Until then a rollback is possible; afterwards older programs refuse to start.
///
/// `docs/reference/earlier-rules.md` says what this level adds.
pub const FORMAT_LEVEL: u32 = 10;
/// The level of the previous release, beside which this version can run. A cluster below it is raised to it when it starts.
pub const PREVIOUS_FORMAT_LEVEL: u32 = FORMAT_LEVEL - 1;
