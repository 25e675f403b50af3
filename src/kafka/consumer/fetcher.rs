//! The consumer. Records borrow from the fetch response, and the next fetch is in flight while the caller processes
//! them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;
use hotspare_types::{Offset, PartitionId};
use kafka_protocol::error::ResponseError;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uuid::Uuid;

use super::connection::{FetchConnection, FetchOptions, PartitionRequest, PartitionResponse};
use super::leader_epochs::LeaderEpochs;
use crate::error::{LogError, RequestError, is_stale_metadata};
use crate::log::{Event, Reader};
use crate::wire::batch_reader::Batches;
use crate::wire::brokers::{Brokers, OffsetSpec};
use crate::wire::partition_index;

/// The maximum number of events in one poll.
const EVENTS_MAX: usize = 1024;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long to fetch from the leader after fetching from a follower has failed.
const LEADER_ONLY: Duration = Duration::from_secs(10);
/// How long to poll the open sockets at a time while background threads look up or connect to brokers.
const SOCKET_POLL_SLICE: Duration = Duration::from_millis(2);

/// The input offsets to commit for lag monitoring, by partition.
pub(crate) type ConsumedOffsets = Arc<Mutex<BTreeMap<i32, i64>>>;

pub(crate) struct FetcherOptions {
    pub(crate) brokers: Arc<Brokers>,
    pub(crate) topic: String,
    /// How long the broker may wait for records (`fetch.wait.max.ms`).
    pub(crate) wait: Duration,
    /// The size limits of a response and of each partition in it. Up to two responses are in memory at once.
    pub(crate) bytes: (i32, i32),
    pub(crate) timeout: Duration,
    /// `client.rack`. If it is empty, only leaders are read.
    pub(crate) rack: String,
    pub(crate) progress: ConsumedOffsets,
}

#[derive(Default)]
struct Position {
    assignment: u64,
    next: i64,
    epochs: LeaderEpochs,
    /// Whether a fetch response has arrived since the partition was assigned.
    has_fetched: bool,
    /// The offset of the last [`Event::End`], which is reported only once.
    reported_end: Option<i64>,
    /// The offset of the last [`Event::Undecided`].
    reported_undecided: Option<i64>,
    /// The last reported error. After an offset out of range, fetching stops until the next assignment.
    reported_error: Option<ResponseError>,
    paused_until: Option<Instant>,
}

struct CompletedFetch {
    partition: PartitionId,
    assignment: u64,
    result: Result<(Batches, i64, bool), LogError>,
}

enum ConnectionState {
    /// A background thread is connecting, so that a slow broker does not block the others.
    Connecting,
    Open(Box<FetchConnection>),
    Failed(Instant),
}

enum BackgroundResult {
    Leaders(Result<(BTreeMap<i32, String>, Uuid), RequestError>),
    Opened(String, Result<Box<FetchConnection>, RequestError>),
}

pub(crate) struct Fetcher {
    source: Arc<FetcherOptions>,
    positions: BTreeMap<PartitionId, Position>,
    assignments: u64,
    /// Rotates the order of partitions in a request. A broker returns an oversized batch only for the first partition.
    turn: usize,
    /// The id of the topic being read. Nil until it is known, or if the broker has no topic ids.
    topic_id: Uuid,
    /// The id of the recreated topic, and whether the recreation has been reported.
    next_topic_id: Option<(Uuid, bool)>,
    /// The broker address to fetch each partition from. Partitions without a leader are left out.
    addresses: BTreeMap<i32, String>,
    links: BTreeMap<String, ConnectionState>,
    /// The partitions that are fetched from a follower (KIP-392).
    on_follower: BTreeSet<i32>,
    leader_only_until: Option<Instant>,
    /// The number of running background threads.
    pending: usize,
    background: (Sender<BackgroundResult>, Receiver<BackgroundResult>),
    is_refreshing: bool,
    refresh_at: Instant,
    completed: VecDeque<CompletedFetch>,
}

impl Fetcher {
    pub(crate) fn new(source: FetcherOptions) -> Self {
        Self {
            source: Arc::new(source),
            positions: BTreeMap::new(),
            assignments: 0,
            turn: 0,
            topic_id: Uuid::nil(),
            next_topic_id: None,
            addresses: BTreeMap::new(),
            links: BTreeMap::new(),
            on_follower: BTreeSet::new(),
            leader_only_until: None,
            pending: 0,
            background: channel(),
            is_refreshing: false,
            refresh_at: Instant::now(),
            completed: VecDeque::new(),
        }
    }

