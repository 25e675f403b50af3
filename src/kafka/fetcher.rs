//! Reading partitions: a record is borrowed from the broker's answer, and while that is worked on, the next one arrives.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;
use hotspare_types::{Offset, PartitionId};
use kafka_protocol::error::ResponseError;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uuid::Uuid;

use crate::batches::Batches;
use crate::brokers::{Brokers, Edge};
use crate::error::{RequestError, is_moved};
use crate::fetches::{Asked, Fetched, Fetches, Wish};
use crate::leader_epochs::LeaderEpochs;
use crate::{Event, LogError, Reader, number};

/// Most events of one call.
const EVENTS_MAX: usize = 1024;
/// After a failure so much time passes before the next try.
const RETRY_GAP: Duration = Duration::from_millis(100);
/// A replica that is nearer than the leader failed: for so long the leader is asked.
const LEADER_ONLY: Duration = Duration::from_secs(10);
/// While brokers are looked for, the others are listened to for so long at a time.
const LISTEN: Duration = Duration::from_millis(2);

/// How far the input was read, for lag tools.
pub(super) type Progress = Arc<Mutex<BTreeMap<i32, i64>>>;

/// What is read, and how.
pub(super) struct Source {
    pub(super) brokers: Arc<Brokers>,
    pub(super) topic: String,
    /// Longest wait of a broker for more.
    pub(super) wait: Duration,
    /// Most bytes of an answer, and of a partition in it. An answer may be worked on while the next one arrives.
    pub(super) bytes: (i32, i32),
    /// Longest time of a question.
    pub(super) patience: Duration,
    /// Where this node is; empty: the leaders are read.
    pub(super) rack: String,
    pub(super) progress: Progress,
}

#[derive(Default)]
struct Position {
    assignment: u64,
    next: i64,
    epochs: LeaderEpochs,
    /// Whether a response has arrived since the assignment.
    has_fetched: bool,
    /// The end that was told last; each is told once.
    told_end: Option<i64>,
    /// The end behind which records without a decision were told last.
    told_undecided: Option<i64>,
    /// An error was told. After an offset that the log has not, nothing is read any more until it is assigned anew.
    told_error: Option<ResponseError>,
    /// Not asked for until then.
    rests_until: Option<Instant>,
}

struct Arrived {
    partition: PartitionId,
    assignment: u64,
    what: Result<(Batches, i64, bool), LogError>,
}

/// A broker that is read from.
enum Link {
    /// Another thread connects, for it may take long.
    Connecting,
    Open(Box<Fetches>),
    Failed(Instant),
}

/// What other threads found.
enum News {
    Leaders(Result<(BTreeMap<i32, String>, Uuid), RequestError>),
    Opened(String, Result<Box<Fetches>, RequestError>),
}

pub(super) struct Fetcher {
    source: Arc<Source>,
    positions: BTreeMap<PartitionId, Position>,
    assignments: u64,
    /// Which partition is named first in a request: only of that one a broker gives a batch that is larger than allowed.
    turn: usize,
    /// The id of the topic that is read; nil until it is known, or where topics have none.
    topic_id: Uuid,
    /// That of the topic which has taken its place, and whether that was told.
    next_topic_id: Option<(Uuid, bool)>,
    /// The address that a partition is read from; those without a leader are missing.
    addresses: BTreeMap<i32, String>,
    links: BTreeMap<String, Link>,
    /// Partitions that are read from a replica that is nearer than the leader.
    near: BTreeSet<i32>,
    /// Until then only leaders are asked.
    leader_only_until: Option<Instant>,
    /// Other threads at work for this one.
    pending: usize,
    news: (Sender<News>, Receiver<News>),
    is_finding: bool,
    find_at: Instant,
    arrived: VecDeque<Arrived>,
}

