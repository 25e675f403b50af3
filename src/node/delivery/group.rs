//! Stores a receiver's positions in its consumer group.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hotspare_config::Sections;
use hotspare_kafka::{GroupOffset, KafkaLog, KafkaOptions, LogError, Topic};
use hotspare_os::{atomic_file, wall_clock_ms};
use hotspare_types::PartitionId;
use tokio::sync::Mutex;

use crate::ports::Positions;

/// The limit for the fetched bytes that wait for each reader.
const FETCHED_BYTES_MAX: u64 = 512 << 10;
/// A disk that hangs must not stop the delivery.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Group {
    pub(crate) log: Arc<KafkaLog>,
    /// Holds the webhook's address and the time of its first use.
    file: PathBuf,
    first_use: Mutex<Option<(u32, Option<i64>)>>,
}

impl Group {
    pub(crate) fn new(config: &Sections, receiver: &str) -> Result<Self, LogError> {
        let options = KafkaOptions {
            group_id: format!("{}-delivery-{receiver}", config.kafka.group_id),
            statistics_interval: Duration::ZERO,
            changelog_bytes_max: FETCHED_BYTES_MAX,
            ..config.kafka_options()
        };
        let log = Arc::new(KafkaLog::new(options)?);
        Ok(Self { log, file: config.node.data_dir.join("webhook.json"), first_use: Mutex::default() })
    }
}

fn read_or_record_first_use(file: &Path, address: u32) -> i64 {
    let bytes = std::fs::read(file).unwrap_or_default();
    if let Ok((stored, time_ms)) = serde_json::from_slice::<(u32, i64)>(&bytes)
        && stored == address
    {
        return time_ms;
    }
    let now_ms = wall_clock_ms();
    if let Err(error) = atomic_file::write(file, format!("[{address},{now_ms}]").as_bytes()) {
        tracing::warn!(file = %file.display(), %error, "cannot record the first use of the webhook");
    }
    now_ms
}

#[async_trait]
impl Positions for Group {
    async fn load(&self, partition: PartitionId) -> Result<Option<GroupOffset>, LogError> {
        self.log.group_offset(Topic::Alarms, partition).await
    }

    async fn store(&self, partition: PartitionId, position: GroupOffset) -> Result<(), LogError> {
        self.log.commit_group_offset(Topic::Alarms, partition, position).await
    }

    async fn first_use_ms(&self, address: u32) -> Option<i64> {
        let mut first_use = self.first_use.lock().await;
        if let Some((known, time_ms)) = *first_use
            && known == address
        {
            return time_ms;
        }
        let file = self.file.clone();
        let job = tokio::task::spawn_blocking(move || read_or_record_first_use(&file, address));
        let time_ms = tokio::time::timeout(DISK_TIMEOUT, job).await.ok().and_then(Result::ok);
        *first_use = Some((address, time_ms));
        time_ms
    }
}
