//! Counts lost, duplicated and wrong results, and keeps the first examples of each kind.

use hotspare_types::PartitionId;
use serde::Serialize;

const EXAMPLES_MAX: usize = 5;

/// One difference between the results in Kafka and the recomputed results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Example {
    pub partition: PartitionId,
    /// The kind of result that differs: `final`, `change`, `dead_letter`, `alarm`, `entry`, `progress`, `counters`, `digest` or `reading`.
    pub what: &'static str,
    /// The offset of the record in its topic, if the record exists.
    pub offset: Option<i64>,
    /// The recomputed result, if there is one.
    pub expected: Option<String>,
    /// The content found in Kafka, if available.
    pub found: Option<String>,
    /// Describes the difference.
    pub note: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Examples {
    pub lost: Vec<Example>,
    pub duplicated: Vec<Example>,
    pub wrong: Vec<Example>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub lost: u64,
    pub duplicated: u64,
    /// The number of results in Kafka that differ from their recomputed counterpart or have none.
    pub wrong: u64,
    pub examples: Examples,
}

impl Findings {
    #[must_use]
    pub fn is_clean(&self) -> bool {
        (self.lost, self.duplicated, self.wrong) == (0, 0, 0)
    }

    pub(super) fn lost(&mut self, example: impl FnOnce() -> Example) {
        self.lost += 1;
        keep(&mut self.examples.lost, example);
    }

    pub(super) fn duplicated(&mut self, example: impl FnOnce() -> Example) {
        self.duplicated += 1;
        keep(&mut self.examples.duplicated, example);
    }

    pub(super) fn wrong(&mut self, example: impl FnOnce() -> Example) {
        self.wrong += 1;
        keep(&mut self.examples.wrong, example);
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.wrong += other.wrong;
        let Examples { lost, duplicated, wrong } = other.examples;
        for (kept, more) in [
            (&mut self.examples.lost, lost),
            (&mut self.examples.duplicated, duplicated),
            (&mut self.examples.wrong, wrong),
        ] {
            let free = EXAMPLES_MAX.saturating_sub(kept.len());
            kept.extend(more.into_iter().take(free));
        }
    }
}

fn keep(examples: &mut Vec<Example>, example: impl FnOnce() -> Example) {
    if examples.len() < EXAMPLES_MAX {
        examples.push(example());
    }
}

pub(super) fn lossy_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
