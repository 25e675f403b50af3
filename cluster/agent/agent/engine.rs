//! The agent's engine. It owns the state of the control plane, takes events and returns actions. It does no IO and takes no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_core::detector::{Cause, Finding, Moment, Observation, ms};
use hotspare_cluster_core::history::Incident;
use hotspare_cluster_core::report::PromotionResult;
use hotspare_cluster_core::state::Command;
use hotspare_cluster_core::view::Liveness;
use hotspare_types::metrics::catalogue::RAFT_COMMIT;
use hotspare_types::{NodeId, Slot};

use self::election::Elections;
use self::leader::Leader;
use self::metrics::{ElectionTracker, count_blocked};
use self::reporting::{Reporting, shows_trouble};
use super::heartbeat::heartbeat;
use super::messages::{Action, Audience, Event};
use super::snapshot::{Context, Peer, Snapshot};
use crate::transport::{Heartbeat, Report};

mod election;
mod leader;
mod metrics;
mod reporting;
#[cfg(test)]
mod tests;

/// Delay between attempts to form or join a cluster.
const BOOTSTRAP_INTERVAL: Duration = Duration::from_millis(100);

/// A wall clock jump of this size between two heartbeats is logged as a clock step.
const CLOCK_STEP_MS: i64 = 1_000;

/// A report grows with the replicas, so a node leaves it out of one heartbeat per this many replicas, up to the maximum.
const REPLICAS_PER_HEARTBEAT: usize = 32;
const REPORTS_SKIPPED_MAX: usize = 4;
/// A peer ignores reports until its own connection stands, so all heartbeats have one for this long after a handshake.
const SETTLED_AFTER: Duration = Duration::from_millis(300);

pub(crate) struct Engine {
    known: Snapshot,
    actions: Vec<Action>,
    leader: Leader,
    elections: Elections,
    election_tracker: ElectionTracker,
    /// When to try again to form or join a cluster; `None` during an attempt.
    bootstrap_at: Option<Moment>,
    dialled: BTreeSet<String>,
    /// For each peer: its incarnation, its node id and the highest committed index in its Raft log.
    logs: BTreeMap<Slot, (u64, NodeId, u64)>,
    is_recording_incident: bool,
    /// The wall clock minus the monotonic one, at the last heartbeat.
    clock_offset_ms: Option<i64>,
    reporting: Reporting,
    settled_at: Moment,
    reports_to_skip: usize,
    /// The shutdown flag, the leader and the term in the last report. A change is reported at once.
    reported: (bool, Option<NodeId>, u64),
}

