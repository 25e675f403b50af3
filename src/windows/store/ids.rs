//! Identifiers of series and windows within a store.

/// Identifies a series within a store. The id may be reused after the series is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SeriesId(pub(super) u32);

impl SeriesId {
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }
}

/// Identifies a window within its series by the index of its `[[window]]` table and its start time.
pub(super) type WindowId = (u8, i64);
