//! The failure detector: a pure state machine that turns observations of peers into verdicts.
//!
//! A process is declared dead if its connection was reset and reconnecting was refused, if it is silent and another
//! node confirms the silence, or if a new process appears in its slot. A goodbye is not a failure. Silence does not
//! count while this node itself is stalled.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use hotspare_types::{Slot, Wait};

use self::timeout::SilenceTimeout;
use crate::history::{Evidence, Symptom};
use crate::tuning::Tuning;
use crate::view::Liveness;

#[cfg(test)]
mod tests;
mod timeout;

/// Monotonic time since the start of this process.
pub type Moment = Duration;

/// An observation about a peer.
#[derive(Clone, Debug)]
pub enum Observation {
    /// A handshake with this process succeeded.
    Connected { incarnation: u64 },
    /// A message from this process arrived.
    Heard { incarnation: u64 },
    /// The connection to this process was reset or closed.
    Reset { incarnation: u64 },
    /// Connecting was refused.
    Refused,
    /// The silent peer's host accepted a TCP connection.
    Accepts,
    /// The process announced its shutdown.
    Goodbye { incarnation: u64 },
    /// Another node reported its view of the peer.
    Reported { reporter: Slot, view: PeerView },
}

/// One node's view of a peer, used to confirm a suspicion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PeerView {
    /// Time since the peer's last message.
    pub(crate) age_ms: u64,
    /// Whether the reporting node has proof that the process is dead.
    pub(crate) proved: bool,
    /// The peer process that this view describes.
    pub(crate) incarnation: u64,
}

/// An output of the detector that the agent must act on.
#[derive(Clone, Debug, PartialEq)]
pub enum Finding {
    /// Check whether this silent peer still accepts TCP connections.
    Probe(Slot),
    /// Ask the other nodes for their view of this peer.
    Confirm(Slot),
    /// The process is gone.
    Gone(Slot),
    /// A process appeared or reappeared. `falsely_deposed` means that it had been declared dead.
    Back { slot: Slot, incarnation: u64, falsely_deposed: bool },
}

/// Why a process is considered gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// There is proof that the process has exited.
    ProcessDead,
    /// The process is silent, and another node confirmed the silence.
    Silent,
    /// The process announced its shutdown.
    Stopped,
}

/// The conclusion that a process is gone, with the evidence.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    pub incarnation: u64,
    pub cause: Cause,
    /// When the process was last known to be alive.
    pub(crate) last_sign: Moment,
    /// When the process was declared gone.
    pub(crate) at: Moment,
    pub(crate) evidence: Vec<Evidence>,
}

/// Counts suspicions of silent peers by outcome: confirmed, refuted by another node, or cleared because the peer was heard again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Suspicions {
    pub confirmed: u64,
    pub refuted: u64,
    pub cleared: u64,
}

#[derive(Clone, Debug)]
enum Status {
    Unknown,
    Live,
    Suspect { since: Moment, asked: Moment, refuted: bool },
    Gone(Verdict),
}

#[derive(Clone, Debug)]
struct Peer {
    incarnation: u64,
    last_heard: Moment,
    /// The start of the silence. Later than `last_heard` if this node was stalled.
    silent_from: Moment,
    reset_at: Option<Moment>,
    /// Whether a TCP probe was requested since the peer's last message.
    probed: bool,
    accepts_at: Option<Moment>,
    timeout: SilenceTimeout,
    pause: Pause,
    status: Status,
    /// Why and when the earlier processes in this slot were declared gone, newest first.
    earlier_verdicts: VecDeque<Verdict>,
}

/// A node may restart many times before a quorum can replace its actives, whose downtime began with the first death.
const EARLIER_VERDICTS_MAX: usize = 64;

/// The most recent long gap in a peer's messages or in this node's ticks.
#[derive(Clone, Copy, Debug, Default)]
struct Pause {
    length: Duration,
    ended_at: Moment,
}

/// The detector of one node, for all its peers.
#[derive(Clone, Debug)]
pub struct Detector {
    me: Slot,
    tuning: Tuning,
    peers: BTreeMap<Slot, Peer>,
    ticked: Option<Moment>,
    own_pause: Pause,
    suspicions: Suspicions,
}

impl Detector {
    pub fn new(me: Slot, tuning: Tuning) -> Self {
        Self {
            me,
            tuning,
            peers: BTreeMap::new(),
            ticked: None,
            own_pause: Pause::default(),
            suspicions: Suspicions::default(),
        }
    }

