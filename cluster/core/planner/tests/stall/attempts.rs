//! The one failover that an unexplained wait gets, and the time until the next.

use super::*;

fn refuse(world: &mut World, partition: u32, for_ms: u64, unshared_error: Option<i16>) {
    let replica = world.replica(world.active(partition), partition);
    replica.waiting_on = Some(WaitingOn::Refused);
    replica.waiting_ms = for_ms;
    replica.unshared_error = unshared_error;
}

#[test]
fn a_failover_that_has_not_ended_a_stall_is_repeated_only_after_a_minute() {
    let is_successor_replaced = |tenure_ms, inherited_ms| {
        let (mut world, _) = healthy(2);
        stall(&mut world);
        world.pass(Duration::from_millis(tenure_ms));
        let replica = world.replica(world.active(0), 0);
        replica.waiting_ms = tenure_ms;
        replica.inherited_ms = inherited_ms;
        failover_of(&world, 0).is_some_and(|order| order.reason == Reason::Stalled)
    };
    assert!(!is_successor_replaced(59_999, 11_500));
    assert!(is_successor_replaced(60_000, 11_500));
    assert!(is_successor_replaced(11_000, 0), "it has committed input, so this is a new stall");
}

#[test]
fn the_second_attempt_goes_to_the_node_that_has_not_tried() {
    let (mut world, first) = with_standbys(3, 2);
    stall(&mut world);
    let second = world.active(0);
    world.pass(Duration::from_mins(1));
    let replica = world.replica(second, 0);
    replica.waiting_ms = 60_000;
    replica.inherited_ms = 11_500;
    let third = (1..=3).find(|node| ![first, second].contains(node)).unwrap();
    assert_eq!(failover_of(&world, 0).unwrap().target, NodeId(third));
}

#[test]
fn a_node_that_has_stalled_gets_no_partition_back_for_a_growing_time() {
    let (mut world, active) = healthy(3);
    world.tuning.rebalance_after = Duration::ZERO;
    for probation_s in [60, 120, 240] {
        stall(&mut world);
        world.pass(Duration::from_secs(probation_s - 1));
        world.settle();
        assert_eq!(world.state.actives_on(NodeId(active)).count(), 0, "before {probation_s} s");
        world.pass(Duration::from_secs(1));
        world.settle();
        assert_eq!(world.active(0), active, "after {probation_s} s");
    }
}

#[test]
fn any_other_error_gets_the_attempt_unless_the_successor_has_it_too() {
    let (mut world, _) = healthy(3);
    let standby = world.entry(0).standbys[0].0;
    let of_standby = (1..3).find(|partition| world.active(*partition) == standby).unwrap();
    refuse(&mut world, 0, 10_999, Some(53));
    assert_eq!(failover_of(&world, 0), None);
    refuse(&mut world, 0, 11_000, Some(53));
    assert_eq!(failover_of(&world, 0).unwrap().reason, Reason::Stalled);
    for (error, is_replaced) in [(None, true), (Some(56), true), (Some(53), false)] {
        refuse(&mut world, of_standby, 11_000, error);
        assert_eq!(failover_of(&world, 0).is_some(), is_replaced, "{error:?}");
    }
}

#[test]
fn trouble_elsewhere_excuses_a_wait_for_a_minute_and_an_error_not_at_all() {
    let (mut world, active) = healthy(6);
    let neighbour = (1..6).find(|partition| world.active(*partition) == active).unwrap();
    refuse(&mut world, neighbour, 3_600_000, None);
    for has_lost_broker in [false, true] {
        (1..=3).for_each(|node| paths(&mut world, node).silent = Vec::from_iter(has_lost_broker.then_some(9)));
        for (waiting_ms, is_replaced) in [(59_999, false), (60_000, true)] {
            world.replica(active, 0).waiting_ms = waiting_ms;
            assert_eq!(failover_of(&world, 0).is_some(), is_replaced);
            assert_eq!(failover_of(&world, neighbour), None);
        }
    }
    (1..=3).for_each(|node| paths(&mut world, node).silent.clear());
    refuse(&mut world, 0, 11_000, Some(53));
    assert!(failover_of(&world, 0).is_some());
}

#[test]
fn a_successor_whose_promotion_fails_in_the_same_way_keeps_trying_for_a_minute() {
    let (mut world, active) = healthy(1);
    refuse(&mut world, 0, 11_000, Some(53));
    world.commit(world.plan());
    *world.replica(active, 0) = replica(PartitionId(0));
    let successor = world.replica(world.active(0), 0);
    successor.role = Role::Promoting;
    successor.inherited_ms = 11_000;
    refuse(&mut world, 0, 10_000, Some(53));
    world.outcome(PartitionId(0), world.entry(0).epoch, PromotionResult::Failed { error: "denied".into() });
    world.pass(Duration::from_secs(59));
    assert_eq!(failover_of(&world, 0), None);
    world.pass(Duration::from_secs(1));
    assert_eq!(failover_of(&world, 0).unwrap().target, NodeId(active));
}

#[test]
fn a_promotion_that_fails_after_a_cut_from_kafka_is_no_shared_fault() {
    let (mut world, active) = healthy(1);
    world.replica(active, 0).waiting_ms = 3_000;
    break_path(&mut world, active, 2_500);
    world.commit(world.plan());
    *world.replica(active, 0) = replica(PartitionId(0));
    *paths(&mut world, active) = working();
    let successor = world.replica(world.active(0), 0);
    successor.role = Role::Promoting;
    successor.inherited_ms = 3_000;
    successor.waiting_ms = 10_000;
    world.outcome(PartitionId(0), world.entry(0).epoch, PromotionResult::Failed { error: "timed out".into() });
    world.pass(Duration::from_secs(10));
    assert_eq!(failover_of(&world, 0).unwrap().target, NodeId(active));
}
