//! The background checks of a node. Each keeps one kind of fact current for the heartbeats and the status.

pub(crate) mod config;
mod growth;
pub(crate) mod inputs;
pub(crate) mod kafka;
pub(crate) mod metrics;
pub(crate) mod moves;
pub(crate) mod readings;
pub(crate) mod topics;
