//! Variance and standard deviation, computed exactly and rounded only for output. SEMANTICS 6.

mod squares;

use std::cmp::Ordering;

use hotspare_types::bytes::Reader;
use num_bigint::{BigInt, BigUint};
use serde::{Deserialize, Serialize};
pub(super) use squares::ExactSquares;

use super::basic::Basic;
use super::exact_sum::{round, write_canonical};
use super::fields::{FieldSink, Value, name};
use super::part::{Part, Sample};
use hotspare_readings::canonical::Canonical;

pub(super) const FIELDS: &[&str] = &["variance", "stddev"];

/// Exact sums count in units of 2^-1074.
const UNIT_EXPONENT: u64 = 1074;

/// The kind of variance in the outputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Variance {
    /// No variance.
    #[default]
    None,
    /// The sample variance, which divides by count - 1.
    Sample,
    /// The population variance, which divides by count.
    Population,
}

impl Variance {
    pub(crate) fn fingerprint(self, canonical: &mut Canonical) {
        if self != Self::None {
            canonical.text("output.variance", &format!("{self:?}"));
        }
    }

    pub(super) fn write_fields<'a>(self, sink: &mut impl FieldSink<'a>, basic: &Basic, squares: &ExactSquares) {
        let spread = spread(basic, squares, self);
        sink.field(name!("variance"), spread.map_or(Value::Undefined, |spread| Value::Double(spread.variance)));
        sink.field(name!("stddev"), spread.map_or(Value::Undefined, |spread| Value::Double(spread.stddev)));
    }
}

impl Part for ExactSquares {
    fn add_sample(&mut self, sample: Sample<'_>) {
        self.add(sample.value);
    }

    fn merge(&mut self, other: &Self, _: bool) {
        self.add_sum(other);
    }

    fn encode(&self, out: &mut Vec<u8>, _: i64) {
        self.with_canonical(|zeros, bytes| write_canonical(out, zeros, bytes));
    }

    fn decode(reader: &mut Reader<'_>, _: i64) -> Option<Self> {
        Self::from_canonical(reader.length()?, reader.bytes()?)
    }

    fn is_consistent(&self, basic: &Basic) -> bool {
        spread(basic, self, Variance::Population).is_some()
    }
}

/// Variance and standard deviation. Each is `None` if it overflows a double.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Spread {
    variance: Option<f64>,
    stddev: Option<f64>,
}

/// Returns `None` for the sample variance of one reading, and if no readings could have produced these sums.
fn spread(basic: &Basic, squares: &ExactSquares, kind: Variance) -> Option<Spread> {
    let (count, sum) = (basic.count, &basic.sum);
    let divisor = count.saturating_sub(u64::from(kind == Variance::Sample));
    if divisor == 0 {
        return None;
    }
    // count * sum of squares - sum^2, in units of 2^-2148, is count times the sum of the squared distances.
    let sum = sum.with_canonical(|zeros, bytes| BigInt::from_signed_bytes_le(bytes) << (zeros * 8));
    let square_of_sum = sum.magnitude() * sum.magnitude();
    let numerator = BigUint::from(count) * squares.units();
    if numerator < square_of_sum {
        return None;
    }
    let numerator = numerator - square_of_sum;
    let denominator = BigUint::from(count) * BigUint::from(divisor);
    Some(Spread {
        variance: nearest(&numerator, &(&denominator << UNIT_EXPONENT)),
        stddev: root(&numerator, &denominator),
    })
}

/// Rounds a fraction, in units of 2^-1074, to the nearest double.
fn nearest(numerator: &BigUint, denominator: &BigUint) -> Option<f64> {
    let (units, rest) = (numerator / denominator, numerator % denominator);
    let quarters = quarters(rest == BigUint::ZERO, (rest << 1u32).cmp(denominator));
    round(&units.to_u64_digits(), 0, quarters, 4)
}

/// Rounds the square root of a fraction, in units of 2^-2148, to the nearest double.
fn root(numerator: &BigUint, denominator: &BigUint) -> Option<f64> {
    let units = (numerator / denominator).sqrt();
    let is_exact = &units * &units * denominator == *numerator;
    // Compare the root with `units + 1/2`. Doubling and squaring both sides keeps them integers.
    let middle: BigUint = (&units << 1u32) + 1u32;
    let quarters = quarters(is_exact, (numerator << 2u32).cmp(&(&middle * &middle * denominator)));
    round(&units.to_u64_digits(), 0, quarters, 4)
}

/// Classifies a remainder for rounding: 0 is exact, 1 is below half a unit, 2 is half, and 3 is above half.
fn quarters(is_zero: bool, to_half: Ordering) -> u64 {
    match to_half {
        _ if is_zero => 0,
        Ordering::Less => 1,
        Ordering::Equal => 2,
        Ordering::Greater => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::{Basic, ExactSquares, Spread, Variance};

    fn spread(values: &[f64], kind: Variance) -> Option<Spread> {
        let (mut basic, mut squares) = (Basic::new(0, values[0]), ExactSquares::default());
        values[1..].iter().for_each(|value| basic.add(0, *value));
        values.iter().for_each(|value| squares.add(*value));
        super::spread(&basic, &squares, kind)
    }

    fn found(values: &[f64], kind: Variance) -> (f64, f64) {
        let Spread { variance, stddev } = spread(values, kind).expect("a variance");
        (variance.expect("a double"), stddev.expect("a double"))
    }

    #[test]
    fn matches_hand_computed_values() {
        assert_eq!(found(&[1.0, 2.0, 3.0, 4.0], Variance::Population), (1.25, 1.25f64.sqrt()));
        assert_eq!(found(&[2.0, 4.0], Variance::Sample), (2.0, 2f64.sqrt()));
        assert_eq!(found(&[7.5], Variance::Population), (0.0, 0.0));
        assert_eq!(spread(&[7.5], Variance::Sample), None);
    }

    #[test]
    fn a_large_mean_loses_no_precision() {
        // Plain `f64` arithmetic would lose this variance to cancellation, because the squares are near 1e30.
        let far = 1_000_000_000_000_000.0;
        assert_eq!(found(&[far, far + 1.0, far + 2.0], Variance::Sample), (1.0, 1.0));
        assert_eq!(found(&[0.1; 10], Variance::Population), (0.0, 0.0));
    }

    #[test]
    fn variance_and_stddev_overflow_independently() {
        let Spread { variance, stddev } = spread(&[1e200, -1e200], Variance::Population).expect("a variance");
        assert_eq!((variance, stddev), (None, Some(1e200)));
        let all = spread(&[f64::MAX, f64::MIN], Variance::Sample).expect("a variance");
        assert_eq!(all, Spread { variance: None, stddev: None });
        // The variance can underflow to 0 while the standard deviation does not.
        assert_eq!(found(&[5e-324, -5e-324], Variance::Population), (0.0, 5e-324));
    }
}
