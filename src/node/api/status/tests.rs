mod conditions;

use hotspare_cluster_core::readings::{ReadingCounts, RecentReadings, RefusingPartitions};
use hotspare_cluster_core::view::Liveness;
use hotspare_types::{NodeId, Offset, OpenTransaction, PartitionId, Problem, ReplicaReport, Role};
use serde_json::Value;

use super::{Snapshot, status};
use crate::document::{HealthState, PartitionState, StatusDoc};
use crate::fixture::{healthy_view, incidents, snapshot, view};

fn status_after(change: impl FnOnce(&mut Snapshot)) -> StatusDoc {
    let mut snapshot = snapshot(healthy_view());
    change(&mut snapshot);
    status(&snapshot)
}

fn reported(snapshot: &mut Snapshot, node: usize, replica: usize) -> &mut ReplicaReport {
    &mut snapshot.view.nodes[node].report.as_mut().unwrap().replicas[replica]
}

fn role(snapshot: &mut Snapshot, node: usize, replica: usize, role: Role) {
    reported(snapshot, node, replica).role = role;
}

#[test]
fn a_healthy_cluster_is_ok() {
    let status = status_after(|_| {});
    assert_eq!((status.health, status.problems.len()), (HealthState::Ok, 0), "{:?}", status.problems);
    assert_eq!(
        status.summary,
        "2 partitions, all active; survives 1 failure; predicted failover 0.02 s killed, 0.33 s silent (built-in times)"
    );
}

#[test]
fn where_no_standby_is_wanted_none_is_missing() {
    let alone = |standbys| {
        status_after(|s| {
            s.settings.standbys = standbys;
            s.view.partitions.iter_mut().for_each(|partition| partition.standbys.clear());
        })
    };
    assert_eq!(
        (alone(0).health, alone(0).summary.as_str()),
        (HealthState::Ok, "2 partitions, all active; survives 0 failures")
    );
    assert_eq!(alone(1).health, HealthState::Degraded);
}

/// A change that a test applies to a healthy cluster.
type Change = fn(&mut Snapshot);

#[test]
fn a_partition_without_a_working_active_is_an_outage() {
    let cases: [(Change, &str); 5] = [
        (|s| s.view.partitions[0].active = None, "no active for 0"),
        (|s| s.view.nodes[0].state = Liveness::Dead, "node hotspare-0 is dead"),
        (|s| role(s, 0, 0, Role::Fenced), "no active for 0"),
        (|s| role(s, 0, 0, Role::Promoting), "being promoted for 0"),
        (|s| s.view.partitions.clear(), "no partition is known here"),
    ];
    for (change, problem) in cases {
        first_problem(change, HealthState::Outage, problem);
    }
}

#[test]
fn other_problems_degrade_the_cluster() {
    let standby = "no promotable standby for 1";
    let other_settings = "[input], [window], [output], [[alarm]] or [devices] in the configuration of hotspare-0 differ from the cluster's";
    let cases: [(Change, &str); 13] = [
        (|s| s.view.nodes[0].report.as_mut().unwrap().settings_differ = true, other_settings),
        (split, "2 devices on more than one partition, so their windows are split, such as \"b\" on 0, 3"),
        (|s| s.view.nodes[0].state = Liveness::Suspect, "node hotspare-0 is suspect, last heard 21 ms ago"),
        (|s| role(s, 1, 0, Role::Restoring), standby),
        (|s| role(s, 1, 0, Role::Divergent), standby),
        (|s| s.view.nodes[1].draining = true, standby),
        (|s| s.view.leader = None, "no quorum, so no failover is possible: no Raft leader"),
        (|s| s.view.is_leader = true, "no quorum, so no failover is possible: too few voters"),
        (|s| s.view.problems.push(Problem::RaftStopped.report("raft has stopped")), "raft has stopped"),
        (|s| s.topics = Some("topic x has y".into()), "topic x has y"),
        (|s| reported(s, 0, 0).problem = Some("odd".into()), "partition 0: odd"),
        (|s| s.view.nodes[1].report.as_mut().unwrap().warnings.push(Problem::StateLimit.report("at 80")), "at 80"),
        (|s| s.checkpoint_problems.push((PartitionId(0), "full".into())), "partition 0: full"),
    ];
    for (change, problem) in cases {
        first_problem(change, HealthState::Degraded, problem);
    }
}

