//! What a window holds of its readings.

use super::spread::{Spread, spread};
use super::{ExactSquares, ExactSum, Histogram, Point, Points};
use crate::settings::{Parts, Variance};

/// The aggregate of at least one reading.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Accumulator {
    pub(crate) count: u64,
    pub(crate) sum: ExactSum,
    pub(crate) min: f64,
    pub(crate) max: f64,
    /// Time of the earliest reading, and of equal ones the value read first.
    pub(crate) first_ms: i64,
    pub(crate) first: f64,
    /// Time of the latest reading, and of equal ones the value read last.
    pub(crate) last_ms: i64,
    pub(crate) last: f64,
    /// What only some configurations ask for; None where none does.
    pub(crate) extra: Option<Box<Extra>>,
}

/// Parts of an aggregate that cost memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Extra {
    /// The sum of the squares.
    pub(crate) squares: Option<ExactSquares>,
    pub(crate) classes: Option<Histogram>,
    /// The caller of [`Aggregate::add`] adds to them: they depend on the watermark.
    pub(crate) points: Option<Points>,
    /// Those of the latest reading: their texts with a byte 0xFF between them, which no text has.
    pub(crate) labels: Option<Box<[u8]>>,
}

impl Extra {
    fn new(parts: Parts) -> Self {
        Self {
            squares: parts.squares.then(ExactSquares::default),
            classes: parts.classes.then(Histogram::default),
            points: parts.points.then(Points::default),
            labels: parts.labels.then(Box::default),
        }
    }

    /// Which parts there are.
    pub(crate) fn parts(&self) -> Parts {
        Parts {
            squares: self.squares.is_some(),
            classes: self.classes.is_some(),
            points: self.points.is_some(),
            labels: self.labels.is_some(),
        }
    }

    fn add(&mut self, value: f64) {
        if let Some(squares) = &mut self.squares {
            squares.add(value);
        }
        if let Some(classes) = &mut self.classes {
            classes.add(value);
        }
    }

    /// Takes over the labels of what is the latest reading now.
    fn label(&mut self, labels: &[u8]) {
        if let Some(known) = self.labels.as_mut().filter(|known| ***known != *labels) {
            *known = labels.into();
        }
    }

    /// Joins those of another session.
    fn merge(&mut self, other: &Extra, is_later: bool) {
        if let (Some(squares), Some(other)) = (&mut self.squares, &other.squares) {
            squares.merge(other);
        }
        if let (Some(classes), Some(other)) = (&mut self.classes, &other.classes) {
            classes.merge(other);
        }
        if let (Some(points), Some(other)) = (&mut self.points, &other.points) {
            if is_later {
                points.append(other);
            } else {
                let later = std::mem::replace(points, other.clone());
                points.append(&later);
            }
        }
        if is_later {
            self.labels.clone_from(&other.labels);
        }
    }
}

impl Accumulator {
    /// Of one reading with its labels. The value is finite and not -0.0.
    pub(crate) fn of(Point { time_ms, value }: Point, labels: &[u8], parts: Parts) -> Self {
        let mut aggregate = Self {
            count: 1,
            sum: ExactSum::ZERO,
            min: value,
            max: value,
            first_ms: time_ms,
            first: value,
            last_ms: time_ms,
            last: value,
            extra: (parts != Parts::default()).then(|| Box::new(Extra::new(parts))),
        };
        aggregate.sum.add(value);
        if let Some(extra) = &mut aggregate.extra {
            extra.add(value);
            extra.label(labels);
        }
        aggregate
    }

    /// Its readings in order of time, where there are any.
    pub(crate) fn points_mut(&mut self) -> Option<&mut Points> {
        self.extra.as_mut()?.points.as_mut()
    }

    pub(crate) fn points(&self) -> Option<&Points> {
        self.extra.as_ref()?.points.as_ref()
    }

    /// The latest reading.
    pub(crate) fn last_point(&self) -> Point {
        Point { time_ms: self.last_ms, value: self.last }
    }

    /// Joins that of another session, whose readings all have other times.
    pub(crate) fn merge(&mut self, other: &Accumulator) {
        if let (Some(extra), Some(others)) = (&mut self.extra, &other.extra) {
            extra.merge(others, other.first_ms > self.first_ms);
        }
        self.count = self.count.saturating_add(other.count);
        self.sum.merge(&other.sum);
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        if other.first_ms < self.first_ms {
            (self.first_ms, self.first) = (other.first_ms, other.first);
        }
        if other.last_ms > self.last_ms {
            (self.last_ms, self.last) = (other.last_ms, other.last);
        }
    }

    /// Adds a reading; they must come in the order in which they were read.
    pub(crate) fn add(&mut self, Point { time_ms, value }: Point, labels: &[u8]) {
        self.count = self.count.saturating_add(1);
        self.sum.add(value);
        self.min = self.min.min(value);
        self.max = self.max.max(value);
        if time_ms < self.first_ms {
            (self.first_ms, self.first) = (time_ms, value);
        }
        let is_last = time_ms >= self.last_ms;
        if is_last {
            (self.last_ms, self.last) = (time_ms, value);
        }
        if let Some(extra) = &mut self.extra {
            extra.add(value);
            if is_last {
                extra.label(labels);
            }
        }
    }

    /// Variance and standard deviation; None where there is none: of a sample of one, and without squares.
    pub(crate) fn spread(&self, kind: Variance) -> Option<Spread> {
        let divisor = match kind {
            Variance::None => 0,
            Variance::Sample => self.count.saturating_sub(1),
            Variance::Population => self.count,
        };
        spread(self.count, &self.sum, self.extra.as_ref()?.squares.as_ref()?, divisor)
    }

    /// Whether there can be readings with these parts.
    pub(crate) fn is_possible(&self) -> bool {
        let Some(extra) = &self.extra else { return true };
        (extra.squares.is_none() || self.spread(Variance::Population).is_some())
            && extra.classes.as_ref().is_none_or(|classes| classes.count() == self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::Accumulator;
    use crate::settings::Parts;
    use crate::window::Point;

    #[test]
    fn input_order_breaks_ties_for_first_and_last() {
        let mut aggregate = Accumulator::of(Point { time_ms: 5, value: 1.0 }, &[], Parts::default());
        for (time_ms, value) in [(5, 2.0), (7, 3.0), (7, -4.0), (6, 9.0)] {
            aggregate.add(Point { time_ms, value }, &[]);
        }
        assert_eq!((aggregate.first_ms, aggregate.first, aggregate.last_ms, aggregate.last), (5, 1.0, 7, -4.0));
        assert_eq!((aggregate.count, aggregate.min, aggregate.max), (5, -4.0, 9.0));
        assert_eq!(aggregate.sum.rounded(1), Some(11.0));
    }
}
