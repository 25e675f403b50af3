//! Finds where a partition's delivery starts, and reads the alarm topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_kafka::{Event as Fetched, Log, LogError, OffsetSpec, Reader, Topic};
use hotspare_os::wall_clock_ms;
use hotspare_types::{Offset, PartitionId};

use crate::event::{Event, Record, after};
use crate::messages::{Batch, Load};
use crate::monitor::Monitor;
use crate::now;
use crate::ports::{AlarmTopic, Route};
use crate::position::Position;

const READ_TIMEOUT: Duration = Duration::from_secs(1);
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);

#[async_trait]
impl AlarmTopic for Arc<dyn Log> {
    async fn range(&self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        (**self).range(Topic::Alarms, partition).await
    }

    async fn offset(&self, partition: PartitionId, spec: OffsetSpec) -> Result<Offset, LogError> {
        self.offsets(&[(Topic::Alarms, partition)], spec).await.remove(0)
    }

    async fn kafka_cluster_id(&self) -> Result<String, LogError> {
        Ok(self.identity().await?.kafka_cluster_id)
    }

    fn reader(&self) -> Result<Box<dyn Reader>, LogError> {
        (**self).reader(Topic::Alarms, "delivery")
    }
}

/// The inputs that determine a partition's first position.
pub(crate) struct Start<'a> {
    pub(crate) route: &'a Route,
    pub(crate) monitor: &'a Monitor,
    pub(crate) partition: PartitionId,
    /// `None` for Alertmanager.
    pub(crate) address: Option<u32>,
    /// The node's start, or the last change of the URL.
    pub(crate) live_since_ms: i64,
}

impl Start<'_> {
    /// Checks the `known` position, or else the stored one, against the topic and the receiver's address.
    pub(crate) async fn position(&self, known: Option<Position>) -> Result<Position, LogError> {
        let Self { route, partition, .. } = *self;
        let (start, stable) = route.topic.range(partition).await?;
        let first_use_ms = match self.address {
            Some(address) => route.positions.first_use_ms(address).await,
            None => None,
        };
        let is_reopened = known.is_some();
        let found =
            if is_reopened { known } else { route.positions.load(partition).await?.as_ref().map(Position::decode) };
        let mut position = match found.clone() {
            // The topic was truncated. A reader can find the truncation point itself only if it is new and starts at `next`.
            Some(position)
                if position.next > stable
                    && (is_reopened || position.read_from() < position.next)
                    && position.next > route.topic.offset(partition, OffsetSpec::End).await? =>
            {
                Position { lacks_open_alarms: true, ..self.first(start, stable, first_use_ms).await? }
            }
            Some(position) => position,
            None => self.first(start, stable, first_use_ms).await?,
        };
        if position.next < start {
            let what = format!(
                "the events at offsets {} to {start} of partition {partition}, which Kafka has deleted. Repair: raise retention.ms of the alarm topic",
                position.next
            );
            self.monitor.count_dropped("expired", what);
            position = Position { next: start, leader_epoch: None, lacks_open_alarms: true, ..position };
        }
        position.replay_from = position.replay_from.map(|from| from.max(start));
        if let Some(address) = self.address {
            position.set_address(address, start);
        }
        if found.as_ref() != Some(&position) {
            // Store the position now. Otherwise a successor could start later, and skip the end of an alarm that this node has sent.
            route.positions.store(partition, position.encode()).await?;
        }
        Ok(position)
    }

    /// The position of a receiver that has none.
    async fn first(&self, start: Offset, stable: Offset, first_use_ms: Option<i64>) -> Result<Position, LogError> {
        let live_from = self.offset_since(self.live_since_ms, stable).await?;
        if self.address.is_none() {
            return Ok(Position { next: live_from, live_from, ..Position::default() });
        }
        let cleared_from = match first_use_ms {
            Some(time_ms) => Some(self.offset_since(time_ms, stable).await?),
            None => None,
        };
        Ok(Position {
            next: start,
            live_from,
            cleared_from,
            lacks_open_alarms: start > Offset(0),
            ..Position::default()
        })
    }

    async fn offset_since(&self, time_ms: i64, stable: Offset) -> Result<Offset, LogError> {
        let offset = self.route.topic.offset(self.partition, OffsetSpec::Since(time_ms)).await?;
        Ok(if offset.0 < 0 { stable } else { offset.min(stable) })
    }
}

