//! Questions of clients to the thread that owns a replica. It answers between two commits, where the state is that of a commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, Log, LogError, Topic};
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::{Epoch, Offset, PartitionId, Role};
use hotspare_windows::store::{FoundSeries, OtherState, Query};
use tokio::sync::oneshot;

use crate::machine::Replica;
use crate::status::Statuses;

/// Who asked a moment ago will ask again: so long threads that wait for records look sooner.
const ASKED_LATELY: Duration = Duration::from_secs(5);
/// The longest wait for the thread of a replica.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The longest look at the end of a changelog.
const LOOK_WITHIN: Duration = Duration::from_secs(2);

/// The questions that wait; a cheap handle.
#[derive(Clone, Debug, Default)]
pub struct Queries(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// So that threads without a question need no lock.
    waiting: AtomicUsize,
    book: Mutex<Book>,
}

#[derive(Debug, Default)]
struct Book {
    questions: BTreeMap<PartitionId, Vec<Question>>,
    asked_at: Option<Instant>,
    /// Changelogs of which nothing but markers and aborted records lay between the place of the replica and the end.
    empty_ends: BTreeMap<PartitionId, (Offset, Offset)>,
}

#[derive(Debug)]
struct Question {
    query: Query,
    reply: oneshot::Sender<Result<Answer, OtherState>>,
}

/// What a replica answers.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The open windows.
    pub found: FoundSeries,
    /// The tenure of the last commit that is in them; 0: none yet.
    pub epoch: Epoch,
    /// Its number; 0: none yet.
    pub commit: u64,
    /// The first input record that is not in them.
    pub next_input: Offset,
}

/// An answer with its age.
#[derive(Clone, Debug)]
pub struct Dated {
    /// The answer.
    pub answer: Answer,
    /// Whether the active gave it or a standby.
    pub role: Role,
    /// Committed records of the changelog that are not in it, as far as known.
    pub lag_records: i64,
    /// Everything that was committed so long ago is in it.
    pub age: Duration,
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// No replica of the partition is here that could answer.
    NotHere,
    /// The replica is known to have had all that was committed only so long ago; None: it never had.
    Stale(Option<Duration>),
    /// The replica is busy.
    Busy,
    /// The cursor is of another state, or of one that was built anew since.
    OtherState,
}

impl Queries {
    fn book(&self) -> MutexGuard<'_, Book> {
        self.0.book.lock()
    }

    /// How long a thread may wait for records before it looks for questions.
    pub(super) fn patience(&self, usual: Duration, asked_lately: Duration) -> Duration {
        let is_late = |at: Instant| at.elapsed() < ASKED_LATELY;
        if self.book().asked_at.is_some_and(is_late) { usual.min(asked_lately) } else { usual }
    }

    /// Answers what waits for this replica, if its state is that of a commit now.
    pub(super) fn answer(&self, replica: &Replica) {
        if self.0.waiting.load(Ordering::Relaxed) == 0 || !replica.is_at_rest() {
            return;
        }
        let questions = self.book().questions.remove(&replica.partition()).unwrap_or_default();
        self.0.waiting.fetch_sub(questions.len(), Ordering::Relaxed);
        for Question { query, reply } in questions {
            if reply.is_closed() {
                continue;
            }
            let progress = replica.progress();
            let answer = replica.store().find_open(&query).map(|found| Answer {
                found,
                epoch: progress.map_or(Epoch(0), |progress| progress.epoch),
                commit: progress.map_or(0, |progress| progress.commit),
                next_input: progress.map_or(Offset(0), |progress| progress.next_input_offset),
            });
            // Who asked may have gone meanwhile.
            drop(reply.send(answer));
        }
    }

    async fn ask(&self, partition: PartitionId, query: Query) -> Result<Answer, Unanswered> {
        let (reply, answer) = oneshot::channel();
        {
            let mut book = self.book();
            book.asked_at = Some(Instant::now());
            book.questions.entry(partition).or_default().push(Question { query, reply });
            self.0.waiting.fetch_add(1, Ordering::Relaxed);
        }
        if let Ok(Ok(answer)) = tokio::time::timeout(ANSWER_WITHIN, answer).await {
            return answer.map_err(|OtherState| Unanswered::OtherState);
        }
        self.forget_closed();
        Err(Unanswered::Busy)
    }

    /// Drops the questions whose askers have gone.
    fn forget_closed(&self) {
        let mut book = self.book();
        let mut closed = 0;
        for questions in book.questions.values_mut() {
            closed += questions.extract_if(.., |question| question.reply.is_closed()).count();
        }
        self.0.waiting.fetch_sub(closed, Ordering::Relaxed);
    }
}

/// Asks the replica of a partition that this node holds. Where it was not known for `max_age` that it has all that is committed, Kafka is asked
/// for the end of the changelog first.
///
/// # Errors
/// See [`Unanswered`].
pub async fn query(
    log: Arc<dyn Log>,
    statuses: &Statuses,
    partition: PartitionId,
    query: Query,
    max_age: Duration,
) -> Result<Dated, Unanswered> {
    let status = statuses.get(partition).ok_or(Unanswered::NotHere)?;
    let role =
        Some(status.role).filter(|role| matches!(role, Role::Active | Role::Standby)).ok_or(Unanswered::NotHere)?;
    let mut level_at = status.level_at;
    if level_at.is_none_or(|at| at.elapsed() > max_age) {
        let (now, queries) = (Instant::now(), statuses.queries().clone());
        let looked = tokio::task::spawn_blocking(move || queries.is_level(&*log, partition, status.applied));
        if let Ok(Ok(true)) = looked.await {
            level_at = level_at.max(Some(now));
            statuses.update(partition, |status| status.level_at = status.level_at.max(Some(now)));
        }
    }
    let stale = || Unanswered::Stale(level_at.map(|at| at.elapsed()));
    let level_at = level_at.filter(|at| at.elapsed() <= max_age).ok_or_else(stale)?;
    let answer = statuses.queries().ask(partition, query).await?;
    let lag_records = statuses.get(partition).map_or(0, |status| status.lag_records());
    Ok(Dated { answer, role, lag_records, age: level_at.elapsed() })
}

impl Queries {
    /// Whether nothing is committed behind this place of a changelog. Markers and aborted records may stand there.
    fn is_level(&self, log: &dyn Log, partition: PartitionId, next: Offset) -> Result<bool, LogError> {
        let (_, end) = log.bounds(Topic::Changelog, partition)?;
        if end <= next || self.book().empty_ends.get(&partition) == Some(&(next, end)) {
            return Ok(true);
        }
        let mut reader = log.reader(Topic::Changelog, "query")?;
        reader.assign(partition, next)?;
        let (begin, mut found) = (Instant::now(), None);
        while found.is_none() && begin.elapsed() < LOOK_WITHIN {
            reader.poll(LOOK_WITHIN, &mut |event| {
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
