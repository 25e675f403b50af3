use std::borrow::Cow;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use hotspare_advice::replay::{Commits, Host, Replay};
use hotspare_readings::InputRecord;
use hotspare_types::{Offset, PartitionId};
use hotspare_windows::changelog::Progress;
use hotspare_windows::settings::Settings;
use hotspare_windows::store::{Batch, DeadLetter, Store};

use super::letters::DeadLetterCheck;
use super::outputs::OutputCheck;
use super::{Findings, state};

const PARTITION: PartitionId = PartitionId(0);
/// Device, time and value in offset order: three 10 s windows, one late reading and one non-numeric reading.
const READINGS: [(&str, u64, &str); 8] = [
    ("a", 1_700_000_000, "1"),
    ("b", 1_700_000_001, "2.5"),
    ("a", 1_700_000_004, "-3"),
    ("a", 1_700_000_011, "4"),
    ("a", 1_700_000_002, "5"),
    ("b", 1_700_000_013, "6"),
    ("b", 1_700_000_014, "\"?\""),
    ("a", 1_700_000_013, "7"),
];

struct Clean {
    outputs: Vec<Output>,
    letters: Vec<Arc<DeadLetter>>,
    run: Replay,
}

fn settings() -> Arc<Settings> {
    let text = "[input]\ntopic = \"iot\"\n[window]\nsize = \"10s\"\ngrace = \"0s\"\nidle_close = \"off\"\n[output]\nemit = \"changes\"\n";
    Arc::new(Settings::from_toml(text).expect("a configuration"))
}

#[derive(Clone)]
struct Output {
    key: Vec<u8>,
    value: Vec<u8>,
}

fn empty_run() -> Replay {
    Replay::new(Store::new(settings(), PARTITION), Commits::EachStep)
}

struct EachBatch<F>(F);

impl<F: FnMut(&Batch)> Host for EachBatch<F> {
    type Error = Infallible;

    fn take(&mut self, _: &Store, batch: &Batch) -> Result<(), Infallible> {
        self.0(batch);
        Ok(())
    }

    fn supply_schemas(&mut self, _: &mut Store, _: &InputRecord<'_>) -> Result<(), Infallible> {
        Ok(())
    }
}

fn step(run: &mut Replay, record: &InputRecord<'_>, each: impl FnMut(&Batch)) {
    let Ok(()) = run.record(record, &mut EachBatch(each));
}

fn records() -> Vec<(&'static str, String)> {
    let value = |ts, value| format!("\"ts\":{ts},\"value\":{value}}}");
    READINGS.map(|(device, ts, number)| (device, format!("{{\"device_id\":\"{device}\",{}", value(ts, number)))).into()
}

