//! Decodes what the session has fetched. Records borrow from the fetch response, and the next fetch is in flight while the caller
//! processes them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_os::sync::Mutex;
use hotspare_os::task;
use hotspare_types::{Offset, PartitionId};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use uuid::Uuid;

use super::leader_epochs::LeaderEpochs;
use super::request::Records;
use super::session::{Input, Session};
use super::subscription::{AssignmentId, Delivery, Fetched, Inbox, LEADER_ONLY, Subscription};
use crate::error::LogError;
use crate::log::{Event, FetchStatus, Linger, OffsetSpec, Reader, Sink};
use crate::wire::groups::{GroupOffset, GroupOffsets};
use crate::wire::offsets::bounds;
use crate::wire::partition_index;

/// The maximum number of events in one poll.
const EVENTS_MAX: usize = 1024;

/// The input offsets to commit for lag monitoring, by topic and partition.
pub(crate) type ConsumedOffsets = Arc<Mutex<GroupOffsets>>;

/// The memory limits of one reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReaderLimits {
    /// Fetching pauses while this many bytes wait for the reader.
    pub(crate) queued_bytes: usize,
    /// The size limit of one partition in a response.
    pub(crate) partition_bytes: i32,
}

#[derive(Default)]
struct Position {
    assignment: AssignmentId,
    /// The offset after the last fetched batch.
    next: i64,
    epochs: LeaderEpochs,
    /// Whether a poll has seen a result of this assignment.
    was_polled: bool,
    /// The offset of the last [`Event::End`], which is reported only once.
    reported_end: Option<i64>,
    /// The offset of the last [`Event::Undecided`].
    reported_undecided: Option<i64>,
    /// Shared with the subscription.
    status: Arc<Mutex<Option<FetchStatus>>>,
}

pub(crate) struct SessionReader {
    session: Arc<Session>,
    inbox: Arc<Inbox>,
    deliveries: UnboundedReceiver<Delivery>,
    progress: ConsumedOffsets,
    positions: BTreeMap<PartitionId, Position>,
    /// The records that a poll has begun to pass on.
    current: Option<(PartitionId, AssignmentId, Records)>,
    /// The id of the topic being read. Nil until it is known, or if the broker has no topic ids.
    topic_id: Uuid,
    /// The id of the recreated topic, once the recreation has been reported.
    next_topic_id: Option<Uuid>,
}

impl SessionReader {
    /// With a nil `topic_id`, the reader reads the topic that it finds at its first fetch.
    pub(crate) fn new(
        session: Arc<Session>,
        topic: &str,
        limits: ReaderLimits,
        topic_id: Uuid,
        progress: ConsumedOffsets,
    ) -> Self {
        let (sender, deliveries) = unbounded_channel();
        let inbox = Arc::new(Inbox {
            topic: topic.into(),
            deliveries: sender,
            queued_bytes: [
                (Arc::default(), limits.queued_bytes),
                (Arc::clone(&session.queued_bytes), session.options.queued_bytes_max),
            ],
            partition_bytes_max: limits.partition_bytes,
            linger: Mutex::default(),
            leaders_only_until: Mutex::default(),
        });
        Self {
            session,
            inbox,
            deliveries,
            progress,
            positions: BTreeMap::new(),
            current: None,
            topic_id,
            next_topic_id: None,
        }
    }

    /// Makes the session fetch a partition from its position, and ignores all that it has fetched before.
    fn subscribe(&mut self, partition: PartitionId, after: Duration) {
        let assignment = self.unsubscribe(partition);
        let Some(position) = self.positions.get(&partition) else { return };
        let inbox = Arc::clone(&self.inbox);
        let from = (position.next, position.epochs.before(position.next));
        let mut subscription = Subscription::new(assignment, inbox, self.topic_id, partition_index(partition), from);
        subscription.status = Arc::clone(&position.status);
        if !after.is_zero() {
            subscription.paused = Some((Instant::now() + after, None));
        }
        self.session.send(Input::Assign(assignment, Box::new(subscription)));
    }

    /// Stops fetching a partition. Returns the new assignment id of its position, which no fetch has.
    fn unsubscribe(&mut self, partition: PartitionId) -> AssignmentId {
        let assignment = self.session.new_assignment();
        if let Some(position) = self.positions.get_mut(&partition) {
            self.session.send(Input::Unassign(std::mem::replace(&mut position.assignment, assignment)));
        }
        assignment
    }

