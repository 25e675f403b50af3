//! Times the partitions that stand still, and decides when to report them. Pure: the caller passes the time.
//!
//! A leader with a quorum reports all partitions. Every node also reports its own actives, because there may be no such leader.
//! It times the others too, so that it knows as the next leader when a stall began.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_types::{Epoch, PartitionId, Wait};

use crate::detector::{Moment, ms};

const OUTAGE_MIN: Duration = Duration::from_millis(Wait::OUTAGE_MS);
/// How often a lasting standstill is written to the Raft log.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// The first report waits for the cause: a Kafka outage is recognised after 3 s.
const FIRST_REPORT_AFTER: Duration = Duration::from_secs(4);
/// Samples that are further apart say nothing about the time between them.
const SAMPLE_GAP_MAX: Duration = Duration::from_secs(1);

/// What this node knows about a partition now.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) partition: PartitionId,
    pub(super) epoch: Epoch,
    /// Whether this node is the active.
    pub(super) is_own: bool,
    /// Whether this node does not hear the active, which may be the fault of either.
    pub(super) is_silent: bool,
    /// If the partition is not working, a lower bound of the duration.
    pub(super) downtime_ms: Option<u64>,
}

/// Partitions that stood still until the same moment, each with its epoch and the duration in milliseconds.
#[derive(Debug, PartialEq)]
pub(super) struct Stalls {
    pub(super) until: Moment,
    pub(super) has_ended: bool,
    pub(super) partitions: Vec<(PartitionId, Epoch, u64)>,
}

#[derive(Clone, Copy)]
struct Stall {
    since: Moment,
    seen_at: Moment,
}

#[derive(Default)]
pub(super) struct Tracker {
    stalls: BTreeMap<PartitionId, Stall>,
    last_samples: BTreeMap<PartitionId, Sample>,
    sampled_at: Moment,
    has_led: bool,
    /// When this process last resumed from a pause. Its view of the other nodes is out of date then.
    resumed_at: Option<Moment>,
    reported_at: Moment,
}

impl Tracker {
    pub(super) fn observe(&mut self, samples: impl Iterator<Item = Sample>, leads: bool, now: Moment) -> Vec<Stalls> {
        let before = std::mem::replace(&mut self.sampled_at, now);
        let was_paused = now - before > SAMPLE_GAP_MAX;
        self.resumed_at = was_paused.then_some(now).or(self.resumed_at.filter(|at| now - *at < SAMPLE_GAP_MAX));
        let leads = leads && self.resumed_at.is_none();
        let keeps_leading = std::mem::replace(&mut self.has_led, leads) && leads;
        let is_due = leads && now - self.reported_at >= REPORT_EVERY;
        let mut due = BTreeMap::<_, Vec<_>>::new();
        let mut report = |stall: Option<Stall>, sample: Sample, has_ended: bool| {
            let duration_min = if has_ended { OUTAGE_MIN } else { FIRST_REPORT_AFTER };
            if let Some(Stall { since, seen_at }) = stall.filter(|it| it.seen_at - it.since >= duration_min) {
                let stalls = due.entry((seen_at, has_ended)).or_default();
                stalls.push((sample.partition, sample.epoch, ms(seen_at - since)));
            }
        };
        for sample in samples {
            let partition = sample.partition;
            let last = self.last_samples.insert(partition, sample).unwrap_or(Sample { is_own: false, ..sample });
            if was_paused && last.is_own {
                self.extend(partition, before, now);
            }
            // Another leader has changed the active. This node may have heard of it late, so its timing ends here.
            if !keeps_leading && (last.epoch != sample.epoch || last.is_own && !sample.is_own) {
                report(self.stalls.remove(&partition).filter(|_| last.is_own), last, true);
            }
            match sample.downtime_ms {
                Some(_) if sample.is_silent && !leads => {}
                Some(for_ms) => {
                    let stall = self.extend(partition, now.saturating_sub(Duration::from_millis(for_ms)), now);
                    report(Some(stall).filter(|_| is_due), sample, false);
                }
                None => report(self.stalls.remove(&partition).filter(|_| leads || sample.is_own), sample, true),
            }
        }
        if due.keys().any(|(_, has_ended)| !has_ended) {
            self.reported_at = now;
        }
        due.into_iter().map(|((until, has_ended), partitions)| Stalls { until, has_ended, partitions }).collect()
    }

