use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use hotspare_api::status::status;
use hotspare_cluster_core::history::{EventKind, EventResult, HistoryEvent, Incident, Outage, Statistics, Totals};
use hotspare_cluster_core::operation::Pause;
use hotspare_cluster_core::view::{NodeView, PartitionView, View};
use hotspare_replica::pacer::{Adjustment, Interval};
use hotspare_types::invariants::Invariant;
use hotspare_types::metrics::catalogue::{
    ALL, CERTIFICATE_EXPIRY, CHECKPOINT_FAILURES, CHECKPOINTS_DISCARDED, COMMIT_ENTRIES, COMMIT_SECONDS, COMMITS,
    DELIVERY_EVENTS, DELIVERY_FAILING, DELIVERY_FAILURES, DELIVERY_LAG, END_TO_END, FAILOVER_REASONS,
    FAILOVERS_BLOCKED_NO_QUORUM, FENCED, HTTP_REQUEST_SECONDS, HTTP_REQUESTS, KAFKA_ERRORS, KAFKA_RTT, PEER_RTT,
    RAFT_ELECTIONS, RAFT_LEADER_CHANGES, RESTORE_SECONDS, TOPIC_SETTING_WRONG,
};
use hotspare_types::metrics::{
    Kind, Meters, SERIES_FIXED, SERIES_OF_PARTITION, SERIES_OF_PEER, SERIES_OF_ROUTE_AND_CODE,
};
use hotspare_types::sensors::device_table::{DeviceCounts, TableReport};
use hotspare_types::{IncidentKind, NodeId, OperationId, PartitionId, Role, Slot, WaitingOn, WallTime};

use super::{ScrapeInput, text};
use crate::http::fixture::{NOW, healthy_view, incidents, options, replicas, snapshot, view};
use crate::http::options::ReportedSettings;
use crate::replication::{ReplicaStatus, Statuses};

/// The node state behind a test scrape.
struct Scene {
    view: View,
    replicas: BTreeMap<PartitionId, ReplicaStatus>,
    meters: Meters,
    history_known: bool,
    per_partition: bool,
    settings: ReportedSettings,
}

/// The `hotspare_*` lines of a scrape, without the common labels `cluster` and `slot`.
fn lines(change: impl FnOnce(&mut Scene)) -> Vec<String> {
    let now = Instant::now();
    let mut scene = Scene {
        view: view(),
        replicas: replicas(now),
        meters: Meters::default(),
        history_known: true,
        per_partition: true,
        settings: options().reported,
    };
    change(&mut scene);
    let snapshot = snapshot(scene.view.clone());
    let scrape = ScrapeInput {
        cluster: "plant-a",
        slot: "hotspare-2",
        view: &scene.view,
        status: &status(&snapshot),
        replicas: &scene.replicas,
        meters: &scene.meters,
        history_known: scene.history_known,
        per_partition: scene.per_partition,
        settings: &scene.settings,
        configured_hash: 0xabcd,
        devices_split: 3,
        kafka_age: Duration::from_secs(2),
        tick_age: Duration::from_millis(50),
        now,
        wall_ms: snapshot.at.0,
    };
    let text = text(&scrape).unwrap();
    let begin = if cfg!(target_os = "linux") { "process_start_time_seconds{cluster=\"plant-a\",slot=" } else { "" };
    assert!(text.lines().any(|line| line.starts_with(begin)), "{text}");
    let own = text.lines().filter(|line| line.contains("hotspare_"));
    let short = |line: &str| {
        let labels = "cluster=\"plant-a\",slot=\"hotspare-2\"";
        let stands = line.starts_with("hotspare_") && line.contains(labels);
        assert!(stands || line.starts_with("# "), "{line}");
        line.replacen(&format!("{labels},"), "", 1).replacen(&format!("{{{labels}}}"), "", 1)
    };
    own.map(short).collect()
}

/// Like `lines`, but without the comment lines.
fn scrape(change: impl FnOnce(&mut Scene)) -> Vec<String> {
    let mut lines = lines(change);
    lines.retain(|line| !line.starts_with('#'));
    lines
}

