//! Reads a changelog partition: its state, the commits at which a check can start, and the repairs that it records.

use std::sync::Arc;

use hotspare_machine::changelog::{RESEED_KEY, UnreadableRecords};
use hotspare_machine::state_machine::StateMachine;
use hotspare_types::{Epoch, Offset};
use hotspare_windows::changelog::{Origin, Progress};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::{RestoreOutcome, Store};

use super::arrivals::CommitsAhead;
use super::reader::RangeReader;
use super::{Findings, Options, VerifyError, state};

/// A commit whose state can still be restored: replaying the changelog up to it yields its digest. For other commits, compaction
/// has removed entries that later records replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CompleteCommit {
    /// The changelog offset after the commit's progress record.
    pub(super) end: Offset,
    pub(super) commit: u64,
    pub(super) next_input: Offset,
    /// Commit time in Unix milliseconds.
    pub(super) at_ms: i64,
    /// Hash of the settings that were in effect at the commit.
    pub(super) semantics_hash: u64,
}

impl CompleteCommit {
    /// Returns `None` if the store does not match the digest in the progress record.
    fn of(store: &Store, progress: &Progress, end: Offset, at_ms: i64) -> Option<Self> {
        let is_complete = (store.digest(), store.entries()) == (progress.digest, progress.entries);
        is_complete.then_some(Self {
            end,
            commit: progress.commit,
            next_input: progress.next_input_offset,
            at_ms,
            semantics_hash: progress.semantics_hash,
        })
    }
}

pub(super) struct Changelog {
    pub(super) store: Store,
    /// The oldest commit at which a check can start, and the newest one at or before [`Options::since_ms`].
    pub(super) complete_commits: Vec<CompleteCommit>,
    /// The offset up to which the changelog was read.
    pub(super) end: Offset,
    /// The origin header of the newest progress record.
    pub(super) origin: Origin,
    /// The epoch of commit 1, unless compaction has removed that commit.
    pub(super) first_epoch: Option<Epoch>,
    /// The Unix time in milliseconds of the first commit that is still in the changelog after the last reset of the input offset.
    pub(super) restarted_ms: Option<i64>,
    /// The time in milliseconds of the oldest remaining commit since the last reseed.
    pub(super) reseeded_ms: Option<i64>,
    /// Whether that reseed may have brought back the state of an older release. Compaction can remove the commit that shows it.
    pub(super) may_have_reseeded_older: bool,
    pub(super) commits_ahead: CommitsAhead,
    /// Findings about consecutive progress records that are inconsistent with each other.
    pub(super) findings: Findings,
    /// The hashes of the settings under which a check can start.
    replayable_hashes: Vec<u64>,
}

impl Changelog {
    /// The first input offset from which the input and the recorded facts are both complete.
    pub(super) fn replay_begin(&self, input_begin: Offset) -> Offset {
        let next_input = self.store.progress().map(|progress| progress.next_input_offset).unwrap_or_default();
        input_begin.max(self.store.replay_from().min(next_input))
    }

    pub(super) fn read(
        reader: &RangeReader<'_>,
        settings: &Arc<Settings>,
        options: &Options,
        input_begin: Offset,
    ) -> Result<Self, VerifyError> {
        let (partition, (begin, end)) = (reader.partition, reader.bounds()?);
        let mut this = Self {
            store: Store::new(Arc::clone(settings), partition),
            complete_commits: Vec::new(),
            end,
            origin: Origin::default(),
            first_epoch: None,
            restarted_ms: None,
            reseeded_ms: None,
            may_have_reseeded_older: false,
            commits_ahead: CommitsAhead::default(),
            findings: Findings::default(),
            replayable_hashes: settings.replayable_lineage().map(|settings| settings.hash()).collect(),
        };
        let (mut unreadable, mut is_reseeding) = (UnreadableRecords::new(Store::describe_key), false);
        reader.read(begin, end, |record| {
            let key = record.key.unwrap_or_default();
            if key == RESEED_KEY {
                is_reseeding = record.value.is_some();
                return;
            }
            let before = this.store.progress().map(Progress::as_commit);
            let applied = this.store.apply_changelog(key, record.value);
            if let Ok(RestoreOutcome::Progress(progress)) = &applied {
                this.commits_ahead.note(before.map(|before| before.next_input).unwrap_or_default(), progress, record);
                let origin = Origin::from_headers(&record.headers()).unwrap_or_default();
                let before = before.map(|mut before| {
                    if (before.number + 1..=progress.commit).contains(&origin.begun_anew_at) {
                        before.next_input = before.next_input.min(progress.next_input_offset);
                    }
                    before
                });
                state::check_succession(partition, record.offset.0, before.as_ref(), progress, &mut this.findings);
                this.note_commit(progress, origin, record.offset, record.timestamp_ms);
                this.prune_commits(this.replay_begin(input_begin), options.since_ms);
            }
            unreadable.track(record.offset, key, record.value, applied.err());
        })?;
        this.store.flush();
        if is_reseeding {
            return Err(VerifyError::Reseeding { partition });
        }
        if let Some(progress) = this.store.progress() {
            let id = options.input_topic_ids.as_ref().and_then(|ids| ids.get(this.store.settings().topic()));
            if let Some(why) = this.origin.topic_mismatch(id.map_or("", String::as_str), progress.next_input_offset) {
                return Err(VerifyError::Replaced { partition, why });
            }
            // Report a settings mismatch before unreadable records, because entries written with other settings look corrupt.
            let (found, wanted) = (progress.semantics_hash, settings.hash());
            if found != wanted {
                return Err(VerifyError::OtherSettings { partition, found, wanted });
            }
        }
        match unreadable.first() {
            None => Ok(this),
            Some((offset, source)) => {
                Err(VerifyError::Changelog { partition, offset: offset.0, source: source.clone() })
            }
        }
    }

    /// Drops the commits that cannot become the start of the check.
    fn prune_commits(&mut self, input_begin: Offset, since_ms: Option<i64>) {
        let commits = &mut self.complete_commits;
        commits.retain(|it| it.next_input >= input_begin && it.commit >= self.origin.begun_anew_at);
        match commits[..] {
            [_, .., newest] if since_ms.is_none_or(|since_ms| newest.at_ms > since_ms) => _ = commits.pop(),
            [_, _, _] => _ = commits.remove(1),
            _ => {}
        }
    }

    fn note_commit(&mut self, progress: &Progress, origin: Origin, offset: Offset, at_ms: i64) {
        if progress.commit == 1 {
            self.first_epoch = Some(progress.epoch);
        }
        if origin.begun_anew_at != self.origin.begun_anew_at {
            self.restarted_ms = (origin.begun_anew_at > 0).then_some(at_ms);
        }
        let is_replayable = self.replayable_hashes.contains(&progress.semantics_hash);
        if origin.reseeded_at > self.origin.reseeded_at {
            // A reseed replaces everything before it, possibly with an older state.
            self.reseeded_ms = Some(at_ms);
            self.may_have_reseeded_older = !is_replayable || progress.commit > origin.reseeded_at;
            self.findings = Findings::default();
            self.complete_commits.retain(|commit| commit.next_input < progress.next_input_offset);
        }
        if is_replayable {
            self.complete_commits.extend(CompleteCommit::of(&self.store, progress, Offset(offset.0 + 1), at_ms));
        }
        self.origin = origin;
    }
}
