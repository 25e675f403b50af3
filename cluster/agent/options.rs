//! How a node takes part in a cluster.

use std::path::PathBuf;
use std::sync::Arc;

use hotspare_cluster_core::tuning::Tuning;
use hotspare_types::Slot;
use hotspare_types::metrics::Meters;

use crate::tls::PeerTls;

#[derive(Clone, Debug)]
pub struct Options {
    /// Name of the cluster; peers with another name are refused.
    pub cluster_name: String,
    /// Stable name of this node.
    pub slot: Slot,
    /// Failure zone of this node; empty where zones do not matter.
    pub zone: String,
    /// The first voters. A new cluster is formed only when all of them are reachable and empty.
    pub expected_slots: Vec<Slot>,
    /// Addresses (`host:port`) at which the cluster is found: one for each expected slot, in any order.
    pub seeds: Vec<String>,
    /// Address (`host:port`) at which this node listens for peers.
    pub listen: String,
    /// Address (`host:port`) at which peers reach this node.
    pub advertise: String,
    /// Folder of identity, lock and Raft log; used by one process at a time.
    pub data_dir: PathBuf,
    /// The desired number of standbys for each partition.
    pub standbys: u32,
    pub tuning: Tuning,
    /// Whether this node hosts replicas. Otherwise it only votes and confirms failures.
    pub replicas_here: bool,
    /// Whether this node is never promoted automatically.
    pub nofailover: bool,
    /// Whether the planner prefers this node for actives.
    pub preferred: bool,
    /// Mutual TLS for peer connections, or `None` for plaintext.
    pub tls: Option<Arc<PeerTls>>,
    /// Version of the program; peers with another major version are refused.
    pub version: String,
    /// The highest supported format level. Only tests use a value other than [`FORMAT_LEVEL`](hotspare_types::FORMAT_LEVEL).
    pub format_level: u32,
    pub meters: Meters,
}
