//! Producers' clocks, and a log time that is ahead.

use hotspare_machine::state_machine::{Arrival, StateMachine, Timers};
use serde_json::Value;

use super::pair::Pair;
use super::*;
use crate::changelog::Fact;
use crate::store::SettingsRequest;

const DAY_MINUTES: i64 = 24 * 60;
const IDLE: &str = "[window]\nidle_close = '10m'\n";

fn ms(minute: i64) -> i64 {
    BASE_MS + minute * MINUTE_MS
}

/// An active and its standby on a topic with `CreateTime`. Times are in minutes.
struct Partition {
    pair: Pair,
    is_append_time: bool,
    /// The device, the start and the count of each final output.
    finals: Vec<(String, i64, i64)>,
}

impl Partition {
    fn new(settings: &str) -> Self {
        Self { pair: Pair::new(&compiled(settings)), is_append_time: false, finals: Vec::new() }
    }

    /// A broker whose clock may be wrong sets the timestamps, so each raises log time.
    fn with_broker_clock(settings: &str) -> Self {
        Self { is_append_time: true, ..Self::new(settings) }
    }

    fn next(&self) -> Offset {
        Offset(self.pair.cost.records.try_into().unwrap())
    }

    fn commit(&mut self) {
        for output in self.pair.commit().outputs() {
            let output: Value = serde_json::from_slice(output.value).unwrap();
            let start = (output["window_start_ms"].as_i64().unwrap() - BASE_MS) / MINUTE_MS;
            self.finals.push((output["device"].as_str().unwrap().to_owned(), start, output["count"].as_i64().unwrap()));
        }
    }

    /// Reads a record at the real time `now`. The device's clock has set the event time and the timestamp.
    fn read(&mut self, device: &str, minute: i64, now: i64) {
        self.read_record(&reading(device, minute, "1"), now);
    }

    fn read_record(&mut self, record: &Record, now: i64) {
        let is_append_time = self.is_append_time;
        let arrival =
            Arrival { offset: self.next(), timestamp_ms: record.timestamp_ms, is_append_time, now_ms: ms(now) };
        while !self.pair.active.advance_time(arrival, 2) {
            self.commit();
        }
        self.pair.active.apply(&record.borrowed(self.pair.cost.records));
        self.pair.cost.records += 1;
        self.commit();
    }

    /// The input is proven to be consumed up to this time.
    fn prove(&mut self, now: i64) {
        let next = self.next();
        self.pair.observe_end_of_input(next, ms(now));
        while !self.pair.active.tick(next, ms(now), 2) {
            self.commit();
        }
        self.commit();
    }

    fn switch(&mut self, settings: Arc<Settings>) {
        let decoded = Settings::from_serialized(&settings.serialized()).unwrap();
        assert_eq!(decoded.hash(), settings.hash());
        self.pair.active.switch_settings(settings, false);
        self.pair.standby.switch_settings(Arc::new(decoded), true);
        self.commit();
    }

    fn configure(&mut self, settings: &str, now: i64) -> Result<(), String> {
        let request = SettingsRequest { settings: compiled(settings).settings_json().to_string(), expected_hash: None };
        let plan = self.pair.active.plan_change(&request, self.next(), ms(now))?;
        self.switch(plan.settings.unwrap());
        Ok(())
    }

    fn set_back(&mut self, now: i64) {
        self.switch(self.pair.active.plan_set_back(self.next(), ms(now)).unwrap().settings.unwrap());
    }

    fn finals_of(&self, device: &str) -> Vec<(i64, i64)> {
        self.finals.iter().filter(|it| it.0 == device).map(|it| (it.1, it.2)).collect()
    }

    fn late(&self) -> u64 {
        self.pair.active.counters().late
    }
}

#[test]
fn no_record_closes_the_window_of_another_device_live_or_in_a_backlog() {
    for read_at in [|minute| minute, |_| 600] as [fn(i64) -> i64; 2] {
        let mut partition = Partition::new(IDLE);
        for minute in 0..60 {
            partition.read("good", minute, read_at(minute));
            (0..5).for_each(|number| partition.read(&format!("ahead-{number}"), minute + 900, read_at(minute)));
        }
        assert_eq!(partition.finals_of("good"), []);
        partition.prove(read_at(59) + 11);
        assert_eq!((partition.finals_of("good"), partition.late()), (vec![(0, 60)], 0));
    }
}

#[test]
fn a_device_whose_clock_is_behind_is_active_while_it_sends() {
    let mut partition = Partition::new(IDLE);
    // The nodes are away from minute 20 to 40.
    for minute in 0..60 {
        let now = if (20..40).contains(&minute) { 40 } else { minute };
        partition.read("behind", minute - 300, now);
        if now == minute {
            partition.prove(now);
        }
    }
    partition.prove(68);
    assert_eq!(partition.finals_of("behind"), []);
    partition.prove(70);
    assert_eq!(partition.finals_of("behind"), [(-300, 60)]);
}

#[test]
fn punctual_records_need_one_arrival_fact() {
    let mut partition = Partition::new(IDLE);
    (0..200).for_each(|minute| partition.read("good", minute, minute));
    assert_eq!(partition.pair.active.facts().filter(|(fact, _)| matches!(fact, Fact::Arrival(_))).count(), 1);
}

#[test]
fn a_backfill_counts_unless_retention_may_have_published_its_window() {
    let mut partition = Partition::new("[window]\nretention = '1h'\n");
    let now = 100 * DAY_MINUTES;
    partition.read("first", 10, now);
    // The rest of the window passes first.
    partition.prove(now + 109);
    assert_eq!(partition.finals_of("first"), []);
    partition.prove(now + 111);
    assert_eq!(partition.finals_of("first"), [(0, 1)]);
    partition.read("first", 20, now + 112);
    assert_eq!(partition.late(), 1);
    partition.read("first", 70, now + 112);
    assert_eq!((partition.late(), partition.pair.active.counters().counted), (1, 2));
}

