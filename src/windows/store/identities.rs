//! The deduplication keys (`Identity`) of aggregated readings.

use std::collections::HashMap;
use std::hash::Hash;

use super::ids::SeriesId;
use super::work;
use hotspare_readings::Identity;

/// The memory of a hash map besides its buckets.
const MAP_OVERHEAD: usize = 48;

/// Maps each series and deduplication key to the log time at which its reading was aggregated.
#[derive(Debug, Default)]
pub(super) struct Identities {
    by_series: HashMap<SeriesId, SeriesKeys>,
    /// The total capacity of the inner maps.
    capacity: usize,
    /// The number of keys, including the open batch.
    len: u64,
}

#[derive(Debug, Default)]
struct SeriesKeys {
    all: HashMap<Identity, IdentityState>,
    /// The number of keys that the open batch has not removed.
    len: u64,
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
        let outer = self.by_series.capacity() * size_of::<(SeriesId, SeriesKeys)>();
        (outer + self.capacity * (size_of::<(Identity, IdentityState)>() + 1)) * 8 / 7
            + self.by_series.len() * MAP_OVERHEAD
    }

    pub(super) fn since_ms(&self, id: SeriesId, identity: &Identity) -> Option<i64> {
        self.by_series.get(&id)?.all.get(identity)?.since_ms
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn len_of(&self, id: SeriesId) -> u64 {
        self.by_series.get(&id).map_or(0, |keys| keys.len)
    }

    pub(super) fn has_any(&self, id: SeriesId) -> bool {
        self.by_series.contains_key(&id)
    }

    /// Returns the deduplication keys of a series, each with the log time at which it was added.
    pub(super) fn of(&self, id: SeriesId) -> impl Iterator<Item = (Identity, i64)> {
        let all = self.by_series.get(&id).into_iter().flat_map(|keys| &keys.all);
        all.filter_map(|(identity, state)| Some((*identity, state.since_ms?)))
    }

    /// Adds a deduplication key, or removes it if `since_ms` is `None`. The key's first change in a batch returns its committed
    /// log time, for rollback.
    pub(super) fn change(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) -> Option<Option<i64>> {
        match self.replace(id, identity, Some(IdentityState { since_ms, is_touched: true })) {
            Some(old) => (!old.is_touched).then_some(old.since_ms),
            None => Some(None),
        }
    }

    /// Sets the committed log time of a deduplication key, and returns the previous one. `None` drops the key.
    pub(super) fn finalize(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) -> Option<i64> {
        self.replace(id, identity, since_ms.map(|_| IdentityState { since_ms, is_touched: false }))?.since_ms
    }

    fn replace(&mut self, id: SeriesId, identity: Identity, state: Option<IdentityState>) -> Option<IdentityState> {
        work::step(0);
        let SeriesKeys { all, len } = self.by_series.entry(id).or_default();
        self.capacity -= all.capacity();
        let old = match state {
            Some(state) => all.insert(identity, state),
            None => all.remove(&identity),
        };
        let count = |state: Option<IdentityState>| u64::from(state.is_some_and(|state| state.since_ms.is_some()));
        self.len = self.len + count(state) - count(old);
        *len = *len + count(state) - count(old);
        if all.is_empty() {
            self.by_series.remove(&id);
            shrink(&mut self.by_series);
        } else {
            shrink(all);
            self.capacity += all.capacity();
        }
        old
    }
}

fn shrink<K: Eq + Hash, V>(map: &mut HashMap<K, V>) {
    if map.len() < map.capacity() / 8 {
        map.shrink_to(2 * map.len());
    }
}
