//! Windows: their bounds, their aggregate state and their output formats.

mod accumulator;
mod calendar;
mod output;
mod shape;

pub(crate) use accumulator::Accumulator;
pub use calendar::{Calendar, CalendarUnit};
pub(crate) use output::WindowView;
pub use output::{OutputFormat, OutputKey, is_final};
pub use shape::Shape;
