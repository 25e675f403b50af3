//! Samples the replicas' counters once a second, to report and log what happens to recent readings.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_cluster_core::readings::{READINGS_SAMPLE_MIN, ReadingCounts, RecentReadings, RefusingPartitions};
use hotspare_os::services;
use hotspare_os::sync::Mutex;
use hotspare_readings::{Outcome, Reason};
use hotspare_types::sensors::rejection::repair;
use hotspare_types::{Epoch, PartitionId, Role};
use hotspare_windows::changelog::Counters;

use crate::replication::{ReplicaStatus, Statuses};

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// The period of the rates, and the minimum time between two warnings.
const PERIOD: Duration = Duration::from_mins(1);
/// How long the last readings of a quiet partition are remembered.
const AGE_MAX: Duration = Duration::from_hours(1);

/// Keeps the returned value current until it is dropped.
pub(crate) fn start(statuses: Statuses) -> Arc<Mutex<RecentReadings>> {
    let latest = Arc::new(Mutex::new(RecentReadings::default()));
    let shared = Arc::downgrade(&latest);
    services::spawn("reading-watch", async move {
        let mut sampler = Sampler::default();
        let mut warned_at: Option<Instant> = None;
        loop {
            tokio::time::sleep(SAMPLE_EVERY).await;
            let Some(latest) = shared.upgrade() else { return };
            let recent = sampler.sample(&statuses.all(), Instant::now());
            // Old refusals of a quiet partition need no further warning.
            if let Some(RefusingPartitions { partitions, sample }) = &recent.refusing
                && let Some(reason) = sample.leading_reason()
                && recent.current.refused_total() > 0
                && warned_at.is_none_or(|at| at.elapsed() >= PERIOD)
            {
                let refused = sample.refused_total();
                let total = sample.total();
                let partitions = Vec::from_iter(partitions.iter().map(|partition| partition.0));
                let repair = repair(reason);
                tracing::warn!(?partitions, refused, total, reason, repair, "most readings are late or rejected");
                warned_at = Some(Instant::now());
            }
            let before = std::mem::replace(&mut *latest.lock(), recent.clone());
            for (rule, failing) in &recent.failing_rules {
                if !before.failing_rules.contains_key(rule) {
                    tracing::warn!("{}", failing.describe(rule));
                }
            }
        }
    });
    latest
}

/// Samples standbys too, so that the figures survive a failover.
#[derive(Default)]
struct Sampler {
    /// When the counters of a replica were first known. The time before says nothing about the rates.
    started_at: Option<Instant>,
    partitions: BTreeMap<PartitionId, PartitionSamples>,
}

#[derive(Default)]
struct PartitionSamples {
    previous: Option<Counters>,
    /// What the counters gained between two samples, oldest first.
    increases: VecDeque<(Instant, ReadingCounts)>,
}

impl Sampler {
    /// Returns the recent readings of this node's actives.
    fn sample(&mut self, replicas: &BTreeMap<PartitionId, ReplicaStatus>, now: Instant) -> RecentReadings {
        for (partition, samples) in &mut self.partitions {
            if !replicas.contains_key(partition) {
                samples.previous = None;
            }
        }
        let mut recent = RecentReadings::default();
        for (partition, status) in replicas.iter().filter(|(_, status)| status.role != Role::Restoring) {
            let Some(progress) = &status.progress else { continue };
            let is_active = matches!(status.role, Role::Active | Role::Promoting);
            // The first active of a partition may have consumed a whole backlog before the first sample.
            let is_first_active = status.role == Role::Active && status.epoch == Epoch(1);
            let previous = if is_first_active { Some(Counters::default()) } else { None };
            let known_since = if is_first_active { now.checked_sub(SAMPLE_EVERY).unwrap_or(now) } else { now };
            self.started_at.get_or_insert(known_since);
            let samples =
                self.partitions.entry(*partition).or_insert(PartitionSamples { previous, increases: VecDeque::new() });
            samples.record(progress.counters.clone(), now);
            if is_active {
                let failing = status
                    .stats
                    .alarms
                    .iter()
                    .filter_map(|count| Some((count.rule.to_string(), count.failing.clone()?)));
                recent.add(&RecentReadings { failing_rules: failing.collect(), ..samples.recent(*partition, now) });
                recent.device_troubles.merge(&status.stats.device_troubles);
            }
        }
        let period = self.started_at.map_or(Duration::ZERO, |at| (now - at).min(PERIOD));
        RecentReadings { period_ms: period.as_millis().try_into().unwrap_or(u64::MAX), ..recent }
    }
}

impl PartitionSamples {
    fn recent(&self, partition: PartitionId, now: Instant) -> RecentReadings {
        let mut recent = RecentReadings::default();
        for (at, counts) in &self.increases {
            let sum = if now - *at < PERIOD { &mut recent.current } else { &mut recent.earlier };
            sum.add(counts);
        }
        let sample = recent.sample();
        if sample.is_mostly_refused() {
            recent.refusing = Some(RefusingPartitions { partitions: [partition].into(), sample });
        }
        recent
    }

