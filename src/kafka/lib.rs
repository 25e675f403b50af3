//! Topics, as the replicas use them: ordered partitions that are read up to the last stable offset, and written in
//! transactions of which the broker lets only the newest owner commit.
//!
//! [`Log`] is the seam: [`KafkaLog`] is the real one, `model` (feature `simulation`) has one in memory. All calls
//! block, on purpose: they run on the threads of the partitions, never on the async runtime.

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

pub use admin::{Admin, Found, FoundTopic, NewTopic};
pub use cut::cut;
pub use error::{CommitError, LogError, forbidden};
use hotspare_types::{Offset, PartitionId};
pub use log::KafkaLog;
pub use oauth::token;
pub use options::{Clients, KafkaOptions, Kind};
pub use read_back::{Chunk, LogEntry, OwnedRecord};
pub use setting::Properties;

/// How far ahead a reader is told of a key, so that it can have memory fetched for it.
const LATER: usize = 5;

/// Who wrote a record: a fence gives the next writer of a partition another epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Producer {
    /// Id that the broker gave; below 0 for none.
    pub id: i64,
    /// Its epoch.
    pub epoch: i16,
}

/// One record of a topic, borrowed from the client that fetched it.
#[derive(Debug)]
pub struct Record<'a> {
    /// Where it stands.
    pub offset: Offset,
    /// Milliseconds since 1970; below 0 for none.
    pub timestamp_ms: i64,
    /// Key, if it has one.
    pub key: Option<&'a [u8]>,
    /// Value; none is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// Key of the record that stands `LATER` places behind it, where that is at hand.
    pub later_key: Option<&'a [u8]>,
    /// Who wrote it, as far as the client tells.
    pub producer: Producer,
    headers: Headers<'a>,
}

/// What headers are read from.
#[derive(Debug)]
enum Headers<'a> {
    Batch(batches::Headers<'a>),
    Model(&'a [(String, Option<Vec<u8>>)]),
}

impl<'a> Record<'a> {
    /// One that another client has read.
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

    /// Names and values of the headers, in their order. Costs a walk over them, so ask only where they are needed.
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

/// What a [`Reader`] found.
#[derive(Debug)]
pub enum Event<'a> {
    /// The next record of a partition.
    Record(PartitionId, Record<'a>),
    /// The reader stands at the last stable offset, which is this one. Control records and aborted ones lie behind it.
    End(PartitionId, Offset),
    /// Behind the end at which the reader stands are records of a transaction that nobody has ended yet. Told after the end, once for each.
    Undecided(PartitionId, Offset),
    /// A partition cannot be read; the client goes on trying.
    Error(PartitionId, LogError),
}

/// Reads partitions of one topic at offsets that the caller gives (no consumer group membership), committed records only.
pub trait Reader: Send {
    /// Begins to read a partition at an offset, which stays until [`Reader::unassign`].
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

    /// Stops reading a partition.
    fn unassign(&mut self, partition: PartitionId) -> Result<(), LogError>;

    /// Hands up to a bounded number of events to the sink, waiting for the first one at most so long.
    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>));

    /// First offset that the log still has, and the last stable offset.
    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    /// Tells the broker how far the input was read, for lag tools only: nothing is ever resumed from it.
    fn note_progress(&mut self, partition: PartitionId, next: Offset);

    /// The id of the topic to which its offsets belong, which changes when that is created anew; empty if it is not known. Another
    /// topic of the same name is never read: [`LogError::CreatedAnew`] is told, and the next [`Reader::assign`] is of the new one.
    fn topic_id(&self) -> String {
        String::new()
    }
}

/// One message to write.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    /// Which of our topics.
    pub topic: Topic,
    /// Key, if any.
    pub key: Option<&'a [u8]>,
    /// Value; none is a tombstone.
    pub value: Option<&'a [u8]>,
    /// Headers, in order.
    pub headers: &'a [(String, Option<Vec<u8>>)],
}

impl Message<'_> {
    /// One that has the broker open a transaction in a topic, for nothing but to abort it.
    fn to_abort(topic: Topic) -> Self {
        Self { topic, key: Some(b"\xffaborted"), value: Some(b""), headers: &[] }
    }

    /// Bytes that it takes, without the envelope.
    pub fn bytes(&self) -> usize {
        let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + length(value.as_deref())).sum();
        length(self.key) + length(self.value) + headers
    }
}

/// The topics of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// Where readings come from.
    Input,
    /// State changes, compacted.
    Changelog,
    /// Windows.
    Output,
    /// Records that did not count.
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

