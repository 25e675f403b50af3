//! The transactional producer. Messages are encoded directly into batches, without per-message queues or callbacks.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use fail::fail_point;
use hotspare_os::{task, wall_clock_ms};
use hotspare_types::{Offset, PartitionId};
use kafka_protocol::error::ResponseError;

use super::coordinator::{Coordinator, EarlyTransaction};
use super::leaders::{EndOffsets, Leaders};
use crate::error::{CommitError, LogError, RequestError};
use crate::log::{BrokerTime, CommitResult, Writer};
use crate::record::{Message, Producer, Topic, TopicNames};
use crate::wire::batch_builder::{BatchBuilder, BatchCompressor};
use crate::wire::partition_index;
use crate::wire::pool::retry_backoff;

/// The topics that a writer can produce to. A topic index refers to this array. Only some writers have the last.
pub(crate) const WRITTEN_TOPICS: &[Topic] = Topic::written(true);

/// How many of the [`WRITTEN_TOPICS`] an early transaction includes. Dead letters are rare.
const EARLY_TOPICS: usize = 2;

/// The size limit of a record batch, below Kafka's default `max.message.bytes` of 1 MB.
const BATCH_BYTES_MAX: usize = 900_000;
const IN_FLIGHT_MAX: usize = 4;

pub(crate) struct TransactionWriter {
    coordinator: Coordinator,
    leaders: Leaders,
    alarm_topic: String,
    producer: Producer,
    /// The first transaction, if the fence has begun it.
    early: Option<EarlyTransaction>,
    partition: PartitionId,
    compressor: BatchCompressor,
    /// The open batch of each topic.
    batches: [BatchBuilder; WRITTEN_TOPICS.len()],
    /// The next sequence number of each topic. The broker rejects gaps and ignores duplicates.
    sequences: [i32; WRITTEN_TOPICS.len()],
    /// The requests that await a response, oldest first.
    in_flight: VecDeque<Request>,
    /// Whether a produce response was lost. The broker may still append the unacknowledged batch later.
    lost_response: bool,
    /// The lowest offset that the next record in each topic may get; see [`Writer::end`].
    ends: [i64; WRITTEN_TOPICS.len()],
    /// The index of a topic that rejected a batch as too large, and its reduced message limit for each batch.
    batch_limit: Option<(usize, usize)>,
}

struct InFlightBatch {
    topic: usize,
    /// The encoded batch, kept for a retry after a leader change.
    batch: Bytes,
    /// The index of the batch's first message in the transaction.
    first: usize,
    count: usize,
}

/// The batches of one produce request.
type Request = Vec<InFlightBatch>;

struct SendState {
    begin: Instant,
    /// The index of the first message in each open batch.
    first: [usize; WRITTEN_TOPICS.len()],
    /// By topic, the offset after the last acknowledged batch.
    next: [Option<i64>; WRITTEN_TOPICS.len()],
}

enum SendError {
    /// A batch of several messages was too large. Holds the topic index and the message limit for the retry.
    BatchTooLarge(usize, usize),
    Error(CommitError),
}

impl From<CommitError> for SendError {
    fn from(error: CommitError) -> Self {
        SendError::Error(error)
    }
}

impl From<RequestError> for SendError {
    fn from(error: RequestError) -> Self {
        SendError::Error(error.into())
    }
}

fn topic_index(topic: Topic) -> usize {
    WRITTEN_TOPICS.iter().position(|ours| *ours == topic).unwrap_or(0)
}

/// Whether a writer may begin after this many aborts, although these topics have an open transaction.
///
/// Other applications may share the output and dead-letter topics. What stays open there after an abort is theirs, which the replica
/// confirms when it reads the topics back.
pub(crate) fn is_fence_complete(open: &[Topic], aborts: usize) -> bool {
    open.is_empty() || (aborts > 0 && !open.contains(&Topic::Changelog))
}

