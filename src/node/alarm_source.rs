//! Gives the delivery of alarms its view of this node's replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hotspare_delivery::{OpenAlarms, Replicas};
use hotspare_kafka::Log;
use hotspare_replica::queries::QueryError;
use hotspare_types::{PartitionId, Role};
use hotspare_windows::store::{Cursor, Query, QueryKind, Store};

use crate::replication::Statuses;

/// An active that was replaced without noticing must not send its open alarms.
const AGE_MAX: Duration = Duration::from_secs(1);

pub(crate) struct AlarmSource {
    pub(crate) statuses: Statuses,
    pub(crate) log: Arc<dyn Log>,
}

#[async_trait]
impl Replicas for AlarmSource {
    fn actives(&self) -> BTreeSet<PartitionId> {
        let mut actives = BTreeSet::new();
        self.statuses.for_each(|partition, status| {
            actives.extend((status.role == Role::Active).then_some(partition));
        });
        actives
    }

    fn has_rules(&self, partition: PartitionId) -> bool {
        self.statuses.get(partition).is_some_and(|status| !status.alarms.is_empty())
    }

    async fn open_alarms(&self, partition: PartitionId, from: Option<Cursor>, count: usize) -> Option<OpenAlarms> {
        let query = Query { kind: QueryKind::Alarms(None), from, windows_max: count, ..Query::default() };
        let read = move |store: &Store| {
            let page = store.find_open(&query).map_err(|_| QueryError::OtherState)?;
            Ok(OpenAlarms { events: page.alarms, next: page.next, is_history: store.is_history() })
        };
        let response = self.statuses.query(Some(Arc::clone(&self.log)), partition, read, AGE_MAX).await.ok()?;
        (response.role == Role::Active).then_some(response.found)
    }
}
