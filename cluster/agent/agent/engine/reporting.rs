//! Decides which heartbeats carry a report, and to whom. Pure.
//!
//! Any voter may have to plan a failover in the next moment, so voters get reports more often than the nodes that only show them.

use std::time::Duration;

use hotspare_cluster_core::condition::{Limits, Stall};
use hotspare_cluster_core::detector::{Moment, ms};
use hotspare_cluster_core::health::{WARM_LAG_MS_MAX, has_stopped_following};
use hotspare_cluster_core::report::NodeReport;
use hotspare_cluster_core::tuning::Tuning;
use hotspare_types::Offset;

use crate::agent::messages::Audience;
use crate::transport::Heartbeat;

const KAFKA_AGE_USUAL_MAX: Duration = Duration::from_secs(2);

/// What has happened since the last report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum News {
    /// Only time has passed.
    None,
    /// Offsets and counts have changed.
    Progress,
    /// Some node waits for too long, so the planner compares the times in all reports.
    Trouble,
    /// A role, a problem or anything else has changed.
    Change,
}

fn interval(news: News, audience: Audience) -> Duration {
    match (news, audience) {
        (News::Change, _) | (News::Trouble, Audience::Voters) => Duration::ZERO,
        (News::Progress, Audience::Voters) => Duration::from_millis(250),
        (News::Trouble | News::Progress, Audience::All) => Duration::from_secs(1),
        (News::None, Audience::Voters) => Duration::from_secs(2),
        (News::None, Audience::All) => Duration::from_secs(4),
    }
}

#[derive(Clone)]
struct Sent {
    at: Moment,
    with_progress: Heartbeat,
    without_progress: Heartbeat,
    was_troubled: bool,
}

#[derive(Default)]
pub(super) struct Reporting {
    to_all: Option<Sent>,
    to_voters: Option<Sent>,
}

impl Reporting {
    /// Has the next report sent to all peers.
    pub(super) fn reset(&mut self) {
        self.to_all = None;
    }

    /// Returns who gets this report, if anybody.
    pub(super) fn audience(&mut self, heartbeat: &Heartbeat, is_troubled: bool, now: Moment) -> Option<Audience> {
        let with_progress = without_times(heartbeat.clone());
        let without_progress = without_progress(with_progress.clone());
        let next = Sent { at: now, with_progress, without_progress, was_troubled: is_troubled };
        if is_due(self.to_all.as_ref(), &next, Audience::All) {
            self.to_voters = Some(next.clone());
            self.to_all = Some(next);
            Some(Audience::All)
        } else if is_due(self.to_voters.as_ref(), &next, Audience::Voters) {
            self.to_voters = Some(next);
            Some(Audience::Voters)
        } else {
            None
        }
    }
}

fn is_due(last: Option<&Sent>, next: &Sent, audience: Audience) -> bool {
    let Some(last) = last else { return true };
    let news = if last.without_progress != next.without_progress {
        News::Change
    } else if last.was_troubled || next.was_troubled {
        News::Trouble
    } else if last.with_progress != next.with_progress {
        News::Progress
    } else {
        News::None
    };
    next.at >= last.at + interval(news, audience)
}

/// Whether a time in this report may soon decide a failover, or count as downtime.
pub(super) fn shows_trouble(report: &NodeReport, tuning: &Tuning) -> bool {
    let limits = Limits::reporting(tuning);
    report.kafka_age_ms > ms(KAFKA_AGE_USUAL_MAX.min(tuning.stalled_after / 2))
        || report.broken_paths().next().is_some()
        || report.replicas.iter().any(|replica| Stall::of(replica, 0, &limits).is_some())
}

/// Whether the planner may soon have to replace an active because of this report.
pub(super) fn needs_planner(report: &NodeReport, tuning: &Tuning) -> bool {
    report.stopping || shows_trouble(report, tuning)
}

