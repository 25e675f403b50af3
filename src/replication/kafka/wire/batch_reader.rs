//! Decodes fetched record batches without copying. A record borrows from the response, or from its decompressed batch.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, Bytes};
use hotspare_types::Offset;
use hotspare_types::bytes::Reader;
use hotspare_types::prefetch::{BYTES_AHEAD, prefetch};
use kafka_protocol::messages::fetch_response::AbortedTransaction;

use super::batch_builder::{
    CHECKSUM_END, COMPRESSION, CONTROL, HEADER_BYTES, IS_TRANSACTIONAL, LENGTH_END, LOG_APPEND_TIME, MAGIC, MAGIC_AT,
};
use super::decompress::decompress;
use super::legacy_messages;
use crate::log::LogEntry;
use crate::record::{Headers, OwnedRecord, PREFETCH_DISTANCE, Producer, Record, read_field};

/// The key of a control record ends with the marker type.
const COMMIT: [u8; 2] = [0, 1];
const ABORT: [u8; 2] = [0, 0];

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct BatchError(String);

#[derive(Debug)]
struct Header {
    bytes: usize,
    leader_epoch: i32,
    magic: i8,
    checksum: u32,
    attributes: i16,
    first: i64,
    last: i64,
    first_ms: i64,
    last_ms: i64,
    producer: Producer,
    count: usize,
}

impl Header {
    /// Returns `None` if the response ends within the batch. The caller verifies the checksum.
    fn read(bytes: &[u8]) -> Option<Self> {
        if *bytes.get(MAGIC_AT)? < 2 {
            return Self::read_message(bytes);
        }
        let mut header = Reader::new(bytes.get(..HEADER_BYTES)?);
        let (first, length) = (header.i64()?, i32::from_be_bytes(header.array()?));
        let leader_epoch = i32::from_be_bytes(header.array()?);
        let magic = i8::from_be_bytes(header.array()?);
        let checksum = u32::from_be_bytes(header.array()?);
        let attributes = i16::from_be_bytes(header.array()?);
        let last = first.saturating_add(i64::from(i32::from_be_bytes(header.array()?))).min(i64::MAX - 1);
        let (first_ms, last_ms, id) = (header.i64()?, header.i64()?, header.i64()?);
        let producer = Producer { id, epoch: i16::from_be_bytes(header.array()?) };
        let _sequence = header.take(4)?;
        let count = usize::try_from(i32::from_be_bytes(header.array()?)).unwrap_or(0);
        // A length below the header size is corrupt; the checksum check then rejects the batch.
        let whole = usize::try_from(length).map_or(0, |length| LENGTH_END + length).max(HEADER_BYTES);
        (whole <= bytes.len()).then_some(Self {
            bytes: whole,
            magic,
            checksum,
            leader_epoch,
            attributes,
            first,
            last,
            first_ms,
            last_ms,
            producer,
            count,
        })
    }
}

impl Header {
    /// Reads a legacy message (magic 0 or 1) as a batch of its own.
    fn read_message(bytes: &[u8]) -> Option<Self> {
        let mut message = Reader::new(bytes);
        let (offset, length) = (message.i64()?, i32::from_be_bytes(message.array()?));
        let whole = (LENGTH_END + usize::try_from(length).unwrap_or(0)).max(legacy_messages::CHECKED_AT + 2);
        let checksum = u32::from_be_bytes(message.array()?);
        let magic = i8::from_be_bytes(message.array()?);
        (whole <= bytes.len()).then_some(Self {
            bytes: whole,
            magic,
            checksum,
            leader_epoch: -1,
            attributes: 0,
            first: offset,
            last: offset.min(i64::MAX - 1),
            first_ms: 0,
            last_ms: 0,
            producer: Producer { id: -1, epoch: -1 },
            count: 0,
        })
    }
}

/// The undelivered records of the current batch.
#[derive(Debug)]
struct OpenBatch {
    records: Bytes,
    left: usize,
    first: i64,
    /// The last offset of the batch. Compaction may have removed the record at this offset.
    last: i64,
    first_ms: i64,
    /// The timestamp of all records, if the topic uses `LogAppendTime`.
    appended_ms: Option<i64>,
    producer: Producer,
}

