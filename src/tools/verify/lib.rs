//! Works on a cluster's topics without a node: `hotspare verify`, `recompute` and `dead-letters`, and the producer of test input.
//!
//! `verify` checks the main promise: the results in Kafka equal those of an uninterrupted run, the *clean run*.
//!
//! ```text
//! input topic, and the facts in the changelog --> advice/replay.rs -----+
//!                                                                       +--> compare --> lost, duplicated and wrong results
//! state in the changelog, outputs, alarm events, dead letters ----------+
//! ```
//!
//! Begin with `verify.rs`, then read `verify/partition.rs`, which verifies one partition.
//!
//! - [`verify`] reads with `read_committed`. It sorts on disk, so its memory does not grow with the length of the history.
//! - [`recompute`] computes the windows of a time range again from the input. It never touches the cluster's state.
//! - [`dead_letters`] reads the dead-letter topic, and sums it up by reason and device.
//! - [`feed`] produces records to Kafka on schedule. `src/tools/drill/generate/` makes these records.
//! - [`observer`] reads the topics for `verify` and `recompute`.
//!
//! This is the only crate that uses librdkafka, in `observer` and `feed`. So `verify` does not depend on the Kafka client whose results
//! it checks. [`librdkafka`] has the configuration and callbacks of those clients.

pub mod dead_letters;
pub mod feed;
pub mod librdkafka;
pub mod observer;
pub mod recompute;
pub mod replay_speed;
mod scratch;
pub mod verify;
pub mod worker;
