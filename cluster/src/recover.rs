//! `unsafe-recover`: after the loss of a majority of disks one survivor goes on alone, under a new cluster id.
//!
//! Unsafe, for what the lost majority had committed and this disk has not is forgotten: acts of operators, histories,
//! ids. Not the data: epochs go on above those in the changelogs, and the broker itself refuses whoever is deposed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use hotspare_types::{Epoch, NodeId, PartitionId, Slot, WallTime};

use crate::history::NodeRef;
use crate::identity::{self, Identity, IdentityError, Lock};
use crate::raft::Member;
use crate::raft::offline::{self, Offline};
use crate::state::Recovery;
use crate::tls::PeerTls;
use crate::transport::{self, Found};

/// A lost node is dialled for so long.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Why nothing was recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The data folder.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// It must not be done.
    #[error("{0}")]
    Refused(String),
    /// A file.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: String,
        /// What the system said.
        source: std::io::Error,
    },
}

/// A node that does not run, and what it knows; its data folder is locked as long as this value lives.
#[derive(Debug)]
pub struct Survivor {
    folder: PathBuf,
    identity: Identity,
    offline: Offline,
    _lock: Lock,
}

/// What was done.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The cluster id before.
    pub cluster_id_before: String,
    /// The cluster id now.
    pub cluster_id: String,
    /// Nodes whose ids are never used again.
    pub gone: Vec<NodeRef>,
    /// Where the Raft files before are.
    pub aside: PathBuf,
}

impl Survivor {
    /// Opens a data folder.
    ///
    /// # Errors
    /// The folder is in use, foreign or damaged, or this node never belonged to a cluster.
    pub fn open(folder: PathBuf, cluster_name: &str, slot: &Slot, events_max: usize) -> Result<Self, RecoverError> {
        let refused = |why: String| Err(RecoverError::Refused(why));
        if !folder.join("identity").exists() {
            return refused(format!("{} holds no node: there is no identity in it", folder.display()));
        }
        let lock = identity::lock(&folder)?;
        let identity = identity::load(&folder, cluster_name, slot)?;
        if identity.node_id == NodeId(0) || identity.removed {
            return refused(format!("{slot} in {} belongs to no cluster", folder.display()));
        }
        let (raft, fresh) = (folder.join("raft"), folder.join("raft.new"));
        let io = |what: String| move |source| RecoverError::Io { what, source };
        if !raft.exists() && fresh.exists() {
            // A recovery before was cut off between its last steps.
            std::fs::rename(&fresh, &raft)
                .map_err(io(format!("cannot finish the recovery in {}", folder.display())))?;
        }
        let offline = offline::read(&raft, events_max).map_err(io(format!("cannot read {}", raft.display())))?;
        Ok(Self { folder, identity, offline, _lock: lock })
    }

    /// Who survives.
    #[must_use]
    pub fn node(&self) -> NodeRef {
        NodeRef { slot: self.identity.slot.clone(), node_id: self.identity.node_id }
    }

