//! The properties of time (SEMANTICS 7), on one partition in virtual time.

mod clocks;
mod fleets;
mod partition;
mod silence;
