//! Tells for how long a grown input topic holds the silence of its devices. SEMANTICS 7.
//!
//! A device that has moved to a new partition looks silent in its old one, until the Raft leader has it released there.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_cluster_core::view::View;

/// If the new partitions are not read by then, a device that is really silent must be reported again.
const HOLD_MAX: Duration = Duration::from_hours(1);

/// The partitions of a topic that the cluster reads. A cluster with one topic calls it "".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) adopted: usize,
    pub(super) existing: usize,
}

pub(super) fn counts(view: &View, has_several_topics: bool) -> BTreeMap<String, Counts> {
    let mut topics = BTreeMap::<_, Counts>::new();
    for partition in &view.partitions {
        let topic = partition.input.as_ref().filter(|_| has_several_topics).map_or("", |input| &input.topic);
        topics.entry(topic).or_default().adopted += 1;
    }
    for (topic, counts) in &mut topics {
        let existing = if has_several_topics {
            view.proposed_inputs().iter().filter(|input| input.topic == *topic).count()
        } else {
            view.partitions_of_input.unwrap_or(0) as usize
        };
        counts.existing = existing.max(counts.adopted);
    }
    topics.into_iter().map(|(topic, counts)| (topic.to_owned(), counts)).collect()
}

#[derive(Default)]
pub(super) struct Growth {
    /// The most partitions that each topic has had.
    known: BTreeMap<String, usize>,
    grown_at: BTreeMap<String, Instant>,
}

impl Growth {
    /// `is_settled` says whether the leader has searched all adopted partitions, and found nothing to release.
    pub(super) fn observe(&mut self, topics: &BTreeMap<String, Counts>, is_settled: bool, now: Instant) {
        for (topic, counts) in topics {
            let known = self.known.entry(topic.clone()).or_insert(counts.adopted);
            if counts.existing > *known {
                *known = counts.existing;
                self.grown_at.entry(topic.clone()).or_insert(now);
            }
            if is_settled && counts.adopted >= *known {
                self.grown_at.remove(topic);
            }
        }
        self.grown_at.retain(|_, at| now - *at < HOLD_MAX);
    }

    pub(super) fn grown_at(&self, topic: &str) -> Option<Instant> {
        self.grown_at.get(topic).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the topic is held after each observation: the minute, the adopted and the existing partitions, and `is_settled`.
    fn held<const N: usize>(steps: [(u64, usize, usize, bool); N]) -> [bool; N] {
        let begin = Instant::now();
        let mut growth = Growth::default();
        steps.map(|(minute, adopted, existing, is_settled)| {
            let topics = BTreeMap::from([("t".to_owned(), Counts { adopted, existing })]);
            growth.observe(&topics, is_settled, begin + Duration::from_mins(minute));
            growth.grown_at("t").is_some()
        })
    }

    #[test]
    fn a_topic_is_held_from_its_growth_until_its_devices_are_released() {
        let steps = [(0, 2, 2, false), (1, 2, 4, true), (2, 4, 4, false), (3, 4, 4, true), (4, 4, 4, false)];
        assert_eq!(held(steps), [false, true, true, false, false]);
        assert_eq!(held([(0, 2, 2, true), (1, 4, 4, false)]), [false, true], "this node has missed the adoption");
    }

    #[test]
    fn a_hold_ends_after_an_hour() {
        let steps = [(0, 2, 4, true), (59, 2, 4, true), (60, 2, 4, true), (61, 2, 4, true)];
        assert_eq!(held(steps), [true, true, false, false]);
    }
}