    /// Connects to the leader of a partition before it is read.
    pub(crate) fn connect(&mut self, partition: PartitionId) -> Result<(), LogError> {
        let FetcherOptions { brokers, topic, timeout, .. } = &*self.source;
        self.addresses = brokers.leaders(topic, &[partition_index(partition)])?;
        self.topic_id = brokers.topic_id(topic);
        for address in self.addresses.values() {
            let connection = brokers.open(address, *timeout)?;
            self.links.insert(address.clone(), ConnectionState::Open(Box::new(FetchConnection::new(connection))));
        }
        Ok(())
    }

    /// Whether the fetcher reads the topic with this id. Unknown ids match every topic.
    pub(crate) fn matches_topic(&self, topic_id: Uuid) -> bool {
        self.topic_id.is_nil() || topic_id.is_nil() || self.topic_id == topic_id
    }

    /// Passes completed fetches to the sink. Returns false if there were no events.
    fn deliver(&mut self, pause: &Cell<bool>, sink: &mut dyn FnMut(Event<'_>)) -> bool {
        let mut left = EVENTS_MAX;
        while left > 0 {
            let Some(CompletedFetch { partition, assignment, result }) = self.completed.front_mut() else {
                break;
            };
            let partition = *partition;
            let position = self.positions.get_mut(&partition).filter(|position| position.assignment == *assignment);
            let Some(position) = position else {
                self.completed.pop_front();
                continue;
            };
            match result {
                Ok((batches, stable, has_undecided)) => {
                    match batches.deliver_until(left, pause, &mut |record| sink(Event::Record(partition, record))) {
                        Ok(given) if given == left || pause.get() => return true,
                        Ok(given) => left -= given,
                        Err(error) => {
                            // Discard the fetch in flight, which starts after the corrupt batch.
                            self.assignments += 1;
                            (position.assignment, position.next) = (self.assignments, batches.next());
                            position.paused_until = Some(Instant::now() + self.source.timeout);
                            let text = format!("reading \"{}\": {error}", self.source.topic);
                            sink(Event::Error(partition, LogError::Unavailable(text)));
                            self.completed.pop_front();
                            return true;
                        }
                    }
                    if batches.next() == *stable && position.reported_end != Some(*stable) {
                        position.reported_end = Some(*stable);
                        left -= 1;
                        sink(Event::End(partition, Offset(*stable)));
                    }
                    if *has_undecided
                        && position.reported_end == Some(*stable)
                        && position.reported_undecided != Some(*stable)
                    {
                        position.reported_undecided = Some(*stable);
                        left = left.saturating_sub(1);
                        sink(Event::Undecided(partition, Offset(*stable)));
                    }
                }
                Err(error) => {
                    left -= 1;
                    if let (LogError::TopicRecreated { .. }, Some((_, is_reported))) =
                        (&*error, &mut self.next_topic_id)
                    {
                        *is_reported = true;
                    }
                    sink(Event::Error(partition, error.clone()));
                }
            }
            self.completed.pop_front();
        }
        left < EVENTS_MAX
    }

    /// Sends a fetch request to every broker that has none in flight.
    fn send_fetches(&mut self) {
        let (now, mut needs_metadata) = (Instant::now(), false);
        let mut wanted: BTreeMap<String, Vec<PartitionRequest>> = BTreeMap::new();
        for (partition, position) in &self.positions {
            if matches!(position.reported_error, Some(ResponseError::OffsetOutOfRange | ResponseError::UnknownTopicId))
                || position.paused_until.is_some_and(|until| until > now)
            {
                continue;
            }
            let partition = partition_index(*partition);
            let last_epoch = position.epochs.before(position.next);
            let requested =
                PartitionRequest { partition, from: position.next, last_epoch, assignment: position.assignment };
            match self.addresses.get(&partition) {
                Some(address) => wanted.entry(address.clone()).or_default().push(requested),
                None => needs_metadata = true,
            }
        }
        let use_follower = self.leader_only_until.is_none_or(|until| until <= now);
        for (address, mut requested) in wanted {
            let source = Arc::clone(&self.source);
            let lost = match self.links.get_mut(&address) {
                Some(ConnectionState::Open(fetches)) if fetches.is_busy() => {
                    needs_metadata |= fetches.is_late();
                    // If the fetch in flight is obsolete, reconnect instead of waiting for its long poll to end.
                    let is_obsolete = !fetches.is_fetching_any(&requested);
                    is_obsolete.then(|| "the assignment has changed".to_owned())
                }
                Some(ConnectionState::Open(fetches)) if fetches.is_throttled() => None,
                Some(ConnectionState::Open(fetches)) => {
                    self.turn = self.turn.wrapping_add(1);
                    let first = self.turn % requested.len();
                    requested.rotate_left(first);
                    let FetcherOptions { topic, wait, bytes, rack, .. } = &*source;
                    let options = FetchOptions {
                        topic,
                        topic_id: self.topic_id,
                        wait: *wait,
                        bytes: *bytes,
                        rack: if use_follower { rack } else { "" },
                    };
                    fetches.send(&options, requested).err().map(|error| error.to_string())
                }
                Some(ConnectionState::Connecting) => None,
                Some(ConnectionState::Failed(until)) if *until > now => None,
                Some(ConnectionState::Failed(_)) | None => {
                    self.open(address);
                    continue;
                }
            };
            if let Some(why) = lost {
                self.disconnect(&address, &why);
                self.open(address);
            }
        }
        if needs_metadata && !self.is_refreshing && now >= self.refresh_at {
            self.refresh_leaders();
        }
    }

    fn disconnect(&mut self, address: &str, why: &dyn std::fmt::Display) {
        tracing::debug!(topic = self.source.topic, broker = address, %why, "reopening the fetch connection");
        self.links.remove(address);
    }

    /// Runs slow work on a background thread. The fetcher may be dropped before the work ends.
    fn spawn(&mut self, work: impl FnOnce(&FetcherOptions) -> BackgroundResult + Send + 'static) {
        let (source, sender) = (Arc::clone(&self.source), self.background.0.clone());
        self.pending += 1;
        std::thread::spawn(move || drop(sender.send(work(&source))));
    }

    fn open(&mut self, address: String) {
        self.links.insert(address.clone(), ConnectionState::Connecting);
        self.spawn(move |source| {
            let opened = source.brokers.open(&address, source.timeout);
            BackgroundResult::Opened(address, opened.map(|connection| Box::new(FetchConnection::new(connection))))
        });
    }

    fn refresh_leaders(&mut self) {
        let partitions: Vec<_> = self.positions.keys().copied().map(partition_index).collect();
        (self.is_refreshing, self.refresh_at) = (true, Instant::now() + RETRY_BACKOFF);
        self.spawn(move |source| {
            let leaders = source.brokers.leaders(&source.topic, &partitions);
            BackgroundResult::Leaders(leaders.map(|leaders| (leaders, source.brokers.topic_id(&source.topic))))
        });
    }

    /// Waits up to `time` for a background result or a response. Returns false if neither arrived.
    fn wait(&mut self, time: Duration) -> bool {
        let is_fetching =
            self.links.values().any(|link| matches!(link, ConnectionState::Open(fetches) if fetches.is_busy()));
        if self.pending > 0 {
            match self.background.1.recv_timeout(if is_fetching { Duration::ZERO } else { time }) {
                Ok(background) => {
                    self.on_background_result(background);
                    return true;
                }
                Err(RecvTimeoutError::Timeout) if !is_fetching => return false,
                Err(_) => {}
            }
        }
        if !is_fetching {
            std::thread::sleep(time.min(RETRY_BACKOFF));
            return !time.is_zero();
        }
        self.poll_sockets(if self.pending > 0 { time.min(SOCKET_POLL_SLICE) } else { time.min(RETRY_BACKOFF) })
    }

    fn on_background_result(&mut self, background: BackgroundResult) {
        self.pending -= 1;
        match background {
            BackgroundResult::Opened(address, Ok(fetches)) => {
                self.links.insert(address, ConnectionState::Open(fetches));
            }
            BackgroundResult::Opened(address, Err(error)) => {
                let partitions: Vec<_> = self.partitions_on(&address).collect();
                self.links.insert(address, ConnectionState::Failed(Instant::now() + RETRY_BACKOFF));
                // The partitions may have new leaders by now.
                for partition in partitions {
                    self.addresses.remove(&partition);
                }
                tracing::debug!(topic = self.source.topic, %error, "cannot connect to the broker for fetching");
            }
            BackgroundResult::Leaders(found) => {
                self.is_refreshing = false;
                match found {
                    Ok((leaders, topic_id)) => {
                        self.check_topic_id(topic_id);
                        self.set_leaders(leaders);
                    }
                    Err(RequestError::Refused { error, .. }) => {
                        let partitions: Vec<_> = self.positions.keys().copied().collect();
                        partitions.into_iter().for_each(|partition| self.on_partition_error(partition, error));
                    }
                    Err(error) => tracing::debug!(topic = self.source.topic, %error, "no leaders found"),
                }
            }
        }
    }

    fn partitions_on<'a>(&'a self, address: &'a str) -> impl Iterator<Item = i32> + 'a {
        self.addresses.iter().filter(move |(_, found)| *found == address).map(|(partition, _)| *partition)
    }

    /// Reports that the topic was recreated, which invalidates the reader's offsets.
    fn check_topic_id(&mut self, topic_id: Uuid) {
        if self.topic_id.is_nil() {
            self.topic_id = topic_id;
        }
        if self.matches_topic(topic_id) {
            return;
        }
        self.next_topic_id.get_or_insert((topic_id, false)).0 = topic_id;
        for (partition, position) in &mut self.positions {
            if position.reported_error.replace(ResponseError::UnknownTopicId) != Some(ResponseError::UnknownTopicId) {
                let result = Err(LogError::TopicRecreated { topic: self.source.topic.clone() });
                self.completed.push_back(CompletedFetch {
                    partition: *partition,
                    assignment: position.assignment,
                    result,
                });
            }
        }
    }

    fn set_leaders(&mut self, leaders: BTreeMap<i32, String>) {
        for (partition, address) in leaders {
            self.on_follower.remove(&partition);
            self.switch_broker(partition, address);
        }
    }

    fn switch_broker(&mut self, partition: i32, address: String) {
        let before = self.addresses.insert(partition, address.clone()).filter(|before| *before != address);
        if let Some(ConnectionState::Open(fetches)) = before.and_then(|before| self.links.get_mut(&before)) {
            fetches.forget(partition);
        }
    }

    /// Reads the responses that arrive within `time`. Returns false if no socket was readable.
    fn poll_sockets(&mut self, time: Duration) -> bool {
        let mut requested: Vec<_> = self
            .links
            .iter_mut()
            .filter_map(|(address, link)| match link {
                ConnectionState::Open(fetches) if fetches.is_busy() => Some((address, fetches)),
                _ => None,
            })
            .collect();
        let mut sockets: Vec<_> = requested.iter().map(|(_, fetches)| PollFd::new(&**fetches, PollFlags::IN)).collect();
        let within = Timespec::try_from(time).ok();
        if poll(&mut sockets, within.as_ref()).is_err() {
            // A signal interrupted the call.
            return false;
        }
        let ready: Vec<_> = sockets.iter().map(|socket| !socket.revents().is_empty()).collect();
        let (mut responses, mut lost) = (Vec::new(), Vec::new());
        for ((address, fetches), is_ready) in requested.iter_mut().zip(&ready) {
            if *is_ready {
                match fetches.receive() {
                    Ok(response) => responses.extend(response),
                    Err(error) => lost.push(((*address).clone(), error.to_string())),
                }
            } else if fetches.has_timed_out() {
                lost.push(((*address).clone(), "no response".to_owned()));
            }
        }
        for (address, why) in lost {
            self.disconnect(&address, &why);
            self.refresh_at = self.refresh_at.min(Instant::now());
            let partitions: Vec<_> = self.partitions_on(&address).collect();
            partitions.iter().for_each(|partition| drop(self.addresses.remove(partition)));
        }
        for (requested, result) in responses.into_iter().flatten() {
            self.on_fetch_result(requested, result);
        }
        ready.contains(&true)
    }

    fn on_fetch_result(&mut self, requested: PartitionRequest, result: Result<PartitionResponse, ResponseError>) {
        let is_match = |(_, position): &(&PartitionId, &mut Position)| position.assignment == requested.assignment;
        let Some((&partition, position)) = self.positions.iter_mut().find(is_match) else { return };
        position.has_fetched = true;
        match result {
            // A follower that reports divergence may just be lagging, so repeat the fetch at the leader.
            Ok(PartitionResponse::Diverged(..)) if self.on_follower.contains(&requested.partition) => {
                self.on_partition_error(partition, ResponseError::OffsetOutOfRange);
            }
            Ok(PartitionResponse::Diverged(epoch, end)) => {
                let offset = position.epochs.divergence(epoch, end);
                if offset < position.next {
                    return self.truncated(partition, offset);
                }
                position.epochs = LeaderEpochs::default();
            }
            Ok(PartitionResponse::Records(batches, stable, has_undecided)) => {
                let replaced = batches.leader_epochs().find(|(first, epoch)| !position.epochs.push(*first, *epoch));
                if let Some((offset, _)) = replaced {
                    return self.truncated(partition, offset);
                }
                position.next = batches.end();
                position.reported_error = None;
                let result = Ok((batches, stable, has_undecided));
                self.completed.push_back(CompletedFetch { partition, assignment: requested.assignment, result });
            }
            Ok(PartitionResponse::PreferredReplica(broker)) => match self.source.brokers.address_of(broker) {
                Some(address) => {
                    self.switch_broker(requested.partition, address);
                    self.on_follower.insert(requested.partition);
                }
                None => self.leader_only_until = Some(Instant::now() + LEADER_ONLY),
            },
            Err(error) => self.on_partition_error(partition, error),
        }
    }

    /// Reports a truncation, and stops fetching the partition.
    fn truncated(&mut self, partition: PartitionId, offset: i64) {
        let Some(position) = self.positions.get_mut(&partition) else { return };
        position.reported_error = Some(ResponseError::OffsetOutOfRange);
        let result = Err(LogError::Truncated { offset });
        self.completed.push_back(CompletedFetch { partition, assignment: position.assignment, result });
    }

    fn on_partition_error(&mut self, partition: PartitionId, error: ResponseError) {
        self.addresses.remove(&partition_index(partition));
        // A follower may lag, so retry at the leader before reporting the error.
        let use_follower = self.on_follower.remove(&partition_index(partition));
        if use_follower {
            self.leader_only_until = Some(Instant::now() + LEADER_ONLY);
        }
        let Some(position) = self.positions.get_mut(&partition) else { return };
        if use_follower || is_stale_metadata(error) || position.reported_error.replace(error) == Some(error) {
            return;
        }
        let error = match error {
            ResponseError::OffsetOutOfRange => LogError::OffsetOutOfRange { offset: position.next },
            error => RequestError::Refused { what: "Fetch", of: self.source.topic.clone(), error }.into(),
        };
        self.completed.push_back(CompletedFetch { partition, assignment: position.assignment, result: Err(error) });
    }
}

impl Reader for Fetcher {
    fn assign(&mut self, partition: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.unassign(partition)?;
        self.resume(partition, offset, None)
    }

