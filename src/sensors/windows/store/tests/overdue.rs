//! Records that overtake overdue timers give the same results as if all timers had fired first.

use std::collections::BTreeMap;

use hotspare_machine::state_machine::{Arrival, InputObservation, StateMachine, Timers};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::Value;

use super::pair::Pair;
use super::*;
use crate::devices::{Cell, DeviceTable, LayerBuilder, Row};
use crate::store::work::STEPS;

const HIGH: &str = "[[alarm]]\nname = 'high'\nmetrics = ['a']\nraise = 'value > 5'\n";
const OFFLINE: &str = "[[alarm]]\nname = 'offline'\nsilent = '50s'\n";

/// An active that fires `timers_max` timers at a time, with its standby.
struct Partition {
    pair: Pair,
    timers_max: usize,
    table: DeviceTable,
    /// Final outputs and alarm events, in the order of each series or device.
    published: BTreeMap<String, Vec<Value>>,
}

impl Partition {
    fn new(settings: &str, timers_max: usize) -> Self {
        Self {
            pair: Pair::new(&compiled(settings)),
            timers_max,
            table: DeviceTable::default(),
            published: BTreeMap::new(),
        }
    }

    fn next(&self) -> Offset {
        Offset(self.pair.cost.records.try_into().unwrap())
    }

    fn commit(&mut self) -> Batch {
        let batch = self.pair.commit();
        let records =
            batch.outputs().chain(batch.alarms()).map(|it| serde_json::from_slice::<Value>(it.value).unwrap());
        for record in records.filter(|record| record["final"] != false) {
            let name = format!("{} {} {}", record["device"], record["metric"], record["alarm"].is_null());
            self.published.entry(name).or_default().push(record);
        }
        batch
    }

    fn subjects(&self) -> BTreeMap<crate::alarms::SubjectKey<'_>, &crate::alarms::Subject> {
        self.pair.active.engine.alarms().subjects().iter().map(|(_, key, subject)| (key, subject)).collect()
    }

    fn observe(&mut self, now_ms: i64) {
        let seen = InputObservation {
            now_ms,
            since_ms: 0,
            interruption_ms: None,
            last_record_ms: Some(now_ms),
            grown_ms: None,
        };
        self.pair.active.observe_input(self.next(), seen);
    }

    /// Returns the number of commits that had to come first.
    fn read(&mut self, record: &Record, is_append_time: bool, now_ms: i64) -> usize {
        self.observe(now_ms);
        let arrival = Arrival { offset: self.next(), timestamp_ms: record.timestamp_ms, is_append_time, now_ms };
        for commits in 0.. {
            if self.pair.active.advance_time(arrival, self.timers_max) {
                if self.timers_max == usize::MAX {
                    self.pair.active.fire_overdue(usize::MAX);
                }
                self.pair.active.apply_part(&record.borrowed(self.pair.cost.records), self.timers_max as u64);
                if !self.pair.active.is_mid_record() {
                    self.pair.cost.records += 1;
                    return commits;
                }
            }
            self.commit();
        }
        unreachable!("the loop has no end")
    }

    fn tick(&mut self, until_ms: i64) -> bool {
        self.pair.active.tick(self.next(), until_ms, self.timers_max)
    }

    fn change(&mut self, settings: &str) {
        self.catch_up();
        let next = self.pair.active.plan_reconfiguration(&compiled(settings), self.next()).unwrap();
        self.pair.active.apply_change(Arc::clone(&next));
        self.commit();
        self.pair.standby.reconfigure(next);
    }

    /// Gives one device a row.
    fn list(&mut self, device: &str, limit: u8) {
        let settings = Arc::clone(self.pair.active.settings());
        let Some(schema) = settings.devices() else { return };
        let mut layer = LayerBuilder::default();
        let mut cells = [(&schema.columns[0], Some(Cell::Number(limit.into())))];
        layer.push(device, Row::default().with(&mut cells, &mut Vec::new()));
        self.table.layers = self.table.layers_with(layer.finish());
        self.table.id.version += 1;
        self.catch_up();
        self.pair.active.switch_table(self.table.clone(), self.next(), i64::MIN, None, 0);
        self.commit();
        self.pair.standby.supply_table(self.table.clone());
    }

    fn catch_up(&mut self) {
        while !self.tick(i64::MIN) {
            self.commit();
        }
        self.commit();
    }
}

