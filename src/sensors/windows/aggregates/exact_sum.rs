//! Exact sums of doubles.
//!
//! Every finite double is an integer multiple of 2^-1074, and so is any sum of doubles. The sum is stored as that
//! integer in two's complement, and is rounded only for output. The canonical encoding depends on the integer alone, so
//! order, batching and the in-memory form do not affect it.

use std::cmp::Ordering;

use hotspare_types::bytes::{Reader, write_bytes, write_varint};

/// The number of 64-bit limbs that fits any sum: 2098 bits for a double, 64 bits for up to 2^64 additions, and a sign
/// bit.
const LIMBS: usize = 35;
/// The number of 64-bit limbs that a sum stores inline (`Form::Small`). It suffices while the magnitudes of the values differ by
/// less than about 2^64.
const SMALL_LIMBS: usize = 4;
/// The left shift of the mantissa of the largest double, which is its exponent field minus one.
const SHIFT_MAX: usize = 2045;
/// The maximum length of the canonical encoding.
const BYTES_MAX: usize = LIMBS * 8;

/// A sum of doubles without any rounding.
#[derive(Clone, Debug)]
pub(crate) struct ExactSum(Form);

#[derive(Clone, Debug)]
enum Form {
    /// Stores only a few limbs, inline, from index `base` upwards. Lower limbs are zero, and higher limbs extend the sign.
    Small {
        base: u8,
        limbs: [u64; SMALL_LIMBS],
    },
    Large(Box<[u64; LIMBS]>),
}

impl ExactSum {
    pub(crate) const ZERO: ExactSum = ExactSum(Form::Small { base: 0, limbs: [0; SMALL_LIMBS] });

    /// The sum of one finite double.
    pub(crate) fn of(value: f64) -> Self {
        let mut sum = Self::ZERO;
        sum.add(value);
        sum
    }

    /// Adds a finite double.
    #[inline]
    pub(crate) fn add(&mut self, value: f64) {
        let (mantissa, shift) = magnitude(value);
        self.accumulate(&Addend::new(value.is_sign_negative(), mantissa, shift));
    }

    /// Adds `value * factor` exactly. The value must be finite.
    pub(crate) fn add_product(&mut self, value: f64, factor: u64) {
        let (mantissa, shift) = magnitude(value);
        let product = u128::from(mantissa) * u128::from(factor);
        #[allow(clippy::cast_possible_truncation, reason = "the halves of 128 bits")]
        for (half, shift) in [(product as u64, shift), ((product >> 64) as u64, shift + 64)] {
            if half != 0 {
                self.accumulate(&Addend::new(value.is_sign_negative(), half, shift));
            }
        }
    }

    #[inline]
    fn accumulate(&mut self, addend: &Addend) {
        match &mut self.0 {
            Form::Large(limbs) => {
                addend.add_to(&mut limbs[..], addend.limb);
            }
            Form::Small { base, limbs } => {
                // Zero has no position of its own, so it takes that of the addend.
                if *limbs == [0; SMALL_LIMBS] {
                    *base = u8::try_from(addend.limb.saturating_sub(1).min(LIMBS - SMALL_LIMBS)).unwrap_or(0);
                }
                let lowest = usize::from(*base);
                let mut sum = *limbs;
                if addend.limb >= lowest
                    && addend.limb + 1 < lowest + SMALL_LIMBS
                    && addend.add_to(&mut sum, addend.limb - lowest)
                {
                    *limbs = sum;
                } else {
                    self.add_slow(addend);
                }
            }
        }
    }

    /// Handles an addend that does not fit the inline limbs, by moving their base index or switching to the full-width heap form.
    fn add_slow(&mut self, addend: &Addend) {
        let mut limbs = self.all_limbs();
        addend.add_to(&mut limbs, addend.limb);
        *self = Self::from_limbs(&limbs);
    }

    /// Most series have only one time-ordered aggregate, so the sum of the other stays zero.
    fn is_small_zero(&self) -> bool {
        matches!(self.0, Form::Small { limbs, .. } if limbs == [0; SMALL_LIMBS])
    }

    pub(crate) fn merge(&mut self, other: &ExactSum) {
        if other.is_small_zero() {
            return;
        }
        let (mut limbs, mut carry) = (self.all_limbs(), false);
        for (limb, other) in limbs.iter_mut().zip(other.all_limbs()) {
            (*limb, carry) = limb.carrying_add(other, carry);
        }
        *self = Self::from_limbs(&limbs);
    }

