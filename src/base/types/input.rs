//! Which partition of which input topic each partition of a cluster reads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A partition of an input topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct InputPartition {
    /// The name of the topic.
    pub topic: String,
    /// The partition's number in the topic.
    pub partition: u32,
}

impl InputPartition {
    #[must_use]
    pub fn new(topic: &str, partition: u32) -> Self {
        Self { topic: topic.to_owned(), partition }
    }

    /// Returns the input of each partition of a cluster. `known` keeps its numbers. The other partitions of `topics` fill its
    /// gaps and then follow it, by topic and number. The result ends at a gap that cannot be filled.
    pub fn number(known: impl IntoIterator<Item = Option<Self>>, topics: &BTreeMap<String, u32>) -> Vec<Self> {
        let known = Vec::from_iter(known);
        let taken: BTreeSet<_> = known.iter().flatten().cloned().collect();
        let all = topics.iter().flat_map(|(topic, count)| (0..*count).map(move |number| Self::new(topic, number)));
        let mut others = all.filter(|input| !taken.contains(input));
        known.into_iter().chain(std::iter::repeat(None)).map_while(|input| input.or_else(|| others.next())).collect()
    }
}

/// Kafka's notation: `freezers-3`.
impl fmt::Display for InputPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbering_only_grows() {
        let number = |known: &[Option<(&str, u32)>], topics: &[(&str, u32)]| {
            let known = known.iter().map(|it| it.map(|(topic, number)| InputPartition::new(topic, number)));
            let topics = topics.iter().map(|(topic, count)| ((*topic).to_owned(), *count)).collect();
            InputPartition::number(known, &topics).iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(number(&[], &[("b", 1), ("a", 2)]), "a-0 a-1 b-0");
        assert_eq!(number(&[Some(("z", 0)), Some(("gone", 0))], &[("a", 1), ("z", 2)]), "z-0 gone-0 a-0 z-1");
        assert_eq!(number(&[None, Some(("a", 1)), None, Some(("b", 0))], &[("a", 2)]), "a-0 a-1");
    }
}
