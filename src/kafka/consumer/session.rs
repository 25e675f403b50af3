//! Fetches one topic for all readers of a client, so that the number of requests follows the brokers and not the partitions.
//!
//! Each broker has at most two requests in flight. A long poll covers the partitions that are read to their end. A request cannot
//! change once it is sent, so all other partitions go into a second request, which never waits for new records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hotspare_system::services::spawn_io;
use hotspare_system::task;
use hotspare_types::Offset;
use kafka_protocol::messages::fetch_response::PartitionData;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use uuid::Uuid;

use super::pace::ResponseLimit;
use super::request::{Fetch, PartitionResponse};
use super::subscription::{AssignmentId, RETRY_BACKOFF, Subscription};
use crate::error::RequestError;
use crate::log::ObservedEnd;
use crate::wire::brokers::Brokers;
use crate::wire::connection::Connection;
use crate::wire::metadata::TopicMetadata;
use crate::wire::pool::{Lane, TopicKey};

/// The pause between requests for a partition at its end, while the long poll in flight does not cover it.
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A broker visits every partition of a fetch, so a reader that lingers at all does so for at least this long for each of them.
const LINGER_PER_PARTITION: Duration = Duration::from_micros(500);
/// Metadata is refreshed when a response is this late, because the partitions may have new leaders.
const LATE_AFTER: Duration = Duration::from_millis(500);
/// A connection is closed when a response is this late and no bytes arrive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Metadata is refreshed at this age even without an error, because a deposed leader may not know that it is one.
const METADATA_AGE_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct SessionOptions {
    pub(crate) brokers: Arc<Brokers>,
    pub(crate) topic: TopicKey,
    pub(crate) name: String,
    /// How long the broker may wait for records (`fetch.wait.max.ms`).
    pub(crate) wait: Duration,
    /// The size limit of a response.
    pub(crate) bytes_max: i32,
    /// Fetching pauses while this many bytes wait for all readers together.
    pub(crate) queued_bytes_max: usize,
    /// `client.rack`. If it is empty, only leaders are read.
    pub(crate) rack: String,
}

/// A handle of the session's task, which ends when the handle is dropped.
pub(crate) struct Session {
    pub(super) options: Arc<SessionOptions>,
    inputs: UnboundedSender<Input>,
    /// The bytes that wait for any of the readers.
    pub(super) queued_bytes: Arc<AtomicUsize>,
    assignments: AtomicU64,
}

pub(super) enum Input {
    Assign(AssignmentId, Box<Subscription>),
    Unassign(AssignmentId),
    /// A reader has room again, or its linger has changed.
    Wake,
    Response((String, Lane), u64, Result<Vec<PartitionData>, RequestError>),
    Connected((String, Lane), Result<(), RequestError>),
    Refreshed,
    Stop,
}

impl Session {
    pub(crate) fn start(options: SessionOptions) -> Arc<Self> {
        let (options, (inputs, receiver)) = (Arc::new(options), unbounded_channel());
        let worker = Worker {
            options: Arc::clone(&options),
            inputs: inputs.clone(),
            subscriptions: BTreeMap::new(),
            lanes: BTreeMap::new(),
            delivered_at: BTreeMap::new(),
            limit: ResponseLimit::new(options.bytes_max),
            requests: 0,
            needs_metadata: false,
            refresh_at: Some(Instant::now()),
            wake_at: Instant::now(),
        };
        spawn_io(worker.run(receiver));
        Arc::new(Self { options, inputs, queued_bytes: Arc::default(), assignments: AtomicU64::new(0) })
    }

