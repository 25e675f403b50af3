//! Sections of the control plane: cluster, node, peers, failover, raft, planner.

use std::collections::BTreeMap;
use std::path::PathBuf;

use hotspare_types::units::{ByteSize, Timespan};
use serde::{Deserialize, Serialize};

use super::section;

section! {
    /// `[cluster]`: the cluster as a whole. Must be the same on all nodes.
    pub struct ClusterSection {
        /// The cluster name, which prefixes topics, transactional ids and the consumer group. Required: 1 to 40
        /// characters from `a-z`, `0-9` and `-`.
        ///
        /// Never change it: a new name starts a new cluster with an empty state.
        pub name: String = String::new(),
        /// The slots of the initial voters. Required: at least `voters` names, and at most 7. A new cluster forms only when all these
        /// nodes are reachable and have empty disks. Nodes that join later need not be listed.
        pub expected_slots: Vec<String> = Vec::new(),
        /// The number of voting nodes: 1, 3 or 5. 1 has no failover and is for trials. 3 tolerate one failed node, and
        /// 5 tolerate two. Additional nodes hold replicas but do not vote.
        pub voters: u32 = 3,
        /// How many failovers and switchovers the history keeps. Metrics still count the dropped ones.
        pub history_events_max: u64 = 10_000,
        /// The `host:port` addresses at which a node discovers its peers. Default: the expected slots with port 7400.
        /// Set this if the slots are not host names.
        pub seeds: Vec<String> = Vec::new(),
        /// How long the holder of a slot must be silent before a node with an empty disk can take over the slot.
        pub slot_takeover_after: Timespan = Timespan::from_secs(10),
    }
}

section! {
    /// `[node]`: settings of this node. They may differ between nodes.
    pub struct NodeSection {
        /// The stable name of this node. Default: the host name.
        pub slot: String = String::new(),
        /// The directory for this node's identity, Raft log and checkpoints. Only one process can use it at a time.
        pub data_dir: PathBuf = PathBuf::from("/var/lib/hotspare"),
        /// The failure zone of this node, such as a rack. Voters and the copies of a partition are spread over the
        /// zones. Default: this node's entry in `zones`.
        pub zone: String = String::new(),
        /// Failure zones of all nodes by slot, so that all nodes can have the same file.
        pub zones: BTreeMap<String, String> = BTreeMap::new(),
        /// The machine that this node runs on. Nodes with the same machine count as one failure, and hold no replicas
        /// of the same partition if that can be avoided. Default: the environment variable `HOTSPARE_MACHINE`.
        pub machine: String = String::new(),
        /// `false` makes this node a witness: it votes and confirms failures, but holds no state.
        pub replicas: bool = true,
        /// `true` prevents automatic promotion of this node. An operator can still promote it.
        pub nofailover: bool = false,
        /// `true` moves actives to this node whenever it has caught up. Use this for nodes near the brokers, for
        /// example.
        pub preferred: bool = false,
        /// How long a node may take to hand over its partitions after SIGTERM.
        pub shutdown_timeout: Timespan = Timespan::from_secs(25),
        /// How long the node keeps serving HTTP after the handover. It reports "not ready" during this time.
        pub shutdown_linger: Timespan = Timespan::from_secs(5),
        /// The node reports "not ready" if its state exceeds this size, and gets no standby that would take it beyond
        /// 90 % of it. `0` means no limit.
        ///
        /// Set it to about two thirds of the memory limit of the process.
        pub state_bytes_max: ByteSize = ByteSize::from_bytes(0),
    }
}

section! {
    /// `[peers]`: connections between the nodes.
    pub struct PeersSection {
        /// The `IP:PORT` on which this node listens for peers. An address other than loopback needs `[tls]` or
        /// `plaintext = true`.
        pub listen: String = "127.0.0.1:7400".to_owned(),
        /// The `host:port` at which peers reach this node. Default: the slot with the port of `listen`.
        pub advertise: String = String::new(),
        /// `true` allows peer connections without TLS. Use this only in a trusted network. A node with certificates in
        /// `[tls]` still uses TLS with every peer that supports it.
        pub plaintext: bool = false,
        /// Timeout for a request to a peer. Raft requests wait for at least 2 s. For distant nodes, see `raft.heartbeat_interval`.
        pub rpc_timeout: Timespan = Timespan::from_secs(2),
        /// Maximum size of a message between nodes. At least 64 KiB.
        pub frame_bytes_max: ByteSize = ByteSize::from_mib(8),
        /// Rate limit for sending checkpoints to peers, in bytes per second. Lower it if transfers disturb other
        /// traffic.
        pub snapshot_bytes_per_s_max: ByteSize = ByteSize::from_mib(50),
    }
}

/// Obsolete fencing modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Fencing {
    /// Fence with one request.
    Auto,
    /// Same as `auto`.
    Direct,
    /// Same as `auto`.
    Hedged,
}

