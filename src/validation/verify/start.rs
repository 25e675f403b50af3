//! Where the clean run of a partition begins: at the start of the input, with a state that an earlier check has left, or after a
//! commit at which the changelog still shows the whole state.

use std::io;
use std::path::Path;
use std::sync::Arc;

use hotspare_config::Config;
use hotspare_replica::checkpoint::{Directory, Expect, Header, Settings};
use hotspare_replica::restore;
use hotspare_system::wall_clock_ms;
use hotspare_types::{Offset, PartitionId, WallTime};
use hotspare_windows::changelog::Progress;
use hotspare_windows::settings::Semantics;
use hotspare_windows::store::Store;

use super::changelog::Changelog;
use super::{Options, VerifyError};

/// A commit at which the records of the changelog up to there have the digest of the whole state. Before it, compaction may
/// have removed what a later record replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Whole {
    /// The changelog offset after its progress record.
    pub(super) end: Offset,
    pub(super) commit: u64,
    pub(super) next_input: Offset,
    /// When it was committed, in milliseconds since 1970.
    pub(super) at_ms: i64,
    /// Hash of the settings by which it was computed.
    pub(super) semantics_hash: u64,
}

impl Whole {
    /// None if the entries are not those of which the progress record speaks.
    pub(super) fn of(store: &Store, progress: &Progress, end: Offset, at_ms: i64) -> Option<Self> {
        let is_whole = (store.digest(), store.entries()) == (progress.digest, progress.entries);
        is_whole.then_some(Self {
            end,
            commit: progress.commit,
            next_input: progress.next_input_offset,
            at_ms,
            semantics_hash: progress.semantics_hash,
        })
    }
}

/// What can be computed again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Computable {
    /// The first record that the input still has.
    pub(super) input_begin: Offset,
    /// The commit with which an operator had the input begun anew; 0: never.
    pub(super) begun_anew_at: u64,
}

impl Computable {
    /// Whether an empty state and the first record are a beginning.
    pub(super) fn is_all(self) -> bool {
        self == Self::default()
    }

    fn follows(self, commit: u64, next_input: Offset) -> bool {
        next_input >= self.input_begin && commit >= self.begun_anew_at
    }

    /// The newest commit up to this time, else the oldest one, after which everything can be computed again.
    pub(super) fn choose(self, whole: &[Whole], since_ms: Option<i64>) -> Option<Whole> {
        let mut fitting = whole.iter().copied().filter(|one| self.follows(one.commit, one.next_input));
        match since_ms {
            Some(since_ms) => fitting.take_while(|one| one.at_ms <= since_ms).last(),
            None => fitting.next(),
        }
    }
}

/// The state after a commit.
pub(super) struct Start {
    pub(super) store: Store,
    /// When it was committed, in milliseconds since 1970.
    pub(super) at_ms: i64,
}

/// The state at which an earlier check ended.
pub(super) struct SavedState {
    pub(super) start: Start,
    changelog_topic_id: String,
}

impl SavedState {
    /// Whether it was read from the changelog topic with this id. True if an id is unknown.
    pub(super) fn is_of(&self, topic_id: &str) -> bool {
        topic_id.is_empty() || self.changelog_topic_id.is_empty() || self.changelog_topic_id == topic_id
    }

    /// Whether the changelog's state must follow from this state and the input.
    pub(super) fn leads_to(&self, changelog: &Changelog, computable: Computable, is_recreated: bool) -> bool {
        let Some(saved) = self.start.store.progress() else { return false };
        let newest = changelog.store.progress().map(|progress| progress.next_input_offset).unwrap_or_default();
        let origin = &changelog.origin;
        let is_rewound = origin.reseeded_at > 0 && saved.next_input_offset > newest;
        // Only a reseed that keeps the input offsets carries a state into a new topic.
        let is_carried = !is_recreated || origin.reseeded_at > origin.begun_anew_at;
        is_carried && !is_rewound && computable.follows(saved.commit, saved.next_input_offset)
    }
}

