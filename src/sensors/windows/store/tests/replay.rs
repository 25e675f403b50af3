//! A state that is a day old publishes nothing twice, and its notes stay small.

use hotspare_machine::replay::{Deduplication, Destination, PublishedRecord, ReplayStage};
use hotspare_machine::state_machine::StateMachine;

use super::pair::Pair;
use super::*;
use crate::alarms::AlarmEvent;
use crate::changelog::kind;
use crate::devices::{Cell, DeviceTable, LayerBuilder, Row};

const DAY: i64 = 24 * 60;
const OFFLINE: &str = "[[alarm]]\nname = 'offline'\nsilent = '2h'\n";

type Published = Vec<(Destination, Vec<u8>)>;

/// Seals the open batch. Returns what it publishes.
fn commit(pair: &mut Pair, stage: ReplayStage) -> Published {
    for destination in Destination::ALL {
        pair.active.set_replay_stage(destination, stage);
    }
    let batch = pair.active.seal(Epoch(1), Offset(0));
    pair.replicate(&batch);
    let outputs = batch.outputs().map(|output| (Destination::Outputs, output.value.to_vec()));
    outputs.chain(batch.alarms().map(|event| (Destination::Alarms, event.value.to_vec()))).collect()
}

fn fail_over(pair: &mut Pair) {
    pair.active.end_replay();
    std::mem::swap(&mut pair.active, &mut pair.standby);
}

/// Three devices send every ten minutes, and every commit is followed by a failover.
fn read_a_day(pair: &mut Pair) -> Published {
    let mut published = Vec::new();
    for minute in (0..DAY).step_by(10) {
        for device in ["a", "b", "c"] {
            pair.active.apply(&reading(device, minute, "1").borrowed(0));
        }
        published.extend(commit(pair, ReplayStage::Input));
        fail_over(pair);
    }
    published
}

fn wait_until(pair: &mut Pair, minute: i64) -> Published {
    pair.active.raise_log_time(BASE_MS + minute * MINUTE_MS, usize::MAX);
    commit(pair, ReplayStage::Timers)
}

/// A record's key is its device, which has one letter here.
fn key_of(value: &[u8]) -> Option<&[u8]> {
    let text = str::from_utf8(value).ok()?;
    let (_, rest) = text.split_once("\"device\":\"").or_else(|| text.split_once(",device="))?;
    rest.as_bytes().get(..1)
}

fn restored(settings: &Arc<Settings>, published: &Published) -> Pair {
    let mut pair = Pair::new(settings);
    for (destination, value) in published {
        let record =
            PublishedRecord { destination: *destination, key: key_of(value), value: Some(value), headers: &[] };
        pair.active.note_published(record);
    }
    assert_eq!(commit(&mut pair, ReplayStage::Noting), []);
    fail_over(&mut pair);
    pair
}

fn notes(pair: &Pair) -> usize {
    let mut count = 0;
    pair.standby
        .for_each_entry(|key, _| count += usize::from(matches!(key[0], kind::PUBLISHED_RUN | kind::UNDECIDED_ALARM)));
    count
}

#[test]
fn a_day_of_windows_takes_few_notes_and_the_replay_and_its_timers_use_them_up() {
    for (window, runs) in [("size = '10m'", 1), ("kind = 'hopping'\nsize = '1h'\nadvance = '20m'", 3)] {
        for output in ["format = 'influx'", "format = 'connect'", "emit = 'changes'", "emit = 'on_time'"] {
            let settings = compiled(&format!("[window]\n{window}\nidle_close = '1h'\n[output]\n{output}\n{OFFLINE}"));
            let mut lost = Pair::new(&settings);
            let published = [read_a_day(&mut lost), wait_until(&mut lost, DAY + 180)].concat();
            let mut pair = restored(&settings, &published);
            assert_eq!((published.len() > 200, notes(&pair)), (true, 3 * (runs * 2 + 2)), "{window} {output}");
            assert_eq!([read_a_day(&mut pair), wait_until(&mut pair, DAY + 180)].concat(), []);
            assert_eq!(notes(&pair), 0);
        }
    }
}

