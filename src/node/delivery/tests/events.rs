//! What a webhook gets.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;

use super::world::World;
use crate::lag::Obstacle;
use crate::ports::Kind;

const NOTHING: [&str; 0] = [];

fn refuse_bad_devices(world: &mut World, status: u16) {
    world.status =
        Box::new(move |event| if event["device"].as_str().unwrap().starts_with("bad") { status } else { 200 });
}

#[test]
fn a_webhook_that_refuses_everything_for_a_weekend_loses_nothing() {
    for status in [301, 400, 401, 404, 413, 422, 429, 500, 503] {
        let mut world = World::new(Kind::Webhook);
        world.status = Box::new(move |_| status);
        let events = ["a", "a", "a"].map(|device| world.toggle("warm", device));
        for _ in 0..2 {
            world.now += Duration::from_hours(32);
            world.run(120);
        }
        assert!(
            world.requests < 200 && world.courier.health(world.now).failure.is_some(),
            "{status}: {}",
            world.requests
        );
        world.status = Box::new(|_| 200);
        assert_eq!(world.run(6), events, "{status}");
        assert_eq!((world.courier.health(world.now).failure, world.position.next), (None, world.end()));
    }
}

#[test]
fn an_ended_alarm_is_given_up_by_age_but_an_open_one_never() {
    let mut world = World::new(Kind::Webhook);
    refuse_bad_devices(&mut world, 422);
    for device in ["bad-open", "bad-ended", "bad-ended"] {
        world.toggle("warm", device);
    }
    world.run(60);
    world.now += Duration::from_hours(73);
    world.run(120);
    assert!(
        world.given_up.len() == 2 && world.given_up.iter().all(|it| it.contains("bad-ended")),
        "{:?}",
        world.given_up
    );
    world.fail_over();
    world.run(60);
    assert!(world.courier.health(world.now).failure.is_some_and(|text| text.contains("bad-open")));
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(6), ["bad-open raised"]);
}

#[test]
fn refused_events_block_no_other_alarm_and_stay_out_of_memory() {
    for status in [400, 500, 503] {
        let mut world = World::new(Kind::Webhook);
        refuse_bad_devices(&mut world, status);
        world.toggle_many("warm", "bad", 5_000);
        world.run(10);
        let good = world.toggle("warm", "good");
        assert_eq!(world.run(1), [good], "{status}");
        assert!(world.events_in_memory() < 2_100);
        world.status = Box::new(|_| 200);
        assert_eq!(world.run(10).len(), 5_000);
    }
}

#[test]
fn a_rule_does_not_wait_for_the_backlog_of_another_and_a_failover_repeats_little() {
    let mut world = World::new(Kind::Webhook);
    world.service_time = Duration::from_millis(10);
    world.toggle_many("offline", "s", 30_000);
    let critical = world.toggle("warm", "freezer");
    let before = world.run(5).iter().position(|event| *event == critical);
    assert!(before.is_some_and(|requests| requests < 32), "{before:?}");
    assert!(world.events_in_memory() < 1_100);
    world.fail_over();
    assert!(!world.run(300).contains(&critical));
    assert!((30_001..30_033).contains(&world.accepted.len()) && world.position.next == world.end());
}

#[test]
fn requests_in_flight_shrink_for_a_slow_worker_and_grow_again() {
    let mut world = World::new(Kind::Webhook);
    world.service_time = Duration::from_secs(2);
    world.toggle_many("offline", "s", 200);
    world.run(500);
    assert!(world.position.next == world.end() && world.requests <= 220, "{}", world.requests);
    world.service_time = Duration::from_millis(1);
    world.in_flight_max = 0;
    world.toggle_many("offline", "s", 500);
    world.run(2);
    assert_eq!(world.in_flight_max, 16);
}

#[test]
fn a_node_that_is_replaced_before_it_has_caught_up_keeps_the_position_of_its_predecessor() {
    let mut world = World::new(Kind::Webhook);
    refuse_bad_devices(&mut world, 422);
    world.toggle("warm", "bad");
    world.toggle_many("warm", "f", 3_000);
    world.run(5);
    world.fetch_time = Duration::from_secs(1);
    for _ in 0..2 {
        world.fail_over();
        assert_eq!(world.run(2), NOTHING);
    }
    assert_eq!(world.run(5), NOTHING);
}

#[test]
fn a_replaced_node_sends_neither_its_successors_events_nor_its_own() {
    for kind in [Kind::Webhook, Kind::Alertmanager] {
        let mut world = World::new(kind);
        world.toggle("warm", "own");
        world.is_replaced = true;
        world.toggle("warm", "foreign");
        assert!(world.run(1).iter().all(|event| event.starts_with("own")));

        let mut world = World::new(kind);
        world.toggle("warm", "own");
        world.now += Duration::from_secs(2);
        world.is_replaced = true;
        assert_eq!(world.run(120), NOTHING);
        assert!(world.courier.health(world.now).accepted.values().all(|it| it.obstacle == Obstacle::Lease));
    }
}

fn by_device(events: &[String]) -> BTreeMap<&str, Vec<&str>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (device, state) in events.iter().filter_map(|event| event.split_once(' ')) {
        groups.entry(device).or_default().push(state);
    }
    groups
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(128))]

    #[test]
    fn each_subject_gets_each_event_once_and_in_order(
        steps in prop::collection::vec((0..6u8, 0..8u8), 1..80),
        statuses in prop::collection::vec(prop::sample::select(vec![200, 200, 200, 422, 429, 503]), 0..80),
    ) {
        let mut world = World::new(Kind::Webhook);
        let mut statuses = statuses.into_iter();
        world.status = Box::new(move |_| statuses.next().unwrap_or(200));
        let mut published = Vec::new();
        for (device, pause) in steps {
            published.push(world.toggle(&format!("rule{}", device % 2), &device.to_string()));
            (0..pause).for_each(|_| world.step());
            prop_assert!(world.position.next.0 <= world.accepted.len() as i64);
        }
        world.run(100);
        prop_assert_eq!(by_device(&world.accepted), by_device(&published));
        prop_assert_eq!(world.position.next, world.end());
    }
}
