use hotspare_types::WaitingOn;
use hotspare_types::sensors::device_table::TableReport;

use super::*;
use crate::paths::{BrokenPath, Paths};

mod attempts;

/// Returns a cluster whose nodes all reach Kafka, and the active of partition 0.
fn healthy(partitions: u32) -> (World, u64) {
    with_standbys(partitions, 1)
}

fn with_standbys(partitions: u32, standbys: u32) -> (World, u64) {
    let mut world = World::settled(3, partitions, standbys);
    for sim in world.nodes.values_mut() {
        (sim.report.kafka_age_ms, sim.report.kafka_heard_ms, sim.report.kafka_gap_ms) = (10, 60_000, 260);
        sim.report.paths = Some(working());
        for replica in &mut sim.report.replicas {
            replica.commit_age_ms = Some(20);
            replica.waited_ms = if replica.role == Role::Active { 120 } else { 0 };
        }
    }
    let active = world.active(0);
    (world, active)
}

fn working() -> Paths {
    Paths { reached: Some(vec![1, 2]), ..Paths::default() }
}

fn failover_of(world: &World, partition: u32) -> Option<OrderCommand> {
    let plan = world.plan();
    orders(&plan).into_iter().find(|order| order.partition == PartitionId(partition)).cloned()
}

fn seen(order: &OrderCommand) -> Vec<String> {
    order.evidence.iter().map(|evidence| format!("{} {}", evidence.seen_by, evidence.what)).collect()
}

#[test]
fn an_active_whose_loop_does_not_turn_is_replaced_as_stuck_with_the_time_it_stood_still() {
    let (mut world, active) = healthy(2);
    world.replica(active, 0).loop_age_ms = 999;
    assert_eq!(failover_of(&world, 0), None);
    world.replica(active, 0).loop_age_ms = 1_240;
    let order = failover_of(&world, 0).unwrap();
    assert_eq!((order.kind, order.reason), (EventKind::Failover, Reason::Stuck));
    assert_eq!(seen(&order), [format!("n{active} loop_stopped 1240 ms")]);
    assert!((order.phases_ms.detect - 1_240.0).abs() < 0.001, "{:?}", order.phases_ms);
    assert!(failover_of(&world, 1).is_none(), "the other partition is not concerned");
}

#[test]
fn waiting_input_is_a_stall_only_if_other_actives_commit() {
    let (mut world, active) = healthy(2);
    world.replica(active, 0).waiting_ms = 10_999;
    assert_eq!(failover_of(&world, 0), None, "Kafka may be about to drop a dead follower");
    world.replica(active, 0).waiting_ms = 11_500;
    let order = failover_of(&world, 0).unwrap();
    let other = world.active(1);
    assert_eq!(order.reason, Reason::Stalled);
    assert_eq!(
        seen(&order),
        [format!("n{active} input_waits 11500 ms on commit"), format!("n{} kafka_answers", order.target)]
    );
    assert_eq!(order.waited_ms, Some(11_500));
    for (node, partition) in [(active, 0), (other, 1)] {
        world.replica(node, partition).commit_age_ms = Some(11_500);
        world.replica(node, partition).waiting_ms = 11_500;
    }
    assert_eq!(world.plan().commands, [], "nobody commits: to move an active would help nobody");
}

/// Replaces the active of partition 0 for a stall that no probe explains.
fn stall(world: &mut World) {
    let active = world.active(0);
    world.replica(active, 0).waiting_ms = 11_500;
    world.commit(world.plan());
    world.replica(active, 0).waiting_ms = 0;
    world.confirm_all();
    assert_ne!(world.active(0), active);
}

fn paths(world: &mut World, node: u64) -> &mut Paths {
    world.nodes.get_mut(&NodeId(node)).unwrap().report.paths.as_mut().unwrap()
}

fn break_path(world: &mut World, node: u64, for_ms: u64) {
    let broken = vec![BrokenPath {
        broker: Some(1),
        error: "no route".into(),
        has_repair: Some(false),
        for_ms,
        partitions: vec![PartitionId(0)],
    }];
    *paths(world, node) =
        Paths { unproven: vec![PartitionId(0)], broken, reached: Some(vec![2]), silent: vec![1], ..working() };
}