fn input<'a>(offset: i64, (key, value): &'a (&'static str, String)) -> InputRecord<'a> {
    InputRecord {
        offset: Offset(offset),
        timestamp_ms: 1_700_000_100_000,
        key: Some(key.as_bytes()),
        value: Some(value.as_bytes()),
        headers: vec![],
    }
}

fn clean(mut each: impl FnMut(&Batch)) -> Clean {
    let mut run = empty_run();
    let (mut outputs, mut letters) = (Vec::new(), Vec::new());
    for (offset, record) in (0..).zip(&records()) {
        step(&mut run, &input(offset, record), |batch| {
            each(batch);
            outputs.extend(batch.outputs().map(|it| Output { key: it.key.to_vec(), value: it.value.to_vec() }));
            letters.extend_from_slice(&batch.dead_letters);
        });
    }
    Clean { outputs, letters, run }
}

/// Compares the content of an output topic with the recomputed outputs.
fn compare(topic: &[Output]) -> Findings {
    let (mut outputs, mut findings) = (OutputCheck::new(PARTITION, false, 0, PathBuf::new()), Findings::default());
    for (offset, output) in (0..).zip(topic) {
        outputs.read(offset, Some(&output.key), Some(&output.value), &mut findings);
    }
    let clean = clean(|batch| {
        for output in batch.outputs() {
            outputs.expect(output.key, output.value, true);
        }
    });
    for open in clean.run.store.open_windows() {
        outputs.expect_current(open.as_bytes());
    }
    outputs.finish(Some(0), i64::MAX, &mut findings).unwrap();
    findings
}

fn counts(findings: &Findings) -> (u64, u64, u64) {
    (findings.lost, findings.duplicated, findings.wrong)
}

fn is_final(output: &Output) -> bool {
    output.value.ends_with(b"\"final\":true}")
}

fn edited(output: &Output, from: &str, to: &str) -> Output {
    let text = String::from_utf8(output.value.clone()).expect("UTF-8");
    assert!(text.contains(from), "{text}");
    Output { key: output.key.clone(), value: text.replace(from, to).into() }
}

#[test]
fn an_exact_topic_has_no_findings() {
    assert_eq!(compare(&clean(|_| ()).outputs), Findings::default());
}

#[test]
fn intermediate_changes_are_optional_but_the_current_state_is_required() {
    let all = clean(|_| ()).outputs;
    // No commit published the first state of device a's first window.
    let some: Vec<_> = all.iter().skip(1).cloned().collect();
    assert!(!is_final(&all[0]));
    assert_eq!(compare(&some), Findings::default());
    let mut some = all;
    let newest = some.pop().expect("outputs");
    assert!(!is_final(&newest));
    let findings = compare(&some);
    assert_eq!(counts(&findings), (1, 0, 0));
    assert_eq!(findings.examples.lost[0].note, "the newest state of the open window is not in the topic");
}

#[test]
fn a_lost_a_doubled_and_a_wrong_final_are_found() {
    let all = clean(|_| ()).outputs;
    let at = all.iter().position(is_final).expect("a final output");
    let mut topic = all.clone();
    topic.remove(at);
    let findings = compare(&topic);
    assert_eq!(counts(&findings), (1, 0, 0));
    assert_eq!(findings.examples.lost[0].expected.as_deref(), std::str::from_utf8(&all[at].value).ok());

    let mut topic = all.clone();
    topic.push(all[at].clone());
    let findings = compare(&topic);
    assert_eq!(counts(&findings), (0, 1, 0));
    assert_eq!(findings.examples.duplicated[0].offset, Some(all.len() as i64));

    let mut topic = all.clone();
    topic[at] = edited(&all[at], "\"sum\":-2", "\"sum\":-1");
    let findings = compare(&topic);
    assert_eq!(counts(&findings), (0, 0, 1));
    assert_eq!(findings.examples.wrong[0].offset, Some(at as i64));

    let mut topic = all.clone();
    topic.push(edited(&all[at], "\"device\":\"a\"", "\"device\":\"zz\""));
    assert_eq!(counts(&compare(&topic)), (0, 0, 1), "a window that is not in the input");
    topic.pop();
    topic.push(Output { key: "a".into(), value: "what?".into() });
    assert_eq!(counts(&compare(&topic)), (0, 0, 1), "something else");
}

#[test]
fn a_final_with_the_key_of_another_device_is_wrong() {
    let mut topic = clean(|_| ()).outputs;
    let at = topic.iter().position(is_final).expect("a final output");
    topic[at].key = "b".into();
    assert_eq!(counts(&compare(&topic)), (0, 0, 1));
}

#[test]
fn a_doubled_a_wrong_and_an_old_change_are_found() {
    let all = clean(|_| ()).outputs;
    let mut topic = all.clone();
    topic.insert(1, all[0].clone());
    assert_eq!(counts(&compare(&topic)), (0, 1, 0));

    let mut topic = all.clone();
    topic[0] = edited(&all[0], "\"min\":1", "\"min\":0");
    assert_eq!(counts(&compare(&topic)), (0, 0, 1));

    // The first window of device a has three outputs: count 1, count 2 and final.
    let second =
        all.iter().position(|output| output.value.windows(11).any(|part| part == b"\"count\":2,\"")).expect("two");
    let mut topic = all.clone();
    let first = topic.remove(0);
    topic.insert(second, first);
    let findings = compare(&topic);
    assert_eq!(counts(&findings), (0, 0, 1));
    assert_eq!(findings.examples.wrong[0].note, "a newer state of the window was published earlier");

    let mut topic = all.clone();
    topic.push(edited(&all[0], "\"count\":1", "\"count\":9"));
    assert_eq!(counts(&compare(&topic)), (0, 0, 2), "no such state, and after the final output");
}

#[test]
fn outputs_that_may_belong_to_a_later_commit_are_ignored() {
    let (mut outputs, mut findings) = (OutputCheck::new(PARTITION, false, 0, PathBuf::new()), Findings::default());
    outputs.read(0, None, Some(br#"{"device":"a","count":1,"final":true}"#), &mut findings);
    outputs.read(7, None, Some(br#"{"device":"b","count":1,"final":true}"#), &mut findings);
    outputs.finish(Some(0), 7, &mut findings).unwrap();
    assert_eq!(counts(&findings), (0, 0, 1));
    assert_eq!(findings.examples.wrong[0].offset, Some(0));
}

#[test]
fn a_repeated_state_does_not_prove_that_later_outputs_follow_the_start() {
    let wrong = |judged_from: Option<i64>| {
        let (mut outputs, mut findings) = (OutputCheck::new(PARTITION, true, 0, PathBuf::new()), Findings::default());
        let output = |device| format!("{{\"device\":\"{device}\",\"count\":1,\"final\":false}}");
        for (offset, device) in (0..).zip(["a", "b"]) {
            outputs.read(offset, Some(b"k"), Some(output(device).as_bytes()), &mut findings);
        }
        judged_from.into_iter().for_each(|offset| outputs.judge_from(offset));
        outputs.expect(b"k", output("a").as_bytes(), true);
        outputs.finish(None, 2, &mut findings).unwrap();
        findings.wrong
    };
    assert_eq!([wrong(None), wrong(Some(1))], [0, 1]);
}

#[test]
fn a_resumed_run_ignores_only_outputs_before_its_first_output() {
    let (mut outputs, mut findings) = (OutputCheck::new(PARTITION, false, 0, PathBuf::new()), Findings::default());
    let output = |device| format!("{{\"device\":\"{device}\",\"count\":1,\"final\":true}}");
    for (offset, device) in (0..).zip(["a", "b", "c"]) {
        outputs.read(offset, Some(b"k"), Some(output(device).as_bytes()), &mut findings);
    }
    outputs.expect(b"k", output("b").as_bytes(), true);
    outputs.finish(None, 9, &mut findings).unwrap();
    assert_eq!(counts(&findings), (0, 0, 1));
    assert_eq!(findings.examples.wrong[0].offset, Some(2));
}

fn compare_letters(topic: &[DeadLetter]) -> Findings {
    let (mut letters, mut findings) = (DeadLetterCheck::new(PARTITION, PathBuf::new()), Findings::default());
    for (offset, letter) in (0..).zip(topic) {
        let headers: Vec<_> =
            letter.headers.iter().map(|(name, value)| (Cow::from(name.as_str()), value.as_deref())).collect();
        letters.read(offset, (letter.key.as_deref(), letter.value.as_deref()), &headers, &mut findings);
    }
    clean(|batch| batch.dead_letters.iter().for_each(|letter| letters.expect(letter, true)));
    letters.finish(0..READINGS.len() as i64, &mut findings).unwrap();
    findings
}

#[test]
fn dead_letters_are_compared_by_their_record() {
    let all: Vec<DeadLetter> = clean(|_| ()).letters.iter().map(|letter| (**letter).clone()).collect();
    assert_eq!(all.len(), 2);
    assert_eq!(compare_letters(&all), Findings::default());
    let without: Vec<_> = all.iter().map(DeadLetter::without_value).collect();
    assert_eq!(compare_letters(&without), Findings::default());
    assert_eq!(counts(&compare_letters(&all[1..])), (1, 0, 0));
    assert_eq!(counts(&compare_letters(&[all.clone(), all.clone()].concat())), (0, 2, 0));
    let mut other = all.clone();
    other[0].value = Some(b"{}".to_vec());
    assert_eq!(counts(&compare_letters(&other)), (0, 0, 1));
    let mut more = all;
    let mut extra = more[0].clone();
    for (name, value) in &mut extra.headers {
        if name == "hotspare.offset" {
            *value = Some(b"0".to_vec());
        }
    }
    more.push(extra);
    assert_eq!(counts(&compare_letters(&more)), (0, 0, 1));
}

#[test]
fn a_run_resumed_from_any_commit_gives_identical_results() {
    let whole = clean(|_| ());
    for begin in 0..READINGS.len() {
        // Restore the state from the changelog records of the first `begin + 1` readings.
        let mut states = Vec::new();
        let mut restored = Store::new(settings(), PARTITION);
        clean(|batch| {
            if states.len() <= begin {
                for record in batch.entries() {
                    restored.apply_changelog(record.key, record.value).unwrap();
                }
                restored.apply_changelog(Progress::key(), Some(&batch.progress.encode())).unwrap();
                states.push(restored.progress().cloned());
            }
        });
        let mut run = Replay::new(restored, Commits::EachStep);
        let mut outputs = Vec::new();
        for (offset, record) in (0..).zip(&records()).skip(begin + 1) {
            step(&mut run, &input(offset, record), |batch| outputs.extend(batch.outputs().map(|it| it.value.to_vec())));
        }
        let all: Vec<_> = whole.outputs.iter().map(|output| output.value.clone()).collect();
        assert!(all.ends_with(&outputs), "after {begin}");
        let mut findings = Findings::default();
        state::compare(PARTITION, &run.store, &whole.run.store, &mut findings);
        assert_eq!(findings, Findings::default(), "after {begin}");
    }
}

#[test]
fn a_state_that_misses_a_reading_is_found() {
    let (whole, mut short) = (clean(|_| ()), empty_run());
    let mut findings = Findings::default();
    state::compare(PARTITION, &whole.run.store, &clean(|_| ()).run.store, &mut findings);
    assert_eq!(findings, Findings::default());
    let record = InputRecord {
        offset: Offset(0),
        timestamp_ms: 1_700_000_100_000,
        key: None,
        value: Some(br#"{"device_id":"a","ts":1700000011,"value":4}"#),
        headers: vec![],
    };
    step(&mut short, &record, |_| ());
    state::compare(PARTITION, &short.store, &whole.run.store, &mut findings);
    // Device a's window differs, device b's window is missing, and the counters differ.
    assert_eq!(counts(&findings), (1, 0, 2));
}

#[test]
fn a_progress_record_that_does_not_follow_from_the_one_before_is_wrong() {
    let mut run = empty_run();
    let [first, second] = [(); 2].map(|()| {
        let Ok(()) = run.commit(&mut EachBatch(|_: &Batch| ()));
        run.store.progress().cloned().expect("a commit")
    });
    let mut findings = Findings::default();
    state::check_succession(PARTITION, 7, None, &second, &mut findings);
    state::check_succession(PARTITION, 8, Some(&first.as_commit()), &second, &mut findings);
    assert!(findings.is_clean(), "{findings:?}");
    state::check_succession(PARTITION, 9, Some(&second.as_commit()), &first, &mut findings);
    assert_eq!((findings.wrong, findings.examples.wrong[0].offset), (1, Some(9)));
    let found = findings.examples.wrong[0].found.as_deref().unwrap_or_default();
    assert!(found.starts_with("invariant commit_by_one (P1) is violated: commit 1 after commit 2"), "{found}");
}

#[test]
fn after_a_reset_a_window_is_published_as_often_as_the_clean_run_publishes_it() {
    let output = |sum| format!("{{\"device\":\"a\",\"count\":1,\"sum\":{sum},\"final\":true}}");
    for (topic, wanted) in
        [(&[1, 2][..], (0, 0, 0)), (&[1], (1, 0, 0)), (&[1, 2, 2], (0, 1, 0)), (&[1, 2, 3], (0, 0, 1))]
    {
        let (mut outputs, mut findings) = (OutputCheck::new(PARTITION, true, 0, PathBuf::new()), Findings::default());
        for (offset, sum) in (0..).zip(topic) {
            outputs.read(offset, Some(b"a"), Some(output(*sum).as_bytes()), &mut findings);
        }
        for sum in [1, 2] {
            outputs.expect(b"a", output(sum).as_bytes(), true);
        }
        outputs.finish(Some(0), 9, &mut findings).unwrap();
        assert_eq!(counts(&findings), wanted, "{topic:?}");
    }
}

#[test]
fn a_final_output_that_a_reset_repeats_does_not_put_older_outputs_into_the_recomputation() {
    let output = |device: &str| format!("{{\"device\":\"{device}\",\"count\":0,\"final\":true}}");
    // The recomputation starts after the first two outputs.
    for (topic, wanted) in [(&["a", "b", "a", "c"][..], (0, 0, 0)), (&["a", "b", "a", "c", "c"], (0, 1, 0))] {
        let (mut outputs, mut findings) = (OutputCheck::new(PARTITION, true, 0, PathBuf::new()), Findings::default());
        for (offset, device) in (0..).zip(topic) {
            outputs.read(offset, Some(b"a"), Some(output(device).as_bytes()), &mut findings);
        }
        for device in ["a", "c"] {
            outputs.expect(b"a", output(device).as_bytes(), true);
        }
        outputs.finish(None, 9, &mut findings).unwrap();
        assert_eq!(counts(&findings), wanted, "{topic:?}");
    }
}

#[test]
fn a_revision_of_an_output_from_before_the_start_is_no_duplicate() {
    let output = |increase: u32| format!("{{\"device\":\"a\",\"count\":7,\"increase\":{increase},\"final\":false}}");
    // The recomputation starts at the offset `start`, and has one revision.
    for (topic, start, wanted) in
        [(&[50, 70][..], 1, (0, 0, 0)), (&[50, 70, 70], 1, (0, 1, 0)), (&[70, 70], 0, (0, 1, 0))]
    {
        let (mut outputs, mut findings) = (OutputCheck::new(PARTITION, true, 0, PathBuf::new()), Findings::default());
        for (offset, increase) in (0..).zip(topic) {
            outputs.read(offset, Some(b"a"), Some(output(*increase).as_bytes()), &mut findings);
        }
        outputs.judge_from(start);
        outputs.expect(b"a", output(70).as_bytes(), true);
        outputs.finish(None, 9, &mut findings).unwrap();
        assert_eq!(counts(&findings), wanted, "{topic:?} from {start}");
    }
}
