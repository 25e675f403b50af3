//! The cluster's format level beside the identity, so that a program that knows less finds it before it reads anything else.

use std::sync::Arc;

use super::node::Node;
use crate::identity::Identity;

/// Writes the level that the replicated state has beside the identity, if it is higher than what stands there.
pub(super) async fn keep_level(node: Arc<Node>) {
    let alone = node.identity_change.lock().await;
    let (level, before) = (node.replicated.read().format_level, node.identity());
    if level <= before.format_level || node.is_removed() {
        return;
    }
    let identity = Identity { format_level: level, ..before };
    match node.save_identity(&alone, identity).await {
        Ok(()) => tracing::info!(format_level = level, "format_level_raised"),
        // The next change of the state tries again.
        Err(error) => tracing::warn!(error, "format_level_not_written"),
    }
}
