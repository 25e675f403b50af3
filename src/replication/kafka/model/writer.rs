//! Implements [`Writer`] for the in-memory Kafka, with the same steps as the real producer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use fail::fail_point;
use hotspare_types::{Offset, PartitionId};

use super::failure::Failure;
use super::link::Link;
use super::{Bounds, Choice, Code, Kafka, ModelOptions, NewRecord, Producer, Request, RequestKind};
use crate::error::{CommitError, LogError, is_fencing};
use crate::log::{BrokerTime, CommitResult, Writer};
use crate::producer::coordinator::LAST_EPOCH;
use crate::producer::transaction::{WRITTEN_TOPICS, is_fence_complete};
use crate::record::{Message, Topic};

/// How many times a fence tries to abort a hanging transaction of an earlier writer.
const ABORTS_MAX: usize = 5;

/// One value for each of the [`WRITTEN_TOPICS`].
type ByTopic<T> = [T; WRITTEN_TOPICS.len()];

pub(super) struct ModelWriter {
    link: Link,
    options: Arc<ModelOptions>,
    partition: PartitionId,
    has_alarms: bool,
    transactional_id: String,
    producer: Producer,
    /// The next sequence number of each topic.
    sequences: ByTopic<i32>,
    /// The lowest offset that the next record in each topic may get; see [`Writer::end`].
    ends: ByTopic<i64>,
    broken: Option<CommitError>,
    broker_time: Option<BrokerTime>,
    /// Whether a request of this epoch may still reach the coordinator.
    unanswered: AtomicBool,
    /// See [`ModelLog::keeping_epoch`](super::ModelLog::keeping_epoch).
    keeps_epoch: bool,
}

fn index_of(topic: Topic) -> usize {
    WRITTEN_TOPICS.iter().position(|ours| *ours == topic).unwrap_or(0)
}

impl ModelWriter {
    /// Fences every earlier writer, and aborts the records that still hang because a marker was lost.
    pub(super) async fn fence(
        link: Link,
        options: Arc<ModelOptions>,
        partition: PartitionId,
        has_alarms: bool,
        keeps_epoch: bool,
    ) -> Result<Self, LogError> {
        let transactional_id = options.transactional_id(partition);
        let mut writer = Self {
            link,
            options,
            partition,
            has_alarms,
            transactional_id,
            producer: Producer::NONE,
            sequences: ByTopic::default(),
            ends: ByTopic::default(),
            broken: None,
            broker_time: None,
            unanswered: AtomicBool::new(false),
            keeps_epoch,
        };
        writer.producer = writer.init_producer().await?;
        for aborts in 0..ABORTS_MAX {
            let ends = writer.refresh_ends().await?;
            let open = WRITTEN_TOPICS.iter().copied().zip(ends).filter(|(_, bounds)| bounds.stable < bounds.end);
            let open: Vec<_> = open.map(|(topic, _)| topic).collect();
            if is_fence_complete(&open, aborts) {
                return Ok(writer);
            }
            let messages: Vec<_> = open.into_iter().map(Message::to_abort).collect();
            let sent = writer.send(&messages).await;
            let aborted = writer.abort().await.map_err(classify);
            aborted.and(sent).map_err(|error| LogError::unavailable(error.to_string()))?;
        }
        Err(LogError::unavailable(format!("a transaction of partition {partition} stays open")))
    }

    fn timeout_ms(&self) -> i64 {
        i64::try_from(self.options.transaction_timeout.as_millis()).unwrap_or(i64::MAX)
    }

    async fn init_producer(&self) -> Result<Producer, Failure> {
        let timeout_ms = self.timeout_ms();
        self.link.clone().sending(Request::FindCoordinator).look_up(self.options.operation_timeout).await?;
        self.call_coordinator(Request::InitProducerId, self.options.operation_timeout, move |kafka, id| {
            kafka.init_producer_id(id, timeout_ms)
        })
        .await
        .inspect(|_| self.unanswered.store(false, Ordering::Relaxed))
    }

    async fn call_coordinator<T>(
        &self,
        kind: Request,
        within: Duration,
        request: impl Fn(&mut Kafka, &str) -> Result<T, Code> + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let link = self.link.to(&self.transactional_id, 0, RequestKind::Transaction).sending(kind);
        link.retry_transactional(&self.transactional_id, within, &self.unanswered, request).await
    }

    async fn bounds(&self) -> Result<Vec<Bounds>, Failure> {
        self.link
            .clone()
            .sending(Request::ListOffsets)
            .retry_until_deadline(self.options.operation_timeout, |kafka| {
                Topic::written(self.has_alarms)
                    .iter()
                    .map(|topic| kafka.bounds(self.options.topics.of(*topic), self.partition.0))
                    .collect()
            })
            .await
    }

