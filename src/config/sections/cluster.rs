//! Sections of the control plane: cluster, node, peers, failover, raft, planner.

use std::collections::BTreeMap;
use std::path::PathBuf;

use hotspare_types::units::{ByteSize, Timespan};
use serde::{Deserialize, Serialize};

use super::section;

section! {
    /// `[cluster]`: the cluster as a whole. Equal on all nodes.
    pub struct ClusterSection {
        /// Name of the cluster. Topics, transactional ids and the consumer group begin with it. Required: 1 to 40 of
        /// `a-z`, `0-9` and `-`.
        ///
        /// Never change it: another name is another cluster with an empty state.
        pub name: String = String::new(),
        /// Slots of the first voters. Required: at least `voters` of them. A new cluster forms only when all of them
        /// answer and are empty. Later nodes need not stand here.
        pub expected_slots: Vec<String> = Vec::new(),
        /// Number of nodes that vote: 1, 3 or 5. 1 is for trials, for nobody can replace the only node. 3 survive the
        /// death of one node, 5 the death of two. Further nodes hold replicas and do not vote.
        pub voters: u32 = 3,
        /// Failovers and switchovers that the history keeps. Metrics go on counting those that are dropped.
        pub history_events_max: u64 = 10_000,
        /// Addresses `host:port` at which a node looks for the others. If empty: the expected slots with port 7400.
        /// Set it where a slot's name is no host name.
        pub seeds: Vec<String> = Vec::new(),
        /// An empty disk takes over a slot when its old holder was silent for this time.
        pub slot_takeover_after: Timespan = Timespan::from_secs(10),
    }
}

section! {
    /// `[node]`: this node. It may differ from node to node.
    pub struct NodeSection {
        /// Stable name of this node. If empty: the host name.
        pub slot: String = String::new(),
        /// Folder of this node's identity, Raft log and checkpoints. One process uses it at a time.
        pub data_dir: PathBuf = PathBuf::from("/var/lib/hotspare"),
        /// Failure zone of this node, such as a rack. The standby of a partition lives in another zone than the
        /// active where that is possible. If empty: the zone that `zones` gives.
        pub zone: String = String::new(),
        /// Failure zones of all nodes by slot, so that all nodes can have the same file.
        pub zones: BTreeMap<String, String> = BTreeMap::new(),
        /// `false` makes this node a witness: it votes and confirms deaths, but holds no state.
        pub replicas: bool = true,
        /// `true`: this node is never promoted automatically. An operator still can.
        pub nofailover: bool = false,
        /// `true`: actives live on this node whenever it is warm. Set it for example on the nodes near the brokers.
        pub preferred: bool = false,
        /// Longest time that a node which gets SIGTERM takes to hand over its partitions.
        pub shutdown_timeout: Timespan = Timespan::from_secs(25),
        /// After the handover the node still answers HTTP for this time, but is not ready.
        pub shutdown_linger: Timespan = Timespan::from_secs(5),
        /// A node whose state is larger than this is not ready. `0` is no limit.
        ///
        /// Set it to about two thirds of the memory that the process may have.
        pub state_bytes_max: ByteSize = ByteSize::from_bytes(0),
    }
}

section! {
    /// `[peers]`: connections between the nodes.
    pub struct PeersSection {
        /// Address `IP:PORT` at which this node listens for the others. An address other than loopback needs `[tls]`
        /// or `plaintext = true`.
        pub listen: String = "127.0.0.1:7400".to_owned(),
        /// Address `host:port` at which the others reach this node. If empty: the slot with the port of `listen`.
        pub advertise: String = String::new(),
        /// `true` allows nodes to talk without TLS over a network. Set it only in a trusted network. With certificates in `[tls]`,
        /// nodes then speak TLS with all that can, and plaintext with the others.
        pub plaintext: bool = false,
        /// Longest wait for the answer of another node. Raise it where round trips between nodes take more than 50
        /// ms.
        pub rpc_timeout: Timespan = Timespan::from_ms(100),
        /// Largest message between nodes. At least 64 KiB.
        pub frame_bytes_max: ByteSize = ByteSize::from_mib(8),
        /// Bytes a second at which this node sends checkpoints to others. Lower it where that disturbs other traffic.
        pub snapshot_bytes_per_s_max: ByteSize = ByteSize::from_mib(50),
    }
}

/// How the old active's producer was once fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Fencing {
    /// By one request.
    Auto,
    /// The same.
    Direct,
    /// The same.
    Hedged,
}

