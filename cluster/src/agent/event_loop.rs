//! The agent's event loop. It drives the failure detector, bootstrap, elections and the leader's work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hotspare_types::{NodeId, Slot};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use super::handler::Server;
use super::leader::Leader;
use super::metrics::{ElectionTracker, count_blocked};
use super::node::{Input, Node, Peer};
use super::{bootstrap, election, upgrade};
use crate::compat::ALIVE_SINCE;
use crate::detector::{Cause, Finding, Moment, Observation};
use crate::raft::{Group, RaftStatus, StatusWatch};
use crate::state::Command;
use crate::transport::{
    Heartbeat, Notice, Report, Request, Response, TransportOptions, accepts_connections, dial_forever,
};
use crate::view::Liveness;

/// The time resolution of the failure detector.
const TICK: Duration = Duration::from_millis(10);
/// Delay between attempts to form or join a cluster.
const BOOTSTRAP_INTERVAL: Duration = Duration::from_millis(100);

/// A wall clock jump of this size between two heartbeats is logged as a clock step.
const CLOCK_STEP_MS: i64 = 1_000;

/// A report grows with the replicas, so a node leaves it out of one heartbeat per this many replicas, up to the maximum.
const REPLICAS_PER_HEARTBEAT: usize = 32;
const REPORTS_SKIPPED_MAX: usize = 4;

pub(crate) struct EventLoop {
    node: Arc<Node>,
    limits: TransportOptions,
    inputs: mpsc::Receiver<Input>,
    watched: Option<StatusWatch>,
    leader: Leader,
    elections: ElectionTracker,
    forming: bool,
    formed_at: Moment,
    /// For each peer: its incarnation, its node id and the highest committed index in its Raft log.
    logs: BTreeMap<Slot, (u64, NodeId, u64)>,
}

