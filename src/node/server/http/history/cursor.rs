//! Pages through the lists of the history, newest first. Entries that are added or dropped meanwhile do not shift a page.

use std::str::FromStr;

use hotspare_types::WallTime;

/// Entries of the same millisecond get consecutive keys.
const KEYS_PER_MS: u64 = 1_000;

/// Where a list continues: with the entries that have a lower key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position(u64);

impl Position {
    const START: Self = Self(u64::MAX);
    const END: Self = Self(0);

    /// Returns the next page of a list whose numbers rise, and moves past that page.
    pub(super) fn take_by_number<T>(
        &mut self,
        list: Vec<T>,
        limit: usize,
        mut number: impl FnMut(&T) -> u64,
    ) -> Vec<T> {
        let mut unread: Vec<_> = list.into_iter().map(|entry| (number(&entry), entry)).collect();
        unread.retain(|(key, _)| *key < self.0);
        let page = unread.split_off(unread.len().saturating_sub(limit));
        *self = match page.first() {
            Some((oldest, _)) if !unread.is_empty() => Self(*oldest),
            _ => Self::END,
        };
        page.into_iter().rev().map(|(_, entry)| entry).collect()
    }

    /// Like [`Self::take_by_number`], for a list whose entries have only a time.
    pub(super) fn take_by_time<T>(&mut self, mut list: Vec<T>, limit: usize, at: impl Fn(&T) -> WallTime) -> Vec<T> {
        list.sort_by_key(&at);
        let mut key = 0_u64;
        self.take_by_number(list, limit, |entry| {
            key = at(entry).ms_since(WallTime(0)).saturating_mul(KEYS_PER_MS).max(key.saturating_add(1));
            key
        })
    }
}

/// Where each list continues.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor {
    pub(super) events: Position,
    pub(super) incidents: Position,
    pub(super) standstills: Position,
    pub(super) outages: Position,
    pub(super) operations: Position,
    pub(super) device_changes: Position,
}

impl Cursor {
    fn new([events, incidents, standstills, outages, operations, device_changes]: [Position; 6]) -> Self {
        Self { events, incidents, standstills, outages, operations, device_changes }
    }

    pub(super) fn events_before(seq: u64) -> Self {
        Self { events: Position(seq), ..Self::new([Position::END; 6]) }
    }

    /// Returns `None` if all lists have ended.
    pub(super) fn encode(self) -> Option<String> {
        let positions =
            [self.events, self.incidents, self.standstills, self.outages, self.operations, self.device_changes];
        if positions == [Position::END; 6] {
            return None;
        }
        Some(positions.map(|position| position.0.to_string()).join("-"))
    }
}

impl Default for Cursor {
    fn default() -> Self {
        Self::new([Position::START; 6])
    }
}

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let positions: Result<Vec<_>, _> = text.split('-').map(|key| key.parse().map(Position)).collect();
        positions.map_err(drop)?.try_into().map(Self::new).map_err(drop)
    }
}
