//! Hot-standby replication of a [`StateMachine`](hotspare_machine::state_machine::StateMachine) through a Kafka changelog.
//!
//! Each replica is one task ([`partition`]), the only owner of its state. `partition/lifecycle.rs` decides the task's next command.
//! A node directs the task ([`control`]) and reads its [`status`] for heartbeats, health and metrics. The task responds to [`queries`]
//! between commits, with a copy. [`context`] has what all partitions share, and [`scheduler`] runs their tasks on a few threads.
//!
//! ```text
//! restore.rs ---------> standby.rs ---order---> active/promotion.rs ---> active/reading.rs <--> active/committing.rs
//! checkpoint, or the    applies the changelog,  fences, applies the      applies the input      one transaction for
//! whole changelog       compares the digest     changelog to its end                            each batch
//!                            ^                                                                       |
//!                            +--------------------------- the tenure ends ---------------------------+
//! ```
//!
//! Begin with `counter.rs`, the smallest replicated state. Then read [`machine`], which decides what a replica may do.
//! `active.rs` and `standby.rs` connect these decisions to Kafka.
//!
//! - **The successor** is not chosen here. `cluster/core/planner/candidates.rs` chooses among the standbys, from their reports.
//! - **The fence** is in `fence_and_catch_up` in `active/promotion.rs`. After the fence, Kafka refuses the old active's commits.
//! - **A checkpoint is renamed** by `write_file` in `checkpoint/directory.rs`, after the temporary file is synced and read back.
//!   [`checkpoint`] also verifies the files, serves them to peers, and sets aside those that no longer fit the changelog.
//! - [`pacer`] decides when the actives of a node commit, and how much. `Adjustment` lists each departure from the commit interval.
//! - `active/clock.rs` decides how far fetches have proven log time. `active/contact.rs` notices outages and traffic.
//! - `active/recovery.rs` repairs what Kafka has lost. `publisher.rs` keeps the replay from publishing a record twice.
//!
//! `machine`, `pacer`, `partition/lifecycle.rs` and `active/contact.rs` are pure: no Kafka, clock or async runtime.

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
pub mod write_time;

pub use audit::hash as receipt_hash;
