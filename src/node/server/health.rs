//! Tracks the process state that the probes evaluate.

mod kafka_contact;
pub(crate) mod readiness;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_api::health::ProbeInput;
use hotspare_cluster_core::health::kafka_obstacle;
use hotspare_cluster_core::quorum::Contact;
use hotspare_cluster_core::report::ConfigState;
use hotspare_cluster_core::view::View;
use hotspare_os::sync::{Mutex, MutexGuard};
use hotspare_types::{PartitionId, Problem, ProblemReport};

use self::kafka_contact::KafkaContact;
pub use self::readiness::ReadyLimits;
use self::readiness::{Readiness, lags};
use hotspare_windows::settings::Settings;

use crate::replication::ReplicaStatus;

/// A ready node stays ready for this long with a bad link to a peer or to Kafka.
const BAD_LINK_GRACE: Duration = Duration::from_secs(3);

/// A node hears from Kafka several times a second, so after this much silence a request does not wait for it.
const KAFKA_SILENCE: Duration = Duration::from_secs(2);

/// The process state behind the probes, updated by the node's components.
#[derive(Debug)]
pub struct Health(Mutex<ProcessState>);

#[derive(Debug)]
struct ProcessState {
    started_at: Instant,
    ticked_at: Instant,
    started: bool,
    stopping: bool,
    kafka: KafkaContact,
    topics: Option<String>,
    config: LoadedConfig,
    file_settings: Option<FileSettings>,
    leader_seen: bool,
    /// Whether the node has once been counted while it had contact with all running members.
    was_connected: bool,
    peers: Obstacle,
    kafka_path: Obstacle,
    certificates: Vec<ProblemReport>,
    first_committed: Option<u64>,
    history_known: bool,
    readiness: Readiness,
    state_bytes: u64,
    state_bytes_max: u64,
}

/// The settings that determine results, from the last valid load of the configuration.
#[derive(Debug)]
struct FileSettings {
    written: Arc<Settings>,
    /// What they mean beside the cluster's settings of this hash.
    meant: Option<(u64, Arc<Settings>)>,
    lacking_defaults: Vec<String>,
}

/// What the last load of the node's configuration has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoadedConfig {
    /// The changed keys that take effect at a restart.
    pub(crate) restart_keys: BTreeSet<String>,
    /// Why the node could not start again.
    pub(crate) errors: Option<String>,
}

impl LoadedConfig {
    /// The report omits the errors, because they may quote secrets and the status may need no authentication.
    pub(crate) fn problem(&self, slot: &str) -> Option<ProblemReport> {
        self.errors.as_ref()?;
        Some(Problem::ConfigInvalid.report(format!(
            "the configuration of {slot} is invalid, so the node could not start again. \
             Repair: correct the errors that its log names"
        )))
    }

    pub(crate) fn state(&self, settings_differ: bool) -> ConfigState {
        if self.errors.is_some() {
            ConfigState::Invalid
        } else if settings_differ {
            ConfigState::Differs
        } else if self.restart_keys.is_empty() {
            ConfigState::Same
        } else {
            ConfigState::NeedsRestart
        }
    }
}

/// A reason to be unready, and when it takes effect.
#[derive(Debug, Default)]
struct Obstacle(Option<(String, Instant)>);

impl Obstacle {
    fn set(&mut self, reason: Option<String>, effective_at: Instant) {
        let effective_at = match &self.0 {
            Some((_, earlier)) => *earlier,
            None => effective_at,
        };
        self.0 = reason.map(|reason| (reason, effective_at));
    }

    fn get(&self, now: Instant) -> Option<String> {
        match &self.0 {
            Some((reason, effective_at)) if now >= *effective_at => Some(reason.clone()),
            _ => None,
        }
    }
}

impl Default for Health {
    fn default() -> Self {
        Self(Mutex::new(ProcessState {
            started_at: Instant::now(),
            ticked_at: Instant::now(),
            started: false,
            stopping: false,
            kafka: KafkaContact::new(Instant::now()),
            topics: None,
            config: LoadedConfig::default(),
            file_settings: None,
            leader_seen: false,
            was_connected: false,
            peers: Obstacle::default(),
            kafka_path: Obstacle::default(),
            certificates: Vec::new(),
            first_committed: None,
            history_known: false,
            readiness: Readiness::default(),
            state_bytes: 0,
            state_bytes_max: 0,
        }))
    }
}

