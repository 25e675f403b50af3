//! Handles the removal of this node: it stops all work, and rejoins only at an operator's request.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use hotspare_system::atomic_file;

use super::node::{Input, Node};
use crate::identity::{self, Identity};
use crate::state::State;
use crate::transport::{Hello, Refusal, RefusalReason};

/// Why a node could not rejoin the cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The node has not been removed.
    #[error("{0}")]
    Refused(String),
    /// The data folder could not be updated.
    #[error("{0}")]
    Failed(String),
}

/// Handles a peer's rejection of our handshake. If our node id is tombstoned, this node stops all work.
pub(super) fn refused_by_peer(node: &Arc<Node>, ours: &Hello, refusal: &Refusal) {
    if ours.store_uuid != node.identity().store_uuid {
        return; // a late refusal of the identity from before the rejoin
    }
    match refusal.reason {
        RefusalReason::Tombstoned => retire(node, &refusal.detail),
        // The peer may be the one in the wrong cluster, so an operator must decide.
        RefusalReason::ClusterId => node.set_foreign(&refusal.detail),
        _ => {}
    }
}

/// Permanently stops all work under the current node id. The removal survives a restart.
fn retire(node: &Arc<Node>, why: &str) {
    if !node.set_removed() {
        return;
    }
    tracing::error!(node_id = %node.me(), why, "node_removed");
    node.replicated.assignments.retire();
    let node = node.clone();
    let spawner = node.clone();
    spawner.spawn_task(async move {
        let guard = node.identity_change.lock().await;
        if !node.is_removed() {
            return; // the node has already rejoined
        }
        let identity = Identity { removed: true, ..node.identity() };
        if let Err(error) = node.save_identity(&guard, identity).await {
            tracing::error!(error, "removal_not_written");
        }
        if let Some(group) = node.take_group() {
            group.shutdown().await;
        }
    });
}

/// Moves the identity and the Raft log to a backup folder and rejoins under a new id. Returns the backup folder.
pub(super) async fn rejoin(node: &Arc<Node>) -> Result<PathBuf, JoinError> {
    let _guard = node.identity_change.lock().await;
    if !node.is_removed() && node.foreign().is_none() {
        let me = node.me();
        return Err(JoinError::Refused(match me.0 {
            0 => "this node has no id yet: it will join automatically".to_owned(),
            _ => {
                format!(
                    "node id {me} was not removed; first run hotspare remove {} --reason rejoin on another node",
                    node.options.slot
                )
            }
        }));
    }
    if let Some(group) = node.take_group() {
        group.shutdown().await;
    }
    node.replicated.assignments.retire();
    let (folder, name, slot) =
        (node.options.data_dir.clone(), node.options.cluster_name.clone(), node.options.slot.clone());
    let old = node.identity();
    let moved = hotspare_system::spawn_blocking(move || {
        let aside = set_aside(&folder, &old)?;
        let fresh = identity::load(&folder, &name, &slot).map_err(|e| e.to_string())?;
        Ok::<_, String>((aside, fresh))
    });
    let (aside, fresh) = moved.await.map_err(|e| JoinError::Failed(e.to_string()))?.map_err(JoinError::Failed)?;
    tracing::info!(aside = %aside.display(), "state_discarded");
    node.replicated.replace(State::default(), 0);
    node.set_identity(fresh);
    node.replicated.assignments.reset();
    node.clear_removed();
    let _ = node.inputs.send(Input::RaftReplaced).await;
    Ok(aside)
}

/// Moves the identity file first: a data folder without one counts as empty, whatever else it contains.
fn set_aside(folder: &Path, old: &Identity) -> Result<PathBuf, String> {
    let short: String = old.store_uuid.chars().take(8).collect();
    let aside = folder.join(format!("removed-{}-{short}", old.node_id));
    let failed = |what: &str, error: std::io::Error| format!("cannot {what} {}: {error}", aside.display());
    std::fs::create_dir_all(&aside).map_err(|e| failed("create", e))?;
    for name in ["identity", "raft"] {
        let from = folder.join(name);
        if from.exists() {
            std::fs::rename(&from, aside.join(name)).map_err(|e| failed("move the old state to", e))?;
        }
    }
    atomic_file::sync_folder(folder).map_err(|e| failed("sync", e))?;
    Ok(aside)
}
