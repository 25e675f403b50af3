//! Implements [`Reader`] for the in-memory Kafka.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_os::task::{block_on, sleep};
use hotspare_types::{Offset, PartitionId};
use uuid::Uuid;

use super::failure::Failure;
use super::link::Link;
use super::{Access, Bounds, Choice, Code, Entry, Isolation, Kafka, Request, RequestKind};
use crate::consumer::leader_epochs::LeaderEpochs;
use crate::error::LogError;
use crate::log::{Event, FetchStatus, Linger, ObservedEnd, Reader, Sink};
use crate::record::{Headers, Producer, Record};

/// The model has no long poll. It fetches again after this time at the latest.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(20);
/// The real consumer fetches in the background, so a fetch that waits longer in a broker's queue continues with the next poll.
const BLOCKING_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
struct Position {
    next: i64,
    /// The id of the topic to which the offset `next` refers; `None` until it is known.
    topic_id: Option<Uuid>,
    epochs: LeaderEpochs,
    /// The last fetched leader epoch to send with the first fetch. The real consumer sends that fetch as soon as the partition is
    /// assigned.
    first_epoch: Option<i32>,
    has_fetched: bool,
    /// When the fetch that waits in a broker's queue was sent, and when it will be served.
    queued: Option<(Instant, Instant)>,
    /// The offset of the last [`Event::End`], which is reported only once.
    reported_end: Option<i64>,
    /// The offset of the last [`Event::Undecided`].
    reported_undecided: Option<i64>,
    /// The last reported error. After an offset out of range, fetching stops until the next assignment.
    reported_error: Option<Code>,
    status: Option<FetchStatus>,
}

enum Response {
    Records {
        found: Vec<Entry>,
        next: i64,
        bounds: Bounds,
        /// Offset and leader epoch of everything up to `next`, including markers and aborted records.
        epochs: Vec<(i64, i32)>,
    },
    /// The broker's log has diverged from what was read. Holds the last common leader epoch and its end offset.
    Diverged(i32, i64),
}

impl Position {
    /// Sends a fetch unless one is queued. Returns when it was sent, if the broker serves it now.
    async fn await_turn(&mut self, link: &Link) -> Option<Instant> {
        let now = Instant::now();
        let (sent_at, served_at) = match self.queued.take() {
            Some(times) => times,
            None => (now, now + link.enqueue()?),
        };
        let wait = served_at.saturating_duration_since(now);
        sleep(wait.min(BLOCKING_MAX)).await;
        if wait > BLOCKING_MAX {
            self.queued = Some((sent_at, served_at));
            return None;
        }
        Some(sent_at)
    }

    /// Records the leader epochs of a fetch response. If the log has diverged from what was read, returns the first offset that
    /// differs.
    fn check_epochs(&mut self, response: &Response) -> Option<i64> {
        self.has_fetched = true;
        match response {
            Response::Records { epochs, .. } => {
                epochs.iter().find(|(offset, epoch)| !self.epochs.push(*offset, *epoch)).map(|(offset, _)| *offset)
            }
            Response::Diverged(epoch, end) => {
                let offset = self.epochs.divergence(*epoch, *end);
                if offset < self.next {
                    return Some(offset);
                }
                self.epochs = LeaderEpochs::default();
                None
            }
        }
    }
}

fn fetch(
    kafka: &Kafka,
    topic: &str,
    partition: PartitionId,
    position: &Position,
    max: usize,
) -> Result<Response, Code> {
    kafka.check_access(topic, Access::Fetch)?;
    let log = kafka.partition(topic, partition.0)?;
    let from = position.next;
    let last_epoch = if position.has_fetched { position.epochs.before(from) } else { position.first_epoch };
    if let Some(last_epoch) = last_epoch
        && from >= log.start
    {
        let (common, end) = log.epoch_end(last_epoch);
        if common < last_epoch || end < from {
            return Ok(Response::Diverged(common, end));
        }
    }
    let (found, next) = log.fetch(from, Isolation::Committed, max)?;
    let fetched = log.entries_from(from).take_while(|entry| entry.offset < next);
    let epochs = fetched.map(|entry| (entry.offset, entry.leader_epoch)).collect();
    let bounds = kafka.bounds(topic, partition.0)?;
    Ok(Response::Records { found: found.into_iter().cloned().collect(), next, bounds, epochs })
}