impl TransactionWriter {
    /// Fences every earlier writer of the partition. The writer needs [`Self::refresh_ends`] before its first transaction.
    pub(crate) async fn fence(
        coordinator: Coordinator,
        (topics, has_alarms): (&TopicNames, bool),
        partition: PartitionId,
        compressor: BatchCompressor,
        within: Duration,
    ) -> Result<Self, RequestError> {
        Ok(Self {
            producer: coordinator.fence(None, within).await?,
            leaders: Leaders::new(coordinator.clone(), &topics.written(has_alarms), partition_index(partition)),
            alarm_topic: topics.alarms.clone(),
            coordinator,
            early: None,
            partition,
            compressor,
            batches: std::array::from_fn(|_| BatchBuilder::new()),
            sequences: [0; WRITTEN_TOPICS.len()],
            in_flight: VecDeque::new(),
            lost_response: false,
            ends: [0; WRITTEN_TOPICS.len()],
            batch_limit: None,
        })
    }

    /// Begins the first transaction in the background, before its messages are known.
    pub(crate) fn begin_early(&mut self) {
        let topics = self.leaders.topics[..EARLY_TOPICS].to_vec();
        self.early = Some(self.coordinator.begin_early(self.producer, topics, self.leaders.partition));
    }

    /// Looks up the end offsets, which only this writer can advance.
    pub(crate) async fn refresh_ends(&mut self) -> Result<Vec<EndOffsets>, RequestError> {
        let ends = self.leaders.ends().await?;
        self.ends = std::array::from_fn(|topic| ends.get(topic).map_or(0, |end| end.high_watermark));
        Ok(ends)
    }

    /// Aborts a fenced writer's hanging transaction in these topics and returns the new end offsets. It aborts a dummy
    /// record in each topic, because an abort marker covers all open records of the producer id.
    pub(crate) async fn abort_leftovers(&mut self, topics: &[Topic]) -> Result<Vec<EndOffsets>, CommitError> {
        let messages: Vec<_> = topics.iter().map(|topic| Message::to_abort(*topic)).collect();
        let sent = self.send_all(&messages).await;
        let ends = self.abort().await?;
        match sent {
            Err(SendError::Error(error)) => Err(error),
            Ok(_) | Err(SendError::BatchTooLarge(..)) => Ok(ends),
        }
    }

    /// Aborts the open transaction and bumps the epoch. Returns the end offsets after the abort.
    ///
    /// `EndTxn` comes first: with `transaction.version` below 2, a producer that bumps its epoch during a transaction
    /// fences itself.
    async fn abort(&mut self) -> Result<Vec<EndOffsets>, CommitError> {
        self.await_responses().await;
        self.end_aborted().await?;
        if self.lost_response {
            self.ends = [0; WRITTEN_TOPICS.len()];
            // Brokers before 3.6 accept a delayed batch, which the next commit would publish. Write and abort a dummy
            // record in each topic, so that every leader learns the new epoch and rejects such a batch.
            let topics = WRITTEN_TOPICS.iter().take(self.leaders.topics.len());
            match self.send_all(&topics.copied().map(Message::to_abort).collect::<Vec<_>>()).await {
                Ok(_) => self.end_aborted().await?,
                Err(SendError::Error(error)) => return Err(error),
                Err(SendError::BatchTooLarge(..)) => {
                    return Err(CommitError::Aborted("refused for its size".to_owned()));
                }
            }
            self.lost_response = false;
        }
        Ok(self.refresh_ends().await?)
    }

    /// Waits for the responses to all produce requests in flight.
    async fn await_responses(&mut self) {
        while let Some(request) = self.in_flight.pop_front() {
            let topics: Vec<_> = request.iter().map(|sent| sent.topic).collect();
            self.lost_response |= self.leaders.await_produce(&topics).await.is_err();
        }
        self.leaders.forget();
    }

    /// Aborts the transaction and bumps the epoch, which also waits until the coordinator has sent the markers.
    async fn end_aborted(&mut self) -> Result<(), CommitError> {
        let abort = || async {
            match self.coordinator.end(self.producer, false).await {
                // The coordinator never saw the transaction.
                Err(RequestError::Refused { error: ResponseError::InvalidTxnState, .. }) => Ok(()),
                ended => ended,
            }
        };
        self.retry_until_resolved("abort", abort).await?;
        self.bump_epoch().await
    }

    /// Makes the coordinator refuse all earlier requests. Call it only right after a response to `EndTxn`, which shows that this writer
    /// is the newest: a deposed writer gets no epoch, but its request would abort its successor's open transaction.
    async fn bump_epoch(&mut self) -> Result<(), CommitError> {
        let producer = self.producer;
        let timeout = self.coordinator.transaction_timeout;
        self.producer =
            self.retry_until_resolved("new epoch", || self.coordinator.fence(Some(producer), timeout)).await?;
        self.sequences = [0; WRITTEN_TOPICS.len()];
        Ok(())
    }

