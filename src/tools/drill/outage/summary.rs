//! Summary statistics of measured times.

use serde::Serialize;

pub(crate) const P95_SAMPLES_MIN: usize = 20;
pub(crate) const P99_SAMPLES_MIN: usize = 100;

/// The nearest-rank percentile, for `share` in `0.0..=1.0`.
#[must_use]
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "ranks are small"
)]
pub fn percentile(sorted: &[f64], share: f64) -> Option<f64> {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied()
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Summary {
    pub count: usize,
    pub min: f64,
    /// For an even count, the higher of the two middle values, as on the status page and in the metrics.
    pub median: f64,
    pub p90: f64,
    /// `None` with fewer than `P95_SAMPLES_MIN` samples.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p95: Option<f64>,
    /// `None` with fewer than `P99_SAMPLES_MIN` samples.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99: Option<f64>,
    pub max: f64,
}

impl Summary {
    /// Returns `None` if `values` is empty.
    #[must_use]
    pub fn of(values: &[f64]) -> Option<Self> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let count = sorted.len();
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let median = *sorted.get(count / 2)?;
        let p90 = *sorted.get((count * 9).div_ceil(10) - 1)?;
        let from = |share, samples_min| percentile(&sorted, share).filter(|_| count >= samples_min);
        let (p95, p99) = (from(0.95, P95_SAMPLES_MIN), from(0.99, P99_SAMPLES_MIN));
        Some(Self { count, min, median, p90, p95, p99, max })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_summed_up() {
        assert_eq!(Summary::of(&[]), None);
        let one = Summary { count: 1, min: 5.0, median: 5.0, p90: 5.0, p95: None, p99: None, max: 5.0 };
        assert_eq!(Summary::of(&[5.0]), Some(one));
        let ten: Vec<f64> = (1..=10).rev().map(f64::from).collect();
        assert_eq!(Summary::of(&ten), Some(Summary { count: 10, min: 1.0, median: 6.0, p90: 9.0, max: 10.0, ..one }));
        let eleven: Vec<f64> = (1..=11).map(f64::from).collect();
        assert_eq!(Summary::of(&eleven).map(|summary| (summary.median, summary.p90)), Some((6.0, 10.0)));
        let hundred: Vec<f64> = (1..=100).map(f64::from).collect();
        assert_eq!(Summary::of(&hundred).map(|summary| (summary.p95, summary.p99)), Some((Some(95.0), Some(99.0))));
    }
}
