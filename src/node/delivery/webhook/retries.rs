//! Retries the events of one rule without keeping them in memory.
//!
//! After a failure, the event's subject is *parked*: only the offsets of its events are kept, and other subjects overtake it.
//! Each *pass* of retries reads the parked events from the topic again.
//! A subject stays in the pass for as long as the webhook accepts its oldest event.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_types::Offset;

use super::resend::FROM_STATE;
use super::scan::Scan;
use super::subject::Subject;
use crate::event::{Key, Record, after};
use crate::failure::{BACKOFF_MAX, BACKOFF_MIN, Failure, backoff};
use crate::feed::Feed;
use crate::messages::Batch;

pub(super) struct Retries {
    pub(super) parked: BTreeMap<Key, Subject>,
    /// The rest of the current pass.
    pub(super) scan: Scan,
    next_pass_at: Instant,
    backoff: Duration,
}

impl Retries {
    pub(super) fn new(now: Instant) -> Self {
        Self { parked: BTreeMap::new(), scan: Scan::default(), next_pass_at: now, backoff: Duration::ZERO }
    }

    /// Takes a new event that has failed, or whose subject is parked.
    pub(super) fn park(&mut self, record: &Record, now: Instant) {
        self.hurry(now);
        self.parked.entry(record.event.subject).or_insert_with(|| Subject::new(record.committed_at)).push(record);
    }

    fn hurry(&mut self, now: Instant) {
        let soon = now + BACKOFF_MIN;
        self.next_pass_at = if self.parked.is_empty() { soon } else { soon.min(self.next_pass_at) };
        self.backoff = Duration::ZERO;
    }

    /// Adds a batch that was loaded from the offset `start`.
    pub(super) fn take_batch(&mut self, start: Offset, batch: Batch) {
        // Compaction removes records without an error.
        let is_missing = |offset: &Offset| {
            (start..batch.next).contains(offset) && batch.records.binary_search_by_key(offset, |it| it.offset).is_err()
        };
        self.parked.retain(|_, subject| {
            while let Some(offset) = subject.offer.filter(is_missing) {
                subject.give_up(offset);
            }
            !subject.is_done()
        });
        self.scan.end_load(batch);
    }

    pub(super) fn accept(&mut self, record: &Record, now: Instant) {
        let Some(subject) = self.parked.get_mut(&record.event.subject) else { return };
        subject.accept(record);
        self.hurry(now);
        self.follow_up(record.event.subject);
    }

    /// Returns whether the event is given up.
    pub(super) fn fail(&mut self, record: &Record, failure: &Failure, feed: &Feed, now: Instant) -> bool {
        let subject = self.parked.get_mut(&record.event.subject);
        let is_given_up = subject.is_some_and(|subject| subject.fail(record, failure, feed, now));
        self.follow_up(record.event.subject);
        is_given_up
    }

    /// Moves the subject's next event to the front. A delay would give the webhook time to recover, and to accept that event out of order.
    fn follow_up(&mut self, key: Key) {
        let Some(subject) = self.parked.get(&key) else { return };
        if subject.is_done() {
            self.parked.remove(&key);
        } else if let Some(record) = subject.offered_open_alarm() {
            self.scan.records.push_front(record);
        } else if let Some(index) = self.scan.records.iter().position(|record| Some(record.offset) == subject.offer) {
            self.scan.records.make_contiguous()[..=index].rotate_right(1);
        }
    }

    /// Begins or continues a pass. Call it only while no retry is queued or in flight.
    pub(super) fn advance(&mut self, now: Instant) {
        if self.scan.is_loading {
            return;
        }
        if self.scan.is_empty() && !self.parked.is_empty() && self.next_pass_at <= now {
            self.backoff = backoff(self.backoff, BACKOFF_MAX);
            self.next_pass_at = now + self.backoff;
            self.scan.unloaded = Some(Offset(0)..FROM_STATE);
            for subject in self.parked.values_mut() {
                subject.begin_pass();
                self.scan.records.extend(subject.offered_open_alarm());
            }
        }
        // Skip the offsets that no subject in the pass needs.
        let Some(rest) = self.scan.unloaded.take() else { return };
        let needed = self.parked.values().filter_map(|subject| {
            let offer = subject.offer.filter(|offer| rest.contains(offer))?;
            Some(offer..after(subject.offsets().next_back()?).min(rest.end))
        });
        self.scan.unloaded = needed.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
    }
}