#[test]
fn an_active_with_a_broken_path_is_replaced_only_by_a_standby_with_a_fresh_proof() {
    let (mut world, active) = healthy(3);
    let standby = world.entry(0).standbys[0].0;
    world.replica(active, 0).waiting_ms = 3_000;
    break_path(&mut world, active, 2_000);
    break_path(&mut world, standby, 2_000);
    assert_eq!(failover_of(&world, 0), None, "the broker is at fault");
    *paths(&mut world, standby) = Paths { age_ms: 2_500, ..working() };
    assert_eq!(failover_of(&world, 0), None, "the proof may be older than the fault");
    *paths(&mut world, standby) = Paths { reached: Some(vec![2]), ..working() };
    assert_eq!(failover_of(&world, 0), None, "the standby has probed another broker");
    world.nodes.get_mut(&NodeId(standby)).unwrap().report.paths = None;
    assert_eq!(failover_of(&world, 0), None, "the standby has never probed");
    world.nodes.get_mut(&NodeId(standby)).unwrap().report.paths = Some(working());
    assert!(failover_of(&world, 0).is_some());
    stall(&mut world);
    assert_eq!(world.state.history.events.back().unwrap().cause(), "cut_off_from_kafka");
    world.pass(Duration::from_secs(3_600));
    world.settle();
    assert_eq!(world.state.actives_on(NodeId(active)).count(), 0, "its path is still broken");
}

#[test]
fn a_standby_whose_path_stays_broken_gets_a_substitute() {
    let (mut world, _) = healthy(1);
    let standby = world.entry(0).standbys[0];
    for (for_ms, has_substitute) in [(9_999, false), (10_000, true)] {
        break_path(&mut world, standby.0, for_ms);
        world.settle();
        assert_eq!(world.entry(0).standbys.iter().any(|other| *other != standby), has_substitute);
    }
}

#[test]
fn an_active_with_a_shared_error_is_replaced_only_if_its_own_probes_fail() {
    let (mut world, active) = healthy(2);
    world.replica(active, 0).waiting_ms = 60_000;
    assert!(failover_of(&world, 0).is_some());
    for on in [WaitingOn::SizeLimit, WaitingOn::Refused] {
        world.replica(active, 0).waiting_on = Some(on);
        assert_eq!(failover_of(&world, 0), None);
    }
    break_path(&mut world, active, 1_000);
    assert!(failover_of(&world, 0).is_some());
}

#[test]
fn a_refused_probe_counts_only_if_it_lasts_and_the_successor_has_succeeded_at_that_broker() {
    let (mut world, active) = healthy(1);
    world.replica(active, 0).waiting_ms = 3_000;
    for (broker, for_ms, counts) in
        [(Some(1), 2_000, true), (Some(1), 1_999, false), (Some(7), 2_000, false), (None, 2_000, false)]
    {
        let refused = vec![BrokenPath {
            broker,
            error: "not the leader".into(),
            has_repair: Some(false),
            for_ms,
            partitions: vec![PartitionId(0)],
        }];
        *paths(&mut world, active) = Paths { unproven: vec![PartitionId(0)], refused, ..working() };
        assert_eq!(failover_of(&world, 0).is_some(), counts, "{broker:?} {for_ms}");
        world.replica(active, 0).waiting_ms = 11_000;
        assert!(failover_of(&world, 0).is_some(), "a probe never takes the attempt away");
        world.replica(active, 0).waiting_ms = 3_000;
    }
}

#[test]
fn the_last_report_of_a_frozen_standby_proves_nothing() {
    let (mut world, active) = healthy(1);
    let standby = world.entry(0).standbys[0];
    world.replica(active, 0).waiting_ms = 3_000;
    break_path(&mut world, active, 2_500);
    assert!(failover_of(&world, 0).is_some());
    world.nodes.get_mut(&standby).unwrap().frozen_ms = 2_800;
    assert_eq!(failover_of(&world, 0), None);
    world.nodes.get_mut(&NodeId(active)).unwrap().report.kafka_age_ms = 2_800;
    assert_eq!(failover_of(&world, 0), None);
}

#[test]
fn a_frozen_standby_is_the_last_resort_after_a_kill() {
    for index in 0..2 {
        let mut world = World::settled(3, 1, 2);
        let standbys = world.entry(0).standbys.clone();
        world.nodes.get_mut(&standbys[index]).unwrap().frozen_ms = 1_000;
        world.die(world.active(0), Cause::ProcessDead);
        assert_eq!(failover_of(&world, 0).unwrap().target, standbys[1 - index]);
    }
}

