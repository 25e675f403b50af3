//! Standbys that cannot take over.

use super::site::Site;
use super::*;

const PATIENCE: Duration = Duration::from_secs(10);

/// The partitions without a standby that can take over now.
fn unprotected(site: &Site) -> usize {
    let state = &site.world.state;
    site.world.with_survey(|survey| {
        let is_protected = |(partition, entry): &(&PartitionId, &Partition)| {
            entry.standbys.iter().any(|node| survey.check_takeover(state, **partition, *node).is_ok())
        };
        state.partitions.len() - state.partitions.iter().filter(is_protected).count()
    })
}

fn change_standbys(site: &mut Site, id: u64, change: impl Fn(&mut ReplicaReport)) {
    site.node(id).report.replicas.iter_mut().filter(|replica| replica.role != Role::Active).for_each(change);
}

fn with_nofailover_node(standbys: u32, zones: [&str; 3]) -> Site {
    let mut world = World::new(3, 6, standbys);
    for (node, zone) in world.nodes.values_mut().zip(zones) {
        node.zone = zone.to_owned();
    }
    world.nodes.get_mut(&NodeId(3)).unwrap().nofailover = true;
    world.settle();
    Site::unchecked(world, &[1; 6])
}

#[test]
fn a_nofailover_node_holds_only_extra_copies() {
    for (standbys, zones, copies) in [(1, ["a", "a", "b"], 6), (1, ["a", "a", "a"], 0), (2, ["a", "a", "a"], 6)] {
        let mut site = with_nofailover_node(standbys, zones);
        site.wait(Duration::from_hours(1));
        assert_eq!((unprotected(&site), site.held(NodeId(3)).len(), site.restores), (0, copies, 0));
    }
}

#[test]
fn the_standbys_of_a_node_that_becomes_nofailover_get_substitutes_and_stay() {
    let mut site = Site::of(3, 1, &[1; 6]);
    site.node(3).nofailover = true;
    site.wait(Duration::from_hours(1));
    assert_eq!((unprotected(&site), site.held(NodeId(3)).len(), site.restores), (0, 4, 2));
}

#[test]
fn a_copy_on_a_nofailover_node_is_no_protection() {
    let mut site = with_nofailover_node(1, ["a", "a", "b"]);
    site.kill(2);
    site.wait(Duration::from_mins(1));
    assert_eq!(site.world.state.history.events.back().unwrap().protected_at, None);
    site.start(2);
    site.settle();
    assert!(site.world.state.history.events.back().unwrap().protected_at.is_some());
}

#[test]
fn an_evacuation_ends_although_only_a_nofailover_node_is_left_for_the_standbys() {
    let mut site = with_nofailover_node(1, ["a", "a", "a"]);
    site.world.submit(request(OperationKind::Drain { slot: Slot("n2".into()), evacuate: true })).unwrap();
    site.settle();
    assert_eq!([2, 3].map(|id| site.held(NodeId(id)).len()), [0, 6]);
}

#[test]
fn a_standby_with_a_lasting_fault_of_its_own_gets_a_substitute_until_it_recovers() {
    let faults: [fn(&mut ReplicaReport); 3] = [
        |replica| replica.standstill_ms = 5_000,
        |replica| replica.digest_equal = Some(false),
        |replica| replica.role = Role::Fenced,
    ];
    for fault in faults {
        let mut site = Site::of(3, 1, &[1; 6]);
        change_standbys(&mut site, 3, fault);
        site.wait(PATIENCE - Duration::from_millis(1));
        assert_eq!((unprotected(&site), site.restores), (2, 0));
        site.wait(Duration::from_hours(1));
        assert_eq!((unprotected(&site), site.restores, site.held(NodeId(3)).len()), (0, 2, 4));
        change_standbys(&mut site, 3, |it| *it = ReplicaReport { epoch: it.epoch, ..replica(it.partition) });
        site.settle();
        site.rest();
    }
}

#[test]
fn a_backlog_a_drain_or_a_shared_fault_rebuilds_nothing() {
    let cases: [fn(&mut Site); 4] = [
        |site| change_standbys(site, 3, |replica| replica.lag_ms = 600_000),
        |site| drain(&mut site.world, 3),
        |site| (1..=3).for_each(|id| change_standbys(site, id, |replica| replica.standstill_ms = 60_000)),
        |site| {
            // The leader of one changelog partition is dead.
            let standby = site.world.entry(0).standbys[0].0;
            site.world.replica(standby, 0).standstill_ms = 60_000;
            site.world.replica(site.world.active(0), 0).waiting_ms = 60_000;
            site.world.replica(site.world.active(0), 0).waiting_on = Some(hotspare_types::WaitingOn::Refused);
        },
    ];
    for (index, case) in cases.into_iter().enumerate() {
        let mut site = Site::of(3, 1, &[1; 6]);
        site.world.tuning.rebalance = false;
        case(&mut site);
        site.wait(Duration::from_hours(1));
        assert_eq!(site.restores, 0, "case {index}");
    }
}

#[test]
fn a_partition_that_no_standby_can_follow_gets_one_substitute() {
    let mut site = Site::of(5, 1, &[1; 10]);
    site.world.tuning.rebalance = false;
    for _ in 0..5 {
        for node in site.world.entry(0).standbys.clone() {
            site.world.replica(node.0, 0).standstill_ms = 60_000;
        }
        site.wait(PATIENCE);
    }
    assert_eq!(site.restores, 1);
}

#[test]
fn the_last_node_to_recover_from_a_shared_fault_gets_its_ten_seconds() {
    let mut site = Site::of(3, 1, &[1; 6]);
    (1..=3).for_each(|id| change_standbys(&mut site, id, |replica| replica.standstill_ms = 60_000));
    site.wait(Duration::from_mins(1));
    (1..=2).for_each(|id| change_standbys(&mut site, id, |replica| replica.standstill_ms = 0));
    site.wait(PATIENCE - Duration::from_millis(1));
    assert_eq!(site.restores, 0);
}

#[test]
fn a_copy_that_does_not_count_still_takes_memory() {
    let mut site = Site::of(3, 1, &[100; 12]);
    site.fill_to(84);
    let partition = (0..12).find(|partition| site.world.entry(*partition).standbys == [NodeId(3)]).unwrap();
    site.world.replica(3, partition).standstill_ms = 60_000;
    site.wait(PATIENCE);
    site.kill(2);
    // Each round checks that no node gets too full.
    site.wait(Duration::from_hours(1));
    assert_eq!(site.restores, 0);
}