pub(super) struct ModelReader {
    pub(super) link: Link,
    pub(super) topic: String,
    pub(super) operation_timeout: Duration,
    pub(super) topic_id: Option<Uuid>,
    reported_recreation: bool,
    positions: BTreeMap<PartitionId, Position>,
    linger: Duration,
    /// When a response last delivered records up to the end.
    drained_at: Option<Instant>,
}

impl ModelReader {
    pub(super) fn new(link: Link, topic: String, operation_timeout: Duration) -> Self {
        Self {
            link,
            topic,
            operation_timeout,
            topic_id: None,
            reported_recreation: false,
            positions: BTreeMap::new(),
            linger: Duration::ZERO,
            drained_at: None,
        }
    }

    async fn receive(&mut self, timeout: Duration, sink: &mut (impl FnMut(Event<'_>) + ?Sized)) {
        let pause = self.drained_at.map_or(Duration::ZERO, |at| self.linger.saturating_sub(at.elapsed()));
        if !pause.is_zero() {
            return sleep(self.link.world.wait(timeout.min(pause))).await;
        }
        let begin_ms = self.link.world.now_ms();
        if self.deliver(sink).await || timeout.is_zero() {
            return;
        }
        // The real consumer fetches in the background, so a slow broker must not block the caller for a second fetch.
        let waited = Duration::from_millis(self.link.world.now_ms().abs_diff(begin_ms));
        if waited <= timeout.max(POLL_INTERVAL_MAX) {
            sleep(self.link.world.wait(timeout.min(POLL_INTERVAL_MAX))).await;
            self.deliver(sink).await;
        }
    }

    /// Passes the available events to the sink. Returns false if there were none.
    async fn deliver(&mut self, sink: &mut (impl FnMut(Event<'_>) + ?Sized)) -> bool {
        let partitions: Vec<_> = self.positions.keys().copied().collect();
        let first = self.link.world.choose(Choice::Partition, partitions.len());
        let max = self.link.response_size();
        let mut left = max;
        for partition in partitions.iter().cycle().skip(first).take(partitions.len()) {
            if left > 0 {
                left -= self.deliver_partition(*partition, left, sink).await;
            }
        }
        left < max
    }

    async fn deliver_partition(
        &mut self,
        partition: PartitionId,
        max: usize,
        sink: &mut (impl FnMut(Event<'_>) + ?Sized),
    ) -> usize {
        let Some(position) = self.positions.get_mut(&partition) else { return 0 };
        if matches!(position.reported_error, Some(Code::OffsetOutOfRange | Code::UnknownTopicId)) {
            return 0;
        }
        let link = self.link.to(&self.topic, partition.0, RequestKind::Fetch);
        let Some(sent_at) = position.await_turn(&link).await else { return 0 };
        let mut is_append_time = false;
        let response = link
            .complete(
                |kafka| {
                    is_append_time = kafka.has_append_time(&self.topic);
                    let (id, _) = kafka.describe(&self.topic).ok_or(Code::UnknownTopicOrPartition)?;
                    let reader_topic_id = *self.topic_id.get_or_insert(id);
                    let expected_id = *position.topic_id.get_or_insert(reader_topic_id);
                    if expected_id != id {
                        return Err(Code::UnknownTopicId);
                    }
                    fetch(kafka, &self.topic, partition, position, max)
                },
                None,
            )
            .await;
        let (found, next, Bounds { stable, end, .. }) = match response {
            Ok(response) => {
                if let Some(offset) = position.check_epochs(&response) {
                    position.reported_error = Some(Code::OffsetOutOfRange);
                    sink(Event::Error(partition, LogError::Truncated { offset }));
                    return 1;
                }
                let Response::Records { found, next, bounds, .. } = response else { return 0 };
                (found, next, bounds)
            }
            Err(Failure::Refused(Code::NotLeaderOrFollower)) => return 0,
            Err(Failure::Refused(code)) if position.reported_error != Some(code) => {
                position.reported_error = Some(code);
                position.has_fetched = true;
                let error = match code {
                    Code::OffsetOutOfRange => LogError::OffsetOutOfRange { offset: position.next },
                    Code::UnknownTopicId => {
                        self.reported_recreation = true;
                        LogError::TopicRecreated { topic: self.topic.clone() }
                    }
                    code => Failure::Refused(code).into(),
                };
                sink(Event::Error(partition, error));
                return 1;
            }
            Err(_) => return 0,
        };
        position.next = next;
        position.reported_error = None;
        let observed = Some(ObservedEnd { sent_at, end: Offset(end) });
        position.status = Some(FetchStatus { next_due_at: Instant::now() + self.linger, observed });
        let mut events = found.len();
        self.drained_at = if events > 0 && next == stable { Some(Instant::now()) } else { None };
        for record in found.iter().filter_map(|entry| record(entry, is_append_time)) {
            sink(Event::Record(partition, record));
        }
        if next == stable && events < max && position.reported_end != Some(stable) {
            position.reported_end = Some(stable);
            events += 1;
            sink(Event::End(partition, Offset(stable)));
        }
        if end > stable
            && position.reported_end == Some(stable)
            && events < max
            && position.reported_undecided != Some(stable)
        {
            position.reported_undecided = Some(stable);
            events += 1;
            sink(Event::Undecided(partition, Offset(stable)));
        }
        events
    }
}

fn record(entry: &Entry, is_append_time: bool) -> Option<Record<'_>> {
    let data = entry.data()?;
    Some(Record {
        offset: Offset(entry.offset),
        timestamp_ms: data.timestamp_ms,
        is_append_time,
        key: data.key.as_deref(),
        value: data.value.as_deref(),
        later_key: None,
        producer: Producer::default(),
        headers: Headers::Decoded(&data.headers),
    })
}

#[async_trait]
impl Reader for ModelReader {
    fn assign(&mut self, partition: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.unassign(partition)?;
        self.resume(partition, offset, None)
    }

    fn resume(&mut self, partition: PartitionId, next: Offset, leader_epoch: Option<i32>) -> Result<(), LogError> {
        if let Some(ahead) = self.positions.get_mut(&partition)
            && !ahead.has_fetched
            && ahead.next <= next.0
        {
            ahead.epochs.resume(next.0, leader_epoch);
            return Ok(());
        }
        if std::mem::take(&mut self.reported_recreation) {
            self.topic_id = None;
        }
        let mut position =
            Position { next: next.0, topic_id: self.topic_id, first_epoch: leader_epoch, ..Position::default() };
        position.epochs.resume(next.0, leader_epoch);
        self.positions.insert(partition, position);
        Ok(())
    }

    fn leader_epoch(&self, partition: PartitionId, next: Offset) -> Option<i32> {
        self.positions.get(&partition)?.epochs.before(next.0)
    }

    fn unassign(&mut self, partition: PartitionId) -> Result<(), LogError> {
        self.positions.remove(&partition);
        Ok(())
    }

    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>)) {
        block_on(self.receive(timeout, sink));
    }

    async fn recv(&mut self, timeout: Duration, _pause: &AtomicBool, sink: &mut Sink<'_>) {
        self.receive(timeout, sink).await;
    }

    fn set_linger(&mut self, linger: Linger) {
        self.linger = linger.pause(self.positions.len());
    }

    fn fetch_status(&self, partition: PartitionId) -> Option<FetchStatus> {
        self.positions.get(&partition)?.status
    }

    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        block_on(bounds(&self.link, &self.topic, partition, self.operation_timeout))
    }

    fn note_progress(&mut self, _partition: PartitionId, _next: Offset) {}

    fn topic_id(&self) -> String {
        self.topic_id.map(|id| id.to_string()).unwrap_or_default()
    }
}

/// The log start offset and the last stable offset.
pub(super) async fn bounds(
    link: &Link,
    topic: &str,
    partition: PartitionId,
    within: Duration,
) -> Result<(Offset, Offset), LogError> {
    let link = link.to(topic, partition.0, RequestKind::Control).sending(Request::ListOffsets);
    let bounds = link.retry_until_deadline(within, |kafka| kafka.bounds(topic, partition.0)).await?;
    Ok((Offset(bounds.start), Offset(bounds.stable)))
}