#[test]
fn a_failover_that_does_not_help_does_not_hide_the_stall() {
    let health = |inherited_ms, waiting_ms| {
        let change = |s: &mut Snapshot| {
            reported(s, 0, 0).waiting_on = Some(hotspare_types::WaitingOn::Input);
            reported(s, 0, 0).waiting_ms = waiting_ms;
            reported(s, 0, 0).inherited_ms = inherited_ms;
        };
        status_after(change).health
    };
    assert_eq!([health(3_000, 0), health(3_000, 2_000)], [HealthState::Degraded; 2]);
    assert_eq!([health(0, 2_000), health(8_000, 2_000)], [HealthState::Ok, HealthState::Outage]);
}

#[test]
fn input_that_waits_and_does_not_advance_is_an_outage_without_any_known_cause() {
    let status = |standstill_ms| status_after(|s| reported(s, 0, 0).standstill_ms = standstill_ms);
    assert_eq!([status(9_999).health, status(10_000).health], [HealthState::Ok, HealthState::Outage]);
    assert_eq!(status(10_000).outdated_partitions, [PartitionId(0)]);
}

#[test]
fn every_node_reports_a_stalled_partition_as_an_outage_with_its_cause() {
    let refused = |s: &mut Snapshot| {
        let replica = reported(s, 0, 0);
        (replica.waiting_ms, replica.problem) = (12_000, Some("kafka refuses it".to_owned()));
    };
    first_problem(
        refused,
        HealthState::Outage,
        "partition 0 is stalled: input has waited for 12 s, and nothing was committed: kafka refuses it",
    );
    assert_eq!(status_after(refused).problems.len(), 1, "the cause is listed once");
    let slow = |s: &mut Snapshot| reported(s, 0, 0).waiting_ms = 9_900;
    assert_eq!(status_after(slow).health, HealthState::Ok);
    let throttled = |s: &mut Snapshot| {
        reported(s, 0, 0).waiting_ms = 12_000;
        s.view.nodes[0].report.as_mut().unwrap().kafka_problem = Some("a quota".to_owned());
    };
    assert!(
        status_after(throttled).partitions[0]
            .problem
            .as_deref()
            .is_some_and(|text| text.ends_with("committed: a quota"))
    );
    let barred = |s: &mut Snapshot| {
        let replica = reported(s, 0, 0);
        (replica.role, replica.barred, replica.problem) = (Role::Standby, true, Some("of another cluster".to_owned()));
    };
    let status = status_after(barred);
    assert_eq!(status.partitions[0].state, PartitionState::NoActive);
    assert_eq!(status.problems[..2], ["no active for 0", "partition 0: of another cluster"]);
}

#[test]
fn an_open_input_transaction_is_reported_with_its_offset_but_is_not_an_outage() {
    let open = |s: &mut Snapshot| {
        reported(s, 0, 0).open_transaction = Some(OpenTransaction { offset: Offset(812), for_ms: 25_000 });
    };
    let text =
        "partition 0 has been waiting 25 s for a producer to end the transaction that begins at input offset 812";
    first_problem(open, HealthState::Degraded, text);
}

#[test]
fn partitions_that_nobody_reads_are_an_outage() {
    let text = "the input topic has 6 partitions, and this cluster reads 2 of them. Repair: hotspare adopt-partitions";
    first_problem(|s| s.view.partitions_of_input = Some(6), HealthState::Outage, text);
}

#[test]
fn a_lagging_voter_adds_no_failure_tolerance() {
    let status = status_after(|s| {
        s.view.committed_index = Some(5_000);
        s.view.nodes[0].last_log_index = Some(5_000);
        s.view.nodes[1].last_log_index = Some(5_000);
    });
    assert_eq!(status.tolerance, Some(0), "the third has 90 entries");
}

fn split(snapshot: &mut Snapshot) {
    snapshot.devices_split = 2;
    snapshot.split_example = Some(("b".to_owned(), vec![PartitionId(0), PartitionId(3)]));
}

