//! hotspare: a hot-standby replication cluster for stateful stream processing on Kafka.
//!
//! The order of the rooms is the way of the data; see `ARCHITECTURE.md`.

pub use hotspare_cluster::{Epoch, NodeId, Offset, PartitionId, Slot, invariants};

pub mod atomic_file;
pub mod backup;
pub mod changelog;
pub mod checkpoint;
pub mod cli;
pub mod config;
pub mod demo;
pub mod drill;
pub mod failpoints;
pub mod generate;
#[cfg(test)]
mod generated;
pub mod http;
pub mod kafka;
mod librdkafka;
pub mod metrics;
pub mod node;
pub mod observer;
pub mod outage;
pub mod partition;
mod payload_file;
mod prefetch;
pub mod propose;
pub mod reading;
mod record_file;
pub mod semantics;
pub mod store;
mod table;
mod text_file;
pub mod topics;
pub mod verify;
pub mod window;
