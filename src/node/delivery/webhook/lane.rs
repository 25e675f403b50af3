//! The undelivered events of one rule in one partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use hotspare_types::{Epoch, Offset};

use super::resend::{FROM_STATE, Resend};
use super::retries::Retries;
use super::scan::{RECORDS_MAX, Scan};
use crate::event::{Key, Record};
use crate::failure::Failure;
use crate::feed::Feed;
use crate::messages::{Attempt, Command, FeedId, Load, Stream};
use crate::outbox::Context;

/// Open alarms that fail stay in memory, so no more are fetched from the state while this many subjects are parked.
const PARKED_MAX_FOR_RESEND: usize = 10_000;

pub(super) struct Lane {
    pub(super) new: Scan,
    pub(super) retries: Retries,
    /// Set until the webhook has accepted all open alarms that it lacked.
    pub(super) resend: Option<Resend>,
    /// The offset of the last inherited event.
    /// Its subject was parked without an attempt, because the previous active may have reordered it.
    last_inherited: Option<Offset>,
    /// Each subject has at most one request in flight.
    in_flight: BTreeMap<Key, (Stream, Record)>,
    /// The sequence number of this lane's last request.
    pub(super) turn: u64,
}

impl Lane {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            new: Scan::default(),
            retries: Retries::new(now),
            resend: None,
            last_inherited: None,
            in_flight: BTreeMap::new(),
            turn: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.new.is_empty()
            && self.in_flight.is_empty()
            && self.retries.parked.is_empty()
            && self.retries.scan.is_empty()
            && self.resend.is_none()
    }

    pub(super) fn push(&mut self, record: Record) {
        if let Some(resend) = &mut self.resend {
            resend.supersede(record.event.id);
        }
        self.new.push(record);
    }

    /// Takes an event that a predecessor has sent, or may have sent, ahead of earlier ones.
    pub(super) fn inherit(&mut self, record: &Record, must_send: bool, now: Instant) {
        if must_send {
            self.retries.park(record, now);
        }
        if let Some(subject) = self.retries.parked.get_mut(&record.event.subject) {
            subject.note_ahead(record);
            self.last_inherited = Some(record.offset);
        }
    }

    fn scan(&mut self, stream: Stream) -> &mut Scan {
        if stream == Stream::New { &mut self.new } else { &mut self.retries.scan }
    }

    fn in_flight(&self, stream: Stream) -> impl Iterator<Item = &Record> {
        self.in_flight.values().filter(move |(own, _)| *own == stream).map(|(_, record)| record)
    }

    /// Requests the events that are not in memory.
    pub(super) fn poll(&mut self, id: FeedId, rule: &Arc<str>, cx: &mut Context<'_>) {
        self.load(Stream::New, id, rule, cx);
        // Retry an inherited subject only when all its events are read, and the stream of first attempts has moved past them.
        if let Some(last) = self.last_inherited
            && cx.feeds[&id].is_caught_up()
            && self.next().is_none_or(|next| next > last)
        {
            self.last_inherited = None;
        }
        let may_retry = self.last_inherited.is_none() && self.in_flight(Stream::Retry).count() == 0;
        if may_retry && self.retries.scan.records.is_empty() {
            self.retries.advance(cx.now);
            self.load(Stream::Retry, id, rule, cx);
        }
        let Some(resend) = &mut self.resend else { return };
        if self.retries.parked.len() < PARKED_MAX_FOR_RESEND
            && let Some(query) = resend.begin_page(rule, cx.now)
        {
            cx.request_page(id, query);
        }
        if resend.is_done() && !self.holds_open_alarm() {
            self.resend = None;
        }
    }

    fn load(&mut self, stream: Stream, id: FeedId, rule: &Arc<str>, cx: &mut Context<'_>) {
        let scan = self.scan(stream);
        if let Some(offsets) = scan.begin_load() {
            let count = RECORDS_MAX - scan.records.len();
            cx.commands.push(Command::Load(id, Load { rule: Arc::clone(rule), stream, offsets, count }));
        }
    }

    fn holds_open_alarm(&self) -> bool {
        self.first_attempts().any(|record| record.offset == FROM_STATE)
            || self.retries.parked.values().any(|subject| subject.open_alarm.is_some())
    }

    /// The index of the stream's next event. Removes the preceding events that must wait for a later retry.
    /// The topic has been read up to `read`.
    pub(super) fn find(&mut self, stream: Stream, read: Offset, now: Instant) -> Option<usize> {
        loop {
            if stream == Stream::New && self.new.is_empty() {
                self.new.push(self.resend.as_mut()?.pop(read)?);
            }
            let records = if stream == Stream::New { &mut self.new.records } else { &mut self.retries.scan.records };
            let index = records.iter().position(|record| !self.in_flight.contains_key(&record.event.subject))?;
            let subject = self.retries.parked.get(&records[index].event.subject);
            let is_next = match stream {
                Stream::New => subject.is_none(),
                Stream::Retry => subject.is_some_and(|subject| subject.offer == Some(records[index].offset)),
            };
            if is_next {
                return Some(index);
            }
            let record = records.remove(index)?;
            if stream == Stream::New {
                self.retries.park(&record, now);
            }
        }
    }

    pub(super) fn take(&mut self, stream: Stream, index: usize, epoch: Epoch, now: Instant) -> Option<Attempt> {
        let record = self.scan(stream).records.remove(index)?;
        let event = Arc::clone(&record.event);
        let cause = self.retries.parked.get(&event.subject).and_then(|subject| subject.cause_of_repeat(record.offset));
        let repeat = cause.map(|offset| format!("{epoch}-{offset}"));
        self.in_flight.insert(event.subject, (stream, record));
        Some(Attempt { event, repeat, stream, sent_at: now })
    }

    pub(super) fn complete(
        &mut self,
        attempt: &Attempt,
        result: &Result<(), Failure>,
        feed: &Feed,
        now: Instant,
    ) -> Option<Command> {
        let (stream, record) = self.in_flight.remove(&attempt.event.subject)?;
        let Err(failure) = result else {
            self.retries.accept(&record, now);
            return Some(Command::CountDelivered(1));
        };
        if stream == Stream::New {
            self.retries.park(&record, now);
        }
        if !self.retries.fail(&record, failure, feed, now) {
            return None;
        }
        let event = record.event.describe();
        Some(Command::CountRefused(format!("{event}, which it still refuses after three days with {}", failure.text)))
    }

    /// The events that are neither delivered nor parked, as far as they are in memory.
    fn first_attempts(&self) -> impl Iterator<Item = &Record> {
        self.in_flight(Stream::New).chain(&self.new.records)
    }

    /// The offset of the first event that is neither delivered nor parked.
    pub(super) fn next(&self) -> Option<Offset> {
        let unloaded = self.new.unloaded.as_ref().map(|offsets| offsets.start);
        self.first_attempts().map(|record| record.offset).filter(|offset| *offset != FROM_STATE).chain(unloaded).min()
    }

    pub(super) fn parked_since(&self) -> Option<Instant> {
        self.retries.parked.values().map(|subject| subject.committed_at).min()
    }

    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.first_attempts().map(|record| record.committed_at).chain(self.parked_since()).min()
    }
}