    /// Checks a delivery against the position. Records become `current`, and an error is returned.
    fn accept(&mut self, delivery: Delivery) -> Option<Event<'static>> {
        let Delivery { assignment, partition, topic_id, result } = delivery;
        if let Fetched::Records(records) = &result
            && self.inbox.release(records.batches.bytes())
        {
            self.session.send(Input::Wake);
        }
        let partition = PartitionId(partition.unsigned_abs());
        let position = self.positions.get_mut(&partition)?;
        if position.assignment != assignment {
            return None;
        }
        position.was_polled = true;
        let truncated_at = match result {
            Fetched::Records(records) => {
                if self.topic_id.is_nil() {
                    self.topic_id = topic_id;
                }
                let replaced = records.batches.leader_epochs().find(|(at, epoch)| !position.epochs.push(*at, *epoch));
                let Some((offset, _)) = replaced else {
                    position.next = records.batches.end();
                    self.current = Some((partition, assignment, records));
                    return None;
                };
                offset
            }
            Fetched::Diverged(epoch, end) => {
                let offset = position.epochs.divergence(epoch, end);
                if offset >= position.next {
                    position.epochs = LeaderEpochs::default();
                    self.subscribe(partition, Duration::ZERO);
                    return None;
                }
                offset
            }
            Fetched::Error(error) => {
                if matches!(error, LogError::TopicRecreated { .. }) {
                    self.next_topic_id = Some(topic_id);
                }
                return Some(Event::Error(partition, error));
            }
        };
        self.unsubscribe(partition);
        Some(Event::Error(partition, LogError::Truncated { offset: truncated_at }))
    }

    async fn receive(&mut self, timeout: Duration, pause: &AtomicBool, sink: &mut (impl FnMut(Event<'_>) + ?Sized)) {
        let until = Instant::now() + timeout;
        let mut events = 0;
        loop {
            events += self.deliver(EVENTS_MAX - events, pause, sink);
            if events >= EVENTS_MAX || pause.load(Ordering::Relaxed) {
                return;
            }
            let wait = if events == 0 { until.saturating_duration_since(Instant::now()) } else { Duration::ZERO };
            let Some(Some(delivery)) = task::timeout(wait, self.deliveries.recv()).await else { return };
            if let Some(error) = self.accept(delivery) {
                events += 1;
                sink(error);
            }
        }
    }

    /// Passes up to `max` of the current records to the sink, and then their end. Returns the number of events.
    fn deliver(&mut self, max: usize, pause: &AtomicBool, sink: &mut (impl FnMut(Event<'_>) + ?Sized)) -> usize {
        let Some((partition, assignment, mut records)) = self.current.take() else { return 0 };
        let Some(position) = self.positions.get_mut(&partition) else { return 0 };
        if position.assignment != assignment {
            return 0;
        }
        let delivered = records.batches.deliver_until(max, pause, &mut |record| sink(Event::Record(partition, record)));
        let mut given = match delivered {
            Ok(given) if given == max || pause.load(Ordering::Relaxed) => {
                self.current = Some((partition, assignment, records));
                return given;
            }
            Ok(given) => given,
            Err(error) => {
                position.next = records.batches.next();
                let name = &self.inbox.topic;
                sink(Event::Error(partition, LogError::unavailable(format!("reading \"{name}\": {error}"))));
                self.subscribe(partition, self.session.options.brokers.timeout);
                return max;
            }
        };
        let Records { batches, stable, has_undecided, is_rest_hidden } = records;
        let is_at_end = batches.next() == stable || is_rest_hidden;
        if is_at_end && position.reported_end != Some(stable) {
            position.reported_end = Some(stable);
            given += 1;
            sink(Event::End(partition, Offset(stable)));
        }
        if has_undecided && position.reported_end == Some(stable) && position.reported_undecided != Some(stable) {
            position.reported_undecided = Some(stable);
            given += 1;
            sink(Event::Undecided(partition, Offset(stable)));
        }
        given
    }
}

impl Drop for SessionReader {
    fn drop(&mut self) {
        self.positions.values().for_each(|position| self.session.send(Input::Unassign(position.assignment)));
    }
}

#[async_trait]
impl Reader for SessionReader {
    fn assign(&mut self, partition: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.unassign(partition)?;
        self.resume(partition, offset, None)
    }

    fn resume(&mut self, partition: PartitionId, next: Offset, leader_epoch: Option<i32>) -> Result<(), LogError> {
        if let Some(ahead) = self.positions.get_mut(&partition)
            && !ahead.was_polled
            && ahead.next <= next.0
        {
            ahead.epochs.resume(next.0, leader_epoch);
            return Ok(());
        }
        self.unassign(partition)?;
        // Until the caller has been told of a recreated topic, its offsets belong to the old one.
        if let Some(topic_id) = self.next_topic_id.take() {
            self.topic_id = topic_id;
        }
        let mut position = Position { assignment: self.session.new_assignment(), next: next.0, ..Position::default() };
        position.epochs.resume(next.0, leader_epoch);
        self.positions.insert(partition, position);
        self.subscribe(partition, Duration::ZERO);
        Ok(())
    }

    fn leader_epoch(&self, partition: PartitionId, next: Offset) -> Option<i32> {
        self.positions.get(&partition)?.epochs.before(next.0)
    }

    fn unassign(&mut self, partition: PartitionId) -> Result<(), LogError> {
        self.unsubscribe(partition);
        self.positions.remove(&partition);
        Ok(())
    }

    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>)) {
        task::block_on(self.receive(timeout, &AtomicBool::new(false), sink));
    }

    async fn recv(&mut self, timeout: Duration, pause: &AtomicBool, sink: &mut Sink<'_>) {
        self.receive(timeout, pause, sink).await;
    }

    fn fetch_status(&self, partition: PartitionId) -> Option<FetchStatus> {
        *self.positions.get(&partition)?.status.lock()
    }

    fn set_linger(&mut self, linger: Linger) {
        let before = std::mem::replace(&mut *self.inbox.linger.lock(), linger);
        if before > linger {
            self.session.send(Input::Wake);
        }
    }

    fn read_from_leaders(&mut self) {
        if !self.session.options.rack.is_empty() {
            *self.inbox.leaders_only_until.lock() = Some(Instant::now() + LEADER_ONLY);
            self.session.send(Input::Wake);
        }
    }

    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        let name = &self.inbox.topic;
        let brokers = &self.session.options.brokers;
        let [start, stable] =
            task::block_on(bounds(brokers, name, partition_index(partition), [OffsetSpec::Start, OffsetSpec::Stable]))?;
        Ok((Offset(start), Offset(stable)))
    }

    fn note_progress(&mut self, partition: PartitionId, next: Offset) {
        self.progress
            .lock()
            .entry(self.inbox.topic.to_string())
            .or_default()
            .insert(partition_index(partition), GroupOffset { next, metadata: String::new() });
    }

    fn topic_id(&self) -> String {
        if self.topic_id.is_nil() { String::new() } else { self.topic_id.to_string() }
    }
}
