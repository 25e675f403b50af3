//! Exact conversion of decimal text to the nearest double or to an integer.

use num_bigint::BigInt;

/// Numbers up to this length can go directly to `str::parse`, whose clamping of large exponents cannot affect them.
const PLAIN_BYTES_MAX: usize = 300;
/// The number of significant digits to keep. Further digits affect rounding only by whether they are all zero.
const DIGITS_MAX: usize = 800;
/// Exponents are clamped to this value. No record has enough digits to cancel it.
const EXPONENT_MAX: i64 = 1_000_000_000_000_000;
/// The powers of ten that are exact doubles. Integers of up to `EXACT_DIGITS` digits are exact too.
pub(crate) const EXACT_POWERS: [f64; EXACT_DIGITS + 1] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];
const EXACT_DIGITS: usize = 15;
/// An integer with more digits is out of range as a timestamp in any unit.
const WHOLE_DIGITS_MAX: i64 = 30;

/// The parts of a decimal number: `[+-]?(D+(\.D*)?|\.D+)([eE][+-]?D+)?`.
struct Decimal<'a> {
    negative: bool,
    whole: &'a [u8],
    fraction: &'a [u8],
    exponent: i64,
}

impl<'a> Decimal<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let bytes = text.as_bytes();
        let (negative, rest) = match bytes.first() {
            Some(b'-') => (true, &bytes[1..]),
            Some(b'+') => (false, &bytes[1..]),
            _ => (false, bytes),
        };
        let (whole, rest) = split_digits(rest);
        let (fraction, rest) = match rest.split_first() {
            Some((b'.', rest)) => split_digits(rest),
            _ => (&[][..], rest),
        };
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        let exponent = match rest.split_first() {
            None => 0,
            Some((b'e' | b'E', exponent)) => parse_exponent(exponent)?,
            Some(_) => return None,
        };
        Some(Self { negative, whole, fraction, exponent })
    }

    /// The digits without leading zeros and the position of the point. The magnitude is `0.DIGITS * 10^point`.
    fn significant(&self) -> (impl Iterator<Item = u8> + Clone + use<'a>, i64) {
        let digits = self.whole.iter().chain(self.fraction).copied();
        let zeros = digits.clone().take_while(|digit| *digit == b'0').count();
        (digits.skip(zeros), signed(self.whole.len()) - signed(zeros) + self.exponent)
    }
}

fn signed(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX / 4)
}