section! {
    /// `[failover]`: failure detection and promotion of standbys. Must be the same on all nodes.
    pub struct FailoverSection {
        /// The interval between heartbeats to each peer.
        pub heartbeat_interval: Timespan = Timespan::from_ms(50),
        /// Timeout for the reconnect that checks whether a peer's process has died after a connection broke. A timeout
        /// does not count as proof of a failure.
        pub probe_timeout: Timespan = Timespan::from_ms(20),
        /// How long to wait for another node to confirm a suspected failure, before asking again.
        pub confirm_timeout: Timespan = Timespan::from_ms(50),
        /// A node is suspected after this much silence. At least 4 heartbeat intervals. If this is not set, regular
        /// heartbeats shorten a node's timeout, and a false positive lengthens it for a while.
        ///
        /// Raise it if `hotspare history` shows false positives, for example on hosts that pause briefly. Failovers of
        /// frozen or unreachable nodes then take that much longer.
        pub suspect_after: Timespan = Timespan::from_ms(300),
        /// An active is replaced if its processing loop is blocked for this long. Time spent waiting for Kafka or for a
        /// worker thread does not count.
        pub stuck_after: Timespan = Timespan::from_secs(1),
        /// An active is replaced if it gets no response from Kafka for this long while a standby does, or if it waits three times
        /// as long for a broker that a standby reaches. A probe of a broker times out after twice this time.
        pub stalled_after: Timespan = Timespan::from_secs(1),
        /// `true` disables automatic failovers and moves. The history and the log show what hotspare would have done.
        /// Useful at the start of a pilot.
        pub observe_only: bool = false,
        /// Accepted without effect. All values mean the same.
        pub fencing: Fencing = Fencing::Auto,
        /// Accepted without effect.
        pub fence_hedge_after: Timespan = Timespan::from_ms(25),
        /// Accepted without effect.
        pub fence_handles: u32 = 3,
        /// How long a promoted standby may take for its first commit before the next candidate is promoted.
        pub promote_timeout: Timespan = Timespan::from_secs(10),
        /// The maximum number of connections that a node keeps ready for each broker and kind of request. A node needs 2 to 8, by
        /// the number of partitions. With 0, it opens connections only on first use, which slows its first promotion.
        pub warm_handles_max: u32 = 64,
        /// The target failover time after a process is killed. `hotspare config check` compares its prediction with
        /// this target.
        pub objective: Timespan = Timespan::from_ms(250),
        /// The target failover time for a frozen or unreachable node. At least `objective`.
        pub objective_silent: Timespan = Timespan::from_ms(600),
        /// The backoff before the third automatic failover of a partition. It doubles with each further failover. The
        /// first two are immediate.
        pub antiflap_base: Timespan = Timespan::from_secs(1),
        /// The maximum backoff between failovers, and the first probation of a node that has stalled. At least `antiflap_base`.
        pub antiflap_max: Timespan = Timespan::from_secs(60),
        /// Failovers older than this do not count towards the backoff.
        pub antiflap_window: Timespan = Timespan::from_secs(600),
    }
}

section! {
    /// `[raft]`: the replicated log in which the nodes agree on actives. Must be the same on all nodes.
    pub struct RaftSection {
        /// The interval between heartbeats of the Raft leader. The status names a longer round trip between nodes as slow. For a
        /// quorum, a round trip plus this interval must stay below `election_timeout_max`.
        pub heartbeat_interval: Timespan = Timespan::from_ms(30),
        /// The lower bound of the election timeout. At least 3 heartbeat intervals and 10 times `fsync_warn`.
        pub election_timeout_min: Timespan = Timespan::from_ms(100),
        /// The upper bound of the election timeout. At least `election_timeout_min`.
        pub election_timeout_max: Timespan = Timespan::from_ms(150),
        /// `true` starts an election as soon as the leader is proven dead, without waiting for the election timeout.
        pub proof_election: bool = true,
        /// The minimum interval between two elections that `proof_election` starts.
        pub proof_election_gap: Timespan = Timespan::from_secs(1),
        /// How often a leader that has lost its quorum probes for it. At least twice `election_timeout_max`.
        pub quorum_loss_probe_interval: Timespan = Timespan::from_ms(300),
        /// The number of log entries between Raft snapshots.
        pub snapshot_entries: u64 = 10_000,
        /// An fsync that takes longer than this is logged.
        pub fsync_warn: Timespan = Timespan::from_ms(10),
    }
}

section! {
    /// `[planner]`: replica placement. Must be the same on all nodes.
    pub struct PlannerSection {
        /// Whether actives and standbys are moved to balance the load between nodes.
        pub rebalance: bool = true,
        /// How long the cluster must be stable before replicas are rebalanced.
        pub rebalance_after: Timespan = Timespan::from_secs(30),
        /// The maximum number of partitions that move at the same time.
        pub moves_max: u32 = 2,
        /// How long a node may stay away after a graceful shutdown before its standbys are rebuilt on other nodes. The
        /// standbys of a failed node are rebuilt at once, but stay assigned to it too for this long.
        pub replace_after: Timespan = Timespan::from_secs(600),
    }
}