    fn record(&mut self, counters: Counters, now: Instant) {
        if let Some(previous) = &self.previous
            && *previous != counters
        {
            self.increases.push_back((now, increase(previous, &counters)));
        }
        self.previous = Some(counters);
        let mut newer: u64 = self.increases.iter().map(|(_, counts)| counts.total()).sum();
        self.increases.retain(|(at, counts)| {
            newer -= counts.total();
            let is_in_sample = counts.total() > 0 && newer < READINGS_SAMPLE_MIN;
            let age_max = if is_in_sample { AGE_MAX } else { PERIOD };
            now - *at < age_max
        });
    }
}

fn increase(from: &Counters, to: &Counters) -> ReadingCounts {
    let gain = |counter: &dyn Fn(&Counters) -> u64| counter(to).saturating_sub(counter(from));
    let rejected = Reason::ALL.map(|reason| (reason.name(), gain(&|it| it.rejected.get(reason))));
    let refused = rejected.into_iter().chain([(Outcome::Late.label(), gain(&|it| it.late))]);
    ReadingCounts {
        counted: gain(&|it| it.counted),
        idle_losses: to.idle_losses_since(from.idle_closed),
        skipped: gain(&|it| it.missing + it.duplicate + it.null_record),
        refused: refused.filter(|(_, count)| *count > 0).map(|(reason, count)| (reason.to_owned(), count)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::Offset;
    use hotspare_types::sensors::rejection::GENERIC_REPAIR;
    use hotspare_windows::changelog::Progress;

    use super::*;

    #[test]
    fn every_reason_has_its_own_repair() {
        for reason in Reason::ALL {
            assert_ne!(repair(reason.name()), GENERIC_REPAIR, "{reason}");
        }
    }

    #[test]
    fn after_a_restart_neither_the_restore_nor_the_restored_counters_affect_the_rate() {
        let (start, mut sampler) = (Instant::now(), Sampler::default());
        let mut sample = |seconds, role, counted: Option<u64>| {
            let progress = counted.map(|counted| Progress {
                format: 1,
                epoch: Epoch(1),
                commit: seconds,
                next_input_offset: Offset(0),
                log_time_ms: 0,
                counters: Counters { counted, ..Counters::default() },
                digest: 0,
                entries: 0,
                semantics_hash: 0,
            });
            let epoch = Epoch(if role == Role::Active { 2 } else { 1 });
            let status = ReplicaStatus { role, epoch, progress, ..ReplicaStatus::default() };
            let recent = sampler.sample(&[(PartitionId(0), status)].into(), start + Duration::from_secs(seconds));
            (recent.current.counted, recent.period_ms)
        };
        assert_eq!(sample(0, Role::Restoring, None), (0, 0));
        assert_eq!(sample(19, Role::Promoting, None), (0, 0));
        assert_eq!(sample(20, Role::Promoting, Some(1_000_000)), (0, 0));
        assert_eq!(sample(22, Role::Active, Some(1_000_200)), (200, 2_000));
    }

    #[test]
    fn a_partition_is_judged_by_its_own_readings() {
        let (now, mut all) = (Instant::now(), RecentReadings::default());
        for (partition, counted, late) in [(0, 10_000, 50), (1, 5, 6), (2, 0, 9), (3, 1, 20)] {
            let mut samples = PartitionSamples { previous: Some(Counters::default()), ..PartitionSamples::default() };
            samples.record(Counters { counted, late, ..Counters::default() }, now);
            all.add(&samples.recent(PartitionId(partition), now));
        }
        assert!(!all.sample().is_mostly_refused());
        let RefusingPartitions { partitions, sample } = all.refusing.unwrap();
        assert_eq!((partitions, sample.late(), sample.total()), ([1, 3].map(PartitionId).into(), 26, 32));
    }

    #[test]
    fn a_burst_is_remembered_until_newer_readings_replace_it_or_an_hour_has_passed() {
        let (start, mut samples) = (Instant::now(), PartitionSamples::default());
        let mut late_after = |seconds, counted, late| {
            samples.record(Counters { counted, late, ..Counters::default() }, start + Duration::from_secs(seconds));
            samples.increases.iter().map(|(_, counts)| counts.late()).sum::<u64>()
        };
        assert_eq!(late_after(0, 0, 500), 0, "restored counters are not recent");
        assert_eq!([late_after(1, 0, 600), late_after(900, 9, 600), late_after(901, 10, 600)], [100, 100, 0]);
        assert_eq!([late_after(1_000, 10, 650), late_after(4_599, 10, 650), late_after(4_600, 10, 650)], [50, 50, 0]);
    }
}
