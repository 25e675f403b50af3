//! The properties of time (SEMANTICS 7), on one partition in virtual time.

mod clocks;
mod counters;
mod days;
mod defaults;
mod expiry;
mod fleets;
mod labels;
mod partition;
mod recipes;
mod silence;
mod subjects;

use std::ops::Range;

/// `HOTSPARE_TEST_FLEETS=FIRST..END` chooses other seeds.
fn seeds(count: u64) -> Range<u64> {
    let Ok(range) = std::env::var("HOTSPARE_TEST_FLEETS") else { return 0..count };
    let (first, end) = range.split_once("..").expect("a range such as 1000..2000");
    first.parse().unwrap()..end.parse().unwrap()
}
