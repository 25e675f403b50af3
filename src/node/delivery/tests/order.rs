//! The last event that a webhook accepts for a subject is the newest. The webhook drops repeats by `webhook-id`.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_types::Offset;
use proptest::prelude::*;

use super::world::World;
use crate::event::key_of;
use crate::ports::Kind;
use crate::position::{Position, Progress};

/// The last event of each device.
fn last(events: &[String]) -> BTreeMap<&str, &str> {
    events.iter().filter_map(|event| event.split_once(' ')).collect()
}

/// The webhook has accepted the first alarm of each device, and refuses its end. Then each device has a second alarm.
fn refuse_ends(devices: usize) -> World {
    let mut world = World::new(Kind::Webhook);
    world.status = Box::new(|event| if event["state"] == "cleared" { 422 } else { 200 });
    (0..3).for_each(|_| world.toggle_many("warm", "f", devices));
    world
}

#[test]
fn the_next_alarm_passes_a_refused_event_within_30_s_and_is_repeated_after_it() {
    for devices in [1, 40, 400] {
        for failovers in 0..2 {
            let mut world = refuse_ends(devices);
            assert_eq!(world.run(30).len(), 2 * devices);
            (0..failovers).for_each(|_| world.fail_over());
            world.status = Box::new(|_| 200);
            world.run(10);
            assert!(last(&world.processed).values().all(|state| *state == "raised"), "{devices} {failovers}");
            assert_eq!(world.processed.len(), 4 * devices);
            assert_eq!(world.position, Position { next: world.end(), address: Some(0), ..Position::default() });
        }
    }
}

#[test]
fn a_failover_sends_nothing_again_that_has_passed_a_refused_event() {
    let mut world = refuse_ends(30);
    world.run(30);
    world.fail_over();
    assert!(world.run(60).is_empty());
}

#[test]
fn several_refused_events_hold_up_no_later_alarm() {
    let mut world = refuse_ends(1);
    (0..4).for_each(|_| drop(world.toggle("warm", "f0")));
    assert_eq!(world.run(30), ["f0 raised"; 4]);
}

#[test]
fn a_new_alarm_does_not_wait_for_the_events_that_a_successor_sends_again() {
    let mut world = refuse_ends(100);
    (0..20).for_each(|_| world.toggle_many("warm", "f", 100));
    world.run(200);
    world.fail_over();
    world.run(1);
    (0..2).for_each(|_| drop(world.toggle("warm", "f0")));
    world.run(40);
    assert_eq!(world.last_processed["f0"], world.newest());
}

#[test]
fn a_refused_event_does_not_use_up_a_rate_limit() {
    let mut world = refuse_ends(0);
    (0..2).for_each(|_| drop(world.toggle("warm", "f0")));
    world.run(60);
    let mut follows_refusal = false;
    world.status = Box::new(move |event| {
        let is_refused = event["state"] == "cleared";
        match std::mem::replace(&mut follows_refusal, is_refused) {
            _ if is_refused => 422,
            true => 429,
            false => 200,
        }
    });
    world.toggle("warm", "f0");
    assert_eq!(world.run(30), ["f0 raised"]);
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(10), ["f0 cleared", "f0 raised"]);
}

#[test]
fn an_outage_keeps_the_order_of_the_events_behind_a_refused_one() {
    let mut world = refuse_ends(1);
    world.run(30);
    world.status = Box::new(|_| 503);
    let events: Vec<_> = (0..6).map(|_| world.toggle("warm", "f0")).collect();
    world.run(20);
    world.status = Box::new(|event| if event["id"] == "0" { 422 } else { 200 });
    assert_eq!(world.run(20), events);
}

#[test]
fn a_refused_repeat_holds_up_no_all_clear() {
    let mut world = refuse_ends(1);
    world.run(30);
    world.status = Box::new(|event| if event["state"] == "raised" { 409 } else { 200 });
    assert_eq!(world.run(10), ["f0 cleared"]);
    world.toggle("warm", "f0");
    assert_eq!(world.run(10), ["f0 cleared"]);
    assert_eq!(world.position.next, world.end());
}

#[test]
fn a_refused_alarm_takes_one_place_in_the_position() {
    let mut world = World::new(Kind::Webhook);
    world.status = Box::new(|event| if event["id"].as_str().unwrap().parse::<u32>().unwrap() < 60 { 400 } else { 200 });
    (0..3).for_each(|_| world.toggle_many("warm", "bad", 60));
    world.toggle_many("warm", "f", 500);
    assert_eq!(world.run(60).len(), 560);
    world.fail_over();
    assert!(world.run(60).is_empty());
}

#[test]
fn the_end_of_an_alarm_does_not_pass_its_beginning() {
    let mut world = World::new(Kind::Webhook);
    world.status = Box::new(|event| if event["state"] == "raised" { 422 } else { 200 });
    (0..2).for_each(|_| drop(world.toggle("warm", "a")));
    assert!(world.run(100).is_empty());
}

