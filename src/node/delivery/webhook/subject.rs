//! The undelivered events of a subject that has had a failure, and the order in which the webhook gets them.
//!
//! The oldest event is sent first. If the webhook keeps refusing that event, later events may overtake it. If the webhook then
//! accepts the older event after all, the newest event is sent again.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hotspare_types::Offset;

use super::resend::FROM_STATE;
use crate::event::{Key, Record};
use crate::failure::{BACKOFF_MAX, Failure};
use crate::feed::Feed;

/// How long a refused event blocks later events. Including the wait for the next retry, that is less than 30 s.
const ORDER_KEPT_FOR: Duration = Duration::from_secs(20);
/// A refused event is given up at this age, which outlasts a weekend.
const AGE_MAX: Duration = Duration::from_hours(72);

#[derive(Clone, Copy)]
struct Entry {
    offset: Offset,
    id: Key,
    failures: u32,
    /// Whether the webhook has already accepted this event once.
    is_repeat: bool,
}

impl Entry {
    fn of(record: &Record) -> Self {
        Self { offset: record.offset, id: record.event.id, failures: 0, is_repeat: false }
    }
}

pub(super) struct Subject {
    /// Oldest first.
    waiting: VecDeque<Entry>,
    /// The event to send next. `None` until the next pass.
    pub(super) offer: Option<Offset>,
    /// The newest event, if it comes from the state and so cannot be read again.
    pub(super) open_alarm: Option<Record>,
    /// The commit time of the oldest event, as of the last attempt.
    pub(super) committed_at: Instant,
    refused_since: Option<Instant>,
    /// The newest event that has overtaken an older event.
    ahead: Option<Entry>,
    /// The last event that the webhook has accepted out of order, after `ahead`.
    late: Option<Entry>,
    /// A later event for which the webhook was unavailable. The attempt for the oldest event may have used up a rate limit.
    unanswered: Option<Offset>,
    /// The current pass has begun without the oldest event.
    skips_oldest: bool,
}

impl Subject {
    pub(super) fn new(committed_at: Instant) -> Self {
        Self {
            waiting: VecDeque::with_capacity(1),
            offer: None,
            open_alarm: None,
            committed_at,
            refused_since: None,
            ahead: None,
            late: None,
            unanswered: None,
            skips_oldest: false,
        }
    }

    pub(super) fn push(&mut self, record: &Record) {
        if record.offset == FROM_STATE {
            self.open_alarm = Some(record.clone());
            if self.ahead.is_some_and(|ahead| ahead.id == record.event.id) {
                self.note_ahead(record);
            }
        } else if self.open_alarm.take().is_some() {
            self.waiting.pop_back_if(|entry| entry.offset == FROM_STATE);
            self.ahead.take_if(|entry| entry.offset == FROM_STATE);
            self.offer.take_if(|offset| *offset == FROM_STATE);
        }
        // A newer event restores the order too, and must not wait for a repeat that the webhook refuses.
        let is_outdated =
            |entry: &mut Entry| entry.is_repeat && entry.offset < record.offset && record.offset != FROM_STATE;
        if let Some(repeat) = self.waiting.pop_back_if(is_outdated) {
            self.offer.take_if(|offset| *offset == repeat.offset);
        }
        if let Err(index) = self.find(record.offset) {
            self.waiting.insert(index, Entry::of(record));
        }
    }

    /// Records that the webhook may have received this event before earlier events.
    pub(super) fn note_ahead(&mut self, record: &Record) {
        if self.ahead.is_none_or(|ahead| ahead.offset < record.offset) {
            self.ahead = Some(Entry::of(record));
        }
    }

    fn find(&self, offset: Offset) -> Result<usize, usize> {
        self.waiting.binary_search_by_key(&offset, |entry| entry.offset)
    }

    /// The offsets of the undelivered events that are in the topic.
    pub(super) fn offsets(&self) -> impl DoubleEndedIterator<Item = Offset> {
        self.waiting.iter().map(|entry| entry.offset).filter(|offset| *offset != FROM_STATE)
    }

