//! Generates input records from a synthetic fleet or by replaying a file.
//!
//! [`fleet`] and [`replay`] are deterministic. [`hotspare_verify::feed`] produces the records to Kafka on schedule.

pub mod fleet;
mod locate;
pub mod replay;
mod replay_time;

use hotspare_verify::feed::{Envelope, Kind, Record, Source};
