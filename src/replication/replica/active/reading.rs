//! Applies what one poll of the input returns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Record};
use hotspare_machine::record::InputRecord;
use hotspare_machine::state_machine::{Arrival, MachineSettings as _, StateMachine};
use hotspare_types::metrics::catalogue::KAFKA_ERRORS;
use hotspare_types::{Offset, WallTime};

use super::clock::Now;
use super::{ActiveLoop, InputGate, fire_timers};
use crate::machine::Replica;
use crate::pacer::Limits;

/// Where the active is in its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadPosition {
    /// Unread records may exist.
    Unread,
    AtEnd,
    /// The only unread input follows a producer's open transaction at this offset, which was noticed at this time.
    Undecided(Offset, Instant),
}

pub(super) enum ReadOutcome {
    More,
    /// A commit is needed before a delivered record can be applied, so that record must be read again.
    Full,
    /// The gate holds the next record.
    Held,
    /// The state machine has panicked on the record at this offset, so the batch must be read again.
    Again(Offset),
    /// The input has lost its records from this offset on.
    Truncated(Offset),
    Lost(String),
}

/// Applies the records of one poll to the open batch.
struct Applier<'a, M: StateMachine> {
    replica: &'a mut Replica<M>,
    gate: Option<&'a mut Box<dyn InputGate<M>>>,
    limits: Limits,
    /// Only the record that was begun under the old rules may precede their migration.
    stops_after_record: bool,
    oldest_ms: &'a mut Option<i64>,
    is_full: &'a AtomicBool,
}

