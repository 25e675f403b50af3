//! Reads the settings in force from the changelog.

use std::sync::Arc;

use hotspare_config::Config;
use hotspare_kafka::{Log, LogError, Topic};
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::effective_settings;
use hotspare_types::PartitionId;
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;

/// The settings in a partition's last commit, or else the configured ones.
pub fn recorded_settings(log: &dyn Log, config: &Config, partition: PartitionId) -> Result<Arc<Settings>, LogError> {
    if log.partitions(Topic::Changelog)?.is_none() {
        return Ok(Arc::clone(config.settings()));
    }
    Ok(block_on(effective_settings::<Store>(log, config.settings(), partition))?.1)
}