#[test]
fn an_active_that_waits_for_the_device_table_is_replaced_only_by_a_standby_that_has_it() {
    let (mut world, active) = healthy(1);
    let standby = world.entry(0).standbys[0];
    let waiting = world.replica(active, 0);
    waiting.waiting_on = Some(WaitingOn::Schema);
    waiting.waiting_ms = 11_000;
    waiting.problem_code = Some(hotspare_types::Problem::DeviceTableUnavailable);
    waiting.devices_version = Some(5);
    for (version, lag_ms, is_replaced) in
        [(None, 0, false), (Some(4), 0, false), (Some(6), i64::MAX, false), (Some(5), 0, true)]
    {
        let table = version.map(|version| TableReport { version, ..TableReport::default() });
        world.nodes.get_mut(&standby).unwrap().report.devices = table;
        world.replica(standby.0, 0).lag_ms = lag_ms;
        assert_eq!(failover_of(&world, 0).is_some(), is_replaced, "{version:?}");
    }
}

#[test]
fn nothing_is_rebalanced_while_kafka_refuses_commits() {
    let (mut world, active) = healthy(3);
    stall(&mut world);
    world.pass(Duration::from_secs(3_600));
    for (on, actives) in [(Some(WaitingOn::Refused), 0), (None, 1)] {
        world.replica(world.active(2), 2).waiting_on = on;
        world.settle();
        assert_eq!(world.state.actives_on(NodeId(active)).count(), actives);
    }
}

#[test]
fn a_promotion_does_not_time_out_while_a_broker_is_silent_to_all() {
    let (mut world, active) = healthy(1);
    paths(&mut world, active).silent = vec![1];
    assert_eq!(world.plan().timeouts_suspended, []);
    for node in 1..=3 {
        paths(&mut world, node).silent = vec![1];
    }
    assert_eq!(world.plan().timeouts_suspended, [PartitionId(0)]);
}

#[test]
fn an_active_that_waits_for_the_schema_registry_is_not_replaced() {
    let (mut world, active) = healthy(2);
    world.replica(active, 0).waiting_ms = 60_000;
    world.replica(active, 0).problem_code = Some(hotspare_types::Problem::SchemaRegistryUnavailable);
    assert_eq!(failover_of(&world, 0), None);
}

#[test]
fn a_quota_or_a_queue_on_its_node_is_no_stall() {
    let (mut world, active) = healthy(6);
    let neighbour = (1..6).find(|partition| world.active(*partition) == active).unwrap();
    world.replica(active, 0).waiting_ms = 12_200;
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
    world.replica(active, neighbour).waited_ms = 7_000;
    assert_eq!(failover_of(&world, 0), None, "its node is slow, but commits");
    world.replica(active, 0).waiting_ms = 21_000;
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
    world.replica(active, 0).waiting_on = Some(WaitingOn::Quota);
    assert_eq!(failover_of(&world, 0), None, "a successor has the same quota");
}

#[test]
fn an_active_that_waits_as_long_as_the_others_did_of_late_is_not_replaced() {
    let (mut world, active) = healthy(3);
    let others = [(world.active(1), 1), (world.active(2), 2)];
    world.replica(active, 0).waiting_ms = 12_200;
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
    // An overloaded broker makes all actives commit slowly.
    for (node, partition) in others {
        world.replica(node, partition).waited_ms = 4_100;
    }
    assert_eq!(world.plan().commands, [], "a successor would wait as long");
    world.replica(active, 0).waiting_ms = 12_300;
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled, "three times as long is its own trouble");
    world.replica(others[0].0, 1).waited_ms = 100;
    world.replica(active, 0).waiting_ms = 12_200;
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled, "as good as half of the others are fast");
}

#[test]
fn actives_that_hang_on_one_node_do_not_vouch_for_one_another() {
    let (mut world, active) = healthy(6);
    let here: Vec<u32> = (0..6).filter(|p| world.active(*p) == active).collect();
    assert_eq!(here.len(), 2);
    for partition in &here {
        let replica = world.replica(active, *partition);
        (replica.waiting_ms, replica.commit_age_ms) = (12_200, Some(12_300));
    }
    for partition in here {
        assert_eq!(failover_of(&world, partition).unwrap().reason, Reason::Stalled);
    }
}

