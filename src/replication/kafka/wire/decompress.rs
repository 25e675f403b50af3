//! Decompresses record batches, up to a size limit.

use std::cell::RefCell;
use std::io::Read;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use zstd::zstd_safe::DCtx;

use super::batch_builder::{GZIP, LZ4, SNAPPY, ZSTD};
use super::buffer::Buffer;

/// A batch of 1 MB can expand to gigabytes, which would end every replica of its partition.
const BYTES_MAX: usize = 256 << 20;

/// The header of the chunked Snappy format that Java clients write. Other clients write one raw block.
const XERIAL_HEADER: &[u8] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";

/// A producer chooses the size of zstd's window. A thread keeps no context that has grown beyond this.
const CONTEXT_BYTES_MAX: usize = 16 << 20;

thread_local! {
    /// A new context takes longer than a small batch.
    static ZSTD_CONTEXT: RefCell<Option<DCtx<'static>>> = const { RefCell::new(None) };
}

pub(super) fn decompress(compression: i16, compressed: Bytes) -> Result<Bytes> {
    if compression == 0 {
        Ok(compressed)
    } else {
        decompress_up_to(BYTES_MAX, compression, &compressed).map(Bytes::from)
    }
}

fn decompress_up_to(max: usize, compression: i16, compressed: &[u8]) -> Result<Buffer> {
    let mut bytes = Buffer::with_capacity((compressed.len() * 4).min(max));
    let mut read = |decoder: &mut dyn Read| decoder.take(max as u64 + 1).read_to_end(&mut bytes);
    let size = match compression {
        GZIP => read(&mut flate2::bufread::MultiGzDecoder::new(compressed))?,
        LZ4 => read(&mut lz4_flex::frame::FrameDecoder::new(compressed))?,
        ZSTD => {
            let mut context = ZSTD_CONTEXT.take().unwrap_or_default();
            let size = read(&mut zstd::stream::Decoder::with_context(compressed, &mut context))?;
            // A context that has stopped within a frame is not used again.
            if size <= max && context.sizeof() <= CONTEXT_BYTES_MAX {
                ZSTD_CONTEXT.set(Some(context));
            }
            size
        }
        SNAPPY => snappy(max, compressed, &mut bytes)?,
        other => bail!("compression {other} is not known"),
    };
    ensure!(
        size <= max,
        "it holds more than {max} bytes. Repair: lower batch.size of its producer, and delete the records up to this batch with \
         kafka-delete-records.sh"
    );
    Ok(bytes)
}

/// Returns the decompressed size. Stops before the block that would exceed `max`.
fn snappy(max: usize, compressed: &[u8], bytes: &mut Vec<u8>) -> Result<usize> {
    let chunks = compressed.strip_prefix(XERIAL_HEADER);
    let mut rest = chunks.unwrap_or(compressed);
    while !rest.is_empty() {
        let length = match chunks.and(rest.split_first_chunk()) {
            Some((length, after)) => {
                rest = after;
                u32::from_be_bytes(*length) as usize
            }
            None => rest.len(),
        };
        let block = rest.split_off(..length).context("a block is truncated")?;
        let (start, end) = (bytes.len(), bytes.len() + snap::raw::decompress_len(block)?);
        if end > max {
            return Ok(end);
        }
        bytes.resize(end, 0);
        snap::raw::Decoder::new().decompress(block, &mut bytes[start..])?;
    }
    Ok(bytes.len())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn no_codec_expands_a_batch_beyond_the_limit() {
        let plain = vec![7; 100_000];
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        gzip.write_all(&plain).unwrap();
        lz4.write_all(&plain).unwrap();
        let block = |plain| snap::raw::Encoder::new().compress_vec(plain).unwrap();
        let half = block(&plain[..50_000]);
        let length = u32::try_from(half.len()).unwrap().to_be_bytes();
        for (compression, compressed) in [
            (GZIP, gzip.finish().unwrap()),
            (LZ4, lz4.finish().unwrap()),
            (ZSTD, zstd::encode_all(&plain[..], 1).unwrap()),
            (SNAPPY, block(&plain)),
            (SNAPPY, [XERIAL_HEADER, &length, &half, &length, &half].concat()),
        ] {
            assert_eq!(*decompress_up_to(100_000, compression, &compressed).unwrap(), plain);
            let error = decompress_up_to(99_999, compression, &compressed).unwrap_err().to_string();
            assert!(error.starts_with("it holds more than 99999 bytes. Repair: "), "{error}");
            assert!(decompress_up_to(100_000, compression, &compressed[..compressed.len() / 2]).is_err());
            assert_eq!(*decompress_up_to(100_000, compression, &compressed).unwrap(), plain, "after a failure");
        }
    }
}
