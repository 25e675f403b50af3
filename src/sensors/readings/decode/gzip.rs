//! Record values that the producer compressed itself, apart from Kafka's compression of batches.

use std::cell::RefCell;
use std::io::{Cursor, Read};

use flate2::bufread::GzDecoder;

use crate::decode::fault::{Fault, Position};
use crate::outcome::Reason;

thread_local! {
    /// A new decoder takes longer than a small value. It owns a copy of its input, because it outlives the value.
    static DECODER: RefCell<GzDecoder<Cursor<Vec<u8>>>> = RefCell::new(GzDecoder::new(Cursor::default()));
}

pub fn is_gzip(value: &[u8]) -> bool {
    value.starts_with(&[0x1F, 0x8B, 0x08])
}

/// Replaces the content of `buffer` with at most the first `bytes_max` decompressed bytes.
pub(crate) fn read_start(value: &[u8], bytes_max: u64, buffer: &mut Vec<u8>) -> std::io::Result<usize> {
    buffer.clear();
    DECODER.with_borrow_mut(|decoder| {
        let mut input = Cursor::new(value.to_vec());
        // Each turn reads one member.
        loop {
            decoder.reset(input);
            let read = decoder.by_ref().take(bytes_max - buffer.len() as u64).read_to_end(buffer);
            input = std::mem::take(decoder.get_mut());
            read?;
            if buffer.len() as u64 == bytes_max || input.position() == value.len() as u64 {
                return Ok(buffer.len());
            }
        }
    })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::gzip;

    #[test]
    fn a_value_has_all_its_members_whatever_came_before_it() {
        let two = [gzip(b"one "), gzip(b"two")].concat();
        let read = |value: &[u8], max| decompress(value, max, &mut Vec::new()).ok().map(<[u8]>::to_vec);
        let with_garbage = [&two[..], b"x"].concat();
        for (value, max) in
            [(&two[..], 6), (&two[..], 3), (&two[..two.len() - 1], 7), (&two[..5], 7), (&with_garbage, 7)]
        {
            assert_eq!(read(value, max), None);
            assert_eq!(read(&two, 7).unwrap(), b"one two");
        }
    }
}