    async fn refresh_ends(&mut self) -> Result<Vec<Bounds>, Failure> {
        let bounds = self.bounds().await?;
        self.ends = std::array::from_fn(|index| bounds.get(index).map_or(0, |bounds| bounds.end));
        Ok(bounds)
    }

    async fn add_partitions(&self, topics: &[Topic]) -> Result<(), Failure> {
        let names: Vec<_> = topics.iter().map(|topic| self.options.topics.of(*topic).to_owned()).collect();
        let producer = self.producer;
        let partition = self.partition.0;
        self.call_coordinator(Request::AddPartitionsToTxn, self.options.transaction_timeout, move |kafka, id| {
            names.iter().try_for_each(|name| kafka.add_partition(id, producer, name, partition))
        })
        .await
    }

    /// The broker may have forgotten the transactional id. If nobody has written since, this writer registers it again.
    async fn begin(&mut self, topics: &[Topic]) -> Result<(), Failure> {
        let added = self.add_partitions(topics).await;
        if added != Err(Failure::Refused(Code::InvalidProducerIdMapping)) || self.has_changelog_moved().await? {
            return added;
        }
        let producer = self.init_producer().await?;
        if self.has_changelog_moved().await? {
            return added;
        }
        self.producer = producer;
        self.sequences = ByTopic::default();
        self.add_partitions(topics).await
    }

    async fn has_changelog_moved(&self) -> Result<bool, Failure> {
        let changelog = index_of(Topic::Changelog);
        let bounds = self.bounds().await?;
        Ok(bounds[changelog].end != self.ends[changelog])
    }

