//! A replay reads the input as a backlog, and still publishes what the lost commits would have.

use hotspare_machine::replay::{Deduplication, Destination, PublishedRecord, ReplayStage};
use hotspare_machine::state_machine::{Arrival, StateMachine, Timers};
use proptest::prelude::*;

use super::pair::Pair;
use super::*;
use crate::changelog::{kind, log_time_value};
use crate::settings::PREVIOUS_RULES_VERSION;
use crate::store::time_facts::recorded_facts;
use crate::window::OutputKey;

const DEFAULTS: &str = "";
const SESSIONS: &str = "[window]\nkind = 'session'\ngap = '20m'\n";
const WEIGHTED: &str = "[output.time_weighted_mean]\nhold = '1h'\n";
const TWO_WINDOWS: &str = "[[window]]\nname = 'short'\nsize = '10m'\n[[window]]\nname = 'long'\nsize = '1d'\n";
const HOPPING: &str = "[window]\nkind = 'hopping'\nsize = '4h'\nadvance = '30m'\n";
const NO_LETTERS: &str = "[output]\ndead_letter = []\n";
const MIXED_RULES: &str =
    "[[alarm]]\nname = 'full'\nraise = 'window.count >= 2'\n[[alarm]]\nname = 'high'\nraise = 'value > 5'\n";

/// The number of windows that a part of a record may close.
const PART_MAX: u64 = 3;

type Published = (Destination, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(String, Option<Vec<u8>>)>);

