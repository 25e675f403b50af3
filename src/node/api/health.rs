//! The checks of the liveness, start-up and readiness probes, as a pure function.

use std::time::Duration;

use hotspare_types::{NodeId, Problem};

use crate::document::Check;

/// The async runtime counts as stuck if its periodic liveness task has not run for this long.
const TICK_AGE_MAX: Duration = Duration::from_secs(10);
/// Kafka counts as unreachable after this long without a response.
pub(crate) const KAFKA_AGE_MAX: Duration = Duration::from_secs(10);

/// The node state that the health probes evaluate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeInput {
    /// Time since the periodic liveness task last ran on the async runtime.
    pub tick_age: Duration,
    /// Whether start-up is complete: the node's identity is verified, the Raft log is open and the servers are listening.
    pub started: bool,
    pub stopping: bool,
    /// This node's id; 0 until it has joined.
    pub node_id: NodeId,
    /// Whether this node was removed from the cluster.
    pub removed: bool,
    /// Whether a Raft leader has registered this process and counted its replicas.
    pub leader_seen: bool,
    /// Why the other nodes cannot rely on this one, if it lacks contact with one of them.
    pub peers: Option<String>,
    /// The same, if its path to Kafka is worse than theirs.
    pub kafka_path: Option<String>,
    /// Why Raft has stopped on this node, if it has.
    pub raft_failed: Option<String>,
    /// Time since a broker last responded; `None` if none ever has.
    pub kafka_age: Option<Duration>,
    /// Whether no live node can reach Kafka. Taking this node out of service would then not help.
    pub kafka_lost_by_all: bool,
    /// What is wrong with the Kafka topics, if anything.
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
    /// The liveness probe: a failure means that the process should be restarted.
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
pub fn checks(probe: Probe, input: &ProbeInput) -> Vec<Check> {
    match probe {
        Probe::Live => {
            let age = input.tick_age.as_secs_f64();
            vec![check(
                "runtime",
                Problem::RuntimeStuck,
                input.tick_age <= TICK_AGE_MAX,
                format!("the async runtime last ticked {age:.1} s ago"),
            )]
        }
        Probe::Startup => vec![check(
            "started",
            Problem::Starting,
            input.started,
            "identity, Raft log or servers are not ready yet; the log names the step",
        )],
        Probe::Ready => vec![
            check(
                "identity",
                Problem::Starting,
                input.node_id != NodeId(0),
                "this node has not joined the cluster yet",
            ),
            check(
                "leader_seen",
                Problem::NoLeader,
                input.leader_seen,
                "no Raft leader has registered this process and counted its replicas yet",
            ),
            check(
                "raft",
                Problem::RaftStopped,
                input.raft_failed.is_none(),
                format!(
                    "Raft has stopped on this node: {}; free space or check the disk",
                    input.raft_failed.clone().unwrap_or_default()
                ),
            ),
            check("not_stopping", Problem::Stopping, !input.stopping, "this node is shutting down"),
            check(
                "not_removed",
                Problem::NodeRemoved,
                !input.removed,
                format!("id {} was removed from the cluster; to rejoin, run hotspare join --yes", input.node_id),
            ),
            kafka(input),
            check(
                "topics",
                Problem::TopicSettingWrong,
                input.topics.is_none(),
                input.topics.clone().unwrap_or_default(),
            ),
            check(
                "replicas",
                Problem::ReplicaLagging,
                input.replicas.is_ok(),
                input.replicas.clone().err().unwrap_or_default(),
            ),
            check(
                "state_bytes",
                Problem::StateTooLarge,
                input.state_bytes_max == 0 || input.state_bytes <= input.state_bytes_max,
                format!(
                    "the states take {} bytes, node.state_bytes_max is {}",
                    input.state_bytes, input.state_bytes_max
                ),
            ),
            check("peers", Problem::PeerUnreachable, input.peers.is_none(), input.peers.clone().unwrap_or_default()),
            check(
                "kafka_path",
                Problem::KafkaPathBroken,
                input.kafka_path.is_none(),
                input.kafka_path.clone().unwrap_or_default(),
            ),
        ],
    }
}

fn kafka(input: &ProbeInput) -> Check {
    let problem = match input.kafka_age {
        None => Some("no broker has responded yet".to_owned()),
        Some(age) if age >= KAFKA_AGE_MAX => Some(format!("no broker has responded for {} s", age.as_secs())),
        Some(_) => None,
    };
    // If all nodes lose Kafka, those that had contact stay ready, so that the status API remains reachable.
    let stays = input.kafka_age.is_some() && input.kafka_lost_by_all;
    check("kafka_client", Problem::KafkaUnreachable, problem.is_none() || stays, problem.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn good() -> ProbeInput {
        ProbeInput {
            tick_age: Duration::ZERO,
            started: true,
            stopping: false,
            node_id: NodeId(3),
            removed: false,
            leader_seen: true,
            peers: None,
            kafka_path: None,
            raft_failed: None,
            kafka_age: Some(Duration::from_millis(9_999)),
            kafka_lost_by_all: false,
            topics: None,
            replicas: Ok(()),
            state_bytes: 5,
            state_bytes_max: 0,
        }
    }

    fn failing(probe: Probe, input: &ProbeInput) -> Vec<&'static str> {
        checks(probe, input).iter().filter(|check| !check.ok).map(|check| check.name).collect()
    }

    #[test]
    fn each_rule_of_readiness_fails_for_its_own_reason() {
        type Change = fn(&mut ProbeInput);
        let cases: [(Change, &[&str]); 17] = [
            (|_| {}, &[]),
            (|f| f.node_id = NodeId(0), &["identity"]),
            (|f| f.leader_seen = false, &["leader_seen"]),
            (|f| f.raft_failed = Some("full".into()), &["raft"]),
            (|f| f.peers = Some("deaf".into()), &["peers"]),
            (|f| f.kafka_path = Some("MTU".into()), &["kafka_path"]),
            (|f| f.stopping = true, &["not_stopping"]),
            (|f| f.removed = true, &["not_removed"]),
            (|f| f.kafka_age = None, &["kafka_client"]),
            (|f| f.kafka_age = Some(KAFKA_AGE_MAX), &["kafka_client"]),
            (|f| (f.kafka_age, f.kafka_lost_by_all) = (Some(KAFKA_AGE_MAX), true), &[]),
            (|f| (f.kafka_age, f.kafka_lost_by_all) = (None, true), &["kafka_client"]),
            (|f| f.topics = Some("delete".into()), &["topics"]),
            (|f| f.replicas = Err("far".into()), &["replicas"]),
            (|f| f.state_bytes_max = 5, &[]),
            (|f| f.state_bytes_max = 4, &["state_bytes"]),
            (|f| f.started = false, &[]),
        ];
        for (change, expected) in cases {
            let mut input = good();
            change(&mut input);
            assert_eq!(failing(Probe::Ready, &input), expected, "{input:?}");
        }
    }

    #[test]
    fn a_live_process_is_never_restarted_for_what_a_restart_does_not_cure() {
        let sick = ProbeInput {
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
        let stuck = ProbeInput { tick_age: Duration::from_millis(10_001), ..good() };
        assert_eq!(failing(Probe::Live, &stuck), ["runtime"]);
    }
}
