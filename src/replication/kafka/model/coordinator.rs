//! The model of the transaction coordinator.

use std::collections::{BTreeMap, BTreeSet};

use super::Code;
use super::partition::Producer;
use crate::producer::coordinator::LAST_EPOCH;

/// Transactions refer to topics by name, so they outlive the recreation of a topic.
pub(super) type TopicPartition = (String, u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Empty,
    Ongoing {
        since_ms: i64,
    },
    /// The transaction is committed or aborted, but its markers are still to be written.
    Prepared {
        commit: bool,
    },
    Complete {
        commit: bool,
    },
}

#[derive(Debug, Clone)]
struct Transaction {
    producer: Producer,
    /// The producer that asked for the current epoch. Its retry gets the same response.
    bumped_from: Option<Producer>,
    timeout_ms: i64,
    state: State,
    /// The partitions of the transaction. After a commit or abort, only those that still lack the marker.
    partitions: BTreeSet<TopicPartition>,
}

/// A commit or abort marker that the coordinator has yet to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) transactional_id: String,
    pub(super) partition: TopicPartition,
    pub(super) producer: Producer,
    pub(super) commit: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Coordinator {
    transactions: BTreeMap<String, Transaction>,
    next_producer_id: i64,
}

impl Coordinator {
    /// `InitProducerId`. A new producer fences the previous one. With `current`, the client's producer id and epoch (KIP-360), the
    /// request fails if a newer producer exists. The caller must retry until any open transaction is complete.
    pub(super) fn init(
        &mut self,
        transactional_id: &str,
        timeout_ms: i64,
        current: Option<Producer>,
    ) -> Result<Producer, Code> {
        let fresh = Producer { id: self.next_producer_id, epoch: 0 };
        let Some(transaction) = self.transactions.get_mut(transactional_id) else {
            self.next_producer_id += 1;
            let (state, partitions) = (State::Empty, BTreeSet::new());
            let transaction = Transaction { producer: fresh, bumped_from: None, timeout_ms, state, partitions };
            self.transactions.insert(transactional_id.to_owned(), transaction);
            return Ok(fresh);
        };
        let is_retry = current.is_some() && current == transaction.bumped_from;
        if !is_retry && current.is_some_and(|current| current.id != transaction.producer.id) {
            return Err(Code::InvalidProducerEpoch);
        }
        match transaction.state {
            // Kafka aborts before it looks at the client's epoch.
            State::Ongoing { .. } => {
                transaction.abort_and_fence();
                return Err(Code::ConcurrentTransactions);
            }
            State::Prepared { .. } => return Err(Code::ConcurrentTransactions),
            State::Empty | State::Complete { .. } => {}
        }
        if !is_retry {
            if current.is_some_and(|current| current != transaction.producer) {
                return Err(Code::InvalidProducerEpoch);
            }
            transaction.bumped_from = current;
            if transaction.producer.epoch >= LAST_EPOCH {
                transaction.producer = fresh;
                self.next_producer_id += 1;
            } else {
                transaction.producer.epoch += 1;
            }
        }
        transaction.timeout_ms = timeout_ms;
        transaction.state = State::Empty;
        Ok(transaction.producer)
    }

    fn owned(&mut self, transactional_id: &str, producer: Producer) -> Result<&mut Transaction, Code> {
        let transaction = self.transactions.get_mut(transactional_id).ok_or(Code::InvalidProducerIdMapping)?;
        if transaction.producer.id != producer.id {
            return Err(Code::InvalidProducerIdMapping);
        }
        if transaction.producer.epoch != producer.epoch {
            return Err(Code::InvalidProducerEpoch);
        }
        Ok(transaction)
    }

    /// `AddPartitionsToTxn`: begins the transaction with its first partition.
    pub(super) fn add(
        &mut self,
        transactional_id: &str,
        producer: Producer,
        partition: TopicPartition,
        now_ms: i64,
    ) -> Result<(), Code> {
        let transaction = self.owned(transactional_id, producer)?;
        match transaction.state {
            State::Prepared { .. } => return Err(Code::ConcurrentTransactions),
            State::Ongoing { .. } => {}
            State::Empty | State::Complete { .. } => transaction.state = State::Ongoing { since_ms: now_ms },
        }
        transaction.partitions.insert(partition);
        Ok(())
    }

    /// KIP-890: before its first append, a leader verifies that its partition was added to the transaction.
    pub(super) fn verify(
        &mut self,
        transactional_id: &str,
        producer: Producer,
        partition: &TopicPartition,
    ) -> Result<(), Code> {
        let transaction = self.owned(transactional_id, producer)?;
        match transaction.state {
            State::Ongoing { .. } if transaction.partitions.contains(partition) => Ok(()),
            State::Prepared { .. } => Err(Code::ConcurrentTransactions),
            _ => Err(Code::InvalidTxnState),
        }
    }

    /// `EndTxn`. A retry after completion succeeds again.
    pub(super) fn end(&mut self, transactional_id: &str, producer: Producer, commit: bool) -> Result<(), Code> {
        let transaction = self.owned(transactional_id, producer)?;
        match transaction.state {
            State::Ongoing { .. } => {
                transaction.state = State::Prepared { commit };
                Ok(())
            }
            State::Prepared { commit: decided } if decided == commit => Err(Code::ConcurrentTransactions),
            State::Complete { commit: decided } if decided == commit => Ok(()),
            State::Empty | State::Prepared { .. } | State::Complete { .. } => Err(Code::InvalidTxnState),
        }
    }

    /// Aborts the transactions that have timed out, and bumps their epochs.
    pub(super) fn time_out(&mut self, now_ms: i64) {
        for transaction in self.transactions.values_mut() {
            if let State::Ongoing { since_ms } = transaction.state
                && now_ms > since_ms + transaction.timeout_ms
            {
                transaction.abort_and_fence();
            }
        }
    }

    /// Forgets a transactional id that is in no transaction, as after `transactional.id.expiration.ms`.
    pub(super) fn expire(&mut self, transactional_id: &str) {
        let is_at_rest = |transaction: &Transaction| matches!(transaction.state, State::Empty | State::Complete { .. });
        if self.transactions.get(transactional_id).is_some_and(is_at_rest) {
            self.transactions.remove(transactional_id);
        }
    }

    pub(super) fn ids(&self) -> Vec<String> {
        self.transactions.keys().cloned().collect()
    }

    /// The pending markers, ordered by transactional id and partition.
    pub(super) fn markers(&self) -> Vec<Marker> {
        let mut markers = Vec::new();
        for (id, transaction) in &self.transactions {
            let State::Prepared { commit } = transaction.state else { continue };
            let marker = |partition: &TopicPartition| Marker {
                transactional_id: id.clone(),
                partition: partition.clone(),
                producer: transaction.producer,
                commit,
            };
            markers.extend(transaction.partitions.iter().map(marker));
        }
        markers
    }

    /// Records that a marker was written or skipped. The last marker completes the transaction.
    pub(super) fn marked(&mut self, marker: &Marker) {
        let Some(transaction) = self.transactions.get_mut(&marker.transactional_id) else { return };
        if let State::Prepared { commit } = transaction.state {
            transaction.partitions.remove(&marker.partition);
            if transaction.partitions.is_empty() {
                transaction.state = State::Complete { commit };
            }
        }
    }
}

impl Transaction {
    /// The marker carries the new epoch, so that the partitions refuse the old producer too.
    fn abort_and_fence(&mut self) {
        self.producer.epoch += 1;
        self.bumped_from = None;
        self.state = State::Prepared { commit: false };
    }
}
