//! Peers as a restore asks them: from a thread, through the control plane's connections.

use std::time::Duration;

use hotspare_cluster::Cluster;
use hotspare_replica::fetch::Peers;
use hotspare_types::{PartitionId, Piece, PieceAsk, Slot};
use tokio::runtime::Handle;

/// Longest wait for a piece; a peer may hold it back for its rate.
const PIECE_WITHIN: Duration = Duration::from_secs(10);

/// The peers of this node.
pub(super) struct ClusterPeers {
    cluster: Cluster,
    runtime: Handle,
}

impl ClusterPeers {
    /// To be called on the runtime.
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, runtime: Handle::current() }
    }
}

impl Peers for ClusterPeers {
    fn holders(&self, partition: PartitionId) -> Vec<String> {
        self.cluster.checkpoint_holders(partition).into_iter().map(|slot| slot.0).collect()
    }

    fn piece(&self, from: &str, ask: PieceAsk) -> Result<Option<Piece>, String> {
        self.runtime.block_on(self.cluster.checkpoint_piece(&Slot(from.to_owned()), ask, PIECE_WITHIN))
    }
}
