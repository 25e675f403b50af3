//! Alarms under commit limits, rollbacks, outages and operations. `tests/semantics` compares their events with the reference.

use std::sync::Arc;

use hotspare_machine::batch::Urgency;
use hotspare_machine::replay::ReplayStage;
use hotspare_machine::state_machine::{
    Arrival, MachineOperation, OperationContext, OperationStep, StateMachine, Timers,
};
use hotspare_types::sensors::release::{DeviceMove, NameHash, ReleaseKind, ReleaseRequest};
use hotspare_types::{Epoch, Offset, OperationId, PartitionId};
use proptest::prelude::*;
use serde_json::Value;

use super::pair::Pair;
use super::{BASE_MS, MINUTE_MS, Record, compiled, reading, store};
use crate::alarms::AlarmEvent;
use crate::changelog::Progress;
use crate::settings::{DeviceReset, Settings};
use crate::store::engine::replay::AlarmMatch::{Open, Orphaned, Undecided};
use crate::store::{Batch, Operation, Query, QueryKind, Store};

const HIGH: &str = "[[alarm]]\nname = 'high'\nmetrics = ['a']\nraise = 'value > 5'\n";
const OFFLINE: &str = "[[alarm]]\nname = 'offline'\nsilent = '30m'\n";

/// The rule, device, state and reason of each event.
pub(super) fn events(batch: &Batch) -> Vec<String> {
    let describe = |event: Value| {
        ["alarm", "device", "state", "reason"].map(|it| event[it].as_str().unwrap().to_owned()).join(" ")
    };
    batch.alarms().map(|event| describe(serde_json::from_slice(event.value).unwrap())).collect()
}

fn open(store: &Store) -> usize {
    let query = Query { kind: QueryKind::Alarms(None), windows_max: usize::MAX, ..Query::default() };
    let listed = store.find_open(&query).unwrap().alarms.len();
    assert_eq!(listed as u64, store.alarm_counts().iter().map(|count| count.open).sum::<u64>());
    listed
}

pub(super) fn change(pair: &mut Pair, next: Arc<Settings>) {
    pair.active.apply_change(Arc::clone(&next));
    pair.standby.reconfigure(next);
}

/// Ticks as an active does, with a commit after at most 50 timers. Returns the events of each commit.
fn tick(pair: &mut Pair, to_ms: i64) -> Vec<Vec<String>> {
    let (mut commits, next) = (Vec::new(), Offset(pair.cost.records.try_into().unwrap()));
    loop {
        let is_done = pair.active.tick(next, to_ms, 50);
        commits.push(events(&pair.commit()));
        if is_done {
            return commits;
        }
    }
}

pub(super) fn tick_minutes(pair: &mut Pair, minutes: std::ops::RangeInclusive<i64>) -> Vec<Vec<String>> {
    minutes.flat_map(|minute| tick(pair, BASE_MS + minute * MINUTE_MS)).collect()
}

#[test]
fn a_sign_of_life_counts_only_towards_the_limit_of_bytes() {
    let [plain, quiet, raising] = [("", "1"), (HIGH, "1"), (HIGH, "9")].map(|(rules, value)| {
        let mut pair = Pair::new(&compiled(rules));
        pair.apply(&reading("d", 0, "1"));
        pair.commit();
        pair.apply(&reading("d", 1, value));
        let pending = pair.active.pending();
        pair.commit();
        assert_eq!(pair.standby.recompute_digest(), pair.active.digest());
        pending
    });
    assert_eq!([quiet.entries, raising.entries], [plain.entries, plain.entries + 1]);
    assert!(quiet.bytes > plain.bytes);
}

