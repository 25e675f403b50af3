//! Runs the control plane on one node: Raft, the connections to peers, and the failure detector and planner of `hotspare-cluster-core`.
//!
//! A node starts a [`Cluster`], reports its replicas to it, and subscribes to the assignments: the active and standbys of each partition.
//!
//! ```text
//! peers, timers, Raft, Cluster --Event--> agent/engine.rs --Action--> agent/runtime.rs --> transport: heartbeats, probes
//!                                                                            |
//!                                                                            v
//!       assignments <-- publisher.rs <-- raft/state_machine.rs <-- Raft log <-- agent/proposals.rs
//! ```
//!
//! The engine owns the detector, and runs the planner while this node is the Raft leader (`agent/engine/leader.rs`).
//! `agent/engine/leader/survey.rs` gathers the survey. The engine does no IO and reads no clock. The runtime executes its actions.
//! After each event the runtime publishes a snapshot of the engine, which the other tasks read.
//! The leader also sends committed assignments directly to the nodes concerned. An older assignment never replaces a newer one.
//!
//! Begin with `agent/messages.rs`, which lists every event and action. Then read `agent/runtime.rs`. [`Cluster`] is in `agent.rs`.
//!
//! - `raft` is the only module that uses openraft. It stores the Raft log and the snapshots.
//! - `transport` is the only module that opens sockets. [`tls`] loads the certificates, and checks those of peers.
//! - `agent/bootstrap.rs` forms a new cluster, or joins an empty node to an existing one.
//! - `agent/storage.rs` owns the data folder in a task of its own, so that a slow disk delays no heartbeat.
//! - `identity.rs` has the identity file of a disk, and locks the data folder.
//! - `recover.rs` lets one surviving node continue after a majority of the disks is lost.

mod agent;
mod framing;
#[cfg(test)]
mod golden;
mod identity;
mod options;
mod publisher;
mod query;
mod raft;
mod recover;
pub mod tls;
mod transport;

pub use agent::{Cluster, HandoverSummary, JoinError, StartError};
pub use identity::{Identity, IdentityError};
pub use options::Options;
pub use query::{IncomingQuery, PeerQuery, PeerQueryResult};
pub use raft::is_raft_panic;
pub use recover::{RecoverError, RecoveryResult, Survivor};
