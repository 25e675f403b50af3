//! Compares a receipt with what Kafka kept.
//!
//! An acknowledged commit can be lost. The coordinator skips the marker for a partition that has no leader, and completes the transaction
//! (`TransactionMarkerChannelManager.addTxnMarkersToBrokerQueue`). The producer's next marker in that partition then decides the records,
//! so an abort can take back a commit, in some topics and not in others. A power cut or an unclean election loses the records themselves.

mod transactions;

use hotspare_kafka::{Chunk, Log, LogError, Message, OwnedRecord, Topic, Writer};
use hotspare_machine::changelog::{PROGRESS_KEY, Receipt};
use hotspare_machine::replay::PublishedRecord;
use hotspare_types::{Offset, PartitionId};

pub(super) use self::transactions::{LoggedTransaction, TransactionScan};

/// The hash by which a receipt identifies a record.
#[must_use]
pub fn hash(message: &Message<'_>) -> u64 {
    published(message).hash()
}

pub(super) fn published<'a>(message: &Message<'a>) -> PublishedRecord<'a> {
    let Message { topic, key, value, headers } = *message;
    PublishedRecord { destination: topic.destination(), key, value, headers }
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

/// What a topic has from a receipt on.
pub(super) struct Audit {
    pub(super) outcome: Outcome,
    /// Whether the writer has committed records after those of the receipt.
    pub(super) is_ahead: bool,
    /// The producer ids that the writer has had.
    pub(super) producers: Vec<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// The scan ends as soon as the result is certain.
    UntilKnown,
    ToEnd,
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

/// How the topics differ from the last commit.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Damage {
    Certain(String),
    /// A late transaction marker would cause the same mismatch.
    Suspected(String),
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

    /// Returns `None` if all topics end with the last commit.
    pub(super) async fn find_damage(&self, expected: &Expectation) -> Result<Option<Damage>, LogError> {
        let mut chunks = self.log.read_back(self.partition, &expected.offsets()).await?;
        let changelog = chunks.pop().unwrap_or_default();
        if expected.is_trimmed(&changelog) {
            return Ok(Some(Damage::Certain(format!("the changelog now starts at offset {}", changelog.start))));
        }
        if !self.has_last_commit(expected, changelog).await? {
            return Ok(Some(Damage::Suspected("the changelog does not end with the last commit".to_owned())));
        }
        for ((topic, receipt), chunk) in expected.receipts.iter().zip(chunks) {
            if is_replaced(receipt, &chunk) {
                return Ok(Some(Damage::Certain(format!("the {topic} topic was recreated"))));
            }
            let Audit { outcome, is_ahead, .. } =
                self.audit(*topic, receipt, chunk, Extent::UntilKnown, &mut |_| {}).await?;
            if outcome != Outcome::Kept {
                return Ok(Some(Damage::Suspected(format!("the {topic} topic does not end with the last commit"))));
            }
            if is_ahead {
                return Ok(Some(Damage::Suspected(format!(
                    "the {topic} topic has committed records that the state lacks"
                ))));
            }
        }
        Ok(None)
    }

    /// Whether the expected progress record is the last committed one, and no transaction of the writer is open.
    pub(super) async fn has_last_commit(&self, expected: &Expectation, changelog: Chunk) -> Result<bool, LogError> {
        let mut last = None;
        let mut scan = self.scan(Topic::Changelog, changelog);
        while let Some(transaction) = scan.next(self.log).await? {
            let progress = transaction.records.into_iter().rfind(|record| record.key.as_deref() == Some(PROGRESS_KEY));
            if let Some(record) = progress
                && transaction.is_committed
            {
                last = record.value;
            }
        }
        Ok(!scan.is_own_open() && last == expected.progress)
    }