#[test]
fn the_code_selects_the_runbook_whatever_the_text_says() {
    let status = status_after(|s| s.view.problems.push(Problem::Fenced.report("raft leader")));
    let url = "http://hotspare-2:7401/runbooks#hotsparetwoactiveclaims";
    assert_eq!(status.findings[0].runbook_url.as_deref(), Some(url));
    assert_eq!(status.problems, ["raft leader"]);
}

#[test]
fn heartbeats_with_a_known_an_unknown_or_no_code_are_all_reported() {
    for (sent, code) in
        [(Some("input_expired"), Problem::InputExpired), (Some("future"), Problem::Unknown), (None, Problem::Unknown)]
    {
        let status = status_after(|s| {
            let mut json = serde_json::to_value(&*reported(s, 0, 0)).unwrap();
            json["problem"] = "text".into();
            if let Some(sent) = sent {
                json["problem_code"] = sent.into();
            }
            *reported(s, 0, 0) = serde_json::from_value(json).unwrap();
        });
        assert_eq!((status.findings[0].code, status.problems), (Some(code), vec!["partition 0: text".to_owned()]));
    }
}

#[test]
fn a_status_without_codes_can_be_read() {
    let json = serde_json::to_string(&status(&snapshot(view()))).unwrap().replace("code\":", "ignored\":");
    assert_eq!(serde_json::from_str::<StatusDoc>(&json).unwrap().findings[0].code, None);
}

fn first_problem(change: Change, health: HealthState, problem: &str) {
    let status = status_after(change);
    assert_eq!(status.health, health, "{problem}: {:?}", status.problems);
    assert!(status.problems[0].starts_with(problem), "{problem}: {:?}", status.problems);
    assert!(status.summary.starts_with(problem), "{problem}: {}", status.summary);
}

#[test]
fn an_active_that_was_not_heard_of_yet_is_unknown_and_no_outage() {
    let status = status_after(|s| {
        s.view.nodes[0].state = Liveness::Unknown;
        s.view.nodes[0].report = None;
    });
    assert_eq!(status.partitions[0].state, PartitionState::Unknown);
    assert_eq!(status.partitions[0].commit_age_ms, None);
    assert_eq!(status.health, HealthState::Degraded);
}

#[test]
fn a_node_that_hears_nobody_says_so() {
    let status = status_after(|s| s.view.nodes.iter_mut().take(2).for_each(|node| node.state = Liveness::Dead));
    assert!(status.problems.iter().any(|p| p.starts_with("cut off")), "{:?}", status.problems);
    assert_eq!(status.tolerance, Some(0));
}

#[test]
fn disk_failures_and_clock_skew_of_peers_are_reported() {
    assert!(status_after(|_| {}).problems.is_empty());
    let status = status_after(|s| {
        s.view.nodes[1].report.as_mut().unwrap().disk_failed = Some("no space left".to_owned());
        s.view.nodes[0].clock_ahead_ms = Some(-3_600_500);
    });
    let problems = status.problems.join("\n");
    assert!(problems.contains("the disk of hotspare-1 failed: no space left"), "{problems}");
    assert!(problems.contains("the clock of hotspare-0 is 3600 s behind the clocks of most nodes"), "{problems}");
}

#[test]
fn a_standby_that_cannot_take_over_says_why() {
    let cases: [(Change, &str); 8] = [
        (|s| s.view.nodes[1].state = Liveness::Dead, "dead"),
        (|s| s.view.nodes[1].state = Liveness::Unknown, "suspect"),
        (|s| s.view.nodes[1].stopping = true, "stopping"),
        (|s| s.view.nodes[1].draining = true, "draining"),
        (|s| s.view.nodes[1].nofailover = true, "nofailover"),
        (|s| s.view.nodes[1].report.as_mut().unwrap().replicas.clear(), "no_replica"),
        (|s| role(s, 1, 0, Role::Divergent), "divergent"),
        (|s| s.view.nodes[1].report.as_mut().unwrap().replicas[0].lag_ms = 1_001, "cold"),
    ];
    for (change, reason) in cases {
        let status = status_after(change);
        let standby = &status.partitions[1].standbys[0];
        assert_eq!((standby.promotable, standby.reason.as_deref()), (false, Some(reason)));
        assert_eq!(status.partitions[1].promotable, 0);
    }
}