    /// Writes the messages of one topic, given with their indexes in the transaction, at or after offset `expected`. An oversized
    /// batch is split, so that only a message that alone exceeds the limit is rejected. Returns the offset after the last
    /// message.
    async fn produce(
        &mut self,
        topic: Topic,
        batch: &[(usize, &Message<'_>)],
        expected: i64,
    ) -> Result<i64, CommitError> {
        let name = self.options.topics.of(topic);
        let timestamp_ms = self.link.world.now_ms();
        let record = |(_, message): &(usize, &Message<'_>)| NewRecord {
            timestamp_ms,
            key: message.key.map(Bytes::copy_from_slice),
            value: message.value.map(Bytes::copy_from_slice),
            headers: message.headers.to_vec(),
        };
        let records: Vec<_> = batch.iter().map(record).collect();
        let sequence = self.sequences[index_of(topic)];
        let count = i32::try_from(records.len()).unwrap_or(i32::MAX);
        let producer = self.producer;
        let to = name.to_owned();
        let partition = self.partition.0;
        let within = self.options.transaction_timeout / 2;
        // The sequence number makes a late copy harmless.
        let unanswered = AtomicBool::default();
        let response = self
            .link
            .to(name, partition, RequestKind::Produce)
            .sending(Request::Produce)
            .retry_transactional(&self.transactional_id, within, &unanswered, move |kafka, id| {
                kafka.produce(id, producer, &to, partition, (sequence, &records))
            })
            .await;
        match response {
            Ok(first) if first < expected => Err(CommitError::Aborted(format!(
                "topic \"{name}\" appended at offset {first}, but it had reached {expected}"
            ))),
            Ok(first) => {
                let kafka = self.link.kafka.lock();
                let time = BrokerTime { time_ms: kafka.now_ms(), seen_at: std::time::Instant::now() };
                self.broker_time = if kafka.has_append_time(name) { Some(time) } else { None };
                self.sequences[index_of(topic)] = sequence.saturating_add(count);
                Ok(first + i64::from(count))
            }
            Err(Failure::Refused(Code::MessageTooLarge | Code::RecordListTooLarge)) => match batch {
                [] => Err(CommitError::Fatal("an empty batch is too large".to_owned())),
                [(index, message)] => Err(CommitError::TooLarge { index: *index, bytes: message.bytes() }),
                _ => {
                    let (one, other) = batch.split_at(batch.len() / 2);
                    let next = Box::pin(self.produce(topic, one, expected)).await?;
                    Box::pin(self.produce(topic, other, next)).await
                }
            },
            Err(failure) => Err(classify(failure)),
        }
    }

    /// Writes all messages into a transaction that stays open. Returns the offset after the last one in each topic.
    async fn send(&mut self, messages: &[Message<'_>]) -> Result<ByTopic<Option<i64>>, CommitError> {
        let is_written = |topic: &Topic| messages.iter().any(|message| message.topic == *topic);
        let mut topics: Vec<_> = WRITTEN_TOPICS.iter().copied().filter(is_written).collect();
        assert!(self.has_alarms || !topics.contains(&Topic::Alarms), "the writer lacks the alarm topic");
        self.begin(&topics).await.map_err(classify)?;
        // The real writer sends to all topics before it reads a response. Only a late request can tell which batch arrives first.
        if topics.len() > 1 && self.link.kafka.lock().has_late_requests() {
            let first = self.link.world.choose(Choice::Partition, topics.len());
            topics.rotate_left(first);
        }
        let mut next = ByTopic::default();
        let mut first_error = None;
        for topic in topics {
            let batch: Vec<_> = messages.iter().enumerate().filter(|(_, message)| message.topic == topic).collect();
            match self.produce(topic, &batch, self.ends[index_of(topic)]).await {
                Ok(offset) => next[index_of(topic)] = Some(offset),
                Err(error) if first_error.is_none() => first_error = Some(error),
                Err(_) => {}
            }
            fail_point!("mid_produce");
        }
        match first_error {
            Some(error) => Err(error),
            None => Ok(next),
        }
    }

    async fn end_transaction(&self, commit: bool) -> Result<(), Failure> {
        let within = 2 * self.options.transaction_timeout;
        let producer = self.producer;
        self.call_coordinator(Request::EndTxn, within, move |kafka, id| kafka.end_transaction(id, producer, commit))
            .await
    }

    /// Aborts the transaction and bumps the epoch, which also waits until the coordinator has sent the markers.
    async fn abort(&mut self) -> Result<(), Failure> {
        match self.end_transaction(false).await {
            // `InvalidTxnState` means that no partition was added to the transaction, so there is nothing to abort.
            Ok(()) | Err(Failure::Refused(Code::InvalidTxnState)) => {}
            Err(failure) => return Err(failure),
        }
        self.bump_epoch().await
    }

    async fn bump_epoch(&mut self) -> Result<(), Failure> {
        let within = 2 * self.options.transaction_timeout;
        let timeout_ms = self.timeout_ms();
        let before = self.producer;
        let bump = move |kafka: &mut Kafka, id: &str| kafka.bump_epoch(id, timeout_ms, before);
        let after = self.call_coordinator(Request::InitProducerId, within, bump).await?;
        if after.id != before.id && before.epoch < LAST_EPOCH {
            return Err(Code::InvalidProducerIdMapping.into());
        }
        self.producer = after;
        self.sequences = Default::default();
        self.unanswered.store(false, Ordering::Relaxed);
        Ok(())
    }

    async fn attempt(&mut self, messages: &[Message<'_>]) -> Result<CommitResult, CommitError> {
        match self.send(messages).await {
            Ok(next) => {
                fail_point!("before_commit");
                self.end_transaction(true).await.map_err(fatal)?;
                fail_point!("after_commit");
                if self.unanswered.load(Ordering::Relaxed) && !self.keeps_epoch {
                    self.bump_epoch().await.map_err(fatal)?;
                }
                // The commit marker follows the last record.
                self.ends = std::array::from_fn(|index| next[index].map_or(self.ends[index], |next| next + 1));
                Ok(CommitResult { changelog_next: Offset(next[index_of(Topic::Changelog)].unwrap_or(0)) })
            }
            Err(error @ (CommitError::Fenced(_) | CommitError::Fatal(_))) => Err(error),
            Err(error) => {
                self.abort().await.map_err(fatal)?;
                self.refresh_ends().await.map_err(fatal)?;
                Err(error)
            }
        }
    }
}

fn classify(failure: Failure) -> CommitError {
    match failure {
        Failure::Refused(code) if is_fencing(code) => CommitError::Fenced(failure.to_string()),
        failure => CommitError::Aborted(failure.to_string()),
    }
}

/// Classifies a failure after which the outcome of the transaction is unknown.
fn fatal(failure: Failure) -> CommitError {
    match classify(failure) {
        CommitError::Aborted(text) => CommitError::Fatal(text),
        error => error,
    }
}

#[async_trait]
impl Writer for ModelWriter {
    async fn transact(&mut self, messages: &[Message<'_>]) -> Result<CommitResult, CommitError> {
        if let Some(broken) = &self.broken {
            return Err(broken.clone());
        }
        let result = self.attempt(messages).await;
        if let Err(error @ (CommitError::Fenced(_) | CommitError::Fatal(_))) = &result {
            self.broken = Some(error.clone());
        }
        result
    }

    async fn add_urgent_topic(&mut self) -> Result<(), LogError> {
        if !self.has_alarms {
            let bounds = |kafka: &mut Kafka| kafka.bounds(&self.options.topics.alarms, self.partition.0);
            let link = self.link.clone().sending(Request::ListOffsets);
            let bounds = link.retry_until_deadline(self.options.operation_timeout, bounds).await?;
            self.has_alarms = true;
            self.ends[index_of(Topic::Alarms)] = bounds.end;
        }
        Ok(())
    }

    fn end(&self, topic: Topic) -> Offset {
        Offset(self.ends[index_of(topic)])
    }

    fn throttle(&self) -> Duration {
        self.link.world.throttle()
    }

    fn broker_time(&self) -> Option<BrokerTime> {
        self.broker_time
    }

    fn producer_id(&self) -> i64 {
        self.producer.id
    }
}
