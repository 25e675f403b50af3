//! Pages through one rule's open alarms in the state, for a webhook that lacks their `raised` events.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use hotspare_types::Offset;
use hotspare_windows::store::Cursor;

use crate::event::{Event, Key, Record};
use crate::feed::RETRY_DELAY;
use crate::ports::{OpenAlarms, PageQuery};

/// The offset of an event that comes from the state. It is newer than all events that were read.
pub(super) const FROM_STATE: Offset = Offset(i64::MAX);
const PAGE_SIZE: usize = 256;

enum Stage {
    Due(Option<Cursor>, Instant),
    Requested,
    LastPage,
}

pub(super) struct Resend {
    began_at: Instant,
    stage: Stage,
    events: VecDeque<Arc<Event>>,
    /// The page's events wait until the topic is read up to this offset. Otherwise a `raised` event could overtake the
    /// `cleared` event of the subject's previous alarm.
    page_end: Offset,
    /// The alarms with an event in the topic since the resend began. They are skipped, because a page may be older than that event.
    superseded: BTreeSet<Key>,
}

impl Resend {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            began_at: now,
            stage: Stage::Due(None, now),
            events: VecDeque::new(),
            page_end: Offset(0),
            superseded: BTreeSet::new(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::LastPage) && self.events.is_empty()
    }

    pub(super) fn supersede(&mut self, id: Key) {
        if !self.is_done() {
            self.superseded.insert(id);
        }
    }

    /// Returns the page to request now.
    pub(super) fn begin_page(&mut self, rule: &Arc<str>, now: Instant) -> Option<PageQuery> {
        let Stage::Due(from, at) = self.stage else { return None };
        if now < at || !self.events.is_empty() {
            return None;
        }
        self.stage = Stage::Requested;
        Some(PageQuery { rule: Some(Arc::clone(rule)), from, count: PAGE_SIZE })
    }

    /// The page includes the commits up to `end`.
    pub(super) fn take_page(&mut self, page: Option<OpenAlarms>, end: Offset, now: Instant) {
        let Some(page) = page else {
            self.stage = Stage::Due(None, now + RETRY_DELAY);
            return;
        };
        self.events.extend(page.events.iter().filter_map(|text| Event::parse(text.as_bytes())));
        self.page_end = end;
        self.stage = if page.next.is_some() { Stage::Due(page.next, now) } else { Stage::LastPage };
    }

    /// The topic has been read up to `read`.
    pub(super) fn pop(&mut self, read: Offset) -> Option<Record> {
        while read >= self.page_end {
            let event = self.events.pop_front()?;
            if !self.superseded.contains(&event.id) {
                return Some(Record { event, offset: FROM_STATE, timestamp_ms: 0, committed_at: self.began_at });
            }
        }
        None
    }
}