impl Health {
    fn lock(&self) -> MutexGuard<'_, ProcessState> {
        self.0.lock()
    }

    /// Records that the async runtime is still running tasks. A task must call this at least about once a second.
    pub fn record_tick(&self) {
        self.lock().ticked_at = Instant::now();
    }

    /// Records that the node's identity is verified, the Raft log is open and the servers are listening.
    pub fn set_started(&self) {
        self.lock().started = true;
    }

    pub fn set_stopping(&self) {
        self.lock().stopping = true;
    }

    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.lock().stopping
    }

    pub fn record_kafka_response(&self, at: Instant) {
        self.lock().kafka.record(at);
    }

    pub(crate) fn kafka_contact(&self) -> KafkaContact {
        self.lock().kafka
    }

    /// Time since a broker last responded; `None` if none ever has.
    #[must_use]
    pub fn kafka_age(&self) -> Option<Duration> {
        self.lock().kafka.responded_at().map(|at| at.elapsed())
    }

    /// Time since a broker last responded, or since start-up if none has.
    #[must_use]
    pub fn kafka_contact_age(&self) -> Duration {
        let state = self.lock();
        state.kafka.responded_at().unwrap_or(state.started_at).elapsed()
    }

    #[must_use]
    pub fn is_kafka_silent(&self) -> bool {
        self.kafka_contact_age() > KAFKA_SILENCE
    }

    pub(crate) fn config(&self) -> LoadedConfig {
        self.lock().config.clone()
    }

    /// Returns whether their values have changed.
    pub(crate) fn set_file_settings(&self, written: &Arc<Settings>) -> bool {
        let known = &mut self.lock().file_settings;
        let is_changed = known.as_ref().is_some_and(|known| !known.written.is_written_like(written));
        if is_changed || known.is_none() {
            *known = Some(FileSettings { written: Arc::clone(written), meant: None, lacking_defaults: Vec::new() });
        }
        is_changed
    }

    /// The settings of the file, as they apply to the cluster. Without `in_force`, this takes the last that it was given.
    pub(crate) fn file_settings(&self, in_force: Option<&Settings>) -> Option<Arc<Settings>> {
        let mut state = self.lock();
        let FileSettings { written, meant, lacking_defaults } = state.file_settings.as_mut()?;
        if let Some(cluster) = in_force
            && meant.as_ref().is_none_or(|(hash, _)| *hash != cluster.settings_hash())
        {
            *meant = Some((cluster.settings_hash(), written.beside(cluster)));
            *lacking_defaults = written.defaults_lacking_in(cluster);
        }
        Some(Arc::clone(meant.as_ref().map_or(written, |(_, settings)| settings)))
    }

    /// As of the last call of [`Self::file_settings`].
    pub(crate) fn lacking_defaults(&self) -> Vec<String> {
        self.lock().file_settings.as_ref().map(|file| file.lacking_defaults.clone()).unwrap_or_default()
    }

    pub(crate) fn set_config(&self, config: LoadedConfig) {
        self.lock().config = config;
    }

    /// Time since the periodic liveness task last ran on the async runtime.
    #[must_use]
    pub fn tick_age(&self) -> Duration {
        self.lock().ticked_at.elapsed()
    }

    /// Sets or clears the topic problem that makes this node unready.
    pub fn set_topic_problem(&self, problem: Option<String>) {
        self.lock().topics = problem;
    }

    #[must_use]
    pub fn topic_problem(&self) -> Option<String> {
        self.lock().topics.clone()
    }

    pub fn set_certificate_problems(&self, problems: Vec<ProblemReport>) {
        self.lock().certificates = problems;
    }

    #[must_use]
    pub fn certificate_problems(&self) -> Vec<ProblemReport> {
        self.lock().certificates.clone()
    }

    /// Whether this node has applied the Raft log up to the first commit index that it learned from a leader. Until
    /// then, counters derived from the history would appear to have reset. The locally stored commit index is not
    /// enough, because it may be lower than the index applied before a restart.
    #[must_use]
    pub fn is_history_known(&self) -> bool {
        self.lock().history_known
    }

    /// Updates the state from the current cluster view and replica statuses.
    pub fn observe(
        &self,
        view: &View,
        replicas: &BTreeMap<PartitionId, ReplicaStatus>,
        limits: &ReadyLimits,
        now: Instant,
    ) {
        let lags = lags(view, replicas, now);
        let mut state = self.lock();
        let contact = Contact::of(view);
        state.leader_seen |= view.is_counted;
        state.was_connected |= view.is_counted && contact.missing.is_none();
        let peer_problem = match contact.missing {
            Some(peer) if contact.is_odd_one_out || !state.was_connected => {
                Some(format!("this node and {} do not reach each other", peer.slot))
            }
            _ => None,
        };
        let effective_at = if state.was_connected { now + BAD_LINK_GRACE } else { now };
        state.peers.set(peer_problem, effective_at);
        state.kafka_path.set(view.node(view.node_id).and_then(|this| kafka_obstacle(view, this)), effective_at);
        if state.first_committed.is_none() {
            state.first_committed = view.led_index;
        }
        if let Some(first) = state.first_committed
            && let Some(applied) = view.applied_index
            && applied >= first
        {
            state.history_known = true;
        }
        // A Kafka outage that affects all nodes does not make a ready node unready.
        let stays_ready = state.readiness.result().is_ok() && is_kafka_lost_by_all(view);
        if !stays_ready {
            state.readiness.observe(&lags, limits, now);
        }
        state.state_bytes = replicas.values().map(|status| status.state_bytes).sum();
        state.state_bytes_max = limits.state_bytes_max;
    }

    #[must_use]
    pub fn probe_input(&self, view: &View, now: Instant) -> ProbeInput {
        let state = self.lock();
        let age = |at: Instant| now.saturating_duration_since(at);
        ProbeInput {
            tick_age: age(state.ticked_at),
            started: state.started,
            stopping: state.stopping,
            node_id: view.node_id,
            removed: view.removed || view.tombstones.contains(&view.node_id),
            leader_seen: state.leader_seen,
            peers: state.peers.get(now),
            kafka_path: state.kafka_path.get(now),
            raft_failed: view.raft_failed.clone(),
            kafka_age: state.kafka.responded_at().map(age),
            kafka_lost_by_all: is_kafka_lost_by_all(view),
            topics: state.topics.clone(),
            replicas: state.readiness.result(),
            state_bytes: state.state_bytes,
            state_bytes_max: state.state_bytes_max,
        }
    }
}

