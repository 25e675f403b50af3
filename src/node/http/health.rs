//! The liveness, start-up and readiness checks, and the process state that they evaluate.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub use hotspare_api::document::Check;
use hotspare_cluster::{Liveness, View};
use hotspare_replica::status::ReplicaStatus;
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_types::{NodeId, PartitionId, Problem};

use super::readiness::{Readiness, ReadyLimits, lags};

/// The async runtime counts as stuck after this long without a tick.
const TICK_AGE_MAX: Duration = Duration::from_secs(10);
/// Kafka counts as unreachable after this long without a response.
const KAFKA_AGE_MAX: Duration = Duration::from_secs(10);

/// The process state behind the probes, updated by the node's components.
#[derive(Debug)]
pub struct Health(Mutex<ProcessState>);

#[derive(Debug)]
struct ProcessState {
    started_at: Instant,
    ticked_at: Instant,
    started: bool,
    stopping: bool,
    kafka_at: Option<Instant>,
    kafka_fatal: Option<(Instant, String)>,
    topics: Option<String>,
    leader_seen: bool,
    first_committed: Option<u64>,
    history_known: bool,
    readiness: Readiness,
    state_bytes: u64,
    state_bytes_max: u64,
}

impl Default for Health {
    fn default() -> Self {
        Self(Mutex::new(ProcessState {
            started_at: Instant::now(),
            ticked_at: Instant::now(),
            started: false,
            stopping: false,
            kafka_at: None,
            kafka_fatal: None,
            topics: None,
            leader_seen: false,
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

    /// Records a tick of the async runtime. A task must call this at least about once a second.
    pub fn record_tick(&self) {
        self.lock().ticked_at = Instant::now();
    }

    /// Records that the identity is verified, the Raft log is open and the servers are listening.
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

    pub fn record_kafka_response(&self) {
        let mut known = self.lock();
        known.kafka_at = Some(Instant::now());
        known.kafka_fatal = None;
    }

    /// A Kafka client met an error that does not heal by trying again, such as a refused login.
    pub fn kafka_failed(&self, error: String) {
        let mut known = self.lock();
        let since = known.kafka_fatal.take().map_or_else(Instant::now, |(since, _)| since);
        known.kafka_fatal = Some((since, error));
    }

    /// Time since a broker last responded; `None` if none ever has.
    #[must_use]
    pub fn kafka_age(&self) -> Option<Duration> {
        self.lock().kafka_at.map(|at| at.elapsed())
    }

    /// Time since a broker last responded, or since start-up if none has.
    #[must_use]
    pub fn kafka_contact_age(&self) -> Duration {
        let known = self.lock();
        known.kafka_at.unwrap_or(known.started_at).elapsed()
    }

    /// Time since the async runtime last ticked.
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
        let mut known = self.lock();
        known.leader_seen |= view.leader.is_some();
        known.first_committed = known.first_committed.or(view.led_index);
        known.history_known |= known.first_committed.is_some_and(|first| view.applied_index >= Some(first));
        // A Kafka outage that affects all nodes does not make a ready node unready.
        if !(known.readiness.result().is_ok() && is_kafka_lost_by_all(view)) {
            known.readiness.observe(&lags, limits, now);
        }
        known.state_bytes = replicas.values().map(|status| status.state_bytes).sum();
        known.state_bytes_max = limits.state_bytes_max;
    }

    #[must_use]
    pub fn facts(&self, view: &View, now: Instant) -> ProbeFacts {
        let known = self.lock();
        let age = |at: Instant| now.saturating_duration_since(at);
        ProbeFacts {
            tick_age: age(known.ticked_at),
            started: known.started,
            stopping: known.stopping,
            node_id: view.node_id,
            removed: view.removed || view.tombstones.contains(&view.node_id),
            leader_seen: known.leader_seen,
            raft_failed: view.raft_failed.clone(),
            kafka_age: known.kafka_at.map(age),
            kafka_fatal: known.kafka_fatal.as_ref().map(|(since, error)| (age(*since), error.clone())),
            kafka_lost_by_all: is_kafka_lost_by_all(view),
            topics: known.topics.clone(),
            replicas: known.readiness.result(),
            state_bytes: known.state_bytes,
            state_bytes_max: known.state_bytes_max,
        }
    }
}

fn is_kafka_lost_by_all(view: &View) -> bool {
    let mut live = view.nodes.iter().filter(|node| node.state == Liveness::Live).peekable();
    live.peek().is_some() && live.all(|node| node.report.as_ref().is_some_and(|report| !report.kafka_ok))
}

/// The input of the probes' checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeFacts {
    /// Time since the async runtime last ticked.
    pub tick_age: Duration,
    /// Identity checked, Raft log open, servers up.
    pub started: bool,
    pub stopping: bool,
    /// This node's id; 0 until it has joined.
    pub node_id: NodeId,
    /// Whether this node was removed from the cluster.
    pub removed: bool,
    /// Whether a Raft leader was seen since the start.
    pub leader_seen: bool,
    /// Why Raft has stopped on this node, if it has.
    pub raft_failed: Option<String>,
    /// Time since a broker last responded; `None` if none ever has.
    pub kafka_age: Option<Duration>,
    /// A fatal error of a Kafka client, and for how long it has stood.
    pub kafka_fatal: Option<(Duration, String)>,
    /// Whether no live node can reach Kafka. Taking this node out of service would then not help.
    pub kafka_lost_by_all: bool,
    /// The current topic problem.
    pub topics: Option<String>,
    /// `Ok` if the replicas' lag is within the limits; otherwise a description of the lag.
    pub replicas: Result<(), String>,
    /// The approximate memory used by the replicas' states.
    pub state_bytes: u64,
    /// `node.state_bytes_max`; 0 means no limit.
    pub state_bytes_max: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// Whether to restart the process.
    Live,
    /// Whether the process has started.
    Startup,
    /// Whether the node is ready for service.
    Ready,
}

fn check(name: &'static str, code: Problem, ok: bool, failure: impl Into<String>) -> Check {
    let detail = if ok { String::new() } else { failure.into() };
    Check { name, ok, detail, code }
}

#[must_use]
pub fn checks(probe: Probe, facts: &ProbeFacts) -> Vec<Check> {
    match probe {
        Probe::Live => {
            let age = facts.tick_age.as_secs_f64();
            vec![check(
                "runtime",
                Problem::RuntimeStuck,
                facts.tick_age <= TICK_AGE_MAX,
                format!("the async runtime last turned {age:.1} s ago"),
            )]
        }
        Probe::Startup => vec![check(
            "started",
            Problem::Starting,
            facts.started,
            "identity, Raft log or servers are not ready yet; the log names the step",
        )],
        Probe::Ready => vec![
            check(
                "identity",
                Problem::Starting,
                facts.node_id != NodeId(0),
                "this node has not joined the cluster yet",
            ),
            check("leader_seen", Problem::NoLeader, facts.leader_seen, "no Raft leader was seen since the start"),
            check(
                "raft",
                Problem::RaftStopped,
                facts.raft_failed.is_none(),
                format!(
                    "Raft has stopped on this node: {}; free space or check the disk",
                    facts.raft_failed.clone().unwrap_or_default()
                ),
            ),
            check("not_stopping", Problem::Stopping, !facts.stopping, "this node is shutting down"),
            check(
                "not_removed",
                Problem::NodeRemoved,
                !facts.removed,
                format!("id {} was removed from the cluster; hotspare join --discard-state", facts.node_id),
            ),
            kafka(facts),
            check(
                "topics",
                Problem::TopicSettingWrong,
                facts.topics.is_none(),
                facts.topics.clone().unwrap_or_default(),
            ),
            check(
                "replicas",
                Problem::ReplicaLagging,
                facts.replicas.is_ok(),
                facts.replicas.clone().err().unwrap_or_default(),
            ),
            check(
                "state_bytes",
                Problem::StateTooLarge,
                facts.state_bytes_max == 0 || facts.state_bytes <= facts.state_bytes_max,
                format!(
                    "the states take {} bytes, node.state_bytes_max is {}",
                    facts.state_bytes, facts.state_bytes_max
                ),
            ),
        ],
    }
}

fn kafka(facts: &ProbeFacts) -> Check {
    let lasting = facts.kafka_fatal.as_ref().filter(|(age, _)| *age >= KAFKA_AGE_MAX);
    let problem = match (lasting, facts.kafka_age) {
        (Some((age, error)), _) => Some(format!("for {} s: {error}", age.as_secs())),
        (None, None) => Some("no broker has answered yet".to_owned()),
        (None, Some(age)) if age >= KAFKA_AGE_MAX => Some(format!("no broker has answered for {} s", age.as_secs())),
        (None, Some(_)) => None,
    };
    // If all nodes lose Kafka, those that had contact stay ready, so that the status API remains reachable.
    let stays = facts.kafka_age.is_some() && facts.kafka_lost_by_all;
    check("kafka_client", Problem::KafkaUnreachable, problem.is_none() || stays, problem.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::fixture;

    fn good() -> ProbeFacts {
        ProbeFacts {
            tick_age: Duration::ZERO,
            started: true,
            stopping: false,
            node_id: NodeId(3),
            removed: false,
            leader_seen: true,
            raft_failed: None,
            kafka_age: Some(Duration::from_millis(9_999)),
            kafka_fatal: None,
            kafka_lost_by_all: false,
            topics: None,
            replicas: Ok(()),
            state_bytes: 5,
            state_bytes_max: 0,
        }
    }

    fn failing(probe: Probe, facts: &ProbeFacts) -> Vec<&'static str> {
        checks(probe, facts).iter().filter(|check| !check.ok).map(|check| check.name).collect()
    }

    #[test]
    fn each_rule_of_readiness_fails_for_its_own_reason() {
        type Change = fn(&mut ProbeFacts);
        let cases: [(Change, &[&str]); 17] = [
            (|_| {}, &[]),
            (|f| f.node_id = NodeId(0), &["identity"]),
            (|f| f.leader_seen = false, &["leader_seen"]),
            (|f| f.raft_failed = Some("full".into()), &["raft"]),
            (|f| f.stopping = true, &["not_stopping"]),
            (|f| f.removed = true, &["not_removed"]),
            (|f| f.kafka_age = None, &["kafka_client"]),
            (|f| f.kafka_age = Some(KAFKA_AGE_MAX), &["kafka_client"]),
            (|f| (f.kafka_age, f.kafka_lost_by_all) = (Some(KAFKA_AGE_MAX), true), &[]),
            (|f| (f.kafka_age, f.kafka_lost_by_all) = (None, true), &["kafka_client"]),
            (|f| f.kafka_fatal = refused(9), &[]),
            (|f| f.kafka_fatal = refused(10), &["kafka_client"]),
            (|f| f.topics = Some("delete".into()), &["topics"]),
            (|f| f.replicas = Err("far".into()), &["replicas"]),
            (|f| f.state_bytes_max = 5, &[]),
            (|f| f.state_bytes_max = 4, &["state_bytes"]),
            (|f| f.started = false, &[]),
        ];
        for (change, expected) in cases {
            let mut facts = good();
            change(&mut facts);
            assert_eq!(failing(Probe::Ready, &facts), expected, "{facts:?}");
        }
    }

    fn refused(seconds: u64) -> Option<(Duration, String)> {
        Some((Duration::from_secs(seconds), "login refused".to_owned()))
    }

    #[test]
    fn a_live_process_is_never_restarted_for_what_a_restart_does_not_cure() {
        let sick = ProbeFacts {
            started: false,
            stopping: true,
            node_id: NodeId(0),
            removed: true,
            leader_seen: false,
            kafka_age: None,
            replicas: Err(String::new()),
            ..good()
        };
        assert_eq!(failing(Probe::Live, &sick), Vec::<&str>::new());
        assert_eq!(failing(Probe::Startup, &sick), ["started"]);
        let stuck = ProbeFacts { tick_age: Duration::from_millis(10_001), ..good() };
        assert_eq!(failing(Probe::Live, &stuck), ["runtime"]);
    }

    #[test]
    fn losing_the_leader_later_does_not_flip_readiness() {
        let health = Health::default();
        let limits =
            ReadyLimits { lag: Duration::ZERO, lag_records: 0, unready_after: Duration::ZERO, state_bytes_max: 0 };
        let (none, now) = (BTreeMap::new(), Instant::now());
        let led = View { leader: Some(NodeId(1)), node_id: NodeId(3), ..View::default() };
        let alone = View { leader: None, ..led.clone() };
        health.observe(&alone, &none, &limits, now);
        assert!(!health.facts(&alone, now).leader_seen);
        health.observe(&led, &none, &limits, now);
        health.observe(&alone, &none, &limits, now);
        assert!(health.facts(&alone, now).leader_seen);
    }

    #[test]
    fn a_node_stays_ready_when_all_have_lost_kafka_and_not_when_it_alone_has() {
        let (limits, start) = (fixture::rules().ready, Instant::now());
        let later = start + Duration::from_secs(3600);
        for (others_have_it, ready) in [(false, true), (true, false)] {
            let health = Health::default();
            health.record_kafka_response();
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
            let failed = failing(Probe::Ready, &ProbeFacts { leader_seen: true, ..health.facts(&view, later) });
            assert_eq!(failed.is_empty(), ready, "{failed:?}");
        }
    }

    #[test]
    fn an_answer_of_kafka_heals_a_fatal_error() {
        let health = Health::default();
        health.kafka_failed("login refused".to_owned());
        let facts = |h: &Health| h.facts(&View::default(), Instant::now());
        assert!(facts(&health).kafka_fatal.is_some());
        health.record_kafka_response();
        assert!(facts(&health).kafka_fatal.is_none() && facts(&health).kafka_age.is_some());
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