/// The device, the minute of a reading, and the minute at which it is sent.
type Sent = (&'static str, i64, i64);

/// An active and its standby on a topic with `CreateTime`.
struct Run {
    pair: Pair,
    input: Vec<Record>,
    published: Vec<Published>,
    /// The number of outputs in each batch.
    batch_outputs: Vec<usize>,
}

impl Run {
    fn new(settings: &str) -> Self {
        Self::with_settings(&Arc::new(Self::compile(settings)))
    }

    fn compile(settings: &str) -> Settings {
        let input = "[input]\ntopic = 'iot'\nrecords = ''\n[[input.value]]\nname = 'a'\npointer = '/a'\n";
        Settings::from_toml(&format!("{input}{settings}")).unwrap()
    }

    fn with_settings(settings: &Arc<Settings>) -> Self {
        Self { pair: Pair::new(settings), input: Vec::new(), published: Vec::new(), batch_outputs: Vec::new() }
    }

    fn next(&self) -> Offset {
        Offset(self.input.len().try_into().unwrap())
    }

    fn set_stage(&mut self, stage: ReplayStage) {
        for destination in Destination::ALL {
            self.pair.active.set_replay_stage(destination, stage);
        }
    }

    fn commit(&mut self) {
        let batch = self.pair.active.seal(Epoch(1), self.next());
        self.pair.replicate(&batch);
        self.batch_outputs.push(batch.outputs().len());
        let outputs =
            outputs(&batch).into_iter().map(|(key, value)| (Destination::Outputs, Some(key), Some(value), Vec::new()));
        let events =
            batch.alarms().map(|it| (Destination::Alarms, Some(it.key.to_vec()), Some(it.value.to_vec()), Vec::new()));
        self.published.extend(events);
        let letters = batch.dead_letters.iter();
        self.published.extend(
            outputs.chain(
                letters.map(|it| (Destination::DeadLetters, it.key.clone(), it.value.clone(), it.headers.clone())),
            ),
        );
    }

    /// The timestamp of the record is the time of its first reading.
    fn read(&mut self, readings: &[(&str, i64)], now: i64) {
        let bodies = Vec::from_iter(readings.iter().filter_map(|&(device, minute)| reading(device, minute, "1").value));
        let timestamp_ms = BASE_MS + readings[0].1 * MINUTE_MS;
        self.apply(Record { timestamp_ms, value: Some(format!("[{}]", bodies.join(","))) }, now);
    }

    fn arrive(&mut self, record: &Record, now: i64) {
        let (timestamp_ms, now_ms) = (record.timestamp_ms, BASE_MS + now * MINUTE_MS);
        let arrival = Arrival { offset: self.next(), timestamp_ms, is_append_time: false, now_ms };
        assert!(self.pair.active.advance_time(arrival, usize::MAX));
        self.pair.active.follow_timestamp(timestamp_ms, usize::MAX);
    }

    /// Commits between the parts, but not after the last one.
    fn apply_parts(&mut self, record: Record) {
        loop {
            self.pair.active.apply_part(&record.borrowed(self.input.len()), PART_MAX);
            if !self.pair.active.is_mid_record() {
                break;
            }
            self.commit();
        }
        self.input.push(record);
    }

    fn apply(&mut self, record: Record, now: i64) {
        self.arrive(&record, now);
        self.apply_parts(record);
        self.commit();
    }

    fn send_value(&mut self, minute: i64, value: &str) {
        let record = reading("x", minute, value);
        self.apply(Record { value: record.value.map(|body| format!("[{body}]")), ..record }, minute);
    }

    fn upgrade_rules(&mut self) {
        let next = self.pair.active.plan_upgrade(self.next()).unwrap().unwrap().settings.unwrap();
        self.pair.standby.switch_settings(Arc::clone(&next), true);
        self.pair.active.switch_settings(next, false);
        self.commit();
    }

    fn receive(&mut self, sent: &[Sent]) {
        sent.iter().for_each(|&(device, minute, now)| self.read(&[(device, minute)], now));
    }

    fn wait_until(&mut self, now: i64) {
        let now_ms = BASE_MS + now * MINUTE_MS;
        self.pair.observe_end_of_input(self.next(), now_ms);
        assert!(self.pair.active.tick(self.next(), now_ms, usize::MAX));
        self.commit();
    }

    /// Starts again from an empty state with notes. Returns the input.
    fn lose_state(&mut self) -> Vec<Record> {
        self.pair = Pair::new(&Arc::clone(self.pair.active.settings()));
        for (destination, key, value, headers) in &self.published {
            let record =
                PublishedRecord { destination: *destination, key: key.as_deref(), value: value.as_deref(), headers };
            self.pair.active.note_published(record);
        }
        std::mem::take(&mut self.input)
    }

    fn restore(&mut self, now: i64) {
        let input = self.lose_state();
        self.set_stage(ReplayStage::Input);
        input.into_iter().for_each(|record| self.apply(record, now));
        self.set_stage(ReplayStage::Timers);
        self.commit();
    }

    fn counts(&self) -> Vec<u64> {
        self.published.iter().filter_map(|it| Some(OutputKey::of(it.2.as_ref()?)?.count)).collect()
    }

    fn sorted(&self) -> Vec<String> {
        let text = |(_, _, value, _): &Published| String::from_utf8(value.clone().unwrap()).unwrap();
        let mut published = Vec::from_iter(self.published.iter().map(text));
        published.sort();
        published
    }

    /// A run over the same input and facts, as in `verify`.
    fn recomputed(&self) -> Self {
        let mut clean = Self::with_settings(self.pair.active.settings());
        let mut facts = recorded_facts(&self.pair.active);
        for record in &self.input {
            while let Some((before, fact)) = facts.pop_front_if(|(before, _)| *before <= clean.next()) {
                assert!(fact.apply(&mut clean.pair.active, before, usize::MAX));
            }
            clean.apply_parts(record.clone());
            clean.commit();
        }
        clean
    }
}

/// A run that is restored at minute `now`, and one that is not. Both get two more readings of each device.
fn with_and_without_restore(settings: &str, sent: &[Sent], now: i64) -> [Run; 2] {
    [true, false].map(|is_restored| {
        let mut run = Run::new(settings);
        run.receive(sent);
        if is_restored {
            run.restore(now);
        }
        run.receive(&[now, now + 3_000].map(|minute| ["x", "y"].map(|device| (device, minute, minute))).concat());
        run
    })
}

#[test]
fn a_reading_that_was_late_after_a_gap_is_late_in_the_replay() {
    for settings in [DEFAULTS, SESSIONS, TWO_WINDOWS, HOPPING, NO_LETTERS] {
        let sent = [("x", 0, 0), ("x", 180, 180), ("x", 1, 180)];
        let mut restored = Run::new(settings);
        restored.receive(&sent);
        let before = restored.sorted();
        restored.restore(200);
        restored.set_stage(ReplayStage::Done);
        restored.commit();
        assert_eq!(restored.sorted(), before, "{settings}");
        assert_eq!(restored.recomputed().sorted(), before, "{settings}");
    }
}

#[test]
fn a_reading_that_comes_after_the_replay_is_late_for_a_window_before_a_gap() {
    let mut run = Run::new(DEFAULTS);
    run.receive(&[("x", 0, 0), ("x", 180, 180)]);
    run.restore(200);
    run.receive(&[("x", 1, 200), ("x", 201, 201)]);
    assert_eq!((run.counts(), run.pair.active.counters().late), (vec![1], 1));
}

#[test]
fn a_clock_that_was_ahead_makes_no_reading_late_in_the_replay() {
    // The stray reading is the last of its window, and the next record is late in both runs.
    let sent = [("x", 0, 0), ("x", 70, 70), ("x", 110, 110), ("x", 300, 119), ("x", 2, 120), ("x", 125, 125)];
    let [restored, undisturbed] = with_and_without_restore(DEFAULTS, &sent, 400);
    assert_eq!((restored.counts(), restored.pair.active.counters().late), (undisturbed.counts(), 1));
}

#[test]
fn a_window_that_was_published_early_is_published_again_only_with_new_readings() {
    let settings = "[window]\nsize = '1h'\nidle_close = '10m'\ngrace = '2h'\n";
    for (late, new, wanted) in
        [(&[][..], &[][..], &[1, 1][..]), (&[71], &[], &[1, 1]), (&[71], &[72], &[1, 1, 3]), (&[], &[2], &[1, 1, 2])]
    {
        let mut run = Run::new(settings);
        run.receive(&[("x", 0, 70), ("x", 70, 70)]);
        run.wait_until(300);
        late.iter().for_each(|minute| run.receive(&[("x", *minute, 300)]));
        run.restore(310);
        new.iter().for_each(|minute| run.receive(&[("x", *minute, 311)]));
        run.wait_until(600);
        assert_eq!(run.counts(), wanted, "{late:?} {new:?}");
    }
}

#[test]
fn the_late_reading_of_one_device_makes_no_other_late() {
    let mut run = Run::new(DEFAULTS);
    run.receive(&[("y", 0, 0), ("y", 600, 600), ("y", 601, 601), ("x", 601, 601), ("x", 700, 602)]);
    run.read(&[("x", 603), ("y", 1)], 603);
    run.restore(800);
    run.receive(&[("x", 604, 800), ("x", 801, 801)]);
    assert_eq!((run.counts(), run.pair.active.counters().late), (vec![1, 3, 1], 1));
}

#[test]
fn readings_that_silence_made_late_publish_nothing_twice() {
    let short = "size = '10m'\nidle_close = '1m'\nidle_close_early = true\n";
    let beside_a_day = format!("[[window]]\nname = 'day'\nsize = '1d'\n[[window]]\nname = 'short'\n{short}");
    for settings in [beside_a_day, format!("[window]\n{short}"), format!("{NO_LETTERS}[window]\n{short}")] {
        for later in [&[("x", 11, 20)][..], &[("x", 11, 20), ("x", 600, 20), ("x", 12, 20)]] {
            let mut run = Run::new(&settings);
            run.receive(&[("x", 10, 10)]);
            run.wait_until(15);
            run.receive(later);
            let before = run.sorted();
            run.restore(30);
            run.wait_until(40);
            assert!(!run.counts().is_empty() && run.sorted() == before, "{settings} {:?}", run.sorted());
        }
    }
}

#[test]
fn alarms_keep_their_ids_if_the_replay_closes_a_window_after_another_reading() {
    let mut run = Run::new(MIXED_RULES);
    run.receive(&[("x", 0, 0), ("x", 1, 1), ("x", 180, 180)]);
    run.send_value(181, "9");
    let before = run.sorted();
    run.restore(200);
    assert_eq!((before.len(), run.sorted()), (3, before));
}

#[test]
fn alarms_of_one_kind_have_the_same_ids_wherever_the_rules_switch() {
    let previous = Arc::new(Run::compile(MIXED_RULES).with_rules_version(PREVIOUS_RULES_VERSION).unwrap());
    let on_windows = [(130, "1"), (190, "1"), (191, "1"), (250, "1"), (310, "1"), (311, "1"), (370, "1")];
    let on_readings = [(130, "9"), (190, "1"), (250, "9")];
    for later in [&on_windows[..], &on_readings] {
        let events = |switch_at: usize| {
            let mut run = Run::with_settings(&previous);
            for (minute, value) in [(0, "9"), (1, "1"), (70, "1")] {
                run.send_value(minute, value);
            }
            for (index, (minute, value)) in later.iter().enumerate() {
                if index == switch_at {
                    run.upgrade_rules();
                }
                run.send_value(*minute, value);
            }
            run.published.retain(|it| it.0 == Destination::Alarms);
            run.sorted()
        };
        let unswitched = events(later.len());
        assert_eq!(unswitched.iter().filter(|event| event.contains(r#""state":"raised""#)).count(), 4);
        (0..later.len()).for_each(|switch_at| assert_eq!(events(switch_at), unswitched, "{switch_at} {later:?}"));
    }
}

#[test]
fn a_record_with_more_late_readings_than_its_letter_lists_gets_no_second_letter() {
    let mut run = Run::new(DEFAULTS);
    run.receive(&[("x", 10, 10), ("x", 600, 600)]);
    run.read(&Vec::from_iter((0..130).map(|step| ("x", 100 + 3 * step))), 600);
    run.restore(700);
    assert_eq!(run.published.iter().filter(|it| it.0 == Destination::DeadLetters).count(), 1);
}

#[test]
fn a_filled_window_stays_empty() {
    for minute in [70, 190] {
        let mut run = Run::new("[window]\nidle_close = '35d'\nfill = '5h'\n");
        run.receive(&[("x", 0, 0), ("x", 250, 250)]);
        run.restore(260);
        run.receive(&[("x", minute, 260), ("x", 261, 261)]);
        assert_eq!((run.counts(), run.pair.active.counters().late), (vec![1, 0, 0, 0], 1));
    }
}

#[test]
fn notes_make_no_reading_late_if_they_are_void_or_the_run_only_recomputes() {
    for (stage, late) in [(Some(ReplayStage::Input), 1), (Some(ReplayStage::Void), 0), (None, 0)] {
        let mut run = Run::new(DEFAULTS);
        run.receive(&[("x", 0, 0), ("x", 180, 180), ("x", 1, 180)]);
        let input = run.lose_state();
        if let Some(stage) = stage {
            run.set_stage(stage);
        }
        // No commit drops the void notes before the late reading.
        for record in input {
            run.arrive(&record, 200);
            run.apply_parts(record);
        }
        run.commit();
        assert_eq!(run.pair.active.counters().late, late, "{stage:?}");
    }
}

#[test]
fn the_sessions_that_a_confirmation_makes_due_close_in_parts() {
    let mut run = Run::new("[window]\nkind = 'session'\ngap = '1m'\ngrace = '1h'\n");
    run.receive(&Vec::from_iter((0..10).map(|step| ("x", 2 * step, 2 * step))));
    run.receive(&[("x", 180, 180), ("x", 18, 180)]);
    let before = run.sorted();
    run.restore(200);
    assert_eq!((before.len(), run.sorted()), (11, before));
    // The clean run has no notes, so its batches show what the parts have closed.
    assert_eq!(run.recomputed().batch_outputs[11..], [3, 3, 3, 1]);
}

#[test]
fn the_note_that_the_last_release_has_stored_for_a_letter_still_holds_it_back() {
    let mut run = Run::new(DEFAULTS);
    run.receive(&[("x", 70, 70), ("x", 130, 130), ("x", 1, 130)]);
    let (destination, key, value, headers) = run.published.pop().unwrap();
    assert_eq!(destination, Destination::DeadLetters);
    let hash = PublishedRecord { destination, key: key.as_deref(), value: value.as_deref(), headers: &headers }.hash();
    let note = [&[kind::PUBLISHED_RUN, 2][..], &u128::from(hash).to_be_bytes(), &[0; 8]].concat();
    run.published.clear();
    let input = run.lose_state();
    for store in [&mut run.pair.active, &mut run.pair.standby] {
        store.apply_changelog(&note, Some(&log_time_value(0))).unwrap();
    }
    run.set_stage(ReplayStage::Input);
    input.into_iter().for_each(|record| run.apply(record, 130));
    assert_eq!(run.pair.active.counters().late, 1);
    assert!(run.published.iter().all(|it| it.0 != Destination::DeadLetters));
}

/// Devices with gaps. A current reading comes first, and older ones may follow in any order.
fn loggers() -> impl Strategy<Value = Vec<Sent>> {
    let minutes = || prop_oneof![1..20i64, 1..300i64];
    let upload = (prop::sample::select(&["x", "y"][..]), minutes(), prop::collection::vec(minutes(), 0..4));
    prop::collection::vec(upload, 1..20).prop_map(|uploads| {
        let (mut now, mut sent) = (400, Vec::new());
        for (device, wait, ages) in uploads {
            now += wait;
            sent.extend([0].into_iter().chain(ages).map(|age| (device, now - age, now)));
        }
        sent
    })
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(128))]

    #[test]
    fn a_restore_changes_nothing_that_is_published(sent in loggers(), settings in prop::sample::select(&[DEFAULTS, SESSIONS, WEIGHTED][..])) {
        let now = sent.last().unwrap().2 + 10;
        let [restored, undisturbed] = with_and_without_restore(settings, &sent, now);
        prop_assert_eq!(restored.sorted(), undisturbed.sorted());
        prop_assert_eq!(restored.sorted(), restored.recomputed().sorted());
    }
}