    /// Finds the transaction of a receipt, and passes the records that the writer committed after it to `later`. After an aborted
    /// transaction, these are always all.
    pub(super) async fn audit(
        &self,
        topic: Topic,
        receipt: &Receipt,
        chunk: Chunk,
        extent: Extent,
        later: &mut (dyn FnMut(&Message<'_>) + Send),
    ) -> Result<Audit, LogError> {
        let mut producers = vec![self.writer.producer_id()];
        let has_open = chunk.stable < chunk.end;
        if chunk.is_denied {
            return Ok(Audit {
                outcome: if has_open { Outcome::Open } else { Outcome::Kept },
                is_ahead: false,
                producers,
            });
        }
        let is_expected = receipt.records > 0 && receipt.from >= chunk.start;
        let mut outcome = if receipt.records == 0 { Some(Outcome::Kept) } else { None };
        let mut is_ahead = false;
        let mut scan = self.scan(topic, chunk);
        while let Some(LoggedTransaction { producer_id, is_committed, mut records, .. }) = scan.next(self.log).await? {
            // Search all records for the receipt's hash, because a transaction whose marker was lost merges with the next one.
            if outcome.is_none()
                && let Some(last) = records.iter().rposition(|record| hash(&record.message(topic)) == receipt.last_hash)
            {
                let found: Vec<_> = records.drain(..=last).skip((last + 1).saturating_sub(receipt.records)).collect();
                // It differs from the writer's if the transactional id has expired since.
                producers.extend(producer_id);
                outcome = Some(if is_committed { Outcome::Kept } else { Outcome::Aborted(found) });
            }
            if is_committed && producer_id.is_some_and(|id| producers.contains(&id)) {
                is_ahead |= !records.is_empty();
                records.iter().for_each(|record| later(&record.message(topic)));
            }
            if is_ahead && extent == Extent::UntilKnown && !matches!(outcome, Some(Outcome::Aborted(_))) {
                return Ok(Audit { outcome: Outcome::Kept, is_ahead, producers });
            }
        }
        let outcome = if scan.is_own_open() {
            Outcome::Open
        } else if let Some(outcome) = outcome {
            outcome
        } else if scan.is_complete() && is_expected && !is_ahead {
            // The records of a receipt count as lost only if the topic has no later commit.
            // Otherwise compaction or an earlier repair has replaced them.
            Outcome::Lost
        } else {
            Outcome::Kept
        };
        Ok(Audit { outcome, is_ahead, producers })
    }

    /// The timestamp of the last commit from this offset on.
    pub(super) async fn last_commit_ms(&self, topic: Topic, from: Offset) -> Result<Option<i64>, LogError> {
        let mut last_ms = None;
        let mut scan = self.scan(topic, self.chunk(topic, from).await?);
        while let Some(transaction) = scan.next(self.log).await? {
            if transaction.producer_id.is_some() && transaction.is_committed {
                last_ms = Some(transaction.timestamp_ms);
            }
        }
        Ok(last_ms)
    }

    /// Reads from `chunk` to the end of the log.
    fn scan(&self, topic: Topic, chunk: Chunk) -> TransactionScan {
        let end = chunk.end.max(self.writer.end(topic));
        TransactionScan::for_audit(topic, self.partition, chunk, end, self.writer.producer_id())
    }
}

/// Whether the receipt belongs to an earlier topic of the same name.
pub(super) fn is_replaced(receipt: &Receipt, chunk: &Chunk) -> bool {
    !receipt.topic_id.is_empty() && !chunk.topic_id.is_empty() && receipt.topic_id != chunk.topic_id
}

#[cfg(test)]
mod tests {
    use hotspare_os::task::block_on;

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
        assert!(matches!(ahead, Some(Damage::Suspected(text)) if text.contains("records that the state lacks")));
    }

    #[test]
    fn no_late_marker_explains_a_trimmed_changelog() {
        let kafka = broker();
        let log = Node::<Counter>::start(&kafka, NoSettings, 0, 0).log;
        let mut writer = block_on(log.fence(P0)).unwrap().writer;
        let progress = Message { topic: Topic::Changelog, key: Some(PROGRESS_KEY), value: Some(b"1"), headers: &[] };
        block_on(writer.transact(&[progress; 2])).unwrap();
        kafka.lock().write_markers();
        kafka.lock().delete_before("changelog", 0, 1).unwrap();
        let expected = Expectation {
            progress: Some(b"1".into()),
            progress_from: Offset(1),
            changelog_start: Offset(0),
            receipts: Vec::new(),
        };
        let damage = block_on(Auditor { log: &*log, partition: P0, writer: &*writer }.find_damage(&expected)).unwrap();
        assert_eq!(damage, Some(Damage::Certain("the changelog now starts at offset 1".to_owned())));
    }
}
