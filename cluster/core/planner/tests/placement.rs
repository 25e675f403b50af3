use super::*;

#[test]
fn the_first_promotion_does_not_time_out_before_a_replica_exists() {
    let mut world = World::new(3, 1, 2);
    let plan = world.plan();
    world.commit(plan);
    (1..=3).for_each(|id| world.replica(id, 0).role = Role::Restoring);
    assert_eq!(world.plan().timeouts_suspended, [PartitionId(0)]);
    world.replica(3, 0).role = Role::Standby;
    assert_eq!(world.plan().timeouts_suspended, []);
}

#[test]
fn first_promotions_do_not_time_out_while_kafka_is_slow_for_all_nodes() {
    let mut world = World::new(3, 3, 2);
    world.commit(world.plan());
    (0..3).for_each(|partition| world.replica(world.active(partition), partition).role = Role::Promoting);
    assert_eq!(world.plan().timeouts_suspended.len(), 3);
    world.replica(world.active(0), 0).role = Role::Active;
    world.outcome(PartitionId(0), Epoch(1), PromotionResult::Ok);
    assert_eq!(world.plan().timeouts_suspended, []);
}

#[test]
fn new_standbys_wait_until_the_failover_ends_or_hangs() {
    for hangs in [false, true] {
        let mut world = World::settled(3, 6, 1);
        let places_standbys =
            |world: &World| world.plan().commands.iter().any(|it| matches!(it, Command::SetStandbys { .. }));
        world.die(2, Cause::ProcessDead);
        world.commit(world.plan());
        assert!(!places_standbys(&world));
        if hangs {
            world.pass(Duration::from_secs(2))
        } else {
            world.confirm_all()
        }
        assert!(places_standbys(&world));
    }
}

#[test]
fn the_first_placement_spreads_actives_and_standbys() {
    for (nodes, partitions, standbys) in [(1, 4, 1), (3, 6, 1), (3, 12, 2), (5, 100, 2), (7, 3, 1)] {
        let world = World::settled(nodes, partitions, standbys);
        let loads = world.loads();
        let (highest, lowest) = (loads.iter().max().unwrap(), loads.iter().min().unwrap());
        assert!(highest - lowest <= 1, "{loads:?}");
        for entry in world.state.partitions.values() {
            assert_eq!(entry.standbys.len() as u64, u64::from(standbys).min(nodes - 1));
            assert!(!entry.standbys.contains(&entry.active.unwrap()));
        }
    }
}

/// How many partitions of `active` have a standby on `node`.
fn backed(world: &World, active: NodeId, node: NodeId) -> usize {
    world.state.actives_on(active).filter(|partition| world.entry(partition.0).standbys.contains(&node)).count()
}

/// The largest difference between the numbers of one node's actives that two other nodes back.
fn standby_skew(world: &World) -> usize {
    let skew = |active: &NodeId| {
        let backed = || world.nodes.keys().filter(|it| *it != active).map(|it| backed(world, *active, *it));
        backed().max().unwrap() - backed().min().unwrap()
    };
    world.nodes.keys().map(skew).max().unwrap()
}

#[test]
fn the_actives_of_any_node_fall_evenly_on_the_others() {
    for (nodes, partitions, standbys) in [(3, 96, 1), (3, 480, 1), (4, 50, 1), (5, 100, 2)] {
        assert!(standby_skew(&World::settled(nodes, partitions, standbys)) <= 1, "{nodes} nodes");
    }
}

#[test]
fn standbys_that_crowd_one_node_are_spread_without_moving_an_active_or_leaving_a_zone() {
    for (zones, skew) in [(["", "", ""], 0), (["east", "east", "west"], 8)] {
        let mut world = World::settled(3, 24, 1);
        world.nodes.values_mut().zip(zones).for_each(|(sim, zone)| sim.zone = zone.into());
        for (partition, entry) in world.state.partitions.clone() {
            let standbys = vec![NodeId(if entry.active == Some(NodeId(3)) { 1 } else { 3 })];
            world.apply(Command::SetStandbys { partition, revision: entry.revision, standbys });
        }
        world.follow();
        assert_eq!((standby_skew(&world), rebalance_fully(&mut world), standby_skew(&world)), (8, 0, skew));
        assert!(world.state.partitions.values().all(|entry| entry.standbys.len() == 1));
        assert_eq!(backed(&world, NodeId(3), NodeId(2)), 4);
    }
}

#[test]
fn one_partition_is_not_placed_on_the_raft_leader_if_another_node_is_there() {
    assert_eq!(World::settled(3, 1, 1).active(0), 2);
    assert_eq!(World::settled(1, 1, 0).active(0), 1);
}

