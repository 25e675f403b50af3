//! Predicts the typical failover and switchover time of the slowest partition. Uses the cluster's own measurements from
//! the first one on, and built-in times before that.

use std::collections::BTreeMap;

use hotspare_cluster_core::history::TypicalFailover;
use hotspare_cluster_core::view::View;

use crate::document::{PartitionDoc, PredictedDoc, SettingsDoc};

/// The time to detect a killed process from its reset connections.
pub const DETECT_KILLED_MS: f64 = 0.2;
/// The extra time for an election if the killed node was the Raft leader. A silent leader adds nothing, because the
/// election ends before the node is declared dead.
pub const ELECT_MS: f64 = 5.1;
/// A lower bound on how fast a standby applies changelog records.
const RECORDS_PER_MS: f64 = 100.0;
/// The default duration of each promotion phase in milliseconds: the medians of the benchmark run [`BUILT_IN_FROM`].
pub const PROMOTION_MS: [(&str, f64); 4] = [("decide", 5.2), ("fence", 5.5), ("catch_up", 0.8), ("first_output", 7.5)];

/// The requests to Kafka that a promotion sends one after the other.
const PROMOTION_ROUND_TRIPS: f64 = 4.0;

/// What each further active of a failed node adds until the last one is back. Their promotions share the brokers. Measured with
/// 32 to 64 actives over TLS, with Kafka and all nodes on the same two cores.
const PER_ACTIVE_MS: f64 = 5.0;
/// [`PROMOTION_MS`] was measured with this many actives on the failed node.
const REFERENCE_ACTIVES: u32 = 2;

/// How much later than [`PROMOTION_MS`] says the last partition of a node with this many actives is back.
#[must_use]
pub fn queueing_ms(actives: u32) -> f64 {
    f64::from(actives.saturating_sub(REFERENCE_ACTIVES)) * PER_ACTIVE_MS
}

/// The benchmark run in which the default durations of the failover phases were measured.
pub struct ReferenceRun {
    pub text: &'static str,
    /// The longest outage of the run.
    pub max_ms: f64,
}

/// The source of the default phase durations: a run of `deploy/demo --kills 20 --rate 1000 --seed 11 --security sasl_ssl`. A
/// cluster uses its own durations after its first failover.
pub const BUILT_IN_FROM: ReferenceRun =
    ReferenceRun { text: "20 kills over TLS, Kafka 4.3.1 and all nodes on the same two cores", max_ms: 92.0 };

/// The time until a silent node is declared dead.
#[must_use]
pub fn silence_ms(suspect_after_ms: f64, heartbeat_interval_ms: f64) -> f64 {
    suspect_after_ms + heartbeat_interval_ms / 5.0
}

/// Returns `None` while no partitions are known.
pub fn predict(view: &View, partitions: &[PartitionDoc], settings: &SettingsDoc) -> Option<PredictedDoc> {
    let worst = |of: &dyn Fn(&PartitionDoc) -> Option<f64>| {
        partitions.iter().map(of).try_fold(0.0, |worst: f64, ms| Some(worst.max(ms?)))
    };
    let history = &view.statistics;
    let built_in = |phases: &[(&str, f64)]| phases.iter().map(|(_, ms)| ms).sum::<f64>();
    let measured = history.killed.map(|typical| typical.promotion_ms);
    let promotion = measured.unwrap_or_else(|| built_in(&PROMOTION_MS));
    // The old active keeps working during the first phase of a switchover.
    let switchover = history.switchover_pause_ms.or(measured).unwrap_or_else(|| built_in(&PROMOTION_MS[1..]));
    // Ignore the measured detection time, because the timeout may have changed since.
    let after_silence = history.silent.map_or(promotion, |typical| typical.total_ms - typical.detect_ms);
    let silent = |partition: &PartitionDoc| {
        let active = partition.active.as_ref().map(|active| active.node_id);
        let timeout_ms = active.and_then(|id| view.node(id)?.suspect_after_ms);
        let timeout_ms = timeout_ms.and_then(|ms| u32::try_from(ms).ok()).map_or(settings.suspect_after_ms, f64::from);
        silence_ms(timeout_ms, settings.heartbeat_interval_ms) + after_silence
    };
    let elect = |partition: &PartitionDoc| {
        let leads = partition.active.as_ref().is_some_and(|active| view.leader == Some(active.node_id));
        if leads { ELECT_MS } else { 0.0 }
    };
    let mut actives = BTreeMap::new();
    let node = |partition: &PartitionDoc| partition.active.as_ref().map(|active| active.node_id);
    partitions.iter().filter_map(node).for_each(|node| *actives.entry(node).or_default() += 1);
    // A measured time is that of the slowest partition already.
    let queueing = |partition: &PartitionDoc, measured: Option<TypicalFailover>| {
        node(partition).filter(|_| measured.is_none()).map_or(0.0, |node| queueing_ms(actives[&node]))
    };
    // The built-in times are those of a Kafka on the same machine, and an earlier successor may have been nearer to it.
    let distance = |partition: &PartitionDoc, measured_ms: Option<f64>| {
        (round_trips_ms(view, partition) - measured_ms.unwrap_or(0.0)).max(0.0)
    };
    (!partitions.is_empty()).then(|| PredictedDoc {
        killed: worst(&|partition| {
            let estimate = DETECT_KILLED_MS + elect(partition) + promotion;
            Some(
                history.killed.map_or(estimate, |typical| typical.total_ms)
                    + queueing(partition, history.killed)
                    + distance(partition, measured)
                    + catch_up_ms(partition, true)?,
            )
        }),
        silent: worst(&|partition| {
            Some(
                silent(partition)
                    + queueing(partition, history.silent.or(history.killed))
                    + distance(partition, history.silent.map(|typical| typical.promotion_ms).or(measured))
                    + catch_up_ms(partition, true)?,
            )
        }),
        switchover: worst(&|partition| {
            Some(
                switchover
                    + distance(partition, history.switchover_pause_ms.or(measured))
                    + catch_up_ms(partition, false)?,
            )
        }),
        measured_failovers: history.killed.iter().chain(&history.silent).map(|typical| typical.samples).sum(),
    })
}

