//! A replica's life: Standby → Promoting → Active → Fenced.
//!
//! [`machine`] decides, without clock or Kafka; the threads around it read, write and wait:
//! one for all standbys of a node ([`standby`]), one for each active ([`active`]), one for each restore ([`restore`]).
//! A [`machine::Replica`] is owned by exactly one of them and handed on whole, so that no state is ever shared.

pub mod active;
pub mod amendment;
mod audit;
pub mod checkpoint;
pub mod closed;
pub mod control;
pub mod devices;
pub mod drilled;
pub mod fetch;
pub mod handover;
pub mod machine;
pub mod newest;
mod publisher;
pub mod queries;
mod quiet;
pub mod rate;
pub mod reseed;
pub mod restore;
pub mod snapshot;
pub mod standby;
pub mod status;
#[cfg(test)]
mod tests;
pub mod transaction;
