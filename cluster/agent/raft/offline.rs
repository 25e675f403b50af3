//! Reads and writes the Raft files of a stopped node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use hotspare_cluster_core::raft_status::Member;
use hotspare_cluster_core::state::State;
use hotspare_os::atomic_file;
use hotspare_types::NodeId;
use openraft::type_config::alias::LeaderIdOf;
use openraft::{EntryPayload, Membership};

use super::log::Log;
use super::log_file::{self, Record};
use super::state_machine;
use super::types::{LogId, SnapshotMeta, StoredMembership, Types, Vote, WireLogId, WireVote, wire_log_id};

/// `unsafe-recover` skips this many Raft log indexes, because the lost disks may have held later entries. Node ids are log
/// indexes and must never be reused.
const INDEX_GAP: u64 = 1_000_000;

/// The contents of a node's Raft files.
#[derive(Debug)]
pub(crate) struct OfflineState {
    /// The replicated state, including log entries that are not known to be committed, because their promotions may already have
    /// happened.
    pub(crate) state: State,
    /// Members that vote.
    pub(crate) voters: BTreeSet<NodeId>,
    last: Option<LogId>,
    term: u64,
}

/// Reads the files in `folder`.
pub(crate) fn read(folder: &Path, events_max: usize) -> io::Result<OfflineState> {
    let (mut state, meta) = state_machine::read_snapshot(&folder.join("snapshot"))?.unwrap_or_default();
    let (entries, vote) = Log::read(&folder.join("log"))?;
    let mut last = meta.last_log_id;
    let mut membership = meta.last_membership.membership().clone();
    for entry in entries.into_values() {
        if meta.last_log_id.is_some_and(|in_snapshot| entry.log_id <= in_snapshot) {
            continue;
        }
        last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(newer) => membership = newer,
            EntryPayload::Normal(batch) => {
                for command in batch.commands.iter().cloned() {
                    drop(state.apply(entry.log_id.index, command, events_max));
                }
            }
        }
    }
    let voters = membership.voter_ids().map(NodeId).collect();
    let term = vote.map_or(0, |vote: Vote| vote.leader_id.term).max(last.map_or(0, |id| id.leader_id.term));
    Ok(OfflineState { state, voters, last, term })
}

/// Writes the files of a Raft group whose only voter is `me` into the new `folder`. Term and index continue after
/// `before`.
pub(crate) fn write_single_voter(
    folder: &Path,
    me: NodeId,
    member: Member,
    state: State,
    before: &OfflineState,
) -> io::Result<()> {
    let index = before.last.map_or(0, |last| last.index) + INDEX_GAP;
    let id = LogId { leader_id: LeaderIdOf::<Types> { term: before.term + 1, node_id: me.0 }, index };
    let membership = Membership::new(vec![BTreeSet::from([me.0])], BTreeMap::from([(me.0, member)]))
        .map_err(|error| io::Error::other(error.to_string()))?;
    let meta = SnapshotMeta { last_log_id: Some(id), last_membership: StoredMembership::new(Some(id), membership) };
    fs::create_dir_all(folder)?;
    state_machine::write_snapshot(&folder.join("snapshot"), &meta, state)?;
    let vote = Vote::new(before.term + 1, me.0);
    let records = vec![
        Record::Vote(WireVote::from(&vote)),
        Record::PurgeUpTo(WireLogId::from(&id)),
        Record::Committed(wire_log_id(Some(&id))),
    ];
    let (file, _) = log_file::open(&folder.join("log"), Duration::MAX)?;
    let (done, result) = std::sync::mpsc::channel();
    file.rewrite(records, Box::new(move |written| drop(done.send(written))));
    result.recv().map_err(|_| io::Error::other("the writer of the raft log has stopped"))??;
    atomic_file::sync_folder(folder)
}