#[test]
fn the_first_placement_waits_for_missing_nodes_but_not_for_ever() {
    let mut world = World::new(3, 3, 1);
    world.nodes.get_mut(&NodeId(3)).unwrap().liveness = Liveness::Unknown;
    world.now = Duration::from_millis(1_500);
    assert!(world.plan().commands.iter().all(|c| !matches!(c, Command::CreatePartitions { .. })));
    world.now = Duration::from_secs(10);
    world.settle();
    assert_eq!(world.loads(), [1, 2, 0]);
}

#[test]
fn standbys_are_placed_in_another_zone_than_the_active_where_there_is_one() {
    let mut world = World::new(4, 8, 1);
    for (id, zone) in [(1, "east"), (2, "east"), (3, "west"), (4, "west")] {
        world.nodes.get_mut(&NodeId(id)).unwrap().zone = zone.into();
    }
    world.settle();
    for entry in world.state.partitions.values() {
        assert_ne!(entry.active.unwrap().0 <= 2, entry.standbys[0].0 <= 2, "{entry:?}");
    }
}

#[test]
fn a_spare_node_becomes_standby_at_once_and_the_surplus_is_dropped_when_all_is_calm() {
    let mut world = World::settled(3, 3, 1);
    world.die(2, Cause::ProcessDead);
    world.settle();
    for entry in world.state.partitions.values() {
        let live = entry.standbys.iter().filter(|s| **s != NodeId(2)).count();
        assert_eq!(live, 1, "{entry:?}");
    }
    world.restart(2);
    world.nodes.get_mut(&NodeId(2)).unwrap().report.replicas.iter_mut().for_each(|r| r.role = Role::Standby);
    world.settle();
    world.pass(world.tuning.rebalance_after);
    for _ in 0..30 {
        let plan = world.plan();
        world.commit(plan);
        world.confirm_all();
    }
    assert!(world.state.partitions.values().all(|p| p.standbys.len() == 1), "{:?}", world.state.partitions);
    assert_eq!(world.loads(), [1, 1, 1], "and actives are spread again");
}

#[test]
fn actives_move_one_at_a_time_and_only_to_a_warm_standby_when_all_is_calm() {
    let mut world = World::settled(2, 4, 1);
    world.die(2, Cause::ProcessDead);
    world.settle();
    world.restart(2);
    world.nodes.get_mut(&NodeId(2)).unwrap().report.replicas.iter_mut().for_each(|r| r.role = Role::Restoring);
    world.settle();
    world.pass(world.tuning.rebalance_after);
    assert!(orders(&world.plan()).is_empty(), "nothing is warm");
    world.nodes.get_mut(&NodeId(2)).unwrap().report.replicas.iter_mut().for_each(|r| r.role = Role::Standby);
    world.calm = world.now;
    assert!(orders(&world.plan()).is_empty(), "not calm");
    world.pass(world.tuning.rebalance_after);
    let plan = world.plan();
    assert_eq!(orders(&plan).len(), 1);
    assert_eq!((orders(&plan)[0].reason, orders(&plan)[0].target), (Reason::Rebalance, NodeId(2)));
    world.commit(plan);
    let entry = world.state.partitions.values_mut().find(|p| p.active == Some(NodeId(2))).unwrap();
    entry.stage = Stage::Ordered;
    assert!(orders(&world.plan()).is_empty(), "one at a time");
}

#[test]
fn a_live_node_keeps_its_standbys_until_its_heartbeat_says_that_it_is_a_witness() {
    let mut world = World::settled(3, 6, 1);
    let node = world.nodes.get_mut(&NodeId(2)).unwrap();
    (node.witness, node.lacks_heartbeat) = (true, true);
    assert!(world.plan().commands.is_empty(), "{:?}", world.plan());
    world.nodes.get_mut(&NodeId(2)).unwrap().lacks_heartbeat = false;
    world.settle();
    assert!(world.state.partitions.values().all(|p| !p.standbys.contains(&NodeId(2))));
}

#[test]
fn a_witness_holds_no_replica() {
    let mut world = World::new(3, 6, 2);
    world.nodes.get_mut(&NodeId(2)).unwrap().witness = true;
    world.settle();
    assert_eq!(world.loads(), [3, 0, 3]);
    assert!(world.state.partitions.values().all(|p| !p.standbys.contains(&NodeId(2))));
}

