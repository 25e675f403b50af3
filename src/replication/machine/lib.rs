//! The contract between replication and the state that it replicates.

pub mod batch;
pub mod changelog;
pub mod record;
pub mod replay;
pub mod state_machine;
