//! Writes JSON numbers and strings as specified by RFC 8785 (JSON Canonicalization Scheme).

use std::io::Write;

use crate::scan::plain_end;

/// Writes a finite double in ECMAScript notation, with the fewest digits that round-trip.
pub fn write_double(text: &mut Vec<u8>, value: f64) {
    if !write_short(text, value) {
        text.extend_from_slice(ryu_js::Buffer::new().format_finite(value).as_bytes());
    }
}

/// Fast path for doubles with at most four decimals and 15 digits. Returns `false` for other values. Decimals this
/// short all parse to different doubles, so the text is the shortest possible.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    clippy::float_cmp,
    reason = "the round trip checks that the casts are exact"
)]
fn write_short(text: &mut Vec<u8>, value: f64) -> bool {
    const UNITS: u64 = 10_000;
    let size = value.abs();
    let units = (size * UNITS as f64 + 0.5) as u64;
    if units >= 1_000_000_000_000_000 || units as f64 / UNITS as f64 != size {
        return false;
    }
    if value < 0.0 {
        text.push(b'-');
    }
    let digit = |number: u64| b'0' + (number % 10) as u8;
    match units / UNITS {
        whole @ ..10 => text.push(digit(whole)),
        whole @ 10..100 => text.extend_from_slice(&[digit(whole / 10), digit(whole)]),
        whole => write_integer(text, whole),
    }
    let decimals = units % UNITS;
    if decimals != 0 {
        // Copying a fixed length and cutting the zeros off again avoids a call of `memcpy`.
        let fraction = [b'.', digit(decimals / 1000), digit(decimals / 100), digit(decimals / 10), digit(decimals)];
        text.extend_from_slice(&fraction);
        text.truncate(text.len() - fraction.iter().rev().take_while(|digit| **digit == b'0').count());
    }
    true
}

pub fn write_integer(text: &mut Vec<u8>, number: impl itoa::Integer) {
    text.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Writes a quoted and escaped string.
pub fn write_string(text: &mut Vec<u8>, content: &str) {
    text.push(b'"');
    let mut rest = content.as_bytes();
    loop {
        let (plain, special) = rest.split_at(plain_end(rest, 0));
        text.extend_from_slice(plain);
        let Some((character, after)) = special.split_first() else { break };
        write_escaped(text, *character);
        rest = after;
    }
    text.push(b'"');
}

fn write_escaped(text: &mut Vec<u8>, character: u8) {
    match character {
        b'"' | b'\\' => text.extend_from_slice(&[b'\\', character]),
        0x08 => text.extend_from_slice(b"\\b"),
        b'\t' => text.extend_from_slice(b"\\t"),
        b'\n' => text.extend_from_slice(b"\\n"),
        0x0c => text.extend_from_slice(b"\\f"),
        b'\r' => text.extend_from_slice(b"\\r"),
        other => {
            // Writing to memory does not fail.
            let _ = write!(text, "\\u{other:04x}");
        }
    }
}

/// Collects the output of `write` into a string.
pub fn as_string(write: impl FnOnce(&mut Vec<u8>)) -> String {
    let mut text = Vec::new();
    write(&mut text);
    String::from_utf8(text).unwrap_or_default()
}

/// Whether two names differ at most in case, or by a typing error.
pub fn is_similar(wanted: &str, found: &str) -> bool {
    let is_typo = wanted.len() > 3 && strsim::osa_distance(wanted, found) <= 1 + wanted.len() / 10;
    let has_same_digits = wanted.matches(char::is_numeric).eq(found.matches(char::is_numeric));
    wanted.eq_ignore_ascii_case(found) || is_typo && has_same_digits
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{as_string, write_double, write_string};

    #[test]
    fn doubles_are_as_in_ecmascript() {
        for (value, wanted) in [
            (0.0, "0"),
            (21.5, "21.5"),
            (1e-6, "0.000001"),
            (1e-7, "1e-7"),
            (1e20, "100000000000000000000"),
            (1.5e21, "1.5e+21"),
            (5e-324, "5e-324"),
            (-0.1, "-0.1"),
            (9_007_199_254_740_993.0, "9007199254740992"),
        ] {
            assert_eq!(as_string(|text| write_double(text, value)), wanted);
        }
    }

    #[test]
    fn strings_escape_only_what_they_must() {
        let text = as_string(|text| write_string(text, "a\"\\\u{8}\t\n\u{c}\r\u{0}\u{1f}\u{7f}é🌡/"));
        assert_eq!(text, "\"a\\\"\\\\\\b\\t\\n\\f\\r\\u0000\\u001f\u{7f}é🌡/\"");
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn the_fast_path_matches_ryu(
            digits in -20_000_000_000_000_000i64..20_000_000_000_000_000, shift in 0u32..55, decimals in 0i32..8, more in -2i64..3
        ) {
            #[allow(clippy::cast_precision_loss, reason = "any double will do")]
            let value = (digits >> shift) as f64 / 10f64.powi(decimals);
            let value = f64::from_bits(value.to_bits().saturating_add_signed(more));
            let wanted = ryu_js::Buffer::new().format(value).to_owned();
            prop_assert_eq!(as_string(|text| write_double(text, value)), wanted);
        }
    }
}
