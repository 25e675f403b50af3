//! The openraft type configuration, and the `Wire*` types that represent openraft's types on disk and on the network.
//!
//! Openraft's own encoding may change between versions, so it is never used. The wire types may only gain fields and
//! variants.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_cluster_core::raft_status::Member;
use hotspare_cluster_core::state::Batch;
use hotspare_types::{NodeId, OperationId};
use openraft::entry::RaftEntry;
use openraft::type_config::alias::{EntryOf, LeaderIdOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Serialize};

/// The result of applying a log entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ApplyResult {
    /// Index of the entry.
    pub(crate) index: u64,
    /// The id of the node that was admitted, if one was.
    pub(crate) allotted: Option<NodeId>,
    /// The operation that the entry started or matched.
    pub(crate) begun: Option<OperationId>,
    /// Why commands were ignored.
    pub(crate) ignored: Vec<String>,
}

openraft::declare_raft_types!(
    /// The types of our Raft group.
    pub(crate) Types:
        D = Batch,
        R = ApplyResult,
        NodeId = u64,
        Node = Member,
);

pub(crate) type Entry = EntryOf<Types>;
pub(crate) type LogId = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<Types>;
pub(crate) type StoredMembership = StoredMembershipOf<Types>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireVote {
    term: u64,
    node: u64,
    committed: bool,
}

impl From<&Vote> for WireVote {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<WireVote> for Vote {
    fn from(wire: WireVote) -> Self {
        if wire.committed { Vote::new_committed(wire.term, wire.node) } else { Vote::new(wire.term, wire.node) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireLogId {
    term: u64,
    node: u64,
    index: u64,
}

impl From<&LogId> for WireLogId {
    fn from(id: &LogId) -> Self {
        Self { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
    }
}

impl From<WireLogId> for LogId {
    fn from(wire: WireLogId) -> Self {
        LogId { leader_id: LeaderIdOf::<Types> { term: wire.term, node_id: wire.node }, index: wire.index }
    }
}

pub(crate) fn wire_log_id(id: Option<&LogId>) -> Option<WireLogId> {
    id.map(WireLogId::from)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireMembership {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, Member>,
}

impl From<&Membership<u64, Member>> for WireMembership {
    fn from(membership: &Membership<u64, Member>) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
        }
    }
}

impl From<WireMembership> for Membership<u64, Member> {
    fn from(wire: WireMembership) -> Self {
        // Never reject a stored membership: it was valid when it was written.
        let WireMembership { configs, nodes } = wire;
        if configs.is_empty() && nodes.is_empty() {
            return Membership::default();
        }
        let ids: Vec<u64> = nodes.keys().copied().collect();
        Membership::new(configs.clone(), nodes).unwrap_or_else(|_| Membership::new_with_defaults(configs, ids))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireStoredMembership {
    log_id: Option<WireLogId>,
    membership: WireMembership,
}

impl From<&StoredMembership> for WireStoredMembership {
    fn from(stored: &StoredMembership) -> Self {
        Self { log_id: wire_log_id(stored.log_id().as_ref()), membership: stored.membership().into() }
    }
}

impl From<WireStoredMembership> for StoredMembership {
    fn from(wire: WireStoredMembership) -> Self {
        StoredMembership::new(wire.log_id.map(LogId::from), wire.membership.into())
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct WireEntry {
    id: WireLogId,
    what: WirePayload,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum WirePayload {
    Blank,
    Commands(Batch),
    Membership(WireMembership),
}

impl From<&Entry> for WireEntry {
    fn from(entry: &Entry) -> Self {
        let what = match &entry.payload {
            EntryPayload::Blank => WirePayload::Blank,
            EntryPayload::Normal(batch) => WirePayload::Commands(batch.clone()),
            EntryPayload::Membership(membership) => WirePayload::Membership(membership.into()),
        };
        Self { id: WireLogId::from(&entry.log_id), what }
    }
}

impl From<WireEntry> for Entry {
    fn from(wire: WireEntry) -> Self {
        let payload = match wire.what {
            WirePayload::Blank => EntryPayload::Blank,
            WirePayload::Commands(batch) => EntryPayload::Normal(batch),
            WirePayload::Membership(membership) => EntryPayload::Membership(membership.into()),
        };
        Entry::new(wire.id.into(), payload)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireSnapshotMeta {
    last: Option<WireLogId>,
    membership: WireStoredMembership,
}

impl From<&SnapshotMeta> for WireSnapshotMeta {
    fn from(meta: &SnapshotMeta) -> Self {
        Self { last: wire_log_id(meta.last_log_id.as_ref()), membership: (&meta.last_membership).into() }
    }
}

impl From<WireSnapshotMeta> for SnapshotMeta {
    fn from(wire: WireSnapshotMeta) -> Self {
        SnapshotMeta { last_log_id: wire.last.map(LogId::from), last_membership: wire.membership.into() }
    }
}
