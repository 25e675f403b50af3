//! Reads the primitives of binary formats. A length is checked against the remaining bytes before it is used.

use crate::decode::document::DecodeError;

/// The unread bytes of a payload.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    #[inline]
    pub(super) fn take(&mut self, length: u64) -> Result<&'a [u8], DecodeError> {
        usize::try_from(length).ok().and_then(|length| self.0.split_off(..length)).ok_or(DecodeError::Truncated)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(DecodeError::Truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    /// Reads a big-endian integer of up to 8 bytes.
    pub(super) fn unsigned(&mut self, length: u64) -> Result<u64, DecodeError> {
        Ok(self.take(length)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads an unsigned LEB128 integer. Accepts padded encodings, which some serializers write.
    #[inline(always)]
    pub(super) fn varint(&mut self) -> Result<u64, DecodeError> {
        // Tags and most lengths have one byte.
        let [byte @ ..0x80, ref rest @ ..] = *self.0 else { return self.long_varint() };
        self.0 = rest;
        Ok(byte.into())
    }

    fn long_varint(&mut self) -> Result<u64, DecodeError> {
        let mut number = 0;
        for index in 0..10 {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7F) << (7 * index);
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(DecodeError::Truncated)
    }

    #[inline]
    pub(super) fn signed(&mut self) -> Result<i64, DecodeError> {
        self.varint().map(zigzag)
    }

    pub(super) fn expect_end(self) -> Result<(), DecodeError> {
        if self.0.is_empty() { Ok(()) } else { Err(DecodeError::TrailingBytes) }
    }
}

pub(super) fn zigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}
