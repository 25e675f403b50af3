//! Passes client queries to the thread that owns a replica. The thread serves them between commits, from committed
//! state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, Log, LogError, Topic};
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::{Epoch, Offset, PartitionId, Role};
use hotspare_windows::store::{Query, QueryPage, StaleCursor};
use tokio::sync::oneshot;

use crate::machine::Replica;
use crate::status::Statuses;

/// For this long after a query, replica threads poll more often, because more queries are likely.
const FAST_POLL_PERIOD: Duration = Duration::from_secs(5);
/// How long a query waits for the replica's thread.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for reading the tail of the changelog.
const TAIL_TIMEOUT: Duration = Duration::from_secs(2);

/// A shared queue of pending queries.
#[derive(Clone, Debug, Default)]
pub struct Queries(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The number of pending queries. Lets replica threads skip the lock when there are none.
    waiting: AtomicUsize,
    book: Mutex<QueryQueue>,
}

#[derive(Debug, Default)]
struct QueryQueue {
    questions: BTreeMap<PartitionId, Vec<PendingQuery>>,
    asked_at: Option<Instant>,
    /// Caches the offset range at the end of each changelog that holds only markers and aborted records.
    empty_ends: BTreeMap<PartitionId, (Offset, Offset)>,
}

#[derive(Debug)]
struct PendingQuery {
    query: Query,
    reply: oneshot::Sender<Result<QueryResponse, StaleCursor>>,
}

#[derive(Clone, Debug)]
pub struct QueryResponse {
    pub found: QueryPage,
    /// The epoch of the last included commit, or 0 before the first commit.
    pub epoch: Epoch,
    /// The number of the last included commit, or 0 before the first commit.
    pub commit: u64,
    /// The first input offset that the result does not include.
    pub next_input: Offset,
}

/// A query response with its staleness.
#[derive(Clone, Debug)]
pub struct DatedResponse {
    pub answer: QueryResponse,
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
    /// The cursor belongs to another replica, or the replica has been rebuilt since.
    OtherState,
}

impl Queries {
    fn book(&self) -> MutexGuard<'_, QueryQueue> {
        self.0.book.lock()
    }

    /// The poll timeout for a replica thread, which is shorter after a recent query.
    pub(super) fn poll_timeout(&self, usual: Duration, asked_lately: Duration) -> Duration {
        let is_late = |at: Instant| at.elapsed() < FAST_POLL_PERIOD;
        if self.book().asked_at.is_some_and(is_late) { usual.min(asked_lately) } else { usual }
    }

    /// Serves the pending queries for this replica, unless a commit is in progress.
    pub(super) fn serve(&self, replica: &Replica) {
        if self.0.waiting.load(Ordering::Relaxed) == 0 || !replica.is_queryable() {
            return;
        }
        let questions = self.book().questions.remove(&replica.partition()).unwrap_or_default();
        self.0.waiting.fetch_sub(questions.len(), Ordering::Relaxed);
        for PendingQuery { query, reply } in questions {
            if reply.is_closed() {
                continue;
            }
            let progress = replica.progress();
            let answer = replica.store().find_open(&query).map(|found| QueryResponse {
                found,
                epoch: progress.map_or(Epoch(0), |progress| progress.epoch),
                commit: progress.map_or(0, |progress| progress.commit),
                next_input: progress.map_or(Offset(0), |progress| progress.next_input_offset),
            });
            // The client may have disconnected.
            drop(reply.send(answer));
        }
    }

    async fn submit(&self, partition: PartitionId, query: Query) -> Result<QueryResponse, QueryError> {
        let (reply, answer) = oneshot::channel();
        {
            let mut book = self.book();
            book.asked_at = Some(Instant::now());
            book.questions.entry(partition).or_default().push(PendingQuery { query, reply });
            self.0.waiting.fetch_add(1, Ordering::Relaxed);
        }
        if let Ok(Ok(answer)) = tokio::time::timeout(RESPONSE_TIMEOUT, answer).await {
            return answer.map_err(|StaleCursor| QueryError::OtherState);
        }
        self.forget_closed();
        Err(QueryError::Busy)
    }

    /// Drops the queries of clients that are no longer waiting.
    fn forget_closed(&self) {
        let mut book = self.book();
        let mut closed = 0;
        for questions in book.questions.values_mut() {
            closed += questions.extract_if(.., |question| question.reply.is_closed()).count();
        }
        self.0.waiting.fetch_sub(closed, Ordering::Relaxed);
    }
}

/// Queries this node's replica of a partition. If the replica was not caught up within `max_age`, first checks the end
/// of the changelog in Kafka.
pub async fn query(
    log: Arc<dyn Log>,
    statuses: &Statuses,
    partition: PartitionId,
    query: Query,
    max_age: Duration,
) -> Result<DatedResponse, QueryError> {
    let status = statuses.get(partition).ok_or(QueryError::NotHere)?;
    let role =
        Some(status.role).filter(|role| matches!(role, Role::Active | Role::Standby)).ok_or(QueryError::NotHere)?;
    let mut level_at = status.caught_up_at;
    if level_at.is_none_or(|at| at.elapsed() > max_age) {
        let (now, queries) = (Instant::now(), statuses.queries().clone());
        let looked = tokio::task::spawn_blocking(move || queries.is_caught_up(&*log, partition, status.applied));
        if let Ok(Ok(true)) = looked.await {
            level_at = level_at.max(Some(now));
            statuses.update(partition, |status| status.caught_up_at = status.caught_up_at.max(Some(now)));
        }
    }
    let stale = || QueryError::Stale(level_at.map(|at| at.elapsed()));
    let level_at = level_at.filter(|at| at.elapsed() <= max_age).ok_or_else(stale)?;
    let answer = statuses.queries().submit(partition, query).await?;
    let lag_records = statuses.get(partition).map_or(0, |status| status.lag_records());
    Ok(DatedResponse { answer, role, lag_records, age: level_at.elapsed() })
}

impl Queries {
    /// Whether the changelog has no committed records from `next` on. Markers and aborted records do not count.
    fn is_caught_up(&self, log: &dyn Log, partition: PartitionId, next: Offset) -> Result<bool, LogError> {
        let (_, end) = log.bounds(Topic::Changelog, partition)?;
        if end <= next || self.book().empty_ends.get(&partition) == Some(&(next, end)) {
            return Ok(true);
        }
        let mut reader = log.reader(Topic::Changelog, "query")?;
        reader.assign(partition, next)?;
        let (begin, mut found) = (Instant::now(), None);
        while found.is_none() && begin.elapsed() < TAIL_TIMEOUT {
            reader.poll(TAIL_TIMEOUT, &mut |event| {
                let is_level = match event {
                    Event::Record(..) => Ok(false),
                    Event::End(..) => Ok(true),
                    Event::Undecided(..) => return,
                    Event::Error(_, error) => Err(error),
                };
                found.get_or_insert(is_level);
            });
        }
        let is_level = found.unwrap_or(Ok(false))?;
        if is_level {
            self.book().empty_ends.insert(partition, (next, end));
        }
        Ok(is_level)
    }
}
