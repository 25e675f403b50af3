//! All metrics: the one list of them, and what threads count. How they are shown is in `http/metrics`.

pub mod catalogue;
mod checks;
mod histogram;
mod meters;
mod page;

pub use catalogue::{Kind, Label, Metric, Source};
pub use histogram::{Histogram, PHASE_BOUNDS_S, SHORT_BOUNDS_S, TOTAL_BOUNDS_S};
pub use meters::{Meters, Tally};
pub use page::markdown;

/// Series that a node exports at most whatever the size of the cluster, without `process_*`, HTTP, and more brokers or topic
/// settings than one.
pub const SERIES_FIXED: usize = 780;
/// More for each replica, and on the Raft leader for each partition.
pub const SERIES_OF_PARTITION: usize = 57;
/// More for each other node.
pub const SERIES_OF_PEER: usize = 17;
/// More for each HTTP route and code that occurred.
pub const SERIES_OF_ROUTE_AND_CODE: usize = 13;
