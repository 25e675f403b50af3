//! Reads topics and sample files without a node: `try`, `recompute`, `verify` and the dead letters.

pub mod dead_letters;
pub mod device_table;
pub mod feed;
pub mod librdkafka;
pub mod observer;
pub mod recompute;
pub mod replay;
pub mod sample;
pub mod sample_file;
mod scratch;
pub mod shape;
pub mod verify;
pub mod worker;
