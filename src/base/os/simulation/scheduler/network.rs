//! Simulated TCP between hosts, with delays, partitions, resets and refused connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::task::Waker;
use std::time::Duration;

use super::{HostId, Shared};
use crate::simulation::Number;

/// The maximum delay before a lost segment is retransmitted.
const RESEND_MAX: Duration = Duration::from_millis(200);
/// The maximum bytes in flight in one direction. Further writes block.
pub(crate) const WINDOW_BYTES: usize = 256 * 1024;

/// The network link from one host to another, in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut {
    pub from: HostId,
    pub to: HostId,
}

/// Identifies one of the two sockets of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SocketId {
    connection: Number,
    is_dialler: bool,
}

impl SocketId {
    fn other(self) -> Self {
        Self { is_dialler: !self.is_dialler, ..self }
    }
}

#[derive(Debug)]
enum Segment {
    Data(Vec<u8>),
    Finish,
    Reset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseReason {
    Finished,
    Reset,
}

#[derive(Debug)]
pub(crate) struct Socket {
    host: HostId,
    peer: HostId,
    on_the_way: VecDeque<(Duration, Segment)>,
    bytes_on_the_way: usize,
    pub(crate) received: VecDeque<u8>,
    pub(crate) ended: Option<CloseReason>,
    /// The number of read and write halves that the process still holds.
    halves: u8,
    /// The host has closed the socket or lost it in a crash.
    is_gone: bool,
    pub(crate) reader: Option<Waker>,
    pub(crate) writer: Option<Waker>,
}

impl Socket {
    fn new(host: HostId, peer: HostId) -> Self {
        Self {
            host,
            peer,
            on_the_way: VecDeque::new(),
            bytes_on_the_way: 0,
            received: VecDeque::new(),
            ended: None,
            halves: 2,
            is_gone: false,
            reader: None,
            writer: None,
        }
    }

    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}

#[derive(Debug)]
struct Listener {
    host: HostId,
    backlog: VecDeque<SocketId>,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Dial {
    from: HostId,
    to: HostId,
    address: String,
    arrives_at: Duration,
    outcome: Option<Result<SocketId, ()>>,
    waker: Option<Waker>,
}

pub(crate) struct Network {
    names: Vec<String>,
    powered: BTreeSet<HostId>,
    cuts: BTreeSet<Cut>,
    pub(crate) stale: BTreeSet<Cut>,
    /// The host to which the name of each host leads. By default, that is the host itself.
    pub(crate) leads_to: BTreeMap<HostId, HostId>,
    /// The fixed delay of each slow link, in addition to a random one of up to `delay_max`.
    pub(crate) latencies: BTreeMap<Cut, Duration>,
    pub(crate) delay_max: Duration,
    ends: BTreeMap<SocketId, Socket>,
    connections_made: Number,
    listening: BTreeMap<String, Listener>,
    dials: BTreeMap<Number, Dial>,
    dials_made: Number,
}

impl Network {
    pub(crate) fn new(names: &[&str]) -> Self {
        Self {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            powered: BTreeSet::new(),
            cuts: BTreeSet::new(),
            stale: BTreeSet::new(),
            leads_to: BTreeMap::new(),
            latencies: BTreeMap::new(),
            delay_max: Duration::from_millis(1),
            ends: BTreeMap::new(),
            connections_made: 0,
            listening: BTreeMap::new(),
            dials: BTreeMap::new(),
            dials_made: 0,
        }
    }

    pub(crate) fn set_cut(&mut self, cut: Cut, is_cut: bool) {
        if is_cut {
            self.cuts.insert(cut);
        } else {
            self.cuts.remove(&cut);
        }
    }

    pub(crate) fn switch_on(&mut self, host: HostId) {
        self.powered.insert(host);
    }

    fn passes(&self, from: HostId, to: HostId) -> bool {
        self.powered.contains(&from) && self.powered.contains(&to) && !self.cuts.contains(&Cut { from, to })
    }

    /// Drops all sockets of a crashed process.
    pub(crate) fn crash(&mut self, host: HostId, loses_power: bool, now: Duration) {
        self.listening.retain(|_, listening| listening.host != host);
        self.dials.retain(|_, dial| dial.from != host);
        let own: Vec<_> =
            self.ends.iter().filter(|(_, end)| end.host == host && !end.is_gone).map(|(id, _)| *id).collect();
        for id in own {
            if !loses_power {
                self.send(id, Segment::Reset, now);
            }
            self.forget(id);
        }
        if loses_power {
            self.powered.remove(&host);
        }
    }

