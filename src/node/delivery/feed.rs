//! Reads one partition of the alarm topic up to this node's last commit, and stores the position.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hotspare_kafka::LogError;
use hotspare_types::Offset;

use crate::event::{Key, Record};
use crate::lease::Lease;
use crate::messages::{Batch, Command, FeedId};
use crate::ports::Tenure;
use crate::position::{Position, SubjectFilter};

const STORE_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// An unchanged position is stored again at this interval, because Kafka expires a group's old offsets.
const STORE_INTERVAL_MAX: Duration = Duration::from_mins(1);
/// An alarm does not wait longer than this for a position that cannot be stored.
const STORE_AWAITED_FOR: Duration = Duration::from_secs(2);
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(250);
/// A cluster that never had alarm rules has no alarm topic, so a feed without rules retries less often.
const RETRY_DELAY_WITHOUT_RULES: Duration = Duration::from_secs(5);

enum Stage {
    Closed { failed_at: Option<Instant> },
    Opening,
    Idle,
    Reading,
}

pub(crate) struct Feed {
    pub(crate) id: FeedId,
    pub(crate) tenure: Tenure,
    pub(crate) lease: Lease,
    /// When the outbox first requested a page of open alarms that the replica has not returned yet.
    pub(crate) lacks_page_since: Option<Instant>,
    stage: Stage,
    /// The records after this node's last known commit. A successor may have written them.
    held: VecDeque<Record>,
    held_since: Instant,
    fetched: Offset,
    /// The value of `fetched` when the running tenure check began. A successful check copies it to `confirmed_end`.
    checking_end: Offset,
    confirmed_end: Offset,
    /// The partition's end offset when the reader first caught up.
    first_end: Option<Offset>,
    /// The position that was last opened or stored.
    pub(crate) position: Option<Position>,
    /// The reordered subjects in the last position that Kafka has acknowledged.
    stored_reordered: SubjectFilter,
    /// When the first attempt to store a position began since Kafka's last acknowledgement.
    storing_since: Option<Instant>,
    stored_at: Instant,
    /// When to check whether the position has changed. `None` while a position is being stored.
    store_at: Option<Instant>,
    read_error: Option<String>,
    store_error: Option<String>,
}

impl Feed {
    pub(crate) fn new(id: FeedId, tenure: Tenure, position: Option<Position>, now: Instant) -> Self {
        Self {
            id,
            tenure,
            lease: Lease::new(now),
            lacks_page_since: None,
            stage: Stage::Closed { failed_at: if position.is_some() { Some(now) } else { None } },
            held: VecDeque::new(),
            held_since: now,
            fetched: Offset(0),
            checking_end: Offset(0),
            confirmed_end: Offset(0),
            first_end: None,
            position,
            stored_reordered: SubjectFilter::default(),
            storing_since: None,
            stored_at: now,
            store_at: Some(now),
            read_error: None,
            store_error: None,
        }
    }

    /// The offset up to which the outbox has the records.
    pub(crate) fn next(&self) -> Offset {
        self.held.front().map_or(self.fetched, |record| record.offset)
    }

    /// The offset up to which the records are known to be of this tenure or an earlier one.
    pub(crate) fn own_end(&self) -> Offset {
        self.tenure.alarms_end.unwrap_or(self.confirmed_end)
    }

