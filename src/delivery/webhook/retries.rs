//! Retries the events of one rule without keeping them in memory.
//!
//! After a failure, the event's subject is *parked*: only the range of its waiting offsets is kept, and other subjects pass it. Each
//! *pass* reads these ranges from the topic again. A subject leaves a pass at its first failure, which keeps its events in order.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_types::Offset;

use super::scan::Scan;
use crate::event::{Event, Key, Record, after};
use crate::failure::{BACKOFF_MAX, BACKOFF_MIN, Failure, backoff};

/// After an event has been refused for this long, its alarm is parked alone, and later alarms of the subject pass it.
const ORDER_KEPT_FOR: Duration = Duration::from_secs(30);
/// Limits the alarms that are parked alone. The state limits the subjects.
const PARKED_ALONE_MAX: usize = 10_000;
/// A refused event is given up at this age, which outlasts a weekend.
const AGE_MAX: Duration = Duration::from_hours(72);

#[derive(Clone, Copy)]
pub(super) struct Parked {
    pub(super) next: Offset,
    end: Offset,
    /// `end` at the beginning of the current pass. `None` unless the events take part in it.
    pass_end: Option<Offset>,
    /// Of the event that was tried last.
    pub(super) committed_at: Instant,
    refused_since: Option<Instant>,
}

pub(super) struct Retries {
    /// By subject, or by the id of an alarm that is parked alone.
    pub(super) parked: BTreeMap<Key, Parked>,
    pub(super) scan: Scan,
    /// `None` during a pass.
    next_pass_at: Option<Instant>,
    backoff: Duration,
}

impl Retries {
    pub(super) fn new(now: Instant) -> Self {
        Self { parked: BTreeMap::new(), scan: Scan::default(), next_pass_at: Some(now), backoff: Duration::ZERO }
    }

    fn key(&self, event: &Event) -> Key {
        if self.parked.contains_key(&event.id) { event.id } else { event.subject }
    }

    pub(super) fn is_parked(&self, event: &Event) -> bool {
        self.parked.contains_key(&self.key(event))
    }

    /// Takes a new event that has failed, or whose subject is parked.
    pub(super) fn park(&mut self, record: &Record, now: Instant) {
        let key = self.key(&record.event);
        let end = after(record.offset);
        if let Some(parked) = self.parked.get_mut(&key) {
            parked.end = parked.end.max(end);
            return;
        }
        if let Some(at) = &mut self.next_pass_at {
            *at = if self.parked.is_empty() { now + BACKOFF_MIN } else { (now + BACKOFF_MIN).min(*at) };
        }
        self.backoff = Duration::ZERO;
        let committed_at = record.committed_at;
        self.parked.insert(key, Parked { next: record.offset, end, pass_end: None, committed_at, refused_since: None });
    }

    pub(super) fn is_in_pass(&self, record: &Record) -> bool {
        let Some(parked) = self.parked.get(&self.key(&record.event)) else { return false };
        parked.pass_end.is_some_and(|end| (parked.next..end).contains(&record.offset))
    }

    /// Moves past an event that was accepted or given up.
    pub(super) fn finish(&mut self, record: &Record) {
        self.backoff = Duration::ZERO;
        let key = self.key(&record.event);
        let Some(parked) = self.parked.get_mut(&key) else { return };
        parked.next = after(record.offset);
        parked.committed_at = record.committed_at;
        parked.refused_since = None;
        if parked.next >= parked.end {
            self.parked.remove(&key);
        }
    }

    /// Returns whether the event is given up.
    pub(super) fn fail(&mut self, record: &Record, failure: &Failure, now: Instant) -> bool {
        let key = self.key(&record.event);
        let has_room = self.parked.len() < PARKED_ALONE_MAX;
        let Some(parked) = self.parked.get_mut(&key) else { return false };
        parked.next = record.offset;
        parked.committed_at = record.committed_at;
        parked.pass_end = None;
        if !failure.is_refusal() || now - *parked.refused_since.get_or_insert(now) < ORDER_KEPT_FOR {
            return false;
        }
        if now - record.committed_at >= AGE_MAX {
            self.finish(record);
            return true;
        }
        if key == record.event.subject && after(record.offset) < parked.end && has_room {
            let alone = *parked;
            self.finish(record);
            self.parked.insert(record.event.id, alone);
        }
        false
    }

    /// Begins, continues or ends a pass. Call it only while no retry is in flight.
    pub(super) fn advance(&mut self, now: Instant) {
        if !self.scan.records.is_empty() || !self.scan.may_load(now) {
            return;
        }
        match self.next_pass_at {
            Some(at) if now < at || self.parked.is_empty() => return,
            Some(_) => {
                self.next_pass_at = None;
                self.parked.values_mut().for_each(|parked| parked.pass_end = Some(parked.end));
                self.seek(Offset(0));
            }
            None => {
                if let Some(offset) = self.scan.start() {
                    self.seek(offset);
                }
            }
        }
        if self.scan.is_empty() {
            self.end_pass(now);
        }
    }

    /// Skips the offsets that no subject in the pass needs.
    fn seek(&mut self, from: Offset) {
        let ranges = self.parked.values().filter_map(|parked| Some(parked.next.max(from)..parked.pass_end?));
        let ranges = ranges.filter(|offsets| !offsets.is_empty());
        self.scan.unloaded = ranges.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
    }

    fn end_pass(&mut self, now: Instant) {
        self.parked.retain(|_, parked| {
            if let Some(end) = parked.pass_end.take() {
                parked.next = end;
            }
            parked.next < parked.end
        });
        self.backoff = backoff(self.backoff, BACKOFF_MAX);
        self.next_pass_at = Some(now + self.backoff);
    }
}