/// The state that an earlier check has saved in this folder.
pub(super) fn load(folder: &Path, config: &Config, partition: PartitionId) -> Option<SavedState> {
    let expect = Expect {
        cluster: config.cluster.name.clone(),
        kafka_cluster_id: String::new(),
        changelog_topic_id: String::new(),
        partition,
        semantics_hashes: config.semantics().lineage().map(|settings| settings.hash()).collect(),
        age_max_ms: None,
        now_ms: wall_clock_ms(),
        log_start: None,
        log_end: None,
    };
    let directory = Directory::open_to_read(folder.join(partition.to_string()));
    let found = directory.newest_valid(&expect, |mut loaded| {
        let mut store = Store::new(settings_of(config, loaded.header.semantics_hash), partition);
        restore::fill(&mut store, &mut loaded)?;
        let start = Start { store, at_ms: loaded.header.created_at_ms };
        Ok(SavedState { start, changelog_topic_id: loaded.header.changelog_topic_id.clone() })
    });
    let (start, refused) = found.ok()?;
    for refusal in refused {
        tracing::warn!(%partition, path = %refusal.path.display(), reason = %refusal.reason, "state not used");
    }
    start
}

/// The settings with this hash: those of the configuration, or ones that they carry on.
pub(super) fn settings_of(config: &Config, hash: u64) -> Arc<Semantics> {
    let settings = config.semantics();
    Arc::clone(settings.lineage().find(|settings| settings.hash() == hash).unwrap_or(settings))
}

/// Leaves a state in this folder for the next check.
pub(super) fn save(
    folder: &Path,
    config: &Config,
    options: &Options,
    store: &Store,
    changelog_end: Offset,
) -> Result<(), VerifyError> {
    let Some(progress) = store.progress() else { return Ok(()) };
    let header = Header {
        cluster: config.cluster.name.clone(),
        kafka_cluster_id: String::new(),
        changelog_topic_id: options.changelog_topic_id.clone(),
        partition: store.partition(),
        semantics_hash: progress.semantics_hash,
        changelog_offset: changelog_end,
        progress: progress.encode(),
        entries: progress.entries,
        digest: progress.digest,
        created_at_ms: wall_clock_ms(),
        origin: None,
    };
    let settings = Settings { keep: 1, bytes_per_s_max: 0, read_back: true };
    let written = Directory::open(folder.join(store.partition().to_string()), settings).and_then(|directory| {
        directory.write(&header, |sink| store.for_each_entry(|key, value| sink.entry(key, value)))
    });
    written.map(|_| ()).map_err(|error| VerifyError::State { source: io::Error::other(error) })
}

/// A time for people.
pub(super) fn shown(at_ms: i64) -> String {
    WallTime(at_ms).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_begins_as_early_as_all_that_follows_can_be_computed_or_just_before_the_time_asked_for() {
        let one = |commit: u64, next_input, at_ms| Whole {
            end: Offset(commit.cast_signed() * 10),
            commit,
            next_input: Offset(next_input),
            at_ms,
            semantics_hash: 0,
        };
        let whole = [one(7, 700, 1000), one(8, 800, 2000), one(9, 900, 3000)];
        let choose = |input_begin, begun_anew_at, since_ms| {
            let computable = Computable { input_begin: Offset(input_begin), begun_anew_at };
            computable.choose(&whole, since_ms).map(|whole| whole.commit)
        };
        assert_eq!(choose(0, 0, None), Some(7));
        assert_eq!(choose(701, 0, None), Some(8), "the input before is deleted");
        assert_eq!(choose(0, 9, None), Some(9), "the input was begun anew with commit 9");
        assert_eq!(choose(901, 0, None), None);
        assert_eq!(choose(0, 0, Some(2999)), Some(8));
        assert_eq!(choose(0, 0, Some(999)), None, "compaction has removed what was then");
        assert_eq!(choose(801, 0, Some(2999)), None);
    }
}