    pub(super) fn negated(&self) -> Self {
        if self.is_small_zero() {
            return Self::ZERO;
        }
        let mut limbs = self.all_limbs();
        negate(&mut limbs);
        Self::from_limbs(&limbs)
    }

    /// Rounds `sum / divisor` to the nearest double, with ties to even and never -0.0. Returns `None` on overflow. The
    /// divisor must be above 0.
    pub(crate) fn rounded(&self, divisor: u64) -> Option<f64> {
        match &self.0 {
            // Two extra low limbs are enough to hold the significant bits of the quotient.
            Form::Small { base: below @ 2.., limbs } => {
                let mut wide = [0; SMALL_LIMBS + 2];
                wide[2..].copy_from_slice(limbs);
                quotient(&mut wide, usize::from(*below) - 2, divisor.max(1))
            }
            _ => quotient(&mut self.all_limbs(), 0, divisor.max(1)),
        }
    }

    /// Passes the canonical encoding to the callback: the number of low zero bytes, and the remaining little-endian
    /// two's complement bytes without redundant sign bytes. Zero has no bytes.
    pub(crate) fn with_canonical<R>(&self, take: impl FnOnce(usize, &[u8]) -> R) -> R {
        match &self.0 {
            _ if self.is_small_zero() => take(0, &[]),
            Form::Small { base, limbs } => {
                let mut bytes = [0; SMALL_LIMBS * 8];
                to_bytes(limbs, &mut bytes);
                trimmed(usize::from(*base) * 8, &bytes, take)
            }
            Form::Large(limbs) => {
                let mut bytes = [0; BYTES_MAX];
                to_bytes(&limbs[..], &mut bytes);
                trimmed(0, &bytes, take)
            }
        }
    }

    /// Whether the arguments are the canonical encoding of a sum.
    pub(crate) fn is_canonical(zeros: usize, bytes: &[u8]) -> bool {
        let is_canonical = match bytes {
            [] => zeros == 0,
            [.., below, top] if *top == sign_of(*below) => false,
            [first, ..] => *first != 0,
        };
        is_canonical && zeros.checked_add(bytes.len()).is_some_and(|length| length <= BYTES_MAX)
    }

    /// Returns `None` if the bytes are not canonical or the sum is too large.
    pub(crate) fn from_canonical(zeros: usize, bytes: &[u8]) -> Option<Self> {
        if !Self::is_canonical(zeros, bytes) {
            return None;
        }
        let sign = bytes.last().copied().map_or(0, sign_of);
        // Fast path: fill the inline limbs directly, without expanding to the full-width integer.
        let base = (zeros / 8).saturating_sub(1).min(LIMBS - SMALL_LIMBS);
        let mut small = [sign; SMALL_LIMBS * 8];
        let skipped = zeros - base * 8;
        if let Some(target) = small.get_mut(skipped..skipped + bytes.len()) {
            target.copy_from_slice(bytes);
            small[..skipped].fill(0);
            return Some(Self(Form::Small { base: u8::try_from(base).ok()?, limbs: to_limbs(&small) }));
        }
        let mut all = [sign; BYTES_MAX];
        all[..zeros].fill(0);
        all[zeros..zeros + bytes.len()].copy_from_slice(bytes);
        Some(Self::from_limbs(&to_limbs(&all)))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.with_canonical(|zeros, bytes| write_canonical(out, zeros, bytes));
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Self::from_canonical(reader.length()?, reader.bytes()?)
    }

    fn all_limbs(&self) -> [u64; LIMBS] {
        match &self.0 {
            Form::Large(limbs) => **limbs,
            Form::Small { base, limbs } => {
                let sign = if is_negative(limbs) { u64::MAX } else { 0 };
                let (mut all, base) = ([0; LIMBS], usize::from(*base).min(LIMBS - SMALL_LIMBS));
                let (low, high) = all.split_at_mut(base + SMALL_LIMBS);
                low[base..].copy_from_slice(limbs);
                high.fill(sign);
                all
            }
        }
    }

