//! The identities of counted readings, where duplicates are looked for.

use std::collections::HashMap;

use super::series::SeriesId;
use crate::formats::Identity;

/// By series, the log time at which each identity's reading was counted.
#[derive(Debug, Default)]
pub(super) struct Identities {
    of_series: HashMap<SeriesId, HashMap<Identity, Remembered>>,
    count: usize,
}

#[derive(Clone, Copy, Debug)]
struct Remembered {
    /// None: it was forgotten in the open batch.
    since_ms: Option<i64>,
    /// Whether the open batch changed it.
    is_touched: bool,
}

impl Identities {
    /// About how many bytes of memory they take; a hash table has an eighth free at least.
    pub(super) fn bytes(&self) -> usize {
        self.count * size_of::<(Identity, Remembered)>() * 8 / 7
    }

    pub(super) fn since_ms(&self, id: SeriesId, identity: &Identity) -> Option<i64> {
        self.of_series.get(&id)?.get(identity)?.since_ms
    }

    pub(super) fn has_any(&self, id: SeriesId) -> bool {
        self.of_series.contains_key(&id)
    }

    /// Those of a series that are not forgotten.
    pub(super) fn of(&self, id: SeriesId) -> impl Iterator<Item = (Identity, i64)> {
        let all = self.of_series.get(&id).into_iter().flatten();
        all.filter_map(|(identity, remembered)| Some((*identity, remembered.since_ms?)))
    }

    /// Remembers or forgets one in the open batch. Gives what it was at the last commit if this is the batch's first change of it.
    pub(super) fn change(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) -> Option<Option<i64>> {
        let remembered = self.of_series.entry(id).or_default().entry(identity).or_insert_with(|| {
            self.count += 1;
            Remembered { since_ms: None, is_touched: false }
        });
        let before = (!remembered.is_touched).then_some(remembered.since_ms);
        *remembered = Remembered { since_ms, is_touched: true };
        before
    }

    /// The open batch is over, and this is what became of one that it changed.
    pub(super) fn settle(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) {
        let Some(all) = self.of_series.get_mut(&id) else { return };
        if since_ms.is_some() {
            all.insert(identity, Remembered { since_ms, is_touched: false });
        } else if all.remove(&identity).is_some() {
            self.count -= 1;
            if all.is_empty() {
                self.of_series.remove(&id);
            }
        }
    }
}
