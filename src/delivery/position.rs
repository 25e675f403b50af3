//! How far a partition's events are delivered. A consumer group for each receiver stores it.

use hotspare_kafka::{GroupOffset, KafkaLog, Log as _, LogError, OffsetSpec, Topic};
use hotspare_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};

/// All but `next` is stored as the metadata of the committed offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Position {
    #[serde(skip)]
    pub(crate) next: Offset,
    /// The events before this offset are older than the receiver.
    pub(crate) live_from: Offset,
    /// The leader epoch before `next`, which reveals a truncation.
    pub(crate) leader_epoch: Option<i32>,
    /// Whether the receiver may lack open alarms, because the topic no longer has their events.
    pub(crate) lacks_open_alarms: bool,
}

pub(crate) async fn look_up(log: &KafkaLog, partition: PartitionId, spec: OffsetSpec) -> Result<Offset, LogError> {
    log.offsets(&[(Topic::Alarms, partition)], spec).await.remove(0)
}

impl Position {
    pub(crate) async fn load(log: &KafkaLog, partition: PartitionId) -> Result<Option<Self>, LogError> {
        // An operator who resets the group's offsets also removes the metadata.
        let parse = |it: GroupOffset| Self { next: it.next, ..serde_json::from_str(&it.metadata).unwrap_or_default() };
        Ok(log.group_offset(Topic::Alarms, partition).await?.map(parse))
    }

    /// The position of a receiver that has existed since this time.
    pub(crate) async fn first(log: &KafkaLog, partition: PartitionId, since_ms: i64) -> Result<Self, LogError> {
        let start = look_up(log, partition, OffsetSpec::Start).await?;
        let stable = look_up(log, partition, OffsetSpec::Stable).await?;
        let since = look_up(log, partition, OffsetSpec::Since(since_ms)).await?;
        let live_from = if since.0 < 0 { stable } else { since.min(stable) };
        Ok(Self { next: start, live_from, leader_epoch: None, lacks_open_alarms: start > Offset(0) })
    }

    pub(crate) async fn store(self, log: &KafkaLog, partition: PartitionId) -> Result<Self, LogError> {
        let offset = GroupOffset { next: self.next, metadata: serde_json::json!(self).to_string() };
        log.commit_group_offset(Topic::Alarms, partition, offset).await.map(|()| self)
    }
}
