//! Compares a receipt with what Kafka kept.
//!
//! An acknowledged commit can be lost. The coordinator skips the marker for a partition that has no leader, and completes the transaction
//! (`TransactionMarkerChannelManager.addTxnMarkersToBrokerQueue`). The producer's next marker in that partition then decides the records,
//! so an abort can take back a commit, in some topics and not in others. A power cut or an unclean election loses the records themselves.

use std::collections::BTreeMap;

use hotspare_kafka::{Chunk, Log, LogEntry, LogError, Message, OwnedRecord, Topic, Writer};
use hotspare_types::changelog::{PROGRESS_KEY, Receipt, Receipts};
use hotspare_types::{Offset, PartitionId};
use xxhash_rust::xxh3::Xxh3Default;

/// The scan of a topic that other applications share ends after this many of their records, so that they cannot delay a failover.
const FOREIGN_RECORDS_MAX: usize = 50_000;

/// The hash by which a receipt identifies a record.
#[must_use]
pub fn hash(message: &Message<'_>) -> u64 {
    let mut hasher = Xxh3Default::new();
    let headers = message.headers.iter().flat_map(|(name, value)| [Some(name.as_bytes()), value.as_deref()]);
    for part in [message.key, message.value].into_iter().chain(headers) {
        hasher.update(&part.map_or(u64::MAX, |part| part.len() as u64).to_le_bytes());
        hasher.update(part.unwrap_or_default());
    }
    hasher.digest()
}

/// The fate of the transaction that a receipt describes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The transaction is committed, or there is no evidence of a loss (retention may have deleted it).
    Kept,
    /// The transaction with these records was aborted.
    Aborted(Vec<OwnedRecord>),
    /// The transaction's records are missing from the log.
    Lost,
    /// This or a later transaction of the writer has no marker yet.
    Open,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanEnd {
    Complete,
    /// The writer has records without a marker.
    Open,
    TooManyForeignRecords,
}

/// A transaction in the log, or a record outside of transactions.
pub(super) struct LoggedTransaction {
    producer_id: Option<i64>,
    is_committed: bool,
    /// The timestamp of the last record before its marker.
    pub(super) timestamp_ms: i64,
    pub(super) records: Vec<OwnedRecord>,
}

/// What the topics hold if Kafka has kept the last commit of a replica.
pub(super) struct Expectation {
    /// The encoded progress record.
    pub(super) progress: Option<Vec<u8>>,
    /// The progress record is at or after this offset.
    pub(super) progress_from: Offset,
    pub(super) changelog_start: Offset,
    pub(super) receipts: Vec<(Topic, Receipt)>,
}

impl Expectation {
    /// The offsets of the last commit: those of the receipts, then that of the changelog.
    pub(super) fn offsets(&self) -> Vec<(Topic, Offset)> {
        let receipts = self.receipts.iter().map(|(topic, receipt)| (*topic, receipt.from));
        receipts.chain([(Topic::Changelog, self.progress_from)]).collect()
    }

    /// Whether the changelog's log start offset has advanced, so that entries may have been deleted.
    pub(super) fn is_trimmed(&self, changelog: &Chunk) -> bool {
        self.progress.is_some() && changelog.start > self.changelog_start
    }
}

/// Reads back what a writer has committed, to detect records that Kafka has lost.
#[derive(Clone, Copy)]
pub(super) struct Auditor<'a> {
    pub(super) log: &'a dyn Log,
    pub(super) partition: PartitionId,
    pub(super) writer: &'a dyn Writer,
}