/// The time that a promotion of the most distant standby that could take over spends on the way to Kafka.
fn round_trips_ms(view: &View, partition: &PartitionDoc) -> f64 {
    let candidates = partition.standbys.iter().filter(|standby| standby.promotable);
    let reports = candidates.filter_map(|standby| view.node(standby.node_id)?.report.as_ref());
    let round_trip_us = reports.map(|report| report.kafka_round_trip_us).max().unwrap_or(0);
    PROMOTION_ROUND_TRIPS * f64::from(round_trip_us) / 1000.0
}

/// The catch-up time of the least lagging standby that could take over, if any. `takes_cold` includes standbys that lag too much
/// for a switchover, which a failover still accepts.
fn catch_up_ms(partition: &PartitionDoc, takes_cold: bool) -> Option<f64> {
    let fits = |reason: Option<&str>| reason.is_none() || (takes_cold && reason == Some("cold"));
    let candidates = partition.standbys.iter().filter(|standby| fits(standby.reason.as_deref()));
    let records = candidates.filter_map(|standby| standby.lag_records).min()?;
    Some(f64::from(u32::try_from(records).unwrap_or(u32::MAX)) / RECORDS_PER_MS)
}

#[cfg(test)]
mod tests {
    use hotspare_cluster_core::history::{HistoryEvent, Phases, Reason, Statistics};
    use hotspare_types::{NodeId, PartitionId};

    use super::*;
    use crate::fixture::{NOW, SETTINGS, events, healthy_view, snapshot};
    use crate::status::status;

    /// The prediction for the fully caught-up fixture cluster after applying `change`.
    fn prediction_after(change: impl FnOnce(&mut View)) -> PredictedDoc {
        let mut view = healthy_view();
        view.nodes.iter_mut().flat_map(|node| &mut node.report.as_mut().unwrap().replicas).for_each(|replica| {
            replica.lag_records = 0;
        });
        change(&mut view);
        let partitions = status(&snapshot(view.clone())).partitions;
        predict(&view, &partitions, &SETTINGS).unwrap()
    }

    fn lag(view: &mut View, node: usize, records: i64) {
        let replica = &mut view.nodes[node].report.as_mut().unwrap().replicas[0];
        (replica.lag_records, replica.lag_ms) = (records, records);
    }

    fn near(found: Option<f64>, wanted: f64) {
        assert!(found.is_some_and(|found| (found - wanted).abs() < 1e-6), "{found:?}, not {wanted}");
    }

    #[test]
    fn without_measured_changes_the_built_in_times_count() {
        let found = prediction_after(|_| {});
        near(found.killed, 0.2 + 19.0);
        near(found.silent, 310.0 + 19.0);
        near(found.switchover, 19.0 - 5.2);
    }

    #[test]
    fn silence_is_predicted_with_the_timeouts_in_force() {
        let short = prediction_after(|view| view.nodes.iter_mut().for_each(|node| node.suspect_after_ms = Some(200)));
        near(short.silent, 210.0 + 19.0);
        near(prediction_after(|view| view.nodes[0].suspect_after_ms = Some(2_250)).silent, 2_260.0 + 19.0);
    }

    #[test]
    fn the_last_of_many_partitions_of_a_node_is_back_later() {
        let view = healthy_view();
        let one = status(&snapshot(view.clone())).partitions.remove(0);
        let [few, many] = [2, 160].map(|count| predict(&view, &vec![one.clone(); count], &SETTINGS).unwrap());
        near(many.killed, few.killed.unwrap() + 158.0 * PER_ACTIVE_MS);
        near(many.silent, few.silent.unwrap() + 158.0 * PER_ACTIVE_MS);
        assert_eq!(many.switchover, few.switchover);
    }