    /// Starts tracking a peer. A peer that has never connected gets an extra grace period.
    pub fn track(&mut self, slot: &Slot, now: Moment) {
        if *slot == self.me || self.peers.contains_key(slot) {
            return;
        }
        let grace = self.tuning.placement_wait;
        let peer = Peer {
            incarnation: 0,
            last_heard: now,
            silent_from: now + grace,
            reset_at: None,
            probed: false,
            accepts_at: None,
            timeout: SilenceTimeout::new(now),
            pause: Pause::default(),
            status: Status::Unknown,
            earlier_verdicts: VecDeque::new(),
        };
        self.peers.insert(slot.clone(), peer);
    }

    /// Records an observation about a peer.
    #[must_use]
    pub fn observe(&mut self, slot: &Slot, seen: Observation, now: Moment) -> Vec<Finding> {
        if *slot == self.me {
            return Vec::new();
        }
        self.track(slot, now);
        match seen {
            Observation::Connected { incarnation } => self.on_message(slot, incarnation, true, now),
            Observation::Heard { incarnation } => self.on_message(slot, incarnation, false, now),
            Observation::Reset { incarnation } => {
                let reset_at = self.frozen_since(now).unwrap_or(now);
                if let Some(peer) = self.peers.get_mut(slot)
                    && peer.incarnation == incarnation
                    && !matches!(peer.status, Status::Gone(_))
                {
                    peer.reset_at = Some(reset_at);
                }
                Vec::new()
            }
            Observation::Refused => self.on_refused(slot, now),
            Observation::Accepts => {
                if let Some(peer) = self.peers.get_mut(slot).filter(|peer| peer.probed) {
                    peer.accepts_at = Some(now);
                }
                Vec::new()
            }
            Observation::Goodbye { incarnation } => self.on_goodbye(slot, incarnation, now),
            Observation::Reported { reporter, view } => self.on_peer_view(slot, &reporter, view, now),
        }
    }

    /// The start of a long pause from which this node is just resuming. What it observes now may be that old.
    fn frozen_since(&self, now: Moment) -> Option<Moment> {
        let unnoticed = Pause { length: now.saturating_sub(self.ticked?), ended_at: now };
        let is_ending =
            |pause: &Pause| ms(pause.length) >= Wait::OUTAGE_MS && now <= pause.ended_at + self.tuning.own_stall_max;
        [self.own_pause, unnoticed].into_iter().find(is_ending).map(|pause| pause.ended_at - pause.length)
    }

    fn on_message(&mut self, slot: &Slot, incarnation: u64, handshake: bool, now: Moment) -> Vec<Finding> {
        let me = self.me.clone();
        let Some(peer) = self.peers.get_mut(slot) else {
            return Vec::new();
        };
        let mut findings = Vec::new();
        let new_process = peer.incarnation != incarnation;
        if new_process && !handshake {
            return findings; // a message on an old connection of a process that is gone
        }
        let mut falsely_deposed = false;
        let mut back = new_process;
        match &peer.status {
            Status::Gone(verdict) if new_process => peer.earlier_verdicts.push_front(verdict.clone()),
            Status::Gone(verdict) if verdict.cause == Cause::Stopped && !handshake => {
                return findings;
            }
            Status::Gone(verdict) => {
                falsely_deposed = verdict.cause != Cause::Stopped;
                back = true;
            }
            _ if new_process && peer.incarnation != 0 => {
                let last_sign = peer.reset_at.unwrap_or(peer.last_heard);
                let mut evidence = Vec::new();
                if peer.reset_at.is_some() {
                    evidence.push(evidence_of(&me, "connection_reset", last_sign, last_sign));
                }
                evidence.push(evidence_of(&me, "new_incarnation", last_sign, now));
                let cause = Cause::ProcessDead;
                let verdict = Verdict { incarnation: peer.incarnation, cause, last_sign, at: now, evidence };
                peer.earlier_verdicts.push_front(verdict);
                findings.push(Finding::Gone(slot.clone()));
            }
            Status::Suspect { refuted: false, .. } => self.suspicions.cleared += 1,
            _ => {}
        }
        peer.earlier_verdicts.truncate(EARLIER_VERDICTS_MAX);
        let gap = now.saturating_sub(peer.last_heard);
        if falsely_deposed {
            peer.timeout.record_false_positive(gap, now);
        } else if back {
            peer.timeout = SilenceTimeout::new(now);
        } else {
            peer.timeout.record_gap(gap, now);
        }
        if !new_process && gap > self.tuning.heartbeat_interval + self.tuning.own_stall_max {
            peer.pause = Pause { length: gap, ended_at: now };
        }
        peer.incarnation = incarnation;
        peer.probed = false;
        peer.accepts_at = None;
        peer.last_heard = now;
        peer.silent_from = now;
        if handshake {
            peer.reset_at = None;
        }
        peer.status = Status::Live;
        if back {
            findings.push(Finding::Back { slot: slot.clone(), incarnation, falsely_deposed });
        }
        findings
    }