#[test]
fn what_is_not_known_is_null_and_never_zero() {
    let status = status_after(|s| {
        let replica = &mut s.view.nodes[1].report.as_mut().unwrap().replicas[0];
        (replica.role, replica.lag_records, replica.lag_ms) = (Role::Restoring, 0, i64::MAX);
        s.view.nodes[2].report.as_mut().unwrap().replicas[0].lag_records = 5;
        s.view.nodes[2].report.as_mut().unwrap().replicas[0].lag_ms = i64::MAX;
    });
    assert_eq!((status.nodes[1].lag_records, status.nodes[1].lag_ms), (None, None));
    assert_eq!((status.nodes[2].lag_records, status.nodes[2].lag_ms), (Some(5), None));
    assert_eq!(status.partitions[1].standbys[0].lag_records, None);
}

#[test]
fn the_age_of_a_commit_includes_that_of_the_report() {
    let status = status_after(|_| {});
    assert_eq!(status.partitions[0].commit_age_ms, Some(12 + 21));
    assert_eq!(status.partitions[1].commit_age_ms, Some(12));
}

#[test]
fn tolerance_counts_voters_and_copies() {
    assert_eq!(status_after(|_| {}).tolerance, Some(1));
    assert_eq!(status(&snapshot(view())).tolerance, Some(0), "partition 1 has one copy");
    assert_eq!(status_after(|s| s.view.voters = vec![NodeId(57)]).tolerance, Some(1));
    assert_eq!(
        status_after(|s| s.view.nodes[0].state = Liveness::Suspect).tolerance,
        Some(0),
        "two of three voters are a quorum"
    );
    assert_eq!(status_after(|s| s.view.voters.clear()).tolerance, None);
}