    fn resume(&mut self, partition: PartitionId, next: Offset, leader_epoch: Option<i32>) -> Result<(), LogError> {
        if let Some(ahead) = self.positions.get_mut(&partition).filter(|it| !it.has_fetched && it.next <= next.0) {
            ahead.epochs.resume(next.0, leader_epoch);
            return Ok(());
        }
        self.assignments += 1;
        // If the topic was recreated but the caller has not been told yet, its offsets belong to the old topic.
        if let Some((topic_id, _)) = self.next_topic_id.take_if(|(_, is_reported)| *is_reported) {
            self.topic_id = topic_id;
        }
        let mut position = Position { assignment: self.assignments, next: next.0, ..Position::default() };
        position.epochs.resume(next.0, leader_epoch);
        self.positions.insert(partition, position);
        // Fetch now, so that the response is ready at the first poll.
        self.send_fetches();
        Ok(())
    }

    fn leader_epoch(&self, partition: PartitionId, next: Offset) -> Option<i32> {
        self.positions.get(&partition)?.epochs.before(next.0)
    }

    fn unassign(&mut self, partition: PartitionId) -> Result<(), LogError> {
        self.positions.remove(&partition);
        Ok(())
    }

    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>)) {
        self.poll_until(timeout, &Cell::new(false), sink);
    }

    fn poll_until(&mut self, timeout: Duration, pause: &Cell<bool>, sink: &mut dyn FnMut(Event<'_>)) {
        let until = Instant::now() + timeout;
        while !self.deliver(pause, sink) {
            self.send_fetches();
            let left = until.saturating_duration_since(Instant::now());
            if !self.wait(left) && left.is_zero() {
                return;
            }
            if self.completed.is_empty() {
                continue;
            }
            // Send the next fetch before the caller processes this response.
            self.send_fetches();
        }
    }

    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        let specs = [OffsetSpec::Start, OffsetSpec::Stable];
        let [start, stable] = self.source.brokers.bounds(&self.source.topic, partition_index(partition), specs)?;
        Ok((Offset(start), Offset(stable)))
    }

    fn note_progress(&mut self, partition: PartitionId, next: Offset) {
        self.source.progress.lock().insert(partition_index(partition), next.0);
    }
    fn topic_id(&self) -> String {
        if self.topic_id.is_nil() { String::new() } else { self.topic_id.to_string() }
    }
}
