//! Times the partitions that stand still, and decides when to report them. Pure: the caller passes the time.
//!
//! A leader with a quorum reports all partitions. Every node also reports its own actives, because there may be no such leader.
//! It times the others too, so that it knows as the next leader when a stall began.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_types::{Epoch, PartitionId, Wait, WaitingOn};

use crate::detector::{Moment, ms};

const OUTAGE_MIN: Duration = Duration::from_millis(Wait::OUTAGE_MS);
/// How often a lasting standstill is written to the Raft log.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// The first report waits for the cause: a Kafka outage is recognised after 3 s.
const FIRST_REPORT_AFTER: Duration = Duration::from_secs(4);
/// Samples that are further apart say nothing about the time between them.
const SAMPLE_GAP_MAX: Duration = Duration::from_secs(1);
/// A commit that begins this soon after a late fetch carries its input.
const COMMIT_FOLLOWS_WITHIN: Duration = Duration::from_millis(500);

/// What this node knows about a partition now.
#[derive(Clone, Copy)]
pub struct Sample {
    pub partition: PartitionId,
    pub epoch: Epoch,
    /// Whether this node is the active.
    pub is_own: bool,
    /// Whether this node does not hear the active, which may be the fault of either.
    pub is_silent: bool,
    /// If the partition is not working, a lower bound of the duration.
    pub downtime_ms: Option<u64>,
    pub waits_on: Option<WaitingOn>,
}

/// Partitions that stood still until the same moment, each with its epoch and the duration in milliseconds.
#[derive(Debug, PartialEq)]
pub struct Stalls {
    pub until: Moment,
    pub has_ended: bool,
    pub partitions: Vec<(PartitionId, Epoch, u64)>,
}

#[derive(Clone, Copy)]
struct Stall {
    since: Moment,
    seen_at: Moment,
}

#[derive(Default)]
pub struct Tracker {
    stalls: BTreeMap<PartitionId, Stall>,
    /// The waits for input that were too short to be reported. The commit of that input may wait too.
    late_fetches: BTreeMap<PartitionId, Stall>,
    last_samples: BTreeMap<PartitionId, Sample>,
    sampled_at: Moment,
    has_led: bool,
    /// After a pause of this process, its view of the other nodes is out of date until then.
    settled_at: Moment,
    reported_at: Moment,
}

impl Tracker {
    pub fn observe(&mut self, samples: impl Iterator<Item = Sample>, leads: bool, now: Moment) -> Vec<Stalls> {
        let round = self.begin_round(leads, now);
        let mut reports = Reports::default();
        for sample in samples {
            if let Some(last) = self.last_samples.insert(sample.partition, sample) {
                self.bridge(last, sample, &round, &mut reports);
            }
            self.track(sample, &round, &mut reports);
        }
        let reports = Vec::from_iter(reports.0.into_values());
        if reports.iter().any(|stalls| !stalls.has_ended) {
            self.reported_at = now;
        }
        reports
    }

    fn begin_round(&mut self, leads: bool, now: Moment) -> Round {
        let mut paused_since = None;
        if now - self.sampled_at > SAMPLE_GAP_MAX {
            paused_since = Some(self.sampled_at);
            self.settled_at = now + SAMPLE_GAP_MAX;
        }
        let leads = leads && now >= self.settled_at;
        let keeps_leading = leads && self.has_led;
        self.sampled_at = now;
        self.has_led = leads;
        Round { now, paused_since, leads, keeps_leading }
    }

    /// Accounts for what has happened between two samples of a partition.
    fn bridge(&mut self, last: Sample, sample: Sample, round: &Round, reports: &mut Reports) {
        if last.waits_on == Some(WaitingOn::Input)
            && let Some(&stall) = self.stalls.get(&sample.partition)
            && stall.seen_at - stall.since < OUTAGE_MIN
        {
            self.late_fetches.insert(sample.partition, stall);
        }
        if last.is_own
            && let Some(since) = round.paused_since
        {
            self.extend(sample.partition, since, round.now);
        }
        let has_new_active = last.epoch != sample.epoch || (last.is_own && !sample.is_own);
        if has_new_active && !round.keeps_leading {
            // Another leader has changed the active. This node may have heard of it late, so its timing ends here.
            let Some(stall) = self.stalls.remove(&sample.partition) else { return };
            if last.is_own {
                reports.add_ended(stall, last);
            }
        }
    }

