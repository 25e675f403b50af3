//! Passes client queries to the thread that owns a replica. The thread serves them between commits, from committed
//! state.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, Log, LogError, Topic};
use hotspare_system::sync::Mutex;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Epoch, Offset, PartitionId, Role};
use tokio::sync::oneshot;

use crate::machine::Replica;

/// For this long after a query, replica threads poll more often, because more queries are likely.
const FAST_POLL_PERIOD: Duration = Duration::from_secs(5);
/// How long a query waits for the replica's thread.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for reading the tail of the changelog.
const TAIL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pending queries of a node.
pub(crate) struct Queries<M: StateMachine> {
    /// The number of pending queries. Lets replica threads skip the lock when there are none.
    waiting: AtomicUsize,
    pending: Mutex<BTreeMap<PartitionId, Vec<PendingQuery<M>>>>,
    queried_at: Mutex<Option<Instant>>,
    /// Caches the offset range at the end of each changelog that holds only markers and aborted records.
    empty_ends: Mutex<BTreeMap<PartitionId, (Offset, Offset)>>,
}

impl<M: StateMachine> Default for Queries<M> {
    fn default() -> Self {
        let (waiting, pending, queried_at, empty_ends) = Default::default();
        Self { waiting, pending, queried_at, empty_ends }
    }
}

struct PendingQuery<M> {
    /// Has no strong references once the client has stopped waiting.
    client: Weak<()>,
    respond: Box<dyn FnOnce(&M) + Send>,
}

#[derive(Clone, Debug)]
pub struct QueryResponse<T> {
    pub found: T,
    /// The epoch of the last included commit, or 0 before the first commit.
    pub epoch: Epoch,
    /// The number of the last included commit, or 0 before the first commit.
    pub commit: u64,
    /// The first input offset that the result does not include.
    pub next_input: Offset,
}

/// A query response with its staleness.
#[derive(Clone, Debug)]
pub struct DatedResponse<T> {
    pub answer: QueryResponse<T>,
    /// The role of the replica that responded.
    pub role: Role,
    /// The known number of committed changelog records that the response does not include.
    pub lag_records: i64,
    /// The response includes every commit older than this.
    pub age: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryError {
    /// This node has no active or standby replica of the partition.
    NotHere,
    /// The replica was last caught up this long ago, or never.
    Stale(Option<Duration>),
    Busy,
    /// The pagination cursor belongs to another replica, or the replica has been rebuilt since it was issued.
    OtherState,
}

impl<M: StateMachine> Queries<M> {
    /// The poll timeout for a replica thread, which is shorter after a recent query.
    pub(super) fn poll_timeout(&self, usual: Duration, fast: Duration) -> Duration {
        if self.queried_at.lock().is_some_and(|at| at.elapsed() < FAST_POLL_PERIOD) { usual.min(fast) } else { usual }
    }

    pub(super) fn are_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Serves the pending queries for this replica, unless a commit is in progress.
    pub(super) fn serve(&self, replica: &Replica<M>) {
        if !self.are_waiting() || !replica.is_queryable() {
            return;
        }
        let queries = self.pending.lock().remove(&replica.partition()).unwrap_or_default();
        self.waiting.fetch_sub(queries.len(), Ordering::Relaxed);
        for query in queries.into_iter().filter(|query| query.client.strong_count() > 0) {
            (query.respond)(replica.state());
        }
    }

    pub(super) async fn submit<T: Send + 'static>(
        &self,
        partition: PartitionId,
        read: impl FnOnce(&M) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<QueryResponse<T>, QueryError> {
        let (sender, response) = oneshot::channel();
        let respond = Box::new(move |state: &M| {
            let position = state.progress().map(|it| (it.epoch, it.commit, it.next_input_offset));
            let (epoch, commit, next_input) = position.unwrap_or((Epoch(0), 0, Offset(0)));
            // Ignore a failed send, because the client may have disconnected.
            drop(sender.send(read(state).map(|found| QueryResponse { found, epoch, commit, next_input })));
        });
        let client = Arc::new(());
        *self.queried_at.lock() = Some(Instant::now());
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.pending
            .lock()
            .entry(partition)
            .or_default()
            .push(PendingQuery { client: Arc::downgrade(&client), respond });
        if let Ok(Ok(response)) = tokio::time::timeout(RESPONSE_TIMEOUT, response).await {
            return response;
        }
        drop(client);
        for queries in self.pending.lock().values_mut() {
            let abandoned = queries.extract_if(.., |query| query.client.strong_count() == 0).count();
            self.waiting.fetch_sub(abandoned, Ordering::Relaxed);
        }
        Err(QueryError::Busy)
    }

    /// Whether the changelog has no committed records from `next` on. Markers and aborted records do not count.
    pub(super) fn is_caught_up(&self, log: &dyn Log, partition: PartitionId, next: Offset) -> Result<bool, LogError> {
        let (_, end) = log.bounds(Topic::Changelog, partition)?;
        if end <= next || self.empty_ends.lock().get(&partition) == Some(&(next, end)) {
            return Ok(true);
        }
        let mut reader = log.reader(Topic::Changelog, "query")?;
        reader.assign(partition, next)?;
        let (begin, mut found) = (Instant::now(), None);
        while found.is_none() && begin.elapsed() < TAIL_TIMEOUT {
            reader.poll(TAIL_TIMEOUT, &mut |event| {
                let is_caught_up = match event {
                    Event::Record(..) => Ok(false),
                    Event::End(..) => Ok(true),
                    Event::Undecided(..) => return,
                    Event::Error(_, error) => Err(error),
                };
                found.get_or_insert(is_caught_up);
            });
        }
        let is_caught_up = found.unwrap_or(Ok(false))?;
        if is_caught_up {
            self.empty_ends.lock().insert(partition, (next, end));
        }
        Ok(is_caught_up)
    }
}