#[test]
fn ten_thousand_devices_fall_silent_and_lose_their_rule_within_the_commit_limits() {
    let mut pair = Pair::new(&compiled(OFFLINE));
    (0..10_000).for_each(|device| pair.apply(&reading(&format!("d{device:05}"), 0, "1")));
    pair.commit();
    let wanted = |state| (0..10_000).map(|device| format!("offline d{device:05} {state}")).collect::<Vec<_>>();
    let commits = tick_minutes(&mut pair, 1..=30);
    assert!(commits.iter().all(|events| events.len() <= 50) && commits.concat() == wanted("raised silence"));
    assert_eq!([open(&pair.active), open(&pair.standby)], [10_000; 2]);

    let next = pair.active.plan_reconfiguration(&compiled(""), Offset(10_000)).unwrap();
    change(&mut pair, next);
    assert!(!pair.active.tick(Offset(10_000), BASE_MS, 50));
    let first = events(&pair.commit());
    // The standby takes over in the middle, and no further reading comes.
    std::mem::swap(&mut pair.active, &mut pair.standby);
    assert!(pair.active.clock().is_used && pair.active.uses_urgent_topic());
    let commits = [vec![first], tick_minutes(&mut pair, 31..=31)].concat();
    assert!(commits.iter().all(|events| events.len() <= 50) && commits.concat() == wanted("cleared rule_removed"));
    assert!(!pair.active.uses_urgent_topic() && !pair.standby.uses_urgent_topic());
}

#[test]
fn an_outage_is_no_silence_whether_a_tick_or_a_record_ends_it() {
    for is_record_first in [false, true] {
        let mut pair = Pair::new(&compiled(OFFLINE));
        ["alive", "dead"].into_iter().for_each(|device| pair.apply(&reading(device, 0, "1")));
        assert_eq!(tick_minutes(&mut pair, 1..=20).concat(), [""; 0]);
        let timestamp_ms = BASE_MS + 80 * MINUTE_MS;
        if is_record_first {
            let arrival = Arrival { offset: Offset(2), timestamp_ms, is_append_time: true, now_ms: timestamp_ms };
            assert!(pair.active.advance_time(arrival, 50));
        }
        assert_eq!(tick_minutes(&mut pair, 80..=82).concat(), [""; 0]);
        pair.apply(&reading("alive", 82, "1"));
        assert_eq!(tick_minutes(&mut pair, 83..=89).concat(), [""; 0]);
        assert_eq!(tick_minutes(&mut pair, 90..=90).concat(), ["offline dead raised silence"]);
    }
}

#[test]
fn an_alarm_of_a_lost_commit_is_orphaned_once_the_replay_cannot_raise_it() {
    let replay = |readings: &[(i64, &str)]| {
        let mut pair = Pair::new(&compiled(HIGH));
        readings.iter().for_each(|(minute, value)| pair.apply(&reading("d", *minute, value)));
        (pair.commit(), pair.active)
    };
    let (lost, _) = replay(&[(5, "9")]);
    let text = lost.alarms().next().unwrap().value;
    let raised = AlarmEvent::parse(text).unwrap();
    for (readings, wanted) in [
        (&[][..], [Undecided, Undecided, Orphaned]),
        (&[(4, "9")], [Undecided, Undecided, Orphaned]),
        (&[(5, "9"), (6, "9")], [Open; 3]),
        (&[(6, "1")], [Undecided, Orphaned, Orphaned]),
        (&[(1, "9"), (2, "1"), (5, "9")], [Undecided, Orphaned, Orphaned]),
    ] {
        let (_, restored) = replay(readings);
        let stages = [ReplayStage::Input, ReplayStage::Timers, ReplayStage::Done];
        assert_eq!(
            stages.map(|stage| restored.engine.match_alarm(restored.settings(), &raised, stage)),
            wanted,
            "{readings:?}"
        );
    }
    let cleared = AlarmEvent::parse(&raised.cleared_by_restore(text)).unwrap();
    assert!(cleared.is_cleared_by_restore() && cleared.id == raised.id);
}

