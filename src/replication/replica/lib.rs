//! Hot-standby replication of a [`StateMachine`](hotspare_machine::state_machine::StateMachine) through a Kafka changelog.
//!
//! Each replica is one task ([`partition`]), which restores it, follows the changelog and runs its tenures. That task is the only
//! owner of the state. A node tells it what to do ([`control`]) and reads what it publishes ([`status`]). A few threads run the tasks
//! of all partitions ([`scheduler`]).

mod active;
pub mod amendment;
mod audit;
pub mod checkpoint;
mod checkpointer;
pub mod context;
pub mod control;
#[cfg(test)]
mod counter;
#[cfg(test)]
mod crash_tests;
pub mod fetch;
pub mod last_commit;
pub mod machine;
pub mod options;
pub mod pacer;
pub mod partition;
mod publisher;
pub mod queries;
pub mod rate;
pub mod reseed;
pub mod restore;
pub mod scan;
pub mod scheduler;
mod standby;
pub mod status;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod transaction;

pub use audit::hash as receipt_hash;
