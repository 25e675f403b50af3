//! Outages, a silent topic, and the losses that `idle_close` causes.

use super::partition::{BEGIN_MS, MINUTE_MS, Partition, RULES_VERSION};

const GUIDE: &str = "[window]\ngrace = '5m'\nidle_close = '1h'\n[[alarm]]\nname = 'offline'\nsilent = '30m'\n";

/// The devices send at each of these minutes.
fn feed(partition: &mut Partition, devices: &[&str], minutes: impl Iterator<Item = i64>) {
    for minute in minutes {
        partition.wait_until(minute);
        devices.iter().for_each(|device| _ = partition.send(device, BEGIN_MS + minute * MINUTE_MS, 1.0));
    }
}

fn offline_at(partition: &mut Partition, minute: i64) -> usize {
    partition.wait_until(minute);
    partition.event_count("offline", "a")
}

#[test]
fn an_outage_stops_the_wait_and_does_not_restart_it() {
    for resume in [Partition::reconnect, Partition::fail_over] {
        let mut partition = Partition::new(GUIDE, RULES_VERSION);
        feed(&mut partition, &["a"], 0..1);
        partition.wait_until(20);
        partition.now_ms += 100 * MINUTE_MS;
        resume(&mut partition);
        partition.prove();
        partition.move_state(true);
        assert_eq!([129, 131].map(|minute| offline_at(&mut partition, minute)), [0, 1]);
        for (minute, windows) in [(164, 0), (166, 1)] {
            partition.wait_until(minute);
            assert_eq!(partition.counts("a").len(), windows);
        }
    }
}

#[test]
fn a_hold_survives_a_restart_and_keeps_the_buffer_of_a_bridge() {
    for period in [1, 15, 20] {
        let mut partition = Partition::new(&format!("max_outage = '6h'\n{GUIDE}"), RULES_VERSION);
        feed(&mut partition, &["a", "b"], (0..=60).step_by(period));
        assert_eq!((offline_at(&mut partition, 60 + period as i64), partition.silence), (0, None));
        partition.wait_until(100);
        partition.move_state(false);
        partition.wait_until(200);
        partition.now_ms += MINUTE_MS;
        partition.reconnect();
        partition.wait_until(300);
        assert_eq!(partition.silence.unwrap().held_until_ms, Some(BEGIN_MS + 420 * MINUTE_MS));
        feed(&mut partition, &["b"], 61..329);
        assert_eq!((partition.events.len(), partition.active.counters().late, partition.silence), (0, 0, None));
        feed(&mut partition, &["b"], 329..333);
        assert_eq!(partition.event_count("offline", "a"), 1);
    }
}

#[test]
fn a_hold_delays_neither_a_duration_nor_a_provisional_output() {
    let door = "[[alarm]]\nname = 'open'\nraise = 'value == 2'\nfor = '50m'\n[output]\nemit = 'on_time'";
    for is_append_time in [false, true] {
        let mut partition = Partition::new(&format!("max_outage = '6h'\n{GUIDE}{door}"), RULES_VERSION);
        partition.is_append_time = is_append_time;
        feed(&mut partition, &["a"], 0..=30);
        partition.send("door", partition.now_ms, 2.0);
        partition.wait_until(61);
        assert_eq!(partition.outputs.len(), 2);
        partition.move_state(true);
        partition.wait_until(79);
        assert!(partition.events.is_empty());
        partition.wait_until(81);
        assert_eq!(partition.event_count("open", "door"), 1);
        partition.fail_over();
        assert_eq!((offline_at(&mut partition, 389), partition.counts("a")), (0, vec![]));
        assert_eq!((offline_at(&mut partition, 391), partition.counts("a")), (1, vec![31]));
    }
}

#[test]
fn a_hold_before_any_deadline_has_passed_can_be_replayed() {
    let mut partition = Partition::new(&format!("max_outage = '6h'\n{GUIDE}"), RULES_VERSION);
    partition.is_append_time = false;
    feed(&mut partition, &["a"], 0..=30);
    assert_eq!([389, 391].map(|minute| offline_at(&mut partition, minute)), [0, 1]);
    assert_eq!(partition.sample().iter().filter(|line| line.get("hold").is_some()).count(), 2);
    assert_eq!(partition.active.replay_from().0, 0);
}

#[test]
fn a_hold_is_bounded_and_off_by_default() {
    for (hold, due) in [("", 90), ("max_outage = '6h'\n", 420)] {
        let mut partition = Partition::new(&format!("{hold}{GUIDE}"), RULES_VERSION);
        feed(&mut partition, &["a"], 0..=60);
        assert_eq!([due - 1, due + 1].map(|minute| offline_at(&mut partition, minute)), [0, 1]);
        assert_eq!(partition.silence.map(|silence| silence.held_until_ms), Some(None));
    }
}

#[test]
fn a_topic_is_not_silent_without_timeouts_or_steady_traffic() {
    for (settings, period) in [("[window]\nidle_close = 'off'", 1), (GUIDE, 29)] {
        let mut partition = Partition::new(&format!("max_outage = '6h'\n{settings}"), RULES_VERSION);
        feed(&mut partition, &["a"], (0..200).step_by(period));
        assert_eq!((offline_at(&mut partition, 300), partition.silence), (usize::from(period > 1), None));
    }
}

#[test]
fn the_default_idle_close_does_not_hide_a_silent_topic() {
    let door = "[[alarm]]\nname = 'open'\nraise = 'value == 2'\nfor = '10m'";
    let mut partition = Partition::new(&format!("max_outage = '6h'\n{door}"), RULES_VERSION);
    feed(&mut partition, &["a"], 0..20);
    partition.wait_until(25);
    assert!(partition.silence.is_some());
}

#[test]
fn the_first_idle_close_counts_from_its_change_although_log_time_is_behind() {
    let mut partition = Partition::new(&GUIDE.replace("1h", "off"), RULES_VERSION);
    for minute in 0..200 {
        partition.wait_until(minute);
        assert!(partition.send("a", BEGIN_MS + (minute - 75) * MINUTE_MS, 1.0));
        if minute == 150 {
            partition.configure(GUIDE).unwrap();
        }
    }
}

#[test]
fn the_suggested_idle_close_keeps_the_uploads() {
    for daily in ["", "[[window]]\nname = 'day'\nsize = '1d'"] {
        let losses = |idle_close: &str| {
            let settings = format!("[[window]]\nname = 'hour'\ngrace = '5m'\nidle_close = '{idle_close}'\n{daily}");
            let mut partition = Partition::new(&settings, RULES_VERSION);
            for upload in [45, 75, 105, 135] {
                partition.wait_until(upload);
                feed(&mut partition, &["a"], upload - 30..upload);
            }
            // The watermark has passed this one.
            feed(&mut partition, &["a"], 119..120);
            partition.active.counters().idle_losses_since(0)
        };
        assert_eq!(
            losses("10m").to_string(),
            "30 readings missed a window that idle_close had closed. Repair: set window.idle_close = \"32m\" or longer"
        );
        assert!(losses("32m").is_empty());
    }
}