/// What the topics of a cluster are called.
#[derive(Debug, Clone, Default)]
pub struct TopicNames {
    /// Topic of the readings.
    pub input: String,
    /// Topic of the state changes.
    pub changelog: String,
    /// Topic of the windows.
    pub output: String,
    /// Topic of the records that did not count.
    pub dead_letters: String,
}

impl TopicNames {
    /// The name of one of them.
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

/// A committed transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committed {
    /// The changelog offset after the last record of the transaction.
    pub changelog_next: Offset,
}

/// Writes transactions of one partition; only the newest writer of a partition can commit.
pub trait Writer: Send {
    /// Writes all messages in one transaction. `Ok` means that the coordinator has acknowledged the commit.
    ///
    /// If a batch is appended below [`Writer::end`], the log has lost a marker or its tail, and the transaction is aborted. After any
    /// abort the caller reads back before it writes again, because an abort marker also aborts an earlier commit whose marker was lost.
    fn transact(&mut self, messages: &[Message<'_>]) -> Result<Committed, CommitError>;

    /// The lowest offset that the next record in a topic may get: the high watermark after the fence or the last abort, or the
    /// offset after the marker of the last commit to that topic. Sends no request.
    fn end(&self, topic: Topic) -> Offset;

    /// The producer id.
    fn producer_id(&self) -> i64;
}

/// A fence: from here on nobody else commits for the partition.
pub struct Fenced {
    /// The only writer that can commit.
    pub writer: Box<dyn Writer>,
    /// Last stable offset of the changelog partition; nobody but the writer can move it.
    pub changelog_end: Offset,
    /// `direct` or `hedged`.
    pub method: &'static str,
}

/// Which cluster and topic a log is, so that checkpoints of another one are refused.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogIdentity {
    /// Id of the Kafka cluster; empty if the broker does not tell.
    pub kafka_cluster_id: String,
    /// Id of the changelog topic, which changes when it is created anew; empty if it is not known.
    pub changelog_topic_id: String,
}

/// The topics of one cluster, to be read.
pub trait Topics: Send + Sync {
    /// A reader of one topic.
    fn reader(&self, topic: Topic, name: &str) -> Result<Box<dyn Reader>, LogError>;

    /// First offset and last stable offset of a partition of a topic.
    fn bounds(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    /// Number of partitions of a topic; none if it does not exist.
    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError>;

    /// An offset before which everything is older than this time in milliseconds since 1970: the last such one where the broker is
    /// asked, else the first offset.
    fn before(&self, topic: Topic, partition: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        let _ = time_ms;
        Ok(self.bounds(topic, partition)?.0)
    }
}

/// The topics of one cluster as its replicas use them.
pub trait Log: Topics {
    /// A reader of the input for one partition, already connected where [`Log::keep_warm`] asked for it.
    fn input_reader(&self, partition: PartitionId) -> Result<Box<dyn Reader>, LogError>;

    /// The last stable offset of a partition of the input, and the end of all that is written there, also by transactions that nobody
    /// has ended.
    fn input_ends(&self, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    /// Connects what [`Log::fence`] will use, so that it is fast; the fence itself comes later.
    fn prepare(&self, partition: PartitionId) -> Result<(), LogError>;

    /// Fences every earlier writer of the partition.
    fn fence(&self, partition: PartitionId) -> Result<Fenced, LogError>;

    /// Reads one chunk of each topic from the given offset, `read_uncommitted` and without waiting. An offset outside the log gives
    /// no entries and a [`Chunk::next`] inside the log. A missing topic is [`LogError::Unavailable`].
    fn read_back(&self, partition: PartitionId, from: &[(Topic, Offset)]) -> Result<Vec<Chunk>, LogError>;

    /// Keeps a connected handle ready for a partition that this node may have to take over, and drops those of others.
    fn keep_warm(&self, partitions: &[PartitionId]);

    /// Whether this client is let in wherever replicas need it. An error names what is missing, and the repair.
    fn admission(&self) -> Result<(), LogError> {
        Ok(())
    }

    /// Pauses that brokers asked for of late, because of a quota, by their addresses.
    fn throttled(&self) -> BTreeMap<String, Duration> {
        BTreeMap::new()
    }

    /// Round trips to brokers by their ids, as last measured; none where nothing measures them.
    fn round_trips(&self) -> BTreeMap<String, Duration> {
        BTreeMap::new()
    }

    /// Which cluster and changelog this is.
    fn identity(&self) -> Result<LogIdentity, LogError>;
}

fn number(partition: PartitionId) -> i32 {
    i32::try_from(partition.0).unwrap_or(i32::MAX)
}
