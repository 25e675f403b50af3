//! Reads the open alarms from the changelog, which needs neither a node nor a token.

use std::collections::BTreeSet;

use hotspare_api::responses::AlarmDoc;
use hotspare_config::Config;
use hotspare_kafka::{Topic, Topics};
use hotspare_types::PartitionId;
use hotspare_windows::store::{Query, QueryKind};

use super::BackupError;
use super::changelog::{ProvenState, newest_commit, read_state};

const PAGE_SIZE: usize = 10_000;

/// The ids of the configured cluster's open alarms. There are none without a changelog.
///
/// # Errors
/// A partition cannot know its open alarms yet, or Kafka fails.
pub fn open_alarm_ids(log: &dyn Topics, config: &Config) -> Result<BTreeSet<String>, BackupError> {
    let mut ids = BTreeSet::new();
    for partition in (0..log.partitions(Topic::Changelog)?.unwrap_or(0)).map(PartitionId) {
        let unknown = |why: &str| {
            BackupError::Refused(format!(
                "the open alarms of partition {partition} are not known yet: {why}. Repair: run the command when the cluster has \
                 caught up"
            ))
        };
        if newest_commit(log, partition)?.is_none() {
            continue;
        }
        let ProvenState { store, progress, origin, .. } =
            read_state(log, config, partition)?.ok_or_else(|| unknown("its changelog is incomplete"))?;
        if store.is_history() || origin.is_behind_import(progress.next_input_offset) {
            return Err(unknown("it has yet to replay its input"));
        }
        let mut query = Some(Query { kind: QueryKind::Alarms(None), windows_max: PAGE_SIZE, ..Query::default() });
        while let Some(page) = query.as_ref().and_then(|query| store.find_open(query).ok()) {
            ids.extend(page.alarms.iter().filter_map(|text| serde_json::from_str(text).ok()).map(|it: AlarmDoc| it.id));
            query = query.zip(page.next).map(|(query, next)| Query { from: Some(next), ..query });
        }
    }
    Ok(ids)
}
