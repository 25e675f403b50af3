//! Fetches the topics of one kind for all readers of a client, so that the number of requests follows the brokers, and not the
//! topics or partitions. An error of a topic or a partition affects only its own readers.
//!
//! Each broker has at most two requests in flight. A long poll covers the partitions that are read to their end. A request cannot
//! change once it is sent, so all other partitions go into a second request, which never waits for new records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hotspare_os::services::spawn_io;
use hotspare_os::task;
use hotspare_types::Offset;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use uuid::Uuid;

use super::pace::ResponseLimit;
use super::request::{Fetch, FetchResult, PartitionResponse, WantedPartition};
use super::subscription::{AssignmentId, RETRY_BACKOFF, Subscription};
use super::volume::Volume;
use crate::error::RequestError;
use crate::log::ObservedEnd;
use crate::record::Topic;
use crate::wire::brokers::Brokers;
use crate::wire::connection::Connection;
use crate::wire::pool::Lane;

/// The pause between requests for a partition at its end, while the long poll in flight does not cover it.
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Metadata is refreshed when a response is this late, because the partitions may have new leaders.
const LATE_AFTER: Duration = Duration::from_millis(500);
/// A connection is closed when a response is this late and no bytes arrive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Metadata is refreshed at this age even without an error, because a deposed leader may not know that it is one.
const METADATA_AGE_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct SessionOptions {
    pub(crate) brokers: Arc<Brokers>,
    pub(crate) kind: Topic,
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

type Topics = BTreeSet<Arc<str>>;

pub(super) enum Input {
    Assign(AssignmentId, Box<Subscription>),
    Unassign(AssignmentId),
    /// A reader has room again, or its linger or its choice of brokers has changed.
    Wake,
    Response((String, Lane), u64, FetchResult),
    Connected((String, Lane), Result<(), RequestError>),
    /// The metadata of these topics was requested.
    Refreshed(Topics),
    Stop,
}

impl Session {
    pub(crate) fn start(options: SessionOptions) -> Arc<Self> {
        let options = Arc::new(options);
        let (inputs, receiver) = unbounded_channel();
        let worker = Worker {
            options: Arc::clone(&options),
            inputs: inputs.clone(),
            subscriptions: BTreeMap::new(),
            lanes: BTreeMap::new(),
            delivered_at: BTreeMap::new(),
            limit: ResponseLimit::new(options.bytes_max),
            volume: Volume::new(Instant::now()),
            requests: 0,
            stale_topics: Topics::new(),
            metadata_version: None,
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
    wait: Duration,
    /// The requested subscriptions by topic and partition, each with the topic id in the request.
    assignments: BTreeMap<(Arc<str>, i32), (AssignmentId, Uuid)>,
}

struct Worker {
    options: Arc<SessionOptions>,
    inputs: UnboundedSender<Input>,
    subscriptions: BTreeMap<AssignmentId, Subscription>,
    lanes: BTreeMap<(String, Lane), LaneState>,
    /// When each broker last returned records to a long poll. The responses to a reader that lags must not put off the next one.
    delivered_at: BTreeMap<String, Instant>,
    limit: ResponseLimit,
    volume: Volume,
    /// The number of requests so far.
    requests: u64,
    /// The topics whose metadata may be stale.
    stale_topics: Topics,
    /// The version of the cached metadata that all subscriptions have.
    metadata_version: Option<u64>,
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
                    Input::Assign(id, mut subscription) => {
                        subscription.metadata = self.options.brokers.cached(subscription.topic());
                        self.subscriptions.insert(id, *subscription);
                    }
                    Input::Unassign(id) => drop(self.subscriptions.remove(&id)),
                    Input::Wake => {}
                    Input::Response(lane, number, result) => self.on_response(lane, number, result),
                    Input::Connected(lane, result) => self.on_connected(&lane, result),
                    Input::Refreshed(topics) => self.on_refreshed(&topics),
                    Input::Stop => return,
                }
            }
            let now = Instant::now();
            self.wake_at = now + CHECK_INTERVAL;
            self.follow_metadata();
            self.check_responses();
            for (address, ready) in self.ready_by_broker(now) {
                self.fetch_from(&address, &ready, now);
            }
            self.refresh_if_needed(now);
        }
    }

    /// Passes changes of the cached metadata to the subscriptions.
    fn follow_metadata(&mut self) {
        let brokers = &self.options.brokers;
        let version = brokers.metadata_version();
        if self.metadata_version == Some(version) {
            return;
        }
        self.metadata_version = Some(version);
        for subscription in self.subscriptions.values_mut() {
            subscription.metadata = brokers.cached(subscription.topic());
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
                self.stale_topics.extend(request.assignments.keys().map(|(topic, _)| Arc::clone(topic)));
                for subscription in self.subscriptions.values_mut() {
                    subscription.leave_follower(address);
                }
                request.connection.close_if_silent(request.wait + RESPONSE_TIMEOUT);
            }
        }
    }

    /// The subscriptions that can go into a request now.
    fn ready_by_broker(&mut self, now: Instant) -> BTreeMap<String, Vec<AssignmentId>> {
        let mut ready: BTreeMap<&str, Vec<AssignmentId>> = BTreeMap::new();
        for (id, subscription) in &mut self.subscriptions {
            if !subscription.is_running(subscription.metadata.id) {
                continue;
            }
            let subscription = &*subscription;
            let Some(address) = subscription.broker() else {
                self.stale_topics.insert(Arc::clone(subscription.topic()));
                continue;
            };
            if let Some(until) = subscription.paused_until(address)
                && until > now
            {
                self.wake_at = self.wake_at.min(until);
            } else if !subscription.is_in_flight_to(address) && subscription.has_room() {
                ready.entry(address).or_default().push(*id);
            }
        }
        ready.into_iter().map(|(address, ids)| (address.to_owned(), ids)).collect()
    }

    fn fetch_from(&mut self, address: &str, ready: &[AssignmentId], now: Instant) {
        let (mut at_end, mut urgent): (Vec<_>, Vec<_>) =
            ready.iter().partition(|id| self.subscriptions[id].is_at_end());
        let long_poll = (address.to_owned(), Lane::LongPoll(self.options.kind));
        let count = at_end.len();
        if let Some(linger) = at_end.iter().map(|id| self.subscriptions[id].linger()).min()
            && let Some(connection) = self.free_connection(&long_poll, now)
        {
            let due_at = self.delivered_at.get(address).map_or(now, |at| *at + linger.pause(count));
            if self.is_due(due_at, now) {
                self.send(long_poll.clone(), connection, self.options.wait, &at_end);
            }
            at_end.clear();
        }
        for id in at_end {
            let subscription = &self.subscriptions[&id];
            let pause = subscription.linger().pause(count).max(SHORT_POLL_INTERVAL);
            let due_at = subscription.responded_at.map_or(now, |at| at + pause);
            if self.is_due(due_at, now) {
                // Connect only now, because many readers stop at the end.
                self.connect(&long_poll);
                urgent.push(id);
            }
        }
        if urgent.is_empty() {
            return;
        }
        let lane = (address.to_owned(), Lane::Fetch(self.options.kind));
        let Some(connection) = self.free_connection(&lane, now) else { return self.connect(&lane) };
        // If the broker has records, it responds as soon as it has read them. That takes a while from tiered storage.
        let is_behind = urgent.iter().any(|id| self.subscriptions[id].is_behind());
        let wait = if is_behind { self.options.wait } else { Duration::ZERO };
        self.send(lane, connection, wait, &urgent);
    }

    /// The connection of a lane, unless the lane is busy, throttled or not connected.
    fn free_connection(&mut self, lane: &(String, Lane), now: Instant) -> Option<Arc<Connection>> {
        let connection = self.options.brokers.pool.open_connection(&lane.0, lane.1)?;
        if self.lanes.contains_key(lane) {
            return None;
        }
        let free_at = connection.throttled_until().unwrap_or(now);
        if self.is_due(free_at, now) { Some(connection) } else { None }
    }

    /// Connects in the background, so that a slow broker does not block the others.
    fn connect(&mut self, lane: &(String, Lane)) {
        let pool = Arc::clone(&self.options.brokers.pool);
        if !self.lanes.contains_key(lane) && pool.open_connection(&lane.0, lane.1).is_none() {
            self.lanes.insert(lane.clone(), LaneState::Connecting);
            let inputs = self.inputs.clone();
            let lane = lane.clone();
            spawn_io(async move {
                let result = pool.connection(&lane.0, lane.1).await.map(drop);
                drop(inputs.send(Input::Connected(lane, result)));
            });
        }
    }

    fn send(&mut self, lane: (String, Lane), connection: Arc<Connection>, wait: Duration, ids: &[AssignmentId]) {
        self.requests += 1;
        let number = self.requests;
        let now = Instant::now();
        let mut assignments = BTreeMap::new();
        let mut partitions = Vec::new();
        let is_quiet_input = self.options.kind == Topic::Input && !self.volume.is_large(now);
        let mut rack = if is_quiet_input { "" } else { self.options.rack.as_str() };
        // The order rotates, because a broker fills the response in order and returns an oversized batch only for the first
        // partition.
        let (last, first) = ids.split_at(usize::try_from(number).unwrap_or(0) % ids.len());
        for id in first.iter().chain(last) {
            let Some(subscription) = self.subscriptions.get_mut(id) else { continue };
            let topic = Arc::clone(subscription.topic());
            let topic_id = subscription.metadata.id;
            // A request can name a partition only once. Its second reader waits for the next request.
            let key = (Arc::clone(&topic), subscription.partition);
            let (first_reader, _) = *assignments.entry(key).or_insert((*id, topic_id));
            if first_reader != *id {
                self.wake_at = now;
                continue;
            }
            subscription.in_flight = Some((number, lane.0.clone()));
            partitions.push(WantedPartition { topic, topic_id, partition: subscription.request() });
            if !subscription.may_use_follower(now) {
                rack = "";
            }
        }
        let fetch = Fetch { wait, bytes_max: self.limit.bytes(), rack, partitions };
        let inputs = self.inputs.clone();
        let to = lane.clone();
        let sent = fetch.send(&connection, move |result| drop(inputs.send(Input::Response(to, number, result))));
        if let Err(error) = sent {
            drop(self.inputs.send(Input::Response(lane.clone(), number, Err(error))));
        }
        let request = InFlight { number, sent_at: now, connection, wait, assignments };
        self.lanes.insert(lane, LaneState::InFlight(request));
    }

    fn on_response(&mut self, lane: (String, Lane), number: u64, result: FetchResult) {
        if !matches!(self.lanes.get(&lane), Some(LaneState::InFlight(request)) if request.number == number) {
            return;
        }
        let Some(LaneState::InFlight(request)) = self.lanes.remove(&lane) else { return };
        let is_long_poll = matches!(lane.1, Lane::LongPoll(_));
        let (address, _) = lane;
        let now = Instant::now();
        let SessionOptions { brokers, kind, .. } = &*self.options;
        let records = result.iter().flatten().filter_map(|(_, found)| found.records.as_ref());
        let pause = request.connection.throttled_until().map(|until| until.saturating_duration_since(now));
        let bytes = records.map(|records| records.len()).sum();
        self.limit.record(bytes, pause, now);
        self.volume.record(bytes, now);
        let mut unanswered: BTreeSet<_> = request.assignments.values().map(|(id, _)| *id).collect();
        unanswered.retain(|id| {
            let Some(subscription) = self.subscriptions.get_mut(id) else { return false };
            subscription.responded_at = Some(now);
            subscription.end_request(number)
        });
        let partitions = result.unwrap_or_else(|error| {
            tracing::debug!(%kind, broker = address, %error, "fetch failed");
            Vec::new()
        });
        for (topic, found) in partitions {
            let Some(&(id, topic_id)) = request.assignments.get(&(topic, found.partition_index)) else { continue };
            if !unanswered.remove(&id) {
                continue;
            }
            let Some(subscription) = self.subscriptions.get_mut(&id) else { continue };
            if is_long_poll && found.records.as_ref().is_some_and(|records| !records.is_empty()) {
                self.delivered_at.insert(address.clone(), now);
            }
            let is_success = found.error_code == 0 && found.diverging_epoch.end_offset < 0 && found.high_watermark >= 0;
            if is_success && subscription.is_running(topic_id) {
                let observed = ObservedEnd { sent_at: request.sent_at, end: Offset(found.high_watermark) };
                subscription.on_success(&address, observed, self.options.wait);
                if bytes == 0 && pause.is_none() && found.preferred_read_replica.0 < 0 {
                    subscription.on_empty_response(*kind, found.last_stable_offset);
                }
            }
            let response = |from| PartitionResponse::of(found, from);
            if !subscription.on_response(brokers, topic_id, &address, response) {
                self.stale_topics.insert(Arc::clone(subscription.topic()));
            }
        }
        for id in unanswered {
            let Some(subscription) = self.subscriptions.get_mut(&id) else { continue };
            subscription.leave_follower(&address);
            subscription.pause(&address);
            self.stale_topics.insert(Arc::clone(subscription.topic()));
        }
    }

    fn on_connected(&mut self, lane: &(String, Lane), result: Result<(), RequestError>) {
        self.lanes.remove(lane);
        if let Err(error) = result {
            tracing::debug!(kind = %self.options.kind, %error, "cannot connect to the broker for fetching");
            let address = lane.0.as_str();
            for subscription in self.subscriptions.values_mut() {
                if subscription.broker() != Some(address) {
                    continue;
                }
                subscription.leave_follower(address);
                subscription.pause(address);
                self.stale_topics.insert(Arc::clone(subscription.topic()));
            }
        }
    }

    /// Requests the metadata of the stale topics. If any topic's is old, the request covers all.
    fn refresh_if_needed(&mut self, now: Instant) {
        let is_connecting = self.lanes.values().any(|state| matches!(state, LaneState::Connecting));
        let needs_all = is_connecting || self.has_old_metadata(now);
        if !needs_all && self.stale_topics.is_empty() {
            return;
        }
        let Some(refresh_at) = self.refresh_at else { return };
        if !self.is_due(refresh_at, now) {
            return;
        }
        let stale = std::mem::take(&mut self.stale_topics);
        let read = self.subscriptions.values().map(Subscription::topic);
        let topics: Topics = read.filter(|topic| needs_all || stale.contains(*topic)).cloned().collect();
        if topics.is_empty() {
            return;
        }
        self.refresh_at = None;
        let brokers = Arc::clone(&self.options.brokers);
        let inputs = self.inputs.clone();
        spawn_io(async move {
            if let Err(error) = brokers.metadata(&Vec::from_iter(topics.iter().map(AsRef::as_ref))).await {
                tracing::debug!(?topics, %error, "no leaders found");
            }
            drop(inputs.send(Input::Refreshed(topics)));
        });
    }

    fn has_old_metadata(&self, now: Instant) -> bool {
        self.subscriptions
            .values()
            .any(|subscription| subscription.metadata.refreshed_at.is_none_or(|at| now > at + METADATA_AGE_MAX))
    }

    fn on_refreshed(&mut self, topics: &Topics) {
        self.stale_topics.retain(|topic| !topics.contains(topic));
        self.refresh_at = Some(Instant::now() + RETRY_BACKOFF);
        self.follow_metadata();
        for subscription in self.subscriptions.values_mut() {
            if topics.contains(subscription.topic())
                && let Some(error) = subscription.metadata.error
            {
                subscription.report(error);
            }
        }
    }
}