    fn forget(&mut self, id: SocketId) {
        if let Some(end) = self.ends.get_mut(&id) {
            end.is_gone = true;
            end.halves = 0;
            end.on_the_way.clear();
            (end.reader, end.writer) = (None, None);
        }
        if self.ends.get(&id.other()).is_none_or(|other| other.is_gone && other.on_the_way.is_empty()) {
            self.ends.remove(&id);
            self.ends.remove(&id.other());
        }
    }

    fn send(&mut self, from: SocketId, segment: Segment, arrives_at: Duration) {
        let Some(end) = self.ends.get_mut(&from.other()).filter(|end| !end.is_gone) else { return };
        let after = end.on_the_way.back().map_or(Duration::ZERO, |(at, _)| *at);
        if let Segment::Data(bytes) = &segment {
            end.bytes_on_the_way += bytes.len();
        }
        let latency = self.latencies.get(&Cut { from: end.peer, to: end.host }).copied().unwrap_or_default();
        end.on_the_way.push_back(((arrives_at + latency).max(after), segment));
    }

    /// Delivers the segments that are due.
    pub(crate) fn deliver(shared: &mut Shared) {
        let ids: Vec<_> =
            shared.network.ends.iter().filter(|(_, e)| !e.on_the_way.is_empty()).map(|(id, _)| *id).collect();
        for id in ids {
            Self::deliver_to(shared, id);
        }
        let dials: Vec<_> = shared.network.dials.keys().copied().collect();
        for number in dials {
            Self::complete_dial(shared, number);
        }
    }

    fn deliver_to(shared: &mut Shared, id: SocketId) {
        loop {
            let (now, resend) = (shared.now(), shared.draw(RESEND_MAX.as_millis() as u64));
            let network = &mut shared.network;
            let Some(end) = network.ends.get(&id) else { return };
            let (host, peer) = (end.host, end.peer);
            if end.on_the_way.front().is_none_or(|(at, _)| *at > now) {
                return;
            }
            // Segments still arrive if the sender has lost power since sending them.
            let passes = network.powered.contains(&host) && !network.cuts.contains(&Cut { from: peer, to: host });
            let Some(end) = network.ends.get_mut(&id) else { return };
            if !passes {
                if let Some((at, _)) = end.on_the_way.front_mut() {
                    *at = now + Duration::from_millis(resend);
                }
                return;
            }
            let Some((_, segment)) = end.on_the_way.pop_front() else { return };
            let noted = match &segment {
                Segment::Data(bytes) => bytes.len() as u64,
                Segment::Finish => u64::MAX,
                Segment::Reset => u64::MAX - 1,
            };
            let is_open = end.ended.is_none();
            match segment {
                Segment::Data(bytes) => {
                    end.bytes_on_the_way -= bytes.len();
                    end.received.extend(bytes);
                }
                Segment::Finish if is_open => end.ended = Some(CloseReason::Finished),
                Segment::Reset => {
                    end.ended = Some(CloseReason::Reset);
                    end.on_the_way.clear();
                }
                Segment::Finish => {}
            }
            end.wake();
            if let Some(writer) = network.ends.get_mut(&id.other()).and_then(|other| other.writer.take()) {
                writer.wake();
            }
            shared.note("arrived", &[id.connection, id.is_dialler.into(), noted]);
        }
    }

