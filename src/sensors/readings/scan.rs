//! Scans and compares strings and digits eight bytes at a time.

/// The offset after the digits at `start`, or `Err(start)` if there are none.
#[inline(always)]
pub fn digits_end(bytes: &[u8], start: usize) -> Result<usize, usize> {
    let end = end_of_run(bytes, start, |bytes| first_of(not_digits(bytes)), |byte| byte.is_ascii_digit());
    if end > start { Ok(end) } else { Err(start) }
}

/// The number that eight decimal digits spell, or `None` if a byte is not a digit.
pub fn eight_digits(bytes: [u8; 8]) -> Option<u32> {
    let word = u64::from_le_bytes(bytes);
    if first_of(not_digits(word)) < bytes.len() {
        return None;
    }
    let digits = word ^ (ONES * 0x30);
    let pairs = (digits * 10 + (digits >> 8)) & 0x00FF_00FF_00FF_00FF;
    let fours = (pairs * 100 + (pairs >> 16)) & 0x0000_FFFF_0000_FFFF;
    Some((fours * 10_000 + (fours >> 32)) as u32)
}

/// The offset of the first quote, backslash or control character at or after `start`.
pub fn plain_end(bytes: &[u8], start: usize) -> usize {
    end_of_run(bytes, start, |bytes| first_of(special(bytes)), |byte| byte >= 0x20 && byte != b'"' && byte != b'\\')
}

/// Compares two byte strings. Up to 16 bytes, this is faster than the call of `memcmp` that `==` makes.
#[inline(always)]
pub fn is_equal(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len()
        && match one.len() {
            0..4 => one.iter().zip(other).all(|(one, other)| one == other),
            4..8 => one.first_chunk::<4>() == other.first_chunk() && one.last_chunk::<4>() == other.last_chunk(),
            8..=16 => one.first_chunk::<8>() == other.first_chunk() && one.last_chunk::<8>() == other.last_chunk(),
            _ => one == other,
        }
}

/// Validates UTF-8. For short ASCII text, this is faster than `str::from_utf8`.
#[inline]
#[allow(unsafe_code)]
pub fn short_text(bytes: &[u8]) -> Option<&str> {
    // SAFETY: ASCII is valid UTF-8.
    if bytes.is_ascii() { Some(unsafe { str::from_utf8_unchecked(bytes) }) } else { str::from_utf8(bytes).ok() }
}

/// The offset after a run of matching bytes. Scans eight bytes at a time, then the remainder one by one.
fn end_of_run(bytes: &[u8], start: usize, run: impl Fn(u64) -> usize, matches: impl Fn(u8) -> bool) -> usize {
    let mut at = start;
    while let Some(next) = bytes.get(at..).and_then(<[u8]>::first_chunk) {
        let run = run(u64::from_le_bytes(*next));
        at += run;
        if run < next.len() {
            return at;
        }
    }
    at + bytes.get(at..).unwrap_or(&[]).iter().take_while(|byte| matches(**byte)).count()
}

const ONES: u64 = u64::MAX / 0xFF;

/// The index of the first byte whose high bit is set, or 8 if there is none.
fn first_of(marked: u64) -> usize {
    (marked & (ONES * 0x80)).trailing_zeros() as usize / 8
}

/// Sets the high bit of each byte that is a quote, backslash or control character. Bytes after the first match may be false
/// positives.
///
/// Source: Bit Twiddling Hacks, "Determine if a word has a byte less than n".
fn special(word: u64) -> u64 {
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word;
    below(word, 0x20) | below(word ^ (ONES * 0x22), 1) | below(word ^ (ONES * 0x5C), 1)
}

/// Sets the high bit of each byte that is not a digit. The result is unreliable after the first such byte.
fn not_digits(word: u64) -> u64 {
    let digits = word ^ (ONES * 0x30);
    digits.wrapping_add(ONES * 0x76) | digits
}

#[cfg(test)]
mod tests {
    use super::{is_equal, short_text};

    #[test]
    fn every_byte_of_a_short_text_is_validated() {
        for (length, at) in (1..70).flat_map(|length| (0..length).map(move |at| (length, at))) {
            let mut text = "a".repeat(length);
            let mut damaged = text.clone().into_bytes();
            damaged[at] = 0xC3;
            assert_eq!((short_text(text.as_bytes()), short_text(&damaged)), (Some(&*text), None));
            text.insert(at, 'é');
            assert_eq!(short_text(text.as_bytes()), Some(&*text));
        }
    }

    #[test]
    fn every_byte_counts_in_a_comparison() {
        for length in 0..20 {
            let one = vec![0; length];
            assert!(is_equal(&one, &vec![0; length]) && !is_equal(&one, &vec![0; length + 1]));
            for at in 0..length {
                let mut other = one.clone();
                other[at] = 1;
                assert!(!is_equal(&one, &other), "{at} of {length}");
            }
        }
    }
}
