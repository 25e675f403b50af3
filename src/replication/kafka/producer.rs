//! The transactional producer.

pub(crate) mod coordinator;
pub(crate) mod leaders;
pub(crate) mod plain;
pub(crate) mod transaction;
