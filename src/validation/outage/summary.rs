//! Numbers that stand for many.

use serde::Serialize;

/// Fewer samples than these have no 95th percentile.
pub const P95_FROM: usize = 20;
/// Fewer samples than these have no 99th percentile.
pub const P99_FROM: usize = 100;

/// The smallest sample that at least this share of all is not above.
#[must_use]
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "a small place"
)]
pub fn percentile(sorted: &[f64], share: f64) -> Option<f64> {
    let place = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(place.saturating_sub(1)).copied()
}

/// Numbers that stand for many.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Summary {
    /// How many there are.
    pub count: usize,
    /// The smallest.
    pub min: f64,
    /// The one in the middle; of an even number the mean of the two.
    pub median: f64,
    /// Nine of ten are not above it (nearest rank).
    pub p90: f64,
    /// The same of 95 of 100; none with fewer than [`P95_FROM`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p95: Option<f64>,
    /// The same of 99 of 100; none with fewer than [`P99_FROM`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99: Option<f64>,
    /// The largest.
    pub max: f64,
}

impl Summary {
    /// None without any.
    #[must_use]
    pub fn of(values: &[f64]) -> Option<Self> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let count = sorted.len();
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let middle = *sorted.get(count / 2)?;
        let median = if count.is_multiple_of(2) { (sorted.get(count / 2 - 1)? + middle) / 2.0 } else { middle };
        let p90 = *sorted.get((count * 9).div_ceil(10) - 1)?;
        let from = |share, least| percentile(&sorted, share).filter(|_| count >= least);
        let (p95, p99) = (from(0.95, P95_FROM), from(0.99, P99_FROM));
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
        assert_eq!(Summary::of(&ten), Some(Summary { count: 10, min: 1.0, median: 5.5, p90: 9.0, max: 10.0, ..one }));
        let eleven: Vec<f64> = (1..=11).map(f64::from).collect();
        assert_eq!(Summary::of(&eleven).map(|summary| (summary.median, summary.p90)), Some((6.0, 10.0)));
        let hundred: Vec<f64> = (1..=100).map(f64::from).collect();
        assert_eq!(Summary::of(&hundred).map(|summary| (summary.p95, summary.p99)), Some((Some(95.0), Some(99.0))));
    }
}