#[test]
fn a_changed_number_of_partitions_changes_nothing() {
    let mut world = World::settled(3, 4, 1);
    world.nodes.get_mut(&NodeId(1)).unwrap().report.partitions_of_input = Some(6);
    assert!(world.plan().commands.is_empty());
}

#[test]
fn a_standby_that_is_no_node_any_more_is_replaced() {
    let mut world = World::settled(3, 1, 2);
    world.state.partitions.get_mut(&PartitionId(0)).unwrap().standbys[0] = NodeId(77);
    world.settle();
    let standbys = &world.entry(0).standbys;
    assert!(standbys.len() == 2 && standbys.iter().all(|id| world.state.nodes.contains_key(id)), "{standbys:?}");
}

/// Runs the planner until the cluster is balanced, and returns the number of moves.
fn rebalance_fully(world: &mut World) -> usize {
    world.pass(world.tuning.rebalance_after);
    let mut moves = 0;
    for _ in 0..100 {
        let plan = world.plan();
        if plan.commands.is_empty() {
            return moves;
        }
        moves += orders(&plan).len();
        world.commit(plan);
        world.confirm_all();
    }
    panic!("it never comes to rest: {:?}", world.plan());
}

#[test]
fn no_active_is_rebalanced_to_a_node_without_kafka() {
    let mut world = World::settled(3, 6, 2);
    world.die(2, Cause::ProcessDead);
    world.settle();
    world.restart(2);
    world.nodes.get_mut(&NodeId(2)).unwrap().report.replicas.iter_mut().for_each(|r| r.role = Role::Standby);
    world.settle();
    world.nodes.get_mut(&NodeId(2)).unwrap().report.kafka_age_ms = 5_000;
    assert_eq!(rebalance_fully(&mut world), 0);
    world.nodes.get_mut(&NodeId(2)).unwrap().report.kafka_age_ms = 0;
    assert_eq!(rebalance_fully(&mut world), 2);
}

#[test]
fn rebalancing_weighs_reading_rates_and_converges() {
    let mut world = World::settled(2, 6, 1);
    assert_eq!((rebalance_fully(&mut world), world.loads()), (0, vec![3, 3]));
    let (one, other): (Vec<u32>, Vec<u32>) = (0..6).partition(|partition| world.active(*partition) == 1);
    let readings = |world: &mut World, partition: u32, per_s: u64| {
        for node in 1..=2 {
            world.replica(node, partition).readings_per_s = per_s;
        }
    };
    for partition in one {
        readings(&mut world, partition, 9_000);
    }
    for partition in other {
        readings(&mut world, partition, 1_000);
    }
    let moves = rebalance_fully(&mut world);
    let busy = (0..6).filter(|p| world.replica(1, *p).readings_per_s == 9_000 && world.active(*p) == 1).count();
    assert!((1..=3).contains(&moves) && (1..=2).contains(&busy), "{moves} moves, {busy} busy ones on node 1");
    // At low input rates, balancing considers only the number of partitions.
    let mut world = World::settled(2, 6, 1);
    (0..6).filter(|p| world.active(*p) == 1).collect::<Vec<_>>().into_iter().for_each(|p| readings(&mut world, p, 40));
    assert_eq!(rebalance_fully(&mut world), 0);
}

#[test]
fn actives_live_on_preferred_nodes_and_return_there_when_all_is_calm() {
    let mut world = World::new(3, 4, 2);
    for id in [2, 3] {
        world.nodes.get_mut(&NodeId(id)).unwrap().preferred = true;
    }
    world.settle();
    assert_eq!(world.loads(), [0, 2, 2]);
    // A nearly caught-up preferred node wins over a node with a slightly higher changelog offset.
    let partition = (0..4).find(|partition| world.active(*partition) == 2).unwrap();
    world.replica(1, partition).applied = Offset(120);
    world.die(2, Cause::ProcessDead);
    world.settle();
    assert_eq!(world.loads(), [0, 0, 4]);
    world.restart(2);
    world.nodes.get_mut(&NodeId(2)).unwrap().report.replicas.iter_mut().for_each(|r| r.role = Role::Standby);
    world.settle();
    world.die(3, Cause::ProcessDead);
    (0..4).for_each(|partition| world.replica(2, partition).lag_ms = 5_000);
    (0..4).for_each(|partition| world.replica(1, partition).applied = Offset(130));
    world.pass(world.tuning.antiflap_max);
    world.settle();
    assert_eq!(world.loads(), [4, 0, 0], "one that is not warm is not preferred");
    (0..4).for_each(|partition| world.replica(2, partition).lag_ms = 0);
    rebalance_fully(&mut world);
    assert_eq!(world.loads(), [0, 4, 0]);
}
