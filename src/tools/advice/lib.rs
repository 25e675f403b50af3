//! `hotspare try` and `hotspare config init`: shows what settings make of sample records, and proposes settings for a sample.
//!
//! Neither command needs a cluster. Both run the same store as a node.
//!
//! ```text
//!                                   +--> try:          sample.rs --> replay.rs --> outputs, alarm events, account
//! file or input topic --> records --+
//!                                   +--> config init:  infer.rs <--> proposal.rs --> [input] as commented TOML
//! ```
//!
//! Begin with `sample.rs` for `try`, and with `infer.rs` for `config init`.
//!
//! - [`sample`] takes the records from a file or from the input topic, and computes their windows.
//! - [`replay`] runs records, facts and changes through a store. `verify` and `recompute` use it too.
//! - [`sample_file`] reads Kafka records as JSON Lines, bare payloads, or CSV. `generate --replay` uses the same reader.
//! - [`infer`] proposes an `[input]` section, with one module for each heuristic. `infer/writer.rs` adds the evidence as comments.
//! - [`proposal`] tests the proposed settings on the sample, and joins the proposals for several topics.
//! - `review.rs` accounts for the fields, series and times of a sample, and looks for signs that a mapping loses or merges data.
//!   `account.rs` adds the counters and the rules. Both commands report this account.
//! - [`device_table`] loads the device table for a run without a cluster.
//! - [`shape`] builds JSON records in the layout that an `[input]` section expects.

mod account;
mod constant;
pub mod device_table;
pub mod infer;
pub mod proposal;
pub mod replay;
mod review;
pub mod sample;
pub mod sample_file;
pub mod shape;