    /// Accepts or refuses a connection attempt.
    fn complete_dial(shared: &mut Shared, number: Number) {
        let now = shared.now();
        let network = &mut shared.network;
        let Some(dial) = network.dials.get(&number) else { return };
        let (from, to) = (dial.from, dial.to);
        if dial.outcome.is_some() || dial.arrives_at > now || !network.passes(from, to) || !network.passes(to, from) {
            return;
        }
        let connection = network.connections_made + 1;
        let (dialler, listener) =
            (SocketId { connection, is_dialler: true }, SocketId { connection, is_dialler: false });
        let outcome = match network.listening.get_mut(&dial.address) {
            None => Err(()),
            Some(listening) => {
                network.connections_made = connection;
                network.ends.insert(dialler, Socket::new(from, to));
                network.ends.insert(listener, Socket::new(to, from));
                listening.backlog.push_back(listener);
                listening.waker.take().into_iter().for_each(Waker::wake);
                Ok(dialler)
            }
        };
        shared.note("dialled", &[number, outcome.is_ok().into()]);
        if let Some(dial) = shared.network.dials.get_mut(&number) {
            dial.outcome = Some(outcome);
            dial.waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl Shared {
    fn delay(&mut self) -> Duration {
        let max_us = u64::try_from(self.network.delay_max.as_micros()).unwrap_or(u64::MAX);
        self.now() + Duration::from_micros(self.draw(max_us + 1))
    }

    pub(crate) fn listen(&mut self, address: &str) -> bool {
        let Some(host) = self.current else { return false };
        if self.network.listening.contains_key(address) {
            return false;
        }
        self.network.listening.insert(address.to_owned(), Listener { host, backlog: VecDeque::new(), waker: None });
        true
    }

    pub(crate) fn accept(&mut self, address: &str, waker: &Waker) -> Option<SocketId> {
        let listening = self.network.listening.get_mut(address)?;
        let next = listening.backlog.pop_front();
        if next.is_none() {
            listening.waker = Some(waker.clone());
        }
        next
    }

    pub(crate) fn stop_listening(&mut self, address: &str) {
        let own = |listening: &Listener| Some(listening.host) == self.current;
        if self.network.listening.get(address).is_some_and(own) {
            let left = self.network.listening.remove(address).map(|listening| listening.backlog).unwrap_or_default();
            for end in left {
                self.close_half(end);
                self.close_half(end);
            }
        }
    }

    /// Starts a connection attempt. Returns `None` if the host name is unknown.
    pub(crate) fn dial(&mut self, address: &str) -> Option<Number> {
        let from = self.current?;
        let name = address.rsplit_once(':').map_or(address, |(name, _)| name);
        let named = HostId(self.network.names.iter().position(|known| known == name)?);
        let to = self.network.leads_to.get(&named).copied().unwrap_or(named);
        let address = address.replacen(name, self.network.names.get(to.0)?, 1);
        let links = [Cut { from, to }, Cut { from: to, to: from }];
        let arrives_at = self.delay() + links.iter().filter_map(|link| self.network.latencies.get(link)).sum();
        // A lost SYN is not retransmitted, because the caller times out first.
        let passes =
            self.network.passes(from, to) && self.network.passes(to, from) && !self.network.stale.contains(&links[0]);
        let arrives_at = if passes { arrives_at } else { Duration::MAX };
        self.network.dials_made += 1;
        let number = self.network.dials_made;
        let dial = Dial { from, to, address, arrives_at, outcome: None, waker: None };
        self.network.dials.insert(number, dial);
        Some(number)
    }

    pub(crate) fn dialled(&mut self, number: Number, waker: &Waker) -> Option<Result<SocketId, ()>> {
        let dial = self.network.dials.get_mut(&number)?;
        let outcome = dial.outcome.take();
        if outcome.is_none() {
            dial.waker = Some(waker.clone());
        }
        outcome
    }

    pub(crate) fn hang_up(&mut self, number: Number) {
        if let Some(Dial { outcome: Some(Ok(end)), .. }) = self.network.dials.remove(&number) {
            self.close_half(end);
            self.close_half(end);
        }
    }

    pub(crate) fn end(&mut self, id: SocketId) -> Option<&mut Socket> {
        self.network.ends.get_mut(&id).filter(|end| !end.is_gone)
    }

    /// Returns the number of bytes sent, or `None` if the window is full.
    pub(crate) fn write(&mut self, id: SocketId, bytes: &[u8], waker: &Waker) -> Option<usize> {
        let arrives_at = self.delay();
        let on_the_way = self.network.ends.get(&id.other()).map_or(0, |other| other.bytes_on_the_way);
        let room = WINDOW_BYTES.saturating_sub(on_the_way);
        if room == 0 {
            self.end(id)?.writer = Some(waker.clone());
            return None;
        }
        let sent = bytes.get(..room.min(bytes.len())).unwrap_or(bytes);
        if self.network.ends.get(&id.other()).is_none_or(|other| other.is_gone) {
            // The peer's socket is gone, so its host responds with a reset if it is reachable.
            self.reset_from_peer(id, arrives_at);
        } else {
            self.network.send(id, Segment::Data(sent.to_vec()), arrives_at);
        }
        Some(sent.len())
    }

    fn reset_from_peer(&mut self, id: SocketId, arrives_at: Duration) {
        let Some(end) = self.end(id) else { return };
        if end.on_the_way.is_empty() {
            end.on_the_way.push_back((arrives_at, Segment::Reset));
        }
    }

    pub(crate) fn finish(&mut self, id: SocketId) {
        let arrives_at = self.delay();
        self.network.send(id, Segment::Finish, arrives_at);
    }

    pub(crate) fn close_half(&mut self, id: SocketId) {
        let arrives_at = self.delay();
        let Some(end) = self.end(id) else { return };
        end.halves = end.halves.saturating_sub(1);
        if end.halves > 0 {
            return;
        }
        let unread = mem::take(&mut end.received);
        let last = if unread.is_empty() { Segment::Finish } else { Segment::Reset };
        self.network.send(id, last, arrives_at);
        self.network.forget(id);
    }
}