#[test]
fn a_node_that_hears_kafka_as_rarely_as_the_others_keeps_its_actives() {
    let (mut world, active) = healthy(2);
    let age = |world: &mut World, ms| world.nodes.get_mut(&NodeId(active)).unwrap().report.kafka_age_ms = ms;
    for sim in world.nodes.values_mut() {
        sim.report.kafka_gap_ms = 700;
    }
    age(&mut world, 2_000);
    assert_eq!(failover_of(&world, 0), None);
    age(&mut world, 2_100);
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
}

#[test]
fn idle_partitions_are_not_a_baseline() {
    let (mut world, active) = healthy(2);
    let other = world.active(1);
    (world.replica(other, 1).commit_age_ms, world.replica(other, 1).waited_ms) = (Some(60_000), 0);
    world.replica(active, 0).waiting_ms = 10_999;
    assert_eq!(failover_of(&world, 0), None);
    world.replica(active, 0).waiting_ms = 11_000;
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
}

#[test]
fn actives_that_have_waited_for_their_markers_are_a_baseline_between_their_commits() {
    let (mut world, active) = healthy(6);
    world.replica(active, 0).waiting_ms = 12_400;
    // One active elsewhere is new, and has made its first commit at once.
    let elsewhere: Vec<_> = (1..6).map(|it| (world.active(it), it)).filter(|(node, _)| *node != active).collect();
    for (waited_ms, is_replaced) in [(120, true), (5_000, false)] {
        for (node, partition) in &elsewhere[1..] {
            let replica = world.replica(*node, *partition);
            (replica.commit_age_ms, replica.waited_ms) = (Some(4_000), waited_ms);
        }
        assert_eq!(failover_of(&world, 0).is_some(), is_replaced);
    }
}

#[test]
fn fenced_actives_count_towards_the_baseline() {
    let (mut world, active) = healthy(2);
    let other = world.active(1);
    world.replica(active, 0).waiting_ms = 13_000;
    world.replica(other, 1).role = Role::Fenced;
    world.replica(other, 1).waiting_ms = 12_000;
    assert_eq!(failover_of(&world, 0), None, "commits take longer than transactions may");
}

#[test]
fn the_only_partition_is_compared_with_the_response_times_of_kafka() {
    let (mut world, active) = healthy(1);
    world.replica(active, 0).waiting_ms = 10_999;
    assert_eq!(failover_of(&world, 0), None);
    world.replica(active, 0).waiting_ms = 11_000;
    let order = failover_of(&world, 0).unwrap();
    assert_eq!(seen(&order).len(), 2, "its own word, and a standby's that hears Kafka: {:?}", seen(&order));
    for sim in world.nodes.values_mut() {
        sim.report.kafka_gap_ms = 1_000;
    }
    assert_eq!(failover_of(&world, 0), None, "Kafka is slow: a commit takes several answers");
    world.replica(active, 0).waiting_ms = 12_000;
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
    for sim in world.nodes.values_mut() {
        sim.report.kafka_age_ms = 600;
    }
    assert_eq!(failover_of(&world, 0), None, "no standby hears Kafka either");
}

#[test]
fn a_node_that_kafka_does_not_answer_loses_its_actives_with_two_witnesses() {
    let (mut world, active) = healthy(2);
    world.nodes.get_mut(&NodeId(active)).unwrap().report.kafka_age_ms = 1_100;
    let order = failover_of(&world, 0).unwrap();
    assert_eq!(order.reason, Reason::Stalled);
    let seen = seen(&order);
    assert!(seen[0] == format!("n{active} kafka_silent 1100 ms") && seen[1].ends_with("kafka_answers"), "{seen:?}");
}

#[test]
fn a_stuck_active_without_a_standby_stays_and_the_decision_is_recorded() {
    let (mut world, active) = healthy(1);
    let standby = world.entry(0).standbys[0];
    world.die(standby.0, Cause::ProcessDead);
    for id in 1..=3 {
        if id != active && NodeId(id) != standby {
            world.die(id, Cause::ProcessDead);
        }
    }
    world.replica(active, 0).loop_age_ms = 2_000;
    let plan = world.plan();
    assert!(plan.withheld.iter().any(|withheld| withheld.reason == WithheldReason::NoCandidate), "{plan:?}");
    assert!(orders(&plan).is_empty());
}

