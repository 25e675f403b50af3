//! The device table outside the store: its CSV files, its topic, and each node's copy. `docs/internals/device-table.md` explains the
//! design.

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