    /// Retries until the coordinator responds, because only a response settles the outcome. After twice the transaction
    /// timeout, the coordinator has ended the transaction itself, and the log shows the outcome.
    async fn retry_until_resolved<T, F: Future<Output = Result<T, RequestError>>>(
        &self,
        what: &'static str,
        request: impl Fn() -> F,
    ) -> Result<T, CommitError> {
        let begin = Instant::now();
        let mut has_logged = false;
        loop {
            let error = match request().await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if let RequestError::Refused { error: refused, .. } = &error
                && !refused.is_retriable()
            {
                return Err(match error.into() {
                    CommitError::Aborted(error) => CommitError::Fatal(error),
                    fenced => fenced,
                });
            }
            if begin.elapsed() > 2 * self.coordinator.transaction_timeout {
                return Err(CommitError::Fatal(format!("no response to the {what} request: {error}")));
            }
            if !has_logged {
                has_logged = true;
                tracing::warn!(partition = %self.partition, %error, "no response to the {what} request, retrying");
            }
            task::sleep(retry_backoff(begin)).await;
        }
    }

    /// Begins a transaction. An expired transactional id (`transactional.id.expiration.ms`) causes the same error as
    /// fencing. If no other writer has written since, this writer registers the id again.
    async fn begin(&mut self, topics: &[usize]) -> Result<(), CommitError> {
        if let Some(early) = self.early.take() {
            let is_open = early.claim().await;
            if is_open && topics.iter().all(|topic| *topic < EARLY_TOPICS) {
                return Ok(());
            }
            if !is_open && self.coordinator.has_unanswered() {
                self.end_aborted().await?;
            }
        }
        let error = match self.add_partitions(topics).await {
            Err(error @ RequestError::Refused { error: ResponseError::InvalidProducerIdMapping, .. }) => error,
            begun => return Ok(begun?),
        };
        // Check for other writers before the fence, to avoid disturbing a successor, and again after it, to close the race.
        if self.has_changelog_moved().await? {
            return Err(error.into());
        }
        let producer = self.coordinator.fence(None, self.coordinator.transaction_timeout).await?;
        if self.has_changelog_moved().await? {
            return Err(error.into());
        }
        tracing::info!(partition = %self.partition, "the transactional id had expired and was registered again");
        self.producer = producer;
        self.sequences = [0; WRITTEN_TOPICS.len()];
        Ok(self.add_partitions(topics).await?)
    }

    async fn has_changelog_moved(&mut self) -> Result<bool, RequestError> {
        let expected = self.ends[topic_index(Topic::Changelog)];
        let ends = self.leaders.ends().await?;
        Ok(ends.first().is_none_or(|end| end.high_watermark != expected))
    }

    async fn add_partitions(&self, topics: &[usize]) -> Result<(), RequestError> {
        let names: Vec<_> = topics.iter().map(|topic| self.leaders.topics[*topic].as_str()).collect();
        self.coordinator.begin(self.producer, &names, self.leaders.partition).await
    }

