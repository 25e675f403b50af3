//! Tests a cluster from the outside: generated load, drills, local clusters and the demo.
//!
//! A drill injects faults through the same HTTP API that operators use, measures the outages, and gives a verdict.
//! It writes nothing to Kafka. Its faults and its lease expire, so a crashed drill needs no cleanup.
//!
//! ```text
//! preflight --> wait for a healthy cluster --> apply a fault --> measure the outage --> wait for recovery --> report, verdict
//!                           ^                                                                  |
//!                           +--------------------------- next fault ---------------------------+
//! ```
//!
//! Begin with `drill/engine.rs`, which has the steps of one fault. `drill/run.rs` leads from the preflight checks to the verdict.
//!
//! - [`drill`] runs the scenarios on a running cluster. `drill/report.rs` decides the verdict.
//! - [`outage`] measures outages as a `read_committed` consumer sees them.
//! - [`demo`] runs the same steps on a local cluster under load. It kills node processes, and verifies the results.
//! - [`local`] starts node processes on this machine, for `hotspare local`, the demo and the test harness.
//! - [`generate`] makes test input from a synthetic fleet or from sample files. `src/tools/verify/feed.rs` sends that input to Kafka.
//! - [`rehearsal`] judges the plan of an import, to show that a second site could take over.
//! - [`period`] judges a period of a cluster's history. [`html`] has the frame, the tables and the charts of the HTML reports.

pub mod demo;
pub mod drill;
pub mod durations;
pub mod generate;
pub mod html;
mod junit;
pub mod local;
pub mod outage;
pub mod period;
pub mod rehearsal;
