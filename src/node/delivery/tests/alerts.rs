//! What Alertmanager gets, with the default settings.

use std::time::Duration;

use serde_json::json;

use super::world::World;
use crate::ports::Kind;
use crate::position::Position;

fn distinct(mut alerts: Vec<String>) -> Vec<String> {
    alerts.sort();
    alerts.dedup();
    alerts
}

#[test]
fn a_short_alarm_outlasts_a_group_interval_and_its_end_is_repeated_across_failovers() {
    let mut world = World::new(Kind::Alertmanager);
    world.toggle("door", "a");
    world.toggle("door", "a");
    for (seconds, wanted) in
        [(100, "a firing"), (219, "a firing"), (2, ""), (400, "a resolved"), (400, "a resolved"), (200, "")]
    {
        let found = distinct(world.run(seconds));
        assert!(wanted.is_empty() || found == [wanted], "{found:?}");
        assert!(world.courier.health(world.now).accepted.values().all(|it| it.due_at.is_none_or(|at| at > world.now)));
        world.fail_over();
    }
    assert!(world.run(300).is_empty() && world.position.read_from() == world.end());
}

#[test]
fn after_a_restart_the_resolved_alerts_wait_for_the_firing_ones_of_all_nodes() {
    let mut world = World::new(Kind::Alertmanager);
    world.toggle_many("warm", "f", 2);
    world.run(400);
    world.start_time = Box::new(|| Some(1));
    world.firing.clear();
    world.toggle("warm", "f0");
    assert_eq!(world.run(15), ["f1 firing"]);
    assert!(world.run(10).contains(&"f0 resolved".to_owned()));
}

#[test]
fn an_instance_that_is_down_is_reported_without_an_alarm_and_gets_no_ghost_later() {
    let mut world = World::new(Kind::Alertmanager);
    world.status = Box::new(|_| 503);
    world.run(6);
    assert!(world.courier.health(world.now).failure.is_some());
    world.toggle_many("warm", "f", 2);
    world.toggle("warm", "f0");
    world.run(400);
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(6)[..2], ["f1 firing", "f0 resolved"]);
    assert_eq!(world.courier.health(world.now).failure, None);
}

#[test]
fn an_alarm_of_an_old_release_keeps_its_identity_when_its_labels_change() {
    let mut world = World::new(Kind::Alertmanager);
    world.toggle("warm", "a");
    world.run(2_000);
    let labels = Vec::from_iter(world.firing.keys().cloned());
    world.open.values_mut().for_each(|event| event["labels"] = json!({"site": "south"}));
    for _ in 0..2 {
        assert_eq!(distinct(world.run(400)), ["a firing"]);
        assert!(world.firing.keys().eq(&labels));
        world.fail_over();
    }
    world.toggle("warm", "a");
    world.run(1);
    assert!(world.firing.is_empty());
}

#[test]
fn the_upgrade_fires_no_alarm_again_that_0_4_0_has_resolved() {
    let mut world = World::new(Kind::Alertmanager);
    world.toggle_many("warm", "f", 2);
    world.toggle("warm", "f0");
    world.position = Position { next: world.end(), ..Position::default() };
    world.fail_over();
    assert_eq!(distinct(world.run(400)), ["f1 firing"]);
}

#[test]
fn a_refused_alert_and_the_storm_of_another_rule_delay_no_alarm() {
    let mut world = World::new(Kind::Alertmanager);
    world.service_time = Duration::from_millis(100);
    world.status = Box::new(|labels| if labels["device"] == "s7" { 400 } else { 200 });
    world.toggle_many("offline", "s", 10_000);
    world.toggle("warm", "freezer");
    assert!(world.run(30)[..512].contains(&"freezer firing".to_owned()));
    assert!(world.firing.len() == 10_000 && world.courier.health(world.now).failure.is_some());
    world.status = Box::new(|_| 200);
    assert!(world.run(10).contains(&"s7 firing".to_owned()));
}

#[test]
fn a_flapping_sensor_fills_no_memory_while_alertmanager_is_down() {
    let mut world = World::new(Kind::Alertmanager);
    world.status = Box::new(|_| 503);
    world.run(6);
    (0..30_000).for_each(|_| drop(world.toggle("warm", "a")));
    world.run(5);
    world.status = Box::new(|_| 200);
    world.run(10);
    assert_eq!(world.firing.len(), 10_001);
}

#[test]
fn an_alarm_that_a_restored_state_lacks_keeps_firing_until_that_is_decided() {
    let mut world = World::new(Kind::Alertmanager);
    world.toggle("offline", "a");
    world.run(2_000);
    world.open.clear();
    world.is_restored = true;
    world.fail_over();
    assert_eq!(distinct(world.run(600)), ["a firing"]);
    world.is_restored = false;
    world.run(320);
    assert!(world.firing.is_empty());
}