fn split_digits(bytes: &[u8]) -> (&[u8], &[u8]) {
    bytes.split_at(bytes.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

fn parse_exponent(bytes: &[u8]) -> Option<i64> {
    let (negative, digits) = match bytes.split_first()? {
        (b'-', digits) => (true, digits),
        (b'+', digits) => (false, digits),
        _ => (false, bytes),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let size = digits.iter().fold(0, |size, digit| (size * 10 + i64::from(digit - b'0')).min(EXPONENT_MAX));
    Some(if negative { -size } else { size })
}

/// Whether the text matches the grammar of `Decimal`.
pub fn is_number_text(text: &str) -> bool {
    Decimal::parse(text).is_some()
}

/// Whether the text is `nan`, `inf` or `infinity` in any case, with or without sign.
pub(crate) fn is_non_finite_text(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    ["nan", "inf", "infinity"].iter().any(|name| unsigned.eq_ignore_ascii_case(name))
}

/// Parses a decimal number to the nearest double, ties to even. Overflow gives infinity, and -0.0 becomes 0.0.
#[inline]
pub fn to_double(text: &str) -> Option<f64> {
    Some(short_to_double(text).or_else(|| any_to_double(text))? + 0.0)
}

#[inline(never)]
fn any_to_double(text: &str) -> Option<f64> {
    let decimal = Decimal::parse(text)?;
    if text.len() <= PLAIN_BYTES_MAX { text.parse().ok() } else { long_to_double(&decimal) }
}

/// Computes `value * scale + offset` on the shortest decimal form of each operand and rounds once. `None` on overflow.
pub(crate) fn scaled(value: f64, scale: f64, offset: f64) -> Option<f64> {
    // Splits a double into its decimal digits and exponent.
    let decimal = |number: f64| -> Option<(BigInt, i32)> {
        let text = format!("{number:e}");
        let (mantissa, exponent) = text.split_once('e')?;
        let decimals = mantissa.split_once('.').map_or(0, |(_, decimals)| decimals.len());
        let digits = mantissa.replace('.', "").parse().ok()?;
        Some((digits, exponent.parse::<i32>().ok()? - i32::try_from(decimals).ok()?))
    };
    let ((value, value_exponent), (scale, scale_exponent)) = (decimal(value)?, decimal(scale)?);
    let ((mut sum, mut exponent), (offset, offset_exponent)) =
        ((value * scale, value_exponent + scale_exponent), decimal(offset)?);
    let power = |exponent: i32| BigInt::from(10).pow(exponent.unsigned_abs());
    if exponent > offset_exponent {
        (sum, exponent) = (sum * power(exponent - offset_exponent) + offset, offset_exponent);
    } else {
        sum += offset * power(offset_exponent - exponent);
    }
    to_double(&format!("{sum}e{exponent}")).filter(|value| value.is_finite())
}

/// Fast path for short numbers without an exponent. The quotient of two exact doubles is correctly rounded.
#[allow(clippy::cast_precision_loss, reason = "below 2^53")]
fn short_to_double(text: &str) -> Option<f64> {
    let bytes = text.strip_prefix('-').unwrap_or(text).as_bytes();
    if bytes.len() > EXACT_DIGITS + 1 {
        return None;
    }
    let (mut size, mut decimals) = (0, None);
    for (at, byte) in bytes.iter().enumerate() {
        match byte {
            b'0'..=b'9' => size = size * 10 + i64::from(byte - b'0'),
            b'.' if decimals.is_none() => decimals = Some(bytes.len() - at - 1),
            _ => return None,
        }
    }
    if !(1..=EXACT_DIGITS).contains(&(bytes.len() - usize::from(decimals.is_some()))) {
        return None;
    }
    let value = size as f64 / EXACT_POWERS.get(decimals.unwrap_or(0))?;
    Some(if bytes.len() < text.len() { -value } else { value })
}

/// Normalizes a long number to `0.DIGITSe±NNN` before parsing, because the standard library clamps large exponents.
fn long_to_double(decimal: &Decimal<'_>) -> Option<f64> {
    let (mut digits, point) = decimal.significant();
    if digits.clone().next().is_none() || point < -400 {
        return Some(0.0);
    }
    if point > 400 {
        return Some(if decimal.negative { f64::NEG_INFINITY } else { f64::INFINITY });
    }
    let mut text = String::with_capacity(DIGITS_MAX + 16);
    text.push_str(if decimal.negative { "-0." } else { "0." });
    text.extend(digits.by_ref().take(DIGITS_MAX).map(char::from));
    if digits.any(|digit| digit != b'0') {
        text.push('1');
    }
    text.push_str(&format!("e{point}"));
    text.parse().ok()
}

/// Computes `floor(number * 10^shift)` exactly. `None` if the text is not a number or the result has more than 30
/// digits.
pub(crate) fn floor_shifted(text: &str, shift: i64) -> Option<i128> {
    let decimal = Decimal::parse(text)?;
    let (mut digits, point) = decimal.significant();
    if digits.clone().next().is_none() {
        return Some(0);
    }
    let whole_digits = point + shift;
    if whole_digits > WHOLE_DIGITS_MAX {
        return None;
    }
    let mut size: i128 = 0;
    for _ in 0..whole_digits {
        size = size * 10 + digits.next().map_or(0, |digit| i128::from(digit - b'0'));
    }
    let is_whole = digits.all(|digit| digit == b'0');
    Some(match (decimal.negative, is_whole) {
        (false, _) => size,
        (true, true) => -size,
        (true, false) => -size - 1,
    })
}

pub(crate) fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    #[test]
    fn scale_and_offset_are_decimal() {
        use super::scaled;
        for (value, scale, offset, expected) in [
            (3.0, 0.1, 0.0, 0.3),
            (215.0, 0.1, -40.0, -18.5),
            (1e-7, 1e3, 0.1, 0.1001),
            (-0.5, 2.0, 1.0, 0.0),
            (5e-324, 0.4, 0.0, 0.0),
            (1e308, 1.0, 1e-300, 1e308),
        ] {
            assert_eq!(scaled(value, scale, offset), Some(expected), "{value} {scale} {offset}");
        }
        assert_eq!(scaled(1e300, 1e10, 0.0), None);
    }

    use super::{floor_shifted, is_non_finite_text, is_number_text, to_double};

    #[test]
    fn the_number_grammar_matches_the_documentation() {
        for text in ["1", "+1", "-1.", ".5", "0001", "1e5", "1.E+05", "-.5e-05"] {
            assert!(is_number_text(text), "{text}");
        }
        for text in ["", ".", "+", "1e", "1e+", "e5", "1 ", "0x1", "1_0", "1.2.3", "--1", "nan", "inf", "١"] {
            assert!(!is_number_text(text), "{text}");
        }
        assert!(["nan", "-Inf", "+INFINITY"].into_iter().all(is_non_finite_text));
        assert!(!is_non_finite_text("infinit"));
    }

    #[test]
    fn doubles_are_the_nearest_ones_however_long_the_text_is() {
        let zeros = "0".repeat(1_000_000);
        for (text, expected) in [
            ("9007199254740993".to_owned(), 9_007_199_254_740_992.0),
            (format!("9007199254740993.{}1", "0".repeat(900)), 9_007_199_254_740_994.0),
            (format!("0.{zeros}15e1000001"), 1.5),
            (format!("15{zeros}e-1000001"), 1.5),
            (format!("{zeros}7"), 7.0),
            (format!("0.{zeros}"), 0.0),
            (format!("1{zeros}"), f64::INFINITY),
            (format!("-1e{zeros}400"), f64::NEG_INFINITY),
            (format!("1e-{}", "9".repeat(400)), 0.0),
            ("1e999999999999999999999".to_owned(), f64::INFINITY),
            ("2.4703282292062327208e-324".to_owned(), 0.0),
            ("2.4703282292062327209e-324".to_owned(), 5e-324),
        ] {
            assert_eq!(to_double(&text), Some(expected), "{}", &text[..text.len().min(40)]);
        }
        assert_eq!(to_double("-0.0").map(f64::to_bits), Some(0));
    }

    #[test]
    fn shifted_numbers_are_floored() {
        for (text, shift, expected) in [
            ("1577898000.3", 3, Some(1_577_898_000_300)),
            ("1.0009", 3, Some(1000)),
            ("-1.0009", 3, Some(-1001)),
            ("-1.000", 3, Some(-1000)),
            ("-0.0001", 3, Some(-1)),
            ("-0", 3, Some(0)),
            ("-5e-100000000000000000000000", 0, Some(-1)),
            ("1.7040672e9", 0, Some(1_704_067_200)),
            ("17e29", 0, None),
            ("17e28", 0, Some(170_000_000_000_000_000_000_000_000_000)),
        ] {
            assert_eq!(floor_shifted(text, shift), expected, "{text}");
        }
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn doubles_are_those_of_the_standard_library(text in "[+-]?[0-9]{1,9}(\\.[0-9]{0,9})?(e-?[0-9])?") {
            let expected = text.parse::<f64>().expect("number text") + 0.0;
            prop_assert_eq!(to_double(&text).map(f64::to_bits), Some(expected.to_bits()));
        }
    }
}
