//! The parts of `[input]` that all formats share, as they are written and as they are compiled.

pub(crate) mod compiled;
pub(crate) mod fingerprint;
pub(crate) mod format;
pub(crate) mod period;
pub(crate) mod start;
pub(crate) mod tables;
pub(crate) mod time_format;
pub(crate) mod variable;
