//! Alertmanager gets a state, as from Prometheus: the latest of each alarm, again and again.
//!
//! A restarted Alertmanager that has only the resolved alerts of a group sends an all-clear. So a probe precedes resolved alerts, and
//! after a restart they wait until every node has had the time to send its firing ones.

mod alerts;
mod rounds;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use alerts::{Alerts, Priority};
use hotspare_config::sections::DeliverySection;
use rounds::Rounds;

use crate::alert::{Source, Update};
use crate::event::{Key, Record};
use crate::failure::{BACKOFF_MAX, BACKOFF_MIN, Failure, backoff};
use crate::feed::Feed;
use crate::messages::{Command, FeedId, Opened, Response};
use crate::outbox::{Context, Outbox};
use crate::position::Position;

pub(crate) const ALERTS_PER_REQUEST: usize = 256;
const PROBES_PER_ROUND: u32 = 12;
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The probe intervals within which all nodes notice a restart, and send their alerts.
const PROBES_TO_SETTLE: u32 = 4;
/// Finding a position visits all alerts, so it is done rarely while none is accepted.
const POSITION_AGE_MAX: Duration = Duration::from_secs(5);

struct Partition {
    alerts: Alerts,
    rounds: Rounds,
    /// When resolved alerts may be sent. `None` until the firing ones can be sent after a restart.
    resolves_from: Option<Instant>,
    position: Option<(Position, Instant)>,
}

impl Partition {
    fn may_resolve(&self, now: Instant) -> bool {
        self.rounds.is_complete && self.resolves_from.is_some_and(|from| from <= now)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    /// Only probes are sent.
    Lost,
    Established,
    /// The requests have followed a probe without a pause, so Alertmanager has not restarted.
    Unbroken,
}

struct Sent {
    feed: FeedId,
    id: Key,
    is_resolved: bool,
}

pub(crate) struct AlertmanagerOutbox {
    source: Source,
    resend_interval: Duration,
    firing_min: Duration,
    probe_interval: Duration,
    partitions: BTreeMap<FeedId, Partition>,
    contact: Contact,
    /// Alertmanager's start time at the last probe.
    started: Option<String>,
    /// The last `resolves_from` since that start. Partitions that come later need not wait again.
    settled_at: Option<Instant>,
    probe_at: Instant,
    /// One request at a time keeps the states of an alert in order. A probe has no alerts.
    in_flight: Option<Vec<Sent>>,
    is_listing: bool,
    /// Halves after a failure, which finds a refused alert or a size limit.
    batch_size: usize,
    batches: usize,
    backoff: Duration,
    paused_until: Instant,
    last_failure: Option<String>,
}

impl AlertmanagerOutbox {
    pub(crate) fn new(source: Source, settings: &DeliverySection, now: Instant) -> Self {
        let resend_interval = settings.resend_interval.get();
        Self {
            source,
            resend_interval,
            firing_min: settings.firing_min.get(),
            probe_interval: (resend_interval / PROBES_PER_ROUND).clamp(PROBE_INTERVAL_MIN, BACKOFF_MAX),
            partitions: BTreeMap::new(),
            contact: Contact::Lost,
            started: None,
            settled_at: None,
            probe_at: now,
            in_flight: None,
            is_listing: false,
            batch_size: ALERTS_PER_REQUEST,
            batches: 0,
            backoff: Duration::ZERO,
            paused_until: now,
            last_failure: None,
        }
    }

    fn probed(&mut self, started: Option<String>, now: Instant) {
        let has_restarted = started != self.started;
        let may_have_restarted = started.is_none() && self.contact == Contact::Lost;
        for partition in self.partitions.values_mut() {
            if has_restarted || may_have_restarted {
                partition.alerts.resend(now);
            }
            if has_restarted {
                partition.resolves_from = None;
            }
        }
        if has_restarted {
            self.settled_at = None;
        }
        self.started = started;
        self.contact = Contact::Unbroken;
        self.probe_at = now + self.probe_interval;
    }

    fn lose_contact(&mut self, failure: Failure, now: Instant) {
        self.contact = Contact::Lost;
        self.backoff = backoff(self.backoff, self.probe_interval);
        self.paused_until = now + self.backoff.max(failure.requested_pause());
        self.last_failure = Some(failure.text);
    }

    fn posted(&mut self, result: Result<(), Failure>, cx: &mut Context<'_>) {
        let batch = self.in_flight.take().unwrap_or_default();
        let mut events = 0;
        for sent in &batch {
            let Some(partition) = self.partitions.get_mut(&sent.feed) else { continue };
            partition.position = None;
            match &result {
                Ok(()) => events += partition.alerts.accept(sent.id, sent.is_resolved),
                Err(failure) if failure.is_refusal() && batch.len() == 1 => partition.alerts.refuse(sent.id, cx.now),
                Err(_) => partition.alerts.enqueue(sent.id, cx.now),
            }
        }
        let Err(failure) = result else {
            cx.commands.push(Command::CountDelivered(events));
            self.batch_size = ALERTS_PER_REQUEST.min(self.batch_size * 2);
            self.backoff = Duration::ZERO;
            return;
        };
        self.batch_size = batch.len().div_ceil(2);
        if failure.is_refusal() {
            self.contact = Contact::Established;
            self.paused_until = cx.now + BACKOFF_MIN;
            self.last_failure = Some(failure.text);
        } else {
            self.lose_contact(failure, cx.now);
        }
    }