#[test]
fn a_refused_open_alert_does_not_wait_like_an_all_clear() {
    let mut world = World::new(Kind::Alertmanager);
    world.run(1);
    world.status = Box::new(|_| 400);
    world.toggle("warm", "a");
    world.run(1);
    world.status = Box::new(|_| 200);
    assert_eq!(distinct(world.run(10)), ["a firing"]);
}

/// Two alarms that have fired for longer than `firing_min`.
fn two_open_alarms() -> World {
    let mut world = World::new(Kind::Alertmanager);
    world.toggle_many("warm", "f", 2);
    world.run(400);
    world
}

#[test]
fn replicas_behind_one_address_are_no_restarts() {
    let mut world = two_open_alarms();
    let mut replicas = (0..3).cycle();
    world.start_time = Box::new(move || replicas.next());
    world.run(40);
    world.toggle("warm", "f0");
    assert_eq!(world.run(1), ["f0 resolved"]);
    assert_eq!(world.run(60).len(), 2);
}

#[test]
fn restarts_and_a_hanging_listing_together_delay_an_all_clear_by_20_s_and_the_firing_alerts_go_first() {
    for (has_restarts, has_hanging_listing) in [(true, false), (false, true), (true, true)] {
        let mut world = two_open_alarms();
        world.run(2_000);
        world.firing.clear();
        let mut start_times = 1..;
        world.start_time = Box::new(move || if has_restarts { start_times.next() } else { Some(1) });
        if has_hanging_listing {
            world.listing_time = Duration::from_hours(1);
            world.fail_over();
        }
        world.toggle("warm", "f0");
        assert_eq!(distinct(world.run(19)), ["f1 firing"]);
        assert!(world.run(2).contains(&"f0 resolved".to_owned()));
    }
}

#[test]
fn a_status_that_takes_longer_than_the_lease_holds_back_no_all_clear() {
    let mut world = two_open_alarms();
    world.probe_time = Duration::from_secs(2);
    world.run(10);
    world.toggle("warm", "f0");
    assert!(world.run(10).contains(&"f0 resolved".to_owned()));
}

#[test]
fn the_deadline_of_an_all_clear_counts_only_while_the_node_can_send() {
    let mut world = two_open_alarms();
    world.toggle("warm", "f0");
    world.start_time = Box::new(|| Some(1));
    world.run(1);
    world.is_replaced = true;
    world.start_time = Box::new(|| Some(2));
    world.run(100);
    world.is_replaced = false;
    assert_eq!(distinct(world.run(15)), ["f1 firing"]);
}

#[test]
fn a_replaced_node_does_not_resolve_the_alerts_of_its_successor() {
    let mut successor = World::new(Kind::Alertmanager);
    successor.toggle("door", "own");
    successor.toggle("warm", "new");
    successor.run(1);
    let mut world = World::new(Kind::Alertmanager);
    // An audit begins within the lease of the last commit.
    world.fail_over();
    world.toggle("door", "own");
    (world.is_replaced, world.has_stale_pages) = (true, true);
    world.firing = successor.firing;
    assert_eq!(world.run(10), ["own firing"]);
    // Without a successor, the alert is a stale one.
    world.is_replaced = false;
    assert_eq!(world.run(10), ["new resolved"]);
}

#[test]
fn a_refused_open_alert_is_offered_before_an_all_clear() {
    for seconds in 30..35 {
        let mut world = two_open_alarms();
        world.status = Box::new(|labels| if labels["device"] == "new" { 400 } else { 200 });
        world.toggle("warm", "new");
        world.run(seconds);
        world.status = Box::new(|_| 200);
        world.toggle("warm", "f0");
        assert_eq!(world.run(1), ["new firing", "f0 resolved"], "{seconds}");
    }
}

#[test]
fn an_alert_that_is_always_refused_holds_up_no_all_clear() {
    let mut world = two_open_alarms();
    world.status = Box::new(|labels| if labels["device"] == "bad" { 400 } else { 200 });
    world.toggle("warm", "bad");
    world.run(30);
    world.toggle("warm", "f0");
    assert_eq!(world.run(1), ["f0 resolved"]);
}

#[test]
fn repeats_of_old_all_clears_wait_for_every_restart() {
    let mut world = two_open_alarms();
    world.toggle("warm", "f0");
    world.run(1);
    for start_time in 1..5 {
        world.start_time = Box::new(move || Some(start_time));
        assert_eq!(distinct(world.run(15)), ["f1 firing"]);
    }
}

#[test]
fn an_all_clear_waits_if_alertmanager_returns_without_its_status() {
    let mut world = two_open_alarms();
    world.status = Box::new(|_| 503);
    world.toggle("warm", "f0");
    world.run(10);
    world.status = Box::new(|_| 200);
    world.start_time = Box::new(|| None);
    assert_eq!(distinct(world.run(19)), ["f1 firing"]);
    assert!(world.run(7).contains(&"f0 resolved".to_owned()));
}
