//! Decides, with hysteresis, whether a node's replicas have caught up enough for the node to be ready.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use hotspare_cluster_core::view::View;
use hotspare_config::Config;
use hotspare_types::{PartitionId, Role};

use crate::replication::ReplicaStatus;

/// A ready node becomes unready only when its lag exceeds this multiple of the limits.
const UNREADY_FACTOR: u32 = 4;

/// The thresholds of the readiness probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadyLimits {
    /// `replication.ready_lag`: the maximum age of the oldest record not yet applied.
    pub lag: Duration,
    /// `replication.ready_lag_records`: the maximum number of records not yet applied.
    pub lag_records: u64,
    /// How long a replica must exceed four times a lag limit before the node becomes unready.
    pub unready_after: Duration,
    /// `node.state_bytes_max`; 0 means no limit.
    pub state_bytes_max: u64,
}

impl ReadyLimits {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self {
            lag: config.replication.ready_lag.get(),
            lag_records: config.replication.ready_lag_records,
            unready_after: config.replication.unready_after.get(),
            state_bytes_max: config.node.state_bytes_max.get(),
        }
    }
}

/// A replica's lag. An unknown value counts as over the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lag {
    pub partition: PartitionId,
    /// Records not yet applied.
    pub records: Option<u64>,
    /// Age of the oldest record not yet applied.
    pub age: Option<Duration>,
}

impl Lag {
    fn is_within(&self, factor: u32, limits: &ReadyLimits) -> bool {
        let records_max = limits.lag_records.saturating_mul(u64::from(factor));
        self.records.is_some_and(|records| records <= records_max)
            && self.age.is_some_and(|age| age <= limits.lag.saturating_mul(factor))
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} lag ", self.partition)?;
        match self.records {
            Some(records) => write!(f, "{records} records")?,
            None => f.write_str("? records")?,
        }
        match self.age {
            Some(age) => write!(f, ", {:.1} s", age.as_secs_f64()),
            None => f.write_str(", ? s"),
        }
    }
}

/// A replica's lag in records and in time; `None` if unknown.
#[must_use]
pub(crate) fn lag_of(status: &ReplicaStatus, now: Instant) -> (Option<u64>, Option<Duration>) {
    match status.role {
        Role::Active | Role::Promoting => (Some(0), Some(Duration::ZERO)),
        // The replica may not know the end of the changelog yet, and a lag of 0 would look caught up.
        Role::Restoring if status.caught_up_at.is_none() && status.lag_records() == 0 => (None, None),
        _ => {
            let records = u64::try_from(status.lag_records()).unwrap_or(0);
            let age = match records {
                0 => Some(Duration::ZERO),
                _ => status.caught_up_at.map(|at| now.saturating_duration_since(at)),
            };
            (Some(records), age)
        }
    }
}

/// The lag of each replica that exists on this node or is assigned to it.
#[must_use]
pub(super) fn lags(view: &View, replicas: &BTreeMap<PartitionId, ReplicaStatus>, now: Instant) -> Vec<Lag> {
    let mut lags: BTreeMap<PartitionId, Lag> = BTreeMap::new();
    for assigned in &view.partitions {
        if assigned.active == Some(view.node_id) || assigned.standbys.contains(&view.node_id) {
            let partition = assigned.partition;
            lags.insert(partition, Lag { partition, records: None, age: None });
        }
    }
    for (partition, status) in replicas {
        let (records, age) = lag_of(status, now);
        let is_unusable = matches!(status.role, Role::Restoring | Role::Divergent);
        let age = if is_unusable { None } else { age };
        lags.insert(*partition, Lag { partition: *partition, records, age });
    }
    lags.into_values().collect()
}

/// Tracks whether the node is ready, and since when each replica has lagged too much.
#[derive(Clone, Debug, Default)]
pub(super) struct Readiness {
    ready: bool,
    above_since: BTreeMap<PartitionId, Instant>,
    detail: String,
}

