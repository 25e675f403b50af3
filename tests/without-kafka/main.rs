//! The tests that need no Kafka and span more than one crate.
#![allow(unreachable_pub, reason = "a test")]

mod fuzz;
mod layout;
mod metrics_page;
mod replication;
mod semantics;
mod terminal;
mod time;
