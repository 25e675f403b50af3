//! Encodes record batches with magic 2 (<https://kafka.apache.org/documentation/#recordbatch>).

use std::io::Write as _;

use bytes::{BufMut, Bytes, BytesMut};
use hotspare_types::bytes::{write_signed, zigzag};
use hotspare_types::prefetch::prefetch_spare;
use kafka_protocol::compression::{Compressor, Gzip, Snappy};
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};

use super::buffer::Buffer;
use crate::record::{Message, Producer};

pub(crate) const MAGIC: i8 = 2;
/// The bits of the batch attributes.
pub(crate) const COMPRESSION: i16 = 0x07;
pub(crate) const LOG_APPEND_TIME: i16 = 0x08;
pub(crate) const IS_TRANSACTIONAL: i16 = 0x10;
pub(crate) const CONTROL: i16 = 0x20;
pub(crate) const GZIP: i16 = 1;
pub(crate) const SNAPPY: i16 = 2;
pub(crate) const LZ4: i16 = 3;
pub(crate) const ZSTD: i16 = 4;
/// Byte positions in the batch header.
const LENGTH_AT: usize = 8;
pub(crate) const LENGTH_END: usize = 12;
/// The magic byte has the same position in all formats.
pub(crate) const MAGIC_AT: usize = 16;
pub(crate) const CHECKSUM_END: usize = 21;
pub(crate) const HEADER_BYTES: usize = 61;

pub(crate) enum BatchCompressor {
    None,
    Gzip,
    Snappy,
    /// The default codec. Its encoder is reused across batches.
    Lz4(Box<FrameEncoder<Vec<u8>>>),
    Zstd,
}

impl BatchCompressor {
    /// Parses a value of `compression.type`.
    pub(crate) fn named(compression: &str) -> Option<Self> {
        Some(match compression {
            "none" => Self::None,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            // Use 64 KiB blocks like the Java client, so that the match window stays in the CPU cache.
            "lz4" => {
                let blocks = FrameInfo::new().block_size(BlockSize::Max64KB);
                Self::Lz4(Box::new(FrameEncoder::with_frame_info(blocks, Vec::new())))
            }
            "zstd" => Self::Zstd,
            _ => return None,
        })
    }

    /// Appends the compressed records to `batch`, and returns the codec id.
    fn compress(&mut self, records: &[u8], batch: &mut Vec<u8>) -> anyhow::Result<i16> {
        fn whole<C: Compressor<BytesMut, BufMut: BufMut>>(records: &[u8], batch: &mut Vec<u8>) -> anyhow::Result<()> {
            let mut compressed = BytesMut::new();
            C::compress(&mut compressed, |into| {
                into.put_slice(records);
                Ok(())
            })?;
            batch.extend_from_slice(&compressed);
            Ok(())
        }
        match self {
            Self::None => {
                batch.extend_from_slice(records);
                Ok(0)
            }
            Self::Gzip => whole::<Gzip>(records, batch).map(|()| GZIP),
            Self::Snappy => whole::<Snappy>(records, batch).map(|()| SNAPPY),
            Self::Lz4(encoder) => {
                std::mem::swap(encoder.get_mut(), batch);
                let written = encoder.write_all(records).and_then(|()| Ok(encoder.try_finish()?));
                std::mem::swap(encoder.get_mut(), batch);
                Ok(written.map(|()| LZ4)?)
            }
            Self::Zstd => {
                Ok(zstd::stream::copy_encode(records, batch, zstd::DEFAULT_COMPRESSION_LEVEL).map(|()| ZSTD)?)
            }
        }
    }
}

/// Builds a record batch. The header is filled in last.
#[derive(Debug)]
pub(crate) struct BatchBuilder {
    records: Vec<u8>,
    count: i32,
}

impl BatchBuilder {
    pub(crate) fn new() -> Self {
        Self { records: Vec::new(), count: 0 }
    }

    /// The number of records.
    pub(crate) fn len(&self) -> usize {
        usize::try_from(self.count).unwrap_or(0)
    }

    /// The uncompressed size.
    pub(crate) fn bytes(&self) -> usize {
        HEADER_BYTES + self.records.len()
    }

