//! Measures outages as a `read_committed` consumer sees them. The demo, drills and benchmarks share this code.

mod reader;
mod summary;
mod tracker;

pub use reader::OutageReader;
pub(crate) use summary::{P95_SAMPLES_MIN, P99_SAMPLES_MIN};
pub use summary::{Summary, percentile};
pub use tracker::OutageTracker;
