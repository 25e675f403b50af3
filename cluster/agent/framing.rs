//! Frames records on disk with a length and a checksum.

use std::io;

/// A longer record length is treated as corruption.
pub(crate) const RECORD_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Bytes before each record's payload: length and checksum.
pub(crate) const RECORD_HEADER_BYTES: usize = 8;

/// Appends `length, crc32, payload` to `to`.
pub(crate) fn frame(payload: &[u8], to: &mut Vec<u8>) -> io::Result<()> {
    let length = match u32::try_from(payload.len()) {
        Ok(length) if payload.len() <= RECORD_BYTES_MAX => length,
        _ => return Err(io::Error::other(format!("a record of {} bytes is too long", payload.len()))),
    };
    to.extend_from_slice(&length.to_be_bytes());
    to.extend_from_slice(&crc32fast::hash(payload).to_be_bytes());
    to.extend_from_slice(payload);
    Ok(())
}

/// The result of reading one record.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadResult<'a> {
    /// The payload of a valid record, and the record's size including the header.
    Record(&'a [u8], usize),
    /// The input is empty.
    End,
    /// The record is truncated or has a wrong checksum.
    Torn,
}

/// Reads one record from the beginning of `bytes`.
pub(crate) fn unframe(bytes: &[u8]) -> ReadResult<'_> {
    if bytes.is_empty() {
        return ReadResult::End;
    }
    let (Some(length), Some(crc)) = (read_u32(bytes, 0), read_u32(bytes, 4)) else {
        return ReadResult::Torn;
    };
    let length = length as usize;
    if length > RECORD_BYTES_MAX {
        return ReadResult::Torn;
    }
    match bytes.get(RECORD_HEADER_BYTES..RECORD_HEADER_BYTES + length) {
        Some(payload) if crc32fast::hash(payload) == crc => ReadResult::Record(payload, RECORD_HEADER_BYTES + length),
        _ => ReadResult::Torn,
    }
}

fn read_u32(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..at + 4)?.try_into().ok().map(u32::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_framed_record_comes_back_and_damage_is_noticed() {
        let mut bytes = Vec::new();
        frame(b"first", &mut bytes).unwrap();
        frame(b"", &mut bytes).unwrap();
        assert_eq!(unframe(&bytes), ReadResult::Record(b"first", 13));
        assert_eq!(unframe(&bytes[13..]), ReadResult::Record(b"", 8));
        assert_eq!(unframe(&bytes[21..]), ReadResult::End);
        for cut in 1..13 {
            assert_eq!(unframe(&bytes[..cut]), ReadResult::Torn, "cut at {cut}");
        }
        bytes[10] ^= 1;
        assert_eq!(unframe(&bytes), ReadResult::Torn);
    }

    #[test]
    fn an_absurd_length_is_damage_not_an_allocation() {
        assert_eq!(unframe(&[0xff; 64]), ReadResult::Torn);
    }
}