/// The fetched batches of one partition. Aborted records are skipped.
#[derive(Debug)]
pub(crate) struct Batches {
    rest: Bytes,
    opened: Option<OpenBatch>,
    /// The offset of the next record to deliver. A batch may start before this offset.
    next: i64,
    /// Aborted transactions that are still ahead, sorted by descending first offset.
    aborted: Vec<AbortedTransaction>,
    /// The producer ids that are inside an aborted transaction at the current offset.
    aborting: Vec<i64>,
}

impl Batches {
    pub(crate) fn new(rest: Bytes, next: i64, mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self { rest, opened: None, next, aborted, aborting: Vec::new() }
    }

    pub(crate) fn next(&self) -> i64 {
        self.next
    }

    /// The size of the batches that are not opened yet.
    pub(crate) fn bytes(&self) -> usize {
        self.rest.len()
    }

    /// The offset after the last complete batch.
    pub(crate) fn end(&self) -> i64 {
        self.headers().fold(self.next, |end, header| end.max(header.last + 1))
    }

    /// The first offset and the leader epoch of each batch.
    pub(crate) fn leader_epochs(&self) -> impl Iterator<Item = (i64, i32)> {
        self.headers().map(|header| (header.first, header.leader_epoch))
    }

    fn headers(&self) -> impl Iterator<Item = Header> {
        let mut rest = &self.rest[..];
        std::iter::from_fn(move || Header::read(rest).inspect(|header| rest = &rest[header.bytes..]))
    }

    /// Decodes all records and markers from offset `next` on. Also returns the offset after them.
    pub(crate) fn read_uncommitted(mut rest: Bytes, mut next: i64) -> Result<(Vec<LogEntry>, i64), BatchError> {
        let mut entries = Vec::new();
        while let Some(Header { bytes, attributes, producer, .. }) = Header::read(&rest) {
            let batch = rest.split_to(bytes);
            if attributes & CONTROL != 0
                && let Some(key) = read_key(&mut Reader::new(&batch[HEADER_BYTES..]))
                && (key.ends_with(&COMMIT) || key.ends_with(&ABORT))
            {
                entries.push(LogEntry::Marker { producer_id: producer.id, is_commit: key.ends_with(&COMMIT) });
            }
            let producer_id = (attributes & IS_TRANSACTIONAL != 0).then_some(producer.id);
            let mut batch = Self::new(batch, next, Vec::new());
            batch.deliver(usize::MAX, &mut |found| {
                let headers = found.headers().into_iter().map(|(name, value)| (name.into(), value.map(Vec::from)));
                let (key, value) = (found.key.map(Vec::from), found.value.map(Vec::from));
                let record = OwnedRecord { key, value, headers: headers.collect() };
                entries.push(LogEntry::Record { producer_id, timestamp_ms: found.timestamp_ms, record });
            })?;
            next = batch.next;
        }
        Ok((entries, next))
    }

