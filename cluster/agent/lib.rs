//! The control plane of hotspare: replicated state, planner, failure detector, Raft and peer transport.
//!
//! A Raft group decides which node is the active of each partition and which nodes are standbys. `state`, `planner` and
//! `detector` are pure: they take facts and the time, and return commands and verdicts. Only `raft` uses openraft, and
//! only `transport` opens sockets. `agent` connects them behind the [`Cluster`] handle.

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
