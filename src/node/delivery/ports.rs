//! What delivery needs from the node, from Kafka and from a receiver. The simulation replaces Kafka and the receiver.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use hotspare_kafka::{GroupOffset, LogError, OffsetSpec, Reader};
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::ImportSource;
use hotspare_windows::store::Cursor;

use crate::alert::{Labels, Listed, Update};
use crate::event::Event;
use crate::failure::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Alertmanager,
    Webhook,
}

/// The connections for one receiver.
pub struct Route {
    /// The name in the status and the metrics.
    pub name: String,
    pub kind: Kind,
    pub transport: Arc<dyn Transport>,
    pub topic: Arc<dyn AlarmTopic>,
    pub positions: Arc<dyn Positions>,
}

/// This node's time as the active of a partition. The node may not know yet that it has been replaced.
#[derive(Clone, Copy, Debug)]
pub struct Tenure {
    pub epoch: Epoch,
    pub has_rules: bool,
    /// When the last acknowledged commit of this tenure began. No successor had fenced the node then.
    pub commit_began_at: Option<Instant>,
    /// The offset in the alarm topic after that commit. `None` if the active does not write to that topic.
    pub alarms_end: Option<Offset>,
}

#[derive(Clone, Debug, Default)]
pub struct PageQuery {
    /// `None` matches all rules.
    pub rule: Option<Arc<str>>,
    pub from: Option<Cursor>,
    /// The approximate page size.
    pub count: usize,
}

pub struct OpenAlarms {
    /// The `raised` events.
    pub events: Vec<String>,
    pub next: Option<Cursor>,
    /// All rules that have open alarms.
    pub rules: Vec<Arc<str>>,
    /// After a restore or an import, a receiver can have further open alarms, which the state will raise again or clear.
    pub is_partial: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoPage {
    /// The active is still reading old input, or replaying input after a restore.
    NotDue,
    /// The replica is no longer the active, or the cursor is stale.
    Unavailable,
}

#[async_trait]
pub trait Replicas: Send + Sync + 'static {
    fn tenures(&self) -> BTreeMap<PartitionId, Tenure>;

    /// The cluster whose backup was imported into this partition.
    fn imported_from(&self, partition: PartitionId) -> Option<ImportSource>;

    /// Checks that the changelog has no commit of a successor. This needs Kafka, but no quorum.
    async fn confirm_tenure(&self, partition: PartitionId) -> bool;

    async fn open_alarms(&self, partition: PartitionId, query: &PageQuery) -> Result<OpenAlarms, NoPage>;
}

#[async_trait]
pub trait AlarmTopic: Send + Sync {
    /// The log start offset and the last stable offset.
    async fn range(&self, partition: PartitionId) -> Result<(Offset, Offset), LogError>;

    async fn offset(&self, partition: PartitionId, spec: OffsetSpec) -> Result<Offset, LogError>;

    async fn kafka_cluster_id(&self) -> Result<String, LogError>;

    fn reader(&self) -> Result<Box<dyn Reader>, LogError>;
}

#[async_trait]
pub trait Positions: Send + Sync {
    async fn load(&self, partition: PartitionId) -> Result<Option<GroupOffset>, LogError>;

    async fn store(&self, partition: PartitionId, position: GroupOffset) -> Result<(), LogError>;

    /// When this node first used the address, even before a restart. This distinguishes a lost position from a new webhook.
    async fn first_use_ms(&self, address: u32) -> Option<i64>;
}

#[async_trait]
pub trait Transport: Send + Sync {
    /// Reloads the URL, the secrets and the certificates. Returns a hash of the URL.
    async fn read_files(&self) -> Result<u32, String>;

    /// Fails unless the URL still has the hash `address`. A new URL has its own position, and must not get this event.
    async fn post_event(&self, event: Arc<Event>, webhook_id: String, address: u32) -> Result<(), Failure>;

    async fn post_alerts(&self, updates: Vec<Update>) -> Result<(), Failure>;

    /// Alertmanager's start time, if its status is available.
    async fn start_time(&self) -> Option<String>;

    /// The firing alerts with these labels, including silenced ones.
    async fn list_alerts(&self, selector: Labels) -> Result<Vec<Listed>, Failure>;
}