    pub(super) fn is_done(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn begin_pass(&mut self) {
        self.offer = self.unanswered.take().filter(|offset| !self.skips_oldest && self.find(*offset).is_ok());
        self.skips_oldest = self.offer.is_some();
        if !self.skips_oldest {
            self.offer_oldest();
        }
    }

    fn offer_oldest(&mut self) {
        self.offer = self.waiting.front().map(|entry| entry.offset);
    }

    pub(super) fn offered_open_alarm(&self) -> Option<Record> {
        if self.offer == Some(FROM_STATE) { self.open_alarm.clone() } else { None }
    }

    /// If the event is a repeat of the newest one, returns the offset of the late event that has caused it.
    pub(super) fn cause_of_repeat(&self, offset: Offset) -> Option<Offset> {
        let is_newest = self.ahead?.offset == offset && self.waiting.back()?.offset == offset;
        if is_newest { Some(self.late?.offset) } else { None }
    }

    pub(super) fn accept(&mut self, record: &Record) {
        let Ok(index) = self.find(record.offset) else { return };
        self.waiting.remove(index);
        let had_passed = self.ahead.is_some();
        if let Some(ahead) = self.ahead.filter(|ahead| ahead.offset > record.offset) {
            self.late = Some(Entry::of(record));
            if self.waiting.back().is_none_or(|newest| newest.offset < ahead.offset) {
                self.waiting.push_back(Entry { is_repeat: true, ..ahead });
            }
        } else {
            self.late = None;
            self.ahead = if index > 0 { Some(Entry::of(record)) } else { None };
        }
        self.offer = None;
        if index == 0 {
            self.committed_at = record.committed_at;
            self.refused_since = None;
            self.offer_oldest();
        } else if had_passed {
            // Continue only after the second overtaking event. The first may have succeeded only because the webhook has recovered.
            self.offer = self.next_to_pass().filter(|entry| entry.failures == 0).map(|entry| entry.offset);
        }
    }

    pub(super) fn give_up(&mut self, offset: Offset) {
        if let Ok(index) = self.find(offset) {
            self.waiting.remove(index);
        }
        self.offer_oldest();
    }

    /// Returns whether the event is given up.
    pub(super) fn fail(&mut self, record: &Record, failure: &Failure, feed: &Feed, now: Instant) -> bool {
        self.offer = None;
        let Ok(index) = self.find(record.offset) else { return false };
        self.waiting[index].failures += 1;
        if index > 0 {
            // Without a response, the event may have arrived.
            if !failure.is_refusal() {
                self.note_ahead(record);
                self.unanswered = Some(record.offset);
            }
            return false;
        }
        self.committed_at = record.committed_at;
        if !failure.is_refusal() || now - *self.refused_since.get_or_insert(now) < ORDER_KEPT_FOR {
            return false;
        }
        if now - record.committed_at >= AGE_MAX && self.has_ended(record) {
            self.give_up(record.offset);
            return true;
        }
        if feed.may_reorder(record.event.subject, now) {
            self.offer = self.next_to_pass().map(|entry| entry.offset);
        }
        false
    }

    /// Chooses the event that overtakes next: the one with the fewest failures, preferably one that the webhook cannot have received.
    /// A `cleared` event never overtakes its own `raised` event.
    fn next_to_pass(&self) -> Option<&Entry> {
        let pairs = self.waiting.iter().zip(self.waiting.iter().skip(1));
        let may_pass = pairs.filter(|(before, entry)| before.id != entry.id).map(|(_, entry)| entry);
        let may_be_known = |entry: &Entry| self.ahead.is_some_and(|ahead| entry.offset <= ahead.offset);
        may_pass.min_by_key(|entry| (entry.failures, may_be_known(entry)))
    }

    fn has_ended(&self, oldest: &Record) -> bool {
        let is_end = |entry: &Entry| entry.id == oldest.event.id && entry.offset != FROM_STATE;
        !oldest.event.is_raised || self.waiting.iter().skip(1).any(is_end)
    }

    /// Whether an event has overtaken another, or soon may. The position records this in advance, for a successor.
    pub(super) fn may_be_reordered(&self, now: Instant) -> bool {
        let is_nearly_due = self.refused_since.is_some_and(|since| now - since + BACKOFF_MAX >= ORDER_KEPT_FOR);
        let has_later_alarm = self.waiting.front().zip(self.waiting.back()).is_some_and(|(old, new)| old.id != new.id);
        self.ahead.is_some() || (is_nearly_due && has_later_alarm)
    }

    /// The offsets from which a successor must send: one for each overtaken alarm, and one for the rest of the subject.
    /// The `late` event counts as undelivered until the webhook has accepted the newest event again.
    pub(super) fn exceptions(&self, subject: Key) -> impl Iterator<Item = (Key, Offset)> {
        let passed = self.ahead.map_or(0, |ahead| self.waiting.partition_point(|entry| entry.offset < ahead.offset));
        let alarms = self.late.iter().chain(self.waiting.range(..passed)).map(|entry| (entry.id, entry.offset));
        let rest = self.waiting.get(passed).map(|entry| (subject, entry.offset));
        alarms.chain(rest).filter(|(_, offset)| *offset != FROM_STATE)
    }
}
