//! A histogram with fixed buckets, for metrics.

use serde::{Deserialize, Serialize};

/// Bucket bounds for the total duration of a failover, in seconds.
pub const TOTAL_BOUNDS_S: &[f64] =
    &[0.01, 0.02, 0.03, 0.05, 0.075, 0.1, 0.15, 0.25, 0.4, 0.6, 1.0, 2.5, 5.0, 10.0, 30.0];
/// Bucket bounds for one phase of a failover, in seconds.
pub const PHASE_BOUNDS_S: &[f64] = &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.6, 1.0, 5.0];
/// Bucket bounds for fsyncs, commits and round trips, in seconds.
pub const SHORT_BOUNDS_S: &[f64] = &[0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5];

/// A histogram whose bucket bounds are passed to each call. It stores only integers, so replicated copies are
/// identical.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    /// One count for each bucket, plus one for values above the last bound.
    counts: Vec<u64>,
    sum_millionths: u64,
}

impl Histogram {
    /// Records a value with a precision of six decimal places.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and NaN becomes 0"
    )]
    pub fn observe(&mut self, bounds: &[f64], value: f64) {
        let place = bounds.iter().position(|bound| value <= *bound).unwrap_or(bounds.len());
        if self.counts.len() <= bounds.len() {
            self.counts.resize(bounds.len() + 1, 0);
        }
        if let Some(count) = self.counts.get_mut(place) {
            *count += 1;
        }
        self.sum_millionths = self.sum_millionths.saturating_add((value * 1e6).round() as u64);
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "exact below 285 years of seconds")]
    pub fn sum(&self) -> f64 {
        self.sum_millionths as f64 / 1e6
    }

    /// Yields each bound with the number of values less than or equal to it.
    pub fn cumulative<'a>(&'a self, bounds: &'a [f64]) -> impl Iterator<Item = (f64, u64)> + 'a {
        let counts = self.counts.iter().copied().chain(std::iter::repeat(0));
        bounds.iter().zip(counts).scan(0, |sum, (bound, count)| {
            *sum += count;
            Some((*bound, *sum))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_bounds_are_inclusive() {
        let (mut histogram, bounds) = (Histogram::default(), [0.1, 1.0]);
        assert_eq!(histogram.cumulative(&bounds).collect::<Vec<_>>(), [(0.1, 0), (1.0, 0)]);
        for value in [0.1, 0.101, 5.0] {
            histogram.observe(&bounds, value);
        }
        assert_eq!(histogram.cumulative(&bounds).collect::<Vec<_>>(), [(0.1, 1), (1.0, 2)]);
        assert_eq!((histogram.count(), histogram.sum()), (3, 5.201));
    }
}