    /// Stores the number inline if it fits, with a spare limb on each side if possible.
    fn from_limbs(all: &[u64; LIMBS]) -> Self {
        let sign = if is_negative(all) { u64::MAX } else { 0 };
        let lowest = all.iter().position(|limb| *limb != 0).unwrap_or(0);
        let mut used = LIMBS - all.iter().rev().take_while(|limb| **limb == sign).count();
        if used == 0 || (all[used - 1] ^ sign) >> 63 != 0 {
            used += 1; // the sign needs a bit of its own
        }
        let spare = (lowest + SMALL_LIMBS).checked_sub(used.max(lowest + 1));
        let base = lowest.saturating_sub(usize::from(spare.is_some_and(|spare| spare > 1)));
        let base = base.min(LIMBS - SMALL_LIMBS);
        let limbs = all.get(base..base + SMALL_LIMBS).and_then(|limbs| <[u64; SMALL_LIMBS]>::try_from(limbs).ok());
        match (spare, limbs, u8::try_from(base)) {
            (Some(_), Some(limbs), Ok(base)) => Self(Form::Small { base, limbs }),
            _ => Self(Form::Large(Box::new(*all))),
        }
    }
}

/// Writes a canonical sum: the number of omitted low zero bytes, then the remaining bytes with their length.
pub(super) fn write_canonical(out: &mut Vec<u8>, zeros: usize, bytes: &[u8]) {
    write_varint(out, zeros as u64);
    write_bytes(out, bytes);
}

impl Default for ExactSum {
    fn default() -> Self {
        Self::ZERO
    }
}

impl PartialEq for ExactSum {
    fn eq(&self, other: &Self) -> bool {
        self.all_limbs() == other.all_limbs()
    }
}

/// A signed two-limb number whose low limb has the index `limb`.
struct Addend {
    is_negative: bool,
    limb: usize,
    low: u64,
    high: u64,
}

impl Addend {
    #[inline]
    fn new(is_negative: bool, size: u64, shift: usize) -> Self {
        let wide = u128::from(size) << (shift % 64);
        #[allow(clippy::cast_possible_truncation, reason = "the halves of 128 bits")]
        Self { is_negative, limb: shift / 64, low: wide as u64, high: (wide >> 64) as u64 }
    }

    /// Adds this number at limb `at`. Returns `false` on overflow, which leaves the limbs invalid.
    #[inline(always)]
    fn add_to(&self, limbs: &mut [u64], at: usize) -> bool {
        let was_negative = is_negative(limbs);
        let mut carry = false;
        for (index, limb) in limbs.iter_mut().enumerate().skip(at) {
            let addend = match index - at {
                0 => self.low,
                1 => self.high,
                _ if carry => 0,
                _ => break,
            };
            (*limb, carry) =
                if self.is_negative { limb.borrowing_sub(addend, carry) } else { limb.carrying_add(addend, carry) };
        }
        was_negative != self.is_negative || is_negative(limbs) == was_negative
    }
}

/// Splits the absolute value of a finite double into a mantissa below 2^53 and its left shift, in units of 2^-1074.
pub(super) fn magnitude(value: f64) -> (u64, usize) {
    let bits = value.to_bits();
    let (exponent, fraction) = (bits >> 52 & 0x7FF, bits & ((1 << 52) - 1));
    // Source: IEEE 754, binary64. Subnormals have the exponent of the smallest normals and no leading one.
    #[allow(clippy::cast_possible_truncation, reason = "below 2048")]
    if exponent == 0 { (fraction, 0) } else { (fraction | 1 << 52, exponent as usize - 1) }
}

fn is_negative(limbs: &[u64]) -> bool {
    limbs.last().is_some_and(|limb| limb >> 63 != 0)
}

fn negate(limbs: &mut [u64]) {
    let mut carry = true;
    for limb in limbs {
        (*limb, carry) = (!*limb).carrying_add(0, carry);
    }
}

/// Rounds `limbs / divisor` to the nearest double, or returns `None` on overflow. `below` is the number of omitted low
/// zero limbs.
fn quotient(limbs: &mut [u64], below: usize, divisor: u64) -> Option<f64> {
    let is_negative = is_negative(limbs);
    if is_negative {
        negate(limbs);
    }
    let remainder = divide(limbs, divisor);
    let size = round(limbs, below, remainder, divisor)?;
    Some(if is_negative && size > 0.0 { -size } else { size })
}

