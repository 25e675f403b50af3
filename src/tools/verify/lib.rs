//! Reads topics and sample files without a node: `try`, `recompute`, `verify` and the dead letters.

pub mod dead_letters;
pub mod feed;
pub mod librdkafka;
pub mod observer;
pub mod recompute;
mod scratch;
pub mod verify;
pub mod worker;
