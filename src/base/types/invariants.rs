//! The system's invariants, each with a name and a pure check. The product, the tests and the protocol model share
//! these checks.
//!
//! [`uphold`] counts and logs a violation, or panics if debug assertions are enabled.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::{Epoch, NodeId, Offset, PartitionId};

/// A promise of the design.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// Exact: state and windows are those of an uninterrupted run.
    P1,
    /// Nothing vanishes: every record is accounted for.
    P3,
    /// Fast: a standby is ready to take over.
    P4,
    /// One writer: a deposed active cannot write.
    P5,
    /// Proof: replicas compare digests.
    P7,
    /// Every decision is recorded.
    P8,
}

macro_rules! invariants {
    ($($(#[doc = $meaning:literal])+ $name:ident = $label:literal, $promise:ident;)+) => {
        /// Something that must always hold.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Invariant {
            $($(#[doc = $meaning])+ $name,)+
        }

        impl Invariant {
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// The stable name in metrics, logs and reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $label,)+ }
            }

            /// A one-sentence description.
            #[must_use]
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => concat!($($meaning),+).trim_ascii(),)+ }
            }

            /// The design promise that depends on this invariant.
            #[must_use]
            pub fn promise(self) -> Promise {
                match self { $(Self::$name => Promise::$promise,)+ }
            }
        }
    };
}

invariants! {
    /// Every candidate for a reading and every null record has exactly one outcome, and every record at least one.
    Conservation = "conservation", P3;
    /// Commit numbers of a partition increase by one, or by more where compaction has removed progress records.
    CommitByOne = "commit_by_one", P1;
    /// A committed record never follows a record of a higher epoch.
    EpochNeverFalls = "epoch_never_falls", P5;
    /// The committed input offset never decreases.
    InputOffsetNeverFalls = "input_offset_never_falls", P1;
    /// Log time never decreases between commits.
    LogTimeNeverFalls = "log_time_never_falls", P1;
    /// A reading never lowers the watermark of its series.
    WatermarkNeverFalls = "watermark_never_falls", P1;
    /// A replica applies changelog records in the order of their offsets, none of them twice.
    ChangelogInOrder = "changelog_in_order", P1;
    /// A promoted replica has applied the changelog up to the last stable offset that was read after the fence.
    PromotedAtLogEnd = "promoted_at_log_end", P1;
    /// At equal commits the digests of all replicas are equal.
    DigestEqual = "digest_equal", P7;
    /// At most one node claims to be the active of a partition in an epoch.
    OneActivePerEpoch = "one_active_per_epoch", P5;
    /// A newly ordered epoch is higher than all earlier orders and all epochs seen in the changelog.
    OrderedEpochRises = "ordered_epoch_rises", P5;
    /// The active of a partition is not among its own standbys.
    ActiveIsNoStandby = "active_is_no_standby", P4;
    /// During a pause, a partition changes its active only for an operator request or a node shutdown.
    NothingAutomaticWhilePaused = "nothing_automatic_while_paused", P8;
    /// The events of the history are numbered without holes.
    HistoryWithoutHoles = "history_without_holes", P8;
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    /// The values that violate the invariant.
    pub found: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { invariant, found } = self;
        write!(f, "invariant {} ({:?}) is violated: {found}", invariant.name(), invariant.promise())
    }
}

impl std::error::Error for Violation {}

fn ensure(holds: bool, invariant: Invariant, found: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { invariant, found: found() }) }
}

fn never_falls<T: PartialOrd + fmt::Display>(invariant: Invariant, before: T, after: T) -> Result<(), Violation> {
    ensure(after >= before, invariant, || format!("{after} after {before}"))
}

/// Checks that the number of consumed items equals the sum of all outcome counters and is at least the number of
/// records.
#[inline]
pub fn conservation(consumed: u64, outcomes: u64, records: u64) -> Result<(), Violation> {
    ensure(consumed == outcomes && consumed >= records, Invariant::Conservation, || {
        format!("{consumed} consumed of {records} records, {outcomes} outcomes")
    })
}

/// The fields of a progress record that the invariants check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// The epoch of the writer.
    pub epoch: Epoch,
    /// The commit number, starting at 1.
    pub number: u64,
    /// The first input offset that the commit does not include.
    pub next_input: Offset,
    /// Log time in milliseconds.
    pub log_time_ms: i64,
    /// Only a change of the settings can set log time back.
    pub semantics_hash: u64,
}