    pub(super) fn new_assignment(&self) -> AssignmentId {
        self.assignments.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn send(&self, input: Input) {
        // The task runs as long as this handle exists.
        drop(self.inputs.send(input));
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.send(Input::Stop);
    }
}

/// What occupies a lane of a broker.
enum LaneState {
    Connecting,
    InFlight(InFlight),
}

struct InFlight {
    number: u64,
    sent_at: Instant,
    connection: Arc<Connection>,
    topic_id: Uuid,
    wait: Duration,
    /// The requested subscriptions, by partition.
    assignments: BTreeMap<i32, AssignmentId>,
}

struct Worker {
    options: Arc<SessionOptions>,
    inputs: UnboundedSender<Input>,
    subscriptions: BTreeMap<AssignmentId, Subscription>,
    lanes: BTreeMap<(String, Lane), LaneState>,
    /// When each broker last returned records.
    delivered_at: BTreeMap<String, Instant>,
    limit: ResponseLimit,
    /// The number of requests so far.
    requests: u64,
    needs_metadata: bool,
    /// The earliest time of the next metadata request, or `None` while one is in flight.
    refresh_at: Option<Instant>,
    wake_at: Instant,
}

impl Worker {
    async fn run(mut self, mut receiver: UnboundedReceiver<Input>) {
        loop {
            let first = task::timeout(self.wake_at.saturating_duration_since(Instant::now()), receiver.recv()).await;
            for input in first.flatten().into_iter().chain(std::iter::from_fn(|| receiver.try_recv().ok())) {
                match input {
                    Input::Assign(id, subscription) => drop(self.subscriptions.insert(id, *subscription)),
                    Input::Unassign(id) => drop(self.subscriptions.remove(&id)),
                    Input::Wake => {}
                    Input::Response(lane, number, result) => self.on_response(lane, number, result),
                    Input::Connected(lane, result) => self.on_connected(&lane, result),
                    Input::Refreshed => self.on_refreshed(),
                    Input::Stop => return,
                }
            }
            let (now, metadata) = (Instant::now(), self.options.brokers.cached(&self.options.name));
            self.wake_at = now + CHECK_INTERVAL;
            self.check_responses();
            for (address, ready) in self.ready_by_broker(&metadata, now) {
                self.fetch_from(&address, &metadata, &ready, now);
            }
            self.refresh_if_needed(&metadata, now);
        }
    }

    /// Whether this time has come. If not, the task wakes then.
    fn is_due(&mut self, at: Instant, now: Instant) -> bool {
        if at > now {
            self.wake_at = self.wake_at.min(at);
        }
        at <= now
    }

    fn check_responses(&mut self) {
        for ((address, _), state) in &self.lanes {
            let LaneState::InFlight(request) = state else { continue };
            if request.connection.silent_for() > request.wait + LATE_AFTER {
                self.needs_metadata = true;
                self.subscriptions.values_mut().for_each(|subscription| _ = subscription.leave_follower(address));
                request.connection.close_if_silent(request.wait + RESPONSE_TIMEOUT);
            }
        }
    }

    /// The subscriptions that can go into a request now.
    fn ready_by_broker(&mut self, metadata: &TopicMetadata, now: Instant) -> BTreeMap<String, Vec<AssignmentId>> {
        let mut ready: BTreeMap<&str, Vec<AssignmentId>> = BTreeMap::new();
        for (id, subscription) in &mut self.subscriptions {
            if !subscription.is_running(&self.options.name, metadata.id) {
                continue;
            }
            let subscription = &*subscription;
            let Some(address) = subscription.broker(metadata) else {
                self.needs_metadata = true;
                continue;
            };
            let paused = subscription.paused.as_ref();
            let paused = paused.filter(|(until, at)| *until > now && at.as_ref().is_none_or(|at| at == address));
            // A request to a former leader does not count.
            let is_in_flight = subscription.in_flight.as_ref().is_some_and(|(_, to)| to == address);
            if let Some((until, _)) = paused {
                self.wake_at = self.wake_at.min(*until);
            } else if !is_in_flight && subscription.has_room() {
                ready.entry(address).or_default().push(*id);
            }
        }
        ready.into_iter().map(|(address, ids)| (address.to_owned(), ids)).collect()
    }

