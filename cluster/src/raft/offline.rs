//! Reading and making the Raft files of a node that does not run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use hotspare_types::NodeId;
use openraft::type_config::alias::LeaderIdOf;
use openraft::{EntryPayload, Membership};

use super::log::Log;
use super::log_file::{self, Record};
use super::machine;
use super::types::{LogId, LogIdForm, Member, SnapshotMeta, StoredMembership, Types, Vote, VoteForm, log_id_form};
use crate::state::State;

/// Entries are numbered on so far behind the last known one, for others may have stood on the disks that are lost; ids of
/// nodes are such numbers, and none is ever given twice.
const INDEX_GAP: u64 = 1_000_000;

/// What the Raft files of a node say.
#[derive(Debug)]
pub(crate) struct Offline {
    /// With all entries applied that are here, also those of which it is not known whether they were committed: what was
    /// ordered in them may have been done.
    pub(crate) state: State,
    /// Members that vote.
    pub(crate) voters: BTreeSet<NodeId>,
    last: Option<LogId>,
    term: u64,
}

/// Reads the files in `folder`.
pub(crate) fn read(folder: &Path, events_max: usize) -> io::Result<Offline> {
    let (mut state, meta) = machine::read_snapshot(&folder.join("snapshot"))?.unwrap_or_default();
    let (entries, vote) = Log::read(&folder.join("log"))?;
    let mut last = meta.last_log_id;
    let mut membership = meta.last_membership.membership().clone();
    for entry in entries.into_values().filter(|entry| Some(entry.log_id) > meta.last_log_id) {
        last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(newer) => membership = newer,
            EntryPayload::Normal(batch) => {
                for command in batch.commands {
                    drop(state.apply(entry.log_id.index, command, events_max));
                }
            }
        }
    }
    let voters = membership.voter_ids().map(NodeId).collect();
    let term = vote.map_or(0, |vote: Vote| vote.leader_id.term).max(last.map_or(0, |id| id.leader_id.term));
    Ok(Offline { state, voters, last, term })
}

/// Makes the files of a group whose only voter is `me`, in `folder`, which must not exist. It goes on from what was read.
pub(crate) fn write_sole(folder: &Path, me: NodeId, member: Member, state: State, before: &Offline) -> io::Result<()> {
    let index = before.last.map_or(0, |last| last.index) + INDEX_GAP;
    let id = LogId { leader_id: LeaderIdOf::<Types> { term: before.term + 1, node_id: me.0 }, index };
    let membership = Membership::new(vec![BTreeSet::from([me.0])], BTreeMap::from([(me.0, member)]))
        .map_err(|error| io::Error::other(error.to_string()))?;
    let meta = SnapshotMeta { last_log_id: Some(id), last_membership: StoredMembership::new(Some(id), membership) };
    fs::create_dir_all(folder)?;
    machine::write_snapshot(&folder.join("snapshot"), &meta, state)?;
    let vote = Vote::new(before.term + 1, me.0);
    let records = vec![
        Record::Vote(VoteForm::from(&vote)),
        Record::PurgeUpTo(LogIdForm::from(&id)),
        Record::Committed(log_id_form(Some(&id))),
    ];
    let (file, _) = log_file::open(&folder.join("log"), Duration::MAX)?;
    let (done, result) = std::sync::mpsc::channel();
    file.rewrite(records, Box::new(move |written| drop(done.send(written))));
    result.recv().map_err(|_| io::Error::other("the writer of the raft log has stopped"))??;
    crate::disk::sync_folder(folder)
}
