//! A webhook learns which alarms are open from their `raised` and `cleared` events, so it needs every event, in order.
//! But it can be slow or down, or refuse one event for days while it accepts all others.
//!
//! The simple design posts the events of the alarm topic one by one, and retries each until it is accepted. One event
//! that the webhook always refuses then blocks all later alarms of the partition, and a flood from one rule delays the
//! other rules. Retrying each event independently is wrong too. If a `raised` event fails once, and its `cleared` event
//! arrives before the retry, the webhook shows an open alarm that has ended.
//!
//! This module keeps the order only within a *subject*, which here is one rule's alarms for one series or device. An
//! event goes to the `backlog` of its partition, and there to the `lane` of its rule. Rules take turns, so that none
//! waits for another's backlog. A subject has at most one request in flight. Usually the event is then posted, and that
//! is all. Each of these modules serves one exception:
//!
//! | when | module |
//! |---|---|
//! | more events wait than fit into memory | `scan` leaves them in the topic |
//! | the webhook is slow or overloaded | `throttle` sends fewer requests |
//! | an event fails | `retries` parks its `subject`, which keeps the order, and other subjects pass it |
//! | the input is old | `history` holds back the alarms that have ended |
//! | the URL is new, or Kafka has deleted events | `resend` takes the open alarms from the state |
//!
//! If the webhook keeps refusing an event, the subject's later alarms may pass it. If the webhook then accepts the
//! older event after all, the newest is repeated. An event that is still refused at an age of three days is given up,
//! unless its alarm is open.
//!
//! The invariant is that, once the faults have ended, the last event that the webhook has accepted for a subject is the
//! newest. The stored position tells a successor what is undelivered or reordered, so this holds across a failover.
//! Events can arrive twice, and the webhook must drop such repeats by their `webhook-id`. SEMANTICS 11 has the rules.

mod backlog;
mod history;
mod lane;
pub(crate) mod payload;
mod resend;
mod retries;
mod scan;
mod subject;
mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backlog::Backlog;
use hotspare_types::Offset;
use lane::Lane;
use throttle::Throttle;

use crate::event::Record;
use crate::feed::Feed;
use crate::messages::{Command, FeedId, Opened, Response, Stream};
use crate::outbox::{Context, Outbox};
use crate::position::Position;

/// Failures whose retries succeed within this time are not reported.
const RETRY_GRACE: Duration = Duration::from_secs(2);

pub(crate) struct WebhookOutbox {
    backlogs: BTreeMap<FeedId, Backlog>,
    throttle: Throttle,
    requests: u64,
    /// The number of each rule's last request.
    turns: BTreeMap<Arc<str>, u64>,
    last_failure: Option<String>,
}

/// An event that could be sent now.
struct Candidate<'a> {
    /// The last turns of its rule and of its lane. The lowest goes first.
    rank: (u64, u64),
    id: FeedId,
    lane: &'a mut Lane,
    stream: Stream,
    index: usize,
}

impl WebhookOutbox {
    pub(crate) fn new(timeout: Duration, now: Instant) -> Self {
        let throttle = Throttle::new(timeout, now);
        Self { backlogs: BTreeMap::new(), throttle, requests: 0, turns: BTreeMap::new(), last_failure: None }
    }

    fn next_request(&mut self, cx: &mut Context<'_>) -> Option<Command> {
        let mut candidates = Vec::new();
        for (&id, backlog) in &mut self.backlogs {
            for (rule, lane) in &mut backlog.lanes {
                for stream in [Stream::New, Stream::Retry] {
                    if self.throttle.allows(stream, cx.now)
                        && let Some(index) = lane.find(stream, cx.feeds[&id].next(), cx.now)
                        && cx.may_send(id)
                    {
                        let rank = (self.turns.get(rule).copied().unwrap_or(0), lane.turn);
                        candidates.push(Candidate { rank, id, lane, stream, index });
                        break;
                    }
                }
            }
        }
        let Candidate { id, lane, stream, index, .. } =
            candidates.into_iter().min_by_key(|candidate| candidate.rank)?;
        let attempt = lane.take(stream, index, cx.feeds[&id].tenure.epoch, cx.now)?;
        self.requests += 1;
        lane.turn = self.requests;
        self.turns.insert(Arc::clone(&attempt.event.rule), self.requests);
        self.throttle.begin(&attempt);
        Some(Command::PostEvent(id, attempt))
    }
}

impl Outbox for WebhookOutbox {
    fn open(&mut self, id: FeedId, opened: Opened, now: Instant) {
        self.backlogs.insert(id, Backlog::new(opened.position, opened.imported_from.is_some(), now));
    }

    fn close(&mut self, id: FeedId) {
        self.backlogs.remove(&id);
    }

    fn read(&mut self, id: FeedId, record: Record, now: Instant) {
        if let Some(backlog) = self.backlogs.get_mut(&id) {
            backlog.read(record, now);
        }
    }

    fn handle(&mut self, response: Response, cx: &mut Context<'_>) {
        match response {
            Response::Loaded(id, load, batch) => {
                let Some(backlog) = self.backlogs.get_mut(&id) else { return };
                backlog.take_batch(&load, batch);
            }
            Response::Page(id, query, page) => {
                let Some(backlog) = self.backlogs.get_mut(&id) else { return };
                backlog.take_page(&query, page.ok(), cx.feeds[&id].own_end(), cx.now);
            }
            Response::EventPosted(id, attempt, result) => {
                match &result {
                    Ok(()) => self.throttle.succeed(&attempt, cx.now),
                    Err(failure) => {
                        self.throttle.fail(&attempt, failure, cx.now);
                        self.last_failure = Some(format!("{}: {}", attempt.event.describe(), failure.text));
                    }
                }
                let Some(backlog) = self.backlogs.get_mut(&id) else { return };
                let Some(lane) = backlog.lanes.get_mut(&attempt.event.rule) else { return };
                cx.commands.extend(lane.complete(&attempt, &result, &cx.feeds[&id], cx.now));
            }
            _ => {}
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        while let Some(request) = self.next_request(cx) {
            cx.commands.push(request);
        }
        for (id, backlog) in &mut self.backlogs {
            backlog.poll(*id, cx);
        }
    }

    fn position(&mut self, feed: &Feed, now: Instant) -> Option<Position> {
        Some(self.backlogs.get(&feed.id)?.position(feed, now))
    }

    fn first_undelivered(&self, id: FeedId) -> Option<Offset> {
        self.backlogs.get(&id)?.lanes.values().filter_map(Lane::next).min()
    }

    fn waiting_since(&self, id: FeedId) -> Option<Instant> {
        self.backlogs.get(&id)?.lanes.values().filter_map(Lane::waiting_since).min()
    }

    fn failure(&self, now: Instant) -> Option<&str> {
        let mut lanes = self.backlogs.values().flat_map(|backlog| backlog.lanes.values());
        let is_failing = lanes.any(|lane| lane.parked_since().is_some_and(|since| now - since > RETRY_GRACE));
        if is_failing { self.last_failure.as_deref() } else { None }
    }
}