    fn extend(&mut self, partition: PartitionId, since: Moment, now: Moment) -> Stall {
        let known = self.stalls.get(&partition).filter(|it| since.saturating_sub(it.seen_at) <= SAMPLE_GAP_MAX);
        let stall = Stall { since: known.map_or(since, |it| it.since.min(since)), seen_at: now };
        self.stalls.insert(partition, stall);
        stall
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKING: Sample =
        Sample { partition: PartitionId(0), epoch: Epoch(2), is_own: false, is_silent: false, downtime_ms: None };

    /// Samples every 250 ms for 20 s, except in a pause. Returns the end, the duration and the state of each report.
    fn reports(leads: bool, pause: std::ops::Range<u64>, sample: impl Fn(u64) -> Sample) -> Vec<(u64, u64, bool)> {
        let mut tracker = Tracker::default();
        let times = (250..20_000).step_by(250).filter(|now_ms| !pause.contains(now_ms));
        let all = times.flat_map(|at| tracker.observe([sample(at)].into_iter(), leads, Duration::from_millis(at)));
        all.map(|it| (ms(it.until), it.partitions[0].2, it.has_ended)).collect()
    }

    fn stalled(sample: Sample, during: std::ops::RangeInclusive<u64>) -> impl Fn(u64) -> Sample {
        move |now_ms| Sample { downtime_ms: during.contains(&now_ms).then(|| now_ms - during.start()), ..sample }
    }

    #[test]
    fn a_long_standstill_is_reported_from_its_start_to_its_end_and_a_failover_is_not() {
        assert_eq!(reports(true, 0..0, stalled(WORKING, 1_000..=1_500)), []);
        assert_eq!(reports(true, 0..0, stalled(WORKING, 1_000..=3_500)), [(3_500, 2_500, true)]);
        let long = reports(true, 0..0, stalled(WORKING, 1_000..=7_500));
        assert_eq!(long, [(5_000, 4_000, false), (7_000, 6_000, false), (7_500, 6_500, true)]);
    }

    #[test]
    fn without_the_lead_a_node_reports_only_its_own_actives() {
        let own = Sample { is_own: true, ..WORKING };
        assert_eq!(reports(false, 0..0, stalled(own, 1_000..=7_500)), [(7_500, 6_500, true)]);
        assert_eq!(reports(false, 0..0, stalled(WORKING, 1_000..=7_500)), []);
    }

    #[test]
    fn a_paused_process_has_stopped_its_own_actives_and_knows_nothing_of_the_others() {
        assert_eq!(reports(true, 1_250..9_000, |_| Sample { is_own: true, ..WORKING }), [(9_000, 8_000, true)]);
        let unheard =
            |now_ms| Sample { is_silent: now_ms == 9_000, downtime_ms: (now_ms == 9_000).then_some(8_000), ..WORKING };
        assert_eq!(reports(true, 1_250..9_000, unheard), []);
    }

    #[test]
    fn a_deposed_active_reports_its_stall_and_a_follower_forgets_what_it_timed_in_an_old_epoch() {
        let deposed =
            |now_ms| if now_ms < 9_000 { Sample { is_own: true, epoch: Epoch(1), ..WORKING } } else { WORKING };
        assert_eq!(reports(false, 1_250..9_000, deposed), [(9_000, 8_000, true)]);
        let behind = stalled(Sample { epoch: Epoch(1), ..WORKING }, 0..=9_000);
        let promoted = |now_ms| if now_ms < 9_000 { behind(now_ms) } else { Sample { is_own: true, ..WORKING } };
        assert_eq!(reports(false, 0..0, promoted), []);
    }
}