#[test]
fn evidence_from_peers_refines_the_cause_of_a_silence() {
    let cases = [
        (None, Some(150), "cut_off_from_peers"),
        (Some("accepts_connections"), Some(150), "frozen"),
        (None, None, "unreachable"),
    ];
    for (probed, commit_age_ms, cause) in cases {
        let (mut world, active) = healthy(1);
        let standby = world.entry(0).standbys[0].0;
        world.replica(standby, 0).commit_age_ms = commit_age_ms;
        world.die(active, Cause::Silent);
        let last_sign = world.now.saturating_sub(Duration::from_millis(300));
        let verdict = world.nodes.get_mut(&NodeId(active)).unwrap().verdict.as_mut().unwrap();
        let seen_by = Slot("n1".into());
        let probe = probed.map(|what| Evidence { seen_by, what: what.to_owned(), at_ms: 160.0 });
        (verdict.last_sign, verdict.evidence) = (last_sign, probe.into_iter().collect());
        let plan = world.plan();
        let order = orders(&plan)[0].clone();
        assert_eq!(order.reason, Reason::Silent);
        if cause == "cut_off_from_peers" {
            assert_eq!(seen(&order), [format!("n{standby} still_commits")]);
            assert!((order.evidence[0].at_ms - 145.0).abs() < 0.001, "{:?}", order.evidence);
        }
        world.commit(plan);
        assert_eq!(world.state.history.events.back().unwrap().cause(), cause);
    }
}

#[test]
fn a_reseed_may_take_minutes_unless_its_node_loses_kafka_or_dies() {
    for (stage, role) in [(Stage::Ordered, Role::Promoting), (Stage::Confirmed, Role::Active)] {
        let (mut world, active) = healthy(2);
        world.state.partitions.get_mut(&PartitionId(0)).unwrap().stage = stage;
        let replica = world.replica(active, 0);
        (replica.role, replica.loop_age_ms, replica.waiting_ms) = (role, 300_000, 300_000);
        world.pass(Duration::from_secs(300));
        assert!(failover_of(&world, 0).is_some(), "{stage:?}");
        world.replica(active, 0).reseeding = true;
        assert_eq!(failover_of(&world, 0), None);
        assert_eq!(world.plan().timeouts_suspended, [PartitionId(0)]);
        world.nodes.get_mut(&NodeId(active)).unwrap().report.kafka_age_ms = 5_000;
        assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
        world.die(active, Cause::ProcessDead);
        assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::ProcessDead);
    }
}

fn set_kafka_contact(world: &mut World, age_ms: u64, gap_ms: u64) {
    for sim in world.nodes.values_mut() {
        (sim.report.kafka_age_ms, sim.report.kafka_gap_ms) = (age_ms, gap_ms);
    }
}

#[test]
fn a_dead_active_is_replaced_only_when_kafka_is_back() {
    let (mut world, active) = healthy(1);
    set_kafka_contact(&mut world, 3_000, 260);
    world.die(active, Cause::ProcessDead);
    world.settle();
    assert_eq!(world.active(0), active);
    assert_eq!(world.state.history.events.back().unwrap().withheld.as_deref(), Some("kafka_unreachable"));
    assert_eq!(world.plan().timeouts_suspended, [PartitionId(0)]);
    set_kafka_contact(&mut world, 10, 134_000);
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::ProcessDead);
}

#[test]
fn the_last_active_to_resume_after_a_kafka_outage_is_not_replaced() {
    let (mut world, active) = healthy(3);
    world.replica(active, 0).waiting_ms = 136_000;
    set_kafka_contact(&mut world, 10, 134_000);
    assert_eq!(world.plan().commands, []);
    set_kafka_contact(&mut world, 10, 260);
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
}

#[test]
fn a_tolerated_pause_of_the_process_is_no_stall() {
    let (mut world, active) = healthy(2);
    world.replica(active, 0).loop_age_ms = 4_100;
    world.replica(active, 0).waiting_ms = 4_100;
    let node = world.nodes.get_mut(&NodeId(active)).unwrap();
    node.report.kafka_age_ms = 4_250;
    node.recent_pause = Duration::from_secs(4);
    assert_eq!(failover_of(&world, 0), None);
    world.replica(active, 0).loop_age_ms = 5_000;
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stuck);
}