fn value(lines: &[String], begin: &str) -> f64 {
    let line = lines.iter().find(|line| line.starts_with(begin)).unwrap_or_else(|| panic!("{begin}: {lines:?}"));
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

/// Makes the node the leader and records one of every event, so that each metric has a series.
fn see_everything(scene: &mut Scene) {
    (scene.view.is_leader, scene.view.leader, scene.view.quorum_age_ms) = (true, Some(NodeId(57)), Some(10));
    scene.view.nodes[0].zone = "a".to_owned();
    scene.view.refused_connections.insert("cluster_id".to_owned(), 1);
    scene.meters.observe(&PEER_RTT, &["hotspare-0"], 0.1);
    scene.meters.set(&TOPIC_SETTING_WRONG, &["t", "exists"], 0.0);
    scene.meters.replace(&CERTIFICATE_EXPIRY, [("peers", 2e9), ("http", 2e9), ("kafka", 2e9)].into_iter());
    for outcome in ["delivered", "refused", "expired"] {
        scene.meters.count(&DELIVERY_EVENTS, &["webhook", outcome]);
    }
    scene.meters.count(&DELIVERY_FAILURES, &["webhook"]);
    scene.meters.set(&DELIVERY_FAILING, &["webhook"], 0.0);
    scene.meters.set(&DELIVERY_LAG, &["webhook"], 0.0);
    scene.meters.replace(&KAFKA_RTT, [("1", 0.0004)].into_iter());
    scene.view.partitions[0].pause = Some(pause(NOW.0 + 60_000));
    scene.view.recent_incidents = incidents();
    drill(&mut scene.view);
    scene.view.statistics = Statistics::of_events(&hotspare_api::fixture::events(), NOW);
    let failovers: Vec<_> = (1..=30).rev().map(|minutes| failover(60 * minutes)).collect();
    scene.view.statistics.settled = Statistics::of_events(&failovers, NOW).settled;
    let drilled = scene.view.totals.drill_failovers.get_or_insert_default();
    for reason in FAILOVER_REASONS {
        drilled
            .ended
            .extend(["success", "failed", "superseded"].map(|result| (format!("failover/{reason}/{result}"), 1)));
        drilled.false_failovers.insert(reason.to_owned(), 1);
    }
    scene.meters.count(&HTTP_REQUESTS, &["/metrics", "200"]);
    scene.meters.time(&HTTP_REQUEST_SECONDS, &["/metrics", "200"], Duration::from_millis(1));
    scene.replicas.entry(PartitionId(0)).and_modify(|status| {
        status.role = Role::Restoring;
    });
}

/// A successful failover that was decided this many seconds ago.
fn failover(age_s: u64) -> HistoryEvent {
    let event = hotspare_api::fixture::events().into_iter().find(|event| event.kind == EventKind::Failover).unwrap();
    HistoryEvent { seq: 100_000 - age_s, at: NOW.before(1000 * age_s), ..event }
}

/// Adds completed drills and a running drill.
fn drill(view: &mut View) {
    let drill = serde_json::json!({
        "id": OperationId(7), "kind": "drill", "scenarios": ["kill"], "for_ms": 60_000, "by": "alice", "reason": "", "request_id": null,
        "at": NOW, "ended_at": null, "state": "running", "detail": null, "steps": [],
    });
    view.operations.push(serde_json::from_value(drill).unwrap());
    view.totals.drills.ended.insert("kill/pass".to_owned(), 3);
    view.totals.drills.last.insert("kill".to_owned(), NOW);
}

fn pause(until_ms: i64) -> Pause {
    let (by, reason) = ("operator".to_owned(), "network".to_owned());
    Pause { by, reason, at: NOW, until: WallTime(until_ms) }
}

/// Name and labels of a sample.
fn parts(line: &str) -> (&str, Vec<(&str, &str)>) {
    let (name, rest) = line.split_once('{').unwrap_or_else(|| line.split_once(' ').unwrap());
    let labels = rest.rsplit_once("} ").map_or("", |(labels, _)| labels);
    (name, labels.split("\",").filter_map(|pair| pair.trim_end_matches('"').split_once("=\"")).collect())
}

#[test]
fn every_metric_of_the_catalogue_is_exported_and_no_other_with_its_labels_and_values() {
    let lines = lines(|scene| {
        see_everything(scene);
        scene.view.partitions[0].input = Some(hotspare_types::InputPartition::new("pumps", 3));
        for outage in scene.view.statistics.last.values_mut() {
            outage.caught_up_ms = Some(900.0);
            outage.protected_ms = Some(1_200.0);
        }
        for report in scene.view.nodes.iter_mut().filter_map(|node| node.report.as_mut()) {
            let counts = DeviceCounts { excluded: [("high".to_owned(), 1)].into(), ..DeviceCounts::default() };
            report.devices = Some(TableReport { version: 1, rows: 2, counts: Some(counts) });
            report.replicas.iter_mut().for_each(|replica| replica.devices_version = Some(1));
        }
        let failing = Some(hotspare_types::sensors::FailingRule {
            series: 1,
            summary: "division by zero".into(),
            ..Default::default()
        });
        let alarms = hotspare_windows::store::AlarmCount { rule: "high".into(), open: 2, failures: 1, failing };
        scene.replicas.values_mut().for_each(|replica| replica.stats.alarms = vec![alarms.clone()]);
        let interval = Interval { length: Duration::from_secs(3), reason: Some(Adjustment::Quiet) };
        scene.replicas.values_mut().for_each(|replica| replica.input.commit_interval = Some(interval));
    });
    let mut seen = BTreeSet::new();
    for line in lines.iter().filter(|line| !line.starts_with('#')) {
        let (name, labels) = parts(line);
        let name = name.strip_prefix("hotspare_").unwrap();
        let metric = ALL.iter().find(|metric| match metric.kind {
            Kind::Histogram(_) => {
                name.strip_prefix(metric.name).is_some_and(|end| ["_bucket", "_sum", "_count"].contains(&end))
            }
            _ => name == metric.name,
        });
        let metric = metric.unwrap_or_else(|| panic!("{name} is not in the catalogue"));
        seen.insert(metric.name);
        let own: Vec<_> = labels.into_iter().filter(|(name, _)| *name != "le").collect();
        let names: Vec<&str> = own.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, metric.labels.iter().map(|label| label.name).collect::<Vec<_>>(), "{line}");
        for (label, (_, value)) in metric.labels.iter().zip(own) {
            assert!(label.values.is_empty() || label.values.contains(&value), "{line}");
        }
    }
    let all: BTreeSet<&str> = ALL.iter().map(|metric| metric.name).collect();
    assert_eq!(seen, all);
}