    /// The partitions it knows of.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.offline.state.partitions.keys().copied().collect()
    }

    /// All nodes it knows of.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeRef> {
        let nodes = self.offline.state.nodes.iter();
        nodes.map(|(id, node)| NodeRef { slot: node.slot.clone(), node_id: *id }).collect()
    }

    /// What is to be typed: the names of what is lost.
    #[must_use]
    pub fn confirmation(lost: &[NodeRef]) -> String {
        lost.iter().map(|node| format!("{}={}", node.slot, node.node_id)).collect::<Vec<_>>().join(",")
    }

    /// Whether these nodes are what this node knows, and a majority without which nothing goes on.
    ///
    /// # Errors
    /// They are not, with the names and the numbers.
    pub fn check(&self, lost: &[NodeRef]) -> Result<(), RecoverError> {
        let refused = |why: String| Err(RecoverError::Refused(why));
        let known = self.nodes();
        for node in lost {
            if node.node_id == self.identity.node_id {
                return refused(format!("{} is this node itself: it is not lost", node.slot));
            }
            if !known.contains(node) {
                let known = Self::confirmation(&known);
                return refused(format!(
                    "{}={} is no node of this cluster; there are {known}",
                    node.slot, node.node_id
                ));
            }
        }
        let gone: BTreeSet<NodeId> = lost.iter().map(|node| node.node_id).collect();
        let (voters, left) = (self.offline.voters.len(), self.offline.voters.difference(&gone).count());
        let quorum = voters / 2 + 1;
        if left >= quorum {
            return refused(format!(
                "{left} of {voters} voters are not lost, and {quorum} are a quorum: start them, nothing is to be recovered"
            ));
        }
        Ok(())
    }

    /// The nodes among these that answer, and are not lost.
    pub async fn answering(&self, lost: &[NodeRef], tls: Option<&PeerTls>) -> Vec<String> {
        let mut found = Vec::new();
        for node in lost {
            let Some(known) = self.offline.state.nodes.get(&node.node_id) else { continue };
            match transport::who_is(&known.address, &self.identity, tls, ANSWER_WITHIN).await {
                Found::Nobody => {}
                // Another disk in its slot, which waits to join: the one that is lost does not answer.
                Found::Node(id, store) if id == NodeId(0) && store != known.store_uuid => {}
                Found::Node(id, _) => {
                    found.push(format!("{} answers at {} with node id {id}", node.slot, known.address))
                }
                Found::Refuses(why) => found.push(format!("{} answers at {}: {why}", node.slot, known.address)),
            }
        }
        found
    }

    /// Makes this node the only voter, under a new cluster id. `highest` is the highest epoch in the changelog of each
    /// partition.
    ///
    /// # Errors
    /// See [`Survivor::check`]; or the disk refuses, and then the same can be done again.
    pub fn recover(
        self,
        lost: Vec<NodeRef>,
        highest: BTreeMap<PartitionId, Epoch>,
        by: String,
        reason: String,
        at: WallTime,
    ) -> Result<Recovered, RecoverError> {
        self.check(&lost)?;
        let me = self.identity.node_id;
        let gone = self.nodes().into_iter().filter(|node| node.node_id != me).collect();
        let cluster_id = uuid::Uuid::new_v4().to_string();
        let address = self.offline.state.nodes.get(&me).map(|node| node.address.clone()).unwrap_or_default();
        let member = Member { slot: self.identity.slot.0.clone(), address };
        let recovery = Recovery { me, cluster_id: cluster_id.clone(), lost, highest, by, reason, at };
        let state = self.offline.state.clone().recovered(recovery);
        let (raft, fresh) = (self.folder.join("raft"), self.folder.join("raft.new"));
        let short: String = self.identity.cluster_id.chars().take(8).collect();
        let aside = self.folder.join(format!("raft.before-recovery-{short}"));
        let io = |what: &str| {
            let what = format!("cannot {what} in {}", self.folder.display());
            move |source| RecoverError::Io { what, source }
        };
        if fresh.exists() {
            std::fs::remove_dir_all(&fresh).map_err(io("remove what an earlier try left"))?;
        }
        offline::write_sole(&fresh, me, member, state, &self.offline).map_err(io("write the new raft files"))?;
        // The identity first: with it the old raft files find no peer that takes them, and this can be done again.
        let identity = Identity { cluster_id: cluster_id.clone(), ..self.identity.clone() };
        identity::save(&self.folder, &identity)?;
        std::fs::rename(&raft, &aside).map_err(io("set the old raft files aside"))?;
        std::fs::rename(&fresh, &raft).map_err(io("put the new raft files in place"))?;
        crate::disk::sync_folder(&self.folder).map_err(io("sync"))?;
        Ok(Recovered { cluster_id_before: self.identity.cluster_id.clone(), cluster_id, gone, aside })
    }
}