/// Clears what changes in an idle node, and the texts that quote it.
fn without_times(mut heartbeat: Heartbeat) -> Heartbeat {
    heartbeat.wall_ms = 0;
    heartbeat.suspect_after_ms.clear();
    let report = &mut heartbeat.report;
    report.kafka_age_ms = 0;
    report.kafka_heard_ms = 0;
    report.kafka_gap_ms = 0;
    report.kafka_round_trip_us = 0;
    report.kafka_problem = None;
    report.capacity = None;
    report.warnings.iter_mut().for_each(|warning| warning.text.clear());
    if let Some(readings) = &mut report.readings {
        readings.period_ms = 0;
    }
    if let Some(paths) = &mut report.paths {
        paths.age_ms = 0;
        paths.broken.iter_mut().chain(&mut paths.refused).for_each(|path| path.for_ms = 0);
    }
    for delivery in &mut report.delivery {
        delivery.lag_ms = 0;
        delivery.failure.iter_mut().for_each(String::clear);
    }
    for replica in &mut report.replicas {
        replica.lag_ms = i64::from(replica.lag_ms > WARM_LAG_MS_MAX);
        replica.standstill_ms =
            u64::from(has_stopped_following(replica) || replica.standstill_ms >= Limits::STATUS.backlog_ms);
        if let Some(witness) = &mut replica.witness {
            witness.advanced_ms = None;
            witness.overdue_ms = u64::from(witness.overdue_ms >= Limits::STATUS.backlog_ms);
        }
        replica.long_interval_ms = replica.long_interval_ms.min(1);
        replica.commit_age_ms = None;
        replica.loop_age_ms = 0;
        replica.waiting_ms = 0;
        replica.waiting_on = None;
        replica.unshared_error = None;
        replica.inherited_ms = 0;
        replica.waited_ms = 0;
        replica.unreadable_ms = 0;
        replica.problem = None;
    }
    heartbeat
}

/// Clears what changes with the input.
fn without_progress(mut heartbeat: Heartbeat) -> Heartbeat {
    heartbeat.report.readings = None;
    for replica in &mut heartbeat.report.replicas {
        replica.applied = Offset(0);
        replica.lso = Offset(0);
        replica.lag_records = 0;
        replica.commit = 0;
        replica.input_lag_records = None;
        replica.input_time_ms = None;
        replica.next_input = None;
        replica.readings_per_s = 0;
        replica.bytes = 0;
        replica.keys_added = None;
        replica.open_alarms = None;
        replica.open_transaction = None;
        replica.last_record_s = None;
    }
    heartbeat
}

#[cfg(test)]
mod tests {
    use hotspare_types::ReplicaReport;
    use serde_json::json;

    use super::*;

    /// The numbers of reports that a voter and another node get in 20 s.
    fn reports(change: impl Fn(&mut ReplicaReport, u64)) -> [usize; 2] {
        let replica = json!({
            "partition": 0, "role": "active", "epoch": 2, "applied": 9, "lso": 9, "lag_records": 0, "lag_ms": 0, "commit": 3,
            "loop_age_ms": 1,
        });
        let report = NodeReport { replicas: vec![serde_json::from_value(replica).unwrap()], ..NodeReport::default() };
        let mut heartbeat = Heartbeat { report, ..Heartbeat::default() };
        let mut reporting = Reporting::default();
        let mut audiences = Vec::new();
        for now_ms in (0..20_000).step_by(50) {
            heartbeat.wall_ms += 50;
            heartbeat.report.kafka_age_ms = now_ms % 250;
            heartbeat.report.replicas[0].commit_age_ms = Some(now_ms);
            change(&mut heartbeat.report.replicas[0], now_ms);
            let is_troubled = shows_trouble(&heartbeat.report, &Tuning::default());
            audiences.extend(reporting.audience(&heartbeat, is_troubled, Duration::from_millis(now_ms)));
        }
        [audiences.len(), audiences.iter().filter(|audience| **audience == Audience::All).count()]
    }

    #[test]
    fn reports_are_as_frequent_as_their_news_is_urgent() {
        assert_eq!(reports(|_, _| {}), [10, 5]);
        assert_eq!(reports(|replica, now_ms| replica.waiting_ms = now_ms % 100), [10, 5]);
        assert_eq!(reports(|replica, _| replica.commit += 1), [80, 20]);
        assert_eq!(reports(|replica, now_ms| replica.waiting_ms = 500 + now_ms), [400, 20]);
        assert_eq!(reports(|replica, _| replica.epoch.0 += 1), [400, 400]);
    }

    #[test]
    fn the_end_of_a_long_wait_is_reported_at_once() {
        assert_eq!(reports(|replica, now_ms| replica.loop_age_ms = if now_ms == 19_900 { 900 } else { 0 })[0], 12);
    }
}
