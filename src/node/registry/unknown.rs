//! Decides which schema ids are unknown without another request.
//!
//! A producer registers a schema before it writes a record with its id, and the registry's other instances learn of it a little later.
//! So "unknown" holds for all records that were in the partition some seconds before the request, and for no later record. A cache
//! with a time limit would reject good records.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hotspare_readings::SchemaId;
use hotspare_types::Offset;

const REMEMBERED_MAX: usize = 4096;
/// More different unknown ids than this are a flood.
const FLOOD_IDS: usize = 64;
/// In a flood, this many unknown ids between the highest known id and a new id show that the new id is not assigned yet.
const LOWER_IDS: usize = 8;
/// Confluent Cloud assigns ids above this number, so lower ids say nothing about them.
const CLOUD_IDS_ABOVE: SchemaId = SchemaId::Number(100_000);

/// How long an instance of the registry may lack a schema that another one has registered.
const LAG_MAX: Duration = Duration::from_secs(5);

/// The recent end offsets of a partition. They show how old a record is at least, whatever its timestamp says. All ids share them,
/// so many unknown ids wait together.
pub(crate) struct RecentEnds {
    pub(crate) lag_max: Duration,
    /// Oldest first. Only the first one may be older than `lag_max`.
    ends: VecDeque<(Instant, Offset)>,
}

impl Default for RecentEnds {
    fn default() -> Self {
        Self { lag_max: LAG_MAX, ends: VecDeque::new() }
    }
}

impl RecentEnds {
    /// Records that the partition had reached `end` by `now`. Returns the offset before which the records are so old that every
    /// instance must have their schemas.
    pub(crate) fn settle(&mut self, now: Instant, end: Offset) -> Offset {
        // After a truncation, new records take the old offsets.
        self.ends.iter_mut().for_each(|(_, earlier)| *earlier = end.min(*earlier));
        self.ends.push_back((now, end));
        let Some(newest) = self.ends.iter().rposition(|(at, _)| now - *at >= self.lag_max) else { return Offset(0) };
        self.ends.drain(..newest);
        self.ends[0].1
    }
}

/// Each unknown id, with the offset before which it is unknown.
#[derive(Debug, Default)]
pub(crate) struct UnknownIds(BTreeMap<SchemaId, Offset>);

impl UnknownIds {
    pub(crate) fn insert(&mut self, id: SchemaId, end: Offset) {
        if self.0.len() >= REMEMBERED_MAX {
            self.0.clear();
        }
        self.0.insert(id, end);
    }

    /// Whether the id is unknown for the record at this offset. Registries assign numbers in ascending order, which answers
    /// most ids of a flood.
    pub(crate) fn covers(&self, id: SchemaId, offset: Offset, known: impl Iterator<Item = SchemaId>) -> bool {
        if self.0.get(&id).is_some_and(|end| offset < *end) {
            return true;
        }
        if self.0.len() <= FLOOD_IDS || matches!(id, SchemaId::Guid(_)) {
            return false;
        }
        let floor = known.chain((id > CLOUD_IDS_ABOVE).then_some(CLOUD_IDS_ABOVE)).max();
        let lower = self.0.range(..id).filter(|(lower, end)| Some(**lower) > floor && offset < **end);
        lower.take(LOWER_IDS).count() == LOWER_IDS
    }
}

#[cfg(test)]
mod tests {
    use hotspare_readings::SchemaId::Number;

    use super::*;

    #[test]
    fn records_settle_when_they_have_been_in_the_partition_for_some_seconds() {
        let (start, mut ends) = (Instant::now(), RecentEnds::default());
        let seen = [(0, 10), (1, 20), (4, 30), (5, 40), (5, 40), (6, 50), (60, 90), (61, 45), (62, 95)];
        let settled = seen.map(|(seconds, end)| ends.settle(start + Duration::from_secs(seconds), Offset(end)).0);
        assert_eq!(settled, [0, 0, 0, 10, 10, 20, 50, 45, 45]);
    }

    #[test]
    fn a_flood_of_different_ids_needs_few_requests_and_spares_assigned_ids() {
        let (mut unknown, known) = (UnknownIds::default(), || [Number(500)].into_iter());
        for id in (1..=100_000u32).map(|number| Number(number.wrapping_mul(2_654_435_761))) {
            if !unknown.covers(id, Offset(0), known()) {
                unknown.insert(id, Offset(1));
                assert!(unknown.0.len() < 200);
            }
        }
        (1..100).for_each(|deleted| unknown.insert(Number(deleted), Offset(1)));
        for assigned in [499, 501, 9000, 100_001] {
            assert!(!unknown.covers(Number(assigned), Offset(0), known()), "{assigned}");
        }
        assert!(!unknown.covers(Number(2_000_000_000), Offset(1), known()), "a later record needs a new request");
    }
}
