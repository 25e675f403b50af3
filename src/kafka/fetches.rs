//! Asking one broker for more records, one request at a time.

use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::batches::Batches;
use crate::brokers::{READ_COMMITTED, topic_name};
use crate::connection::{Connection, Piece};
use crate::error::{RequestError, check};

/// If a broker is silent for so much longer than it was allowed to wait, its partitions may have other leaders by now.
const DOUBT_AFTER: Duration = Duration::from_millis(500);
/// After so long it is given up.
const SILENT_MAX: Duration = Duration::from_secs(10);

/// The newest request that names topics, not their ids.
const BY_NAME: i16 = 12;
/// The oldest request that carries the last fetched epoch.
const WITH_LAST_EPOCH: i16 = 12;

/// How a topic is asked for.
pub(super) struct Wish<'a> {
    pub(super) topic: &'a str,
    /// Its id, so that another topic of the same name is not read in its place; nil where topics have none.
    pub(super) topic_id: Uuid,
    /// Longest wait of the broker for more.
    pub(super) wait: Duration,
    /// Most bytes of an answer, and of a partition in it.
    pub(super) bytes: (i32, i32),
    /// Where we are, if a nearer replica than the leader may answer.
    pub(super) rack: &'a str,
}

/// What a broker was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Asked {
    pub(super) partition: i32,
    pub(super) from: i64,
    /// The leader epoch of the batch before that offset, which the broker compares with its log.
    pub(super) last_epoch: Option<i32>,
    /// Tells one assignment of a partition from the next.
    pub(super) assignment: u64,
}

/// What came of it.
pub(super) enum Fetched {
    /// Records, the last stable offset, and whether there are records behind it.
    Records(Batches, i64, bool),
    /// The broker with this id is nearer.
    Nearer(i32),
    /// The log has diverged: the last leader epoch in common, and its end offset on the broker.
    Diverged(i32, i64),
}

/// What a broker gave, or why not, by what it was asked for.
pub(super) type Answer = Vec<(Asked, Result<Fetched, ResponseError>)>;

/// A connection over which one broker is asked for more.
pub(super) struct Fetches {
    connection: Connection,
    asked: Vec<Asked>,
    /// When the answer is due; none while nothing is asked.
    due: Option<Instant>,
}

impl Fetches {
    pub(super) fn new(connection: Connection) -> Self {
        Self { connection, asked: Vec::new(), due: None }
    }

    /// Whether an answer is on its way.
    pub(super) fn is_busy(&self) -> bool {
        self.due.is_some()
    }

    /// Whether the broker wants no request for a while.
    pub(super) fn is_throttled(&self) -> bool {
        self.connection.quiet_until().is_some()
    }

    /// Whether any of this is waited for.
    pub(super) fn was_asked(&self, any: &[Asked]) -> bool {
        self.asked.iter().any(|before| any.iter().any(|asked| asked.assignment == before.assignment))
    }

    /// Another broker is asked for a partition.
    pub(super) fn forget(&mut self, partition: i32) {
        self.asked.retain(|asked| asked.partition != partition);
    }

    /// Asks for more of some partitions. The broker answers when there is anything, or after the longest wait.
    pub(super) fn ask(&mut self, wish: &Wish<'_>, asked: Vec<Asked>) -> Result<(), RequestError> {
        let has_epochs = self.connection.version::<FetchRequest>()? >= WITH_LAST_EPOCH;
        let partition = |asked: &Asked| {
            FetchPartition::default()
                .with_partition(asked.partition)
                .with_fetch_offset(asked.from)
                .with_last_fetched_epoch(asked.last_epoch.filter(|_| has_epochs).unwrap_or(-1))
                .with_log_start_offset(-1)
                .with_partition_max_bytes(wish.bytes.1)
        };
        let topic = FetchTopic::default()
            .with_topic(topic_name(wish.topic))
            .with_topic_id(wish.topic_id)
            .with_partitions(asked.iter().map(partition).collect());
        let request = FetchRequest::default()
            .with_max_wait_ms(i32::try_from(wish.wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(wish.bytes.0)
            .with_isolation_level(READ_COMMITTED)
            .with_session_epoch(-1)
            .with_rack_id(StrBytes::from_string(wish.rack.to_owned()))
            .with_topics(vec![topic]);
        self.connection.send_up_to(if wish.topic_id.is_nil() { BY_NAME } else { i16::MAX }, &request)?;
        (self.asked, self.due) = (asked, Some(Instant::now() + wish.wait));
        Ok(())
    }

    /// Takes what has arrived. None: more is to come.
    pub(super) fn receive(&mut self) -> Result<Option<Answer>, RequestError> {
        let Piece::Answer(answer) = self.connection.receive_piece::<FetchRequest>()? else { return Ok(None) };
        check("Fetch", self.connection.address(), answer.error_code)?;
        let asked = std::mem::take(&mut self.asked);
        self.due = None;
        let fetched = |found: PartitionData| {
            let asked = *asked.iter().find(|asked| asked.partition == found.partition_index)?;
            let result = match ResponseError::try_from_code(found.error_code) {
                Some(error) => Err(error),
                None if found.preferred_read_replica.0 >= 0 => Ok(Fetched::Nearer(found.preferred_read_replica.0)),
                None if found.diverging_epoch.end_offset >= 0 => {
                    Ok(Fetched::Diverged(found.diverging_epoch.epoch, found.diverging_epoch.end_offset))
                }
                None => {
                    let aborted = found.aborted_transactions.unwrap_or_default();
                    let batches = Batches::new(found.records.unwrap_or_default(), asked.from, aborted);
                    let stable = found.last_stable_offset;
                    Ok(Fetched::Records(batches, stable, found.high_watermark > stable))
                }
            };
            Some((asked, result))
        };
        Ok(Some(answer.responses.into_iter().flat_map(|topic| topic.partitions).filter_map(fetched).collect()))
    }

    /// Whether the broker should have answered by now, so that it is worth asking who leads.
    pub(super) fn is_late(&self) -> bool {
        self.due.is_some_and(|due| Instant::now() > due + DOUBT_AFTER)
    }

    /// Whether nobody counts on an answer any more.
    pub(super) fn is_silent(&self) -> bool {
        self.due.is_some_and(|due| Instant::now() > due + SILENT_MAX)
    }
}

impl AsFd for Fetches {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.connection.as_fd()
    }
}