fn record(device: &str, time_ms: i64, value: &str, timestamp_ms: i64) -> Record {
    Record { timestamp_ms, value: Some(format!(r#"{{"device_id":"{device}","ts":{time_ms},"a":{value},"b":1}}"#)) }
}

fn fleet_settings(more: &str) -> String {
    format!("{more}\n[window]\nsize = '1m'\nidle_close = '10s'\nretention = '1h'\n{HIGH}")
}

/// A fleet whose windows all close after one minute.
fn fleet(devices: usize, more: &str) -> Partition {
    let mut partition = Partition::new(&fleet_settings(more), 64);
    (0..devices)
        .for_each(|device| _ = partition.read(&record(&format!("d{device}"), BASE_MS, "1", BASE_MS), true, BASE_MS));
    partition.commit();
    partition
}

#[test]
fn an_alarm_waits_for_as_few_steps_in_a_large_fleet_as_in_a_small_one_even_after_a_failover() {
    let steps = |devices, fails_over| {
        let (mut partition, now_ms) = (fleet(devices, "[input.limits]\nmax_entries = 1000000"), BASE_MS + MINUTE_MS);
        if fails_over {
            std::mem::swap(&mut partition.pair.active, &mut partition.pair.standby);
        }
        STEPS.take();
        assert_eq!(partition.read(&record("d7", now_ms, "9", now_ms), true, now_ms), 0);
        let steps = STEPS.get();
        assert_eq!(partition.commit().alarms().count(), 1);
        let before = partition.pair.cost;
        partition.catch_up();
        assert_eq!(partition.pair.active.counters().windows_final, 2 * devices as u64);
        assert!(partition.pair.cost.standby_steps - before.standby_steps < 50 * devices);
        steps
    };
    for fails_over in [false, true] {
        let [small, large] = [2_000, 20_000].map(|devices| steps(devices, fails_over));
        assert!(large < 2 * small, "{small} {large}");
    }
}

#[test]
fn an_alarm_passes_a_changed_an_added_and_a_removed_rule() {
    let low = "[[alarm]]\nname = 'low'\nmetrics = ['b']\nraise = 'value < 0'\n";
    for (rules, events) in [(low.replace('0', "2"), 5_000), (format!("{low}{OFFLINE}"), 0), (String::new(), 0)] {
        let mut partition = fleet(5_000, low);
        partition.change(&fleet_settings(&rules));
        assert_eq!(partition.read(&record("d4321", BASE_MS + 1, "9", BASE_MS + 1), true, BASE_MS + 1), 0);
        assert!(partition.commit().entries().len() < 200 && partition.pair.active.is_mid_change());
        assert!(partition.published.values().flatten().any(|event| event["alarm"] == "high"));
        partition.catch_up();
        assert_eq!(partition.published.values().flatten().count(), 1 + events);
    }
}

#[test]
fn a_device_goes_offline_before_the_overdue_windows_of_the_others_close() {
    let mut partition = fleet(2_000, &OFFLINE.replace("50s", "61s"));
    (1..2_000).for_each(|device| {
        _ = partition.read(
            &record(&format!("d{device}"), BASE_MS + 30_000, "1", BASE_MS + 30_000),
            true,
            BASE_MS + 30_000,
        )
    });
    partition.observe(BASE_MS + MINUTE_MS);
    while partition.pair.active.counters().windows_final == 0 {
        partition.tick(BASE_MS + MINUTE_MS);
    }
    while partition.commit().alarms().count() == 0 {
        assert!(!partition.tick(BASE_MS + 61_000));
    }
    assert!(partition.pair.active.counters().windows_final < 500);
}

#[test]
fn only_a_reading_that_the_cutoff_or_a_limit_may_refuse_waits_for_all_timers() {
    let (old_ms, now_ms) = (BASE_MS - 600 * MINUTE_MS, BASE_MS + MINUTE_MS);
    let waits = |more, device, time_ms| {
        let mut partition = fleet(500, more);
        partition.read(&record("behind", old_ms, "1", BASE_MS), true, BASE_MS);
        partition.read(&record(device, time_ms, "1", now_ms), true, now_ms) > 0
    };
    let limit = "[input.limits]\nmax_series = 1003";
    assert_eq!([waits("", "new", now_ms), waits("", "behind", old_ms + 1), waits(limit, "d7", now_ms)], [false; 3]);
    assert_eq!([waits("", "new", old_ms), waits(limit, "new", now_ms)], [true; 2]);
}

#[test]
fn timers_go_first_once_they_have_been_overdue_for_five_minutes() {
    let mut partition = fleet(2_000, "");
    let waits = [1, 6, 7].map(|minute| {
        let now_ms = BASE_MS + minute * MINUTE_MS;
        partition.read(&record("d7", now_ms, "1", now_ms), true, now_ms) > 0
    });
    assert_eq!(waits, [false, false, true]);
}

#[test]
fn the_state_of_a_device_does_not_depend_on_which_device_was_looked_up_last() {
    let digests = [["d0", "d1"], ["d1", "d0"]].map(|devices| {
        let mut partition = fleet(0, OFFLINE);
        for device in devices {
            partition.read(&record(device, BASE_MS, "1", BASE_MS), true, BASE_MS);
        }
        partition.change(&fleet_settings(&OFFLINE.replace("offline", "gone")));
        partition.catch_up();
        partition.read(&record("d1", BASE_MS, "1", BASE_MS), true, BASE_MS);
        partition.commit().progress.digest
    });
    assert_eq!(digests[0], digests[1]);
}

fn with_table(settings: &str) -> String {
    let settings =
        settings.replace("value > 3", "value - row.limit > 3").replace("silent =", "only = 'row.limit < 4'\nsilent =");
    format!("[devices]\nkey = 'id'\ncolumns.limit = 0\n[[input.label]]\nname = 'limit'\ncolumn = 'limit'\n{settings}")
}

prop_compose! {
    fn settings()(
        input in subsequence(vec![
            "[input.dedup]\nby = 'id:/a'\nkeep = '40s'\n", "[input.limits]\nmax_series = 9\n", "[input.limits]\nmax_entries = 30\n",
        ], 0..=2).prop_filter("one table of limits", |tables| tables.concat().matches("limits").count() < 2),
        shape in select(vec!["size = '20s'", "size = '10s'\nfill = '40s'", "kind = 'hopping'\nsize = '30s'\nadvance = '10s'", "kind = 'session'\ngap = '9s'"]),
        retention in select(vec!["", "retention = '55s'", "retention = '90s'"]),
        emit in select(vec!["final", "on_time"]),
        ordered in select(vec!["", "increase = {}\ntime_weighted_mean = { hold = '1m', missing_ends_hold = true }"]),
        rules in subsequence(vec![
            "[[alarm]]\nname = 'long'\nraise = 'value > 3'\nfor = '15s'\n", OFFLINE, "[[alarm]]\nname = 'mean'\nraise = 'window.mean > 4'\n",
            "[[alarm]]\nname = 'no-a'\nmetrics = ['a']\nsilent = '25s'\n",
            "[[alarm]]\nname = 'both'\nraise = 'latest.a > 3 && latest.b < 6'\nfor = '15s'\n",
            "[[alarm]]\nname = 'gone'\nsilent = '20s'\nsign_of_life = 'any_record'\n",
            "[[alarm]]\nname = 'useless'\nmetrics = ['a']\nsilent = '20s'\nsign_of_life = 'counted_reading'\n",
        ], 0..=7),
    ) -> String {
        let emit = if shape.contains("session") { "final" } else { emit };
        let (input, rules) = (input.concat(), rules.concat());
        format!("{input}[window]\n{shape}\ngrace = '5s'\nidle_close = '12s'\n{retention}\n[output]\nemit = '{emit}'\n{ordered}\n{rules}")
    }
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(400))]

    #[test]
    fn the_results_do_not_depend_on_when_overdue_timers_fire(
        settings in settings(),
        mut others in prop::collection::vec(settings(), 0..4),
        is_append_time: bool,
        has_table: bool,
        steps in prop::collection::vec((0..8u8, select(vec![0, 0, 0, 1, 4, 15, 45]), select(vec![0, 0, 0, 7, 60, 150]), 0..10u8, 0..8u8), 1..60),
    ) {
        let complete = |text: String| if has_table { with_table(&text) } else { text };
        let settings = complete(settings);
        let (mut eager, mut lazy, mut now_ms) = (Partition::new(&settings, usize::MAX), Partition::new(&settings, 1), BASE_MS);
        for (device, later, delay, value, fate) in steps {
            now_ms += later * 1000;
            match fate {
                0 => _ = lazy.tick(i64::MIN),
                1 => {
                    // Both fail over, because a successor measures the delay anew, and may record other arrival facts.
                    for partition in [&mut lazy, &mut eager] {
                        partition.commit();
                        std::mem::swap(&mut partition.pair.active, &mut partition.pair.standby);
                    }
                }
                2 => {
                    lazy.commit();
                    lazy.tick(i64::MIN);
                    lazy.pair.active.roll_back();
                }
                3 | 4 => {
                    // The eager partition is the replay: it gets the facts that the other has recorded.
                    [&mut lazy, &mut eager].into_iter().for_each(|partition| partition.observe(now_ms));
                    while !lazy.tick(now_ms) && lazy.pair.active.log_time_ms() < now_ms {}
                    eager.pair.active.record_log_time(eager.next(), lazy.pair.active.log_time_ms(), usize::MAX);
                }
                5 if let Some(other) = others.pop().map(complete) => {
                    let rules_at = |text: &str| text.find("[[alarm]]").unwrap_or(text.len());
                    let rules = other[rules_at(&other)..].replace("> 3", &format!("> {value}"));
                    let changed = format!("{}{rules}", &settings[..rules_at(&settings)]);
                    [&mut lazy, &mut eager].into_iter().for_each(|partition| partition.change(&changed));
                    eager.catch_up();
                }
                6 if has_table => {
                    [&mut lazy, &mut eager].into_iter().for_each(|partition| partition.list(&format!("d{}", (device + value % 2) % 8), value));
                    eager.catch_up();
                }
                _ => {}
            }
            let time_ms = now_ms - delay * 1000;
            let value = match value {
                8 => "\"broken\"".to_owned(),
                9 => "null".to_owned(),
                number => number.to_string(),
            };
            let record = record(&format!("d{device}"), time_ms, &value, if is_append_time { now_ms } else { time_ms });
            [&mut lazy, &mut eager].into_iter().for_each(|partition| _ = partition.read(&record, is_append_time, now_ms));
        }
        [&mut lazy, &mut eager].into_iter().for_each(Partition::catch_up);
        prop_assert_eq!(&lazy.published, &eager.published);
        prop_assert_eq!(lazy.subjects(), eager.subjects());
        prop_assert_eq!(lazy.pair.active.counters(), eager.pair.active.counters());
        prop_assert_eq!(lazy.pair.active.open_windows(), eager.pair.active.open_windows());
    }
}
