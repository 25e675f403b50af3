//! The open alarms that a webhook gets after a history, and at a new address.

use std::time::Duration;

use super::world::World;
use crate::ports::Kind;

/// Changes the webhook's URL.
fn readdress(world: &mut World) {
    world.address += 1;
    world.courier.reopen_all(world.now);
}

#[test]
fn a_page_of_open_alarms_raises_none_that_has_ended_since() {
    let mut world = World::new(Kind::Webhook);
    world.toggle("warm", "a");
    world.run(1);
    world.page_time = Duration::from_secs(2);
    readdress(&mut world);
    world.run(3);
    world.toggle("warm", "a");
    assert_eq!(world.run(10), ["a cleared"]);
}

#[test]
fn an_open_alarm_does_not_pass_the_end_of_the_one_before() {
    let mut world = World::new(Kind::Webhook);
    world.toggle_many("warm", "first-page", 300);
    world.toggle("warm", "z");
    world.run(1);
    (world.page_time, world.fetch_time) = (Duration::from_secs(2), Duration::from_secs(5));
    readdress(&mut world);
    world.run(3);
    (0..2).for_each(|_| drop(world.toggle("warm", "z")));
    let mut events = world.run(20);
    events.retain(|event| event.starts_with('z'));
    assert_eq!(events, ["z cleared", "z raised"]);
}

#[test]
fn open_alarms_that_a_new_address_refuses_take_little_memory_and_survive_a_failover() {
    let mut world = World::new(Kind::Webhook);
    world.toggle_many("offline", "s", 12_000);
    world.run(10);
    world.status = Box::new(|_| 404);
    world.requests = 0;
    readdress(&mut world);
    world.run(10);
    assert!((10_000..11_500).contains(&world.requests), "{}", world.requests);
    world.fail_over();
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(20).len(), 12_000);
}

#[test]
fn a_new_address_gets_the_open_alarms_and_a_former_one_also_their_ends() {
    let mut world = World::new(Kind::Webhook);
    world.toggle_many("warm", "f", 2);
    world.toggle("warm", "f0");
    world.run(1);
    readdress(&mut world);
    assert_eq!(world.run(1), ["f1 raised"]);
    world.toggle("warm", "f1");
    world.run(1);
    world.address = 0;
    world.fail_over();
    assert_eq!(world.run(1), ["f1 cleared"]);
}

/// The new address refuses the only open alarm.
fn refused_at_new_address() -> World {
    let mut world = World::new(Kind::Webhook);
    world.toggle("warm", "a");
    world.run(1);
    world.status = Box::new(|_| 404);
    readdress(&mut world);
    world.run(10);
    world
}

#[test]
fn a_successor_sends_the_open_alarm_that_was_refused() {
    let mut world = refused_at_new_address();
    world.fail_over();
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(10), ["a raised"]);
}

#[test]
fn a_refused_open_alarm_is_not_raised_after_its_end() {
    let mut world = refused_at_new_address();
    world.toggle("warm", "a");
    world.run(1);
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(10), ["a cleared"]);
}

#[test]
fn a_history_gives_each_open_alarm_once_and_before_its_end() {
    let mut world = World::new(Kind::Webhook);
    world.service_time = Duration::from_millis(100);
    world.is_history = true;
    world.toggle_many("warm", "open", 100);
    (0..4_000).for_each(|_| drop(world.toggle("warm", "past")));
    world.is_history = false;
    world.run(2);
    world.toggle_many("warm", "open", 100);
    world.run(30);
    world.fail_over();
    world.run(30);
    assert!(world.accepted.len() == 200 && world.distinct.len() == 200);
    assert!(world.distinct.iter().all(|event| event.contains("history") == event.contains(r#""state":"raised""#)));
}

#[test]
fn open_alarms_are_due_from_the_change_of_the_address() {
    let mut world = World::new(Kind::Webhook);
    world.toggle_many("warm", "f", 1_000);
    world.run(1);
    world.service_time = Duration::from_millis(100);
    readdress(&mut world);
    world.run(70);
    let health = world.courier.health(world.now);
    assert!(health.accepted.values().all(|it| world.now - it.due_at.unwrap() > Duration::from_secs(69)));
}

#[test]
fn the_alarm_of_a_history_is_as_old_as_its_end_also_when_it_is_retried() {
    let mut world = World::new(Kind::Webhook);
    world.status = Box::new(|_| 500);
    world.is_history = true;
    world.toggle("warm", "a");
    world.now += Duration::from_hours(100);
    world.fail_over();
    world.run(30);
    let health = world.courier.health(world.now);
    assert!(health.accepted.values().all(|it| world.now - it.due_at.unwrap() <= Duration::from_secs(30)));
}

#[test]
fn a_failed_inquiry_leaves_no_lag_if_a_live_event_ends_the_history() {
    let mut world = World::new(Kind::Webhook);
    world.is_history = true;
    world.toggle("warm", "old");
    world.is_replaced = true;
    world.run(1);
    (world.is_history, world.is_replaced) = (false, false);
    world.toggle("warm", "live");
    assert_eq!(world.run(5).len(), 2);
    assert!(world.courier.health(world.now).accepted.values().all(|it| it.due_at.is_none()));
}
