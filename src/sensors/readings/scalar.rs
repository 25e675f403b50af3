//! The numbers, timestamps and bytes of binary formats.

use std::fmt;

use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use num_bigint::BigInt;

use crate::number::{self, EXACT_POWERS};

/// Printing an integer takes quadratic time, so longer decimals are rejected. 64 bytes hold 153 digits.
pub(crate) const DECIMAL_BYTES_MAX: usize = 64;

/// A number or timestamp that the record holds in binary form.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scalar {
    Integer(i64),
    Double(f64),
    /// Unix microseconds.
    Instant(i64),
}

impl Scalar {
    /// The nearest double. `None` for a timestamp.
    pub(crate) fn to_double(self) -> Option<f64> {
        match self {
            Self::Integer(value) => Some(value as f64),
            Self::Double(value) => Some(value + 0.0),
            Self::Instant(_) => None,
        }
    }

    #[inline(never)]
    pub(crate) fn to_text(self) -> String {
        match self {
            Self::Integer(value) => itoa::Buffer::new().format(value).to_owned(),
            Self::Double(value) => ryu_js::Buffer::new().format(value).to_owned(),
            Self::Instant(time_us) => jiff::Timestamp::from_microsecond(time_us)
                .map_or_else(|_| format!("{time_us} microseconds after 1970"), |time| time.to_string()),
        }
    }
}

/// Decodes standard or URL-safe base64, with or without padding.
pub fn base64_bytes(text: &str) -> Option<Vec<u8>> {
    let padding =
        if text.ends_with('=') { DecodePaddingMode::RequireCanonical } else { DecodePaddingMode::RequireNone };
    let config = GeneralPurposeConfig::new().with_decode_padding_mode(padding);
    let decode = |alphabet| GeneralPurpose::new(alphabet, config).decode(text).ok();
    decode(&STANDARD).or_else(|| decode(&URL_SAFE))
}

/// Converts a 32-bit float by way of its shortest decimal form, so that 21.3 does not become 21.299999237060547.
#[inline(never)]
pub(crate) fn widen(value: f32) -> f64 {
    let size = f64::from(value.abs());
    // Decimals of up to six digits all round to different floats, so one that matches is the shortest form.
    if let Some(digits) = EXACT_POWERS[..=6].iter().position(|power| size < *power) {
        let power = EXACT_POWERS[6 - digits];
        let rounded = f64::from((size * power + 0.5) as i32) / power;
        if rounded as f32 == value.abs() {
            return rounded.copysign(value.into());
        }
    }
    number::to_double(ryu_js::Buffer::new().format(value)).unwrap_or(value.into())
}

pub(crate) enum Decimal {
    /// A decimal of up to 15 digits, which a double preserves.
    Short(f64),
    Long(String),
}

/// `unscaled / 10^scale`, for big-endian two's complement bytes. `None` if there are too many bytes.
pub(crate) fn decimal(unscaled: &[u8], scale: i64) -> Option<Decimal> {
    let power = usize::try_from(scale).ok().and_then(|scale| EXACT_POWERS.get(scale));
    if let (..=16, Some(power)) = (unscaled.len(), power) {
        let sign = -i128::from(unscaled.first().is_some_and(|byte| *byte >= 0x80));
        let digits = unscaled.iter().fold(sign, |digits, byte| digits << 8 | i128::from(*byte));
        if digits.unsigned_abs() < 10u128.pow(15) {
            return Some(Decimal::Short(digits as i64 as f64 / power));
        }
    }
    let digits = (unscaled.len() <= DECIMAL_BYTES_MAX).then(|| BigInt::from_signed_bytes_be(unscaled))?;
    Some(Decimal::Long(if scale == 0 { digits.to_string() } else { format!("{digits}e{}", scale.saturating_neg()) }))
}

/// Reads a decimal as Kafka Connect writes it in JSON.
pub fn base64_decimal(text: &str, scale: i64) -> Option<f64> {
    let unscaled = base64::engine::general_purpose::STANDARD.decode(text).ok().filter(|bytes| !bytes.is_empty())?;
    match decimal(&unscaled, scale)? {
        Decimal::Short(value) => Some(value),
        Decimal::Long(text) => number::to_double(&text),
    }
}

/// Displays 16 bytes as a hyphenated UUID.
pub(crate) struct Uuid(pub(crate) [u8; 16]);

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(2048))]
        #[test]
        fn a_float_is_its_shortest_decimal(digits in -99_999_999..99_999_999, exponent in -12..4) {
            for digits in [digits, digits / 100, digits / 10_000] {
                let value: f32 = format!("{digits}e{exponent}").parse().unwrap();
                prop_assert_eq!(Ok(widen(value)), ryu_js::Buffer::new().format(value).parse());
            }
        }

        #[test]
        fn a_decimal_is_rounded_once(digits: i128, shift in 0..128, scale in -3..40i64) {
            let digits = digits >> shift;
            let text = base64::engine::general_purpose::STANDARD.encode(BigInt::from(digits).to_signed_bytes_be());
            prop_assert_eq!(base64_decimal(&text, scale), format!("{digits}e{}", -scale).parse().ok());
        }
    }
}