    /// Writes all messages into a transaction that stays open; returns the offset after the last one in each topic.
    async fn send_all(&mut self, messages: &[Message<'_>]) -> Result<[Option<i64>; WRITTEN_TOPICS.len()], SendError> {
        let _turn = self.leaders.reset().await;
        let is_written = |topic: &usize| messages.iter().any(|message| topic_index(message.topic) == *topic);
        let topics: Vec<_> = (0..WRITTEN_TOPICS.len()).filter(is_written).collect();
        self.begin(&topics).await?;
        self.batches.iter_mut().for_each(BatchBuilder::clear);
        let mut sending =
            SendState { begin: Instant::now(), first: [0; WRITTEN_TOPICS.len()], next: [None; WRITTEN_TOPICS.len()] };
        for (index, message) in messages.iter().enumerate() {
            let topic = topic_index(message.topic);
            let max = match self.batch_limit {
                Some((limited, max)) if limited == topic => max,
                _ => usize::MAX,
            };
            let batch = &self.batches[topic];
            if batch.len() >= max || batch.bytes() + message.bytes() > BATCH_BYTES_MAX {
                self.send(&mut sending, [topic]).await?;
                while self.in_flight.len() > IN_FLIGHT_MAX {
                    self.await_response(&mut sending, messages).await?;
                }
            }
            let batch = &mut self.batches[topic];
            if batch.len() == 0 {
                sending.first[topic] = index;
            }
            batch.push(message);
        }
        self.send(&mut sending, 0..WRITTEN_TOPICS.len()).await?;
        fail_point!("mid_produce");
        while !self.in_flight.is_empty() {
            self.await_response(&mut sending, messages).await?;
        }
        Ok(sending.next)
    }

    /// Sends the non-empty batches of these topics.
    async fn send(
        &mut self,
        sending: &mut SendState,
        topics: impl IntoIterator<Item = usize>,
    ) -> Result<(), SendError> {
        let mut sent = Vec::new();
        for topic in topics {
            let batch = &mut self.batches[topic];
            let count = batch.len();
            if count == 0 {
                continue;
            }
            let sequence = self.sequences[topic];
            // Sequence numbers wrap around to 0.
            let next = (i64::from(sequence) + i64::try_from(count).unwrap_or(0)) % (i64::from(i32::MAX) + 1);
            self.sequences[topic] = i32::try_from(next).unwrap_or(0);
            let batch = batch.finish(self.producer, sequence, wall_clock_ms(), &mut self.compressor);
            sent.push(InFlightBatch { topic, batch, first: sending.first[topic], count });
        }
        match self.transmit(&mut sent).await {
            Ok(()) => Ok(()),
            Err(error) => {
                // Part of the request may have been sent.
                self.lost_response = true;
                self.in_flight.push_back(sent);
                self.resend(sending, error).await
            }
        }
    }

    /// Sends batches of different topics and moves them from `sent` to the in-flight queue.
    async fn transmit(&mut self, sent: &mut Vec<InFlightBatch>) -> Result<(), RequestError> {
        if sent.is_empty() {
            return Ok(());
        }
        let requests = self.leaders.send(sent.iter().map(|sent| (sent.topic, sent.batch.clone())).collect()).await?;
        for together in requests {
            let request = sent.extract_if(.., |sent| together.contains(&sent.topic)).collect();
            self.in_flight.push_back(request);
        }
        Ok(())
    }

    /// Resends all in-flight batches to the current leaders, oldest first. Brokers deduplicate them by sequence number.
    ///
    /// Gives up after half of the transaction timeout, because the coordinator fences this writer when the timeout
    /// expires. Batches that only wait for replication get the whole timeout, because an abort marker would wait as long.
    async fn resend(&mut self, sending: &SendState, mut error: RequestError) -> Result<(), SendError> {
        let mut lost = Vec::new();
        let timeout = self.coordinator.transaction_timeout;
        let patience =
            if error.response_code() == Some(ResponseError::RequestTimedOut) { timeout } else { timeout / 2 };
        while error.is_retriable() && sending.begin.elapsed() < patience {
            tracing::debug!(partition = %self.partition, %error, "sending again");
            lost.extend(self.in_flight.drain(..).flatten());
            // The original requests may still reach the broker.
            self.lost_response = true;
            self.leaders.forget();
            task::sleep(retry_backoff(sending.begin)).await;
            let sent = async {
                for sent in &lost {
                    self.leaders.send(vec![(sent.topic, sent.batch.clone())]).await?;
                }
                Ok(())
            };
            match sent.await {
                Ok(()) => {
                    self.in_flight.extend(lost.into_iter().map(|sent| vec![sent]));
                    return Ok(());
                }
                Err(again) => error = again,
            }
        }
        Err(error.into())
    }

    /// Waits for the response to the oldest request in flight.
    async fn await_response(&mut self, sending: &mut SendState, messages: &[Message<'_>]) -> Result<(), SendError> {
        let Some(request) = self.in_flight.pop_front() else { return Ok(()) };
        let topics: Vec<_> = request.iter().map(|sent| sent.topic).collect();
        let results = match self.leaders.await_produce(&topics).await {
            Ok(results) => results,
            Err(error) => {
                self.in_flight.push_front(request);
                return self.resend(sending, error).await;
            }
        };
        let mut refused = None;
        for (sent, result) in request.into_iter().zip(results) {
            let InFlightBatch { topic, first, count, .. } = sent;
            let expected = sending.next[topic].unwrap_or(self.ends[topic]);
            match result {
                Ok(base) if base < expected => {
                    let name = &self.leaders.topics[topic];
                    let error = format!("topic \"{name}\" appended at offset {base}, but it had reached {expected}");
                    return Err(CommitError::Aborted(error).into());
                }
                Ok(base) => sending.next[topic] = Some(base + i64::try_from(count).unwrap_or(0)),
                Err(error) if error.is_size_limit() => {
                    return Err(if count > 1 {
                        SendError::BatchTooLarge(topic, count / 2)
                    } else {
                        CommitError::TooLarge { index: first, bytes: messages[first].bytes() }.into()
                    });
                }
                Err(error) if !error.is_retriable() => return Err(error.into()),
                Err(error) => {
                    let (batches, _) = refused.get_or_insert_with(|| (Vec::new(), error));
                    batches.push(sent);
                }
            }
        }
        let Some((batches, error)) = refused else { return Ok(()) };
        self.in_flight.push_front(batches);
        self.resend(sending, error).await
    }

    /// Whether no last stable offset is below the end that this writer expects. False if the lookup fails.
    async fn are_commits_stable(&mut self) -> bool {
        let Ok(ends) = self.leaders.ends().await else { return false };
        ends.iter().zip(self.ends).all(|(end, expected)| end.stable >= expected)
    }

    async fn write(&mut self, messages: &[Message<'_>]) -> Result<CommitResult, SendError> {
        let next = self.send_all(messages).await?;
        fail_point!("before_commit");
        self.retry_until_resolved("commit", || self.coordinator.end(self.producer, true)).await?;
        if self.coordinator.has_unanswered() {
            self.bump_epoch().await?;
        }
        // The commit marker follows the last record.
        self.ends = std::array::from_fn(|topic| next[topic].map_or(self.ends[topic], |next| next + 1));
        fail_point!("after_commit");
        Ok(CommitResult { changelog_next: Offset(next[topic_index(Topic::Changelog)].unwrap_or(0)) })
    }
}

#[async_trait]
impl Writer for TransactionWriter {
    async fn transact(&mut self, messages: &[Message<'_>]) -> Result<CommitResult, CommitError> {
        loop {
            let (error, may_retry) = match self.write(messages).await {
                Ok(committed) => {
                    if let Some((_, max)) = &mut self.batch_limit {
                        *max = max.saturating_mul(2);
                    }
                    return Ok(committed);
                }
                Err(SendError::BatchTooLarge(topic, max)) => {
                    self.batch_limit = Some((topic, max));
                    // Retry with smaller batches only if the last stable offsets show, before and after the abort, that no
                    // earlier commit has lost its marker. Otherwise the caller must first check the log.
                    self.await_responses().await;
                    let may_retry = self.are_commits_stable().await;
                    (CommitError::Aborted("a batch is too large".to_owned()), may_retry)
                }
                Err(SendError::Error(error @ (CommitError::Fenced(_) | CommitError::Fatal(_)))) => return Err(error),
                Err(SendError::Error(error)) => (error, false),
            };
            // Abort at once: readers cannot pass an open transaction.
            match self.abort().await {
                Ok(ends) if may_retry && ends.iter().all(|end| end.stable >= end.high_watermark) => {}
                Ok(_) => return Err(error),
                Err(fenced @ CommitError::Fenced(_)) => return Err(fenced),
                Err(abort) => return Err(CommitError::Fatal(format!("{error}; the abort failed: {abort}"))),
            }
        }
    }

    async fn add_urgent_topic(&mut self) -> Result<(), LogError> {
        if self.leaders.topics.len() < WRITTEN_TOPICS.len() {
            self.ends[topic_index(Topic::Alarms)] = self.leaders.add_topic(&self.alarm_topic).await?;
        }
        Ok(())
    }

    fn end(&self, topic: Topic) -> Offset {
        Offset(self.ends[topic_index(topic)])
    }

    fn throttle(&self) -> Duration {
        self.leaders.throttle
    }

    fn broker_time(&self) -> Option<BrokerTime> {
        self.leaders.broker_time
    }

    fn producer_id(&self) -> i64 {
        self.producer.id
    }
}