fn is_kafka_lost_by_all(view: &View) -> bool {
    let mut live = view.live_nodes().peekable();
    live.peek().is_some() && live.all(|node| node.report.as_ref().is_some_and(|report| !report.kafka_ok))
}

#[cfg(test)]
mod tests {
    use hotspare_api::health::{Probe, checks};
    use hotspare_types::NodeId;

    use super::*;
    use crate::http::fixture;

    #[test]
    fn losing_the_leader_later_does_not_flip_readiness() {
        let health = Health::default();
        let limits =
            ReadyLimits { lag: Duration::ZERO, lag_records: 0, unready_after: Duration::ZERO, state_bytes_max: 0 };
        let (none, now) = (BTreeMap::new(), Instant::now());
        let led = View { leader: Some(NodeId(1)), is_counted: true, node_id: NodeId(3), ..View::default() };
        // The vote on disk names a leader too.
        let alone = View { is_counted: false, ..led.clone() };
        health.observe(&alone, &none, &limits, now);
        assert!(!health.probe_input(&alone, now).leader_seen);
        health.observe(&led, &none, &limits, now);
        health.observe(&alone, &none, &limits, now);
        assert!(health.probe_input(&alone, now).leader_seen);
    }

    #[test]
    fn a_node_stays_ready_when_all_have_lost_kafka_and_not_when_it_alone_has() {
        let (limits, start) = (fixture::options().ready, Instant::now());
        let later = start + Duration::from_secs(3600);
        for (others_have_it, ready) in [(false, true), (true, false)] {
            let health = Health::default();
            health.record_kafka_response(start);
            let mut view = fixture::healthy_view();
            let mut replicas = fixture::replicas(start);
            health.observe(&view, &replicas, &limits, start);
            let node_id = view.node_id;
            for node in view.nodes.iter_mut().filter(|node| node.node_id == node_id || !others_have_it) {
                node.report.as_mut().unwrap().kafka_ok = false;
            }
            // The standby still had records to apply when Kafka went down.
            replicas.get_mut(&PartitionId(0)).unwrap().lso = hotspare_types::Offset(900);
            health.observe(&view, &replicas, &limits, later);
            health.observe(&view, &replicas, &limits, later + Duration::from_secs(60));
            let results = checks(Probe::Ready, &ProbeInput { leader_seen: true, ..health.probe_input(&view, later) });
            assert_eq!(results.iter().all(|check| check.ok), ready, "{results:?}");
        }
    }

    #[test]
    fn the_history_is_known_once_the_leaders_first_commit_index_is_applied() {
        let health = Health::default();
        let limits =
            ReadyLimits { lag: Duration::ZERO, lag_records: 0, unready_after: Duration::ZERO, state_bytes_max: 0 };
        let at =
            |applied_index, led_index| View { applied_index, led_index, committed_index: Some(1), ..View::default() };
        for (view, known) in [
            (at(None, None), false),
            (at(Some(3), Some(7)), false),
            (at(Some(7), Some(20)), true),
            (at(Some(8), Some(30)), true),
        ] {
            health.observe(&view, &BTreeMap::new(), &limits, Instant::now());
            assert_eq!(health.is_history_known(), known, "{:?}", view.applied_index);
        }
    }
}
