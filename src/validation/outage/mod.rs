//! What a failure or an operation costs whoever reads the output. The demonstration, drills and benchmarks all measure with
//! this.

mod reader;
mod summary;
mod watch;

pub use reader::OutputReader;
pub use summary::{P95_FROM, P99_FROM, Summary, percentile};
pub use watch::Watch;
