//! Queries that one node forwards to another. The control plane carries them, and does not look inside.

use hotspare_cluster_core::operation::TokenHash;
use hotspare_types::PartitionId;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// A client's query, for the receiver's own replicas. It is never forwarded again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerQuery {
    /// The path and the parameters of the client's request.
    pub target: String,
    pub partitions: Vec<PartitionId>,
    /// The hash of the client's token. The receiver checks its role again.
    pub token: Option<TokenHash>,
}

/// The response as JSON, or the reason why there is none.
pub type PeerQueryResult = Result<String, String>;

/// A peer's query that waits for its response.
#[derive(Debug)]
pub struct IncomingQuery {
    pub query: PeerQuery,
    pub respond: oneshot::Sender<PeerQueryResult>,
}
