//! Chooses where the recomputation starts: the first input record, a state saved by an earlier verification, or a commit whose
//! complete state is still in the changelog.

use std::io;
use std::path::Path;
use std::sync::Arc;

use hotspare_config::Config;
use hotspare_kafka::LogIdentity;
use hotspare_machine::changelog::{Origin, Receipts};
use hotspare_replica::checkpoint::{Directory, DirectoryOptions, Header, Requirements};
use hotspare_replica::restore;
use hotspare_types::{Offset, PartitionId, WallTime};
use hotspare_windows::changelog::Counters;
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;

use super::changelog::{Changelog, CompleteCommit};
use super::{Options, VerifyError};

/// The part of a partition's history that can still be recomputed from the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RepeatableRange {
    /// The log start offset of the input.
    pub(super) input_begin: Offset,
    /// The commit at which the input offset was last reset, or 0 if it never was.
    pub(super) restarted_at: u64,
}

impl RepeatableRange {
    /// Whether the entire history can be recomputed from an empty state.
    pub(super) fn is_complete(self) -> bool {
        self == Self::default()
    }

    fn contains(self, commit: u64, next_input: Offset) -> bool {
        next_input >= self.input_begin && commit >= self.restarted_at
    }

    /// Returns the newest commit in this range at or before `since_ms`. Without a time, returns the oldest commit in
    /// the range.
    pub(super) fn choose(self, commits: &[CompleteCommit], since_ms: Option<i64>) -> Option<CompleteCommit> {
        let mut candidates =
            commits.iter().copied().filter(|candidate| self.contains(candidate.commit, candidate.next_input));
        match since_ms {
            Some(since_ms) => candidates.take_while(|candidate| candidate.at_ms <= since_ms).last(),
            None => candidates.next(),
        }
    }
}

/// The state from which the recomputation resumes.
pub(super) struct StartState {
    pub(super) store: Store,
    /// Commit time in Unix milliseconds.
    pub(super) at_ms: i64,
    /// Whether that is the timestamp of a changelog record. A saved state has the time of the machine that saved it.
    pub(super) is_from_changelog: bool,
    /// Empty if an older release has written the commit or saved the state.
    pub(super) receipts: Receipts,
}

/// The partition state that an earlier verification saved when it ended.
pub(super) struct SavedState {
    pub(super) start: StartState,
    changelog_topic_id: String,
    reseeded_at: u64,
}

impl SavedState {
    /// Whether the state came from the changelog topic with this id. True if either id is unknown.
    pub(super) fn is_from_topic(&self, topic_id: &str) -> bool {
        topic_id.is_empty() || self.changelog_topic_id.is_empty() || self.changelog_topic_id == topic_id
    }

    /// Whether verification can resume from this saved state: applying the remaining input to it should yield the changelog's
    /// state. That does not hold for the state of a lost commit, because a replay records other facts about time.
    pub(super) fn leads_to(&self, changelog: &Changelog, replayable: RepeatableRange, is_recreated: bool) -> bool {
        let Some(saved) = self.start.store.progress() else { return false };
        let newest = changelog.store.progress().map(|progress| progress.next_input_offset).unwrap_or_default();
        let origin = &changelog.origin;
        let is_rewound = origin.reseeded_at > 0 && saved.next_input_offset > newest;
        // A recreated changelog topic continues the saved state only if it was reseeded without a reset of the input offset.
        let is_carried = !is_recreated || origin.reseeded_at > origin.begun_anew_at;
        let is_reseeded_since = origin.reseeded_at > 0 && (is_recreated || origin.reseeded_at != self.reseeded_at);
        let is_lost = is_reseeded_since && (saved.commit >= origin.reseeded_at || self.is_abandoned(&origin.receipts));
        is_carried && !is_rewound && !is_lost && replayable.contains(saved.commit, saved.next_input_offset)
    }