    fn on_refused(&mut self, slot: &Slot, now: Moment) -> Vec<Finding> {
        let me = self.me.clone();
        let Some(peer) = self.peers.get_mut(slot) else {
            return Vec::new();
        };
        if let Status::Gone(verdict @ Verdict { cause: Cause::Silent, .. }) = &mut peer.status {
            // A frozen process was killed. Its failover no longer waits for the backoff of false ones.
            verdict.cause = Cause::ProcessDead;
            verdict.evidence.push(evidence_of(&me, "reconnect_refused", verdict.last_sign, now));
        }
        let Some(reset_at) = peer.reset_at else {
            return Vec::new();
        };
        if matches!(peer.status, Status::Gone(_)) {
            return Vec::new();
        }
        let evidence = vec![
            evidence_of(&me, Symptom::ConnectionReset.as_ref(), reset_at, reset_at),
            evidence_of(&me, "reconnect_refused", reset_at, now),
        ];
        let incarnation = peer.incarnation;
        let cause = Cause::ProcessDead;
        peer.status = Status::Gone(Verdict { incarnation, cause, last_sign: reset_at, at: now, evidence });
        peer.reset_at = None;
        vec![Finding::Gone(slot.clone())]
    }

    fn on_goodbye(&mut self, slot: &Slot, incarnation: u64, now: Moment) -> Vec<Finding> {
        let me = self.me.clone();
        let Some(peer) = self.peers.get_mut(slot) else {
            return Vec::new();
        };
        if peer.incarnation != incarnation || matches!(peer.status, Status::Gone(_)) {
            return Vec::new();
        }
        let evidence = vec![evidence_of(&me, Symptom::Goodbye.as_ref(), now, now)];
        peer.status = Status::Gone(Verdict { incarnation, cause: Cause::Stopped, last_sign: now, at: now, evidence });
        peer.reset_at = None;
        vec![Finding::Gone(slot.clone())]
    }

    fn on_peer_view(&mut self, slot: &Slot, reporter: &Slot, view: PeerView, now: Moment) -> Vec<Finding> {
        let me = self.me.clone();
        let Some(peer) = self.peers.get_mut(slot) else {
            return Vec::new();
        };
        // Two thirds of the timeout is enough to confirm the silence, because the reporting node may have received one or two
        // more heartbeats than this node.
        let enough = peer.timeout.get(&self.tuning, now) * 2 / 3;
        let Status::Suspect { since, refuted, .. } = &mut peer.status else {
            return Vec::new();
        };
        // Incarnation 0 means that the node has never heard from the peer.
        let same = view.incarnation == peer.incarnation || view.incarnation == 0 || peer.incarnation == 0;
        let confirms = same && (view.proved || Duration::from_millis(view.age_ms) >= enough);
        if !confirms {
            if !*refuted {
                *refuted = true;
                self.suspicions.refuted += 1;
            }
            return Vec::new();
        }
        self.suspicions.confirmed += 1;
        let last_sign = peer.last_heard;
        let mut evidence = vec![
            evidence_of(&me, "heartbeats_missed", last_sign, *since),
            evidence_of(reporter, if view.proved { "process_gone" } else { "heartbeats_missed" }, last_sign, now),
        ];
        evidence
            .extend(peer.accepts_at.map(|at| evidence_of(&me, Symptom::AcceptsConnections.as_ref(), last_sign, at)));
        let cause = if view.proved { Cause::ProcessDead } else { Cause::Silent };
        peer.status = Status::Gone(Verdict { incarnation: peer.incarnation, cause, last_sign, at: now, evidence });
        vec![Finding::Gone(slot.clone())]
    }

