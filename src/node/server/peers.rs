//! Lets restores fetch checkpoints from peers over the control plane's connections.

use std::time::Duration;

use hotspare_cluster_agent::Cluster;
use hotspare_replica::fetch::Peers;
use hotspare_types::{CheckpointChunk, ChunkRequest, PartitionId, Slot};
use tokio::runtime::Handle;

/// The timeout for fetching a checkpoint chunk. It is generous because a peer may delay a chunk to stay within its rate limit.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct ClusterPeers {
    cluster: Cluster,
    runtime: Handle,
}

impl ClusterPeers {
    /// Must be called inside the tokio runtime.
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, runtime: Handle::current() }
    }
}

impl Peers for ClusterPeers {
    fn holders(&self, partition: PartitionId) -> Vec<String> {
        self.cluster.checkpoint_holders(partition).into_iter().map(|slot| slot.0).collect()
    }

    fn chunk(&self, from: &str, ask: ChunkRequest) -> Result<Option<CheckpointChunk>, String> {
        self.runtime.block_on(self.cluster.fetch_checkpoint_chunk(&Slot(from.to_owned()), ask, CHUNK_TIMEOUT))
    }
}
