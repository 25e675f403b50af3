//! Tests a cluster from the outside: load generation, verification, drills and the demo.

pub mod dead_letters;
pub mod demo;
pub mod drill;
pub mod generate;
pub mod html;
pub mod librdkafka;
pub mod local;
pub mod observer;
pub mod outage;
pub mod recompute;
mod replay;
pub mod sample;
pub mod sample_file;
mod scratch;
pub mod shape;
pub mod verify;
mod worker;