#[test]
fn the_text_for_a_known_node_is_this() {
    let lines = lines(|_| {});
    // The golden file omits histogram buckets and series that are still zero. They are checked below.
    let is_shown = |line: &&String| {
        let zero = line.ends_with(" 0") && !line.contains("unaccounted");
        !zero && !line.contains("_bucket") && !line.contains("_info{") && !line.starts_with("# HELP")
    };
    let found: Vec<&str> = lines.iter().filter(is_shown).map(String::as_str).collect();
    assert_eq!(found, include_str!("golden.txt").lines().collect::<Vec<_>>(), "found:\n{}", found.join("\n"));
    let count = |begin: &str| lines.iter().filter(|line| line.starts_with(begin)).count();
    assert_eq!(count("# HELP"), count("# TYPE"));
    let build = format!("hotspare_build_info{{version=\"{}\",commit=", env!("CARGO_PKG_VERSION"));
    assert_eq!(count(&build), 1);
    assert_eq!(count(r#"hotspare_node_info{node_id="57",store_uuid="disk-2",zone="z1"} 1"#), 1);
    assert_eq!(count(r#"hotspare_config_info{hash="0000000000000077",semantics_hash="000000000000abcd"} 1"#), 1);
}

#[test]
fn every_series_of_the_history_is_there_before_the_first_event() {
    let lines = scrape(|scene| {
        scene.view.events_total.clear();
        scene.view.totals = Totals::default();
    });
    for line in [
        r#"hotspare_failovers_total{kind="failover",reason="silent",result="failed"} 0"#,
        r#"hotspare_failovers_total{kind="switchover",reason="drain",result="success"} 0"#,
        r#"hotspare_false_failovers_total{reason="stalled"} 0"#,
        r#"hotspare_failover_duration_seconds_count{kind="failover",reason="operator"} 0"#,
        r#"hotspare_failover_phase_seconds_bucket{kind="switchover",phase="catch_up",le="+Inf"} 0"#,
    ] {
        assert!(lines.iter().any(|found| found == line), "{line}");
    }
}

#[test]
fn every_invariant_is_there_before_the_first_violation() {
    let lines = scrape(|_| {});
    let found = lines.iter().filter(|line| line.starts_with("hotspare_invariant_violations_total{")).count();
    assert_eq!(found, Invariant::ALL.len());
    let line = r#"hotspare_invariant_violations_total{invariant="epoch_never_falls"} 0"#;
    assert!(lines.iter().any(|found| found == line), "{lines:?}");
}

#[test]
fn unused_label_values_are_exported_as_zero() {
    let lines = scrape(|scene| {
        scene.meters.count(&COMMITS, &["aborted"]);
        scene.meters.count(&COMMITS, &["aborted"]);
        scene.meters.count(&FENCED, &["1", "superseded"]);
    });
    for line in [
        r#"hotspare_commits_total{result="aborted"} 2"#,
        r#"hotspare_commits_total{result="committed"} 0"#,
        r#"hotspare_fenced_total{partition="1",cause="superseded"} 1"#,
        r#"hotspare_fenced_total{partition="0",cause="unknown"} 0"#,
        r#"hotspare_restore_seconds_count{source="changelog"} 0"#,
    ] {
        assert!(lines.iter().any(|found| found == line), "{line}");
    }
}

#[test]
fn what_a_node_counts_is_shown_by_its_labels() {
    let lines = scrape(|scene| {
        let Scene { view, meters, replicas, settings, .. } = scene;
        (0..3).for_each(|_| meters.count(&FAILOVERS_BLOCKED_NO_QUORUM, &[]));
        (0..4).for_each(|_| meters.count(&RAFT_LEADER_CHANGES, &[]));
        (0..5).for_each(|_| meters.count(&RAFT_ELECTIONS, &["proof", "won"]));
        view.suspicions.insert("cleared".to_owned(), 6);
        view.refused_connections.insert("tombstoned".to_owned(), 7);
        view.nodes[2].draining = true;
        settings.nofailover = true;
        meters.set(&TOPIC_SETTING_WRONG, &["t", "exists"], 1.0);
        for (metric, labels) in [
            (&COMMITS, &["fenced"][..]),
            (&HTTP_REQUESTS, &["/metrics", "200"]),
            (&KAFKA_ERRORS, &["writer", "abort"]),
            (&CHECKPOINT_FAILURES, &["verify"]),
            (&CHECKPOINTS_DISCARDED, &["format"]),
            (&FENCED, &["1", "superseded"]),
        ] {
            meters.count(metric, labels);
        }
        meters.time(&RESTORE_SECONDS, &["changelog"], Duration::from_millis(70));
        meters.time(&COMMIT_SECONDS, &[], Duration::from_millis(4));
        meters.observe(&COMMIT_ENTRIES, &[], 12.0);
        meters.time(&END_TO_END, &[], Duration::from_millis(400));
        let status = replicas.get_mut(&PartitionId(0)).unwrap();
        (status.role, status.unreadable_records) = (Role::Restoring, 8);
    });
    for line in [
        "hotspare_failovers_blocked_no_quorum_total 3",
        "hotspare_raft_leader_changes_total 4",
        r#"hotspare_raft_elections_total{cause="proof",result="won"} 5"#,
        r#"hotspare_raft_elections_total{cause="timeout",result="won"} 0"#,
        r#"hotspare_suspicions_total{outcome="cleared"} 6"#,
        r#"hotspare_peer_rejected_total{reason="tombstoned"} 7"#,
        "hotspare_node_draining 1",
        "hotspare_node_nofailover 1",
        r#"hotspare_topic_setting_wrong{topic="t",setting="exists"} 1"#,
        r#"hotspare_commits_total{result="fenced"} 1"#,
        r#"hotspare_http_requests_total{route="/metrics",code="200"} 1"#,
        r#"hotspare_kafka_errors_total{client="writer",class="abort"} 1"#,
        r#"hotspare_checkpoint_failures_total{stage="verify"} 1"#,
        r#"hotspare_checkpoints_discarded_total{reason="format"} 1"#,
        r#"hotspare_fenced_total{partition="1",cause="superseded"} 1"#,
        r#"hotspare_restore_seconds_bucket{source="changelog",le="0.05"} 0"#,
        r#"hotspare_restore_seconds_bucket{source="changelog",le="0.1"} 1"#,
        r#"hotspare_commit_seconds_bucket{le="0.005"} 1"#,
        r#"hotspare_commit_entries_sum 12"#,
        r#"hotspare_end_to_end_seconds_bucket{le="0.25"} 0"#,
        r#"hotspare_changelog_unreadable_records{partition="0"} 8"#,
        r#"hotspare_restore_remaining_records{partition="0"} 2"#,
    ] {
        assert!(lines.iter().any(|found| found == line), "{line}");
    }
}

#[test]
fn other_settings_on_a_live_node_are_a_mismatch() {
    let mismatch = |hash: u64| {
        let lines = scrape(|scene| scene.view.nodes[0].report.as_mut().unwrap().config_hash = hash);
        lines.iter().any(|line| line == "hotspare_config_mismatch 1")
    };
    assert_eq!((mismatch(0x77), mismatch(0x78), mismatch(0)), (false, true, false));
    let lines = scrape(|scene| scene.view.nodes[0].report.as_mut().unwrap().settings_differ = true);
    assert!(lines.iter().any(|line| line == "hotspare_config_mismatch 1"), "rules that do not count");
}

#[test]
fn a_failover_is_in_the_buckets_above_its_duration() {
    let lines = scrape(|_| {});
    let bucket = |le: &str, count: u32| {
        let line = format!(
            r#"hotspare_failover_duration_seconds_bucket{{kind="failover",reason="process_dead",le="{le}"}} {count}"#
        );
        assert!(lines.contains(&line), "{line}");
    };
    bucket("0.03", 0);
    bucket("0.05", 1);
    bucket("30", 1);
    bucket("+Inf", 1);
}

#[test]
fn counters_of_the_history_are_absent_until_it_is_known() {
    let lines = scrape(|scene| scene.history_known = false);
    let own = ["node_nofailover", "blocked_no_quorum"];
    let of_history = |line: &&String| line.contains("failover") && !own.iter().any(|name| line.contains(name));
    assert_eq!(lines.iter().find(of_history), None);
}

#[test]
fn counters_of_a_replica_that_restores_are_absent() {
    let lines = scrape(|scene| {
        scene.replicas.retain(|partition, _| *partition == PartitionId(0));
        scene.replicas.values_mut().for_each(|status| status.role = Role::Restoring);
    });
    for name in ["readings_total", "consumed_total", "commit_number", "readings_unaccounted"] {
        assert!(!lines.iter().any(|line| line.contains(name)), "{name}");
    }
    assert!(lines.iter().any(|line| line == r#"hotspare_replica_role{partition="0",role="restoring"} 1"#));
}

#[test]
fn only_the_leader_with_a_quorum_counts_nodes_and_partitions() {
    let exported = |leads: bool, quorum_age_ms: Option<u64>| {
        let lines = scrape(|scene| {
            let view = &mut scene.view;
            (view.is_leader, view.leader, view.quorum_age_ms) = (leads, Some(NodeId(57)), quorum_age_ms);
        });
        let has = |line: &str| lines.iter().any(|found| found == line);
        has(r#"hotspare_nodes{state="live"} 3"#) && has(r#"hotspare_partitions{state="active"} 2"#)
    };
    assert!(exported(true, Some(999)));
    assert!(!exported(true, Some(1000)) && !exported(true, None) && !exported(false, None));
}

#[test]
fn the_leader_says_what_a_failover_would_take_and_who_may_be_stopped() {
    let shown = |view: View| {
        let lines = scrape(|scene| {
            scene.view = view;
            (scene.view.is_leader, scene.view.leader, scene.view.quorum_age_ms) = (true, Some(NodeId(57)), Some(10));
        });
        lines.into_iter().filter(|line| line.contains("predicted") || line.contains("stop_safe")).collect::<Vec<_>>()
    };
    let mut one_is_cold = healthy_view();
    one_is_cold.nodes[2].report.as_mut().unwrap().replicas[0].lag_ms = 41_200;
    let lines = shown(one_is_cold);
    let killed = value(&lines, r#"hotspare_failover_predicted_seconds{scenario="killed"}"#);
    let silent = value(&lines, r#"hotspare_failover_predicted_seconds{scenario="silent"}"#);
    // Detecting an unresponsive node takes `suspect_after` plus a fifth of the heartbeat interval.
    assert!(killed > 0.0 && silent - killed > 0.3 && silent - killed < 0.31, "{lines:?}");
    // Stopping `hotspare-0` is unsafe, because the standby of partition 0 is 41 s behind.
    for (target, safe) in [("hotspare-0", 0.0), ("hotspare-1", 1.0), ("hotspare-2", 1.0)] {
        assert_eq!(value(&lines, &format!("hotspare_node_stop_safe{{target=\"{target}\"}}")), safe, "{lines:?}");
    }
    // The standby of partition 1 is still restoring, so it cannot take over from `hotspare-2`.
    let lines = shown(view());
    assert_eq!(value(&lines, r#"hotspare_failover_predicted_seconds{scenario="killed"}"#), f64::INFINITY);
    assert_eq!(value(&lines, r#"hotspare_node_stop_safe{target="hotspare-2"}"#), 0.0);
}

#[test]
fn drills_are_counted_by_scenario_and_verdict_and_objectives_are_those_of_the_settings() {
    let shown = |change: &dyn Fn(&mut View)| {
        let lines = scrape(|scene| {
            (scene.view.is_leader, scene.view.leader, scene.view.quorum_age_ms) = (true, Some(NodeId(57)), Some(10));
            change(&mut scene.view);
        });
        let about = |line: &String| line.starts_with("hotspare_drill") || line.contains("_objective_");
        lines.into_iter().filter(about).collect::<Vec<_>>()
    };
    let objectives = [
        "hotspare_failover_objective_seconds{failure=\"killed\"} 0.25",
        "hotspare_failover_objective_seconds{failure=\"silent\"} 0.6",
        "hotspare_failover_objective_seconds{failure=\"stalled\"} 5.6",
    ];
    assert_eq!(shown(&|_| {}), [&["hotspare_drill_running 0"][..], &objectives].concat());
    let drills = [
        "hotspare_drill_last_timestamp_seconds{scenario=\"kill\"} 1772373600",
        "hotspare_drill_running 1",
        "hotspare_drills_total{scenario=\"kill\",verdict=\"pass\"} 3",
    ];
    assert_eq!(shown(&drill), [&drills[..], &objectives].concat());
}

#[test]
fn a_pause_counts_until_its_end_also_that_of_one_partition() {
    let shown = |change: &dyn Fn(&mut View)| {
        let lines = scrape(|scene| change(&mut scene.view));
        let about = |line: &String| line.starts_with("hotspare_pause");
        lines.into_iter().filter(about).collect::<Vec<_>>()
    };
    assert_eq!(shown(&|_| {}), ["hotspare_paused 0"], "and no time of an end");
    let of_one = shown(&|view| view.partitions[1].pause = Some(pause(NOW.0 + 60_000)));
    assert_eq!(of_one, ["hotspare_pause_end_timestamp_seconds 1772373660", "hotspare_paused 1"]);
    let both = shown(&|view| {
        view.partitions[1].pause = Some(pause(NOW.0 + 60_000));
        view.pause = Some(pause(NOW.0 + 5_000));
    });
    assert_eq!(both, of_one, "the later end");
}

#[test]
fn a_broker_that_is_gone_has_no_round_trip() {
    let lines = scrape(|scene| {
        scene.meters.replace(&KAFKA_RTT, [("1", 0.5), ("2", 0.001)].into_iter());
        scene.meters.replace(&KAFKA_RTT, [("2", 0.25)].into_iter());
    });
    let found: Vec<_> = lines.iter().filter(|line| line.contains("kafka_rtt")).collect();
    assert_eq!(found, [r#"hotspare_kafka_rtt_seconds{broker="2"} 0.25"#]);
}

#[test]
fn without_series_for_each_partition_they_are_summed_or_the_largest_is_shown() {
    let lines = scrape(|scene| scene.per_partition = false);
    for line in [
        r#"hotspare_consumed_total 14"#,
        r#"hotspare_readings_total{outcome="rejected"} 4"#,
        r#"hotspare_commit_number 81233"#,
        r#"hotspare_replica_role{role="active"} 1"#,
    ] {
        assert!(lines.iter().any(|found| found == line), "{line}");
    }
    assert!(!lines.iter().any(|line| line.contains("partition=")));
}

/// The number of non-HTTP series that a Raft leader exports when every metric is in use.
fn series_of(partitions: u32, nodes: u64) -> usize {
    let lines = scrape(|scene| {
        see_everything(scene);
        let many =
            (0..20).flat_map(|n| incidents().into_iter().map(move |one| Incident { detail: n.to_string(), ..one }));
        scene.view.recent_incidents = many.collect();
        scene.view.totals.drills = Default::default();
        // `hotspare drill` has nine scenarios.
        for scenario in 0..9 {
            let drills = &mut scene.view.totals.drills;
            let verdicts = ["pass", "fail", "unknown"].map(|verdict| (format!("{scenario}/{verdict}"), 1));
            drills.ended.extend(verdicts);
            drills.last.insert(scenario.to_string(), NOW);
        }
        let mut replica = scene.replicas[&PartitionId(1)].clone();
        // A standby exports the lag series in addition to the common ones.
        (replica.role, replica.restoring) = (Role::Standby, None);
        scene.replicas = (0..partitions).map(|number| (PartitionId(number), replica.clone())).collect();
        let entry = scene.view.partitions[0].clone();
        let numbered = |number| PartitionView { partition: PartitionId(number), ..entry.clone() };
        scene.view.partitions = (0..partitions).map(numbered).collect();
        let node = scene.view.nodes[0].clone();
        let others = (0..nodes - 1).map(|number| NodeView {
            node_id: NodeId(100 + number),
            slot: Slot(format!("node-{number}")),
            ..node.clone()
        });
        scene.view.nodes = others.chain([scene.view.nodes[2].clone()]).collect();
        // `see_everything` has timed one peer.
        (1..nodes - 1).for_each(|number| scene.meters.observe(&PEER_RTT, &[&format!("node-{number}")], 0.1));
    });
    lines.iter().filter(|line| !line.contains("hotspare_http_request")).count()
}

#[test]
fn the_number_of_series_is_bounded_as_the_docs_say() {
    let large = series_of(96, 12);
    let (partition, node) = (series_of(97, 12) - large, series_of(96, 13) - large);
    let receiver = 6;
    let fixed = large - 96 * partition - 11 * node - receiver;
    assert_eq!((fixed, partition, node), (SERIES_FIXED, SERIES_OF_PARTITION, SERIES_OF_PEER), "in all {large}");
    // Three nodes with 64 partitions stay under 10,000 series, even with ten status codes on every route.
    assert!(fixed + 64 * partition + 2 * node + 25 * 10 * SERIES_OF_ROUTE_AND_CODE < 10_000);
    let http = scrape(see_everything).into_iter().filter(|line| line.contains("hotspare_http_request")).count();
    assert_eq!(http, SERIES_OF_ROUTE_AND_CODE, "of one route and code");
}

#[test]
fn the_longest_wait_includes_earlier_tenures() {
    let lines = scrape(|scene| {
        scene.view = healthy_view();
        see_everything(scene);
        let active = &mut scene.view.nodes[0].report.as_mut().unwrap().replicas[0];
        active.waiting_on = Some(WaitingOn::Input);
        active.waiting_ms = 1_500;
        active.inherited_ms = 3_000;
    });
    for sample in [r#"{on="input"} 4.5"#, r#"{on="commit"} 0"#] {
        assert!(lines.contains(&format!("hotspare_longest_wait_seconds{sample}")), "{lines:?}");
    }
}

#[test]
fn incidents_are_counted_by_kind_and_a_loss_names_its_windows() {
    let statuses = Statuses::default();
    statuses.report_incident(PartitionId(1), IncidentKind::InputTruncated, "cut".to_owned());
    let lines = scrape(|scene| (scene.meters, scene.view.recent_incidents) = (statuses.meters().clone(), incidents()));
    for line in [
        r#"hotspare_incidents_total{kind="input_truncated"} 1"#,
        r#"hotspare_incidents_total{kind="outputs_lost"} 0"#,
        r#"hotspare_incident_last_timestamp_seconds{kind="outputs_ahead"} 1772373600"#,
        r#"hotspare_outputs_lost_timestamp_seconds{detail="partition 1: window 14:00 of \"pump\" is gone"} 1772373600"#,
    ] {
        assert!(lines.contains(&line.to_owned()), "{line}");
    }
}

/// The outages of a history that a node exports.
fn outage_starts(events: &[HistoryEvent], change: fn(&mut View)) -> Vec<String> {
    let mut lines = scrape(|scene| {
        see_everything(scene);
        scene.view.statistics = Statistics::of_events(events, NOW);
        change(&mut scene.view);
    });
    lines.retain(|line| line.starts_with("hotspare_outage_start_timestamp_seconds"));
    lines
}

#[test]
fn a_real_failover_and_a_drill_in_the_same_scrape_are_told_apart() {
    let (drill, real) = (HistoryEvent { drill: true, ..failover(61) }, failover(60));
    let second_partition = HistoryEvent { seq: real.seq + 1, partition: PartitionId(7), ..real.clone() };
    let expected = [&real, &drill].map(|event| {
        let labels = format!(r#"kind="failover",cause="process_dead",drill="{}""#, event.drill);
        let at = Outage::all([event], [])[0].at;
        format!(r#"hotspare_outage_start_timestamp_seconds{{{labels},at="{at}"}} {}"#, super::seconds(at.0))
    });
    assert_eq!(outage_starts(&[drill, real, second_partition], |_| {}), expected);
}

#[test]
fn an_outage_keeps_its_series_when_a_later_promotion_moves_its_start() {
    let first = failover(60);
    let resumed_at = Some(Outage::all([&first], [])[0].at.after(30_000));
    let late = HistoryEvent {
        seq: first.seq + 1,
        partition: PartitionId(7),
        resumed_at,
        total_ms: Some(30_002.0),
        ..first.clone()
    };
    let [before, after] =
        [vec![first.clone()], vec![first, late]].map(|events| outage_starts(&events, |_| {}).concat());
    let [before, after] = [&before, &after].map(|line| line.rsplit_once(' ').unwrap());
    assert_eq!(before.0, after.0);
    assert_ne!(before.1, after.1, "the start has moved");
}

#[test]
fn an_outage_is_exported_for_a_day_once_it_no_longer_changes() {
    let count = |events: &[HistoryEvent]| outage_starts(events, |_| {}).len();
    assert_eq!([5, 15, 86_000, 87_000].map(|age_s| count(&[failover(age_s)])), [0, 1, 1, 0]);
    let pending = HistoryEvent { result: EventResult::Pending, partition: PartitionId(7), ..failover(59) };
    assert_eq!(count(&[failover(600), failover(60), pending]), 1);
    assert_eq!(outage_starts(&[failover(60)], |view| view.leader = None), [] as [String; 0]);
    let switchover = HistoryEvent { kind: EventKind::Switchover, pause_ms: Some(30.0), ..failover(60) };
    assert_eq!([false, true].map(|drill| count(&[HistoryEvent { drill, ..switchover.clone() }])), [0, 1]);
}

#[test]
fn recent_durations_and_availability_are_exact() {
    let lines = scrape(|scene| {
        see_everything(scene);
        scene.view.partitions[0].active = None;
    });
    for (series, expected) in [
        (r#"hotspare_failover_recent_seconds{reason="process_dead",statistic="max_30d"}"#, 0.0459),
        (r#"hotspare_failovers_last_hour{kind="failover",reason="process_dead"}"#, 1.0),
        ("hotspare_availability_ratio", 1.0 - 0.0459 / (2.0 * 9.0)),
        ("hotspare_failover_prediction_samples", 1.0),
        ("hotspare_unavailable_partitions", 1.0),
    ] {
        assert!((value(&lines, series) - expected).abs() < 1e-9, "{series} is {}", value(&lines, series));
    }
}
