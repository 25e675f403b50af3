//! The timeouts and limits of the control plane.

use std::time::Duration;

/// Timeouts and limits of the control plane.
#[derive(Clone, Debug, PartialEq)]
pub struct Tuning {
    /// `failover.heartbeat_interval`: time between heartbeats to each peer.
    pub heartbeat_interval: Duration,
    /// `failover.probe_timeout`: how long to keep reconnecting rapidly after a peer's connection is reset.
    pub probe_timeout: Duration,
    /// `failover.confirm_timeout`: how long to wait for another node to confirm a suspicion, before asking again.
    pub confirm_timeout: Duration,
    /// `failover.suspect_after`: the silence before a peer is suspected.
    pub suspect_after: Duration,
    /// Whether regular heartbeats shorten `suspect_after` and false positives lengthen it, because the user has not set it.
    pub is_suspect_after_adaptive: bool,
    /// If the failure detector's own tick is delayed by more than this, the delay does not count as the peers' silence.
    pub own_stall_max: Duration,
    /// `failover.promote_timeout`: how long a promotion may take before the next candidate is tried.
    pub promote_timeout: Duration,
    /// Delay before a failed promotion is retried on the same node.
    pub promote_retry_after: Duration,
    /// `failover.antiflap_base`: the initial backoff between automatic failovers of a partition.
    pub antiflap_base: Duration,
    /// `failover.antiflap_max`: the maximum backoff between automatic failovers.
    pub antiflap_max: Duration,
    /// `failover.stuck_after`: how long an active's loop may make no progress, excluding Kafka calls.
    pub stuck_after: Duration,
    /// `failover.stalled_after`: how long the active's node may be cut off from Kafka while a standby is not.
    pub stalled_after: Duration,
    /// `failover.antiflap_window`: how long a failover counts towards the backoff between automatic failovers.
    pub antiflap_window: Duration,
    /// `failover.observe_only`: record automatic decisions without carrying them out.
    pub observe_only: bool,
    /// `raft.heartbeat_interval`: time between the Raft leader's heartbeats.
    pub raft_heartbeat_interval: Duration,
    /// `raft.election_timeout_min`: the lower bound of the randomised election timeout.
    pub raft_election_timeout_min: Duration,
    /// `raft.election_timeout_max`: the upper bound of the randomised election timeout.
    pub raft_election_timeout_max: Duration,
    /// `raft.proof_election`: start an election immediately when the leader's death is proven and confirmed.
    pub proof_election: bool,
    /// `raft.proof_election_gap`: the minimum time between two elections that `proof_election` starts.
    pub proof_election_gap: Duration,
    /// `raft.quorum_loss_probe_interval`: how often a leader that has lost its quorum probes for it. At least twice the maximum
    /// election timeout.
    pub quorum_loss_probe_interval: Duration,
    /// `raft.snapshot_entries`: log entries between snapshots.
    pub snapshot_entries: u64,
    /// `raft.fsync_warn`: a longer fsync of the Raft log is logged.
    pub fsync_warn: Duration,
    /// `peers.rpc_timeout`: the timeout of requests between peers.
    pub rpc_timeout: Duration,
    /// `peers.frame_bytes_max`: longest message between peers.
    pub frame_bytes_max: usize,
    /// `planner.rebalance`: whether actives are moved to balance the load.
    pub rebalance: bool,
    /// `planner.rebalance_after`: the quiet period before an active is moved or a surplus standby is dropped.
    pub rebalance_after: Duration,
    /// `planner.moves_max`: the maximum number of concurrent switchovers.
    pub moves_max: usize,
    /// `planner.replace_after`: how long a node that is down keeps its standbys. After a shutdown, they get no substitutes until then.
    pub replace_after: Duration,
    /// How long a new leader waits for missing nodes before it places the partitions of a new cluster.
    pub placement_wait: Duration,
    /// `cluster.voters`: the desired number of Raft voters.
    pub voters: usize,
    /// `cluster.history_events_max`: the number of history events to retain.
    pub history_events_max: usize,
    /// `cluster.slot_takeover_after`: how long a node must be silent before an empty disk may take over its slot.
    pub slot_takeover_after: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self {
            heartbeat_interval: ms(50),
            probe_timeout: ms(20),
            confirm_timeout: ms(50),
            suspect_after: ms(300),
            is_suspect_after_adaptive: true,
            own_stall_max: ms(100),
            promote_timeout: ms(10_000),
            promote_retry_after: ms(1_000),
            stuck_after: ms(1_000),
            stalled_after: ms(1_000),
            antiflap_base: ms(1_000),
            antiflap_max: ms(60_000),
            antiflap_window: ms(600_000),
            observe_only: false,
            raft_heartbeat_interval: ms(30),
            raft_election_timeout_min: ms(100),
            raft_election_timeout_max: ms(150),
            proof_election: true,
            proof_election_gap: ms(1_000),
            quorum_loss_probe_interval: ms(300),
            snapshot_entries: 10_000,
            fsync_warn: ms(10),
            rpc_timeout: ms(2_000),
            frame_bytes_max: 8 * 1024 * 1024,
            rebalance: true,
            rebalance_after: ms(30_000),
            moves_max: 2,
            replace_after: ms(600_000),
            placement_wait: ms(3_000),
            voters: 3,
            history_events_max: 10_000,
            slot_takeover_after: ms(10_000),
        }
    }
}