    fn fetch_from(&mut self, address: &str, metadata: &TopicMetadata, ready: &[AssignmentId], now: Instant) {
        let (mut at_end, mut urgent): (Vec<_>, Vec<_>) =
            ready.iter().partition(|id| self.subscriptions[id].is_at_end());
        let long_poll = (address.to_owned(), Lane::LongPoll(self.options.topic));
        let linger_min = (LINGER_PER_PARTITION * u32::try_from(at_end.len()).unwrap_or(u32::MAX)).min(CHECK_INTERVAL);
        let stretch = |linger: Duration| if linger.is_zero() { linger } else { linger.max(linger_min) };
        if let Some(linger) = at_end.iter().map(|id| self.subscriptions[id].linger()).min().map(stretch)
            && let Some(connection) = self.free_connection(&long_poll, now)
        {
            let at = self.delivered_at.get(address).map_or(now, |at| *at + linger);
            if self.is_due(at, now) {
                self.send(long_poll.clone(), connection, metadata, self.options.wait, &at_end);
            }
            at_end.clear();
        }
        for id in at_end {
            let subscription = &self.subscriptions[&id];
            let pause = stretch(subscription.linger()).max(SHORT_POLL_INTERVAL);
            if self.is_due(subscription.responded_at.map_or(now, |at| at + pause), now) {
                // Connect only now, because many readers stop at the end.
                self.connect(&long_poll);
                urgent.push(id);
            }
        }
        if urgent.is_empty() {
            return;
        }
        let lane = (address.to_owned(), Lane::Fetch(self.options.topic));
        let Some(connection) = self.free_connection(&lane, now) else { return self.connect(&lane) };
        // If the broker has records, it responds as soon as it has read them. That takes a while from tiered storage.
        let is_behind = urgent.iter().any(|id| self.subscriptions[id].is_behind());
        self.send(lane, connection, metadata, if is_behind { self.options.wait } else { Duration::ZERO }, &urgent);
    }

    /// The connection of a lane, unless the lane is busy, throttled or not connected.
    fn free_connection(&mut self, lane: &(String, Lane), now: Instant) -> Option<Arc<Connection>> {
        let connection = self.options.brokers.pool.open_connection(&lane.0, lane.1)?;
        (!self.lanes.contains_key(lane) && self.is_due(connection.throttled_until().unwrap_or(now), now))
            .then_some(connection)
    }

    /// Connects in the background, so that a slow broker does not block the others.
    fn connect(&mut self, lane: &(String, Lane)) {
        let pool = Arc::clone(&self.options.brokers.pool);
        if !self.lanes.contains_key(lane) && pool.open_connection(&lane.0, lane.1).is_none() {
            self.lanes.insert(lane.clone(), LaneState::Connecting);
            let (inputs, lane) = (self.inputs.clone(), lane.clone());
            spawn_io(async move {
                let result = pool.connection(&lane.0, lane.1).await.map(drop);
                drop(inputs.send(Input::Connected(lane, result)));
            });
        }
    }

    fn send(
        &mut self,
        lane: (String, Lane),
        connection: Arc<Connection>,
        metadata: &TopicMetadata,
        wait: Duration,
        ids: &[AssignmentId],
    ) {
        self.requests += 1;
        let topic_id = metadata.id;
        let (number, now, options) = (self.requests, Instant::now(), &*self.options);
        let (mut assignments, mut partitions, mut rack) = (BTreeMap::new(), Vec::new(), options.rack.as_str());
        // The order rotates, because a broker fills the response in order and returns an oversized batch only for the first
        // partition.
        let (last, first) = ids.split_at(usize::try_from(number).unwrap_or(0) % ids.len());
        for id in first.iter().chain(last) {
            let Some(subscription) = self.subscriptions.get_mut(id) else { continue };
            // A request can name a partition only once. Its second reader waits for the next request.
            if *assignments.entry(subscription.partition).or_insert(*id) != *id {
                self.wake_at = now;
                continue;
            }
            subscription.in_flight = Some((number, lane.0.clone()));
            partitions.push(subscription.request(metadata));
            rack = if subscription.may_use_follower(now) { rack } else { "" };
        }
        let fetch = Fetch { topic: &options.name, topic_id, wait, bytes_max: self.limit.bytes(), rack, partitions };
        let (inputs, to) = (self.inputs.clone(), lane.clone());
        let sent = fetch.send(&connection, move |result| drop(inputs.send(Input::Response(to, number, result))));
        if let Err(error) = sent {
            drop(self.inputs.send(Input::Response(lane.clone(), number, Err(error))));
        }
        let request = InFlight { number, sent_at: now, connection, topic_id, wait, assignments };
        self.lanes.insert(lane, LaneState::InFlight(request));
    }

