//! Restarts Raft after a storage error, as soon as the disk accepts writes again.

use std::sync::Arc;
use std::time::Duration;

use super::bootstrap;
use super::node::{Input, Node};
use crate::raft;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Runs until the agent stops.
pub(super) async fn supervise(node: Arc<Node>) {
    let mut last_error = None;
    loop {
        tokio::time::sleep(RETRY_AFTER).await;
        let error = restart_if_stopped(&node).await.err();
        if error.is_some() && error != last_error {
            tracing::warn!(error, "raft_not_resumed");
        }
        last_error = error;
    }
}

/// Restarts Raft if an error has stopped it. The stopped instance stays registered until the new one runs, or peers would take
/// this node for one with an empty disk.
async fn restart_if_stopped(node: &Arc<Node>) -> Result<(), String> {
    // Removing this node and rejoining also replace the Raft instance, and take the same lock.
    let _identity = node.identity_change.lock().await;
    let Some(stopped) = node.group().filter(|group| group.status().failed.is_some()) else { return Ok(()) };
    stopped.shutdown().await;
    if stopped.uses_storage() {
        return Err("a task of the stopped Raft instance still uses its files".to_owned());
    }
    let data_dir = node.options.data_dir.clone();
    let rewritten = hotspare_system::spawn_blocking(move || raft::rewrite_log(&data_dir)).await;
    rewritten.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    bootstrap::start_group(node, &node.identity()).await?;
    let _ = node.inputs.send(Input::RaftReplaced).await;
    tracing::info!("raft_resumed");
    Ok(())
}