    /// Whether this state belongs to a lost commit: a later restore has gone back to before the state's last outputs.
    fn is_abandoned(&self, newest: &Receipts) -> bool {
        let Some(own) = &self.start.receipts.output else { return false };
        let Some(newest) = &newest.output else { return false };
        newest.abandoned.iter().any(|offsets| offsets.start < own.from && !own.abandoned.contains(offsets))
    }
}

/// Loads the state that an earlier verification saved in `folder`.
pub(super) fn load(folder: &Path, config: &Config, partition: PartitionId) -> Option<SavedState> {
    let expect = Requirements {
        cluster: config.cluster.name.clone(),
        partition,
        semantics_hashes: config.settings().replayable_lineage().map(|settings| settings.hash()).collect(),
        ..Requirements::default()
    };
    let directory = Directory::open_to_read(folder.join(partition.to_string()));
    let found = directory.newest_valid(&expect, |mut loaded| {
        let mut store = Store::new(settings_of(config, loaded.header.semantics_hash), partition);
        restore::load_checkpoint(&mut store, &mut loaded)?;
        let Origin { receipts, reseeded_at, .. } = loaded.header.origin.take().unwrap_or_default();
        let start = StartState { store, at_ms: loaded.header.created_at_ms, is_from_changelog: false, receipts };
        Ok(SavedState { start, changelog_topic_id: loaded.header.changelog_topic_id.clone(), reseeded_at })
    });
    let (start, refused) = found.ok()?;
    for refusal in refused {
        tracing::warn!(%partition, path = %refusal.path.display(), reason = %refusal.reason, "ignoring a saved state");
    }
    start
}

/// Finds the settings with this hash among the current settings and their earlier versions.
pub(super) fn settings_of(config: &Config, hash: u64) -> Arc<Settings> {
    let settings = config.settings();
    Arc::clone(settings.lineage().find(|settings| settings.hash() == hash).unwrap_or(settings))
}

/// Saves the state for the next verification, if the options name a folder for it.
pub(super) fn save(config: &Config, options: &Options, changelog: &Changelog) -> Result<(), VerifyError> {
    let Some(folder) = &options.states else { return Ok(()) };
    let store = &changelog.store;
    let Some(progress) = store.progress() else { return Ok(()) };
    let identity = LogIdentity { changelog_topic_id: options.changelog_topic_id.clone(), ..LogIdentity::default() };
    let header = Header::new(&config.cluster.name, &identity, store.partition(), changelog.end, progress);
    let header = Header { origin: Some(changelog.origin.clone()), ..header };
    let settings = DirectoryOptions { keep: 1, bytes_per_s_max: 0 };
    let written = Directory::open::<Counters>(folder.join(store.partition().to_string()), settings)
        .and_then(|directory| directory.write(&header, |sink| store.for_each_entry(sink)));
    written.map(|_| ()).map_err(|error| VerifyError::State { source: io::Error::other(error) })
}

pub(super) fn format_time(at_ms: i64) -> String {
    WallTime(at_ms).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_is_the_oldest_replayable_commit_or_the_last_before_the_requested_time() {
        let candidate = |commit: u64, next_input, at_ms| CompleteCommit {
            end: Offset(commit.cast_signed() * 10),
            commit,
            next_input: Offset(next_input),
            at_ms,
            semantics_hash: 0,
        };
        let commits = [candidate(7, 700, 1000), candidate(8, 800, 2000), candidate(9, 900, 3000)];
        let choose = |input_begin, begun_anew_at, since_ms| {
            let replayable = RepeatableRange { input_begin: Offset(input_begin), restarted_at: begun_anew_at };
            replayable.choose(&commits, since_ms).map(|chosen| chosen.commit)
        };
        assert_eq!(choose(0, 0, None), Some(7));
        assert_eq!(choose(701, 0, None), Some(8), "the input before is deleted");
        assert_eq!(choose(0, 9, None), Some(9), "the input was restarted with commit 9");
        assert_eq!(choose(901, 0, None), None);
        assert_eq!(choose(0, 0, Some(2999)), Some(8));
        assert_eq!(choose(0, 0, Some(999)), None, "compaction has removed what was then");
        assert_eq!(choose(801, 0, Some(2999)), None);
    }
}