    /// The first priority with alerts that may be sent, and the partitions that have them.
    fn find_ready(&self, cx: &mut Context<'_>) -> Option<(Priority, Vec<FeedId>)> {
        let mut ready = BTreeMap::<_, Vec<_>>::new();
        for (id, partition) in &self.partitions {
            if let Some(priority) = partition.alerts.next_priority()
                && (priority < Priority::Resolved || partition.may_resolve(cx.now))
                && cx.feeds[id].is_caught_up()
                && cx.may_send(*id)
            {
                ready.entry(priority).or_default().push(*id);
            }
        }
        ready.pop_first()
    }

    /// Each rule gets an equal share of a request.
    fn take_batch(&mut self, priority: Priority, feeds: &[FeedId], now: Instant) -> (Vec<Sent>, Vec<Update>) {
        let size =
            if matches!(priority, Priority::RefusedFiring | Priority::RefusedResolved) { 1 } else { self.batch_size };
        let rules: BTreeSet<_> =
            feeds.iter().flat_map(|id| self.partitions[id].alerts.queued_rules(priority)).cloned().collect();
        let mut rules = Vec::from_iter(rules);
        // A small request has no room for all rules, so they take turns.
        self.batches += 1;
        let first = self.batches % rules.len();
        rules.rotate_left(first);
        let mut batch = Vec::new();
        for (index, rule) in rules.iter().enumerate() {
            let end = batch.len() + (size - batch.len()).div_ceil(rules.len() - index);
            for &feed in feeds {
                let Some(partition) = self.partitions.get_mut(&feed) else { continue };
                while batch.len() < end
                    && let Some((id, update)) = partition.alerts.take(priority, rule, now)
                {
                    batch.push((Sent { feed, id, is_resolved: update.ends_at <= now }, update));
                }
            }
        }
        batch.into_iter().unzip()
    }

    fn send(&mut self, cx: &mut Context<'_>) {
        if self.contact == Contact::Lost || self.probe_at <= cx.now {
            return self.probe(cx);
        }
        match self.find_ready(cx) {
            None => {
                self.contact = Contact::Established;
                self.backoff = Duration::ZERO;
            }
            Some((priority, _)) if priority >= Priority::Resolved && self.contact != Contact::Unbroken => {
                self.probe(cx)
            }
            Some((priority, feeds)) => {
                let (batch, updates) = self.take_batch(priority, &feeds, cx.now);
                self.in_flight = Some(batch);
                cx.commands.push(Command::PostAlerts(updates));
            }
        }
    }

    fn probe(&mut self, cx: &mut Context<'_>) {
        self.in_flight = Some(Vec::new());
        cx.commands.push(Command::Probe);
    }
}

impl Outbox for AlertmanagerOutbox {
    fn open(&mut self, id: FeedId, opened: Opened, now: Instant) {
        let source =
            Source { partition: Some(id.partition), kafka_cluster_id: opened.kafka_cluster_id, ..self.source.clone() };
        let alerts = Alerts::new(source, self.firing_min, opened.position);
        let rounds = Rounds::new(self.resend_interval, now);
        self.partitions.insert(id, Partition { alerts, rounds, resolves_from: self.settled_at, position: None });
    }

    fn close(&mut self, id: FeedId) {
        self.partitions.remove(&id);
    }

    fn read(&mut self, id: FeedId, record: Record, now: Instant) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.alerts.read(&record, now);
        }
    }

    fn handle(&mut self, response: Response, cx: &mut Context<'_>) {
        match response {
            Response::Probed(result) => {
                self.in_flight = None;
                match result {
                    Ok(started) => self.probed(started, cx.now),
                    Err(failure) => self.lose_contact(failure, cx.now),
                }
            }
            Response::AlertsPosted(result) => self.posted(result, cx),
            Response::Listed(id, result) => {
                self.is_listing = false;
                let Some(Partition { alerts, rounds, .. }) = self.partitions.get_mut(&id) else { return };
                // A proxy may forbid the listing. The open alarms are sent anyway, and a later audit tries again.
                rounds.take_listing(&result.unwrap_or_default(), alerts, cx.now);
            }
            Response::Page(id, _, page) => {
                let Some(Partition { alerts, rounds, .. }) = self.partitions.get_mut(&id) else { return };
                rounds.take_page(page, alerts, cx.now);
            }
            _ => {}
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        for (&id, Partition { alerts, rounds, resolves_from, .. }) in &mut self.partitions {
            alerts.fire_timers(cx.now);
            if self.contact == Contact::Lost || !cx.feeds[&id].is_caught_up() {
                continue;
            }
            rounds.poll(id, alerts, cx.now, cx.commands);
            if !self.is_listing && rounds.begin_listing() {
                self.is_listing = true;
                cx.commands.push(Command::List(id, alerts.source.selector()));
            }
            // While Kafka is down, no node can send, so that time does not count.
            if resolves_from.is_none() && rounds.is_complete && cx.may_send(id) {
                *resolves_from = Some(cx.now + PROBES_TO_SETTLE * self.probe_interval);
                self.settled_at = *resolves_from;
            }
        }
        if self.in_flight.is_none() && self.paused_until <= cx.now {
            self.send(cx);
        }
    }

    fn position(&mut self, feed: &Feed, now: Instant) -> Option<Position> {
        let Partition { alerts, position, .. } = self.partitions.get_mut(&feed.id)?;
        position.take_if(|(_, at)| now - *at >= POSITION_AGE_MAX);
        let (position, _) = position.get_or_insert_with(|| (alerts.position(feed.next(), now), now));
        Some(position.clone())
    }

    fn waiting_since(&self, id: FeedId) -> Option<Instant> {
        self.partitions.get(&id)?.alerts.waiting_since()
    }

    fn failure(&self, _: Instant) -> Option<&str> {
        let has_refused = self.partitions.values().any(|partition| partition.alerts.has_refused());
        if has_refused || !self.backoff.is_zero() { self.last_failure.as_deref() } else { None }
    }
}
