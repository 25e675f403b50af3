//! The undelivered events of one partition, with a lane for each rule.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use hotspare_types::Offset;

use super::lane::Lane;
use super::resend::Resend;
use crate::event::{Record, key_of};
use crate::feed::{Feed, RETRY_DELAY};
use crate::messages::{Batch, FeedId, Load, Stream};
use crate::outbox::Context;
use crate::ports::{OpenAlarms, PageQuery};
use crate::position::{EXCEPTIONS_MAX, Position, Progress};

pub(super) struct Backlog {
    pub(super) lanes: BTreeMap<Arc<str>, Lane>,
    /// The position at which the feed was opened. Its two flags are cleared once the lanes have taken over their work.
    inherited: Position,
    /// When to ask the replica which rules have open alarms. `None` during the request.
    ask_at: Option<Instant>,
    /// The last response has included the commits up to this offset.
    asked_until: Offset,
    newest_ms: i64,
}

impl Backlog {
    pub(super) fn new(position: Position, now: Instant) -> Self {
        let newest_ms = position.progress.until_ms;
        Self { lanes: BTreeMap::new(), inherited: position, ask_at: Some(now), asked_until: Offset(0), newest_ms }
    }

    fn lane(&mut self, rule: &Arc<str>, now: Instant) -> &mut Lane {
        self.lanes.entry(Arc::clone(rule)).or_insert_with(|| Lane::new(now))
    }

    pub(super) fn read(&mut self, record: Record, now: Instant) {
        self.newest_ms = self.newest_ms.max(record.timestamp_ms);
        let progress = &self.inherited.progress;
        let is_delivered = progress.covers(&record);
        let may_be_ahead = is_delivered || progress.may_be_reordered;
        let may_be_passed = progress.may_be_reordered || progress.exceptions.contains_key(&record.event.id);
        if self.inherited.is_history(&record) {
            // The state knows which of these alarms are still open.
            let is_unknown = record.event.is_raised && !is_delivered && record.offset >= self.asked_until;
            self.inherited.lacks_open_alarms |= is_unknown;
            return;
        }
        let lane = self.lane(&record.event.rule, now);
        if may_be_passed && !is_delivered {
            lane.retries.park(&record, now);
        }
        if may_be_ahead && let Some(subject) = lane.retries.parked.get_mut(&record.event.subject) {
            subject.note_ahead(&record);
        }
        if let Some(resend) = &mut lane.resend {
            resend.supersede(record.event.id);
        }
        if !may_be_passed && !is_delivered {
            lane.new.push(record);
        }
    }

    pub(super) fn take_batch(&mut self, load: &Load, mut batch: Batch) {
        let Some(lane) = self.lanes.get_mut(&load.rule) else { return };
        let is_wanted = |record: &Record| !self.inherited.is_history(record) && !self.inherited.progress.covers(record);
        // A pass also needs delivered events, to repeat them.
        batch.records.retain(|record| load.stream == Stream::Retry || is_wanted(record));
        lane.scan(load.stream).end_load(batch);
    }

    /// The page includes the commits up to `end`.
    pub(super) fn take_page(&mut self, query: &PageQuery, page: Option<OpenAlarms>, end: Offset, now: Instant) {
        if let Some(rule) = &query.rule {
            let Some(resend) = &mut self.lane(rule, now).resend else { return };
            return resend.take_page(page, end, now);
        }
        self.ask_at = Some(now + RETRY_DELAY);
        let Some(page) = page else { return };
        self.inherited.lacks_open_alarms = false;
        self.asked_until = end;
        for rule in page.rules {
            self.lane(&rule, now).resend = Some(Resend::new(now));
        }
    }

    pub(super) fn poll(&mut self, id: FeedId, cx: &mut Context<'_>) {
        if cx.feeds[&id].is_caught_up() {
            self.inherited.progress.may_be_reordered = false;
            if self.inherited.lacks_open_alarms && self.ask_at.take_if(|at| *at <= cx.now).is_some() {
                cx.request_page(id, PageQuery::default());
            }
        }
        self.lanes.retain(|_, lane| !lane.is_empty());
        for (rule, lane) in &mut self.lanes {
            lane.poll(id, rule, cx);
        }
    }

    pub(super) fn position(&self, feed: &Feed, now: Instant) -> Position {
        let until = feed.next();
        if !feed.is_caught_up() && until < self.inherited.progress.until {
            return self.inherited.clone();
        }
        let mut exceptions = BTreeMap::new();
        let mut room = EXCEPTIONS_MAX.saturating_sub(self.lanes.len());
        for (rule, lane) in &self.lanes {
            let parked = || lane.retries.parked.iter().flat_map(|(key, subject)| subject.exceptions(*key));
            let mut next = lane.next();
            if parked().nth(room).is_none() {
                room -= parked().count();
                for (key, offset) in parked() {
                    exceptions.entry(key).or_insert(offset);
                }
            } else {
                next = parked().map(|(_, offset)| offset).chain(next).min();
            }
            exceptions.extend(next.map(|next| (key_of(rule), next)));
        }
        let next = exceptions.values().copied().fold(until, Offset::min);
        let mut progress = match exceptions.len() {
            1..=EXCEPTIONS_MAX => Progress { until, until_ms: self.newest_ms, exceptions, ..Progress::default() },
            _ => Progress::default(),
        };
        let mut subjects = self.lanes.values().flat_map(|lane| lane.retries.parked.values());
        progress.may_be_reordered =
            self.inherited.progress.may_be_reordered || subjects.any(|subject| subject.may_be_reordered(now));
        let lacks_open_alarms = self.inherited.lacks_open_alarms || self.lanes.values().any(|it| it.resend.is_some());
        Position { next, leader_epoch: None, lacks_open_alarms, progress, ..self.inherited }
    }
}
