//! The deduplication keys (`Identity`) of aggregated readings.

use std::collections::HashMap;

use super::ids::SeriesId;
use crate::formats::Identity;

/// Maps each series and deduplication key to the log time at which its reading was aggregated.
#[derive(Debug, Default)]
pub(super) struct Identities {
    by_series: HashMap<SeriesId, HashMap<Identity, IdentityState>>,
    count: usize,
}

#[derive(Clone, Copy, Debug)]
struct IdentityState {
    /// The log time at which the deduplication key was added, or `None` if the uncommitted batch has removed it.
    since_ms: Option<i64>,
    /// Whether the uncommitted batch has added or removed this deduplication key.
    is_touched: bool,
}

impl Identities {
    /// The approximate memory use, assuming a load factor of 7/8.
    pub(super) fn bytes(&self) -> usize {
        self.count * size_of::<(Identity, IdentityState)>() * 8 / 7
    }

    pub(super) fn since_ms(&self, id: SeriesId, identity: &Identity) -> Option<i64> {
        self.by_series.get(&id)?.get(identity)?.since_ms
    }

    pub(super) fn has_any(&self, id: SeriesId) -> bool {
        self.by_series.contains_key(&id)
    }

    /// Returns the deduplication keys of a series, each with the log time at which it was added.
    pub(super) fn of(&self, id: SeriesId) -> impl Iterator<Item = (Identity, i64)> {
        let all = self.by_series.get(&id).into_iter().flatten();
        all.filter_map(|(identity, state)| Some((*identity, state.since_ms?)))
    }

    /// Adds a deduplication key, or removes it if `since_ms` is `None`. The key's first change in a batch returns its committed
    /// log time, for rollback.
    pub(super) fn change(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) -> Option<Option<i64>> {
        let state = self.by_series.entry(id).or_default().entry(identity).or_insert_with(|| {
            self.count += 1;
            IdentityState { since_ms: None, is_touched: false }
        });
        let before = (!state.is_touched).then_some(state.since_ms);
        *state = IdentityState { since_ms, is_touched: true };
        before
    }

    /// Sets the log time of a changed deduplication key after a commit or a rollback. `None` drops the key.
    pub(super) fn finalize(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) {
        let Some(all) = self.by_series.get_mut(&id) else { return };
        if since_ms.is_some() {
            all.insert(identity, IdentityState { since_ms, is_touched: false });
        } else if all.remove(&identity).is_some() {
            self.count -= 1;
            if all.is_empty() {
                self.by_series.remove(&id);
            }
        }
    }
}