/// Whether progress records may be missing between two commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitGap {
    /// The commits are consecutive.
    None,
    /// Compaction may have removed progress records.
    Compacted,
}

pub fn commit_by_one(before: u64, after: u64, between: CommitGap) -> Result<(), Violation> {
    let holds = match between {
        CommitGap::None => before.checked_add(1) == Some(after),
        CommitGap::Compacted => after > before,
    };
    ensure(holds, Invariant::CommitByOne, || format!("commit {after} after commit {before}"))
}

pub fn epoch_never_falls(before: Epoch, after: Epoch) -> Result<(), Violation> {
    never_falls(Invariant::EpochNeverFalls, before, after)
}

pub fn input_offset_never_falls(before: Offset, after: Offset) -> Result<(), Violation> {
    never_falls(Invariant::InputOffsetNeverFalls, before, after)
}

pub fn log_time_never_falls(before_ms: i64, after_ms: i64) -> Result<(), Violation> {
    never_falls(Invariant::LogTimeNeverFalls, before_ms, after_ms)
}

#[inline]
pub fn watermark_never_falls(before_ms: i64, after_ms: i64) -> Result<(), Violation> {
    never_falls(Invariant::WatermarkNeverFalls, before_ms, after_ms)
}

/// Checks all invariants between two commits and returns the first violation. In a compacted range a commit may repeat,
/// because an operator repairs an unreadable progress record by writing it again.
pub fn succession(before: &Commit, after: &Commit, between: CommitGap) -> Result<(), Violation> {
    if between == CommitGap::Compacted && before == after {
        return Ok(());
    }
    epoch_never_falls(before.epoch, after.epoch)
        .and_then(|()| commit_by_one(before.number, after.number, between))
        .and_then(|()| input_offset_never_falls(before.next_input, after.next_input))
        .and_then(|()| {
            if before.semantics_hash == after.semantics_hash {
                log_time_never_falls(before.log_time_ms, after.log_time_ms)
            } else {
                Ok(())
            }
        })
        .map_err(|Violation { invariant, found }| {
            let found = format!("{found} (commit {} of epoch {})", after.number, after.epoch);
            Violation { invariant, found }
        })
}

/// Checks that a changelog record is not applied twice. `next` is the first offset that has not been applied.
#[inline]
pub fn changelog_in_order(next: Offset, offset: Offset) -> Result<(), Violation> {
    ensure(offset >= next, Invariant::ChangelogInOrder, || format!("offset {offset} where {next} is the next"))
}

/// Checks that a promoted replica has caught up. `next` is the first changelog offset that it has not applied.
pub fn promoted_at_log_end(next: Offset, stable_end: Offset) -> Result<(), Violation> {
    ensure(next >= stable_end, Invariant::PromotedAtLogEnd, || {
        format!("applied up to {next}, the last stable offset is {stable_end}")
    })
}

pub fn digest_equal(commit: u64, active: u128, here: u128) -> Result<(), Violation> {
    ensure(active == here, Invariant::DigestEqual, || {
        format!("at commit {commit} the digest is {here:032x} here, {active:032x} at the active")
    })
}

/// Checks that no two nodes claim to be active for the same partition and epoch.
pub fn one_active_per_epoch(claims: impl Iterator<Item = (PartitionId, Epoch, NodeId)>) -> Result<(), Violation> {
    let mut known = HashMap::new();
    for (partition, epoch, node) in claims {
        let first = *known.entry((partition, epoch)).or_insert(node);
        ensure(first == node, Invariant::OneActivePerEpoch, || {
            format!("nodes {first} and {node} are active in epoch {epoch} of partition {partition}")
        })?;
    }
    Ok(())
}

pub fn ordered_epoch_rises(before: Epoch, in_changelog: Epoch, ordered: Epoch) -> Result<(), Violation> {
    ensure(ordered > before.max(in_changelog), Invariant::OrderedEpochRises, || {
        format!("epoch {ordered} ordered after {before}, {in_changelog} is in the changelog")
    })
}

pub fn active_is_no_standby(active: Option<NodeId>, standbys: &[NodeId]) -> Result<(), Violation> {
    let twice = active.filter(|active| standbys.contains(active));
    ensure(twice.is_none(), Invariant::ActiveIsNoStandby, || {
        format!("node {} is active and standby", twice.unwrap_or_default())
    })
}

/// Fails if `acted` is set, which means that an automatic change was ordered during a pause.
pub fn nothing_automatic_while_paused(acted: bool, seq: u64, partition: PartitionId) -> Result<(), Violation> {
    ensure(!acted, Invariant::NothingAutomaticWhilePaused, || {
        format!("event {seq} changed the active of partition {partition} automatically")
    })
}