impl EventLoop {
    pub(crate) fn new(node: Arc<Node>, limits: TransportOptions, inputs: mpsc::Receiver<Input>) -> Self {
        let leader = Leader::new(node.clone());
        Self {
            node,
            limits,
            inputs,
            watched: None,
            leader,
            elections: ElectionTracker::default(),
            forming: false,
            formed_at: Duration::ZERO,
            logs: BTreeMap::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let replicated = self.node.replicated.clone();
        loop {
            let watching = self.watched.is_some();
            tokio::select! {
                biased;
                input = self.inputs.recv() => match input {
                    Some(input) => self.handle(input),
                    None => return,
                },
                () = watch(&mut self.watched), if watching => {}
                () = replicated.changed.notified() => {
                    self.dial_members();
                    self.sync_format_level();
                }
                _ = ticks.tick() => self.tick(),
            }
            if let Some(group) = self.node.group() {
                let status = group.status();
                group.allow_elections(election::may_campaign(&self.node, &status));
                self.count_elections(&group, &status);
                self.leader.step(&group, &status);
            }
        }
    }

    fn handle(&mut self, input: Input) {
        match input {
            Input::Observed { slot, seen, at } => self.observe(&slot, seen, at),
            Input::Heartbeat { slot, incarnation, heartbeat, at } => {
                self.node.links.set_node_id(&slot, heartbeat.node_id);
                self.node.last_heard().insert(heartbeat.node_id, at);
                self.dial(&heartbeat.address);
                self.check_log_regression(&slot, incarnation, &heartbeat);
                let clock_ahead_ms = (heartbeat.wall_ms != 0).then(|| heartbeat.wall_ms.saturating_sub(Node::wall().0));
                let peer = Arc::new(Peer { incarnation, heartbeat: *heartbeat, clock_ahead_ms });
                // Ignore late heartbeats from a process that has been replaced.
                let newest = self.node.detector().incarnation(&slot).is_none_or(|known| known == incarnation);
                if newest {
                    self.node.peers().insert(slot.clone(), peer);
                }
                self.observe(&slot, Observation::Heard { incarnation }, at);
            }
            Input::PeerView { about, reporter, view } => {
                let now = self.node.now();
                self.observe(&about, Observation::Reported { reporter, view }, now);
            }
            Input::Proposed { committed } => self.leader.on_proposal_done(committed),
            Input::MembersChanged => self.leader.on_membership_change_done(),
            Input::JoinEnded => self.forming = false,
            Input::RaftReplaced => self.watched = None,
            Input::Operation { request, reply } => self.leader.handle_operation(*request, reply),
            Input::Wake => self.watch_group(),
        }
    }

    /// Warns if a peer restarted with a shorter Raft log, which means that its data folder was restored from an old
    /// copy.
    fn check_log_regression(&mut self, slot: &Slot, incarnation: u64, heartbeat: &Heartbeat) {
        let Some(has) = heartbeat.last_log_index else { return };
        let committed = self.node.raft_status().committed_index.unwrap_or(0);
        let before = self.logs.insert(slot.clone(), (incarnation, heartbeat.node_id, has.min(committed)));
        if let Some((process, id, had)) = before
            && process != incarnation
            && id == heartbeat.node_id
            && has < had
        {
            tracing::warn!(
                %slot, has, had,
                "data_folder_went_back: the peer's Raft log is shorter than before, as after a restore from an old backup. The leader resends the missing entries"
            );
        }
    }

    fn observe(&mut self, slot: &Slot, seen: Observation, at: Moment) {
        let findings = self.node.detector().observe(slot, seen, at);
        self.handle_findings(findings);
    }

    fn watch_group(&mut self) {
        if self.watched.is_none() {
            self.watched = self.node.group().map(|g| g.watch());
        }
    }

    fn tick(&mut self) {
        self.watch_group();
        let now = self.node.now();
        let findings = {
            let mut detector = self.node.detector();
            let state = self.node.replicated.read();
            for node in state.nodes.values() {
                detector.track(&node.slot, now);
            }
            drop(state);
            detector.tick(now)
        };
        self.handle_findings(findings);
        if !self.forming && now.saturating_sub(self.formed_at) >= BOOTSTRAP_INTERVAL && !self.node.initialized() {
            (self.forming, self.formed_at) = (true, now);
            let node = self.node.clone();
            self.node.spawn_task(async move {
                bootstrap::step(node.clone()).await;
                let _ = node.inputs.send(Input::JoinEnded).await;
            });
        }
    }

    fn count_elections(&mut self, group: &Group, status: &RaftStatus) {
        let by_proof = &self.node.voting_by_proof;
        let cause = || match (by_proof.swap(false, Ordering::AcqRel), group.take_transferred()) {
            (true, _) => "proof",
            (false, true) => "transfer",
            (false, false) => "timeout",
        };
        self.elections.observe(status, cause, &mut self.node.meters());
    }

    fn handle_findings(&mut self, findings: Vec<Finding>) {
        for finding in findings {
            match finding {
                Finding::Probe(slot) => self.probe(slot),
                Finding::Confirm(about) => self.request_confirmations(&about),
                Finding::Gone(slot) => self.on_peer_gone(&slot),
                Finding::Back { slot, incarnation, falsely_deposed } => {
                    tracing::info!(%slot, incarnation, falsely_deposed, "peer_is_back");
                    self.leader.on_liveness_change();
                    if falsely_deposed {
                        self.report_false_positive(&slot, incarnation);
                    }
                }
            }
        }
    }

    fn on_peer_gone(&mut self, slot: &Slot) {
        let verdict = self.node.detector().verdict(slot, 0).cloned();
        self.leader.on_liveness_change();
        let Some(verdict) = verdict else { return };
        count_blocked(&self.node, slot);
        tracing::warn!(%slot, cause = ?verdict.cause, incarnation = verdict.incarnation, "peer_is_gone");
        let status = self.node.raft_status();
        let led = status.leader.and_then(|id| self.node.slot_of(id));
        if led.as_ref() == Some(slot) && !status.is_leader && verdict.cause == Cause::ProcessDead {
            election::start_proof_election(&self.node, slot.clone(), verdict.incarnation);
        }
    }

    /// Checks whether a silent peer still accepts TCP connections. If so, its host is up and the process is frozen.
    fn probe(&self, slot: Slot) {
        let Some(address) = self.node.peers().get(&slot).map(|peer| peer.heartbeat.address.clone()) else { return };
        let node = self.node.clone();
        self.node.spawn_task(async move {
            if accepts_connections(&address, node.options.settings.confirm_timeout).await {
                let at = node.now();
                let _ = node.inputs.send(Input::Observed { slot, seen: Observation::Accepts, at }).await;
            }
        });
    }

    /// Asks all live peers when they last heard from a suspected node.
    fn request_confirmations(&self, about: &Slot) {
        let within = self.node.options.settings.confirm_timeout;
        for reporter in self.node.links.connected() {
            if reporter == *about || self.node.detector().liveness(&reporter) != Liveness::Live {
                continue;
            }
            let (node, about) = (self.node.clone(), about.clone());
            self.node.spawn_task(async move {
                let response = node.links.request(&reporter, &Request::ViewOf(about.clone()), within).await;
                if let Ok(Response::View(Some(view))) = response {
                    let _ = node.inputs.send(Input::PeerView { about, reporter, view }).await;
                }
            });
        }
    }

    fn report_false_positive(&self, slot: &Slot, incarnation: u64) {
        // Every node reports that the peer was wrongly declared dead, because there may be no leader right now. The command is
        // idempotent.
        let Some(node) = self.node.peers().get(slot).map(|p| p.heartbeat.node_id) else { return };
        let command = Command::FalsePositive { node, incarnation };
        self.node.enqueue_report(Report::Command(command));
    }

    /// Connects to all members, including those whose addresses are not seeds.
    fn dial_members(&self) {
        let addresses: Vec<String> = self.node.replicated.read().nodes.values().map(|n| n.address.clone()).collect();
        for address in addresses {
            self.dial(&address);
        }
    }

    fn sync_format_level(&self) {
        self.node.replicas.set_format_level(self.node.format_level());
        let level = self.node.replicated.read().format_level;
        if level > self.node.identity().format_level {
            self.node.spawn_task(upgrade::persist_format_level(self.node.clone()));
        }
    }

    fn dial(&self, address: &str) {
        if address != self.node.options.advertise && self.node.mark_dialled(address) {
            dial(&self.node, address, &self.limits);
        }
    }
}

/// Spawns a task that maintains a connection to `address`.
pub(crate) fn dial(node: &Arc<Node>, address: &str, limits: &TransportOptions) {
    let server = Arc::new(Server(node.clone()));
    node.spawn_task(dial_forever(address.to_owned(), server, node.links.clone(), limits.clone()));
}

async fn watch(watched: &mut Option<StatusWatch>) {
    match watched {
        Some(watched) => Group::changed(watched).await,
        None => std::future::pending().await,
    }
}

/// Sends heartbeats to all peers until the agent stops.
pub(crate) async fn send_heartbeats(node: Arc<Node>) {
    let mut ticks = interval(node.options.settings.heartbeat_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let clocks = |node: &Node| Node::wall().0.saturating_sub(i64::try_from(node.now().as_millis()).unwrap_or(i64::MAX));
    let (mut offset_ms, mut to_skip, mut reported) = (clocks(&node), 0, None);
    loop {
        ticks.tick().await;
        let new_offset_ms = clocks(&node);
        let by_ms = new_offset_ms.saturating_sub(std::mem::replace(&mut offset_ms, new_offset_ms));
        if by_ms.abs() >= CLOCK_STEP_MS {
            tracing::warn!(by_ms, "clock_stepped");
        }
        super::incidents::collect(&node);
        let (me, now, raft) = (node.me(), node.now(), node.raft_status());
        if me != NodeId(0) {
            node.last_heard().insert(me, now);
        }
        let state = Some((node.is_stopping(), raft.leader, raft.term));
        if to_skip > 0 && state == reported && node.format_level() >= ALIVE_SINCE {
            to_skip -= 1;
            node.links.notify_all(&Notice::Alive);
        } else {
            let heartbeat = node.heartbeat();
            to_skip = (heartbeat.report.replicas.len() / REPLICAS_PER_HEARTBEAT).min(REPORTS_SKIPPED_MAX);
            reported = state;
            node.links.notify_all(&Notice::Heartbeat(Box::new(heartbeat)));
        }
    }
}
