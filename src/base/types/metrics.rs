//! The metric catalogue and the `prometheus` registry in which threads record values.

pub mod catalogue;
mod histogram;
mod meters;

pub use catalogue::{Kind, Label, Metric, Source};
pub use histogram::{Histogram, PHASE_BOUNDS_S, TOTAL_BOUNDS_S};
pub use meters::Meters;

/// The maximum number of series that do not depend on cluster size. Excludes `process_*` and HTTP series, and counts
/// one broker and one topic setting.
pub const SERIES_FIXED: usize = 899;
/// Additional series per replica (on the Raft leader, per partition).
pub const SERIES_OF_PARTITION: usize = 76;
/// Additional series per peer.
pub const SERIES_OF_PEER: usize = 17;
/// Additional series per combination of HTTP route and status code.
pub const SERIES_OF_ROUTE_AND_CODE: usize = 13;