impl Engine {
    pub(crate) fn new(known: Snapshot) -> Self {
        Self {
            known,
            actions: Vec::new(),
            leader: Leader::default(),
            elections: Elections::default(),
            election_tracker: ElectionTracker::default(),
            bootstrap_at: Some(BOOTSTRAP_INTERVAL),
            dialled: BTreeSet::new(),
            logs: BTreeMap::new(),
            is_recording_incident: false,
            clock_offset_ms: None,
            reporting: Reporting::default(),
            settled_at: Moment::ZERO,
            reports_to_skip: 0,
            reported: (false, None, 0),
        }
    }

    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.known
    }

    pub(crate) fn handle(&mut self, event: Event, cx: &Context<'_>) -> Vec<Action> {
        self.apply(event, cx);
        self.election_tracker.observe(&cx.raft, &cx.options.meters);
        self.leader.step(&mut self.known, cx, &mut self.actions);
        self.actions.push(Action::SetConduct(self.elections.conduct(&self.known, cx)));
        std::mem::take(&mut self.actions)
    }

    fn apply(&mut self, event: Event, cx: &Context<'_>) {
        match event {
            Event::Tick => self.tick(cx),
            Event::HeartbeatDue(incidents) => {
                self.check_clock(cx);
                for report in incidents {
                    let incident = Incident::new(cx.wall, cx.options.slot.clone(), report);
                    Arc::make_mut(&mut self.known.pending_incidents).insert(incident);
                }
                self.record_oldest_incident();
                self.send_heartbeat(cx);
            }
            Event::RaftChanged => {}
            Event::StateChanged => self.on_state_change(cx),
            Event::Observed { slot, seen, at } => self.observe(&slot, seen, at, cx),
            Event::Heartbeat { slot, incarnation, heartbeat, at } => {
                self.on_heartbeat(&slot, incarnation, *heartbeat, at, cx);
            }
            Event::PeerView { about, reporter, view, asked_at } => {
                // A late response counts, unless the suspected peer has been heard since the request.
                if self.known.detector.age(&about, cx.now).is_none_or(|age| asked_at + age >= cx.now) {
                    self.observe(&about, Observation::Reported { reporter, view }, cx.now, cx);
                }
            }
            Event::Refused(reason) => *self.known.refusals.entry(reason.as_ref().to_owned()).or_default() += 1,
            Event::Proposed { took, at } => {
                if let Some(took) = took {
                    cx.options.meters.time(&RAFT_COMMIT, &[], took);
                }
                self.leader.on_proposal_done(&mut self.known, took.is_some(), at);
            }
            Event::MembersChanged => self.leader.on_membership_change_done(),
            Event::BootstrapEnded => self.bootstrap_at = Some(cx.now + BOOTSTRAP_INTERVAL),
            Event::IncidentProposed(recorded) => {
                self.is_recording_incident = false;
                if let Some(incident) = recorded {
                    Arc::make_mut(&mut self.known.pending_incidents).remove(&incident);
                    self.record_oldest_incident();
                }
            }
            Event::Statistics(statistics) => self.known.statistics = statistics.into(),
            Event::Operation { request, reply } => {
                self.actions.push(self.leader.handle_operation(&self.known, cx, *request, reply));
            }
            Event::Report(report, at) => {
                if let Report::Outcome(outcome) = &*report
                    && outcome.result == PromotionResult::Ok
                {
                    Arc::make_mut(&mut self.known.fenced).remove(&outcome.partition);
                }
                self.actions.push(Action::Report(report, at));
            }
            Event::Fenced(partition, epoch) => _ = Arc::make_mut(&mut self.known.fenced).insert(partition, epoch),
            Event::Stopping => {
                self.known.is_stopping = true;
                self.report(Command::Stopping { node: cx.me(), incarnation: cx.incarnation }, cx);
            }
        }
    }

    fn report(&mut self, command: Command, cx: &Context<'_>) {
        self.actions.push(Action::Report(Box::new(Report::Command(command)), cx.now));
    }

    fn tick(&mut self, cx: &Context<'_>) {
        let findings = self.known.detector.tick(cx.now);
        self.handle_findings(findings, cx);
        if !cx.is_initialized() && !cx.identity.removed && self.bootstrap_at.take_if(|at| *at <= cx.now).is_some() {
            self.actions.push(Action::Bootstrap);
        }
    }

    fn on_state_change(&mut self, cx: &Context<'_>) {
        for address in &cx.options.seeds {
            self.dial(address, cx);
        }
        for member in cx.state.nodes.values() {
            self.known.detector.track(&member.slot, cx.now);
            self.dial(&member.address, cx);
        }
        self.leader.on_state_change();
        self.actions.push(Action::SetFormatLevel(cx.format_level()));
        if cx.is_registered() {
            self.actions.push(Action::ConfirmFormatLevel(cx.format_level()));
        }
    }

    fn dial(&mut self, address: &str, cx: &Context<'_>) {
        if address != cx.options.advertise && self.dialled.insert(address.to_owned()) {
            self.actions.push(Action::Dial(address.to_owned()));
        }
    }

    fn check_clock(&mut self, cx: &Context<'_>) {
        let offset_ms = cx.wall.0.saturating_sub_unsigned(ms(cx.now));
        let by_ms = self.clock_offset_ms.replace(offset_ms).map_or(0, |before| offset_ms.saturating_sub(before));
        if by_ms.abs() >= CLOCK_STEP_MS {
            tracing::warn!(by_ms, "clock_stepped");
            self.reporting.reset();
        }
    }

    fn record_oldest_incident(&mut self) {
        if !self.is_recording_incident
            && let Some(oldest) = self.known.pending_incidents.iter().next()
        {
            self.is_recording_incident = true;
            self.actions.push(Action::RecordIncident(oldest.clone()));
        }
    }

    fn send_heartbeat(&mut self, cx: &Context<'_>) {
        self.known.last_heard.insert(cx.me(), cx.now);
        let urgent = (self.known.is_stopping, cx.raft.leader, cx.raft.term);
        if self.reports_to_skip > 0 && urgent == self.reported {
            self.reports_to_skip -= 1;
            return self.actions.push(Action::SendHeartbeats(None));
        }
        let heartbeat = heartbeat(&self.known, cx);
        self.reports_to_skip = (heartbeat.report.replicas.len() / REPLICAS_PER_HEARTBEAT).min(REPORTS_SKIPPED_MAX);
        self.reported = urgent;
        self.leader.on_report(&heartbeat.report, cx);
        let audience = if cx.now >= self.settled_at {
            let is_troubled = shows_trouble(&heartbeat.report, &cx.options.tuning) || self.has_troubled_peer(cx);
            self.reporting.audience(&heartbeat, is_troubled, cx.now)
        } else {
            self.reporting.reset();
            Some(Audience::All)
        };
        self.actions.push(Action::SendHeartbeats(audience.map(|audience| (audience, Box::new(heartbeat)))));
    }

    /// Whether a peer that is not known to be gone reports trouble, has missed a heartbeat, or lacks this node's report.
    fn has_troubled_peer(&self, cx: &Context<'_>) -> bool {
        let detector = &self.known.detector;
        let tuning = &cx.options.tuning;
        self.known.peers.iter().any(|(slot, peer)| {
            let report = &peer.heartbeat.report;
            let is_late = detector.age(slot, cx.now).is_some_and(|age| age > 2 * tuning.heartbeat_interval);
            matches!(detector.liveness(slot), Liveness::Live | Liveness::Suspect)
                && (is_late || report.unheard.contains(&cx.me()) || shows_trouble(report, tuning))
        })
    }

    fn on_heartbeat(&mut self, slot: &Slot, incarnation: u64, heartbeat: Heartbeat, at: Moment, cx: &Context<'_>) {
        self.known.last_heard.insert(heartbeat.node_id, at);
        self.dial(&heartbeat.address, cx);
        if let Some(address) = &heartbeat.leader_address {
            self.dial(address, cx);
        }
        self.check_log_regression(slot, incarnation, &heartbeat, cx);
        self.leader.on_report(&heartbeat.report, cx);
        // Ignore late heartbeats from a process that has been replaced.
        if self.known.detector.incarnation(slot).is_none_or(|known| known == incarnation) {
            self.known.peers.insert(slot.clone(), Arc::new(Peer { incarnation, heartbeat, received_at: at }));
        }
        self.observe(slot, Observation::Heard { incarnation }, at, cx);
    }

    /// Warns if a peer restarted with a shorter Raft log, which means that its data folder was restored from an old
    /// copy.
    fn check_log_regression(&mut self, slot: &Slot, incarnation: u64, heartbeat: &Heartbeat, cx: &Context<'_>) {
        let Some(has) = heartbeat.last_log_index else { return };
        let committed = cx.raft.committed_index.unwrap_or(0);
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

    fn observe(&mut self, slot: &Slot, seen: Observation, at: Moment, cx: &Context<'_>) {
        match (&seen, self.known.peers.get(slot)) {
            (Observation::Connected { .. }, _) => {
                self.reporting.reset();
                self.settled_at = at + SETTLED_AFTER;
            }
            (Observation::Heard { incarnation }, Some(peer)) if peer.incarnation == *incarnation => {
                self.known.last_heard.insert(peer.heartbeat.node_id, at);
            }
            _ => {}
        }
        let findings = self.known.detector.observe(slot, seen, at);
        self.handle_findings(findings, cx);
    }

    fn handle_findings(&mut self, findings: Vec<Finding>, cx: &Context<'_>) {
        for finding in findings {
            match finding {
                Finding::Probe(slot) => {
                    let address = self.known.peers.get(&slot).map(|peer| peer.heartbeat.address.clone());
                    self.actions.extend(address.map(|address| Action::Probe { slot, address }));
                }
                Finding::Confirm(about) => {
                    let reporters = cx.local.round_trips.keys().filter(|slot| self.known.is_live(slot)).cloned();
                    self.actions
                        .extend(reporters.map(|reporter| Action::AskForView { about: about.clone(), reporter }));
                }
                Finding::Gone(slot) => self.on_peer_gone(&slot, cx),
                Finding::Back { slot, incarnation, falsely_deposed } => {
                    tracing::info!(%slot, incarnation, falsely_deposed, "peer_is_back");
                    self.leader.on_liveness_change(&slot, cx.now);
                    // Every node reports this, because there may be no leader right now. The command is idempotent.
                    if falsely_deposed && let Some(peer) = self.known.peers.get(&slot) {
                        self.report(Command::FalsePositive { node: peer.heartbeat.node_id, incarnation }, cx);
                    }
                }
            }
        }
    }

    fn on_peer_gone(&mut self, slot: &Slot, cx: &Context<'_>) {
        self.leader.on_liveness_change(slot, cx.now);
        let Some(verdict) = self.known.detector.verdict(slot, 0) else { return };
        tracing::warn!(%slot, cause = ?verdict.cause, incarnation = verdict.incarnation, "peer_is_gone");
        if verdict.cause == Cause::ProcessDead {
            self.actions.extend(self.elections.on_death(&self.known, cx, slot, verdict.incarnation));
        }
        count_blocked(&self.known, cx, slot);
    }
}