impl Auditor<'_> {
    pub(super) async fn chunk(&self, topic: Topic, from: Offset) -> Result<Chunk, LogError> {
        Ok(self.log.read_back(self.partition, &[(topic, from)]).await?.pop().unwrap_or_default())
    }

    /// Describes how the topics differ from the last commit, or returns `None` if they all end with it.
    pub(super) async fn find_damage(&self, expected: &Expectation) -> Result<Option<String>, LogError> {
        let mut chunks = self.log.read_back(self.partition, &expected.offsets()).await?;
        let changelog = chunks.pop().unwrap_or_default();
        if expected.is_trimmed(&changelog) {
            return Ok(Some(format!("the changelog now starts at offset {}", changelog.start)));
        }
        if !self.has_last_commit(expected, changelog).await? {
            return Ok(Some("the changelog does not end with the last commit".to_owned()));
        }
        for ((topic, receipt), chunk) in expected.receipts.iter().zip(chunks) {
            let mut is_ahead = false;
            if is_replaced(receipt, &chunk)
                || self.outcome(*topic, receipt, chunk, &mut |_| is_ahead = true).await? != Outcome::Kept
            {
                return Ok(Some(format!("the {topic} topic does not end with the last commit")));
            }
            if is_ahead {
                return Ok(Some(format!("the {topic} topic has committed records that the state lacks")));
            }
        }
        Ok(None)
    }

    /// Whether the expected progress record is the last committed one, and no transaction of the writer is open.
    pub(super) async fn has_last_commit(&self, expected: &Expectation, changelog: Chunk) -> Result<bool, LogError> {
        let mut last = None;
        let end = self
            .scan(Topic::Changelog, changelog, &mut |transaction| {
                let progress =
                    transaction.records.into_iter().rfind(|record| record.key.as_deref() == Some(PROGRESS_KEY));
                if let Some(record) = progress.filter(|_| transaction.is_committed) {
                    last = record.value;
                }
            })
            .await?;
        Ok(end != ScanEnd::Open && last == expected.progress)
    }

    /// Finds the transaction of a receipt, and passes each record that the writer committed after it to `later`.
    pub(super) async fn outcome(
        &self,
        topic: Topic,
        receipt: &Receipt,
        chunk: Chunk,
        later: &mut (dyn FnMut(&Message<'_>) + Send),
    ) -> Result<Outcome, LogError> {
        if chunk.is_denied {
            return Ok(if chunk.stable < chunk.end { Outcome::Open } else { Outcome::Kept });
        }
        let is_expected = receipt.records > 0 && receipt.from >= chunk.start;
        let mut outcome = (receipt.records == 0).then_some(Outcome::Kept);
        // Also accept the producer id of the receipt's transaction. It differs from the writer's if the transactional id has
        // expired since.
        let (mut own, mut has_later) = (vec![self.writer.producer_id()], false);
        let end = self
            .scan(topic, chunk, &mut |LoggedTransaction { producer_id, is_committed, mut records, .. }| {
                // Search all records for the receipt's hash, because a transaction whose marker was lost merges with the next
                // one.
                if outcome.is_none()
                    && let Some(last) =
                        records.iter().rposition(|record| hash(&record.message(topic)) == receipt.last_hash)
                {
                    let found: Vec<_> =
                        records.drain(..=last).skip((last + 1).saturating_sub(receipt.records)).collect();
                    own.extend(producer_id);
                    outcome = Some(if is_committed { Outcome::Kept } else { Outcome::Aborted(found) });
                }
                if is_committed && producer_id.is_some_and(|id| own.contains(&id)) {
                    has_later |= !records.is_empty();
                    records.iter().for_each(|record| later(&record.message(topic)));
                }
            })
            .await?;
        Ok(match (end, outcome) {
            (ScanEnd::Open, _) => Outcome::Open,
            (_, Some(outcome)) => outcome,
            // The records of a receipt count as lost only if the topic has no later commit.
            // Otherwise compaction or an earlier repair has replaced them.
            (ScanEnd::Complete, None) if is_expected && !has_later => Outcome::Lost,
            (_, None) => Outcome::Kept,
        })
    }

    /// Passes each committed transaction from this offset on to `each`.
    pub(super) async fn for_each_commit(
        &self,
        topic: Topic,
        from: Offset,
        each: &mut (dyn FnMut(LoggedTransaction) + Send),
    ) -> Result<(), LogError> {
        self.scan(topic, self.chunk(topic, from).await?, &mut |transaction| {
            if transaction.producer_id.is_some() && transaction.is_committed {
                each(transaction);
            }
        })
        .await?;
        Ok(())
    }

    /// Calls `each` for every committed or aborted transaction, from `chunk` to the end of the log.
    async fn scan(
        &self,
        topic: Topic,
        mut chunk: Chunk,
        each: &mut (dyn FnMut(LoggedTransaction) + Send),
    ) -> Result<ScanEnd, LogError> {
        let (own, end) = (self.writer.producer_id(), chunk.end.max(self.writer.end(topic)));
        let mut open: BTreeMap<i64, Vec<OwnedRecord>> = BTreeMap::new();
        let (mut foreign_records, mut last_ms) = (0, 0);
        loop {
            for entry in chunk.entries {
                let (producer_id, is_committed, records) = match entry {
                    LogEntry::Record { producer_id, timestamp_ms, record } => {
                        foreign_records = if producer_id == Some(own) { 0 } else { foreign_records + 1 };
                        last_ms = timestamp_ms;
                        if let Some(producer_id) = producer_id {
                            open.entry(producer_id).or_default().push(record);
                            continue;
                        }
                        (None, true, vec![record])
                    }
                    LogEntry::Marker { producer_id, is_commit } => {
                        (Some(producer_id), is_commit, open.remove(&producer_id).unwrap_or_default())
                    }
                };
                each(LoggedTransaction { producer_id, is_committed, timestamp_ms: last_ms, records });
            }
            let next = chunk.next;
            if next >= end {
                return Ok(if open.contains_key(&own) { ScanEnd::Open } else { ScanEnd::Complete });
            }
            if foreign_records > FOREIGN_RECORDS_MAX && !open.contains_key(&own) {
                return Ok(ScanEnd::TooManyForeignRecords);
            }
            chunk = self.chunk(topic, next).await?;
            if chunk.next == next && chunk.end >= end && topic.may_hide(end.0 - next.0) {
                chunk.next = end;
            }
            // An empty fetch before the expected end does not prove a loss: the high watermark of a new leader may lag.
            if chunk.next <= next {
                return Err(LogError::Unavailable(format!(
                    "the {topic} topic ends at offset {}, not {end}",
                    chunk.next
                )));
            }
        }
    }
}

/// Whether the receipt belongs to an earlier topic of the same name.
pub(super) fn is_replaced(receipt: &Receipt, chunk: &Chunk) -> bool {
    !receipt.topic_id.is_empty() && !chunk.topic_id.is_empty() && receipt.topic_id != chunk.topic_id
}

/// The receipt of a topic other than the changelog.
pub(super) fn receipt_of(receipts: &mut Receipts, topic: Topic) -> &mut Option<Receipt> {
    match topic {
        Topic::Output => &mut receipts.output,
        Topic::Alarms => &mut receipts.alarms,
        _ => &mut receipts.dead_letters,
    }
}

#[cfg(test)]
mod tests {
    use hotspare_system::task::block_on;

    use super::*;
    use crate::counter::{Counter, NoSettings};
    use crate::testing::{Node, P0, broker};

    #[test]
    fn outputs_that_were_committed_without_their_state_are_damage() {
        let log = Node::<Counter>::start(&broker(), NoSettings, 0, 0).log;
        let mut writer = block_on(log.fence(P0)).unwrap().writer;
        let output = |value| Message { topic: Topic::Output, key: None, value: Some(value), headers: &[] };
        let receipt = Receipt { records: 1, last_hash: hash(&output(b"1")), ..Receipt::default() };
        let (progress_from, changelog_start, receipts) = (Offset(0), Offset(0), vec![(Topic::Output, receipt)]);
        let expected = Expectation { progress: None, progress_from, changelog_start, receipts };
        let [kept, ahead] = [b"1", b"2"].map(|value| {
            block_on(writer.transact(&[output(value)])).unwrap();
            block_on(Auditor { log: &*log, partition: P0, writer: &*writer }.find_damage(&expected)).unwrap()
        });
        assert_eq!(kept, None);
        assert!(ahead.unwrap().contains("records that the state lacks"));
    }
}
