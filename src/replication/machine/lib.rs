//! The contract between replication and the state that it replicates. The crate uses no Kafka, no clock and no async runtime.
//!
//! `hotspare-replica` keeps any [`StateMachine`](state_machine::StateMachine) alive, and `hotspare-windows` implements one.
//! Neither crate imports the other. A state is a set of key-value entries, and a changelog record holds a whole entry, never a delta.
//!
//! ```text
//! active:   InputRecord --apply--> open batch --seal--> Batch: entries, outputs, alarm events, dead letters, progress record
//!                                                         |
//!                                                         | one Kafka transaction
//!                                                         v
//! standby:  the same entries <--restore-- changelog: entries, then the progress record
//! ```
//!
//! `roll_back` discards the open batch. `unseal` also takes back the last sealed batch, if Kafka has not committed it.
//! Active and standby must reach the same entries, wherever the batches were cut. The progress record has a digest to check that.
//!
//! Begin with `state_machine.rs`. Then read `src/replication/replica/counter.rs`, the shortest implementation.
//!
//! - [`record`] has input records and dead letters. [`batch`] has the records of one transaction.
//! - [`changelog`] has the formats that all state machines share: the progress record, its origin and receipts, and the settings record.
//! - [`replay`] lets a restored state leave out what lost commits have already published.
//! - `state_machine/timers.rs` passes time to a state. `state_machine/operation.rs` passes an operator's request.
//!
//! This crate chooses no successor, fences no active and writes no checkpoint. `cluster/core/planner/candidates.rs` chooses,
//! `src/replication/replica/active/promotion.rs` fences, and `src/replication/replica/checkpoint/directory.rs` renames a checkpoint.

pub mod batch;
pub mod changelog;
pub mod record;
pub mod replay;
pub mod state_machine;