/// After a freeze, an active takes the arrivals to be some seconds earlier than they are.
#[test]
fn a_reading_that_is_seconds_ahead_ends_a_duration_and_a_stepped_clock_does_not() {
    for (later_ms, raised) in [(3_000, 1), (10_000, 1), (10_001, 0)] {
        let mut pair = Pair::new(&compiled(&format!("[input.limits]\nmax_future = '1s'\n{HIGH}for = '2s'")));
        for (index, timestamp_ms) in [BASE_MS, BASE_MS + later_ms].into_iter().enumerate() {
            let value = Some(format!(r#"{{"device_id":"d","ts":{timestamp_ms},"a":9}}"#));
            let record = Record { timestamp_ms, value };
            let record = record.borrowed(index);
            let arrival = Arrival { offset: record.offset, timestamp_ms, is_append_time: false, now_ms: BASE_MS };
            assert!(pair.active.advance_time(arrival, 50));
            pair.active.apply(&record);
        }
        assert_eq!(events(&pair.commit()).len(), raised, "{later_ms} ms later");
    }
}

#[test]
fn a_reset_clears_what_a_wrong_clock_has_raised_and_later_readings_count_again() {
    let mut pair = Pair::new(&compiled(HIGH));
    pair.apply(&reading("d", 600, "9"));
    pair.apply(&Record { timestamp_ms: BASE_MS + 600 * MINUTE_MS, ..reading("d", 1, "1") });
    assert_eq!(events(&pair.commit()), ["high d raised condition"]);
    let reset = DeviceReset { operation: OperationId(7), device: "d".to_owned(), to_ms: BASE_MS };
    let next = pair.active.plan_reset(&reset, Offset(2)).unwrap().settings.unwrap();
    change(&mut pair, next);
    pair.apply(&reading("d", 2, "8"));
    assert_eq!(events(&pair.commit()), ["high d cleared device_reset", "high d raised condition"]);
}

#[test]
fn after_a_set_back_of_log_time_silence_counts_from_the_real_time() {
    let mut pair = Pair::new(&compiled(OFFLINE));
    pair.apply(&reading("d", 100_000, "1"));
    pair.commit();
    let next = pair.active.plan_set_back(Offset(1), BASE_MS).unwrap().settings.unwrap();
    change(&mut pair, next);
    assert_eq!(tick_minutes(&mut pair, 1..=29).concat(), [""; 0]);
    assert_eq!(tick_minutes(&mut pair, 30..=30).concat(), ["offline d raised silence"]);
}

#[test]
fn a_late_reading_raises_an_alarm_and_queries_show_it_only_after_the_commit() {
    let mut pair = Pair::new(&compiled(&format!("[window]\nidle_close = '1m'\nidle_close_early = true\n{HIGH}")));
    pair.apply(&reading("d", 0, "1"));
    pair.commit();
    pair.apply(&reading("d", 5, "9"));
    assert_eq!((pair.active.counters().late, open(&pair.active), pair.active.urgency()), (1, 0, Urgency::Urgent));
    pair.commit();
    pair.apply(&reading("d", 6, "1"));
    assert_eq!([open(&pair.active), open(&pair.standby)], [1, 1]);
}

fn apply_settings(pair: &mut Pair, text: &str) {
    let next = pair.active.plan_reconfiguration(&compiled(text), Offset(pair.cost.records.try_into().unwrap()));
    change(pair, next.unwrap());
}

fn documents(batch: &Batch) -> Vec<Value> {
    batch.alarms().map(|event| serde_json::from_slice(event.value).unwrap()).collect()
}

#[test]
fn retention_forgets_a_quiet_device_but_clears_no_alarm() {
    let mut pair = Pair::new(&compiled(&format!("[window]\nretention = '1h'\n{HIGH}for = '3h'")));
    pair.apply(&reading("warm", 0, "9"));
    pair.apply(&reading("cold", 0, "1"));
    assert_eq!(tick_minutes(&mut pair, 1..=600).concat(), ["high warm raised condition"]);
    assert_eq!(pair.standby.holdings(0).holdings.len(), 1);
}

#[test]
fn a_first_rule_on_silence_covers_the_known_devices_across_a_takeover() {
    let mut pair = Pair::new(&compiled(""));
    (0..200).for_each(|device| pair.apply(&reading(&format!("d{device}"), 0, "1")));
    pair.commit();
    apply_settings(&mut pair, OFFLINE);
    assert!(!pair.active.tick(Offset(200), BASE_MS, 50));
    pair.commit();
    std::mem::swap(&mut pair.active, &mut pair.standby);
    assert_eq!([1..=29, 30..=30].map(|minutes| tick_minutes(&mut pair, minutes).concat().len()), [0, 200]);
}

#[test]
fn a_changed_limit_judges_the_held_value() {
    let mut pair = Pair::new(&compiled(HIGH));
    pair.apply(&reading("d", 0, "7"));
    pair.commit();
    for (limit, wanted) in [("8", "high d cleared condition"), ("6", "high d raised condition"), ("4", "")] {
        apply_settings(&mut pair, &HIGH.replace('5', limit));
        assert_eq!(tick(&mut pair, BASE_MS).concat().concat(), wanted);
    }
}

#[test]
fn history_is_marked_up_to_its_offset_and_silence_begins_at_its_last_reading() {
    let mut pair = Pair::new(&compiled(&format!("{HIGH}{OFFLINE}")));
    pair.active.begin_history(Offset(1));
    for (offset, device) in [(0, "old"), (1, "delayed")] {
        let arrival = Arrival {
            offset: Offset(offset),
            timestamp_ms: BASE_MS,
            is_append_time: false,
            now_ms: BASE_MS + 1_000 * MINUTE_MS,
        };
        assert!(pair.active.advance_time(arrival, 50));
        pair.apply(&reading(device, 0, "9"));
        assert_eq!(documents(&pair.commit())[0]["history"] == true, device == "old");
        std::mem::swap(&mut pair.active, &mut pair.standby);
    }
    pair.active.record_log_time(Offset(2), BASE_MS + 1_030 * MINUTE_MS, 50);
    let offline = documents(&pair.commit()).pop().unwrap();
    assert!(offline["device"] == "old" && offline["since_ms"] == BASE_MS && offline["history"].is_null(), "{offline}");
}

#[test]
fn a_moved_series_loses_its_alarms_first_and_its_window_later_unless_it_has_sent_again() {
    let mut pair = Pair::new(&compiled(HIGH));
    pair.apply(&reading("d", 1, "9"));
    pair.commit();
    let mut release = |kind, minute: i64| {
        let moved = DeviceMove {
            from: PartitionId(0),
            name: NameHash::of("d", Some("a")),
            kind,
            newest_ms: BASE_MS + minute * MINUTE_MS,
        };
        pair.active.release(&ReleaseRequest::Moves(vec![moved]), Offset(1), BASE_MS, 50).unwrap();
        let batch = pair.commit();
        (events(&batch).concat(), batch.outputs().count())
    };
    assert_eq!(release(ReleaseKind::Series, 0), (String::new(), 0));
    assert_eq!(release(ReleaseKind::Alarms, 1), ("high d cleared moved".to_owned(), 0));
    assert_eq!(release(ReleaseKind::Series, 1), (String::new(), 1));
    assert_eq!(pair.standby.recompute_digest(), pair.active.digest());
}

#[test]
fn a_list_of_devices_is_forgotten_over_several_commits_and_named_in_the_result() {
    let mut pair = Pair::new(&compiled(HIGH));
    ["a", "b", "c", "kept"].into_iter().for_each(|device| pair.apply(&reading(device, 1, "9")));
    pair.commit();
    let forget = Operation::Release(ReleaseRequest::Devices(["a", "b", "c", "typo"].map(String::from).into()));
    let mut context =
        OperationContext { next_input: Offset(4), now_ms: BASE_MS, allows_upgrade: true, entries_max: 1, changed: 0 };
    let mut cleared = Vec::new();
    let result = loop {
        let Ok(OperationStep::Change { count, result }) = forget.step(&mut pair.active, context) else { panic!() };
        cleared.push(events(&pair.commit()).concat());
        context.changed += count;
        if let Some(result) = result {
            break result;
        }
    };
    cleared.sort();
    assert_eq!(cleared, ["a", "b", "c"].map(|device| format!("high {device} cleared forgotten")));
    assert_eq!(result, r#""a", "b", "c" were forgotten at input offset 4"#);
    assert_eq!(pair.standby.recompute_digest(), pair.active.digest());
}

#[test]
fn an_added_label_is_in_the_next_event_and_in_the_windows_that_have_not_begun() {
    for window in ["size = '10m'", "kind = 'hopping'\nsize = '20m'\nadvance = '5m'", "kind = 'session'\ngap = '2m'"] {
        let settings = format!("[window]\n{window}\n{HIGH}");
        let mut pair = Pair::new(&compiled(&settings));
        pair.apply(&reading("d", 0, "9"));
        pair.commit();
        apply_settings(&mut pair, &format!("{settings}[[input.label]]\nname = 'site'\nexpression = '\"north\"'"));
        [1, 12, 60].into_iter().for_each(|minute| pair.apply(&reading("d", minute, "1")));
        let batch = pair.commit();
        let cleared = &documents(&batch)[0];
        assert!(cleared["labels"]["site"] == "north" && cleared["raised_labels"] == serde_json::json!({}), "{cleared}");
        assert!(batch.outputs().count() >= 2);
        for output in batch.outputs().map(|output| serde_json::from_slice::<Value>(output.value).unwrap()) {
            let is_new = output["window_start_ms"].as_i64() > Some(BASE_MS);
            assert_eq!(output.get("site").cloned(), is_new.then(|| "north".into()), "{output}");
        }
    }
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(96))]

    /// Each step is a reading, and then what happens to its batch.
    #[test]
    fn rollbacks_and_takeovers_change_no_event(steps in prop::collection::vec((0..3u8, -3..25i64, 0..10u8, 0..6u8), 1..80)) {
        let rules = compiled(&format!(
            "[window]\nsize = '10m'\nidle_close = '15m'\nretention = '45m'\n{HIGH}for = '7m'\nclear_for = '4m'\n{OFFLINE}\
             [[alarm]]\nname = 'mean'\nraise = 'window.mean > 6'\nclear = 'window.mean < 3'\n"
        ));
        let (mut whole, mut pair, mut minute, mut found) = (store(&rules), Pair::new(&rules), 0, Vec::new());
        for (offset, (device, later, value, fate)) in steps.into_iter().enumerate() {
            minute += later;
            let record = reading(&format!("d{device}"), minute, &value.to_string());
            let record = record.borrowed(offset);
            whole.apply(&record);
            if fate <= 1 {
                found.extend(events(&pair.commit()));
                pair.active.apply(&record);
                if fate == 0 {
                    pair.active.undo();
                } else {
                    pair.active.seal(Epoch(1), Offset(0));
                    pair.active.unseal();
                }
            } else if fate == 2 {
                found.extend(events(&pair.commit()));
                std::mem::swap(&mut pair.active, &mut pair.standby);
            }
            pair.active.apply(&record);
        }
        found.extend(events(&pair.commit()));
        let batch = whole.batch(Epoch(1), Offset(0));
        prop_assert_eq!(found, events(&batch));
        let Progress { digest, .. } = batch.progress;
        prop_assert_eq!([pair.standby.digest(), pair.standby.recompute_digest()], [digest; 2]);
        prop_assert_eq!(open(&pair.standby), open(&pair.active));
    }
}

#[test]
fn a_division_by_zero_fails() {
    for raise in ["1 / value > 5", "math.abs(1 / value) > 5", "1 % value != 5"] {
        let mut pair = Pair::new(&compiled(&format!("[[alarm]]\nname = 'r'\nraise = '{raise}'")));
        pair.apply(&reading("d", 0, "0"));
        assert_eq!((events(&pair.commit()).len(), pair.active.alarm_counts()[0].failures), (0, 1), "{raise}");
    }
}

#[test]
fn a_rule_keeps_failing_until_its_series_succeed_or_are_gone() {
    let mut pair = Pair::new(&compiled("[[alarm]]\nname = 'r'\nraise = '1 / value > 5'"));
    let mut failing_after = |device: &str, minute, value| {
        pair.apply(&reading(device, minute, value));
        pair.commit();
        pair.active.alarm_counts()[0].failing.as_ref().map_or(0, |failing| failing.series)
    };
    let among_healthy = [(0, "0"), (1, "1"), (2, "0"), (3, "0"), (4, "0")].map(|(hour, value)| {
        failing_after("healthy", hour * 60, "1");
        failing_after("odd", hour * 60, value)
    });
    assert_eq!(among_healthy, [0, 0, 0, 0, 1]);
    assert_eq!([419, 420].map(|minute| failing_after("healthy", minute, "1")), [1, 0]);
    assert_eq!((0..10).map(|device| failing_after(&device.to_string(), 421, "0")).sum::<u64>(), 10);
    assert_eq!(failing_after("0", 422, "1"), 0);
}

#[test]
fn filled_windows_do_not_make_a_rule_a_failing_one() {
    let rules =
        "[window]\nsize = '1m'\nidle_close = '1m'\nfill = '1h'\n[[alarm]]\nname = 'r'\nraise = 'window.mean > 5'";
    let mut pair = Pair::new(&compiled(rules));
    pair.apply(&reading("d", 0, "1"));
    pair.apply(&reading("other", 20, "1"));
    let count = &pair.active.alarm_counts()[0];
    assert!(count.failures > 10 && count.failing.is_none(), "{count:?}");
}

#[test]
fn the_budget_of_a_record_survives_a_failover_and_spares_simple_rules() {
    let costly = format!("{:?}.all(limit, value > limit)", [0; 800]);
    let text = format!(
        "[input]\ntopic = 't'\neach = '/*'\ntime.from = 'record'\n[[alarm]]\nname = 'costly'\nraise = '{costly}'\n\
         [[alarm]]\nname = 'simple'\nraise = 'value > 0 && device != \"\"'"
    );
    let rules = Arc::new(Settings::from_toml(&text).unwrap());
    let batch = Value::from_iter((0..300).map(|device| serde_json::json!({"device_id": device, "value": 1})));
    let record = Record { timestamp_ms: BASE_MS, value: Some(batch.to_string()) };
    let [whole, in_parts] = [u64::MAX, 50].map(|windows_max| {
        let mut pair = Pair::new(&rules);
        let mut all = Vec::new();
        while all.is_empty() || pair.active.is_mid_record() {
            pair.active.apply_part(&record.borrowed(0), windows_max);
            all.extend(events(&pair.commit()));
            std::mem::swap(&mut pair.active, &mut pair.standby);
        }
        all
    });
    assert_eq!(whole, in_parts);
    let raised = ["costly", "simple"].map(|rule| whole.iter().filter(|event| event.starts_with(rule)).count());
    assert!(matches!(raised, [50..150, 300]), "{raised:?}");
}

#[test]
fn a_batch_counts_the_steps_of_its_records() {
    let costly = format!("[[input.keep]]\nexpression = '{:?}.all(limit, body.a > limit)'", [0; 100]);
    let mut pair = Pair::new(&compiled(&costly));
    let [one, two] = [0, 1].map(|minute| {
        pair.apply(&reading("d", minute, "1"));
        pair.active.pending().steps
    });
    pair.commit();
    assert!(one > 500 && two == 2 * one && pair.active.pending().steps == 0, "{one} {two}");
}
