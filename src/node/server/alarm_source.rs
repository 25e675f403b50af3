//! Gives the delivery of alarms its view of this node's replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hotspare_config::Config;
use hotspare_delivery::ports::{NoPage, OpenAlarms, PageQuery, Replicas, Tenure};
use hotspare_kafka::{Log, Topic};
use hotspare_machine::replay::ReplayStage;
use hotspare_replica::queries::QueryError;
use hotspare_types::{PartitionId, Role};
use hotspare_windows::changelog::ImportSource;
use hotspare_windows::store::{Query, QueryKind, Store};

use crate::replication::Statuses;

/// The address at which people open the status page, if it is known.
pub(crate) fn page_url(config: &Config) -> Option<String> {
    if !config.delivery.page_url.is_empty() {
        Some(config.delivery.page_url.clone())
    } else if config.http.page {
        crate::http::advertised_url(config)
    } else {
        None
    }
}

pub(crate) struct AlarmSource {
    pub(crate) statuses: Statuses,
    pub(crate) log: Arc<dyn Log>,
}

#[async_trait]
impl Replicas for AlarmSource {
    fn tenures(&self) -> BTreeMap<PartitionId, Tenure> {
        let mut tenures = BTreeMap::new();
        self.statuses.for_each(|partition, status| {
            if status.role != Role::Active {
                return;
            }
            let mut ends = status.own_commit.iter().flat_map(|commit| &commit.ends);
            let tenure = Tenure {
                epoch: status.epoch,
                has_rules: !status.stats.alarms.is_empty(),
                commit_began_at: status.own_commit.as_ref().map(|commit| commit.began_at),
                alarms_end: ends.find(|(topic, _)| *topic == Topic::Alarms).map(|(_, end)| *end),
            };
            tenures.insert(partition, tenure);
        });
        tenures
    }

    fn imported_from(&self, partition: PartitionId) -> Option<ImportSource> {
        self.statuses.get(partition)?.origin?.imported_from.clone()
    }

    async fn confirm_tenure(&self, partition: PartitionId) -> bool {
        self.statuses.confirm_tenure(&*self.log, partition).await
    }

    async fn open_alarms(&self, partition: PartitionId, query: &PageQuery) -> Result<OpenAlarms, NoPage> {
        let status = self.statuses.get(partition).ok_or(NoPage::NotDue)?;
        let replay = status.own_commit.ok_or(NoPage::NotDue)?.replay;
        let is_behind =
            status.origin.zip(status.progress).is_some_and(|(it, at)| it.is_behind_import(at.next_input_offset));
        if replay == Some(ReplayStage::Input) {
            return Err(NoPage::NotDue);
        }
        let kind = QueryKind::Alarms(query.rule.as_deref().map(str::to_owned));
        let query = Query { kind, from: query.from, windows_max: query.count, ..Query::default() };
        let read = move |store: &Store| {
            if store.is_history() {
                return Ok(None);
            }
            let page = store.find_open(&query).map_err(|_| QueryError::OtherState)?;
            let rules =
                store.alarm_counts().into_iter().filter(|count| count.open > 0).map(|count| count.rule).collect();
            Ok(Some(OpenAlarms {
                events: page.alarms,
                next: page.next,
                rules,
                is_partial: replay.is_some() || is_behind,
            }))
        };
        loop {
            // The state may be of any age, because the lease keeps a replaced active from sending what it has read.
            match self.statuses.query(None, partition, read.clone(), Duration::MAX).await {
                Ok(response) if response.role == Role::Active => return response.found.ok_or(NoPage::NotDue),
                // A slow commit keeps the active busy. Giving up would restart the listing at its first page.
                Err(QueryError::Busy) => {}
                _ => return Err(NoPage::Unavailable),
            }
        }
    }
}