#[test]
fn a_repeat_survives_a_failover() {
    let mut world = refuse_ends(1);
    world.run(30);
    world.status = Box::new(|event| if event["state"] == "cleared" { 200 } else { 503 });
    assert_eq!(world.run(10), ["f0 cleared"]);
    world.fail_over();
    world.status = Box::new(|_| 200);
    world.run(10);
    assert_eq!(world.processed, ["f0 raised", "f0 raised", "f0 cleared", "f0 raised"]);
}

#[test]
fn a_successor_knows_of_a_passing_event_that_no_stored_position_names() {
    let mut world = refuse_ends(1);
    while world.accepted.len() < 2 {
        world.step();
    }
    world.fail_over();
    world.status = Box::new(|_| 200);
    world.run(10);
    assert_eq!(world.processed, ["f0 raised", "f0 raised", "f0 cleared", "f0 raised"]);
}

/// The webhook has refused the end of an alarm for a minute when the next alarm begins.
fn raise_after_a_long_refusal(store_time: Duration) -> World {
    let mut world = refuse_ends(0);
    (0..2).for_each(|_| drop(world.toggle("warm", "f0")));
    world.run(60);
    world.store_time = store_time;
    world.toggle("warm", "f0");
    world
}

#[test]
fn an_event_passes_only_when_the_stored_position_tells_a_successor() {
    let mut world = raise_after_a_long_refusal(Duration::from_millis(700));
    while world.accepted.len() < 2 {
        world.step();
    }
    world.fail_over();
    world.status = Box::new(|_| 200);
    world.run(10);
    assert_eq!(world.processed, ["f0 raised", "f0 raised", "f0 cleared", "f0 raised"]);
}

#[test]
fn a_position_that_cannot_be_stored_holds_up_no_alarm() {
    assert_eq!(raise_after_a_long_refusal(Duration::from_hours(1)).run(10), ["f0 raised"]);
}

#[test]
fn a_url_that_comes_back_ends_with_the_newest_event() {
    let mut world = refuse_ends(1);
    world.run(30);
    world.status = Box::new(|_| 200);
    for address in [1, 0] {
        world.address = address;
        world.processed.clear();
        world.fail_over();
        world.run(10);
        assert!(world.processed.ends_with(&["f0 cleared", "f0 raised"].map(String::from)), "{:?}", world.processed);
    }
}

#[test]
fn a_successor_retries_only_when_it_has_read_what_has_passed() {
    let mut world = refuse_ends(0);
    (0..2).for_each(|_| drop(world.toggle("warm", "f0")));
    world.toggle_many("offline", "s", 3_000);
    world.toggle("warm", "f0");
    world.run(30);
    world.fetch_time = Duration::from_secs(1);
    world.fail_over();
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(10), ["f0 cleared", "f0 raised"]);
}

#[test]
fn the_upgrade_repeats_an_alarm_that_has_passed_under_0_5_0_only_after_the_late_event() {
    let mut world = refuse_ends(1);
    let progress =
        Progress { until: world.end(), exceptions: [(key_of("0"), Offset(1))].into(), ..Progress::default() };
    world.position = Position { next: Offset(1), progress, ..Position::default() };
    world.fail_over();
    assert!(world.run(60).is_empty());
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(10), ["f0 cleared", "f0 raised"]);
}

#[test]
fn an_outage_of_the_webhook_causes_few_second_notices_whenever_it_ends() {
    for steps in (0..400).step_by(23) {
        let mut world = World::new(Kind::Webhook);
        world.toggle_many("warm", "f", 40);
        world.run(10);
        world.status = Box::new(|_| 500);
        (0..2).for_each(|_| world.toggle_many("warm", "f", 40));
        world.run(50);
        (0..steps).for_each(|_| world.step());
        world.status = Box::new(|_| 200);
        world.run(10);
        assert!(last(&world.processed).values().all(|state| *state == "raised"), "{steps}");
        assert!((120..=124).contains(&world.processed.len()), "{steps}: {}", world.processed.len());
    }
}

#[test]
fn a_backlog_keeps_its_order_if_the_webhook_recovers_just_after_a_refusal() {
    let mut world = World::new(Kind::Webhook);
    let mut has_recovered = false;
    world.status = Box::new(move |event| {
        has_recovered |= event["id"] != "0";
        if has_recovered { 200 } else { 500 }
    });
    let mut events: Vec<_> = (0..40).map(|_| world.toggle("warm", "a")).collect();
    events[..3].rotate_right(1);
    assert_eq!(world.run(40), events);
}

#[test]
fn a_failover_announces_no_alarm_of_a_healthy_device_again() {
    let mut world = World::new(Kind::Webhook);
    world.status = Box::new(|event| if event["device"].as_str().unwrap().starts_with("bad") { 400 } else { 200 });
    for _ in 0..3 {
        world.toggle_many("warm", "bad", 100);
        world.toggle_many("warm", "f", 500);
    }
    for _ in 0..3 {
        world.run(60);
        world.fail_over();
    }
    assert!((1_500..1_510).contains(&world.processed.len()), "{}", world.processed.len());
}

