//! Windows: their bounds, their aggregate state and their output formats.

mod accumulator;
mod calendar;
mod hops;
mod output;
mod shape;

pub(crate) use accumulator::Accumulator;
pub use calendar::{Calendar, CalendarUnit};
pub(crate) use hops::Hops;
pub(crate) use output::{Content, WindowView};
pub use output::{OutputFormat, OutputKey, final_bounds, is_final, without_label, without_provisional};
pub use shape::Shape;
