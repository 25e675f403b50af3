//! The Kafka client of the replicas: `read_committed` consumers and transactional producers with fast fencing.
//!
//! Replicas use the [`Log`] trait. [`KafkaLog`] implements it for a real cluster, and `model` (feature `simulation`) in
//! memory. All calls block, because they run on the partition threads and never on the async runtime.

mod access;
mod admin;
mod batches;
mod brokers;
mod connection;
mod cut;
mod error;
mod fetcher;
mod fetches;
mod leader_epochs;
mod lines;
mod log;
mod login;
mod messages;
#[cfg(any(test, feature = "simulation"))]
pub mod model;
mod oauth;
mod options;
mod read_back;
mod records;
mod setting;
mod stream;
mod tls;
mod transaction;
mod versions;
mod warm;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

pub use admin::{Admin, ClusterDescription, NewTopic, TopicDescription};
pub use cut::cut;
pub use error::{CommitError, LogError, forbidden};
use hotspare_types::{Offset, PartitionId};
pub use log::KafkaLog;
pub use oauth::token;
pub use options::{ClientKind, KafkaOptions, PropertySource};
pub use read_back::{Chunk, LogEntry, OwnedRecord};
pub use setting::Properties;

/// How many records ahead a reader learns a key, so that it can prefetch the state for that key.
const PREFETCH_DISTANCE: usize = 5;

/// A producer id and epoch. Each fence gives the next writer of a partition a higher epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Producer {
    /// Negative for a producer that is not idempotent.
    pub id: i64,
    pub epoch: i16,
}

/// One record of a topic, borrowed from the client that fetched it.
#[derive(Debug)]
pub struct Record<'a> {
    pub offset: Offset,
    /// Unix time in milliseconds; negative if the record has no timestamp.
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    /// `None` is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// The key of a record a few offsets ahead in the same batch, for prefetching.
    pub later_key: Option<&'a [u8]>,
    /// The default value if the client does not expose producer ids.
    pub producer: Producer,
    headers: Headers<'a>,
}

#[derive(Debug)]
enum Headers<'a> {
    Batch(batches::Headers<'a>),
    Model(&'a [(String, Option<Vec<u8>>)]),
}

impl<'a> Record<'a> {
    /// Wraps a record that another Kafka client has read.
    #[must_use]
    pub fn observed(
        offset: Offset,
        timestamp_ms: i64,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        headers: &'a [(String, Option<Vec<u8>>)],
    ) -> Self {
        let (producer, headers) = (Producer::default(), Headers::Model(headers));
        Self { offset, timestamp_ms, key, value, later_key: None, producer, headers }
    }

    /// Decodes the headers on each call, so avoid it in hot paths.
    #[must_use]
    pub fn headers(&self) -> Vec<(Cow<'a, str>, Option<&'a [u8]>)> {
        match &self.headers {
            Headers::Batch(headers) => headers.to_vec(),
            Headers::Model(all) => {
                all.iter().map(|(name, value)| (Cow::Borrowed(name.as_str()), value.as_deref())).collect()
            }
        }
    }
}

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

/// Reads partitions of one topic at offsets that the caller gives (no consumer group membership), committed records only.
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

    /// The leader epoch of the batch before `next`, as this reader fetched it or as [`Reader::resume`] named it.
    fn leader_epoch(&self, _partition: PartitionId, _next: Offset) -> Option<i32> {
        None
    }

    fn unassign(&mut self, partition: PartitionId) -> Result<(), LogError>;

    /// Passes a bounded number of events to the sink. Waits up to `timeout` for the first one.
    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>));

    /// The log start offset and the last stable offset.
    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    /// Stores an offset to commit for lag monitoring. Replicas never resume from committed group offsets.
    fn note_progress(&mut self, partition: PartitionId, next: Offset);

    /// The id of the topic that is being read; empty if unknown. If the topic is recreated, the reader reports
    /// [`LogError::TopicRecreated`] and reads the new topic only after the next [`Reader::assign`].
    fn topic_id(&self) -> String {
        String::new()
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    pub topic: Topic,
    pub key: Option<&'a [u8]>,
    /// `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    pub headers: &'a [(String, Option<Vec<u8>>)],
}

impl Message<'_> {
    /// A dummy record that opens a transaction in a topic, so that an abort writes a marker there.
    fn to_abort(topic: Topic) -> Self {
        Self { topic, key: Some(b"\xffaborted"), value: Some(b""), headers: &[] }
    }

    /// The size of key, value and headers.
    pub fn bytes(&self) -> usize {
        let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + length(value.as_deref())).sum();
        length(self.key) + length(self.value) + headers
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    Input,
    Changelog,
    Output,
    DeadLetters,
}

