//! The traits through which replicas use Kafka.

mod linger;
mod probes;
mod readers;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_os::task::block_on;
use hotspare_types::{Offset, PartitionId};
pub use linger::Linger;
pub use probes::{BrokerResponse, ProbeFailure, ProbeFault, ProbeRound, ProbeTarget};
pub use readers::NoInput;
pub(crate) use readers::Renumbered;

use crate::error::{CommitError, LogError};
use crate::record::{InputMap, Message, OwnedRecord, Record, Topic};
use crate::refusals::Refusal;

#[derive(Debug)]
pub enum Event<'a> {
    Record(PartitionId, Record<'a>),
    /// The reader has reached this last stable offset.
    End(PartitionId, Offset),
    /// An open transaction has records after this last stable offset. Reported once, after [`Event::End`].
    Undecided(PartitionId, Offset),
    /// A partition cannot be read. The client keeps retrying.
    Error(PartitionId, LogError),
}

/// Receives the events of a reader.
pub type Sink<'a> = dyn FnMut(Event<'_>) + Send + 'a;

/// A log end offset that a leader reported. Every record that was acknowledged before `sent_at` is below `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedEnd {
    /// When the request was sent.
    pub sent_at: Instant,
    /// The high watermark.
    pub end: Offset,
}

/// What the successful fetches of a partition have shown, whether or not they returned records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchStatus {
    /// The latest time at which the next response should arrive.
    pub next_due_at: Instant,
    /// The newest end that the leader reported. A follower's high watermark may be stale, so it does not count.
    pub observed: Option<ObservedEnd>,
}

/// A reading of a broker's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerTime {
    /// The `LogAppendTime` of a batch, in Unix milliseconds.
    pub time_ms: i64,
    /// When the response arrived. The broker's clock showed at least `time_ms` then.
    pub seen_at: Instant,
}

impl BrokerTime {
    /// What the clock shows at another moment.
    #[must_use]
    pub fn at(self, moment: Instant) -> i64 {
        let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let later_ms = ms(moment.saturating_duration_since(self.seen_at));
        self.time_ms.saturating_add(later_ms - ms(self.seen_at.saturating_duration_since(moment)))
    }
}

/// Reads partitions of one topic at offsets that the caller gives (no consumer group membership), committed records only.
#[async_trait]
pub trait Reader: Send {
    /// Starts reading a partition at an offset.
    fn assign(&mut self, partition: PartitionId, offset: Offset) -> Result<(), LogError>;

    /// Continues after an earlier reader whose last batch before `next` had this leader epoch. If the log has diverged from what was
    /// read, now or later, the reader reports [`LogError::Truncated`] and stops until the next assignment.
    ///
    /// A reader that is assigned to an earlier offset and was not polled yet may keep its position; the caller skips those records.
    fn resume(&mut self, partition: PartitionId, next: Offset, _leader_epoch: Option<i32>) -> Result<(), LogError> {
        self.assign(partition, next)
    }

    /// The leader epoch of the batch before `next`, as fetched by this reader or passed to [`Reader::resume`].
    fn leader_epoch(&self, _partition: PartitionId, _next: Offset) -> Option<i32> {
        None
    }

    fn unassign(&mut self, partition: PartitionId) -> Result<(), LogError>;

