//! Loads the node's configuration again and again, with the files that it names, as a restart would.
//!
//! The replicas follow the cluster's settings, so a new file changes only what the node compares them with.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_os::{services, thread};

use crate::NodeError;
use crate::health::{Health, LoadedConfig};

const READ_EVERY: Duration = Duration::from_millis(500);
/// A change of the main file is loaded at once. The files that it names are loaded at this interval.
const LOAD_EVERY: Duration = Duration::from_secs(5);

type CheckFiles = fn(&Config) -> Result<(), NodeError>;

/// Watches until the process ends. Files are read by their names, because editors and Kubernetes replace them.
pub(crate) fn start(running: Arc<Config>, health: Arc<Health>, check_files: CheckFiles) -> std::io::Result<()> {
    // A pipe cannot be read again.
    let Some(path) = running.path().filter(|path| path.is_file()).map(ToOwned::to_owned) else { return Ok(()) };
    let watch = move || {
        let mut known = None;
        let mut loaded_at = Instant::now();
        loop {
            thread::sleep(READ_EVERY);
            let contents = std::fs::read(&path).ok();
            if known != contents || loaded_at.elapsed() >= LOAD_EVERY {
                health.set_config(reload(&running, &health, check_files));
                known = contents;
                loaded_at = Instant::now();
            }
        }
    };
    services::spawn_thread("config-watch", watch).map(drop)
}

/// Logs what differs from the last load.
fn reload(running: &Config, health: &Health, check_files: CheckFiles) -> LoadedConfig {
    let before = health.config();
    let config = match load(running, check_files) {
        Ok(config) => config,
        Err(errors) => {
            if before.errors.as_ref() != Some(&errors) {
                tracing::warn!(errors, "the configuration file is invalid, so this node could not restart");
            }
            return LoadedConfig { errors: Some(errors), ..before };
        }
    };
    if health.set_file_settings(config.settings()) {
        tracing::info!("the settings in the configuration file have changed; hotspare config apply applies them");
    }
    let changed = &settings(running) ^ &settings(&config);
    let keys: BTreeSet<_> =
        changed.into_iter().map(|(key, _)| key.to_owned()).filter(|key| needs_restart(key)).collect();
    if !keys.is_empty() && keys != before.restart_keys {
        tracing::warn!(?keys, "these changes of the configuration file take effect when this node restarts");
    }
    LoadedConfig { restart_keys: keys, errors: None }
}

fn load(running: &Config, check_files: CheckFiles) -> Result<Config, String> {
    let config = running.reload().map_err(|errors| errors.to_string())?;
    check_files(&config).map_err(|error| error.to_string())?;
    Ok(config)
}

fn settings(config: &Config) -> BTreeSet<(&str, &str)> {
    config.effective_settings().iter().map(|setting| (setting.key.as_str(), setting.value.as_str())).collect()
}

/// Whether `hotspare config apply` does not change this key.
fn needs_restart(key: &str) -> bool {
    !matches!(key.split(['.', '[']).next(), Some("input" | "window" | "output" | "alarm" | "devices"))
        || matches!(key, "input.start" | "input.adopt_automatically")
}