impl std::fmt::Display for Topic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Input => "input",
            Self::Changelog => "changelog",
            Self::Output => "output",
            Self::DeadLetters => "dead-letter",
        })
    }
}

#[derive(Debug, Clone, Default)]
pub struct TopicNames {
    pub input: String,
    pub changelog: String,
    pub output: String,
    pub dead_letters: String,
}

impl TopicNames {
    #[must_use]
    pub fn of(&self, topic: Topic) -> &str {
        match topic {
            Topic::Input => &self.input,
            Topic::Changelog => &self.changelog,
            Topic::Output => &self.output,
            Topic::DeadLetters => &self.dead_letters,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommitResult {
    /// The changelog offset after the last record of the transaction.
    pub changelog_next: Offset,
}

/// Writes transactions of one partition; only the newest writer of a partition can commit.
pub trait Writer: Send {
    /// Writes all messages in one transaction. `Ok` means that the coordinator has acknowledged the commit.
    ///
    /// If a batch is appended below [`Writer::end`], the log has lost a marker or its tail, and the transaction is aborted. After any
    /// abort the caller reads back before it writes again, because an abort marker also aborts an earlier commit whose marker was lost.
    fn transact(&mut self, messages: &[Message<'_>]) -> Result<CommitResult, CommitError>;

    /// The lowest offset that the next record in a topic may get: the high watermark after the fence or the last abort, or the
    /// offset after the marker of the last commit to that topic. Sends no request.
    fn end(&self, topic: Topic) -> Offset;

    fn producer_id(&self) -> i64;
}

/// The result of a fence. Earlier writers of the partition can no longer commit.
pub struct FenceResult {
    pub writer: Box<dyn Writer>,
    /// The last stable offset of the changelog partition. Only this writer can advance it.
    pub changelog_end: Offset,
    /// The fencing method, as shown in the log.
    pub method: &'static str,
}

/// Identifies the Kafka cluster and the changelog topic, so that checkpoints of another one are refused.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogIdentity {
    /// Empty if the broker reports no cluster id.
    pub kafka_cluster_id: String,
    /// Changes when the topic is recreated. Empty if unknown.
    pub changelog_topic_id: String,
}

/// Read access to the topics of one cluster.
pub trait Topics: Send + Sync {
    fn reader(&self, topic: Topic, name: &str) -> Result<Box<dyn Reader>, LogError>;

    /// The log start offset and the last stable offset.
    fn bounds(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    /// The partition count, or `None` if the topic does not exist.
    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError>;

    /// An offset before which all records are older than this Unix time in milliseconds. Defaults to the log start
    /// offset.
    fn offset_for_time(&self, topic: Topic, partition: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        let _ = time_ms;
        Ok(self.bounds(topic, partition)?.0)
    }
}

/// The topics of one cluster as its replicas use them.
pub trait Log: Topics {
    /// A reader of the input for one partition, already connected where [`Log::keep_warm`] asked for it.
    fn input_reader(&self, partition: PartitionId) -> Result<Box<dyn Reader>, LogError>;

    /// The last stable offset and the high watermark of an input partition.
    fn input_ends(&self, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    /// Opens the connections for a later [`Log::fence`].
    fn prepare(&self, partition: PartitionId) -> Result<(), LogError>;

    /// Fences every earlier writer of the partition.
    fn fence(&self, partition: PartitionId) -> Result<FenceResult, LogError>;

    /// Reads one chunk of each topic from the given offset, `read_uncommitted` and without waiting. An offset outside the log gives
    /// no entries and a [`Chunk::next`] inside the log. A missing topic is [`LogError::Unavailable`].
    fn read_back(&self, partition: PartitionId, from: &[(Topic, Offset)]) -> Result<Vec<Chunk>, LogError>;

    /// Keeps connections open for the partitions that this node may have to take over, and closes the others.
    fn keep_warm(&self, partitions: &[PartitionId]);

    /// Checks connectivity and all ACLs that replicas need. The error names the repair.
    fn check_access(&self) -> Result<(), LogError> {
        Ok(())
    }

    /// The recent quota throttle times, by broker address.
    fn throttled(&self) -> BTreeMap<String, Duration> {
        BTreeMap::new()
    }

    /// The last measured round-trip times, by broker id.
    fn round_trips(&self) -> BTreeMap<String, Duration> {
        BTreeMap::new()
    }

    fn identity(&self) -> Result<LogIdentity, LogError>;
}

fn partition_index(partition: PartitionId) -> i32 {
    i32::try_from(partition.0).unwrap_or(i32::MAX)
}
