//! How many values are in each class of doubles, for percentiles. SEMANTICS 6.

/// The number of low bits that a bucket ignores. Doubles in one bucket share their sign, exponent and top 7 fraction
/// bits.
const IGNORED_BITS: u32 = 45;

/// The number of values in each non-empty bucket, sorted by bucket. The result does not depend on insertion order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Histogram(Vec<(i32, u64)>);

/// Returns the bucket of a finite double. Buckets sort like their values.
#[allow(clippy::cast_possible_truncation, clippy::cast_possible_wrap, reason = "18 bits are left")]
fn bucket_of(value: f64) -> i32 {
    let size = (value.abs().to_bits() >> IGNORED_BITS) as i32;
    if value < 0.0 { -1 - size } else { size }
}

fn bucket_midpoint(class: i32) -> f64 {
    let size = if class < 0 { -1 - class } else { class }.unsigned_abs();
    if size == 0 {
        return 0.0;
    }
    let middle = f64::from_bits(u64::from(size) << IGNORED_BITS | 1 << (IGNORED_BITS - 1));
    if class < 0 { -middle } else { middle }
}

impl Histogram {
    pub(crate) fn add(&mut self, value: f64) {
        self.add_count(bucket_of(value), 1);
    }

    pub(crate) fn merge(&mut self, other: &Histogram) {
        other.0.iter().for_each(|(class, count)| self.add_count(*class, *count));
    }

    fn add_count(&mut self, class: i32, count: u64) {
        match self.0.binary_search_by_key(&class, |(class, _)| *class) {
            Ok(place) => self.0[place].1 = self.0[place].1.saturating_add(count),
            Err(place) => self.0.insert(place, (class, count)),
        }
    }

    /// Returns the nearest-rank percentile. `percent` must be above 0 and at most 100.
    #[allow(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "SEMANTICS 6 computes in doubles"
    )]
    pub(crate) fn percentile(&self, percent: f64) -> f64 {
        let number = ((percent * self.count() as f64 / 100.0).ceil() as u64).max(1);
        let mut before = 0;
        let found = self.0.iter().find(|(_, count)| {
            before += count;
            before >= number
        });
        found.or(self.0.last()).map_or(0.0, |(class, _)| bucket_midpoint(*class))
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (i32, u64)> {
        self.0.iter().copied()
    }

    /// From classes in their order; None when they are in another one or empty.
    pub(crate) fn from_counts(counts: Vec<(i32, u64)>) -> Option<Self> {
        let is_sound = counts.is_sorted_by(|one, next| one.0 < next.0) && counts.iter().all(|(_, count)| *count > 0);
        (is_sound && !counts.is_empty()).then_some(Self(counts))
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.iter().fold(0, |sum: u64, (_, count)| sum.saturating_add(*count))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Histogram, bucket_midpoint, bucket_of};

    fn of(values: &[f64]) -> Histogram {
        let mut classes = Histogram::default();
        values.iter().for_each(|value| classes.add(*value));
        classes
    }

    #[test]
    fn percentiles_are_values_of_that_rank() {
        let classes = of(&[-8.0, 0.0, 1.0, 2.0, 4.0]);
        let found = [1.0, 20.0, 20.1, 50.0, 100.0].map(|percent| classes.percentile(percent));
        let near = [-8.0, -8.0, 0.0, 1.0, 4.0].map(|value: f64| value * (1.0 + 1.0 / 256.0));
        assert_eq!(found, near);
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn the_relative_error_is_at_most_one_in_256(value in prop::num::f64::NORMAL) {
            prop_assert!((bucket_midpoint(bucket_of(value)) - value).abs() <= value.abs() / 256.0);
        }

        #[test]
        fn buckets_sort_like_their_values(one in prop::num::f64::NORMAL, other in prop::num::f64::NORMAL) {
            prop_assert!(one > other || bucket_of(one) <= bucket_of(other));
        }

        #[test]
        fn order_and_batches_do_not_matter(values in prop::collection::vec(-1e3..1e3, 1..50), cut in 0usize..50) {
            let (one, other) = values.split_at(cut.min(values.len()));
            let mut merged = of(other);
            merged.merge(&of(one));
            prop_assert_eq!(merged, of(&values));
        }
    }
}
