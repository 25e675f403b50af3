//! Sends the latest state of each alarm to Alertmanager, and repeats it regularly, as Prometheus does.
//!
//! A restarted Alertmanager that has only the resolved alerts of a group sends an all-clear. So a probe precedes resolved alerts, and
//! after a restart they wait until every node has had the time to send its firing ones. That wait has a deadline.

mod alerts;
mod lost_cluster;
mod rounds;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use alerts::{Alerts, Priority};
use hotspare_config::sections::DeliverySection;
use hotspare_types::Offset;
use lost_cluster::LostCluster;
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
/// Listings and restarts together delay an all-clear for at most this long, counted while the node can send.
const HOLD_MAX: Duration = Duration::from_secs(20);
/// After this time, audits begin without their first listing. That leaves the time to send the firing alerts first.
const LISTING_WAIT_MAX: Duration = Duration::from_secs(15);
/// One URL can lead to many Alertmanager replicas, each with its own start time.
const START_TIMES_MAX: usize = 1_000;
/// Finding a position visits all alerts, so it is done rarely while none is accepted.
const POSITION_AGE_MAX: Duration = Duration::from_secs(5);

struct Partition {
    alerts: Alerts,
    rounds: Rounds,
    /// When resolved alerts may be sent. `None` until the firing ones can be sent after a restart.
    resolves_from: Option<Instant>,
    /// How long the resolved alerts have waited for the firing alerts.
    held_for: Duration,
    position: Option<(Position, Instant)>,
}

impl Partition {
    fn may_resolve(&self, now: Instant) -> bool {
        let has_waited = self.held_for >= HOLD_MAX || self.resolves_from.is_some_and(|from| from <= now);
        self.rounds.is_complete && has_waited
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
    /// The start times that probes have seen, the newest first.
    start_times: VecDeque<String>,
    /// The last `resolves_from` since the newest start. Partitions that come later need not wait again.
    settled_at: Option<Instant>,
    probe_at: Instant,
    /// One request at a time keeps the states of an alert in order. A probe has no alerts.
    in_flight: Option<Vec<Sent>>,
    is_listing: bool,
    /// How long some partition has been waiting for its first listing.
    listing_wait: Duration,
    /// Whether the refused firing alerts have had their attempt before the resolved alerts that are ready.
    has_retried_refused: bool,
    polled_at: Instant,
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
            start_times: VecDeque::new(),
            settled_at: None,
            probe_at: now,
            in_flight: None,
            is_listing: false,
            listing_wait: Duration::ZERO,
            has_retried_refused: false,
            polled_at: now,
            batch_size: ALERTS_PER_REQUEST,
            batches: 0,
            backoff: Duration::ZERO,
            paused_until: now,
            last_failure: None,
        }
    }

    fn probed(&mut self, started: Option<String>, now: Instant) {
        let may_have_restarted = started.is_none() && self.contact == Contact::Lost;
        let has_restarted = match started {
            Some(time) => self.note_start_time(time),
            // An instance that used to reveal its start time may be too busy for that after a restart.
            None => may_have_restarted && !self.start_times.is_empty(),
        };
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
        self.contact = Contact::Unbroken;
        self.probe_at = now + self.probe_interval;
    }

    /// Returns whether the start time is new.
    fn note_start_time(&mut self, time: String) -> bool {
        let is_new = !self.start_times.contains(&time);
        if is_new {
            self.start_times.push_front(time);
            self.start_times.truncate(START_TIMES_MAX);
        }
        is_new
    }

    fn lose_contact(&mut self, failure: Failure, now: Instant) {
        self.has_retried_refused = false;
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
                self.has_retried_refused = false;
            }
            // A group would look resolved while one of its firing alerts waits out a backoff.
            Some((priority, _)) if priority >= Priority::Resolved && !self.has_retried_refused => {
                self.has_retried_refused = true;
                self.partitions.values_mut().for_each(|partition| partition.alerts.retry_refused(cx.now));
                self.send(cx);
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
        let lost = opened.imported_from.and_then(|imported| LostCluster::new(imported, &source, self.resend_interval));
        let alerts = Alerts::new(source, self.firing_min, opened.position);
        let rounds = Rounds::new(self.resend_interval, lost, now);
        let resolves_from = self.settled_at;
        self.partitions
            .insert(id, Partition { alerts, rounds, resolves_from, held_for: Duration::ZERO, position: None });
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
                rounds.take_page(page.ok(), alerts, cx.now);
            }
            _ => {}
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        let elapsed = cx.now - std::mem::replace(&mut self.polled_at, cx.now);
        let mut lacks_listing = false;
        for (&id, partition) in &mut self.partitions {
            partition.alerts.fire_timers(cx.now);
            if self.contact == Contact::Lost || !cx.feeds[&id].is_caught_up() {
                continue;
            }
            // `may_send` also renews the lease, which would otherwise end during each slow probe.
            if !partition.alerts.has_all_clear() {
                partition.held_for = Duration::ZERO;
            } else if cx.may_send(id) && !partition.may_resolve(cx.now) {
                partition.held_for += elapsed;
            }
            let Partition { alerts, rounds, resolves_from, .. } = partition;
            if rounds.lacks_first_listing() && self.listing_wait >= LISTING_WAIT_MAX {
                rounds.take_listing(&[], alerts, cx.now);
            }
            lacks_listing |= rounds.lacks_first_listing();
            rounds.poll(id, alerts, cx);
            if !self.is_listing && rounds.begin_listing() {
                self.is_listing = true;
                cx.commands.push(Command::List(id, rounds.selector(alerts)));
            }
            // While Kafka is down, no node can send, so that time does not count.
            if resolves_from.is_none() && rounds.is_complete && cx.may_send(id) {
                *resolves_from = Some(cx.now + PROBES_TO_SETTLE * self.probe_interval);
                self.settled_at = *resolves_from;
            }
        }
        if self.contact != Contact::Lost {
            self.listing_wait = if lacks_listing { self.listing_wait + elapsed } else { Duration::ZERO };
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

    fn first_undelivered(&self, id: FeedId) -> Option<Offset> {
        self.partitions.get(&id)?.alerts.first_unsent_raised()
    }

    fn waiting_since(&self, id: FeedId) -> Option<Instant> {
        self.partitions.get(&id)?.alerts.waiting_since()
    }

    fn failure(&self, _: Instant) -> Option<&str> {
        let has_refused = self.partitions.values().any(|partition| partition.alerts.has_refused());
        if has_refused || !self.backoff.is_zero() { self.last_failure.as_deref() } else { None }
    }
}
