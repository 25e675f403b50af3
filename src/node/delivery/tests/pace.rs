//! How many requests a webhook gets, and whose turn it is.

use std::time::Duration;

use super::world::World;
use crate::ports::Kind;

/// A webhook that has taken a storm with all connections.
fn at_full_speed() -> World {
    let mut world = World::new(Kind::Webhook);
    world.toggle_many("offline", "first", 500);
    world.run(1);
    (world.requests, world.in_flight_max) = (0, 0);
    world
}

#[test]
fn a_webhook_that_is_overloaded_gets_few_requests() {
    let mut world = at_full_speed();
    world.status = Box::new(|_| 429);
    world.toggle_many("offline", "s", 1_000);
    world.run(30);
    assert!(world.requests < 60, "{}", world.requests);
    world.in_flight_max = 0;
    world.run(30);
    assert!(world.in_flight_max <= 2, "{}", world.in_flight_max);
}

#[test]
fn retry_after_pauses_all_requests() {
    let mut world = World::new(Kind::Webhook);
    world.retry_after = Some(Duration::from_secs(60));
    world.status = Box::new(|_| 503);
    world.toggle("warm", "a");
    world.run(1);
    world.status = Box::new(|_| 200);
    world.toggle("warm", "b");
    assert!(world.run(58).is_empty());
    assert_eq!(world.run(2).len(), 2);
}

#[test]
fn a_retry_does_not_wait_for_the_first_attempts_of_a_storm() {
    let mut world = World::new(Kind::Webhook);
    world.service_time = Duration::from_millis(10);
    let mut statuses = [500].into_iter();
    world.status = Box::new(move |_| statuses.next().unwrap_or(200));
    world.toggle_many("offline", "s", 2_000);
    assert!(world.run(1).contains(&"s0 raised".to_owned()));
}

#[test]
fn the_partitions_of_a_rule_take_turns() {
    let mut world = World::new(Kind::Webhook);
    world.partitions = 2;
    world.run(1);
    world.service_time = Duration::from_millis(10);
    world.toggle_many("offline", "s", 500);
    // Both partitions have the same events.
    assert_eq!(world.run(1).iter().filter(|event| *event == "s20 raised").count(), 2);
}

#[test]
fn failures_whose_retries_succeed_at_once_are_not_reported() {
    let mut world = World::new(Kind::Webhook);
    let mut statuses = [500, 200].into_iter().cycle();
    world.status = Box::new(move |_| statuses.next().unwrap());
    world.toggle("warm", "a");
    while world.accepted.is_empty() {
        world.step();
        assert_eq!(world.courier.health(world.now).failure, None);
    }
}