#[test]
fn a_passing_event_without_a_response_is_repeated_too() {
    let mut world = refuse_ends(0);
    (0..2).for_each(|_| drop(world.toggle("warm", "f0")));
    world.run(1);
    world.status = Box::new(|event| if event["state"] == "cleared" { 422 } else { 504 });
    world.toggle("warm", "f0");
    world.run(30);
    world.status = Box::new(|_| 200);
    world.run(10);
    assert_eq!(world.processed, ["f0 raised", "f0 raised", "f0 cleared", "f0 raised"]);
}

#[test]
fn a_successor_keeps_the_order_of_an_alarm_from_a_history() {
    let mut world = World::new(Kind::Webhook);
    world.status = Box::new(|event| if event["id"] == "0" { 422 } else { 200 });
    world.is_history = true;
    world.toggle("warm", "a");
    world.toggle_many("warm", "f", 3_000);
    world.is_history = false;
    (0..2).for_each(|_| drop(world.toggle("warm", "a")));
    assert_eq!(world.run(30).last().unwrap(), "a raised");
    world.first_load_time = Duration::from_secs(1);
    world.fail_over();
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(10), ["a raised", "a cleared", "a raised"]);
}

#[test]
fn a_successor_with_a_backlog_sends_no_inherited_event_after_a_newer_one() {
    let mut world = World::new(Kind::Webhook);
    world.status = Box::new(|_| 500);
    (0..2).for_each(|_| drop(world.toggle("warm", "a")));
    world.toggle_many("warm", "before", 1_200);
    world.toggle("warm", "a");
    world.toggle_many("warm", "after", 100);
    world.toggle("warm", "a");
    world.run(60);
    world.first_load_time = Duration::from_secs(5);
    world.fail_over();
    world.status = Box::new(|_| 200);
    let mut events = world.run(20);
    events.retain(|event| event.starts_with("a "));
    assert_eq!(events, ["a raised", "a cleared", "a raised", "a cleared"]);
}

#[test]
fn a_repeat_survives_a_lost_position_and_a_resend_of_the_open_alarms() {
    for is_lost in [true, false] {
        let mut world = refuse_ends(1);
        if is_lost {
            world.position = Position { live_from: world.end(), cleared_from: Some(Offset(0)), ..Position::default() };
            world.fail_over();
        }
        world.run(30);
        world.position.lacks_open_alarms = !is_lost;
        world.fail_over();
        world.run(2);
        world.status = Box::new(|_| 200);
        world.run(10);
        assert!(world.processed.ends_with(&["f0 cleared", "f0 raised"].map(String::from)), "{:?}", world.processed);
    }
}

#[test]
fn an_old_refused_event_does_not_slow_a_burst_of_its_subject() {
    let mut world = refuse_ends(1);
    world.status = Box::new(|event| if event["id"] == "0" && event["state"] == "cleared" { 422 } else { 200 });
    world.run(60);
    (0..100).for_each(|_| drop(world.toggle("warm", "f0")));
    assert_eq!(world.run(1).len(), 100);
}

#[test]
fn a_refused_event_that_compaction_removes_blocks_nothing() {
    let mut world = World::new(Kind::Webhook);
    world.status = Box::new(|_| 500);
    (0..2).for_each(|_| drop(world.toggle("warm", "a")));
    world.run(1);
    world.removed = Some(0);
    world.status = Box::new(|_| 200);
    assert_eq!(world.run(10), ["a cleared"]);
}

#[test]
fn a_flapping_sensor_that_is_refused_delays_no_other_retry() {
    let mut world = World::new(Kind::Webhook);
    let mut statuses = [200, 500].into_iter().cycle().skip(1);
    world.status = Box::new(move |event| if event["device"] == "bad" { 422 } else { statuses.next().unwrap() });
    (0..5_000).for_each(|_| drop(world.toggle("warm", "bad")));
    world.run(100);
    let freezer = world.toggle("warm", "freezer");
    assert_eq!(world.run(1), [freezer]);
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(128))]

    #[test]
    fn each_event_arrives_and_each_subject_ends_with_its_newest(
        steps in prop::collection::vec((0..9u8, 0..12u64, 0..40u8), 1..40),
    ) {
        let mut world = World::new(Kind::Webhook);
        let mut newest = BTreeMap::new();
        for (number, (choice, seconds, more_steps)) in steps.into_iter().enumerate() {
            match choice {
                0 => world.fail_over(),
                1 => world.status = Box::new(move |event| [200, 422][usize::from(event["state"] == "cleared")]),
                8 => world.store_time = Duration::from_millis(40 * u64::from(more_steps)),
                2 => world.status = Box::new(move |event| [200, 500, 503, 504][(event["id"].to_string().len() + number) % 4]),
                3 => world.status = Box::new(|_| 500),
                device => {
                    let device = (device % 2).to_string();
                    world.toggle("warm", &device);
                    newest.insert(device, world.newest());
                }
            }
            world.run(seconds);
            (0..more_steps).for_each(|_| world.step());
        }
        world.status = Box::new(|_| 200);
        world.run(30);
        prop_assert_eq!(&world.last_processed, &newest);
        prop_assert_eq!((world.position.next, world.distinct.len() as i64), (world.end(), world.end().0));
    }
}
