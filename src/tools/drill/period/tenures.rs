//! Which node was the active of a partition, and when the partition processed nothing.

use std::ops::Range;

use hotspare_cluster_core::history::{EventResult, Outage};
use hotspare_types::{PartitionId, Slot, WallTime};

use super::Period;

impl Period {
    fn clip(&self, span: Range<WallTime>) -> Option<Range<WallTime>> {
        let clipped = span.start.max(self.covered.start)..span.end.min(self.covered.end);
        (!clipped.is_empty()).then_some(clipped)
    }

    /// Each tenure lasts until the next one, so it includes the outage at its end. A promotion that did not succeed begins none.
    pub(crate) fn tenures(&self, partition: PartitionId) -> Vec<(&Slot, Range<WallTime>)> {
        let events = self.history.events.iter().filter(|event| event.partition == partition);
        // The promotion of the first active may have been trimmed from the history.
        let first = events.clone().next().and_then(|first| first.from.as_ref());
        let mut starts = Vec::from_iter(first.map(|node| (&node.slot, self.covered.start)));
        let promotions = events.filter(|event| event.result == EventResult::Success);
        starts.extend(promotions.map(|event| (&event.to.slot, event.resumed_at.unwrap_or(event.at))));
        let ends = starts.iter().skip(1).map(|(_, start)| *start).chain([self.covered.end]);
        starts.iter().zip(ends).filter_map(|((slot, start), end)| Some((*slot, self.clip(*start..end)?))).collect()
    }

    /// An outage of several partitions lasts as long as the slowest, so this takes the partition's own records. They may overlap.
    pub(crate) fn stops(&self, partition: PartitionId) -> Vec<Range<WallTime>> {
        let events = self.history.events.iter().filter(|event| event.partition == partition);
        let promotions = Outage::all(events, []).into_iter().map(|outage| outage.at..outage.until);
        let standstills = self.history.standstills.iter().filter(|it| it.partitions.contains(&partition));
        let ongoing = self.history.ongoing.iter().filter(|it| it.partitions.contains(&partition));
        let all = promotions.chain(standstills.map(|it| it.at..it.until));
        all.chain(ongoing.map(|it| it.at..self.history.now)).filter_map(|span| self.clip(span)).collect()
    }
}
