//! How long alarms remember a device, and what keeps it online.

use super::partition::{Partition, RULES_VERSION, ms};

const OFFLINE: &str = "[window]\nretention = '2h'\n[[alarm]]\nname = 'offline'\nsilent = '30m'\n";

#[test]
fn dead_subjects_make_room_for_live_series_in_order_of_age() {
    let mut partition = Partition::new(&format!("limits.max_entries = 100\n{OFFLINE}"), RULES_VERSION);
    for trip in 0..300 {
        partition.wait_until(trip * 10);
        assert!(partition.send(&trip.to_string(), ms(trip * 10), 1.0));
        match trip % 70 {
            0 => partition.move_state(false),
            35 => partition.fail_over(),
            _ => {}
        }
    }
    let forgotten = partition.events.iter().filter(|event| event["reason"] == "forgotten");
    let forgotten: Vec<u64> = forgotten.map(|event| event["device"].as_str().unwrap().parse().unwrap()).collect();
    assert_eq!(forgotten, Vec::from_iter(0..partition.active.counters().subjects_evicted));
    assert!((200..230).contains(&forgotten.len()), "{}", forgotten.len());
    assert!(partition.active.nearest_limit().unwrap().percent() < 50, "the dead cause no warning");
}

#[test]
fn alarm_retention_ends_the_alarm_of_a_scrapped_device() {
    let mut partition = Partition::new(OFFLINE, 4);
    let settings = format!("alarm_retention = '1h'\n{OFFLINE}");
    partition.send("a", ms(0), 1.0);
    assert!(partition.configure(&settings).unwrap_err().contains("input.alarm_retention"));
    partition.upgrade();
    partition.configure(&settings).unwrap();
    for (minute, events) in [(209, 1), (211, 2)] {
        partition.wait_until(minute);
        assert_eq!(partition.event_count("offline", "a"), events);
    }
}