#[test]
fn the_document_has_the_names_that_clients_read_and_can_be_read_back() {
    let document = status(&snapshot(view()));
    let json: Value = serde_json::to_value(&document).unwrap();
    assert_eq!(serde_json::from_value::<StatusDoc>(json.clone()).unwrap(), document);
    for (pointer, expected) in [
        ("/cluster", "\"plant-a\""),
        ("/cluster_id", "\"7f3c9d10\""),
        ("/self", r#"{"node_id":57,"slot":"hotspare-2"}"#),
        ("/at", "\"2026-03-01T14:00:00.000Z\""),
        ("/health", "\"degraded\""),
        ("/problems", r#"["no promotable standby for 1"]"#),
        ("/leader/slot", "\"hotspare-1\""),
        ("/term", "12"),
        ("/tolerance", "0"),
        ("/nodes/0/state", "\"live\""),
        ("/partitions/0/epoch", "42"),
        ("/partitions/0/state", "\"active\""),
        ("/partitions/0/active/slot", "\"hotspare-0\""),
        ("/partitions/0/since", "\"2026-02-26T09:53:20.000Z\""),
        ("/partitions/1/standbys/0/reason", "\"restoring\""),
        ("/partitions/1/standbys/0/lag_records", "912300"),
    ] {
        assert_eq!(json.pointer(pointer).unwrap_or_else(|| panic!("{pointer}")).to_string(), expected, "{pointer}");
    }
}

#[test]
fn of_all_incidents_only_lost_outputs_are_a_problem() {
    let status = status_after(|s| s.view.recent_incidents = incidents());
    let until = status.at.after(24 * 3_600_000);
    assert_eq!(status.health, HealthState::Degraded);
    assert_eq!(
        status.problems,
        [format!("partition 1 lost outputs: window 14:00 of \"pump\" is gone (shown until {until})")]
    );
}

#[test]
fn a_reseed_is_named() {
    let status = status_after(|s| {
        role(s, 0, 0, Role::Promoting);
        reported(s, 0, 0).reseeding = true;
    });
    assert!(status.summary.starts_with("partition 0: hotspare-0 is reseeding the changelog"), "{}", status.summary);
}

#[test]
fn a_voter_whose_raft_has_stopped_counts_for_no_quorum() {
    let stopped = |nodes: &[usize]| {
        status_after(|s| {
            for node in nodes {
                let report = s.view.nodes[*node].report.as_mut().unwrap();
                (report.disk_failed, report.disk_problem_code) = (Some("full".into()), Some(Problem::RaftStopped));
            }
        })
    };
    let one = stopped(&[0]);
    assert_eq!((one.has_quorum, one.tolerance), (true, Some(0)));
    let can_stop: Vec<_> = one.nodes.iter().map(|node| node.stop_objections == Some(Vec::new())).collect();
    assert_eq!(can_stop, [true, false, false]);
    assert!(!stopped(&[1]).has_quorum, "the leader has stopped");
    let two = stopped(&[0, 2]);
    assert_eq!((two.has_quorum, two.tolerance, two.predicted_ms), (false, Some(0), None));
}

#[test]
fn a_successor_that_has_not_committed_or_is_stuck_again_is_an_outage() {
    let uncommitted = |s: &mut Snapshot| {
        s.view.partitions[0].confirmed = false;
        reported(s, 0, 0).awaits_first_commit = true;
    };
    first_problem(uncommitted, HealthState::Outage, "being promoted for 0");
    let stuck = |s: &mut Snapshot| {
        s.view.partitions[0].failovers_recent = 1;
        reported(s, 0, 0).loop_age_ms = 1_000;
    };
    first_problem(stuck, HealthState::Outage, "partition 0 is stalled");
    let unconfirmed = status_after(|s| s.view.partitions[0].confirmed = false);
    assert_eq!(unconfirmed.health, HealthState::Ok, "the commit counts even if Raft has not recorded it");
}

fn lose_kafka(snapshot: &mut Snapshot, nodes: std::ops::Range<usize>) {
    for report in snapshot.view.nodes[nodes].iter_mut().flat_map(|node| &mut node.report) {
        (report.kafka_ok, report.kafka_age_ms, report.kafka_problem) = (false, 134_000, Some("refused".to_owned()));
    }
}

#[test]
fn a_kafka_outage_is_one_problem() {
    let all = status_after(|s| {
        lose_kafka(s, 0..3);
        let restarted = s.view.nodes[1].report.as_mut().unwrap();
        (restarted.kafka_age_ms, restarted.kafka_heard_ms) = (5_000, 0);
        reported(s, 0, 0).waiting_ms = 134_000;
        reported(s, 2, 1).problem = Some("the writer is broken".to_owned());
        role(s, 1, 0, Role::Restoring);
    });
    assert_eq!((all.health, all.problems.len(), all.predicted_ms), (HealthState::Outage, 1, None));
    assert!(all.summary.starts_with("no node has reached Kafka for 134 s"), "{}", all.summary);
    let one = status_after(|s| lose_kafka(s, 1..2));
    assert_eq!(one.problems, ["Kafka has not responded to hotspare-1 for 134000 ms: refused"]);
    let isolated = status_after(|s| {
        lose_kafka(s, 2..3);
        s.view.nodes[..2].iter_mut().for_each(|node| node.state = Liveness::Suspect);
    });
    assert!(isolated.summary.starts_with("no quorum"), "{}", isolated.summary);
}

#[test]
fn a_kafka_outage_gets_general_advice_unless_its_error_has_a_repair() {
    let cases = [("refused", Some(false), false), ("refused. Check the file", Some(true), true)];
    for (error, flag, has_repair) in cases {
        let status = status_after(|s| {
            lose_kafka(s, 0..3);
            let report = s.view.nodes[0].report.as_mut().unwrap();
            report.kafka_problem = Some(error.to_owned());
            report.kafka_problem_has_repair = flag;
        });
        let has_advice = status.problems[0].contains("Repair: check the brokers and the network");
        assert_eq!(has_advice, !has_repair, "{:?}", status.problems);
    }
}

#[test]
fn a_cluster_that_refuses_most_of_its_input_is_degraded() {
    let with = |counted, rejected| {
        status_after(|s| {
            let refused = [("late".to_owned(), 1), ("before_min_time".to_owned(), rejected)].into();
            let current = ReadingCounts { counted, refused, ..ReadingCounts::default() };
            let recent = RecentReadings { period_ms: 10_000, current, ..RecentReadings::default() };
            s.view.nodes[0].report.as_mut().unwrap().readings = Some(recent);
        })
    };
    let status = with(1, 9_767);
    assert_eq!((status.health, status.findings[0].code), (HealthState::Degraded, Some(Problem::InputRefused)));
    assert!(status.summary.starts_with("9768 of the last 9769 readings") && status.summary.contains("max_past"));
    let readings = status.readings.unwrap();
    assert_eq!((readings.counted_per_s, readings.late_per_s, readings.rejected_per_s), (0.1, 0.1, 976.7));
    assert!(!readings.complete, "the active of partition 1 reports nothing");
    assert_eq!([with(100, 99).health, with(0, 3).health], [HealthState::Ok; 2]);
}

#[test]
fn a_partition_that_refuses_most_of_its_input_degrades_the_cluster() {
    let status = status_after(|s| {
        let sample =
            ReadingCounts { counted: 1, refused: [("late".to_owned(), 19)].into(), ..ReadingCounts::default() };
        let current = ReadingCounts { counted: 10_000, ..sample.clone() };
        let refusing = Some(RefusingPartitions { partitions: [PartitionId(0)].into(), sample });
        let recent = RecentReadings { period_ms: 10_000, current, refusing, ..RecentReadings::default() };
        s.view.nodes[0].report.as_mut().unwrap().readings = Some(recent);
    });
    assert_eq!((status.health, status.findings[0].code), (HealthState::Degraded, Some(Problem::InputRefused)));
    assert!(status.summary.starts_with("partition 0: 19 of the last 20 readings"), "{}", status.summary);
    assert!(!status.readings.unwrap().refusals.unwrap().degraded);
}

#[test]
fn losses_to_idle_close_are_always_named_and_degrade_from_one_in_a_hundred() {
    for (readings, health) in [(9, HealthState::Ok), (10, HealthState::Degraded)] {
        let status = status_after(|s| {
            let idle_losses = hotspare_types::sensors::rejection::IdleLosses { readings, idle_close_ms: 1_891_000 };
            let current = ReadingCounts { counted: 1_000, idle_losses, ..ReadingCounts::default() };
            s.view.nodes[0].report.as_mut().unwrap().readings =
                Some(RecentReadings { current, ..RecentReadings::default() });
        });
        assert_eq!(status.health, health);
        assert!(status.readings.unwrap().idle_losses.unwrap().text.contains("idle_close = \"32m\""));
    }
}

#[test]
fn the_lag_of_a_dead_node_is_unknown() {
    let status = status_after(|s| s.view.nodes[1].state = Liveness::Dead);
    assert_eq!((status.nodes[1].lag_ms, status.partitions[1].standbys[0].lag_records), (None, None));
}

#[test]
fn nodes_on_one_machine_fail_together() {
    let on = |machines: [Option<&str>; 3]| {
        let mut view = healthy_view();
        for (node, machine) in view.nodes.iter_mut().zip(machines) {
            node.report.as_mut().unwrap().machine = machine.map(str::to_owned);
        }
        status(&snapshot(view))
    };
    for apart in [[Some("a"), Some("b"), Some("c")], [Some("a"), None, None]] {
        assert_eq!((on(apart).tolerance, on(apart).notes), (Some(1), Vec::new()));
    }
    let shared = on([Some("a"), Some("b"), Some("a")]);
    assert_eq!((shared.health, shared.tolerance, shared.node_tolerance), (HealthState::Ok, Some(0), Some(1)));
    let note = &shared.notes[0].text;
    assert!(note.contains("hotspare-0, hotspare-2 on a.") && note.ends_with("spread.minDomains to 3"), "{note}");
}

#[test]
fn a_lack_of_memory_is_a_note_before_the_failure_and_a_problem_after_it() {
    let lacking = |without| {
        let mut view = healthy_view();
        view.shortfall = Some(hotspare_cluster_core::capacity::Shortfall {
            without,
            partitions: vec![PartitionId(1)],
            bytes: 40 << 20,
        });
        status(&snapshot(view))
    };
    let before = lacking(vec![healthy_view().nodes[0].node_id]);
    assert_eq!(before.health, HealthState::Ok);
    assert!(before.summary.contains("a failure would leave too little memory"), "{}", before.summary);
    assert!(before.notes[0].text.starts_with("if hotspare-0 failed, no node would have the memory"));
    let after = lacking(Vec::new());
    assert_eq!((after.health, after.notes.len()), (HealthState::Degraded, 0));
    assert!(
        after.summary.contains("dropped, because no node has the memory for a standby of partition 1 (40 MiB in all)")
    );
}
