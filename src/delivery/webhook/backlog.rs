//! The undelivered events of one partition, with a lane for each rule.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use hotspare_types::Offset;

use super::history::History;
use super::lane::Lane;
use crate::event::{Record, key_of};
use crate::feed::{Feed, RETRY_DELAY};
use crate::messages::{Batch, Command, Load, Stream};
use crate::ports::{OpenAlarms, PageQuery};
use crate::position::{EXCEPTIONS_MAX, Position, Progress};

/// Asks the replica whether its history has ended, and which rules have open alarms.
enum Inquiry {
    Due(Instant),
    Requested,
    /// The response applies once the topic is read up to this offset.
    Answered(Offset, Vec<Arc<str>>),
}

pub(super) struct Backlog {
    pub(super) lanes: BTreeMap<Arc<str>, Lane>,
    /// The position at which the feed was opened.
    inherited: Position,
    /// Whether the lanes have yet to start sending all open alarms.
    lacks_open_alarms: bool,
    history: History,
    inquiry: Inquiry,
    newest_ms: i64,
}

impl Backlog {
    pub(super) fn new(position: Position, now: Instant) -> Self {
        Self {
            lanes: BTreeMap::new(),
            lacks_open_alarms: position.lacks_open_alarms,
            history: History::new(&position, now),
            inquiry: Inquiry::Due(now),
            newest_ms: position.progress.until_ms,
            inherited: position,
        }
    }

    fn lane(&mut self, rule: &Arc<str>, now: Instant) -> &mut Lane {
        self.lanes.entry(Arc::clone(rule)).or_insert_with(|| Lane::new(now))
    }

    pub(super) fn read(&mut self, record: Record, now: Instant) {
        self.newest_ms = self.newest_ms.max(record.timestamp_ms);
        if self.history.includes(&record) {
            return self.history.hold(&record);
        }
        self.end_history(now);
        if !self.inherited.progress.covers(&record) {
            let lane = self.lane(&record.event.rule, now);
            lane.resend.supersede(record.event.id);
            lane.new.push(record);
        }
    }

    fn end_history(&mut self, now: Instant) {
        for (rule, offsets) in self.history.end(now) {
            self.lane(&rule, now).new.push_offsets(offsets);
        }
    }

    pub(super) fn take_batch(&mut self, load: &Load, mut batch: Batch, now: Instant) {
        let Some(lane) = self.lanes.get_mut(&load.rule) else { return };
        let undelivered = batch.records.into_iter().filter(|record| !self.inherited.progress.covers(record));
        batch.records = undelivered.filter_map(|record| self.history.release(record)).collect();
        if load.stream == Stream::New {
            lane.new.end_load(batch, now);
        } else {
            batch.records.retain(|record| lane.retries.is_in_pass(record));
            lane.retries.scan.end_load(batch, now);
        }
    }

    /// The page includes the commits up to `end`.
    pub(super) fn take_page(&mut self, query: &PageQuery, page: Option<OpenAlarms>, end: Offset, now: Instant) {
        match (&query.rule, page) {
            (Some(rule), page) => self.lane(rule, now).resend.take_page(page, end, now),
            (None, Some(page)) => self.inquiry = Inquiry::Answered(end, page.rules),
            (None, None) => self.inquiry = Inquiry::Due(now + RETRY_DELAY),
        }
    }

    pub(super) fn poll(&mut self, feed: &Feed, now: Instant, commands: &mut Vec<Command>) {
        let needs_inquiry = self.lacks_open_alarms || self.history.start().is_some();
        match &mut self.inquiry {
            Inquiry::Due(at) if needs_inquiry && *at <= now && feed.is_caught_up() => {
                self.inquiry = Inquiry::Requested;
                commands.push(Command::Page(feed.id, PageQuery::default()));
            }
            Inquiry::Answered(end, rules) if *end <= feed.next() => {
                let rules = std::mem::take(rules);
                self.inquiry = Inquiry::Due(now);
                self.end_history(now);
                if std::mem::take(&mut self.lacks_open_alarms) {
                    for rule in rules {
                        self.lane(&rule, now).resend.wants_all = true;
                    }
                }
            }
            _ => {}
        }
        self.lanes.retain(|_, lane| !lane.is_empty());
        for (rule, lane) in &mut self.lanes {
            lane.poll(feed.id, rule, now, commands);
        }
    }

    pub(super) fn position(&self, feed: &Feed) -> Position {
        let lacks_open_alarms = self.lacks_open_alarms || self.lanes.values().any(|lane| !lane.resend.is_done());
        let until = self.history.start().unwrap_or(feed.next());
        if !feed.is_caught_up() && until < self.inherited.progress.until {
            return self.inherited.clone();
        }
        let mut exceptions = BTreeMap::new();
        let mut room = EXCEPTIONS_MAX.saturating_sub(self.lanes.len());
        for (rule, lane) in &self.lanes {
            let parked = lane.retries.parked.iter().map(|(key, parked)| (*key, parked.next));
            let mut next = lane.next();
            if parked.len() <= room {
                room -= parked.len();
                exceptions.extend(parked);
            } else {
                next = parked.map(|(_, next)| next).chain(next).min();
            }
            exceptions.extend(next.map(|next| (key_of(rule), next)));
        }
        let next = exceptions.values().copied().fold(until, Offset::min);
        let progress = match exceptions.len() {
            1..=EXCEPTIONS_MAX => Progress { until, until_ms: self.newest_ms, exceptions },
            _ => Progress::default(),
        };
        Position { next, leader_epoch: None, lacks_open_alarms, progress, ..self.inherited }
    }
}
