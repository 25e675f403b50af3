//! Probes the paths to Kafka that this node would need as the active of each of its partitions.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_cluster::{BrokenPath, Paths};
use hotspare_kafka::{Log, ProbeTarget};
use hotspare_system::services;
use hotspare_system::sync::Mutex;
use hotspare_types::PartitionId;

use crate::replication::Statuses;
use crate::watch::inputs::SharedFindings;

const PROBE_EVERY: Duration = Duration::from_secs(2);
const RETRY_EVERY: Duration = Duration::from_millis(500);
/// A path is proven again once it has worked for this long. When a broker returns, the active gets that time to resume first.
const STEADY_AFTER: Duration = Duration::from_secs(4);

/// The results of the probes.
#[derive(Default)]
pub(crate) struct PathWatch {
    /// When the last finished round began.
    probed_at: Option<Instant>,
    failures: BTreeMap<PartitionId, Failure>,
}

struct Failure {
    /// When the current run of failed rounds began; `None` if the last round succeeded.
    since: Option<Instant>,
    last_at: Instant,
    /// Set from the second failed round on. A single failure may be a leader that has moved.
    error: Option<String>,
}

impl PathWatch {
    /// Keeps the returned value current until it is dropped. A probe fails after `timeout`.
    pub(crate) fn start(
        log: Arc<dyn Log>,
        statuses: Statuses,
        inputs: SharedFindings,
        timeout: Duration,
    ) -> Arc<Mutex<Self>> {
        let watch = Arc::default();
        services::spawn("path-watch", run(Arc::downgrade(&watch), log, statuses, inputs, timeout));
        watch
    }

    fn record(&mut self, failed: BTreeMap<PartitionId, String>, begin: Instant, now: Instant) {
        self.probed_at = Some(begin);
        let before = std::mem::take(&mut self.failures);
        for (partition, failure) in before.iter().filter(|(_, failure)| now < failure.last_at + STEADY_AFTER) {
            self.failures.insert(*partition, Failure { since: None, last_at: failure.last_at, error: None });
        }
        for (partition, error) in failed {
            let since = before.get(&partition).and_then(|failure| failure.since);
            let error = since.and(Some(error));
            self.failures.insert(partition, Failure { since: since.or(Some(begin)), last_at: now, error });
        }
    }

    pub(crate) fn report(&self, now: Instant) -> Paths {
        let age_ms = |at: Option<Instant>| at.and_then(|at| (now - at).as_millis().try_into().ok()).unwrap_or(u64::MAX);
        let mut broken: BTreeMap<&String, BrokenPath> = BTreeMap::new();
        for (partition, failure) in &self.failures {
            let Some(error) = &failure.error else { continue };
            let new = || BrokenPath { error: error.clone(), for_ms: age_ms(failure.since), partitions: Vec::new() };
            broken.entry(error).or_insert_with(new).partitions.push(*partition);
        }
        Paths {
            age_ms: age_ms(self.probed_at),
            unproven: self.failures.keys().copied().collect(),
            broken: broken.into_values().collect(),
        }
    }
}

async fn run(
    watch: Weak<Mutex<PathWatch>>,
    log: Arc<dyn Log>,
    statuses: Statuses,
    inputs: SharedFindings,
    timeout: Duration,
) {
    loop {
        let begin = Instant::now();
        let retired = inputs.lock().as_ref().map(|findings| findings.retired.clone()).unwrap_or_default();
        let mut targets = Vec::new();
        statuses.for_each(|partition, status| {
            let has_input = log.inputs().get(partition).is_none_or(|input| !retired.contains(&input.topic));
            targets.push(ProbeTarget { partition, has_input, has_alarms: !status.alarms.is_empty() });
        });
        let failed = log.probe(&targets, timeout).await;
        let interval = if failed.is_empty() { PROBE_EVERY } else { RETRY_EVERY };
        let Some(watch) = watch.upgrade() else { return };
        watch.lock().record(failed, begin, Instant::now());
        tokio::time::sleep(interval.saturating_sub(begin.elapsed())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_broken_after_two_failures_and_proven_only_after_a_steady_time() {
        let begin = Instant::now();
        let mut watch = PathWatch::default();
        let mut round = |second, has_failed: bool| {
            let now = begin + Duration::from_secs(second);
            watch.record(has_failed.then(|| (PartitionId(1), "silent".to_owned())).into_iter().collect(), now, now);
            let paths = watch.report(now);
            (paths.unproven.len(), paths.broken.first().map(|path| path.for_ms))
        };
        assert_eq!([round(0, true), round(1, false), round(2, true)], [(1, None); 3]);
        assert_eq!([round(3, true), round(6, false), round(7, false)], [(1, Some(1_000)), (1, None), (0, None)]);
    }
}