    /// Passes a bounded number of events to the sink. Blocks for up to `timeout` until the first one.
    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>));

    /// Like [`Reader::poll`]. The readers of a [`Log`] do not block, and lose no event if the future is dropped. Once the sink sets
    /// `pause`, the reader may keep the remaining events for the next call.
    async fn recv(&mut self, timeout: Duration, _pause: &AtomicBool, sink: &mut Sink<'_>) {
        self.poll(timeout, sink);
    }

    /// The state of fetching since the last assignment, or `None` if no fetch has succeeded or the reader does not track it.
    fn fetch_status(&self, _partition: PartitionId) -> Option<FetchStatus> {
        None
    }

    /// Lets the reader pause after records have arrived at the end of a partition, to fetch more with one request.
    fn set_linger(&mut self, _linger: Linger) {}

    /// Fetches from the leaders for some seconds, whatever the rack. A follower learns late of a commit.
    fn read_from_leaders(&mut self) {}

    /// The log start offset and the last stable offset. Blocks.
    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    /// Stores an offset to commit for lag monitoring. Replicas never resume from committed group offsets.
    fn note_progress(&mut self, partition: PartitionId, next: Offset);

    /// The id of the topic that is being read; empty if unknown. If the topic is recreated, the reader reports
    /// [`LogError::TopicRecreated`] and reads the new topic only after the next [`Reader::assign`].
    fn topic_id(&self) -> String {
        String::new()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommitResult {
    /// The changelog offset after the last record of the transaction.
    pub changelog_next: Offset,
}

/// Writes transactions of one partition; only the newest writer of a partition can commit.
#[async_trait]
pub trait Writer: Send + Sync {
    /// Writes all messages in one transaction. `Ok` means that the coordinator has acknowledged the commit.
    ///
    /// If a batch is appended below [`Writer::end`], the log has lost a marker or its tail, and the transaction is aborted. After
    /// any abort the caller must check its earlier commits with `Log::read_back` before it writes again, because an abort marker
    /// also aborts an earlier commit whose marker was lost.
    async fn transact(&mut self, messages: &[Message<'_>]) -> Result<CommitResult, CommitError>;

    /// The lowest offset that the next record in a topic may get: the high watermark after the fence or the last abort, or the
    /// offset after the marker of the last commit to that topic. Sends no request.
    fn end(&self, topic: Topic) -> Offset;

    /// Lets the writer write to the alarm topic too, unless it already does. Fails if the topic is missing or forbidden.
    async fn add_urgent_topic(&mut self) -> Result<(), LogError>;

    /// The longest pause that a broker's quota asked for during the last transaction.
    fn throttle(&self) -> Duration {
        Duration::ZERO
    }

    /// The broker's clock at the last write, if the topic uses `LogAppendTime`.
    fn broker_time(&self) -> Option<BrokerTime> {
        None
    }

    fn producer_id(&self) -> i64;
}

/// The result of a fence. Earlier writers of the partition can no longer commit.
pub struct FenceResult {
    pub writer: Box<dyn Writer>,
    /// The last stable offset of the changelog partition. Only this writer can advance it.
    pub changelog_end: Offset,
}

/// What a promotion reads right after its fence.
#[derive(Debug)]
pub struct FirstReads {
    /// The result of [`Log::read_back`].
    pub chunks: Vec<Chunk>,
    /// The log start offset and the last stable offset of the input.
    pub input_bounds: (Offset, Offset),
}

/// Identifies the Kafka cluster and the changelog topic, so that checkpoints of another one are refused.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogIdentity {
    /// Empty if the broker reports no cluster id.
    pub kafka_cluster_id: String,
    /// Changes when the topic is recreated. Empty if unknown.
    pub changelog_topic_id: String,
}

/// The offset that a `ListOffsets` request looks up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OffsetSpec {
    /// The log start offset.
    Start,
    /// The last stable offset.
    Stable,
    /// The high watermark.
    End,
    /// The leader's log end offset, which includes the records that wait for a follower. A broker may refuse this lookup, or
    /// respond with the high watermark.
    LogEnd,
    /// The first record at or after this Unix time in milliseconds. The offset is negative if there is none.
    Since(i64),
}

/// How an input partition is replicated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replication {
    /// The leader's address.
    pub leader: String,
    /// Whether any follower is in sync, so that the leader waits for it.
    pub has_followers: bool,
    /// Whether fewer replicas are in sync than `min.insync.replicas`, so that the leader refuses requests with `acks=all`.
    pub is_below_minimum: bool,
}

/// Read access to the topics of one hotspare cluster. The methods that are not async block.
#[async_trait]
pub trait Topics: Send + Sync {
    /// For the input, this reads the configured topic by its own numbers; see [`Topics::partition_reader`].
    fn reader(&self, topic: Topic, name: &str) -> Result<Box<dyn Reader>, LogError>;

    /// What each partition reads. All methods that take [`Topic::Input`] and a partition follow it.
    fn inputs(&self) -> &InputMap;

    /// Reads one of several input topics by its own numbers.
    fn input_topic_reader(&self, topic: &str, name: &str) -> Result<Box<dyn Reader>, LogError>;

    /// Returns a reader for this partition alone.
    fn partition_reader(&self, topic: Topic, partition: PartitionId, name: &str) -> Result<Box<dyn Reader>, LogError> {
        if let Some(input) = self.inputs().get(partition)
            && topic == Topic::Input
        {
            let reader = self.input_topic_reader(&input.topic, name)?;
            return Ok(Renumbered::wrap(reader, partition, PartitionId(input.partition)));
        }
        self.reader(topic, name)
    }

    /// The log start offset and the last stable offset.
    async fn range(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    /// Like [`Topics::range`].
    fn bounds(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        block_on(self.range(topic, partition))
    }

    /// The partition count, or `None` if the topic does not exist.
    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError>;

    /// An offset before which all records are older than this Unix time in milliseconds. Defaults to the log start
    /// offset.
    fn offset_for_time(&self, topic: Topic, partition: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        let _ = time_ms;
        Ok(self.bounds(topic, partition)?.0)
    }
}

/// Read and write access to the topics of one hotspare cluster, for its replicas.
#[async_trait]
pub trait Log: Topics {
    /// Returns a reader for an input partition. It knows the id of the topic before its first fetch.
    async fn input_reader(&self, partition: PartitionId) -> Result<Box<dyn Reader>, LogError>;