#[test]
fn a_window_that_the_lost_commits_have_left_out_is_published() {
    let settings = compiled("");
    let mut published = read_a_day(&mut Pair::new(&settings));
    let missing = published.remove(30);
    assert_eq!(read_a_day(&mut restored(&settings, &published)), [missing]);
}

#[test]
fn alarms_that_the_state_never_raises_are_cleared_once_and_in_slices() {
    let settings = compiled(OFFLINE);
    let mut lost = Pair::new(&settings);
    (0..2_500).for_each(|device| lost.active.apply(&reading(&format!("d{device}"), 0, "1").borrowed(0)));
    let published = wait_until(&mut lost, 180);
    for (stage, wanted) in [(ReplayStage::Done, [1_000, 1_000, 499, 0, 0]), (ReplayStage::Void, [0; 5])] {
        let mut pair = restored(&settings, &published);
        assert_eq!(commit(&mut pair, ReplayStage::Timers), []);
        pair.active.apply(&reading("d7", 200, "1").borrowed(0));
        let [(_, heard)] = &commit(&mut pair, ReplayStage::Timers)[..] else { panic!("one event") };
        assert!(AlarmEvent::parse(heard).is_some_and(|event| event.is_cleared_by_restore() && event.device == "d7"));
        for count in wanted {
            fail_over(&mut pair);
            assert_eq!(commit(&mut pair, stage).len(), count);
        }
        assert_eq!(notes(&pair), 0);
    }
}

const LIMITS: &[f64] = &[1.0, 9.0, 1.0, 9.0, 1.0];

/// A device sends 5 once, dated at this minute, and then its limit changes every ten minutes. Returns the events of the rule `high`.
fn change_limits(pair: &mut Pair, reading_minute: i64, limits: &[f64], fires_timers: bool) -> Published {
    let settings = Arc::clone(pair.active.settings());
    let column = &settings.devices().expect("a table").columns[0];
    pair.active.apply(&Record { timestamp_ms: BASE_MS, ..reading("a", reading_minute, "5") }.borrowed(0));
    let mut published = commit(pair, ReplayStage::Timers);
    let mut table = DeviceTable::default();
    for (minute, &limit) in (10..).step_by(10).zip(limits) {
        if fires_timers {
            published.extend(wait_until(pair, minute));
        }
        let mut layer = LayerBuilder::default();
        layer.push("a", Row::default().with(&mut [(column, Some(Cell::Number(limit)))], &mut Vec::new()));
        table.layers = table.layers_with(layer.finish());
        table.id.version += 1;
        let written_ms = BASE_MS + minute * MINUTE_MS;
        // A replay makes all switches at once.
        let now_ms = if fires_timers { written_ms } else { BASE_MS + 60 * MINUTE_MS };
        pair.active.switch_table(table.clone(), Offset(1), now_ms, Some(written_ms), now_ms);
        pair.active.raise_log_time(i64::MIN, usize::MAX);
        published.extend(commit(pair, ReplayStage::Timers));
        pair.standby.supply_table(table.clone());
    }
    published.retain(|(_, event)| is_of_high(event));
    published
}

fn is_of_high(event: &[u8]) -> bool {
    AlarmEvent::parse(event).is_some_and(|event| event.alarm == "high")
}

#[test]
fn alarms_that_changes_of_the_table_raised_with_one_time_are_neither_repeated_nor_cleared() {
    let rule = |name| format!("[[alarm]]\nname = '{name}'\nmetrics = ['a']\nraise = 'value > row.limit'\n");
    let table = "[devices]\nkey = 'serial'\ncolumns = { limit = 9.0 }\n";
    let settings = compiled(&format!("{table}{}{}for = '1m'\n", rule("high"), rule("slow")));
    let published = change_limits(&mut Pair::new(&settings), DAY, LIMITS, true);
    assert_eq!(published.len(), 5);
    for fires_timers in [true, false] {
        let mut pair = restored(&settings, &published);
        assert_eq!(change_limits(&mut pair, DAY, LIMITS, fires_timers), []);
        assert!(!commit(&mut pair, ReplayStage::Done).iter().any(|(_, event)| is_of_high(event)));
    }
}

