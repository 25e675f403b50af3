//! Decides which events of a partition are sent next, and when one is given up.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_types::Offset;

use crate::event::Event;

/// The topic is not read while this many events wait.
const EVENTS_MAX: usize = 1_000;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_mins(5);
/// The attempts for an event whose content the receiver rejects.
const ATTEMPTS_MIN: u32 = 5;
/// A receiver that fails half of all requests at random gives this many strikes to one event in a million.
const STRIKES_MAX: u32 = 20;

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    /// `None` without a response.
    pub(crate) status: Option<u16>,
    pub(crate) retry_after: Option<Duration>,
    pub(crate) text: String,
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self { status: None, retry_after: None, text }
    }
}

/// Where the alarm topic has an event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// The offset from which a successor would find it again.
    pub(crate) offset: Offset,
    pub(crate) timestamp_ms: i64,
}

struct Entry {
    event: Arc<Event>,
    /// `None` for an open alarm that is sent again.
    origin: Option<Origin>,
    is_in_flight: bool,
    refusals: Option<Refusals>,
}

#[derive(Clone, Copy)]
struct Refusals {
    count: u32,
    /// The refusals before which the receiver had accepted another event. They show that the fault is in this one.
    strikes: u32,
    /// The receiver's count of accepted requests at the last refusal.
    accepted: u64,
    retry_at: Instant,
}

/// The events of one request.
#[derive(Default)]
pub(crate) struct Batch {
    numbers: Vec<u64>,
    pub(crate) events: Vec<Arc<Event>>,
}

#[derive(Default)]
pub(crate) struct Queue {
    entries: BTreeMap<u64, Entry>,
    pushed: u64,
    /// How often the receiver was unavailable in a row.
    outages: u32,
    paused_until: Option<Instant>,
    /// Limits the rate of requests to a receiver that refuses everything.
    retries_paused_until: Option<Instant>,
    last_failure: Option<String>,
}

fn backoff(failures: u32) -> Duration {
    BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX)
}

impl Queue {
    pub(crate) fn push(&mut self, event: Arc<Event>, origin: Option<Origin>) {
        let is_waiting = |it: &Entry| it.event.key == event.key && it.event.fields.id == event.fields.id;
        if origin.is_some() || !self.entries.values().any(is_waiting) {
            self.pushed += 1;
            self.entries.insert(self.pushed, Entry { event, origin, is_in_flight: false, refusals: None });
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn has_room(&self) -> bool {
        self.entries.len() < EVENTS_MAX
    }

    /// Whether events that are pushed now would go first, because only refused alarms wait.
    pub(crate) fn is_idle(&self) -> bool {
        let mut keys = HashSet::new();
        self.has_room() && self.entries.values().all(|it| !keys.insert(it.event.key) || it.refusals.is_some())
    }

    /// The oldest event of the topic that is neither delivered nor given up.
    pub(crate) fn oldest(&self) -> Option<Origin> {
        self.entries.values().find_map(|entry| entry.origin)
    }

    /// The last failure, while the oldest event waits because of one.
    pub(crate) fn failure(&self) -> Option<&String> {
        let first = self.entries.values().next()?;
        self.last_failure.as_ref().filter(|_| self.outages > 0 || first.refusals.is_some())
    }

    /// Takes up to `max` events of different alarms. An event that was refused goes alone.
    pub(crate) fn take(&mut self, max: usize, now: Instant) -> Option<Batch> {
        if self.paused_until > Some(now) {
            return None;
        }
        let mut batch = Batch::default();
        let mut keys = HashSet::new();
        for (number, entry) in self.entries.iter_mut().take(EVENTS_MAX) {
            let may_retry =
                |it: Refusals| batch.events.is_empty() && self.retries_paused_until.max(Some(it.retry_at)) <= Some(now);
            if !keys.insert(entry.event.key) || entry.is_in_flight || !entry.refusals.is_none_or(may_retry) {
                continue;
            }
            entry.is_in_flight = true;
            batch.numbers.push(*number);
            batch.events.push(Arc::clone(&entry.event));
            if batch.events.len() == max || entry.refusals.is_some() {
                break;
            }
        }
        (!batch.events.is_empty()).then_some(batch)
    }

    /// Returns how many of the events came from the topic.
    pub(crate) fn succeed(&mut self, batch: &Batch) -> usize {
        self.outages = 0;
        self.retries_paused_until = None;
        batch.numbers.iter().filter_map(|number| self.entries.remove(number)?.origin).count()
    }

    /// Schedules a retry, or drops the event and returns it. `accepted` counts the requests that the receiver has accepted so far.
    pub(crate) fn fail(&mut self, batch: &Batch, failure: &Failure, accepted: u64, now: Instant) -> Option<Arc<Event>> {
        self.last_failure = Some(failure.text.clone());
        let is_unavailable = matches!(failure.status, None | Some(408 | 429 | 502..=504));
        if is_unavailable && self.paused_until <= Some(now) {
            let wanted = failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
            self.paused_until = Some(now + backoff(self.outages).max(wanted));
            self.outages += 1;
        }
        self.retries_paused_until = Some(now + BACKOFF_MIN);
        for number in &batch.numbers {
            let entry = self.entries.get_mut(number)?;
            entry.is_in_flight = false;
            if is_unavailable {
                continue;
            }
            let last = entry.refusals.unwrap_or(Refusals { count: 0, strikes: 0, accepted, retry_at: now });
            let strikes = last.strikes + u32::from(accepted > last.accepted);
            let count = last.count + 1;
            entry.refusals = Some(Refusals { count, strikes, accepted, retry_at: now + backoff(last.count) });
            let strikes_needed = match failure.status {
                Some(413 | 422) => 0,
                // Many receivers also answer a wrong signature with 400.
                Some(400 | 409) => 1,
                _ => STRIKES_MAX,
            };
            if count >= ATTEMPTS_MIN && strikes >= strikes_needed {
                return self.entries.remove(number).map(|entry| entry.event);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
