//! What the receivers get from a cluster that has imported the backup of another.

use hotspare_windows::changelog::ImportSource;
use proptest::prelude::*;
use serde_json::json;

use super::world::World;
use crate::ports::Kind;

fn imported(kind: Kind, cluster: &str, is_lost: bool) -> World {
    let mut world = World::new(kind);
    world.imported_from = Some(ImportSource {
        cluster: cluster.into(),
        kafka_cluster_id: "old".into(),
        is_lost,
        ..ImportSource::default()
    });
    world
}

/// Another cluster sends an alert at this second.
fn fire(world: &mut World, (cluster, kafka): (&str, &str), (device, id): (&str, &str), second: u32) {
    let labels =
        json!({"alertname": "warm", "cluster": cluster, "device": device, "hotspare_partition": "0", "id": id});
    let updated_at = jiff::Timestamp::from_second(second.into()).unwrap().to_string();
    let alert = json!({"labels": labels, "annotations": {"kafka_cluster_id": kafka}, "updatedAt": updated_at});
    world.firing.insert(labels.to_string(), alert);
}

fn firing(world: &World) -> Vec<String> {
    let describe = |labels: &serde_json::Value| format!("{} {}", labels["cluster"], labels["device"]).replace('"', "");
    world.firing.values().map(|alert| describe(&alert["labels"])).collect()
}

#[test]
fn the_webhook_gets_the_ends_and_the_open_alarms_of_the_replay() {
    let mut world = imported(Kind::Webhook, "plant", false);
    world.fail_over();
    world.is_history = true;
    for device in ["ended", "ended", "again", "again", "again"] {
        world.toggle("warm", device);
    }
    world.is_history = false;
    world.toggle("warm", "live");
    world.toggle("warm", "live");
    world.run(10);
    world.processed.sort_by_key(|event| event.split(' ').next().map(str::to_owned));
    assert_eq!(world.processed, ["again cleared", "again raised", "ended cleared", "live raised", "live cleared"]);
}

#[test]
fn only_the_alerts_of_the_lost_cluster_end_and_only_after_two_quiet_rounds() {
    let mut world = imported(Kind::Alertmanager, "plant", true);
    fire(&mut world, ("plant", "third"), ("other-kafka", "a"), 0);
    fire(&mut world, ("mill", "old"), ("other-name", "b"), 0);
    world.fail_over();
    for minute in 0..10 {
        fire(&mut world, ("plant", "old"), ("ended", "c"), 60 * minute);
        assert_eq!(world.run(60), [""; 0]);
    }
    assert_eq!(world.run(55), [""; 0]);
    world.run(130);
    assert_eq!(firing(&world), ["mill other-name", "plant other-kafka"]);
}

#[test]
fn old_alerts_stay_until_the_input_of_the_import_is_read() {
    let mut world = imported(Kind::Alertmanager, "plant", true);
    fire(&mut world, ("plant", "old"), ("ended", "c"), 0);
    world.is_restored = true;
    world.fail_over();
    assert_eq!(world.run(1_000), [""; 0]);
    world.is_restored = false;
    world.run(130);
    assert_eq!(firing(&world), [""; 0]);
}

#[test]
fn a_copy_that_was_not_told_of_a_loss_ends_nothing() {
    let mut world = imported(Kind::Alertmanager, "plant", false);
    fire(&mut world, ("plant", "old"), ("ended", "c"), 0);
    world.fail_over();
    assert_eq!(world.run(1_000), [""; 0]);
}

#[test]
fn an_alert_under_the_old_name_fires_as_long_as_its_alarm_is_open() {
    let mut world = imported(Kind::Alertmanager, "mill", true);
    fire(&mut world, ("mill", "old"), ("open", "0"), 0);
    fire(&mut world, ("mill", "old"), ("ended", "c"), 0);
    world.is_history = true;
    world.toggle("warm", "open");
    world.is_history = false;
    world.fail_over();
    world.run(1_000);
    assert_eq!(firing(&world), ["mill open", "plant open"]);
    world.toggle("warm", "open");
    world.run(400);
    assert_eq!(firing(&world), [""; 0]);
}

#[test]
fn an_alarm_that_is_raised_after_its_old_alert_has_ended_keeps_firing() {
    let mut world = imported(Kind::Alertmanager, "plant", true);
    fire(&mut world, ("plant", "old"), ("late", "0"), 0);
    world.fail_over();
    assert!(world.run(200).contains(&"late resolved".to_owned()));
    world.toggle("warm", "late");
    assert!(world.run(1_000).iter().all(|alert| alert == "late firing"));
}

#[test]
fn an_old_alert_on_silence_outlasts_the_silence_that_raises_the_new_alarm() {
    let mut world = imported(Kind::Alertmanager, "plant", true);
    fire(&mut world, ("plant", "old"), ("dead", "c"), 0);
    let (since, time) = ("2026-03-01T10:00:00Z", "2026-03-01T11:00:00Z");
    let annotations = json!({"kafka_cluster_id": "old", "reason": "silence", "since": since, "time": time});
    world.firing.values_mut().for_each(|alert| alert["annotations"] = annotations.clone());
    world.fail_over();
    assert_eq!(world.run(3_700), [""; 0]);
    world.run(100);
    assert_eq!(firing(&world), [""; 0]);
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(24))]

    /// The lost cluster has an alert for every alarm of the history, as if it had never delivered an end.
    #[test]
    fn with_any_failovers_the_old_alerts_end_exactly_for_the_ended_alarms(
        history in prop::collection::vec(0..4_u8, 1..12),
        pauses in prop::collection::vec(0..200_u64, 0..4),
        old_name in prop::sample::select(&["plant", "mill"]),
    ) {
        let mut world = imported(Kind::Alertmanager, old_name, true);
        world.is_history = true;
        for device in history.iter().map(u8::to_string) {
            let id = world.end().to_string();
            if world.toggle("warm", &device).ends_with("raised") {
                fire(&mut world, (old_name, "old"), (&device, &id), 0);
            }
        }
        let open = Vec::from_iter(world.open.values().map(|event| event["id"].clone()));
        let is_open = |alert: &&serde_json::Value| open.contains(&alert["labels"]["id"]);
        for seconds in pauses.into_iter().chain([300]) {
            world.fail_over();
            let until = world.now + std::time::Duration::from_secs(seconds);
            while world.now < until {
                world.step();
                let old = world.firing.values().filter(is_open).filter(|alert| alert["labels"]["cluster"] == old_name);
                prop_assert_eq!(old.count(), open.len());
            }
        }
        prop_assert!(world.firing.values().all(|alert| is_open(&alert)));
    }
}
