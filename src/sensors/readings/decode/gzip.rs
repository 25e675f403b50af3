//! Record values that the producer compressed itself, apart from Kafka's compression of batches.

use std::io::Read;

use flate2::bufread::MultiGzDecoder;

use crate::decode::fault::{Fault, Position};
use crate::outcome::Reason;

pub fn is_gzip(value: &[u8]) -> bool {
    value.starts_with(&[0x1F, 0x8B, 0x08])
}

/// Replaces the content of `buffer` with at most the first `bytes_max` decompressed bytes.
pub(crate) fn read_start(value: &[u8], bytes_max: u64, buffer: &mut Vec<u8>) -> std::io::Result<usize> {
    buffer.clear();
    MultiGzDecoder::new(value).take(bytes_max).read_to_end(buffer)
}

/// Decompresses a value. A value that is not gzip is returned as it is, because producers often compress only large ones.
#[inline(never)]
pub fn decompress<'a>(value: &'a [u8], bytes_max: u32, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], Fault> {
    if !is_gzip(value) {
        return Ok(value);
    }
    let (reason, message) = match read_start(value, u64::from(bytes_max) + 1, buffer) {
        Ok(length) if length <= bytes_max as usize => return Ok(buffer),
        Ok(_) => (Reason::TooLarge, "the value decompresses to more than input.limits.max_decompressed_bytes"),
        Err(_) => (Reason::BadGzip, "the gzip data is truncated or corrupt"),
    };
    Err(Fault::Malformed { reason, message, at: Position::Whole })
}
