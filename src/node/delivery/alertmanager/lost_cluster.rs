//! Finds the alerts that a lost cluster has left firing. No other process would resolve these alerts.

use std::time::{Duration, Instant};

use hotspare_windows::changelog::ImportSource;

use crate::alert::{Listed, ROUNDS_TO_STOP, Source};

/// An alarm on silence is raised late by less than its `silent` duration divided by this number.
const LATENESS_DIVISOR: u32 = 30;

pub(super) struct LostCluster {
    pub(super) source: Source,
    stopped_after: Duration,
    /// The newest update time of the lost cluster's alerts, and when this node first saw that time. The clocks need not agree.
    last_update: Option<(i64, Instant)>,
    /// When this tenure first had all its open alarms, after the replay of the import.
    pub(super) caught_up_at: Option<Instant>,
    /// Whether the lost cluster has alerts that cannot be resolved yet.
    pub(super) is_watched: bool,
}

impl LostCluster {
    /// Returns `None` unless the operator has declared the cluster lost, and its alerts can be distinguished from those of `own`.
    pub(super) fn new(imported: ImportSource, own: &Source, resend_interval: Duration) -> Option<Self> {
        let ImportSource { cluster, kafka_cluster_id, is_lost, .. } = imported;
        let is_other = cluster != own.cluster || kafka_cluster_id != own.kafka_cluster_id;
        (is_lost && is_other).then(|| Self {
            source: Source { cluster, kafka_cluster_id, ..own.clone() },
            stopped_after: ROUNDS_TO_STOP * resend_interval,
            last_update: None,
            caught_up_at: None,
            is_watched: false,
        })
    }

    /// Returns the lost cluster's alerts in a listing, once that cluster has stopped repeating them.
    ///
    /// A replay restarts the timers for silence. So an alert on silence stays until this cluster has had time to raise its own alarm.
    pub(super) fn abandoned(&mut self, listed: &[Listed], now: Instant) -> Vec<Listed> {
        let alerts = || listed.iter().filter(|alert| self.source.has_sent(alert));
        let newest_ms = alerts().map(Listed::updated_ms).max();
        if newest_ms > self.last_update.map(|(time_ms, _)| time_ms) {
            self.last_update = newest_ms.zip(Some(now));
        }
        let has_stopped = self.last_update.is_some_and(|(_, seen_at)| now - seen_at >= self.stopped_after);
        let running_for = self.caught_up_at.map_or(Duration::ZERO, |at| now - at);
        let is_due = |alert: &&Listed| alert.silence().is_none_or(|wait| wait + wait / LATENESS_DIVISOR < running_for);
        let (due, waiting): (Vec<_>, Vec<_>) =
            alerts().partition(|alert| has_stopped && self.caught_up_at.is_some() && is_due(alert));
        self.is_watched = !waiting.is_empty();
        due.into_iter().cloned().collect()
    }
}