    #[test]
    fn where_the_active_is_on_the_raft_leaders_node_an_election_comes_before() {
        let (apart, together) = (prediction_after(|_| {}), prediction_after(|view| view.leader = Some(NodeId(3))));
        near(together.killed, apart.killed.unwrap() + 5.1);
        assert_eq!(together.silent, apart.silent);
    }

    fn prediction_from(reason: Reason, phases_ms: Phases, totals_ms: &[f64]) -> PredictedDoc {
        let event = |ms: &f64| HistoryEvent { reason, phases_ms, total_ms: Some(*ms), ..events().remove(1) };
        let events: Vec<_> = totals_ms.iter().map(event).collect();
        prediction_after(|view| view.statistics = Statistics::of_events(&events, NOW))
    }

    #[test]
    fn measured_failovers_count_from_the_first_one() {
        let first = prediction_from(Reason::ProcessDead, Phases::default(), &[700.0]);
        assert_eq!((first.killed, first.silent, first.measured_failovers), (Some(700.0), Some(1_010.0), 1));
        near(prediction_from(Reason::ProcessDead, Phases::default(), &[500.0, 1_000.0, 640.0]).killed, 640.0);
    }

    #[test]
    fn a_failover_that_waited_for_a_lost_broker_predicts_nothing() {
        let event = HistoryEvent { total_ms: Some(9_800.0), waited_for_broker: true, ..events().remove(1) };
        let found = prediction_after(|view| view.statistics = Statistics::of_events([&event], NOW));
        assert_eq!(found, prediction_after(|_| {}));
    }

    #[test]
    fn a_standby_far_from_kafka_is_slower_whatever_was_measured() {
        let far = |view: &mut View| view.nodes[1].report.as_mut().unwrap().kafka_round_trip_us = 50_000;
        let found = prediction_after(far);
        near(found.killed, 19.2 + 200.0);
        near(found.silent, 329.0 + 200.0);
        near(found.switchover, 13.8 + 200.0);
        for (measured_ms, wanted_ms) in [(20.0, 200.0), (230.0, 230.0)] {
            let event =
                HistoryEvent { phases_ms: Phases::default(), total_ms: Some(measured_ms), ..events().remove(1) };
            let found = prediction_after(|view| {
                far(view);
                view.statistics = Statistics::of_events([&event], NOW);
            });
            near(found.killed, wanted_ms);
        }
    }

    #[test]
    fn only_kills_predict_a_kill() {
        let built_in = prediction_after(|_| {});
        for reason in [Reason::Stalled, Reason::PromotionFailed, Reason::EpochJump] {
            assert_eq!(prediction_from(reason, Phases::default(), &[6_800.0]), built_in);
        }
        assert_eq!(prediction_from(Reason::Silent, Phases::default(), &[6_800.0]).killed, built_in.killed);
    }

    #[test]
    fn a_pause_and_an_earlier_timeout_setting_do_not_distort_the_prediction() {
        near(
            prediction_from(Reason::ProcessDead, Phases { held: 60_000.0, ..Phases::default() }, &[60_080.0]).killed,
            80.0,
        );
        let silent = |detect| prediction_from(Reason::Silent, Phases { detect, ..Phases::default() }, &[detect + 50.0]);
        near(silent(200.0).silent, 360.0);
        near(silent(5_000.0).silent, 360.0);
    }

    #[test]
    fn the_partition_that_is_furthest_behind_decides_by_its_best_standby() {
        let near_by = prediction_after(|_| {});
        let far = prediction_after(|view| lag(view, 1, 5_000));
        near(far.killed, near_by.killed.unwrap() + 50.0);
        // Add a second standby that has caught up.
        let other = prediction_after(|view| {
            lag(view, 1, 5_000);
            view.partitions[1].standbys.push(NodeId(3));
            let replicas = &mut view.nodes[0].report.as_mut().unwrap().replicas;
            let mut second = replicas[0].clone();
            (second.partition, second.role) = (PartitionId(1), hotspare_types::Role::Standby);
            replicas.push(second);
        });
        assert_eq!(other, near_by);
    }

    #[test]
    fn a_cold_standby_is_slow_for_a_failover_and_none_for_a_planned_change() {
        let cold = prediction_after(|view| lag(view, 1, 1_000_000));
        assert!(cold.killed.unwrap() > 10_000.0 && cold.silent > cold.killed, "{cold:?}");
        assert_eq!(cold.switchover, None);
    }

    #[test]
    fn a_partition_without_a_candidate_has_no_prediction() {
        let none = prediction_after(|view| view.partitions[1].standbys.clear());
        assert_eq!((none.killed, none.silent, none.switchover), (None, None, None));
        assert_eq!(predict(&View::default(), &[], &SETTINGS), None);
    }
}
