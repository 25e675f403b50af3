//! Holds back the *history*: events from old input, or from before the webhook existed.
//! When the history ends, the webhook gets the alarms that are still open.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use hotspare_types::Offset;

use crate::event::{Key, Record, after};
use crate::position::Position;

pub(super) struct History {
    /// The events before this offset count as history too.
    live_from: Offset,
    cleared_from: Option<Offset>,
    /// Whether the state was imported, so that another cluster may already have delivered these events.
    is_imported: bool,
    /// The offsets of each rule's events, until the history ends.
    held: BTreeMap<Arc<str>, Range<Offset>>,
    /// The ids of the `raised` events without a `cleared` event.
    open: BTreeSet<Key>,
    ended_at: Instant,
}

impl History {
    pub(super) fn new(position: &Position, is_imported: bool, now: Instant) -> Self {
        let Position { live_from, cleared_from, .. } = *position;
        Self { live_from, cleared_from, is_imported, held: BTreeMap::new(), open: BTreeSet::new(), ended_at: now }
    }

    /// The offset of the first event that is held back.
    pub(super) fn start(&self) -> Option<Offset> {
        self.held.values().map(|offsets| offsets.start).min()
    }

    pub(super) fn includes(&self, record: &Record) -> bool {
        record.event.is_history || record.offset < self.live_from
    }

    pub(super) fn hold(&mut self, record: &Record) {
        let Record { event, offset, .. } = record;
        self.held.entry(Arc::clone(&event.rule)).or_insert(*offset..*offset).end = after(*offset);
        if event.is_raised {
            self.open.insert(event.id);
        } else {
            self.open.remove(&event.id);
        }
    }

    /// Returns the offsets that each rule has to load.
    pub(super) fn end(&mut self, now: Instant) -> BTreeMap<Arc<str>, Range<Offset>> {
        if !self.held.is_empty() {
            self.ended_at = now;
        }
        std::mem::take(&mut self.held)
    }

    /// Whether the record ends an alarm that the webhook may have got from the imported cluster, or before it lost its position.
    pub(super) fn owes(&self, record: &Record) -> bool {
        let Record { event, offset, .. } = record;
        let may_be_known =
            if event.is_history { self.is_imported } else { self.cleared_from.is_some_and(|from| from <= *offset) };
        !event.is_raised && may_be_known
    }

    pub(super) fn skips(&self, record: &Record) -> bool {
        let is_open = record.event.is_raised && self.open.contains(&record.event.id);
        self.includes(record) && !is_open && !self.owes(record)
    }

    /// Dates a history event to the end of the history, so that the time it was held back does not count as lag.
    pub(super) fn redate(&self, record: &mut Record) {
        if self.includes(record) {
            record.committed_at = self.ended_at;
        }
    }
}
