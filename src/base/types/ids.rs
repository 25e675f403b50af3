//! Newtypes for the numbers and names that must never be mixed up.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number!(
    /// Number of an input partition and of its changelog partition, from 0.
    PartitionId(u32)
);
number!(
    /// Numbers the tenures of a partition's actives. It only increases, and 0 means that there was no active yet.
    Epoch(u64)
);
number!(
    /// Identifies a node and its disk. Ids are never reused, and 0 means that the node has not joined yet.
    NodeId(u64)
);
number!(
    /// Position in a Kafka partition: that of a record, or of the next record to read.
    Offset(i64)
);

/// Identifies a change of active in logs and traces by partition and epoch, such as `3-43`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventId(pub PartitionId, pub Epoch);

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// Stable name of a node, such as `hotspare-0`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Slot(pub String);

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