    /// The partition counts of these topics, or of all. Topics that are missing or forbidden are left out. Blocks.
    fn list_topics(&self, names: Option<&[&str]>) -> Result<BTreeMap<String, u32>, LogError>;

    /// Looks up one offset of each partition, with one request to each leader and without retries.
    async fn offsets(&self, partitions: &[(Topic, PartitionId)], spec: OffsetSpec) -> Vec<Result<Offset, LogError>>;

    /// The replication of all input partitions that have a leader, by the cached metadata. Does not wait for a request.
    fn input_replication(&self) -> BTreeMap<PartitionId, Replication>;

    /// Opens the connections for a later [`Log::fence`].
    async fn prepare(&self, partition: PartitionId) -> Result<(), LogError>;

    /// Fences every earlier writer of the partition.
    async fn fence(&self, partition: PartitionId) -> Result<FenceResult, LogError> {
        self.fence_topics(partition, false).await
    }

    /// Like [`Log::fence`]. With `has_alarms`, the fence and the writer also cover the alarm topic.
    async fn fence_topics(&self, partition: PartitionId, has_alarms: bool) -> Result<FenceResult, LogError>;

    /// Fences, and then reads back from these offsets, in as few round trips as possible. The caller is expected to commit soon.
    /// Partitions that do this at the same time share their requests, so a chunk may be empty. The reads are left out if they fail.
    async fn fence_and_read(
        &self,
        partition: PartitionId,
        from: &[(Topic, Offset)],
    ) -> Result<(FenceResult, Option<FirstReads>), LogError> {
        let fenced = self.fence_topics(partition, includes_alarms(from)).await?;
        let reads = async {
            let chunks = self.read_back(partition, from).await.ok()?;
            Some(FirstReads { chunks, input_bounds: self.range(Topic::Input, partition).await.ok()? })
        };
        Ok((fenced, reads.await))
    }

    /// Reads one chunk of each topic from the given offset, `read_uncommitted` and without waiting. An offset outside the log gives
    /// no entries and a [`Chunk::next`] inside the log. A missing topic is [`LogError::Unavailable`].
    async fn read_back(&self, partition: PartitionId, from: &[(Topic, Offset)]) -> Result<Vec<Chunk>, LogError>;

    /// Writes one batch to the first partition of a topic, without a transaction and without retries. After an error, the batch may
    /// still have been written.
    async fn append(&self, topic: Topic, records: &[OwnedRecord]) -> Result<(), LogError>;

    /// Keeps connections open for the partitions that this node may have to take over. Call it every few seconds.
    fn keep_warm(&self, partitions: &[PartitionId], has_alarms: bool);

    /// Checks, without writing, the paths that an active of each partition needs: a request of several packets to its coordinator and
    /// to the leaders that it writes to, a fetch of its input, and its permissions.
    async fn probe(&self, targets: &[ProbeTarget], within: Duration) -> ProbeRound;

    /// The last error response to the partition's writes and lookups, if it is recent. Sends no request.
    fn refusal(&self, partition: PartitionId) -> Option<Refusal>;

    /// Checks connectivity and all ACLs that replicas need. The error says how to fix the problem. Blocks.
    fn check_access(&self) -> Result<(), LogError> {
        Ok(())
    }

    /// Sets the cluster's current format level. Below level 10, consumer group offsets without metadata count as the cluster's own.
    fn set_format_level(&self, _level: u32) {}

    /// The recent quota throttle times, by broker address.
    fn throttled(&self) -> BTreeMap<String, Duration> {
        BTreeMap::new()
    }

    /// When any broker last responded to any request, if that is known.
    fn responded_at(&self) -> Option<Instant> {
        None
    }

    /// The last measured round-trip times, by broker id.
    fn round_trips(&self) -> BTreeMap<String, Duration> {
        BTreeMap::new()
    }

    async fn identity(&self) -> Result<LogIdentity, LogError>;
}

pub(crate) fn includes_alarms(offsets: &[(Topic, Offset)]) -> bool {
    offsets.iter().any(|(topic, _)| *topic == Topic::Alarms)
}

/// Consecutive entries of a partition, and the bounds of the partition when they were read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// The topic id; empty if the broker reports none.
    pub topic_id: String,
    /// The log start offset.
    pub start: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The offset from which to read the next chunk.
    pub next: Offset,
    /// The client lacks the `Read` permission, so there are no entries.
    pub is_denied: bool,
    /// Records and markers in offset order.
    pub entries: Vec<LogEntry>,
}

/// A record or a transaction marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEntry {
    /// A data record, whether its transaction is committed, aborted or still open.
    Record {
        /// The producer id; `None` if the record is not transactional.
        producer_id: Option<i64>,
        /// The record's timestamp in milliseconds since 1970.
        timestamp_ms: i64,
        record: OwnedRecord,
    },
    /// A transaction marker. It commits or aborts all pending records of its producer id, regardless of their transaction or
    /// producer epoch.
    Marker { producer_id: i64, is_commit: bool },
}
