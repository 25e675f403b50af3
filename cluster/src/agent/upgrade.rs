//! Copies the cluster's format level to the identity file, so that an older program stops before it reads newer
//! formats.

use std::sync::Arc;

use super::node::Node;
use crate::identity::Identity;

/// Writes the replicated format level to the identity file if the level has risen.
pub(super) async fn persist_format_level(node: Arc<Node>) {
    let guard = node.identity_change.lock().await;
    let (level, before) = (node.replicated.read().format_level, node.identity());
    if level <= before.format_level || node.is_removed() {
        return;
    }
    let identity = Identity { format_level: level, ..before };
    match node.save_identity(&guard, identity).await {
        Ok(()) => tracing::info!(format_level = level, "format_level_raised"),
        // The next change of the replicated state retries the write.
        Err(error) => tracing::warn!(error, "format_level_not_written"),
    }
}
