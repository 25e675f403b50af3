//! Decides which schema ids are unknown without another request.
//!
//! A producer registers a schema before it writes a record with its id. So "unknown" holds for all records that were in the
//! partition before the request, and for no later record. A cache with a time limit would reject good records.

use std::collections::BTreeMap;

use hotspare_types::Offset;
use hotspare_windows::formats::SchemaId;

const REMEMBERED_MAX: usize = 4096;
/// More different unknown ids than this are a flood.
const FLOOD_IDS: usize = 64;
/// In a flood, this many unknown ids between the highest known id and a new id show that the new id is not assigned yet.
const LOWER_IDS: usize = 8;
/// Confluent Cloud assigns ids above this number, so lower ids say nothing about them.
const CLOUD_IDS_ABOVE: SchemaId = SchemaId::Number(100_000);

/// Each unknown id, with the end offset that the partition had before the request.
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
    use hotspare_windows::formats::SchemaId::Number;

    use super::*;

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