    /// Whether the outbox has all records of earlier tenures.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.first_end.is_some_and(|end| self.next() >= end)
    }

    pub(crate) fn held_since(&self) -> Option<Instant> {
        if self.held.is_empty() { None } else { Some(self.held_since) }
    }

    pub(crate) fn error(&self) -> Option<&String> {
        self.read_error.as_ref().or(self.store_error.as_ref())
    }

    pub(crate) fn opened(&mut self, position: &Position) {
        self.stage = Stage::Idle;
        self.fetched = position.read_from();
        self.position = Some(position.clone());
        self.stored_reordered = position.progress.reordered.clone();
        self.read_error = None;
    }

    pub(crate) fn failed_to_open(&mut self, error: String, now: Instant) {
        self.stage = Stage::Closed { failed_at: Some(now) };
        self.read_error = self.tenure.has_rules.then_some(error);
    }

    pub(crate) fn read(&mut self, mut batch: Batch, now: Instant) {
        if self.first_end.is_some() {
            // These records were just committed, whatever the wall clocks say.
            batch.records.iter_mut().for_each(|record| record.committed_at = now);
        }
        self.stage = Stage::Idle;
        self.held.extend(batch.records);
        self.held_since = now;
        self.fetched = self.fetched.max(batch.next);
        self.read_error = batch.error.map(|error| error.to_string());
        if batch.is_at_end {
            self.first_end.get_or_insert(self.fetched);
        }
    }

    pub(crate) fn pop_record(&mut self) -> Option<Record> {
        let end = self.own_end();
        self.held.pop_front_if(|record| record.offset < end)
    }

    pub(crate) fn confirmed(&mut self, is_confirmed: bool, now: Instant) {
        self.lease.end_check(is_confirmed, now);
        if is_confirmed {
            self.confirmed_end = self.checking_end;
        }
    }

    pub(crate) fn stored(&mut self, result: Result<(), LogError>, now: Instant) {
        self.store_at = Some(now + if result.is_ok() { STORE_INTERVAL_MIN } else { RETRY_DELAY });
        if let (Ok(()), Some(position)) = (&result, &self.position) {
            self.stored_reordered = position.progress.reordered.clone();
            self.storing_since = None;
        }
        self.store_error = result.err().map(|error| error.to_string());
    }

    /// Whether a later event of the subject may overtake a refused event. The stored position must list the subject first,
    /// so that a successor sends the subject's newest event last.
    pub(crate) fn may_reorder(&self, subject: Key, now: Instant) -> bool {
        let is_in_last = self.position.as_ref().is_some_and(|position| position.progress.reordered.contains(subject));
        let is_overdue = self.storing_since.is_some_and(|since| now - since >= STORE_AWAITED_FOR);
        (is_in_last && self.stored_reordered.contains(subject)) || is_overdue
    }

    pub(crate) fn may_store(&self, now: Instant) -> bool {
        self.store_at.is_some_and(|at| at <= now)
    }

    /// A replaced node must not overwrite its successor's position.
    pub(crate) fn store(&mut self, position: Position, now: Instant, commands: &mut Vec<Command>) {
        self.store_at = Some(now + STORE_INTERVAL_MIN);
        let is_stored = self.store_error.is_none() && self.position.as_ref() == Some(&position);
        if (is_stored && now < self.stored_at + STORE_INTERVAL_MAX) || !self.lease.acquire(now) {
            return;
        }
        self.store_at = None;
        self.stored_at = now;
        self.storing_since.get_or_insert(now);
        self.position = Some(position.clone());
        commands.push(Command::Store(self.id, position));
    }

    pub(crate) fn poll(&mut self, now: Instant, commands: &mut Vec<Command>) {
        let delay = if self.tenure.has_rules { RETRY_DELAY } else { RETRY_DELAY_WITHOUT_RULES };
        match self.stage {
            Stage::Closed { failed_at } if failed_at.is_none_or(|at| at + delay <= now) => {
                self.stage = Stage::Opening;
                commands.push(Command::Open(self.id, self.position.clone()));
            }
            Stage::Idle if self.held.is_empty() => {
                self.stage = Stage::Reading;
                commands.push(Command::Read(self.id));
            }
            Stage::Idle if self.tenure.alarms_end.is_none() => self.lease.request_check(),
            _ => {}
        }
        // Until this tenure's first commit, the check proves nothing, because the previous active would pass it too.
        if self.tenure.commit_began_at.is_some() && self.lease.begin_check(now) {
            self.checking_end = self.fetched;
            commands.push(Command::Confirm(self.id));
        }
    }
}