    fn track(&mut self, sample: Sample, round: &Round, reports: &mut Reports) {
        match sample.downtime_ms {
            Some(_) if sample.is_silent && !round.leads => {}
            Some(for_ms) => {
                let mut since = round.now.saturating_sub(Duration::from_millis(for_ms));
                if let Some(fetch) = self.late_fetches.remove(&sample.partition)
                    && matches!(sample.waits_on, Some(WaitingOn::Commit | WaitingOn::Refused))
                    && since <= fetch.seen_at + COMMIT_FOLLOWS_WITHIN
                {
                    since = since.min(fetch.since);
                }
                let stall = self.extend(sample.partition, since, round.now);
                if round.leads && round.now - self.reported_at >= REPORT_EVERY {
                    reports.add_ongoing(stall, sample);
                }
            }
            None => {
                let Some(stall) = self.stalls.remove(&sample.partition) else { return };
                if round.leads || sample.is_own {
                    reports.add_ended(stall, sample);
                }
            }
        }
    }

    fn extend(&mut self, partition: PartitionId, since: Moment, now: Moment) -> Stall {
        let mut stall = Stall { since, seen_at: now };
        if let Some(known) = self.stalls.get(&partition)
            && since <= known.seen_at + SAMPLE_GAP_MAX
        {
            stall.since = since.min(known.since);
        }
        self.stalls.insert(partition, stall);
        stall
    }
}

/// What the samples of one moment have in common.
struct Round {
    now: Moment,
    /// Set if this process has just resumed from a pause.
    paused_since: Option<Moment>,
    leads: bool,
    /// Whether it also led in the last round.
    keeps_leading: bool,
}

#[derive(Default)]
struct Reports(BTreeMap<(Moment, bool), Stalls>);

impl Reports {
    fn add_ongoing(&mut self, stall: Stall, sample: Sample) {
        if stall.seen_at - stall.since >= FIRST_REPORT_AFTER {
            self.add(stall, sample, false);
        }
    }

    fn add_ended(&mut self, stall: Stall, sample: Sample) {
        if stall.seen_at - stall.since >= OUTAGE_MIN {
            self.add(stall, sample, true);
        }
    }

    fn add(&mut self, stall: Stall, sample: Sample, has_ended: bool) {
        let until = stall.seen_at;
        let stalls = self.0.entry((until, has_ended)).or_insert(Stalls { until, has_ended, partitions: Vec::new() });
        stalls.partitions.push((sample.partition, sample.epoch, ms(until - stall.since)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKING: Sample = Sample {
        partition: PartitionId(0),
        epoch: Epoch(2),
        is_own: false,
        is_silent: false,
        downtime_ms: None,
        waits_on: None,
    };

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
    fn a_late_fetch_and_the_slow_commit_of_its_input_are_one_standstill() {
        let waits = |first_on, second_since_ms: u64| {
            let first = stalled(Sample { waits_on: Some(first_on), ..WORKING }, 1_000..=2_750);
            let second = stalled(Sample { waits_on: Some(WaitingOn::Commit), ..WORKING }, second_since_ms..=4_500);
            // A wait shows only once it is longer than usual.
            reports(true, 0..0, |now_ms| match now_ms {
                ..=2_750 => first(now_ms),
                _ if now_ms < second_since_ms + 500 => WORKING,
                _ => second(now_ms),
            })
        };
        assert_eq!(waits(WaitingOn::Input, 3_000), [(4_500, 3_500, true)]);
        assert_eq!(waits(WaitingOn::Input, 3_500), []);
        assert_eq!(waits(WaitingOn::Commit, 3_000), []);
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
