//! Identifiers of series and windows within a store.

use hotspare_types::hash_table::Entry;

/// Identifies a series within a store. The id may be reused after the series is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SeriesId(pub(crate) u32);

impl SeriesId {
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

/// An index entry. It stores the hash, so that the index can grow without reading names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexEntry {
    pub(crate) hash: u32,
    pub(crate) slot: u32,
}

impl Entry for IndexEntry {
    /// Marks an empty hash bucket. No series has the id `u32::MAX`.
    const NONE: Self = Self { hash: 0, slot: u32::MAX };

    #[inline]
    fn is_none(&self) -> bool {
        self.slot == u32::MAX
    }

    #[inline]
    fn hash(&self) -> u32 {
        self.hash
    }
}

/// The entries of one kind that a series holds for one `[[window]]` table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane {
    /// At most 14, because a lane is stored in one byte.
    pub(crate) kind: u8,
    /// The index of the `[[window]]` table, at most 15.
    pub(crate) definition: u8,
}

impl Lane {
    pub(crate) const fn windows(definition: u8) -> Self {
        Self { kind: 0, definition }
    }
}

/// Identifies an entry within its series by its lane and its time.
pub(crate) type EntryId = (Lane, i64);

pub(crate) const FIRST_ID: EntryId = (Lane::windows(0), i64::MIN);
/// Sorts after the id of every entry.
pub(crate) const END_ID: EntryId = (Lane { kind: u8::MAX, definition: 0 }, 0);

/// Returns the smallest id after this one.
pub(crate) fn successor((lane, time_ms): EntryId) -> EntryId {
    match time_ms.checked_add(1) {
        Some(time_ms) => (lane, time_ms),
        None => (Lane { definition: lane.definition + 1, ..lane }, i64::MIN),
    }
}