impl Fetcher {
    /// Connects to nobody yet.
    pub(super) fn new(source: Source) -> Self {
        Self {
            source: Arc::new(source),
            positions: BTreeMap::new(),
            assignments: 0,
            turn: 0,
            topic_id: Uuid::nil(),
            next_topic_id: None,
            addresses: BTreeMap::new(),
            links: BTreeMap::new(),
            near: BTreeSet::new(),
            leader_only_until: None,
            pending: 0,
            news: channel(),
            is_finding: false,
            find_at: Instant::now(),
            arrived: VecDeque::new(),
        }
    }

    /// Connects to the leader of a partition before it is read.
    pub(super) fn connect(&mut self, partition: PartitionId) -> Result<(), LogError> {
        let Source { brokers, topic, patience, .. } = &*self.source;
        self.addresses = brokers.leaders(topic, &[number(partition)])?;
        self.topic_id = brokers.topic_id(topic);
        for address in self.addresses.values() {
            let connection = brokers.open(address, *patience)?;
            self.links.insert(address.clone(), Link::Open(Box::new(Fetches::new(connection))));
        }
        Ok(())
    }

    /// Whether it reads the topic with this id, as far as ids are known.
    pub(super) fn is_of(&self, topic_id: Uuid) -> bool {
        self.topic_id.is_nil() || topic_id.is_nil() || self.topic_id == topic_id
    }

