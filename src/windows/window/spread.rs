//! Variance and standard deviation, rounded once. SEMANTICS 6.

use std::cmp::Ordering;

use num_bigint::{BigInt, BigUint};

use super::exact_sum::round;
use super::{ExactSquares, ExactSum};

/// Exact sums count in units of 2^-1074.
const UNIT_EXPONENT: u64 = 1074;

/// Variance and standard deviation. Each is `None` if it overflows a double.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) variance: Option<f64>,
    pub(crate) stddev: Option<f64>,
}

/// Computes the spread of `count` readings from their sum and their sum of squares. The sum of squared deviations is
/// divided by `divisor`. Returns `None` if the sums are inconsistent or the divisor is 0.
pub(super) fn spread(count: u64, sum: &ExactSum, squares: &ExactSquares, divisor: u64) -> Option<Spread> {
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
    use super::super::Accumulator;
    use super::Spread;
    use crate::settings::{Parts, Variance};
    use crate::window::Point;

    fn spread(values: &[f64], kind: Variance) -> Option<Spread> {
        let point = |value: f64| Point { time_ms: 0, value };
        let mut aggregate = Accumulator::of(point(values[0]), &[], Parts { squares: true, ..Parts::default() });
        values[1..].iter().for_each(|value| aggregate.add(point(*value), &[]));
        aggregate.spread(kind)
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
        // With doubles, the difference of two squares near 1e30 is noise.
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
