//! The device table outside the store: its CSV files, its topic, and each node's copy. `docs/internals/device-table.md` explains the
//! design.

mod catalog;
mod cells;
mod change;
mod export;
mod file;
pub mod folder;
mod follower;
mod gate;
mod seal;
mod service;
mod topic;

pub use catalog::{Catalog, Version};
pub use change::{ChangeError, Edit, table_of_file};
pub use export::to_csv;
pub use follower::{ChangeRequest, Demand, Host};
pub use gate::TableGate;
pub use seal::Seal;
pub use service::TableService;
pub use topic::{TableReader, TableTopic};

#[cfg(test)]
mod tests;
