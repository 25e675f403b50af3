//! Reads a partition one transaction at a time, including those that were aborted.

use std::collections::BTreeMap;
use std::ops::Range;

use hotspare_kafka::{Chunk, Log, LogEntry, LogError, OwnedRecord, Topic};
use hotspare_types::{Offset, PartitionId};

/// The audit of a topic that other applications share ends after this many of their records, so that they cannot delay a failover.
const FOREIGN_RECORDS_MAX: usize = 50_000;

/// A transaction in the log, or a record outside of transactions.
pub(crate) struct LoggedTransaction {
    pub(crate) producer_id: Option<i64>,
    pub(crate) is_committed: bool,
    /// The timestamp of the last record before its marker.
    pub(crate) timestamp_ms: i64,
    pub(crate) records: Vec<OwnedRecord>,
}

pub(crate) struct TransactionScan {
    topic: Topic,
    partition: PartitionId,
    /// The rest of the current chunk, and where that chunk began.
    entries: std::vec::IntoIter<LogEntry>,
    chunk_from: Offset,
    unread: Range<Offset>,
    /// The records without a marker by producer, each with an offset at or before the first.
    open: BTreeMap<i64, (Offset, Vec<OwnedRecord>)>,
    last_ms: i64,
    /// The producer id of the writer, in an audit.
    own: Option<i64>,
    foreign_records: usize,
}

impl TransactionScan {
    /// The last chunk may go beyond the offsets.
    pub(crate) fn new(topic: Topic, partition: PartitionId, offsets: Range<Offset>) -> Self {
        Self {
            topic,
            partition,
            entries: Vec::new().into_iter(),
            chunk_from: offsets.start,
            unread: offsets,
            open: BTreeMap::new(),
            last_ms: 0,
            own: None,
            foreign_records: 0,
        }
    }

    pub(super) fn for_audit(topic: Topic, partition: PartitionId, first: Chunk, end: Offset, own: i64) -> Self {
        Self { entries: first.entries.into_iter(), own: Some(own), ..Self::new(topic, partition, first.next..end) }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unread.is_empty()
    }

    /// Whether the writer has records without a marker.
    pub(super) fn is_own_open(&self) -> bool {
        self.own.is_some_and(|own| self.open.contains_key(&own))
    }

    /// A new scan from this offset finds all transactions that this one has yet to return.
    pub(crate) fn resume_from(&self) -> Offset {
        self.open.values().map(|(from, _)| *from).fold(self.chunk_from, Offset::min)
    }

    pub(crate) async fn next(&mut self, log: &dyn Log) -> Result<Option<LoggedTransaction>, LogError> {
        loop {
            while let Some(entry) = self.entries.next() {
                if let Some(transaction) = self.add(entry) {
                    return Ok(Some(transaction));
                }
            }
            let is_foreign = self.own.is_some() && self.foreign_records > FOREIGN_RECORDS_MAX && !self.is_own_open();
            if self.is_complete() || is_foreign {
                return Ok(None);
            }
            self.fetch(log).await?;
        }
    }

    /// Returns the transaction that the entry completes.
    fn add(&mut self, entry: LogEntry) -> Option<LoggedTransaction> {
        match entry {
            LogEntry::Record { producer_id, timestamp_ms, record } => {
                self.foreign_records = if producer_id == self.own { 0 } else { self.foreign_records + 1 };
                self.last_ms = timestamp_ms;
                let Some(id) = producer_id else {
                    return Some(LoggedTransaction {
                        producer_id,
                        is_committed: true,
                        timestamp_ms,
                        records: vec![record],
                    });
                };
                self.open.entry(id).or_insert((self.chunk_from, Vec::new())).1.push(record);
                None
            }
            LogEntry::Marker { producer_id, is_commit } => {
                let (_, records) = self.open.remove(&producer_id).unwrap_or_default();
                Some(LoggedTransaction {
                    producer_id: Some(producer_id),
                    is_committed: is_commit,
                    timestamp_ms: self.last_ms,
                    records,
                })
            }
        }
    }

    async fn fetch(&mut self, log: &dyn Log) -> Result<(), LogError> {
        let topic = self.topic;
        let Range { start, end } = self.unread;
        let mut chunk = log.read_back(self.partition, &[(topic, start)]).await?.pop().unwrap_or_default();
        if chunk.next == start && chunk.end >= end && topic.may_hide(end.0 - start.0) {
            chunk.next = end;
        }
        // An empty fetch before the expected end does not prove a loss: the high watermark of a new leader may lag.
        if chunk.next <= start {
            return Err(LogError::unavailable(format!("the {topic} topic ends at offset {}, not {end}", chunk.next)));
        }
        self.chunk_from = start;
        self.unread.start = chunk.next;
        self.entries = chunk.entries.into_iter();
        Ok(())
    }
}
