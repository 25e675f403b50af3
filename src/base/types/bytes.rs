//! Binary encoding primitives. Reader methods return `None` for truncated or invalid input.

/// Writes an unsigned LEB128 integer.
#[inline]
pub fn write_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        #[allow(clippy::cast_possible_truncation, reason = "the lowest seven bits")]
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    #[allow(clippy::cast_possible_truncation, reason = "below 128")]
    out.push(number as u8);
}

/// Maps 0, -1, 1, -2, ... to 0, 1, 2, 3, ...
#[inline]
#[must_use]
pub fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

/// Writes a [`zigzag`] varint.
#[inline]
pub fn write_signed(out: &mut Vec<u8>, number: i64) {
    write_varint(out, zigzag(number));
}

#[inline]
pub fn write_f64(out: &mut Vec<u8>, value: f64) {
    out.extend_from_slice(&value.to_be_bytes());
}

/// Writes length-prefixed bytes.
#[inline]
pub fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// A cursor over a byte slice.
#[derive(Clone)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    #[inline]
    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns the unread bytes.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    #[inline]
    pub fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    #[inline]
    pub fn byte(&mut self) -> Option<u8> {
        self.array().map(|[byte]| byte)
    }

    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    #[inline]
    pub fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_be_bytes)
    }

    #[inline]
    pub fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a double. Rejects NaN, infinities and -0.0.
    #[inline]
    pub fn double(&mut self) -> Option<f64> {
        let value = f64::from_bits(self.u64()?);
        if value.is_finite() && value.to_bits() != (-0.0f64).to_bits() { Some(value) } else { None }
    }

    /// Reads an unsigned LEB128 integer. Rejects overlong encodings.
    #[inline]
    pub fn varint(&mut self) -> Option<u64> {
        // Most lengths and offsets are short.
        let (number, rest) = match *self.rest {
            [low @ ..0x80, ref rest @ ..] => (u64::from(low), rest),
            [low, high @ 1..0x80, ref rest @ ..] => (u64::from(low & 0x7F) | u64::from(high) << 7, rest),
            _ => return self.long_varint(),
        };
        self.rest = rest;
        Some(number)
    }

    #[inline]
    fn long_varint(&mut self) -> Option<u64> {
        let mut number = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7F);
            if bits << shift >> shift != bits || (byte == 0 && shift > 0) {
                return None;
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    #[inline]
    pub fn signed(&mut self) -> Option<i64> {
        let number = self.varint()?;
        Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    #[inline]
    pub fn length(&mut self) -> Option<usize> {
        usize::try_from(self.varint()?).ok()
    }

    #[inline]
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.length()?;
        self.take(length)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Reader, write_signed, write_varint};

    proptest! {
        #![proptest_config(crate::testing::cases(256))]
        #[test]
        fn varints_round_trip_and_are_canonical(number in any::<u64>(), shift in 0u32..64, bytes in prop::collection::vec(any::<u8>(), 1..12)) {
            let number = number >> shift;
            let mut out = Vec::new();
            write_varint(&mut out, number);
            write_signed(&mut out, number.cast_signed());
            let mut reader = Reader::new(&out);
            prop_assert_eq!((reader.varint(), reader.signed()), (Some(number), Some(number.cast_signed())));
            prop_assert!(reader.is_at_end());

            let mut reader = Reader::new(&bytes);
            if let Some(number) = reader.varint() {
                let mut again = Vec::new();
                write_varint(&mut again, number);
                prop_assert_eq!(&bytes[..again.len()], &again[..]);
            }
        }
    }
}