    pub(crate) fn push(&mut self, message: &Message<'_>) {
        let (key, value) = (message.key, message.value);
        let headers = || message.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref()));
        let offset = i64::from(self.count);
        let mut length = 2 + varint_length(offset) + field_length(key) + field_length(value);
        length += varint_length(as_number(message.headers.len()));
        length += headers().map(|(name, value)| field_length(Some(name)) + field_length(value)).sum::<usize>();
        let bytes = &mut self.records;
        bytes.reserve(length + 5);
        write_signed(bytes, as_number(length));
        bytes.extend_from_slice(&[0, 0]); // no attributes; the batch's own time
        write_signed(bytes, offset);
        put_field(bytes, key);
        put_field(bytes, value);
        write_signed(bytes, as_number(message.headers.len()));
        for (name, value) in headers() {
            put_field(bytes, Some(name));
            put_field(bytes, value);
        }
        prefetch_spare(bytes, length);
        self.count += 1;
    }

    pub(crate) fn clear(&mut self) {
        self.records.clear();
        self.count = 0;
    }

    /// Returns the encoded batch with this base sequence, and clears the builder.
    pub(crate) fn finish(
        &mut self,
        producer: Producer,
        sequence: i32,
        now_ms: i64,
        compressor: &mut BatchCompressor,
    ) -> Bytes {
        let count = self.count;
        let mut batch = Buffer::with_capacity(self.bytes());
        batch.resize(HEADER_BYTES, 0);
        // Compressing into memory should not fail. If it does, send the batch uncompressed.
        let compression = compressor.compress(&self.records, &mut batch).unwrap_or_else(|_| {
            batch.splice(HEADER_BYTES.., self.records.iter().copied());
            0
        });
        let attributes = if producer.id < 0 { compression } else { IS_TRANSACTIONAL | compression };
        self.clear();
        let length = i32::try_from(batch.len() - LENGTH_END).unwrap_or(i32::MAX);
        batch[LENGTH_AT..LENGTH_END].copy_from_slice(&length.to_be_bytes());
        let mut header = Vec::with_capacity(HEADER_BYTES - CHECKSUM_END);
        header.extend_from_slice(&attributes.to_be_bytes());
        header.extend_from_slice(&(count - 1).to_be_bytes());
        header.extend_from_slice(&now_ms.to_be_bytes());
        header.extend_from_slice(&now_ms.to_be_bytes());
        header.extend_from_slice(&producer.id.to_be_bytes());
        header.extend_from_slice(&producer.epoch.to_be_bytes());
        header.extend_from_slice(&sequence.to_be_bytes());
        header.extend_from_slice(&count.to_be_bytes());
        batch[CHECKSUM_END..HEADER_BYTES].copy_from_slice(&header);
        let checksum = crc32c::crc32c(&batch[CHECKSUM_END..]);
        // The broker fills in the partition leader epoch.
        batch[LENGTH_END..LENGTH_END + 4].copy_from_slice(&(-1i32).to_be_bytes());
        batch[LENGTH_END + 4..LENGTH_END + 5].copy_from_slice(&MAGIC.to_be_bytes());
        batch[LENGTH_END + 5..CHECKSUM_END].copy_from_slice(&checksum.to_be_bytes());
        batch.into()
    }
}

fn as_number(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

fn varint_length(number: i64) -> usize {
    let bits = 64 - (zigzag(number) | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

fn field_length(field: Option<&[u8]>) -> usize {
    field.map_or(1, |field| varint_length(as_number(field.len())) + field.len())
}

fn put_field(bytes: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        Some(field) => {
            write_signed(bytes, as_number(field.len()));
            bytes.extend_from_slice(field);
        }
        None => write_signed(bytes, -1),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::record::Topic;

    fn field() -> impl Strategy<Value = Field> {
        proptest::option::of(vec(any::<u8>(), 0..300))
    }

    type Field = Option<Vec<u8>>;

    fn message((key, value, headers): &(Field, Field, Vec<(String, Field)>)) -> Message<'_> {
        Message { topic: Topic::Changelog, key: key.as_deref(), value: value.as_deref(), headers }
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        /// Decodes with an independent implementation. `tests/with-kafka/log/` covers a real broker.
        #[test]
        fn a_batch_is_read_as_it_was_written(
            given in vec((field(), field(), vec(("[a-zé]{0,9}", field()), 0..3)), 1..200)
        ) {
            let (mut batch, messages) = (BatchBuilder::new(), given.iter().map(message).collect::<Vec<_>>());
            messages.iter().for_each(|message| batch.push(message));
            prop_assert_eq!(batch.len(), messages.len());
            let mut bytes = batch.finish(Producer { id: 7, epoch: 3 }, 40, 1_700_000_000_000, &mut BatchCompressor::None);
            prop_assert_eq!(batch.len(), 0);
            let found = RecordBatchDecoder::decode(&mut bytes).unwrap().records;
            prop_assert_eq!(found.len(), messages.len());
            for ((record, message), index) in found.iter().zip(&messages).zip(0..) {
                prop_assert_eq!((record.key.as_deref(), record.value.as_deref()), (message.key, message.value));
                prop_assert_eq!((record.offset, record.sequence), (i64::from(index), 40 + index));
                prop_assert_eq!((record.producer_id, record.producer_epoch, record.transactional), (7, 3, true));
                prop_assert_eq!(record.timestamp, 1_700_000_000_000);
            }
        }

        #[test]
        fn varint_length_matches_the_encoding(number: i64) {
            let mut bytes = Vec::new();
            write_signed(&mut bytes, number);
            prop_assert_eq!(bytes.len(), varint_length(number));
        }
    }

    #[test]
    fn a_compressed_batch_holds_the_same_records() {
        let message = Message { topic: Topic::Changelog, key: Some(b"key"), value: Some(&[b'x'; 1000]), headers: &[] };
        let mut batch = BatchBuilder::new();
        let mut write = |compressor: &mut BatchCompressor| {
            (0..2000).for_each(|_| batch.push(&message));
            batch.finish(Producer { id: 7, epoch: 3 }, 0, 1, compressor)
        };
        let plain = write(&mut BatchCompressor::None);
        for (name, number) in [("gzip", GZIP), ("snappy", SNAPPY), ("lz4", LZ4), ("zstd", ZSTD)] {
            let mut compressor = BatchCompressor::named(name).unwrap();
            let (smaller, again) = (write(&mut compressor), write(&mut compressor));
            assert_eq!(smaller, again, "{name}");
            assert!(smaller.len() < plain.len() / 10, "{name}");
            assert_eq!(smaller[CHECKSUM_END..CHECKSUM_END + 2], (IS_TRANSACTIONAL | number).to_be_bytes());
            let mut batches = crate::wire::batch_reader::Batches::new(smaller, 0, Vec::new());
            let given = batches.deliver(usize::MAX, &mut |record| {
                assert_eq!((record.key, record.value), (message.key, message.value), "{name}");
            });
            assert_eq!(given.unwrap(), 2000, "{name}");
        }
    }
}
