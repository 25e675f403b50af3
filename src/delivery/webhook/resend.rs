//! Sends one rule's open alarms from the state, to a webhook that lacks their `raised` events. Rounds repeat until it has them all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_types::Offset;
use hotspare_windows::store::Cursor;

use crate::event::{Event, Key};
use crate::failure::{BACKOFF_MAX, backoff};
use crate::feed::RETRY_DELAY;
use crate::messages::{Command, FeedId};
use crate::ports::{OpenAlarms, PageQuery};

const PAGE_SIZE: usize = 256;

enum Stage {
    Waiting(Instant),
    Paging(Option<Cursor>),
    /// With the ids that the topic has had since the request. The page may be older than their events.
    Requested(BTreeSet<Key>),
    LastPage,
}

/// The ids of alarms to send. An event that was given up has the report for the case that its alarm is no longer open.
type Wanted = BTreeMap<Key, Option<String>>;

pub(super) struct Resend {
    pub(super) events: VecDeque<Arc<Event>>,
    /// The events wait until the topic is read up to the commit of their page.
    pub(super) page_end: Offset,
    pub(super) wants_all: bool,
    this_round: Wanted,
    next_round: Wanted,
    stage: Stage,
    backoff: Duration,
}

impl Resend {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            events: VecDeque::new(),
            page_end: Offset(0),
            wants_all: false,
            this_round: Wanted::new(),
            next_round: Wanted::new(),
            stage: Stage::Waiting(now),
            backoff: Duration::ZERO,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_)) && !self.wants_all && self.next_round.is_empty()
    }

    pub(super) fn is_retrying(&self) -> bool {
        !self.next_round.is_empty() || !(self.wants_all || self.is_done())
    }

    pub(super) fn add(&mut self, id: Key, report: Option<String>) {
        self.next_round.insert(id, report);
    }

    /// The topic has a newer event of this alarm.
    pub(super) fn supersede(&mut self, id: Key) {
        self.events.retain(|event| event.id != id);
        if let Stage::Requested(superseded) = &mut self.stage {
            superseded.insert(id);
        }
    }

    /// Call it only while none of its events is in flight.
    pub(super) fn poll(&mut self, id: FeedId, rule: &Arc<str>, now: Instant, commands: &mut Vec<Command>) {
        if !self.events.is_empty() || self.is_done() {
            return;
        }
        match self.stage {
            Stage::Waiting(until) if until <= now => {
                self.this_round = std::mem::take(&mut self.next_round);
                self.stage = Stage::Paging(None);
            }
            Stage::Paging(from) => {
                self.stage = Stage::Requested(BTreeSet::new());
                commands.push(Command::Page(id, PageQuery { rule: Some(Arc::clone(rule)), from, count: PAGE_SIZE }));
            }
            Stage::LastPage => {
                let ended = std::mem::take(&mut self.this_round);
                commands.extend(ended.into_values().flatten().map(Command::CountRefused));
                self.wants_all = false;
                self.backoff = backoff(self.backoff, BACKOFF_MAX);
                self.stage = Stage::Waiting(now + self.backoff);
            }
            Stage::Waiting(_) | Stage::Requested(_) => {}
        }
    }

    pub(super) fn take_page(&mut self, page: Option<OpenAlarms>, end: Offset, now: Instant) {
        let Stage::Requested(superseded) = &self.stage else { return };
        let Some(page) = page else {
            self.next_round.append(&mut self.this_round);
            self.stage = Stage::Waiting(now + RETRY_DELAY);
            return;
        };
        for event in page.events.iter().filter_map(|text| Event::parse(text.as_bytes())) {
            if !superseded.contains(&event.id) && (self.this_round.remove(&event.id).is_some() || self.wants_all) {
                self.events.push_back(event);
            }
        }
        self.page_end = end;
        self.stage = if page.next.is_some() { Stage::Paging(page.next) } else { Stage::LastPage };
    }
}