impl Readiness {
    pub(super) fn observe(&mut self, lags: &[Lag], limits: &ReadyLimits, now: Instant) {
        self.above_since.retain(|partition, _| lags.iter().any(|lag| lag.partition == *partition));
        for lag in lags {
            if lag.is_within(UNREADY_FACTOR, limits) {
                self.above_since.remove(&lag.partition);
            } else {
                self.above_since.entry(lag.partition).or_insert(now);
            }
        }
        if let Some((lag, above)) = self.first_overdue(lags, limits, now) {
            self.ready = false;
            self.detail = format!(
                "{lag} > {} records or {:.1} s for {} s",
                limits.lag_records.saturating_mul(u64::from(UNREADY_FACTOR)),
                limits.lag.saturating_mul(UNREADY_FACTOR).as_secs_f64(),
                above.as_secs(),
            );
        } else if !self.ready
            && let Some(lag) = lags.iter().find(|lag| !lag.is_within(1, limits))
        {
            let records = limits.lag_records;
            let seconds = limits.lag.as_secs_f64();
            self.detail = format!("{lag}; readiness allows at most {records} records and {seconds:.1} s");
        } else {
            self.ready = true;
            self.detail.clear();
        }
    }

    /// The first replica that has lagged too much for `unready_after`, and for how long it has.
    fn first_overdue(&self, lags: &[Lag], limits: &ReadyLimits, now: Instant) -> Option<(Lag, Duration)> {
        for lag in lags {
            let Some(since) = self.above_since.get(&lag.partition) else { continue };
            let above = now.saturating_duration_since(*since);
            if above >= limits.unready_after {
                return Some((*lag, above));
            }
        }
        None
    }

    /// `Ok` if ready; otherwise names the lagging partition, its lag and the limits.
    pub(super) fn result(&self) -> Result<(), String> {
        match self.ready {
            true => Ok(()),
            false if self.detail.is_empty() => Err("not checked yet".to_owned()),
            false => Err(self.detail.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: ReadyLimits = ReadyLimits {
        lag: Duration::from_secs(1),
        lag_records: 10_000,
        unready_after: Duration::from_secs(30),
        state_bytes_max: 0,
    };

    fn lag(records: u64, age_ms: u64) -> Lag {
        Lag { partition: PartitionId(4), records: Some(records), age: Some(Duration::from_millis(age_ms)) }
    }

    #[test]
    fn a_node_becomes_ready_at_or_under_both_limits() {
        let now = Instant::now();
        for (lag, ready) in [
            (lag(0, 0), true),
            (lag(10_000, 1000), true),
            (lag(10_001, 1000), false),
            (lag(10_000, 1001), false),
            (Lag { age: None, ..lag(0, 0) }, false),
            (Lag { records: None, ..lag(0, 0) }, false),
        ] {
            let mut readiness = Readiness::default();
            readiness.observe(&[lag], &LIMITS, now);
            assert_eq!(readiness.result().is_ok(), ready, "{lag}");
        }
    }

    #[test]
    fn a_node_loses_readiness_only_far_above_the_limits_and_only_after_a_while() {
        let start = Instant::now();
        let after = |s| start + Duration::from_secs(s);
        let mut readiness = Readiness::default();
        readiness.observe(&[lag(0, 0)], &LIMITS, start);
        readiness.observe(&[lag(40_000, 4000)], &LIMITS, after(100));
        assert!(readiness.result().is_ok(), "four times the limit is still ready");
        readiness.observe(&[lag(5, 12_100)], &LIMITS, after(200));
        readiness.observe(&[lag(5, 12_100)], &LIMITS, after(229));
        assert!(readiness.result().is_ok());
        readiness.observe(&[lag(5, 12_100)], &LIMITS, after(231));
        let detail = readiness.result().unwrap_err();
        assert_eq!(detail, "partition 4 lag 5 records, 12.1 s > 40000 records or 4.0 s for 31 s");
        readiness.observe(&[lag(5, 3000)], &LIMITS, after(232));
        assert!(readiness.result().is_err(), "under four times is not enough to become ready again");
        readiness.observe(&[lag(5, 900)], &LIMITS, after(233));
        assert!(readiness.result().is_ok());
    }

    #[test]
    fn a_short_recovery_restarts_the_unready_timer() {
        let start = Instant::now();
        let after = |s| start + Duration::from_secs(s);
        let mut readiness = Readiness::default();
        readiness.observe(&[lag(0, 0)], &LIMITS, start);
        readiness.observe(&[lag(50_000, 0)], &LIMITS, after(1));
        readiness.observe(&[lag(20_000, 0)], &LIMITS, after(20));
        readiness.observe(&[lag(50_000, 0)], &LIMITS, after(21));
        readiness.observe(&[lag(50_000, 0)], &LIMITS, after(45));
        assert!(readiness.result().is_ok());
    }

    #[test]
    fn a_node_without_replicas_is_ready_after_the_first_check() {
        assert!(Readiness::default().result().is_err());
        let mut readiness = Readiness::default();
        readiness.observe(&[], &LIMITS, Instant::now());
        assert!(readiness.result().is_ok());
    }
}
