//! The histograms of the replicated history. They are stored in the Raft state, which those of the `prometheus` crate cannot be.

use prometheus::proto;
use serde::{Deserialize, Serialize};

/// Bucket bounds for the total duration of a failover, in seconds.
pub const TOTAL_BOUNDS_S: &[f64] =
    &[0.01, 0.02, 0.03, 0.05, 0.075, 0.1, 0.15, 0.25, 0.4, 0.6, 1.0, 2.5, 5.0, 10.0, 30.0];
/// Bucket bounds for one phase of a failover, in seconds.
pub const PHASE_BOUNDS_S: &[f64] = &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.6, 1.0, 5.0];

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

    /// The histogram as a series without labels.
    #[must_use]
    pub fn sample(&self, bounds: &[f64]) -> proto::Metric {
        let counts = self.counts.iter().copied().chain(std::iter::repeat(0));
        let buckets = bounds.iter().zip(counts).scan(0, |sum, (bound, count)| {
            *sum += count;
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(*sum);
            Some(bucket)
        });
        let mut histogram = proto::Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(self.count());
        histogram.set_sample_sum(self.sum());
        let mut sample = proto::Metric::default();
        sample.set_histogram(histogram);
        sample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_bounds_are_inclusive() {
        let (mut histogram, bounds) = (Histogram::default(), [0.1, 1.0]);
        let buckets = |histogram: &Histogram| {
            let sample = histogram.sample(&bounds);
            Vec::from_iter(
                sample.get_histogram().get_bucket().iter().map(|it| (it.upper_bound(), it.cumulative_count())),
            )
        };
        assert_eq!(buckets(&histogram), [(0.1, 0), (1.0, 0)]);
        for value in [0.1, 0.101, 5.0] {
            histogram.observe(&bounds, value);
        }
        assert_eq!(buckets(&histogram), [(0.1, 1), (1.0, 2)]);
        assert_eq!((histogram.count(), histogram.sum()), (3, 5.201));
    }
}