/// Checks that the number of retained events matches their first and last sequence numbers.
pub fn history_without_holes(first: u64, last: u64, kept: usize) -> Result<(), Violation> {
    let holds = last.checked_sub(first).is_some_and(|more| usize::try_from(more).is_ok_and(|more| more + 1 == kept));
    ensure(holds, Invariant::HistoryWithoutHoles, || format!("{kept} events numbered from {first} to {last}"))
}

/// How often each invariant was violated in this process.
struct Violations([AtomicU64; Invariant::ALL.len()]);

static VIOLATIONS: Violations = Violations::new();

impl Violations {
    const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; Invariant::ALL.len()])
    }

    /// Counts a violation. Logs the first one, and again whenever the count doubles.
    fn count(&self, violation: &Violation, partition: Option<PartitionId>) {
        let invariant = violation.invariant;
        let Some(counter) = self.0.get(invariant as usize) else { return };
        let count = counter.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_power_of_two() {
            tracing::error!(
                event = "invariant_violated",
                invariant = invariant.name(),
                promise = ?invariant.promise(),
                partition = partition.map(|partition| partition.0),
                found = violation.found,
                count,
                "{} This invariant was violated: report a bug with this line, and check the results with: hotspare verify",
                invariant.meaning()
            );
        }
    }

    #[inline]
    fn uphold(&self, checked: Result<(), Violation>, partition: Option<PartitionId>) {
        if let Err(violation) = checked {
            debug_assert!(false, "{violation}");
            self.count(&violation, partition);
        }
    }

    fn all(&self) -> impl Iterator<Item = (Invariant, u64)> {
        Invariant::ALL.iter().zip(&self.0).map(|(invariant, count)| (*invariant, count.load(Ordering::Relaxed)))
    }
}

/// The violation count of every invariant in this process, including zeros.
pub fn violations() -> impl Iterator<Item = (Invariant, u64)> {
    VIOLATIONS.all()
}

/// Counts and logs a violation that the caller handles.
pub fn report(violation: &Violation, partition: Option<PartitionId>) {
    VIOLATIONS.count(violation, partition);
}