/// Divides in place and returns the remainder. [`round`] needs only the top two significant limbs of the quotient, so
/// lower limbs are zeroed. In that case the result is a sticky bit: 0 if the division was exact, otherwise 1.
fn divide(limbs: &mut [u64], divisor: u64) -> u64 {
    if divisor == 1 {
        return 0;
    }
    let (mut remainder, mut wanted) = (0, 2);
    for at in (0..limbs.len()).rev() {
        if wanted == 0 {
            let rest = &mut limbs[..=at];
            let is_inexact = remainder != 0 || rest.iter().any(|limb| *limb != 0);
            rest.fill(0);
            return u64::from(is_inexact);
        }
        let limb = limbs[at];
        let quotient = if remainder == 0 {
            limb / divisor
        } else {
            #[allow(
                clippy::cast_possible_truncation,
                reason = "the remainder is below the divisor, so the quotient fits"
            )]
            {
                ((u128::from(remainder) << 64 | u128::from(limb)) / u128::from(divisor)) as u64
            }
        };
        // The remainder is less than the divisor, so wrapping 64-bit arithmetic is exact.
        remainder = limb.wrapping_sub(quotient.wrapping_mul(divisor));
        limbs[at] = quotient;
        if quotient != 0 || wanted == 1 {
            wanted -= 1;
        }
    }
    remainder
}

/// Rounds `limbs + remainder / divisor` units to the nearest double, or returns `None` on overflow. `below` is the
/// number of omitted low zero limbs. It must be 0 unless the limbs are zero or have more than 53 significant bits.
pub(super) fn round(limbs: &[u64], below: usize, remainder: u64, divisor: u64) -> Option<f64> {
    let bits = limbs
        .iter()
        .rposition(|limb| *limb != 0)
        .map_or(0, |top| (top + 1) * 64 - usize::try_from(limbs[top].leading_zeros()).unwrap_or(0));
    let shift = bits.saturating_sub(53);
    let mut mantissa = bits_from(limbs, shift);
    // Compare the discarded bits with half a unit in the last place.
    let rest = if shift == 0 {
        (u128::from(remainder) * 2).cmp(&u128::from(divisor))
    } else if bits_from(limbs, shift - 1) & 1 == 0 {
        Ordering::Less
    } else if remainder == 0 && is_zero_below(limbs, shift - 1) {
        Ordering::Equal
    } else {
        Ordering::Greater
    };
    if rest == Ordering::Greater || (rest == Ordering::Equal && mantissa & 1 == 1) {
        mantissa += 1;
    }
    if shift == 0 {
        return Some(f64::from_bits(mantissa)); // up to 2^53 units the bits are the number itself
    }
    let shift = shift + below * 64;
    if shift > SHIFT_MAX {
        return None;
    }
    // A mantissa that was rounded up to 2^53 carries into the exponent, as it must, and may make it infinite.
    let value = f64::from_bits((u64::try_from(shift).ok()? << 52).checked_add(mantissa)?);
    if value.is_finite() { Some(value) } else { None }
}

/// Returns the 64 bits that start at bit `position`.
fn bits_from(limbs: &[u64], position: usize) -> u64 {
    let (limb, shift) = (position / 64, position % 64);
    let limb_at = |index| limbs.get(index).copied().unwrap_or(0);
    let low = limb_at(limb) >> shift;
    if shift == 0 { low } else { low | limb_at(limb + 1) << (64 - shift) }
}

fn is_zero_below(limbs: &[u64], position: usize) -> bool {
    let (whole, rest) = (position / 64, position % 64);
    let is_rest_zero = limbs.get(whole).is_none_or(|limb| limb & ((1 << rest) - 1) == 0);
    is_rest_zero && limbs.iter().take(whole).all(|limb| *limb == 0)
}

/// Returns the byte that sign-extends `byte`.
fn sign_of(byte: u8) -> u8 {
    if byte & 0x80 == 0 { 0 } else { 0xFF }
}

fn to_limbs<const N: usize>(bytes: &[u8]) -> [u64; N] {
    let mut limbs = [0; N];
    for (limb, bytes) in limbs.iter_mut().zip(bytes.as_chunks().0) {
        *limb = u64::from_le_bytes(*bytes);
    }
    limbs
}

fn to_bytes(limbs: &[u64], bytes: &mut [u8]) {
    for (bytes, limb) in bytes.chunks_exact_mut(8).zip(limbs) {
        bytes.copy_from_slice(&limb.to_le_bytes());
    }
}

fn trimmed<R>(zeros_before: usize, bytes: &[u8], take: impl FnOnce(usize, &[u8]) -> R) -> R {
    let Some(zeros) = bytes.iter().position(|byte| *byte != 0) else {
        return take(0, &[]);
    };
    let mut rest = &bytes[zeros..];
    while let [.., below, top] = rest {
        // The top byte only repeats the sign of the one below.
        if *top != sign_of(*below) {
            break;
        }
        rest = &rest[..rest.len() - 1];
    }
    take(zeros_before + zeros, rest)
}

#[cfg(test)]
mod tests;
