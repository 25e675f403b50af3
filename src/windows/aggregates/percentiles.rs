//! Approximate percentiles from a histogram with logarithmic buckets. SEMANTICS 6.

use hotspare_types::bytes::{Reader, write_signed, write_varint};
use serde::{Deserialize, Serialize};

use super::basic::Basic;
use super::fields::{FieldSink, OwnedName, Value};
use super::part::{Part, Sample};
use super::per_metric::PerMetric;
use hotspare_readings::canonical::Canonical;
use hotspare_readings::checks::Errors;
use hotspare_readings::text::{as_string, write_double};

/// `[output.percentiles]`: percentiles of the values, with a relative error of at most 0.4 %.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PercentilesSection {
    /// The percentiles to compute, such as `[50, 95, 99.9]`. Required.
    of: Vec<f64>,
    /// The metrics that get this aggregate. If absent: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<Vec<String>>,
}

/// Each configured percentile with its output field, such as 99.9 with `p99_9`.
#[derive(Clone, Debug)]
pub(crate) struct Settings(Vec<(f64, OwnedName)>);

impl PercentilesSection {
    pub(crate) fn compile(&self, errors: &mut Errors) -> Option<PerMetric<Settings>> {
        let settings = Settings::new(&self.of).map_err(|message| errors.add("output.percentiles.of", message)).ok()?;
        Some(PerMetric { settings, metrics: self.metrics.clone() })
    }
}

impl PerMetric<Settings> {
    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        let percents: Vec<_> = self.settings.0.iter().flat_map(|(percent, _)| percent.to_be_bytes()).collect();
        self.fingerprint_as(canonical, "output.percentiles", &percents);
    }
}

impl Settings {
    fn new(percents: &[f64]) -> Result<Self, String> {
        if percents.is_empty() {
            return Err("is required: the percentiles to compute, such as [50, 95]".to_owned());
        }
        let mut settings = Self(Vec::new());
        for &percent in percents {
            if !(percent > 0.0 && percent <= 100.0) {
                return Err(format!("{percent} must be above 0 and at most 100"));
            }
            let field = format!("p{}", as_string(|text| write_double(text, percent)).replace('.', "_"));
            if settings.has_field(&field) {
                return Err(format!("{percent} is listed twice"));
            }
            settings.0.push((percent, OwnedName::new(&field)));
        }
        Ok(settings)
    }

    pub(super) fn has_field(&self, field: &str) -> bool {
        self.0.iter().any(|(_, name)| name.plain == field)
    }

    pub(super) fn write_empty<'a>(&'a self, sink: &mut impl FieldSink<'a>) {
        self.0.iter().for_each(|(_, name)| sink.field(name.as_name(), Value::Undefined));
    }

    pub(super) fn write_fields<'a>(&'a self, sink: &mut impl FieldSink<'a>, basic: &Basic, histogram: &Histogram) {
        for (percent, name) in &self.0 {
            let value = histogram.percentile(*percent).max(basic.min).min(basic.max);
            sink.field(name.as_name(), Value::Double(Some(value)));
        }
    }
}

/// The number of low bits that a bucket ignores. Doubles in one bucket share their sign, exponent and top 7 fraction
/// bits.
const IGNORED_BITS: u32 = 45;

/// The most buckets that a histogram keeps, apart from those of 0 and of the largest doubles. This bounds its changelog entry.
const BUCKETS_MAX: usize = 1 << 15;

/// The number of values in each non-empty bucket, sorted by bucket. The result does not depend on insertion order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Histogram(Vec<(i32, u64)>);

/// Returns the bucket of a finite double. Buckets sort like their values.
#[allow(clippy::cast_possible_truncation, clippy::cast_possible_wrap, reason = "18 bits are left")]
fn bucket_of(value: f64) -> i32 {
    let magnitude = (value.abs().to_bits() >> IGNORED_BITS) as i32;
    if value < 0.0 { -1 - magnitude } else { magnitude }
}

fn bucket_midpoint(bucket: i32) -> f64 {
    let magnitude = if bucket < 0 { -1 - bucket } else { bucket }.unsigned_abs();
    if magnitude == 0 {
        return 0.0;
    }
    let middle = f64::from_bits(u64::from(magnitude) << IGNORED_BITS | 1 << (IGNORED_BITS - 1));
    if bucket < 0 { -middle } else { middle }
}

impl Histogram {
    fn add_count(&mut self, bucket: i32, count: u64) {
        match self.0.binary_search_by_key(&bucket, |(bucket, _)| *bucket) {
            Ok(index) => self.0[index].1 = self.0[index].1.saturating_add(count),
            Err(index) => self.0.insert(index, (bucket, count)),
        }
    }

