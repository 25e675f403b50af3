//! Hot-standby replication of a [`StateMachine`](hotspare_types::state_machine::StateMachine) through a Kafka changelog.
//!
//! [`machine`] holds the state transitions of a replica and does no IO. A node runs one thread for all its standbys
//! ([`standby`]), one for each active ([`active`]) and one for each restore ([`restore`]). Exactly one thread owns a
//! [`machine::Replica`] at a time, so threads never share state.

pub mod active;
pub mod amendment;
mod audit;
pub mod checkpoint;
pub mod checkpointer;
pub mod control;
#[cfg(test)]
mod counter;
#[cfg(test)]
mod crash_tests;
pub mod drill_hook;
pub mod fetch;
pub mod last_commit;
pub mod machine;
mod offset_watch;
pub mod pacer;
mod publisher;
pub mod queries;
pub mod rate;
pub mod reseed;
pub mod restore;
pub mod scan;
pub mod standby;
pub mod status;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod transaction;