#[test]
fn only_a_replay_repeats_the_switches() {
    let settings = compiled(
        "[devices]\nkey = 'serial'\ncolumns = { limit = 9.0 }\n[[alarm]]\nname = 'high'\nraise = 'value > row.limit'\n",
    );
    let mut lost = Pair::new(&settings);
    let published = change_limits(&mut lost, DAY, LIMITS, true);
    assert!(!lost.active.repeats_switches() && restored(&settings, &published).active.repeats_switches());
}

#[test]
fn a_clear_for_that_passes_between_changes_of_the_table_also_passes_in_a_replay() {
    let rule =
        "[[alarm]]\nname = 'high'\nraise = 'value > row.limit'\nclear = 'value < row.limit - 1'\nclear_for = '15m'\n";
    let settings = compiled(&format!("[devices]\nkey = 'serial'\ncolumns = {{ limit = 9.0 }}\n{rule}"));
    // Under the last limit, neither `raise` nor `clear` is true.
    for (limits, is_cleared) in [(&[1.0, 9.0, 8.0, 5.5][..], true), (&[1.0, 9.0, 5.5, 9.0, 5.5], false)] {
        for reading_minute in [-DAY, 0, DAY] {
            let published = change_limits(&mut Pair::new(&settings), reading_minute, limits, true);
            assert_eq!(published.len(), 1 + usize::from(is_cleared));
            let mut pair = restored(&settings, &published);
            assert_eq!(change_limits(&mut pair, reading_minute, limits, false), []);
            pair.active.apply(&reading("a", reading_minute + 70, "7").borrowed(1));
            let is_raised = commit(&mut pair, ReplayStage::Done).iter().any(|(_, event)| is_of_high(event));
            assert_eq!(is_raised, is_cleared);
        }
    }
}

#[test]
fn an_alarm_stays_open_in_the_topic_while_the_replay_has_kept_its_predecessor_open() {
    let rule = "[[alarm]]\nname = 'high'\nraise = 'value > row.limit'\nclear_for = '1m'\n";
    let settings = compiled(&format!("[devices]\nkey = 'serial'\ncolumns = {{ limit = 9.0 }}\n{rule}"));
    let published = change_limits(&mut Pair::new(&settings), 0, LIMITS, true);
    let [_, _, _, _, (_, last)] = &published[..] else { panic!("three alarms") };
    let last = AlarmEvent::parse(last).unwrap();
    let hear = |pair: &mut Pair, minute, value, stage| {
        pair.active.apply(&reading("a", minute, value).borrowed(1));
        let mut published = commit(pair, stage);
        published.retain(|(_, event)| is_of_high(event));
        published
    };
    for stage in [ReplayStage::Timers, ReplayStage::Done] {
        let mut pair = restored(&settings, &published);
        // The replay misses the later changes, and so keeps the first alarm open.
        assert_eq!(change_limits(&mut pair, 0, &LIMITS[..1], false), []);
        for (minute, value, stage) in [(70, "7", stage), (80, "7", ReplayStage::Done), (90, "0", ReplayStage::Done)] {
            assert_eq!(hear(&mut pair, minute, value, stage), []);
            fail_over(&mut pair);
        }
        let [(_, cleared)] = &hear(&mut pair, 92, "0", ReplayStage::Done)[..] else { panic!("one event") };
        assert!(AlarmEvent::parse(cleared).is_some_and(|event| !event.is_raised() && event.id == last.id));
        assert_eq!(notes(&pair), 0);
    }
}