    /// Moves the surplus buckets whose magnitude is furthest from 1 into those of 0 and of the largest doubles. The result does
    /// not depend on how often this is called.
    pub(crate) fn collapse(&mut self) {
        if self.0.len() <= BUCKETS_MAX {
            return;
        }
        let (one, largest) = (bucket_of(1.0), bucket_of(f64::MAX));
        let position = |buckets: &[(i32, u64)], bucket: i32| buckets.partition_point(|(other, _)| *other < bucket);
        loop {
            let sides =
                [-largest..0, 1..largest].map(|side| position(&self.0, side.start)..position(&self.0, side.end));
            if sides[0].len() + sides[1].len() <= BUCKETS_MAX {
                return;
            }
            let magnitude = |bucket: i32| bucket.max(-1 - bucket);
            let ends = sides.into_iter().filter(|side| !side.is_empty()).flat_map(|side| [side.start, side.end - 1]);
            let Some(index) = ends.max_by_key(|index| (magnitude(self.0[*index].0).abs_diff(one), *index)) else {
                return;
            };
            let (bucket, count) = self.0.remove(index);
            let extreme = if bucket < 0 { -1 - largest } else { largest };
            self.add_count(if magnitude(bucket) < one { 0 } else { extreme }, count);
        }
    }

    /// Returns the nearest-rank percentile. `percent` must be above 0 and at most 100.
    #[allow(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "SEMANTICS 6 computes in doubles"
    )]
    fn percentile(&self, percent: f64) -> f64 {
        let rank = ((percent * self.count() as f64 / 100.0).ceil() as u64).max(1);
        let mut before = 0;
        let found = self.0.iter().find(|(_, count)| {
            before += count;
            before >= rank
        });
        found.or(self.0.last()).map_or(0.0, |(bucket, _)| bucket_midpoint(*bucket))
    }

    fn count(&self) -> u64 {
        self.0.iter().fold(0, |sum: u64, (_, count)| sum.saturating_add(*count))
    }
}

impl Part for Histogram {
    fn add_sample(&mut self, sample: Sample<'_>) {
        self.add_count(bucket_of(sample.value), 1);
    }

    fn merge(&mut self, other: &Self, _: bool) {
        other.0.iter().for_each(|(bucket, count)| self.add_count(*bucket, *count));
    }

    /// Writes the number of buckets, then each bucket as its distance from the previous bucket and its count.
    fn encode(&self, out: &mut Vec<u8>, _: i64) {
        write_varint(out, self.0.len() as u64);
        let mut previous = 0;
        for &(bucket, count) in &self.0 {
            write_signed(out, i64::from(bucket) - previous);
            write_varint(out, count);
            previous = i64::from(bucket);
        }
    }

    fn decode(reader: &mut Reader<'_>, _: i64) -> Option<Self> {
        let (mut counts, mut bucket) = (Vec::new(), 0i64);
        for _ in 0..reader.length()? {
            bucket = bucket.checked_add(reader.signed()?)?;
            counts.push((i32::try_from(bucket).ok()?, reader.varint().filter(|count| *count > 0)?));
        }
        (!counts.is_empty() && counts.is_sorted_by(|one, next| one.0 < next.0)).then_some(Self(counts))
    }

    fn is_consistent(&self, basic: &Basic) -> bool {
        self.count() == basic.count
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Histogram, Part, bucket_midpoint, bucket_of};

    fn of(values: &[f64]) -> Histogram {
        let mut histogram = Histogram::default();
        values.iter().for_each(|value| histogram.add_count(bucket_of(*value), 1));
        histogram
    }

    #[test]
    fn percentiles_are_values_of_that_rank() {
        let histogram = of(&[-8.0, 0.0, 1.0, 2.0, 4.0]);
        let found = [1.0, 20.0, 20.1, 50.0, 100.0].map(|percent| histogram.percentile(percent));
        let near = [-8.0, -8.0, 0.0, 1.0, 4.0].map(|value: f64| value * (1.0 + 1.0 / 256.0));
        assert_eq!(found, near);
    }

    #[test]
    fn values_from_the_whole_range_keep_a_bounded_histogram_and_the_usual_percentiles() {
        let values: Vec<_> = (0..34_000u64).map(|number| f64::from_bits((number * 7) << 45)).collect();
        let (mut at_once, mut each_time) = (of(&values), Histogram::default());
        let median = at_once.percentile(50.0);
        at_once.collapse();
        for value in values.iter().rev() {
            each_time.add_count(bucket_of(*value), 1);
            each_time.collapse();
        }
        assert!(at_once == each_time && at_once.0.len() <= super::BUCKETS_MAX + 3);
        assert_eq!((at_once.count(), at_once.percentile(50.0)), (34_000, median));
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
            merged.merge(&of(one), false);
            prop_assert_eq!(merged, of(&values));
        }
    }
}
