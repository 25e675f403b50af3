//! The timeouts and objectives of the cluster under test.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_api::document::SettingsDoc;
use hotspare_config::Config;
use hotspare_types::units::Timespan;

use super::{Options, ms};

/// How long `stay-away` watches the planner after its timers have expired.
pub(super) const WATCH_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterSettings {
    pub(super) commit_interval: Duration,
    pub(super) is_commit_interval_flexible: bool,
    pub(super) suspect_after: Duration,
    pub(super) stalled_after: Duration,
    pub(super) objective: Duration,
    pub(super) objective_silent: Duration,
    pub(super) shutdown_timeout: Duration,
    rebalance_after: Duration,
    pub(super) protected_within: Duration,
}

impl ClusterSettings {
    /// Takes the settings from a node's status. The drill's own configuration fills in what older nodes do not report.
    pub(super) fn new(reported: &SettingsDoc, config: &Config, options: &Options) -> Self {
        let choose = |reported_ms: Option<f64>, own: Timespan| {
            let reported = reported_ms.and_then(|ms| Duration::try_from_secs_f64(ms / 1000.0).ok());
            reported.filter(|time| !time.is_zero()).unwrap_or(own.get())
        };
        Self {
            commit_interval: choose(reported.commit_interval_ms, config.active.commit_interval),
            is_commit_interval_flexible: reported.is_commit_interval_flexible,
            suspect_after: choose(Some(reported.suspect_after_ms), config.failover.suspect_after),
            stalled_after: choose(reported.stalled_after_ms, config.failover.stalled_after),
            objective: choose(Some(reported.objective_ms), config.failover.objective),
            objective_silent: choose(Some(reported.objective_silent_ms), config.failover.objective_silent),
            shutdown_timeout: choose(reported.shutdown_timeout_ms, config.node.shutdown_timeout),
            rebalance_after: choose(reported.rebalance_after_ms, config.planner.rebalance_after),
            protected_within: options.protected_within,
        }
    }

    /// How long `stay-away` keeps a node away.
    pub(super) fn absence(&self) -> Duration {
        self.protected_within.max(self.suspect_after + self.rebalance_after) + WATCH_TIME
    }

    /// The settings that affect the measured times, in milliseconds.
    pub(super) fn by_key(&self) -> BTreeMap<&'static str, f64> {
        BTreeMap::from([
            ("active.commit_interval", ms(self.commit_interval)),
            ("failover.suspect_after", ms(self.suspect_after)),
            ("failover.stalled_after", ms(self.stalled_after)),
            ("failover.objective", ms(self.objective)),
            ("failover.objective_silent", ms(self.objective_silent)),
        ])
    }
}
