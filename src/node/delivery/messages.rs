//! The commands of a courier, and the responses to them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use hotspare_kafka::LogError;
use hotspare_types::{Offset, PartitionId};
use hotspare_windows::changelog::ImportSource;

use crate::alert::{Labels, Listed, Update};
use crate::event::{Event, Record};
use crate::failure::Failure;
use crate::ports::{NoPage, OpenAlarms, PageQuery};
use crate::position::Position;

/// Identifies a feed. A reopened feed gets a new number, so that it ignores late responses to the old feed's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FeedId {
    pub(crate) partition: PartitionId,
    pub(crate) number: u64,
}

/// Where a webhook's event comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    /// First attempts.
    New,
    /// Retries. The events of subjects that have had a failure are read from the topic again.
    Retry,
}

/// A request for the first events of one rule in a range of the topic.
#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) rule: Arc<str>,
    pub(crate) stream: Stream,
    pub(crate) offsets: Range<Offset>,
    pub(crate) count: usize,
}

/// One request to a webhook.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) event: Arc<Event>,
    /// A unique suffix for the `webhook-id`. Set if the event is sent again because an older event has arrived after it.
    pub(crate) repeat: Option<String>,
    pub(crate) stream: Stream,
    pub(crate) sent_at: Instant,
}

/// Records of the topic, and the offset after them.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) records: Vec<Record>,
    pub(crate) next: Offset,
    pub(crate) is_at_end: bool,
    pub(crate) error: Option<LogError>,
}

pub(crate) struct Opened {
    pub(crate) position: Position,
    pub(crate) kafka_cluster_id: String,
    pub(crate) imported_from: Option<ImportSource>,
}

/// Each command gets one response, except `Close`, `CountDelivered` and `CountRefused`.
#[derive(Debug)]
pub(crate) enum Command {
    /// Starts a reader at this position, or else at the stored one.
    Open(FeedId, Option<Position>),
    Read(FeedId),
    Confirm(FeedId),
    Store(FeedId, Position),
    Load(FeedId, Load),
    Page(FeedId, PageQuery),
    PostEvent(FeedId, Attempt),
    PostAlerts(Vec<Update>),
    Probe,
    List(FeedId, Labels),
    Close(FeedId),
    CountDelivered(usize),
    CountRefused(String),
}

pub(crate) enum Response {
    Feed(FeedId, FeedResponse),
    Loaded(FeedId, Load, Batch),
    Page(FeedId, PageQuery, Result<OpenAlarms, NoPage>),
    EventPosted(FeedId, Attempt, Result<(), Failure>),
    AlertsPosted(Result<(), Failure>),
    Probed(Result<Option<String>, Failure>),
    Listed(FeedId, Result<Vec<Listed>, Failure>),
}

pub(crate) enum FeedResponse {
    Opened(Result<Opened, String>),
    Read(Batch),
    Confirmed(bool),
    Stored(Result<(), LogError>),
}
