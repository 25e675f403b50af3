//! Notices changes of the node's configuration file.
//!
//! The replicas follow the cluster's settings, so a new file changes only what the node compares them with.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hotspare_config::Config;
use hotspare_system::{services, thread};

use crate::health::Health;

const READ_EVERY: Duration = Duration::from_millis(500);

/// Watches the file until the process ends. It is read by its name, because editors and Kubernetes replace it.
pub(crate) fn start(running: Arc<Config>, health: Arc<Health>) -> std::io::Result<()> {
    let watch = move || {
        let mut known = None;
        loop {
            thread::sleep(READ_EVERY);
            let contents = running.path().and_then(|path| std::fs::read(path).ok());
            if known.as_ref() != Some(&contents) {
                known = Some(contents);
                reload(&running, &health);
            }
        }
    };
    services::spawn_thread("config-watch", watch).map(drop)
}

fn reload(running: &Config, health: &Health) {
    let config = match running.reload() {
        Ok(config) => config,
        Err(errors) => {
            return tracing::warn!(%errors, "the configuration file is invalid, so this node could not restart");
        }
    };
    let hash = config.semantics().settings_hash();
    if hash != health.configured_hash() {
        health.set_configured_hash(hash);
        tracing::info!("the settings in the configuration file have changed; hotspare config apply applies them");
    }
    let settings = |config: &Config| -> BTreeSet<_> {
        config.effective_settings().iter().map(|it| (it.key.clone(), it.value.clone())).collect()
    };
    let (old, new) = (settings(running), settings(&config));
    let changed = old.symmetric_difference(&new).map(|(key, _)| key.as_str());
    let keys: BTreeSet<_> = changed.filter(|key| needs_restart(key)).collect();
    if !keys.is_empty() {
        tracing::warn!(?keys, "these changes of the configuration file take effect when this node restarts");
    }
}

/// Whether `hotspare config apply` does not change this key.
fn needs_restart(key: &str) -> bool {
    !matches!(key.split(['.', '[']).next(), Some("input" | "window" | "output" | "alarm"))
        || matches!(key, "input.start" | "input.adopt_automatically")
}