    /// Passes up to `max` records to the sink and returns their number. A lower number means that none are left.
    pub(crate) fn deliver(&mut self, max: usize, sink: &mut dyn FnMut(Record<'_>)) -> Result<usize, BatchError> {
        self.deliver_until(max, &AtomicBool::new(false), sink)
    }

    /// Like [`Self::deliver`], and stops as soon as `pause` is set.
    pub(crate) fn deliver_until(
        &mut self,
        max: usize,
        pause: &AtomicBool,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<usize, BatchError> {
        let mut given = 0;
        while given < max && !pause.load(Ordering::Relaxed) {
            let Some(opened) = &mut self.opened else {
                if self.open()? {
                    continue;
                }
                break;
            };
            let mut reader = Reader::new(&opened.records);
            let mut later = Reader::new(&opened.records);
            (0..PREFETCH_DISTANCE).for_each(|_| _ = read_key(&mut later));
            while opened.left > 0 && given < max && !pause.load(Ordering::Relaxed) {
                later.rest().get(BYTES_AHEAD).into_iter().for_each(prefetch);
                let later_key = read_key(&mut later);
                let Some(record) = read_record(&mut reader, opened, later_key) else {
                    return Err(BatchError(format!("a record after offset {} cannot be read", self.next)));
                };
                opened.left -= 1;
                let offset = record.offset.0;
                if offset >= self.next {
                    self.next = offset + 1;
                    given += 1;
                    sink(record);
                }
            }
            let read = opened.records.len() - reader.rest().len();
            opened.records.advance(read);
            if opened.left == 0 {
                self.next = self.next.max(opened.last + 1);
                self.opened = None;
            }
        }
        Ok(given)
    }

    /// Opens the next batch that has records to deliver. Returns false if there is none.
    fn open(&mut self) -> Result<bool, BatchError> {
        while let Some(header) = Header::read(&self.rest) {
            let invalid = |what: String| Err(BatchError(format!("the batch at offset {} {what}", header.first)));
            if header.magic > MAGIC {
                return invalid(format!(
                    "has the format {}, which is not supported. Repair: upgrade hotspare",
                    header.magic
                ));
            }
            let mut batch = self.rest.split_to(header.bytes);
            let is_old = header.magic < MAGIC;
            let checksum = if is_old {
                crc32fast::hash(&batch[legacy_messages::CHECKED_AT..])
            } else {
                crc32c::crc32c(&batch[CHECKSUM_END..])
            };
            if checksum != header.checksum {
                return invalid("has a wrong checksum".to_owned());
            }
            let begun = |transaction: &mut AbortedTransaction| transaction.first_offset <= header.last;
            while let Some(transaction) = self.aborted.pop_if(begun) {
                self.aborting.push(transaction.producer_id.0);
            }
            let aborting = self.aborting.iter().position(|producer| *producer == header.producer.id);
            let (is_control, is_transactional) =
                (header.attributes & CONTROL != 0, header.attributes & IS_TRANSACTIONAL != 0);
            if is_control || (is_transactional && aborting.is_some()) || header.last < self.next {
                // The marker that ends a transaction.
                if let Some(index) = aborting.filter(|_| is_control) {
                    self.aborting.swap_remove(index);
                }
                self.next = self.next.max(header.last + 1);
                continue;
            }
            let Header { mut count, mut first, last, first_ms, producer, .. } = header;
            let records = if is_old {
                legacy_messages::records(&batch, decompress).map(|(records, number)| {
                    (count, first) = (number, 0);
                    records
                })
            } else {
                batch.advance(HEADER_BYTES);
                decompress(header.attributes & COMPRESSION, batch)
            };
            let records = match records {
                Ok(records) => records,
                Err(error) => return invalid(format!("cannot be decompressed: {error}")),
            };
            let appended_ms = (header.attributes & LOG_APPEND_TIME != 0).then_some(header.last_ms);
            self.opened = Some(OpenBatch { records, left: count, first, last, first_ms, appended_ms, producer });
            return Ok(true);
        }
        Ok(false)
    }
}

#[inline(always)]
fn read_key<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let length = usize::try_from(reader.signed()?).ok()?;
    let mut record = Reader::new(reader.take(length)?);
    let _attributes_time_and_offset = (record.byte()?, record.signed()?, record.signed()?);
    read_field(&mut record)?
}

fn read_record<'a>(reader: &mut Reader<'a>, batch: &OpenBatch, later_key: Option<&'a [u8]>) -> Option<Record<'a>> {
    let length = usize::try_from(reader.signed()?).ok()?;
    let mut record = Reader::new(reader.take(length)?);
    let _attributes = record.byte()?;
    let timestamp_ms = batch.first_ms.checked_add(record.signed()?)?;
    let offset = Offset(batch.first.checked_add(record.signed()?)?);
    let (key, value) = (read_field(&mut record)?, read_field(&mut record)?);
    let count = usize::try_from(record.signed()?).ok()?;
    let headers = Headers::Encoded { bytes: record.rest(), count };
    let timestamp_ms = batch.appended_ms.unwrap_or(timestamp_ms);
    let is_append_time = batch.appended_ms.is_some();
    Some(Record { offset, timestamp_ms, is_append_time, key, value, later_key, producer: batch.producer, headers })
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::indexmap::IndexMap;
    use kafka_protocol::protocol::StrBytes;
    use kafka_protocol::records::{self, Compression, RecordBatchEncoder, RecordEncodeOptions, TimestampType};
    use proptest::prelude::*;

    use super::*;
    use crate::wire::legacy_messages::tests::message;

    type Text = Option<Vec<u8>>;
    /// A decoded record: offset, timestamp, key, value and headers.
    type Read = (i64, i64, Text, Text, Vec<(String, Text)>);

    /// Encodes a batch with an independent implementation.
    fn batch(compression: Compression, producer: Option<i64>, is_control: bool, given: &[Read]) -> Vec<u8> {
        let bytes = |text: &Text| text.clone().map(Bytes::from);
        let record = |(offset, timestamp, key, value, headers): &Read| records::Record {
            transactional: producer.is_some(),
            control: is_control,
            delete_horizon: false,
            partition_leader_epoch: 0,
            producer_id: producer.unwrap_or(-1),
            producer_epoch: 0,
            timestamp_type: TimestampType::Creation,
            offset: *offset,
            sequence: i32::try_from(*offset).unwrap_or(0),
            timestamp: *timestamp,
            key: bytes(key),
            value: bytes(value),
            headers: headers
                .iter()
                .map(|(name, value)| (StrBytes::from_string(name.clone()), bytes(value)))
                .collect::<IndexMap<_, _>>(),
        };
        let records: Vec<_> = given.iter().map(record).collect();
        let mut written = BytesMut::new();
        RecordBatchEncoder::encode(&mut written, &records, &RecordEncodeOptions { version: 2, compression }).unwrap();
        written.to_vec()
    }

    /// Returns all delivered records and the end offset, reading `max` records at a time.
    fn read(bytes: Vec<u8>, from: i64, aborted: &[(i64, i64)], max: usize) -> Result<(Vec<Read>, i64), BatchError> {
        let aborted = aborted.iter().map(|(producer, first)| {
            AbortedTransaction::default().with_producer_id((*producer).into()).with_first_offset(*first)
        });
        let (mut batches, mut found) = (Batches::new(bytes.into(), from, aborted.collect()), Vec::new());
        let end = batches.end();
        loop {
            let given = batches.deliver(max, &mut |record| {
                let text = |part: Option<&[u8]>| part.map(<[u8]>::to_vec);
                let headers =
                    record.headers().into_iter().map(|(name, value)| (name.into_owned(), text(value))).collect();
                found.push((record.offset.0, record.timestamp_ms, text(record.key), text(record.value), headers));
            })?;
            if given < max {
                assert_eq!(batches.next(), end);
                return Ok((found, end));
            }
        }
    }

    fn plain(offsets: std::ops::Range<i64>) -> Vec<Read> {
        offsets.map(|offset| (offset, 1000 + offset, Some(vec![b'k']), Some(vec![7; 20]), Vec::new())).collect()
    }

    fn text() -> impl Strategy<Value = Text> {
        proptest::option::of(proptest::collection::vec(any::<u8>(), 0..300))
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn batches_of_another_encoder_are_decoded(
            given in proptest::collection::vec((1i64..4, 0i64..1 << 41, text(), text(), proptest::collection::btree_map("[a-zé]{0,9}", text(), 0..3)), 1..60),
            compression in prop::sample::select(vec![Compression::None, Compression::Gzip, Compression::Snappy]),
            left_out in 0usize..60,
            max in 1usize..100,
        ) {
            let mut offset = 100;
            let given: Vec<Read> = given.into_iter().map(|(gap, time, key, value, headers)| {
                offset += gap;
                (offset, time, key, value, headers.into_iter().collect())
            }).collect();
            let (first, second) = given.split_at(given.len() / 2);
            let mut bytes = Vec::new();
            for part in [first, second].into_iter().filter(|part| !part.is_empty()) {
                bytes.extend(batch(compression, None, false, part));
            }
            let from = given.get(left_out).map_or(101, |record| record.0);
            let wanted: Vec<_> = given.iter().filter(|record| record.0 >= from).cloned().collect();
            prop_assert_eq!(read(bytes, from, &[], max).unwrap(), (wanted, offset + 1));
        }

        #[test]
        fn bytes_of_any_kind_never_panic(
            mut bytes in proptest::collection::vec(any::<u8>(), 0..200), at in any::<prop::sample::Index>(), byte: u8,
        ) {
            let _ = read(bytes.clone(), 0, &[], 10);
            bytes = batch(Compression::None, None, false, &plain(0..9));
            let at = at.index(bytes.len());
            let changed = bytes[at] != byte;
            bytes[at] = byte;
            // The checksum covers all bytes after the checksum field.
            let is_covered = at >= CHECKSUM_END;
            prop_assert!(read(bytes, 0, &[], 10).is_err() || !(changed && is_covered));
        }
    }

    #[test]
    fn aborted_records_are_skipped() {
        let (mine, other) = (Some(5), Some(6));
        let marker = |offset| vec![(offset, 0, Some(vec![0; 4]), Some(vec![0; 6]), Vec::new())];
        let parts = [
            (mine, false, plain(0..3)),
            (other, false, plain(3..5)),
            (mine, true, marker(5)),
            (None, false, plain(6..7)),
            (mine, false, plain(7..9)),
            (other, true, marker(9)),
            (mine, true, marker(10)),
        ];
        let bytes: Vec<_> = parts
            .iter()
            .flat_map(|(producer, is_control, records)| batch(Compression::None, *producer, *is_control, records))
            .collect();
        let offsets = |aborted: &[(i64, i64)]| {
            let (found, end) = read(bytes.clone(), 0, aborted, 2).unwrap();
            assert_eq!(end, 11);
            found.into_iter().map(|record| record.0).collect::<Vec<_>>()
        };
        assert_eq!(offsets(&[]), [0, 1, 2, 3, 4, 6, 7, 8]);
        assert_eq!(offsets(&[(5, 0)]), [3, 4, 6, 7, 8]);
        assert_eq!(offsets(&[(5, 7), (6, 3)]), [0, 1, 2, 6]);
    }

    #[test]
    fn a_record_carries_a_later_key_for_prefetching() {
        let keys: Vec<_> = (0u8..20).map(|number| vec![b'k', number]).collect();
        let given: Vec<Read> =
            (0..).zip(&keys).map(|(at, key)| (at, at, Some(key.clone()), None, Vec::new())).collect();
        let mut batches = Batches::new(batch(Compression::None, None, false, &given).into(), 0, Vec::new());
        let mut seen = Vec::new();
        while batches.deliver(7, &mut |record| seen.push(record.later_key.map(<[u8]>::to_vec))).unwrap() == 7 {}
        let later = (0..keys.len()).map(|at| keys.get(at + PREFETCH_DISTANCE).cloned());
        assert_eq!(seen, later.collect::<Vec<_>>());
    }

    #[test]
    fn a_partial_batch_is_left_for_the_next_fetch() {
        let whole = batch(Compression::None, None, false, &plain(0..4));
        let next = batch(Compression::None, None, false, &plain(4..9));
        for cut in [1, HEADER_BYTES, next.len() - 1] {
            let bytes = [&whole[..], &next[..cut]].concat();
            assert_eq!(read(bytes, 0, &[], 100).unwrap(), (plain(0..4), 4));
        }
    }

    #[test]
    fn a_batch_ends_where_its_last_record_was_before_it_was_compacted_away() {
        let mut bytes = batch(Compression::None, None, false, &plain(0..4));
        bytes[CHECKSUM_END + 2..CHECKSUM_END + 6].copy_from_slice(&9i32.to_be_bytes());
        let checksum = crc32c::crc32c(&bytes[CHECKSUM_END..]);
        bytes[CHECKSUM_END - 4..CHECKSUM_END].copy_from_slice(&checksum.to_be_bytes());
        assert_eq!(read(bytes, 0, &[], 100).unwrap(), (plain(0..4), 10));
    }

    #[test]
    fn legacy_messages_are_read_between_record_batches() {
        let inner = |magic, offsets: [i64; 2]| {
            legacy_messages::tests::gzip(&offsets.map(|offset| message(magic, 0, offset, b"k", b"v")).concat())
        };
        let mut bytes = [
            message(0, 0, 4, b"k", b"v"),
            message(1, 0, 5, b"k", b"v"),
            message(0, 1, 7, b"", &inner(0, [6, 7])),
            message(1, 1, 9, b"", &inner(1, [0, 1])),
            batch(Compression::None, None, false, &plain(10..11)),
            message(1, 9, 12, b"", &inner(1, [0, 1])),
        ]
        .concat();
        let (found, end) = read(bytes.clone(), 7, &[], 2).unwrap();
        let seen: Vec<_> = found.iter().map(|record| (record.0, record.1)).collect();
        assert_eq!((seen, end), (vec![(7, -1), (8, 1000), (9, 1001), (10, 1010), (11, 1012), (12, 1012)], 13));
        assert!(found.iter().all(|record| record.2.as_deref() == Some(b"k")));
        assert_eq!(read(bytes.clone(), 0, &[], 3).unwrap().0.len(), 9);
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        assert!(read(bytes, 0, &[], 3).unwrap_err().to_string().contains("checksum"));
    }

    #[test]
    fn an_unknown_magic_is_refused() {
        let mut bytes = batch(Compression::None, None, false, &plain(0..4));
        bytes[MAGIC_AT] = 3;
        assert!(read(bytes, 0, &[], 100).unwrap_err().to_string().contains("format 3"));
    }
}