impl<M: StateMachine> Applier<'_, M> {
    /// Returns an outcome unless the whole record was applied.
    #[inline]
    fn apply(&mut self, fetched: &Record<'_>, now_ms: i64) -> Result<(), ReadOutcome> {
        let Record { offset, timestamp_ms, is_append_time, key, value, later_key, .. } = *fetched;
        let state = self.replica.state_mut();
        if let Some(key) = later_key {
            state.prefetch(key);
        }
        let record = InputRecord { offset, timestamp_ms, key, value, headers: fetched.headers() };
        if let Some(gate) = &mut self.gate
            && !state.is_mid_record()
            && !gate.admit(state, &record)
        {
            return Err(ReadOutcome::Held);
        }
        let arrival = Arrival { offset, timestamp_ms, is_append_time, now_ms };
        if !fire_timers(state, self.limits, |state, max| state.advance_time(arrival, max)) {
            return Err(ReadOutcome::Full);
        }
        *self.oldest_ms = Some(self.oldest_ms.map_or(timestamp_ms, |oldest_ms| oldest_ms.min(timestamp_ms)));
        loop {
            let applied = self.replica.apply(&record);
            let is_full = self.stops_after_record
                || self.limits.is_full(self.replica.pending())
                || self.replica.has_poisoned(offset..=offset);
            self.is_full.store(is_full, Ordering::Relaxed);
            if applied.is_err() {
                return Err(ReadOutcome::Again(offset));
            }
            if !self.replica.state().is_mid_record() {
                return Ok(());
            }
            if is_full {
                return Err(ReadOutcome::Full);
            }
        }
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    /// Applies what one fetch returns. Unless it `insists`, it stops waiting when a query arrives or the directive changes.
    pub(super) async fn read(&mut self, wait: Duration, insists: bool) -> ReadOutcome {
        self.follow_cluster_time();
        let Self { tenure, owned, input, next_input, position, clock, contact, .. } = self;
        let status = &tenure.status;
        let is_full = AtomicBool::new(false);
        let mut applier = Applier {
            gate: self.gate.as_mut().filter(|gate| gate.is_needed(owned.replica.state())),
            stops_after_record: owned.replica.settings().needs_migration(),
            replica: &mut owned.replica,
            limits: self.pace.limits,
            oldest_ms: &mut self.oldest_ms,
            is_full: &is_full,
        };
        let mut outcome = ReadOutcome::More;
        let mut read_ms = None;
        let mut failure = None;
        let mut sink = |event: Event<'_>| match event {
            _ if !matches!(outcome, ReadOutcome::More) => {}
            Event::Record(_, record) if record.offset < *next_input => {}
            Event::Record(..) if is_full.load(Ordering::Relaxed) => outcome = ReadOutcome::Full,
            Event::Record(_, record) => {
                *position = ReadPosition::Unread;
                clock.timestamp_ms = Some(record.timestamp_ms);
                clock.is_append_time = record.is_append_time;
                let now_ms = *read_ms.get_or_insert_with(|| {
                    let now = Now::read();
                    let now_ms = clock.real_time_ms(now);
                    contact.received(now.instant, now_ms);
                    contact.note_growth(*status.topic_grown_at.lock(), now.showing(now_ms));
                    contact.note_blockage(status.log_end_evidence(), record.is_append_time, now.showing(now_ms));
                    if let Some(seen) = contact.observation(None) {
                        applier.replica.state_mut().observe_input(*next_input, seen);
                    }
                    now_ms
                });
                if clock.needs_broker_time(record.timestamp_ms, now_ms) {
                    outcome = ReadOutcome::Full;
                    return;
                }
                match applier.apply(&record, now_ms) {
                    Ok(()) => *next_input = Offset(record.offset.0 + 1),
                    Err(stopped) => outcome = stopped,
                }
            }
            Event::End(_, end) => {
                *next_input = (*next_input).max(end);
                *position = ReadPosition::AtEnd;
                applier.replica.state_mut().limit_history(*next_input);
                status.update(|status| {
                    status.input_lag_records = Some(0);
                    status.waiting.set_unread(false, Instant::now());
                });
            }
            Event::Undecided(_, offset) => *position = ReadPosition::Undecided(offset, Instant::now()),
            Event::Error(_, LogError::Truncated { offset }) => outcome = ReadOutcome::Truncated(Offset(offset)),
            // End the tenure. The next promotion finds the exact cause and tells the operator how to repair it.
            Event::Error(_, error @ (LogError::OffsetOutOfRange { .. } | LogError::TopicRecreated { .. })) => {
                outcome = ReadOutcome::Lost(format!(
                    "the input cannot be resumed at offset {next_input}: {error}. Repair: hotspare restart-input --from start --all"
                ));
            }
            Event::Error(_, error) => {
                status.node.meters().count(&KAFKA_ERRORS, &["input", error.class()]);
                failure = Some(error.to_string());
            }
        };
        tokio::select! {
            biased;
            () = input.recv(wait, &is_full, &mut sink) => {}
            () = status.queries.arrived.notified(), if !insists => {}
            () = status.log_end.answered.notified(), if !insists => {}
            () = tenure.directives.changed(), if !insists => {}
        }
        self.publish_input(read_ms.is_some(), failure);
        outcome
    }

    fn follow_cluster_time(&mut self) {
        let now = Now::read();
        if self.clock.follow_cluster(self.tenure.status.node.cluster_time(), now) {
            self.contact.leap_to(self.clock.real_time_ms(now));
            // An interruption of the next fetch must not replace this one.
            if let Some(seen) = self.contact.observation(None) {
                self.owned.replica.state_mut().observe_input(self.next_input, seen);
            }
        }
    }

    fn publish_input(&mut self, has_records: bool, failure: Option<String>) {
        let partition = self.tenure.partition;
        let now = Now::read();
        let clock = self.owned.replica.state().clock();
        let fetch = self.input.fetch_status(partition);
        self.clock.observe(fetch.and_then(|fetch| fetch.observed), self.next_input);
        let now_ms = self.clock.real_time_ms(now);
        let is_ahead = clock.is_used && clock.is_ahead(now_ms);
        self.contact.polled(fetch, now.instant, now_ms);
        let blocked_since =
            self.contact.note_blockage(self.tenure.status.log_end_evidence(), false, now.showing(now_ms));
        self.contact.note_growth(*self.tenure.status.topic_grown_at.lock(), now.showing(now_ms));
        let seen = self.contact.observation(*self.tenure.status.topic_record_ms.lock());
        let silence = seen.and_then(|seen| self.owned.replica.state_mut().observe_input(self.next_input, seen));
        let is_retired = self.owned.replica.settings().is_retired();
        let has_nothing_to_commit = self.in_flight.is_none() && self.owned.replica.pending().is_empty();
        self.tenure.status.update(|status| {
            status.activity.looped_at = now.instant;
            if is_retired {
                status.backlog.settle(Offset(i64::MAX), now.instant);
            } else if has_nothing_to_commit {
                // Nobody waits for the commit of markers and aborted records.
                status.backlog.settle(self.next_input, now.instant);
            }
            status.backlog.allow(self.pace.interval.length);
            status.open_transaction = match self.position {
                ReadPosition::Undecided(offset, since) => Some((offset, since)),
                ReadPosition::Unread | ReadPosition::AtEnd => None,
            };
            status.input.polled(fetch, has_records, failure, now.instant);
            status.waiting.polled(status.input.overdue_since(now.instant), has_records || fetch.is_some());
            if has_records {
                status.waiting.set_unread(false, now.instant);
            }
            status.input.silence = silence;
            status.input.blocked_since = blocked_since;
            status.input.commit_interval = Some(self.pace.interval);
            status.input.last_record_ms = if clock.is_used { self.contact.last_record_ms() } else { None };
            status.input.timestamp_ms = self.clock.timestamp_ms;
            status.input.log_time_ahead = is_ahead.then_some(WallTime(clock.log_time_ms));
        });
    }
}
