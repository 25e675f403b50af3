//! The transactional producer.

pub(crate) mod coordinator;
mod leaders;
pub(crate) mod transaction;