/// Counts and logs a violation. Panics instead if debug assertions are enabled.
#[inline]
pub fn uphold(checked: Result<(), Violation>, partition: Option<PartitionId>) {
    VIOLATIONS.uphold(checked, partition);
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER: Commit =
        Commit { epoch: Epoch(5), number: 41, next_input: Offset(900), log_time_ms: 7_000, semantics_hash: 1 };
    const LATER: Commit =
        Commit { epoch: Epoch(6), number: 42, next_input: Offset(950), log_time_ms: 7_000, semantics_hash: 1 };

    fn violated(checked: Result<(), Violation>) -> Option<Invariant> {
        checked.err().map(|violation| violation.invariant)
    }

    #[test]
    fn each_has_its_own_name_and_one_sentence() {
        let mut names: Vec<_> = Invariant::ALL.iter().map(|invariant| invariant.name()).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Invariant::ALL.len());
        for invariant in Invariant::ALL {
            assert!(invariant.name().bytes().all(|b| b.is_ascii_lowercase() || b == b'_'), "{invariant:?}");
            let meaning = invariant.meaning();
            assert!(meaning.ends_with('.') && !meaning.contains(". "), "{meaning}");
        }
    }

    #[test]
    fn one_commit_follows_the_other() {
        let next = |change: fn(&mut Commit)| {
            let mut after = LATER;
            change(&mut after);
            violated(succession(&EARLIER, &after, CommitGap::None))
        };
        assert_eq!(next(|_| {}), None);
        assert_eq!(next(|after| after.epoch = Epoch(5)), None);
        assert_eq!(next(|after| after.epoch = Epoch(4)), Some(Invariant::EpochNeverFalls));
        assert_eq!(next(|after| after.number = 41), Some(Invariant::CommitByOne));
        assert_eq!(next(|after| after.number = 43), Some(Invariant::CommitByOne));
        assert_eq!(next(|after| after.next_input = Offset(899)), Some(Invariant::InputOffsetNeverFalls));
        assert_eq!(next(|after| after.log_time_ms = 6_999), Some(Invariant::LogTimeNeverFalls));
        assert_eq!(next(|after| (after.log_time_ms, after.semantics_hash) = (6_999, 2)), None);
        let far = Commit { number: 90, ..LATER };
        assert_eq!(violated(succession(&EARLIER, &far, CommitGap::Compacted)), None);
        assert_eq!(violated(succession(&LATER, &LATER, CommitGap::Compacted)), None);
        assert_eq!(violated(succession(&LATER, &LATER, CommitGap::None)), Some(Invariant::CommitByOne));
        let another = Commit { log_time_ms: LATER.log_time_ms + 1, ..LATER };
        assert_eq!(violated(succession(&LATER, &another, CommitGap::Compacted)), Some(Invariant::CommitByOne));
    }

    #[test]
    fn counts_must_agree() {
        assert!(conservation(7, 7, 5).is_ok());
        assert_eq!(violated(conservation(7, 6, 5)), Some(Invariant::Conservation));
        assert_eq!(violated(conservation(4, 4, 5)), Some(Invariant::Conservation));
        assert!(nothing_automatic_while_paused(false, 1, PartitionId(0)).is_ok());
        let acted = nothing_automatic_while_paused(true, 1, PartitionId(0));
        assert_eq!(violated(acted), Some(Invariant::NothingAutomaticWhilePaused));
        assert!(history_without_holes(3, 7, 5).is_ok());
        for (first, last, kept) in [(3, 7, 4), (3, 7, 6), (7, 3, 5), (1, 0, 0)] {
            assert_eq!(violated(history_without_holes(first, last, kept)), Some(Invariant::HistoryWithoutHoles));
        }
    }

    #[test]
    fn positions_must_be_reached() {
        assert!(changelog_in_order(Offset(8), Offset(8)).is_ok() && changelog_in_order(Offset(8), Offset(9)).is_ok());
        assert_eq!(violated(changelog_in_order(Offset(8), Offset(7))), Some(Invariant::ChangelogInOrder));
        assert!(promoted_at_log_end(Offset(8), Offset(8)).is_ok());
        assert_eq!(violated(promoted_at_log_end(Offset(7), Offset(8))), Some(Invariant::PromotedAtLogEnd));
        assert_eq!(violated(watermark_never_falls(8, 7)), Some(Invariant::WatermarkNeverFalls));
        assert_eq!(violated(digest_equal(3, 1, 2)), Some(Invariant::DigestEqual));
        assert!(digest_equal(3, 2, 2).is_ok());
    }

    #[test]
    fn there_is_one_active() {
        let claim = |partition, epoch, node| (PartitionId(partition), Epoch(epoch), NodeId(node));
        assert!(one_active_per_epoch([claim(0, 5, 1), claim(0, 6, 2), claim(1, 5, 2)].into_iter()).is_ok());
        let two = one_active_per_epoch([claim(0, 5, 1), claim(1, 5, 2), claim(0, 5, 3)].into_iter());
        assert_eq!(two.map_err(|v| v.found).unwrap_err(), "nodes 1 and 3 are active in epoch 5 of partition 0");
        assert!(ordered_epoch_rises(Epoch(5), Epoch(7), Epoch(8)).is_ok());
        for ordered in [5, 7] {
            let checked = ordered_epoch_rises(Epoch(5), Epoch(7), Epoch(ordered));
            assert_eq!(violated(checked), Some(Invariant::OrderedEpochRises));
        }
        assert!(active_is_no_standby(Some(NodeId(1)), &[NodeId(2)]).is_ok());
        assert!(active_is_no_standby(None, &[NodeId(2)]).is_ok());
        let twice = active_is_no_standby(Some(NodeId(2)), &[NodeId(1), NodeId(2)]);
        assert_eq!(violated(twice), Some(Invariant::ActiveIsNoStandby));
    }

    #[test]
    fn a_violation_is_counted_under_its_name_and_the_others_stay_zero() {
        let counted = Violations::new();
        let violation = epoch_never_falls(Epoch(6), Epoch(5)).unwrap_err();
        assert_eq!(violation.to_string(), "invariant epoch_never_falls (P5) is violated: 5 after 6");
        counted.count(&violation, Some(PartitionId(3)));
        counted.count(&violation, None);
        for (invariant, count) in counted.all() {
            assert_eq!(count, if invariant == Invariant::EpochNeverFalls { 2 } else { 0 }, "{invariant:?}");
        }
        assert_eq!(counted.all().count(), Invariant::ALL.len());
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "invariant conservation (P3) is violated: 7 consumed of 5 records, 6 outcomes")]
    fn a_violation_is_fatal_in_a_debug_build() {
        Violations::new().uphold(conservation(7, 6, 5), None);
    }
}
