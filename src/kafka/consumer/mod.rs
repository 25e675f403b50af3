//! Reads partitions at explicit offsets, without consumer group membership.

mod connection;
pub(crate) mod fetcher;
pub(crate) mod leader_epochs;
pub(crate) mod read_back;