#[test]
fn deduplication_in_a_backlog_follows_each_device_and_stays_small() {
    let mut partition = Partition::new("[input.dedup]\nby = 'id:/a'\nkeep = '10m'\n");
    for minute in 0..300 {
        // The id wraps after a quarter of an hour.
        let record = reading("meter", minute, &(minute % 15).to_string());
        partition.read_record(&record, 300);
        partition.read("ahead", 1_000, 300);
        partition.read_record(&record, 300);
    }
    let store = &partition.pair.active;
    assert_eq!((store.counters().counted, store.counters().duplicate), (301, 599));
    let mut partition = Partition::new("[input.dedup]\nby = 'reading'\nkeep = '10m'\n");
    (0..300).for_each(|minute| partition.read("meter", minute, 300));
    assert!(partition.pair.active.engine.series().identities().len() <= 20);
    partition.prove(400);
    assert_eq!(partition.pair.active.engine.series().identities().len(), 0);
}

#[test]
fn old_facts_are_dropped_and_a_replay_starts_after_them() {
    let mut partition = Partition::new(IDLE);
    // One fact would describe a steady delay of less than a day.
    (0..10).for_each(|day| partition.read("behind", (day - 2) * DAY_MINUTES, day * DAY_MINUTES));
    let store = &partition.pair.active;
    assert_eq!(store.facts().filter(|(fact, _)| matches!(fact, Fact::Arrival(_))).count(), 7);
    assert_eq!(store.replay_from(), Offset(3));
}

#[test]
fn a_set_back_reopens_the_future_and_lets_silent_series_close() {
    let mut partition = Partition::new(&format!("{IDLE}fill = '1d'\n[output.increase]\n"));
    (0..9).for_each(|number| partition.read(&format!("good-{number}"), 10, 10));
    // The clock of the node jumps ahead.
    partition.prove(200);
    partition.read("silent", 12, 12);
    partition.read("good-0", 70, 12);
    assert_eq!((partition.finals_of("good-0"), partition.late()), (vec![(0, 1), (60, 0), (120, 0)], 1));
    partition.set_back(13);
    // A successor continues an unfinished set-back.
    assert!(!partition.pair.active.raise_log_time(i64::MIN, 2));
    partition.commit();
    std::mem::swap(&mut partition.pair.active, &mut partition.pair.standby);
    partition.read("good-8", 14, 14);
    assert_eq!((partition.pair.active.is_mid_change(), partition.late()), (false, 2));
    partition.read("good-8", 70, 70);
    partition.prove(125);
    assert_eq!(partition.finals_of("good-8"), [(0, 1), (60, 0), (120, 0), (60, 1)]);
    assert_eq!(partition.finals_of("silent"), [(0, 1), (60, 0)]);
    assert!(partition.pair.active.plan_set_back(partition.next(), ms(126)).unwrap().settings.is_none());
}

#[test]
fn after_a_set_back_only_windows_that_retention_has_published_stay_closed() {
    let mut partition = Partition::new("[window]\nretention = '1d'\n");
    partition.read("forgotten", 10, 10);
    partition.prove(1000 * DAY_MINUTES);
    partition.set_back(13);
    [20, 70].into_iter().for_each(|minute| partition.read("forgotten", minute, minute));
    partition.prove(2 * DAY_MINUTES);
    assert_eq!((partition.finals_of("forgotten"), partition.late()), (vec![(0, 1), (60, 1)], 1));
}

#[test]
fn a_log_time_that_is_ahead_does_not_make_a_new_retention_refuse_everything() {
    let (far_ahead, retention) = (Record { timestamp_ms: ms(0) * 1000, value: None }, "retention = '30d'\n");
    // Log time had no effect so far, so the change sets it back.
    let mut partition = Partition::new("");
    partition.read("good", 10, 10);
    partition.read_record(&far_ahead, 11);
    partition.configure(&format!("[window]\n{retention}"), 12).unwrap();
    partition.read("good", 20, 20);
    partition.prove(31 * DAY_MINUTES);
    assert_eq!(partition.finals_of("good"), [(0, 2)]);

    let mut partition = Partition::with_broker_clock(IDLE);
    partition.read_record(&far_ahead, 11);
    assert!(partition.configure(&format!("{IDLE}{retention}"), 12).unwrap_err().contains("reset-log-time"));
}

#[test]
fn facts_beyond_a_truncated_input_are_dropped() {
    let mut partition = Partition::new(IDLE);
    (0..5).for_each(|minute| partition.read("good", minute, minute));
    partition.prove(61);
    assert_eq!(partition.pair.active.log_time_facts().count(), 1);
    partition.pair.cost.records = 2;
    partition.read("good", 62, 62);
    assert_eq!(partition.pair.active.log_time_facts().count(), 0);
}

#[test]
fn a_repeat_from_a_clock_that_is_behind_is_a_duplicate_after_any_outage() {
    for outage in [3, 8, 30, 600] {
        let mut partition = Partition::new("[input.dedup]\nby = 'reading'\nkeep = '10m'\n");
        partition.read("good", 0, 0);
        partition.prove(1);
        partition.read("behind", outage - 55, outage);
        partition.prove(outage + 9);
        partition.read("behind", outage - 55, outage + 9);
        assert_eq!(partition.pair.active.counters().duplicate, 1, "{outage} minutes");
        partition.prove(outage + 11);
        assert_eq!(partition.pair.active.engine.series().identities().len(), 0);
    }
}
