//! The device table outside the store: its CSV files, its topic, and each node's copy.
//!
//! A version of the table is a stack of immutable layers. A change adds a layer, and a [`Seal`] makes the layers a version.
//! A node holds the rows once, in its [`Catalog`]. The state of a partition only names the version in force.
//!
//! ```text
//! change:     CSV file --> file.rs --> change.rs --> layer --> topic/writing.rs --> compacted topic: chunks, then the seal
//! each node:  compacted topic --> topic.rs --> follower.rs --> Catalog --> gate.rs --> the store of an active
//! ```
//!
//! Begin with `follower.rs`. It keeps the node's copy equal to the topic, and writes the changes that the node receives.
//! [`TableService`] runs the follower on a thread, because all its calls block.
//!
//! - [`TableGate`] gives an active the version in force, and decides at which input offset the active switches to a newer version.
//! - [`folder`] stores a catalog on disk, for a node's own copy and for backups.
//! - `export.rs` writes the table as CSV. `edits.rs` finds what a person has edited in an export, and the conflicts with later changes.
//! - `summary.rs` says what a change means for the alarms. [`FileTable`] is the table of a run without a cluster.
//!
//! Layers and rows are defined in `src/sensors/windows/devices/`. `docs/internals/device-table.md` explains the design.

mod catalog;
mod cells;
mod change;
mod edits;
mod export;
mod file;
pub mod folder;
mod follower;
mod gate;
mod header;
mod leading_zeros;
mod offline;
mod quotes;
mod seal;
mod service;
pub mod spreadsheet;
mod summary;
mod topic;

pub use catalog::{Catalog, Version};
pub use change::{ChangeError, Edit};
pub use export::{to_csv, to_csv_for_edit};
pub use follower::{ChangeRequest, Demand, Host};
pub use gate::TableGate;
pub use offline::FileTable;
pub use seal::Seal;
pub use service::TableService;
pub use summary::Fleet;
pub use topic::{TableReader, TableTopic};

#[cfg(test)]
mod tests;
