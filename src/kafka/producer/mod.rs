//! Fences earlier producers and writes transactions.

pub(crate) mod connections;
pub(crate) mod transaction;
