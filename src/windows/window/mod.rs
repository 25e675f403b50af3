//! Windows: where they begin and end, what is in them, and how that is shown.

mod aggregate;
mod calendar;
mod classes;
mod exact_sum;
mod formats;
mod output;
mod points;
mod shape;
mod spread;
mod squares;
pub(crate) use aggregate::{Accumulator, Extra};
pub use calendar::Calendar;
pub(crate) use classes::Histogram;
pub(crate) use exact_sum::ExactSum;
pub use formats::{OutputKey, is_final};
pub(crate) use output::{WindowView, write_object, write_output};
pub(crate) use points::{Bounds, Point, Points, Sums};
pub use shape::Shape;
pub(crate) use squares::ExactSquares;

pub use crate::text;
