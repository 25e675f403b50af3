//! Passes client queries to the task that owns a replica. The task serves them between commits, from committed state.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, Log, LogError, Topic};
use hotspare_machine::state_machine::StateMachine;
use hotspare_os::sync::Mutex;
use hotspare_types::invariants::Commit;
use hotspare_types::{Offset, PartitionId, Role};
use tokio::sync::{Notify, oneshot};

use crate::machine::Replica;

/// How long a query waits for the replica's task.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for reading the tail of the changelog.
pub(crate) const TAIL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pending queries of one replica.
pub(crate) struct Queries<M: StateMachine> {
    pending: Mutex<Vec<PendingQuery<M>>>,
    pub(crate) arrived: Notify,
    /// Caches the offset range at the end of the changelog that holds only markers and aborted records.
    empty_end: Mutex<Option<(Offset, Offset)>>,
}

impl<M: StateMachine> Default for Queries<M> {
    fn default() -> Self {
        Self { pending: Mutex::default(), arrived: Notify::new(), empty_end: Mutex::default() }
    }
}

struct PendingQuery<M> {
    /// Has no strong references once the client has stopped waiting.
    client: Weak<()>,
    respond: Box<dyn FnOnce(&M) + Send>,
}

/// The result of a query, with its staleness.
#[derive(Clone, Debug)]
pub struct QueryResponse<T> {
    pub found: T,
    /// The last commit that the response includes. All its numbers are 0 before the first commit.
    pub commit: Commit,
    /// The role of the replica that responded.
    pub role: Role,
    /// The known number of committed changelog records that the response does not include.
    pub lag_records: i64,
    /// The response includes every commit older than this.
    pub age: Duration,
}

/// Peers send it to each other in response to a forwarded query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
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
    /// Serves the pending queries, unless a commit is in progress.
    pub(super) fn serve(&self, replica: &Replica<M>) {
        if !replica.is_queryable() {
            return;
        }
        let queries = std::mem::take(&mut *self.pending.lock());
        for query in queries.into_iter().filter(|query| query.client.strong_count() > 0) {
            (query.respond)(replica.state());
        }
    }

    pub(super) async fn submit<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, QueryError> {
        let (sender, response) = oneshot::channel();
        // Ignore a failed send, because the client may have disconnected.
        let respond = Box::new(move |state: &M| drop(sender.send(read(state))));
        let client = Arc::new(());
        self.pending.lock().push(PendingQuery { client: Arc::downgrade(&client), respond });
        self.arrived.notify_one();
        if let Ok(Ok(response)) = tokio::time::timeout(RESPONSE_TIMEOUT, response).await {
            return response;
        }
        drop(client);
        self.pending.lock().retain(|query| query.client.strong_count() > 0);
        Err(QueryError::Busy)
    }

    /// Whether the changelog has no committed records from `next` on. Markers and aborted records do not count.
    pub(super) async fn is_caught_up(
        &self,
        log: &dyn Log,
        partition: PartitionId,
        next: Offset,
    ) -> Result<bool, LogError> {
        let (_, end) = log.range(Topic::Changelog, partition).await?;
        if end <= next || *self.empty_end.lock() == Some((next, end)) {
            return Ok(true);
        }
        let mut reader = log.reader(Topic::Changelog, "query")?;
        reader.assign(partition, next)?;
        let begin = Instant::now();
        let mut found = None;
        while found.is_none() && begin.elapsed() < TAIL_TIMEOUT {
            let mut sink = |event: Event<'_>| {
                let is_caught_up = match event {
                    Event::Record(..) => Ok(false),
                    Event::End(..) => Ok(true),
                    Event::Undecided(..) => return,
                    Event::Error(_, error) => Err(error),
                };
                found.get_or_insert(is_caught_up);
            };
            reader.recv(TAIL_TIMEOUT, &AtomicBool::new(false), &mut sink).await;
        }
        let is_caught_up = found.unwrap_or(Ok(false))?;
        if is_caught_up {
            *self.empty_end.lock() = Some((next, end));
        }
        Ok(is_caught_up)
    }
}