section! {
    /// `[failover]`: detection of dead nodes and promotion of standbys. Equal on all nodes.
    pub struct FailoverSection {
        /// Time between two heartbeats to each other node.
        pub heartbeat_interval: Timespan = Timespan::from_ms(50),
        /// After a connection breaks, a node connects again to see whether the process is dead. If that takes longer
        /// than this, it proves nothing.
        pub probe_timeout: Timespan = Timespan::from_ms(20),
        /// Longest wait for another node's view of a node that looks dead.
        pub confirm_timeout: Timespan = Timespan::from_ms(50),
        /// A node that is silent for this time looks dead. At least 4 heartbeats. Nodes whose heartbeats come
        /// regularly are suspected sooner.
        ///
        /// Raise it if `hotspare history` shows false positives, for example on hosts that stand still for moments.
        /// Failovers of frozen or unreachable nodes then take longer by as much.
        pub suspect_after: Timespan = Timespan::from_ms(300),
        /// An active whose loop does not turn for this time is replaced. Waits for Kafka do not count.
        pub stuck_after: Timespan = Timespan::from_secs(1),
        /// An active that Kafka does not answer for this time is replaced if Kafka answers a standby.
        pub stalled_after: Timespan = Timespan::from_secs(1),
        /// `true`: hotspare does nothing by itself, no failover and no move. The history and the log say what it
        /// would have done. For the first days of a pilot.
        pub observe_only: bool = false,
        /// Accepted without effect. All values mean the same.
        pub fencing: Fencing = Fencing::Auto,
        /// Accepted without effect.
        pub fence_hedge_after: Timespan = Timespan::from_ms(25),
        /// Accepted without effect.
        pub fence_handles: u32 = 3,
        /// A promoted standby has this time for its first commit. Then the next candidate is promoted.
        pub promote_timeout: Timespan = Timespan::from_secs(10),
        /// Partitions for which a standby node keeps connections to Kafka open, so that a promotion need not open
        /// them. Each takes two or three connections.
        pub warm_handles_max: u32 = 64,
        /// How long a failover may take when a process is killed. `hotspare config check` compares the prediction
        /// with it.
        pub objective: Timespan = Timespan::from_ms(250),
        /// The same for a node that freezes or cannot be reached. At least `objective`.
        pub objective_silent: Timespan = Timespan::from_ms(600),
        /// The first two automatic failovers of a partition happen at once. This pause comes before the third, and doubles
        /// with each further one.
        pub antiflap_base: Timespan = Timespan::from_secs(1),
        /// Longest such pause. At least `antiflap_base`.
        pub antiflap_max: Timespan = Timespan::from_secs(60),
        /// Failovers that are older than this no longer count for the pause.
        pub antiflap_window: Timespan = Timespan::from_secs(600),
    }
}

section! {
    /// `[raft]`: the replicated log in which the nodes agree on actives. Equal on all nodes.
    pub struct RaftSection {
        /// Time between two messages of the leader to each node.
        pub heartbeat_interval: Timespan = Timespan::from_ms(30),
        /// Shortest silence of the leader after which the others elect a new one. At least 3 heartbeats and 10 times
        /// `fsync_warn`.
        pub election_timeout_min: Timespan = Timespan::from_ms(100),
        /// Longest silence of the leader after which the others elect a new one. At least `election_timeout_min`.
        pub election_timeout_max: Timespan = Timespan::from_ms(150),
        /// `true`: nodes vote at once when the leader's death is proved, without waiting for the silence.
        pub proof_election: bool = true,
        /// Shortest time between two such votes.
        pub proof_election_gap: Timespan = Timespan::from_secs(1),
        /// How often a leader that has lost its majority looks for it. At least twice `election_timeout_max`.
        pub quorum_loss_probe_interval: Timespan = Timespan::from_ms(300),
        /// Entries of the log between two snapshots.
        pub snapshot_entries: u64 = 10_000,
        /// A write to the disk that takes longer is logged.
        pub fsync_warn: Timespan = Timespan::from_ms(10),
    }
}

section! {
    /// `[planner]`: where replicas live. Equal on all nodes.
    pub struct PlannerSection {
        /// `true`: actives are moved so that all nodes have about the same work.
        pub rebalance: bool = true,
        /// Actives are moved only after the cluster was calm for this time.
        pub rebalance_after: Timespan = Timespan::from_secs(300),
        /// Partitions that are moved at the same time.
        pub moves_max: u32 = 2,
        /// When a node is silent for this time, its replicas are built on other nodes.
        pub replace_after: Timespan = Timespan::from_secs(600),
    }
}
