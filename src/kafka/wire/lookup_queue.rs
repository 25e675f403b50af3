//! Offset lookups that wait to share a request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

use crate::error::RequestError;
use crate::log::OffsetSpec;

pub(super) type TopicPartition = (String, i32);

/// The error code and the offset of each partition in a response.
pub(super) type Response = Result<Arc<BTreeMap<TopicPartition, (i16, i64)>>, RequestError>;

/// The lookups that wait for a request, by leader.
pub(super) type LookupQueues = BTreeMap<(String, OffsetSpec), LookupQueue>;

#[derive(Default)]
pub(super) struct LookupQueue {
    pub(super) partitions: BTreeSet<TopicPartition>,
    pub(super) callers: Vec<Sender<Response>>,
    /// Disconnects when the newest request has ended.
    pub(super) newest: Option<Receiver<()>>,
}