    /// Advances the time and checks all peers for silence.
    #[must_use]
    pub fn tick(&mut self, now: Moment) -> Vec<Finding> {
        let gap = self.ticked.map_or(Duration::ZERO, |t| now.saturating_sub(t));
        self.ticked = Some(now);
        let stalled = gap > self.tuning.own_stall_max;
        if stalled {
            self.own_pause = Pause { length: gap, ended_at: now };
        }
        let mut findings = Vec::new();
        for (slot, peer) in &mut self.peers {
            if stalled {
                // Restarting the wait instead would keep a busy node from ever reaching a long timeout.
                peer.silent_from += gap.min(now.saturating_sub(peer.silent_from));
            }
            let silence = now.saturating_sub(peer.silent_from);
            let timeout = peer.timeout.get(&self.tuning, now);
            match &mut peer.status {
                Status::Live if !peer.probed && silence < timeout && silence >= timeout / 2 => {
                    peer.probed = true;
                    findings.push(Finding::Probe(slot.clone()));
                }
                Status::Unknown | Status::Live if silence >= timeout => {
                    peer.status = Status::Suspect { since: now, asked: now, refuted: false };
                    findings.push(Finding::Confirm(slot.clone()));
                }
                Status::Suspect { asked, .. }
                    if now.saturating_sub(*asked) >= self.tuning.confirm_timeout && silence >= timeout =>
                {
                    *asked = now;
                    findings.push(Finding::Confirm(slot.clone()));
                }
                _ => {}
            }
        }
        findings
    }

    pub fn liveness(&self, slot: &Slot) -> Liveness {
        if *slot == self.me {
            return Liveness::Live;
        }
        match self.peers.get(slot).map(|p| &p.status) {
            None | Some(Status::Unknown) => Liveness::Unknown,
            Some(Status::Live) => Liveness::Live,
            Some(Status::Suspect { .. }) => Liveness::Suspect,
            Some(Status::Gone(v)) if v.cause == Cause::Stopped => Liveness::Stopped,
            Some(Status::Gone(_)) => Liveness::Dead,
        }
    }

    /// The latest known process in a slot.
    pub fn incarnation(&self, slot: &Slot) -> Option<u64> {
        self.peers.get(slot).map(|p| p.incarnation).filter(|i| *i != 0)
    }

    /// Why and when a process in the slot was declared gone. Incarnation 0 selects the current one.
    pub fn verdict(&self, slot: &Slot, incarnation: u64) -> Option<&Verdict> {
        let peer = self.peers.get(slot)?;
        let present = match &peer.status {
            Status::Gone(verdict) => Some(verdict),
            _ => None,
        };
        let of = |v: &&Verdict| v.incarnation == incarnation;
        present.filter(|v| incarnation == 0 || of(v)).or_else(|| peer.earlier_verdicts.iter().find(of))
    }

    /// This node's view of a peer, for another node that suspects it.
    pub fn view_of(&self, slot: &Slot, now: Moment) -> Option<PeerView> {
        let peer = self.peers.get(slot)?;
        let proved = matches!(&peer.status, Status::Gone(v) if v.cause == Cause::ProcessDead);
        let age_ms = u64::try_from(now.saturating_sub(peer.last_heard).as_millis()).unwrap_or(u64::MAX);
        Some(PeerView { age_ms, proved, incarnation: peer.incarnation })
    }

    /// Time since the peer's last message, or `None` if there was none.
    pub fn age(&self, slot: &Slot, now: Moment) -> Option<Duration> {
        let peer = self.peers.get(slot)?;
        if peer.incarnation == 0 {
            return None;
        }
        Some(now.saturating_sub(peer.last_heard))
    }

    /// How long each peer may currently be silent before it is suspected.
    pub fn timeouts_ms(&self, now: Moment) -> BTreeMap<Slot, u64> {
        self.peers.iter().map(|(slot, peer)| (slot.clone(), ms(peer.timeout.get(&self.tuning, now)))).collect()
    }

    /// The length of a pause from which a node has resumed within the last `failover.stalled_after`, or zero.
    pub fn recent_pause(&self, slot: &Slot, now: Moment) -> Duration {
        let since_tick = now.saturating_sub(self.ticked.unwrap_or(now));
        let pause = match self.peers.get(slot) {
            Some(peer) => peer.pause,
            None if since_tick > self.tuning.own_stall_max => return since_tick,
            None => self.own_pause,
        };
        if now < pause.ended_at + self.tuning.stalled_after { pause.length } else { Duration::ZERO }
    }

    /// How often peers have been suspected of failure, by outcome.
    pub fn suspicions(&self) -> Suspicions {
        self.suspicions
    }
}

fn evidence_of(seen_by: &Slot, what: &str, last_sign: Moment, at: Moment) -> Evidence {
    Evidence { seen_by: seen_by.clone(), what: what.to_owned(), at_ms: ms_between(last_sign, at) }
}

pub fn ms(moment: Moment) -> u64 {
    u64::try_from(moment.as_millis()).unwrap_or(u64::MAX)
}

/// The milliseconds between two moments, rounded to microseconds.
pub fn ms_between(from: Moment, to: Moment) -> f64 {
    (to.saturating_sub(from).as_secs_f64() * 1_000_000.0).round() / 1_000.0
}