    fn on_response(&mut self, lane: (String, Lane), number: u64, result: Result<Vec<PartitionData>, RequestError>) {
        if !matches!(self.lanes.get(&lane), Some(LaneState::InFlight(request)) if request.number == number) {
            return;
        }
        let Some(LaneState::InFlight(request)) = self.lanes.remove(&lane) else { return };
        let (address, now, SessionOptions { brokers, name, .. }) = (lane.0, Instant::now(), &*self.options);
        let records = result.iter().flatten().filter_map(|found| found.records.as_ref());
        let pause = request.connection.throttled_until().map(|until| until.saturating_duration_since(now));
        self.limit.record(records.map(|records| records.len()).sum(), pause, now);
        let mut unanswered: BTreeSet<_> = request.assignments.values().copied().collect();
        unanswered.retain(|id| {
            let Some(subscription) = self.subscriptions.get_mut(id) else { return false };
            subscription.responded_at = Some(now);
            subscription.in_flight.take_if(|(requested, _)| *requested == number).is_some()
        });
        let partitions = result.unwrap_or_else(|error| {
            tracing::debug!(topic = name, broker = address, %error, "fetch failed");
            Vec::new()
        });
        for found in partitions {
            let id = request.assignments.get(&found.partition_index).filter(|id| unanswered.remove(id));
            let Some(subscription) = id.and_then(|id| self.subscriptions.get_mut(id)) else { continue };
            if found.records.as_ref().is_some_and(|records| !records.is_empty()) {
                self.delivered_at.insert(address.clone(), now);
            }
            let is_success = found.error_code == 0 && found.diverging_epoch.end_offset < 0 && found.high_watermark >= 0;
            if is_success && subscription.is_running(name, request.topic_id) {
                let observed = ObservedEnd { sent_at: request.sent_at, end: Offset(found.high_watermark) };
                subscription.on_success(&address, observed, self.options.wait);
            }
            let response = |from| PartitionResponse::of(found, from);
            self.needs_metadata |= !subscription.on_response(brokers, (name, request.topic_id), &address, response);
        }
        for id in unanswered {
            let Some(subscription) = self.subscriptions.get_mut(&id) else { continue };
            subscription.leave_follower(&address);
            subscription.pause(&address);
            self.needs_metadata = true;
        }
    }

    fn on_connected(&mut self, lane: &(String, Lane), result: Result<(), RequestError>) {
        self.lanes.remove(lane);
        if let Err(error) = result {
            tracing::debug!(topic = self.options.name, %error, "cannot connect to the broker for fetching");
            self.needs_metadata = true;
            let metadata = self.options.brokers.cached(&self.options.name);
            for subscription in self.subscriptions.values_mut().filter(|it| it.broker(&metadata) == Some(&lane.0)) {
                subscription.leave_follower(&lane.0);
                subscription.pause(&lane.0);
            }
        }
    }

    fn refresh_if_needed(&mut self, metadata: &TopicMetadata, now: Instant) {
        let is_old = metadata.refreshed_at.is_none_or(|at| at.elapsed() > METADATA_AGE_MAX);
        let is_connecting = self.lanes.values().any(|state| matches!(state, LaneState::Connecting));
        let is_needed = (self.needs_metadata || is_old || is_connecting) && !self.subscriptions.is_empty();
        if !is_needed || !self.refresh_at.is_some_and(|at| self.is_due(at, now)) {
            return;
        }
        (self.needs_metadata, self.refresh_at) = (false, None);
        let (options, inputs) = (Arc::clone(&self.options), self.inputs.clone());
        spawn_io(async move {
            if let Err(error) = options.brokers.metadata(&[&options.name]).await {
                tracing::debug!(topic = options.name, %error, "no leaders found");
            }
            drop(inputs.send(Input::Refreshed));
        });
    }

    fn on_refreshed(&mut self) {
        (self.needs_metadata, self.refresh_at) = (false, Some(Instant::now() + RETRY_BACKOFF));
        if let Some(error) = self.options.brokers.cached(&self.options.name).error {
            self.subscriptions.values_mut().for_each(|subscription| subscription.report(&self.options.name, error));
        }
    }
}
