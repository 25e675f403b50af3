//! Converts the message formats from before Kafka 0.11 (magic 0 and 1) into current records. Brokers return such
//! messages as they were stored (<https://kafka.apache.org/documentation/#messageset>).

use bytes::Bytes;
use hotspare_types::bytes::{Reader, write_signed};

use super::batch_builder::{COMPRESSION, LOG_APPEND_TIME};

/// The position of the first byte that the checksum covers.
pub(crate) const CHECKED_AT: usize = 16;

struct Message<'a> {
    offset: i64,
    magic: u8,
    attributes: i16,
    timestamp_ms: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    fn read(from: &mut Reader<'a>) -> Option<Self> {
        let offset = from.i64()?;
        let length = usize::try_from(i32::from_be_bytes(from.array()?)).ok()?;
        let mut message = Reader::new(from.take(length)?);
        let _checksum = message.take(4)?;
        let (magic, attributes) = (message.byte()?, i16::from(message.byte()?));
        let timestamp_ms = if magic == 0 { -1 } else { message.i64()? };
        let mut field = || match usize::try_from(i32::from_be_bytes(message.array()?)) {
            Ok(length) => message.take(length).map(Some),
            Err(_) => Some(None),
        };
        Some(Self { offset, magic, attributes, timestamp_ms, key: field()?, value: field()? })
    }

    fn write(&self, records: &mut Vec<u8>) {
        let mut record = vec![0];
        write_signed(&mut record, self.timestamp_ms);
        write_signed(&mut record, self.offset);
        for field in [self.key, self.value] {
            write_signed(&mut record, field.map_or(-1, |field| i64::try_from(field.len()).unwrap_or(i64::MAX)));
            record.extend_from_slice(field.unwrap_or_default());
        }
        write_signed(&mut record, 0);
        write_signed(records, i64::try_from(record.len()).unwrap_or(i64::MAX));
        records.append(&mut record);
    }
}

/// Returns the records of a message, with absolute offsets and timestamps, and their count. A compressed message wraps
/// several messages.
pub(crate) fn records(
    message: &[u8],
    decompress: impl Fn(i16, Bytes) -> anyhow::Result<Bytes>,
) -> anyhow::Result<(Bytes, usize)> {
    let cut_off = || anyhow::anyhow!("the message is truncated");
    let outer = Message::read(&mut Reader::new(message)).ok_or_else(cut_off)?;
    let mut records = Vec::new();
    if outer.attributes & COMPRESSION == 0 {
        outer.write(&mut records);
        return Ok((records.into(), 1));
    }
    let decompressed =
        decompress(outer.attributes & COMPRESSION, Bytes::copy_from_slice(outer.value.unwrap_or_default()))?;
    let (mut rest, mut inner) = (Reader::new(&decompressed), Vec::new());
    while !rest.is_at_end() {
        inner.push(Message::read(&mut rest).ok_or_else(cut_off)?);
    }
    // With magic 1, inner offsets are relative, and the wrapper has the absolute offset of the last message.
    let last = inner.last().map_or(0, |last| last.offset);
    let first = if outer.magic == 0 { 0 } else { outer.offset.saturating_sub(last) };
    for message in &mut inner {
        message.offset = message.offset.saturating_add(first);
        if outer.attributes & LOG_APPEND_TIME != 0 {
            message.timestamp_ms = outer.timestamp_ms;
        }
        message.write(&mut records);
    }
    Ok((records.into(), inner.len()))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::Write as _;

    /// Encodes a legacy message.
    pub(crate) fn message(magic: u8, attributes: u8, offset: i64, key: &[u8], value: &[u8]) -> Vec<u8> {
        let mut checked = vec![magic, attributes];
        if magic == 1 {
            checked.extend((1000 + offset).to_be_bytes());
        }
        for field in [key, value] {
            checked.extend(i32::try_from(field.len()).unwrap().to_be_bytes());
            checked.extend(field);
        }
        let mut message = offset.to_be_bytes().to_vec();
        message.extend(i32::try_from(checked.len() + 4).unwrap().to_be_bytes());
        message.extend(crc32fast::hash(&checked).to_be_bytes());
        message.extend(checked);
        message
    }

    pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }
}
