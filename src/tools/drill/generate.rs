//! Generates input records from a synthetic fleet or by replaying a file.
//!
//! [`fleet`] and [`playback`] are deterministic. [`hotspare_verify::feed`] produces the records to Kafka on schedule.

pub mod fleet;
mod locate;
pub mod playback;
mod playback_time;

use hotspare_verify::feed::{Envelope, Kind, Record, Source};