/// The offsets at which the leader epoch changes. They are kept outside the reader, because a running read usually owns the reader.
#[derive(Default)]
pub(crate) struct LeaderEpochs(BTreeMap<Offset, Option<i32>>);

impl LeaderEpochs {
    pub(crate) fn before(&self, next: Offset) -> Option<i32> {
        *self.0.range(..=next).next_back()?.1
    }

    /// Records the epochs of all offsets that can become a position.
    pub(crate) fn extend(&mut self, reader: &EventReader, records: &[Record]) {
        for next in records.iter().flat_map(|record| [record.offset, after(record.offset)]).chain([reader.next]) {
            let epoch = reader.reader.leader_epoch(reader.partition, next);
            if epoch != self.before(next) {
                self.0.insert(next, epoch);
            }
        }
    }
}

pub(crate) struct EventReader {
    reader: Box<dyn Reader>,
    partition: PartitionId,
    next: Offset,
    /// The last error, until a fetch succeeds.
    error: Option<LogError>,
}

impl EventReader {
    pub(crate) fn new(
        topic: &dyn AlarmTopic,
        partition: PartitionId,
        next: Offset,
        leader_epoch: Option<i32>,
    ) -> Result<Self, LogError> {
        let mut reader = topic.reader()?;
        reader.resume(partition, next, leader_epoch)?;
        Ok(Self { reader, partition, next, error: None })
    }

    pub(crate) async fn read(&mut self) -> Batch {
        if self.reader.fetch_status(self.partition).is_some_and(|status| status.next_due_at >= now()) {
            self.error = None;
        }
        let mut batch = Batch::default();
        let mut sink = |fetched: Fetched<'_>| match fetched {
            Fetched::Record(partition, record) => {
                let hotspare_kafka::Record { offset, timestamp_ms, .. } = record;
                self.next = after(offset);
                match record.value.and_then(Event::parse) {
                    Some(event) => batch.records.push(Record {
                        event,
                        offset,
                        timestamp_ms,
                        committed_at: instant_of(timestamp_ms),
                    }),
                    None => tracing::warn!(%partition, %offset, "a record of the alarm topic is no event"),
                }
            }
            Fetched::End(_, end) => {
                self.next = self.next.max(end);
                batch.is_at_end = true;
            }
            Fetched::Undecided(..) => {}
            Fetched::Error(_, error) => self.error = Some(error),
        };
        self.reader.recv(READ_TIMEOUT, &AtomicBool::new(false), &mut sink).await;
        Batch { next: self.next, error: self.error.clone(), ..batch }
    }
}

/// Never in the future.
fn instant_of(time_ms: i64) -> Instant {
    let age = Duration::from_millis(wall_clock_ms().saturating_sub(time_ms).try_into().unwrap_or(0));
    let now = now();
    now.checked_sub(age).unwrap_or(now)
}

pub(crate) async fn load(topic: &dyn AlarmTopic, partition: PartitionId, load: &Load) -> Batch {
    let mut found = Batch { next: load.offsets.start, ..Batch::default() };
    let mut reader = match EventReader::new(topic, partition, found.next, None) {
        Ok(reader) => reader,
        Err(error) => return Batch { error: Some(error), ..found },
    };
    let began_at = now();
    while found.next < load.offsets.end && found.error.is_none() && now() - began_at < LOAD_TIMEOUT {
        let batch = reader.read().await;
        for record in batch.records {
            if record.event.rule != load.rule || !load.offsets.contains(&record.offset) {
                continue;
            }
            if found.records.len() == load.count {
                return Batch { next: record.offset, ..found };
            }
            found.records.push(record);
        }
        found.next = batch.next.min(load.offsets.end);
        found.error = batch.error;
        if !found.records.is_empty() {
            // Return these records now. Otherwise they would wait while the reader skips another rule's backlog.
            break;
        }
    }
    found
}