    /// Hands on what has arrived; false if that is nothing.
    fn hand_on(&mut self, sink: &mut dyn FnMut(Event<'_>)) -> bool {
        let mut left = EVENTS_MAX;
        while left > 0 {
            let Some(Arrived { partition, assignment, what }) = self.arrived.front_mut() else { break };
            let partition = *partition;
            let position = self.positions.get_mut(&partition).filter(|position| position.assignment == *assignment);
            let Some(position) = position else {
                self.arrived.pop_front();
                continue;
            };
            match what {
                Ok((batches, stable, has_undecided)) => {
                    match batches.hand_on(left, &mut |record| sink(Event::Record(partition, record))) {
                        Ok(given) if given == left => return true,
                        Ok(given) => left -= given,
                        Err(error) => {
                            // What was asked for meanwhile begins behind it.
                            self.assignments += 1;
                            (position.assignment, position.next) = (self.assignments, batches.next());
                            position.rests_until = Some(Instant::now() + self.source.patience);
                            let text = format!("reading \"{}\": {error}", self.source.topic);
                            sink(Event::Error(partition, LogError::Unavailable(text)));
                            self.arrived.pop_front();
                            return true;
                        }
                    }
                    if batches.next() == *stable && position.told_end != Some(*stable) {
                        position.told_end = Some(*stable);
                        left -= 1;
                        sink(Event::End(partition, Offset(*stable)));
                    }
                    if *has_undecided && position.told_end == Some(*stable) && position.told_undecided != Some(*stable)
                    {
                        position.told_undecided = Some(*stable);
                        left = left.saturating_sub(1);
                        sink(Event::Undecided(partition, Offset(*stable)));
                    }
                }
                Err(error) => {
                    left -= 1;
                    if let (LogError::CreatedAnew { .. }, Some((_, is_told))) = (&*error, &mut self.next_topic_id) {
                        *is_told = true;
                    }
                    sink(Event::Error(partition, error.clone()));
                }
            }
            self.arrived.pop_front();
        }
        left < EVENTS_MAX
    }

    /// Asks every broker for more that is not asked already.
    fn ask(&mut self) {
        let (now, mut unled) = (Instant::now(), false);
        let mut wanted: BTreeMap<String, Vec<Asked>> = BTreeMap::new();
        for (partition, position) in &self.positions {
            if matches!(position.told_error, Some(ResponseError::OffsetOutOfRange | ResponseError::UnknownTopicId))
                || position.rests_until.is_some_and(|until| until > now)
            {
                continue;
            }
            let partition = number(*partition);
            let last_epoch = position.epochs.before(position.next);
            let asked = Asked { partition, from: position.next, last_epoch, assignment: position.assignment };
            match self.addresses.get(&partition) {
                Some(address) => wanted.entry(address.clone()).or_default().push(asked),
                None => unled = true,
            }
        }
        let is_near = self.leader_only_until.is_none_or(|until| until <= now);
        for (address, mut asked) in wanted {
            let source = Arc::clone(&self.source);
            let lost = match self.links.get_mut(&address) {
                Some(Link::Open(fetches)) if fetches.is_busy() => {
                    unled |= fetches.is_late();
                    // Nobody waits for that answer any more, and it may take its time.
                    let is_in_vain = !fetches.was_asked(&asked);
                    is_in_vain.then(|| "another place is to be read".to_owned())
                }
                Some(Link::Open(fetches)) if fetches.is_throttled() => None,
                Some(Link::Open(fetches)) => {
                    self.turn = self.turn.wrapping_add(1);
                    let first = self.turn % asked.len();
                    asked.rotate_left(first);
                    let Source { topic, wait, bytes, rack, .. } = &*source;
                    let wish = Wish {
                        topic,
                        topic_id: self.topic_id,
                        wait: *wait,
                        bytes: *bytes,
                        rack: if is_near { rack } else { "" },
                    };
                    fetches.ask(&wish, asked).err().map(|error| error.to_string())
                }
                Some(Link::Connecting) => None,
                Some(Link::Failed(until)) if *until > now => None,
                Some(Link::Failed(_)) | None => {
                    self.open(address);
                    continue;
                }
            };
            if let Some(why) = lost {
                self.lose(&address, &why);
                self.open(address);
            }
        }
        if unled && !self.is_finding && now >= self.find_at {
            self.find();
        }
    }

    fn lose(&mut self, address: &str, why: &dyn std::fmt::Display) {
        tracing::debug!(topic = self.source.topic, broker = address, %why, "connection for reading is opened anew");
        self.links.remove(address);
    }

    /// Has another thread do what may take long. Who asked may be gone when it is done.
    fn have_done(&mut self, work: impl FnOnce(&Source) -> News + Send + 'static) {
        let (source, tell) = (Arc::clone(&self.source), self.news.0.clone());
        self.pending += 1;
        std::thread::spawn(move || drop(tell.send(work(&source))));
    }

    fn open(&mut self, address: String) {
        self.links.insert(address.clone(), Link::Connecting);
        self.have_done(move |source| {
            let opened = source.brokers.open(&address, source.patience);
            News::Opened(address, opened.map(|connection| Box::new(Fetches::new(connection))))
        });
    }

    fn find(&mut self) {
        let partitions: Vec<_> = self.positions.keys().copied().map(number).collect();
        (self.is_finding, self.find_at) = (true, Instant::now() + RETRY_GAP);
        self.have_done(move |source| {
            let leaders = source.brokers.leaders(&source.topic, &partitions);
            News::Leaders(leaders.map(|leaders| (leaders, source.brokers.topic_id(&source.topic))))
        });
    }

    /// Waits so long for other threads or for brokers; false if nothing came.
    fn wait(&mut self, time: Duration) -> bool {
        let is_asked = self.links.values().any(|link| matches!(link, Link::Open(fetches) if fetches.is_busy()));
        if self.pending > 0 {
            match self.news.1.recv_timeout(if is_asked { Duration::ZERO } else { time }) {
                Ok(news) => {
                    self.hear(news);
                    return true;
                }
                Err(RecvTimeoutError::Timeout) if !is_asked => return false,
                Err(_) => {}
            }
        }
        if !is_asked {
            std::thread::sleep(time.min(RETRY_GAP));
            return !time.is_zero();
        }
        self.listen(if self.pending > 0 { time.min(LISTEN) } else { time.min(RETRY_GAP) })
    }

    fn hear(&mut self, news: News) {
        self.pending -= 1;
        match news {
            News::Opened(address, Ok(fetches)) => {
                self.links.insert(address, Link::Open(fetches));
            }
            News::Opened(address, Err(error)) => {
                let partitions: Vec<_> = self.read_from(&address).collect();
                self.links.insert(address, Link::Failed(Instant::now() + RETRY_GAP));
                // Others may lead them by now.
                for partition in partitions {
                    self.addresses.remove(&partition);
                }
                tracing::debug!(topic = self.source.topic, %error, "broker cannot be read from");
            }
            News::Leaders(found) => {
                self.is_finding = false;
                match found {
                    Ok((leaders, topic_id)) => {
                        self.look_at_topic(topic_id);
                        self.take_leaders(leaders);
                    }
                    Err(RequestError::Refused { error, .. }) => {
                        let partitions: Vec<_> = self.positions.keys().copied().collect();
                        partitions.into_iter().for_each(|partition| self.refuse(partition, error));
                    }
                    Err(error) => tracing::debug!(topic = self.source.topic, %error, "no leaders found"),
                }
            }
        }
    }

    fn read_from<'a>(&'a self, address: &'a str) -> impl Iterator<Item = i32> + 'a {
        self.addresses.iter().filter(move |(_, found)| *found == address).map(|(partition, _)| *partition)
    }

    /// Offsets of a topic mean nothing in another one.
    fn look_at_topic(&mut self, topic_id: Uuid) {
        if self.topic_id.is_nil() {
            self.topic_id = topic_id;
        }
        if self.is_of(topic_id) {
            return;
        }
        self.next_topic_id.get_or_insert((topic_id, false)).0 = topic_id;
        for (partition, position) in &mut self.positions {
            if position.told_error.replace(ResponseError::UnknownTopicId) != Some(ResponseError::UnknownTopicId) {
                let what = Err(LogError::CreatedAnew { topic: self.source.topic.clone() });
                self.arrived.push_back(Arrived { partition: *partition, assignment: position.assignment, what });
            }
        }
    }

    fn take_leaders(&mut self, leaders: BTreeMap<i32, String>) {
        for (partition, address) in leaders {
            self.near.remove(&partition);
            self.read_elsewhere(partition, address);
        }
    }

    fn read_elsewhere(&mut self, partition: i32, address: String) {
        let before = self.addresses.insert(partition, address.clone()).filter(|before| *before != address);
        if let Some(Link::Open(fetches)) = before.and_then(|before| self.links.get_mut(&before)) {
            fetches.forget(partition);
        }
    }

    /// Takes what brokers answer within so long; false if nothing came.
    fn listen(&mut self, time: Duration) -> bool {
        let mut asked: Vec<_> = self
            .links
            .iter_mut()
            .filter_map(|(address, link)| match link {
                Link::Open(fetches) if fetches.is_busy() => Some((address, fetches)),
                _ => None,
            })
            .collect();
        let mut sockets: Vec<_> = asked.iter().map(|(_, fetches)| PollFd::new(&**fetches, PollFlags::IN)).collect();
        let within = Timespec::try_from(time).ok();
        if poll(&mut sockets, within.as_ref()).is_err() {
            // A signal.
            return false;
        }
        let ready: Vec<_> = sockets.iter().map(|socket| !socket.revents().is_empty()).collect();
        let (mut answers, mut lost) = (Vec::new(), Vec::new());
        for ((address, fetches), is_ready) in asked.iter_mut().zip(&ready) {
            if *is_ready {
                match fetches.receive() {
                    Ok(answer) => answers.extend(answer),
                    Err(error) => lost.push(((*address).clone(), error.to_string())),
                }
            } else if fetches.is_silent() {
                lost.push(((*address).clone(), "no answer".to_owned()));
            }
        }
        for (address, why) in lost {
            self.lose(&address, &why);
            self.find_at = self.find_at.min(Instant::now());
            let partitions: Vec<_> = self.read_from(&address).collect();
            partitions.iter().for_each(|partition| drop(self.addresses.remove(partition)));
        }
        for (asked, what) in answers.into_iter().flatten() {
            self.take(asked, what);
        }
        ready.contains(&true)
    }

    fn take(&mut self, asked: Asked, what: Result<Fetched, ResponseError>) {
        let is_it = |(_, position): &(&PartitionId, &mut Position)| position.assignment == asked.assignment;
        let Some((&partition, position)) = self.positions.iter_mut().find(is_it) else { return };
        position.has_fetched = true;
        match what {
            // A follower may only lag, so the leader decides.
            Ok(Fetched::Diverged(..)) if self.near.contains(&asked.partition) => {
                self.refuse(partition, ResponseError::OffsetOutOfRange);
            }
            Ok(Fetched::Diverged(epoch, end)) => {
                let offset = position.epochs.divergence(epoch, end);
                if offset < position.next {
                    return self.truncated(partition, offset);
                }
                position.epochs = LeaderEpochs::default();
            }
            Ok(Fetched::Records(batches, stable, has_undecided)) => {
                let replaced = batches.leader_epochs().find(|(first, epoch)| !position.epochs.push(*first, *epoch));
                if let Some((offset, _)) = replaced {
                    return self.truncated(partition, offset);
                }
                position.next = batches.end();
                position.told_error = None;
                let what = Ok((batches, stable, has_undecided));
                self.arrived.push_back(Arrived { partition, assignment: asked.assignment, what });
            }
            Ok(Fetched::Nearer(broker)) => match self.source.brokers.address_of(broker) {
                Some(address) => {
                    self.read_elsewhere(asked.partition, address);
                    self.near.insert(asked.partition);
                }
                None => self.leader_only_until = Some(Instant::now() + LEADER_ONLY),
            },
            Err(error) => self.refuse(partition, error),
        }
    }

    /// Reports a truncation, and stops fetching the partition.
    fn truncated(&mut self, partition: PartitionId, offset: i64) {
        let Some(position) = self.positions.get_mut(&partition) else { return };
        position.told_error = Some(ResponseError::OffsetOutOfRange);
        let what = Err(LogError::Truncated { offset });
        self.arrived.push_back(Arrived { partition, assignment: position.assignment, what });
    }

    /// A broker does not give a partition.
    fn refuse(&mut self, partition: PartitionId, error: ResponseError) {
        self.addresses.remove(&number(partition));
        // A replica may be behind its leader, which then decides.
        let is_near = self.near.remove(&number(partition));
        if is_near {
            self.leader_only_until = Some(Instant::now() + LEADER_ONLY);
        }
        let Some(position) = self.positions.get_mut(&partition) else { return };
        if is_near || is_moved(error) || position.told_error.replace(error) == Some(error) {
            return;
        }
        let error = match error {
            ResponseError::OffsetOutOfRange => LogError::OffsetOutOfRange { offset: position.next },
            error => RequestError::Refused { what: "Fetch", of: self.source.topic.clone(), error }.into(),
        };
        self.arrived.push_back(Arrived { partition, assignment: position.assignment, what: Err(error) });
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
        // Who has not been told yet means an offset of the topic before.
        if let Some((topic_id, _)) = self.next_topic_id.take_if(|(_, is_told)| *is_told) {
            self.topic_id = topic_id;
        }
        let mut position = Position { assignment: self.assignments, next: next.0, ..Position::default() };
        position.epochs.resume(next.0, leader_epoch);
        self.positions.insert(partition, position);
        // The broker works while the caller does something else.
        self.ask();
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
        let until = Instant::now() + timeout;
        while !self.hand_on(sink) {
            self.ask();
            let left = until.saturating_duration_since(Instant::now());
            if !self.wait(left) && left.is_zero() {
                return;
            }
            if self.arrived.is_empty() {
                continue;
            }
            // The next answer comes while this one is worked on.
            self.ask();
        }
    }

    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        let edges = [Edge::Start, Edge::Stable];
        let [start, stable] = self.source.brokers.bounds(&self.source.topic, number(partition), edges)?;
        Ok((Offset(start), Offset(stable)))
    }

    fn note_progress(&mut self, partition: PartitionId, next: Offset) {
        self.source.progress.lock().insert(number(partition), next.0);
    }
    fn topic_id(&self) -> String {
        if self.topic_id.is_nil() { String::new() } else { self.topic_id.to_string() }
    }
}
