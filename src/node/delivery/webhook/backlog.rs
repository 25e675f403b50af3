//! The undelivered events of one partition, with a lane for each rule.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use hotspare_types::Offset;

use super::history::History;
use super::lane::Lane;
use super::resend::Resend;
use crate::event::{Record, key_of};
use crate::feed::{Feed, RETRY_DELAY};
use crate::messages::{Batch, FeedId, Load, Stream};
use crate::outbox::Context;
use crate::ports::{OpenAlarms, PageQuery};
use crate::position::{EXCEPTIONS_MAX, Position, Progress, SubjectFilter};

/// Asks the replica whether its history has ended, and which rules have open alarms.
enum Inquiry {
    Idle,
    Due(Instant),
    Requested,
    /// The response applies once the topic is read up to this offset.
    Answered(Offset, Vec<Arc<str>>),
}

pub(super) struct Backlog {
    pub(super) lanes: BTreeMap<Arc<str>, Lane>,
    /// The position at which the feed was opened. Its parts are cleared as the lanes take them over.
    inherited: Position,
    history: History,
    inquiry: Inquiry,
    newest_ms: i64,
}

impl Backlog {
    pub(super) fn new(position: Position, is_imported: bool, now: Instant) -> Self {
        Self {
            lanes: BTreeMap::new(),
            history: History::new(&position, is_imported, now),
            inquiry: Inquiry::Idle,
            newest_ms: position.progress.until_ms,
            inherited: position,
        }
    }

    fn lane(&mut self, rule: &Arc<str>, now: Instant) -> &mut Lane {
        self.lanes.entry(Arc::clone(rule)).or_insert_with(|| Lane::new(now))
    }

    pub(super) fn read(&mut self, record: Record, now: Instant) {
        self.newest_ms = self.newest_ms.max(record.timestamp_ms);
        let progress = &self.inherited.progress;
        let is_delivered = progress.covers(&record);
        // A position from 0.5.0 has no `reordered` filter, but its exceptions list the overtaken alarms.
        let was_passed = record.offset < progress.until && progress.exceptions.contains_key(&record.event.id);
        let is_reordered = was_passed || progress.reordered.contains(record.event.subject);
        if self.history.includes(&record) {
            self.history.hold(&record);
            if is_reordered {
                let must_send = !is_delivered && self.history.owes(&record);
                self.lane(&record.event.rule, now).inherit(&record, must_send, now);
            }
            return;
        }
        self.end_history(now);
        let lane = self.lane(&record.event.rule, now);
        if is_delivered || is_reordered {
            lane.inherit(&record, !is_delivered, now);
        } else {
            lane.push(record);
        }
    }

    fn end_history(&mut self, now: Instant) {
        for (rule, offsets) in self.history.end(now) {
            self.lane(&rule, now).new.push_offsets(offsets);
        }
    }

    pub(super) fn take_batch(&mut self, load: &Load, mut batch: Batch) {
        let Some(lane) = self.lanes.get_mut(&load.rule) else { return };
        batch.records.iter_mut().for_each(|record| self.history.redate(record));
        if load.stream == Stream::Retry {
            return lane.retries.take_batch(load.offsets.start, batch);
        }
        batch.records.retain(|record| !self.inherited.progress.covers(record) && !self.history.skips(record));
        lane.new.end_load(batch);
    }

    /// The page includes the commits up to `end`.
    pub(super) fn take_page(&mut self, query: &PageQuery, page: Option<OpenAlarms>, end: Offset, now: Instant) {
        match (&query.rule, page) {
            (Some(rule), page) => {
                let Some(resend) = &mut self.lane(rule, now).resend else { return };
                resend.take_page(page, end, now);
            }
            (None, Some(page)) => self.inquiry = Inquiry::Answered(end, page.rules),
            (None, None) => self.inquiry = Inquiry::Due(now + RETRY_DELAY),
        }
    }

    pub(super) fn poll(&mut self, id: FeedId, cx: &mut Context<'_>) {
        let feed = &cx.feeds[&id];
        let now = cx.now;
        if feed.is_caught_up() {
            self.inherited.progress.reordered = SubjectFilter::default();
        }
        let needs_inquiry = self.inherited.lacks_open_alarms || self.history.start().is_some();
        match &mut self.inquiry {
            Inquiry::Idle if needs_inquiry && feed.is_caught_up() => self.inquiry = Inquiry::Due(now),
            Inquiry::Due(at) if *at <= now => {
                self.inquiry = Inquiry::Requested;
                cx.request_page(id, PageQuery::default());
            }
            Inquiry::Answered(end, rules) if *end <= feed.next() => {
                let rules = std::mem::take(rules);
                self.inquiry = Inquiry::Idle;
                self.end_history(now);
                if std::mem::take(&mut self.inherited.lacks_open_alarms) {
                    for rule in rules {
                        self.lane(&rule, now).resend = Some(Resend::new(now));
                    }
                }
            }
            _ => {}
        }
        self.lanes.retain(|_, lane| !lane.is_empty());
        for (rule, lane) in &mut self.lanes {
            lane.poll(id, rule, cx);
        }
    }

    pub(super) fn position(&self, feed: &Feed, now: Instant) -> Position {
        let until = self.history.start().unwrap_or(feed.next());
        if !feed.is_caught_up() && until < self.inherited.progress.until {
            return self.inherited.clone();
        }
        let mut exceptions = BTreeMap::new();
        let mut reordered = self.inherited.progress.reordered.clone();
        let mut room = EXCEPTIONS_MAX.saturating_sub(self.lanes.len());
        for (rule, lane) in &self.lanes {
            let parked = || lane.retries.parked.iter().flat_map(|(key, subject)| subject.exceptions(*key));
            let mut next = lane.next();
            let mut own = BTreeMap::new();
            for (key, offset) in parked() {
                own.entry(key).or_insert(offset);
                if own.len() > room {
                    break;
                }
            }
            if own.len() <= room {
                room -= own.len();
                exceptions.append(&mut own);
            } else {
                next = parked().map(|(_, offset)| offset).chain(next).min();
            }
            let at_risk = lane.retries.parked.iter().filter(|(_, subject)| subject.may_be_reordered(now));
            at_risk.for_each(|(key, _)| reordered.insert(*key));
            exceptions.extend(next.map(|next| (key_of(rule), next)));
        }
        let next = exceptions.values().copied().fold(until, Offset::min);
        let progress = if exceptions.is_empty() {
            Progress { reordered, ..Progress::default() }
        } else {
            Progress { until, until_ms: self.newest_ms, exceptions, reordered }
        };
        let lacks_open_alarms = self.inherited.lacks_open_alarms || self.lanes.values().any(|it| it.resend.is_some());
        Position { next, leader_epoch: None, lacks_open_alarms, progress, ..self.inherited }
    }
}
