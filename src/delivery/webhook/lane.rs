//! The undelivered events of one rule in one partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use hotspare_types::Offset;

use super::resend::Resend;
use super::retries::Retries;
use super::scan::{RECORDS_MAX, Scan};
use crate::event::{Event, Key, Record};
use crate::failure::Failure;
use crate::messages::{Command, FeedId, Load, Stream};

enum InFlight {
    New(Record),
    Retry(Record),
    Open,
}

pub(super) struct Lane {
    pub(super) new: Scan,
    pub(super) retries: Retries,
    pub(super) resend: Resend,
    /// Each subject has at most one request in flight.
    in_flight: BTreeMap<Key, InFlight>,
    /// The number of the last request of each [`Stream`].
    pub(super) turns: [u64; 3],
}

impl Lane {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            new: Scan::default(),
            retries: Retries::new(now),
            resend: Resend::new(now),
            in_flight: BTreeMap::new(),
            turns: [0; 3],
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.new.is_empty()
            && self.in_flight.is_empty()
            && self.retries.parked.is_empty()
            && self.retries.scan.is_empty()
            && self.resend.is_done()
    }

    /// Requests the events that are not in memory.
    pub(super) fn poll(&mut self, id: FeedId, rule: &Arc<str>, now: Instant, commands: &mut Vec<Command>) {
        let mut load = |stream, scan: &mut Scan| {
            if let Some(offsets) = scan.begin_load(now) {
                let count = RECORDS_MAX - scan.records.len();
                commands.push(Command::Load(id, Load { rule: Arc::clone(rule), stream, offsets, count }));
            }
        };
        load(Stream::New, &mut self.new);
        if self.retries.scan.records.is_empty() && !self.in_flight.values().any(|it| matches!(it, InFlight::Retry(_))) {
            self.retries.advance(now);
            load(Stream::Retry, &mut self.retries.scan);
        }
        if !self.in_flight.values().any(|it| matches!(it, InFlight::Open)) {
            self.resend.poll(id, rule, now, commands);
        }
    }

    pub(super) fn is_retry(&self, stream: Stream) -> bool {
        match stream {
            Stream::New => false,
            Stream::Retry => true,
            Stream::Open => !self.resend.wants_all,
        }
    }

    /// The index of the stream's next event. Sorts out the events before it that must wait for another pass or round.
    /// The topic has been read up to `read`.
    pub(super) fn find(&mut self, stream: Stream, read: Offset, now: Instant) -> Option<usize> {
        let is_free = |event: &Event| !self.in_flight.contains_key(&event.subject);
        loop {
            match stream {
                Stream::New => {
                    let index = self.new.records.iter().position(|record| is_free(&record.event))?;
                    if !self.retries.is_parked(&self.new.records[index].event) {
                        return Some(index);
                    }
                    self.retries.park(&self.new.records.remove(index)?, now);
                }
                Stream::Retry => {
                    let index = self.retries.scan.records.iter().position(|record| is_free(&record.event))?;
                    if self.retries.is_in_pass(&self.retries.scan.records[index]) {
                        return Some(index);
                    }
                    self.retries.scan.records.remove(index);
                }
                // An open alarm must not pass the `cleared` event of its predecessor.
                Stream::Open if read < self.resend.page_end || !self.new.is_empty() => return None,
                Stream::Open => {
                    let index = self.resend.events.iter().position(|event| is_free(event))?;
                    if !self.retries.is_parked(&self.resend.events[index]) {
                        return Some(index);
                    }
                    let event = self.resend.events.remove(index)?;
                    self.resend.add(event.id, None);
                }
            }
        }
    }

    pub(super) fn take(&mut self, stream: Stream, index: usize) -> Option<Arc<Event>> {
        let (event, in_flight) = match stream {
            Stream::New => {
                let record = self.new.records.remove(index)?;
                (Arc::clone(&record.event), InFlight::New(record))
            }
            Stream::Retry => {
                let record = self.retries.scan.records.remove(index)?;
                (Arc::clone(&record.event), InFlight::Retry(record))
            }
            Stream::Open => (self.resend.events.remove(index)?, InFlight::Open),
        };
        self.in_flight.insert(event.subject, in_flight);
        Some(event)
    }

    pub(super) fn complete(
        &mut self,
        event: &Event,
        result: &Result<(), Failure>,
        now: Instant,
        commands: &mut Vec<Command>,
    ) {
        let Some(in_flight) = self.in_flight.remove(&event.subject) else { return };
        match (in_flight, result) {
            (InFlight::New(_), Ok(())) => commands.push(Command::CountDelivered(1)),
            (InFlight::New(record), Err(_)) => self.retries.park(&record, now),
            (InFlight::Retry(record), Ok(())) => {
                self.retries.finish(&record);
                commands.push(Command::CountDelivered(1));
            }
            (InFlight::Retry(record), Err(failure)) => {
                if self.retries.fail(&record, failure, now) {
                    self.give_up(event, failure, commands);
                }
            }
            (InFlight::Open, Ok(())) => {}
            (InFlight::Open, Err(_)) => self.resend.add(event.id, None),
        }
    }

    fn give_up(&mut self, event: &Event, failure: &Failure, commands: &mut Vec<Command>) {
        let report = format!("{}, which it still refuses after three days with {}", event.describe(), failure.text);
        if event.is_raised {
            // For as long as the alarm is open, it now comes from the state.
            self.resend.add(event.id, Some(report));
        } else {
            commands.push(Command::CountRefused(report));
        }
    }

    fn new_in_flight(&self) -> impl Iterator<Item = &Record> {
        self.in_flight.values().filter_map(|in_flight| match in_flight {
            InFlight::New(record) => Some(record),
            InFlight::Retry(_) | InFlight::Open => None,
        })
    }

    /// The offset of the first event that is neither delivered nor parked.
    pub(super) fn next(&self) -> Option<Offset> {
        self.new_in_flight().map(|record| record.offset).chain(self.new.start()).min()
    }

    pub(super) fn parked_since(&self) -> Option<Instant> {
        self.retries.parked.values().map(|parked| parked.committed_at).min()
    }

    pub(super) fn waiting_since(&self) -> Option<Instant> {
        let new = self.new_in_flight().chain(self.new.records.front());
        new.map(|record| record.committed_at).chain(self.parked_since()).min()
    }
}
