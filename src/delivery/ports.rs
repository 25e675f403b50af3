//! What delivery needs to know about the node's replicas.

use std::collections::BTreeSet;

use async_trait::async_trait;
use hotspare_types::PartitionId;
use hotspare_windows::store::Cursor;

#[async_trait]
pub trait Replicas: Send + Sync + 'static {
    /// The partitions of which this node is the active.
    fn actives(&self) -> BTreeSet<PartitionId>;

    fn has_rules(&self, partition: PartitionId) -> bool;

    /// A page of about `count` open alarms. `None` unless the replica is known to be current.
    async fn open_alarms(&self, partition: PartitionId, from: Option<Cursor>, count: usize) -> Option<OpenAlarms>;
}

pub struct OpenAlarms {
    /// The `raised` events.
    pub events: Vec<String>,
    pub next: Option<Cursor>,
    /// Whether the partition is still reading its history.
    pub is_history: bool,
}
