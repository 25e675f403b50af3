mod added;
mod alarms;
mod clocks;
mod corrections;
mod crashes;
mod expiry;
mod facts;
mod formats;
mod latest;
mod layouts;
mod limits;
mod on_time;
mod order;
mod overdue;
mod pages;
mod pair;
mod query;
mod records;
mod replay;
mod restores;
mod scaling;

use std::sync::Arc;

use hotspare_types::{Epoch, Offset, PartitionId};

use super::{Batch, RestoreOutcome, Store};
use crate::changelog::{ChangelogError, Counters};
use crate::settings::Settings;
use hotspare_readings::{InputRecord, Reason};

const BASE_MS: i64 = 1_704_067_200_000;
const MINUTE_MS: i64 = 60_000;

/// An input record that owns its value.
#[derive(Clone, Debug)]
struct Record {
    timestamp_ms: i64,
    value: Option<String>,
}

impl Record {
    fn borrowed(&self, offset: usize) -> InputRecord<'_> {
        InputRecord {
            offset: Offset(i64::try_from(offset).expect("small")),
            timestamp_ms: self.timestamp_ms,
            key: Some(b"key"),
            value: self.value.as_deref().map(str::as_bytes),
            headers: vec![("h".into(), Some(b"x"))],
        }
    }
}

fn reading(device: &str, minute: i64, value: &str) -> Record {
    let time_ms = BASE_MS + minute * MINUTE_MS;
    let value = format!("{{\"device_id\":\"{device}\",\"ts\":{time_ms},\"a\":{value}}}");
    Record { timestamp_ms: time_ms, value: Some(value) }
}

/// Windows have no `grace` or `idle_close` unless a test writes one.
fn compiled(more: &str) -> Arc<Settings> {
    let text = format!(
        "[input]\ntopic = \"iot\"\n[[input.value]]\nname = \"a\"\npointer = \"/a\"\n[[input.value]]\nname = \"b\"\n\
         pointer = \"/b\"\n{more}"
    );
    Arc::new(Settings::from_toml(&text).expect("a configuration")).without_window_defaults()
}

fn store(settings: &Arc<Settings>) -> Store {
    Store::new(Arc::clone(settings), PartitionId(7))
}

/// The key and value of an output record.
type Output = (Vec<u8>, Vec<u8>);

fn outputs(batch: &Batch) -> Vec<Output> {
    batch.outputs().map(|output| (output.key.to_vec(), output.value.to_vec())).collect()
}

fn is_final((_, text): &Output) -> bool {
    text.ends_with(b"\"final\":true}")
}

#[test]
fn a_closed_window_is_emitted_once_and_its_entry_is_deleted() {
    let settings = compiled("");
    let mut store = store(&settings);
    store.apply(&reading("d", 10, "1.5").borrowed(0));
    let first = store.batch(Epoch(1), Offset(1));
    assert_eq!((first.entries().len(), first.outputs().len(), first.progress.entries), (1, 0, 1));
    store.committed();

    store.apply(&reading("d", 70, "2").borrowed(1));
    store.apply(&reading("d", 59, "3").borrowed(2));
    let second = store.batch(Epoch(1), Offset(3));
    let tombstones: Vec<_> = second.entries().filter(|record| record.value.is_none()).collect();
    assert_eq!((second.entries().len(), tombstones.len(), second.outputs().len()), (2, 1, 1));
    assert_eq!(tombstones[0].key, first.entries().next().expect("an entry").key);
    let text = r#"{"device":"d","metric":"a","partition":7,"window_start_ms":1704067200000,"window_end_ms":1704070800000,"count":1,"sum":1.5,"mean":1.5,"min":1.5,"max":1.5,"first":1.5,"first_ms":1704067800000,"last":1.5,"last_ms":1704067800000,"final":true}"#;
    assert_eq!(outputs(&second), [(b"d".to_vec(), text.into())]);
    assert_eq!(second.dead_letters[0].reasons, "late=1");
    assert_eq!((second.progress.commit, second.progress.counters.windows_final), (2, 1));
}

#[test]
fn a_window_that_opens_and_closes_in_one_batch_leaves_no_entry() {
    let settings = compiled("");
    let mut store = store(&settings);
    for (offset, minute) in [0, 60, 120].into_iter().enumerate() {
        store.apply(&reading("d", minute, "1").borrowed(offset));
    }
    let batch = store.batch(Epoch(1), Offset(3));
    assert_eq!((batch.entries().len(), batch.outputs().len(), batch.progress.entries), (1, 2, 1));
    assert!(batch.entries().all(|entry| entry.value.is_some()));
}

#[test]
fn changes_follow_the_final_outputs_in_order() {
    let settings = compiled("[output]\nemit = \"changes\"\n");
    let mut store = store(&settings);
    for (offset, device) in ["b", "a", "c"].into_iter().enumerate() {
        store.apply(&reading(device, 1, "1").borrowed(offset));
    }
    store.apply(&reading("c", 61, "1").borrowed(3));
    let shown = |batch: &Batch| -> Vec<_> {
        outputs(batch).into_iter().map(|output| (output.0.clone(), is_final(&output))).collect()
    };
    let wanted = [(b"c".to_vec(), true), (b"a".to_vec(), false), (b"b".to_vec(), false), (b"c".to_vec(), false)];
    assert_eq!(shown(&store.batch(Epoch(1), Offset(4))), wanted);
    store.committed();
    store.apply(&reading("b", 2, "1").borrowed(4));
    assert_eq!(shown(&store.batch(Epoch(1), Offset(5))), [(b"b".to_vec(), false)]);
}

#[test]
fn a_record_that_cannot_be_applied_is_one_rejection_with_a_dead_letter() {
    let settings = compiled("[output]\ndead_letter = []\n");
    let mut store = store(&settings);
    store.apply(&reading("d", 1, "1").borrowed(0));
    store.undo();
    assert_eq!(store.counters(), &Counters::default());
    store.reject_internal(&reading("d", 1, "1").borrowed(0));
    let batch = store.batch(Epoch(1), Offset(1));
    assert_eq!(batch.progress.counters.rejected.get(Reason::InternalError), 1);
    assert_eq!(batch.progress.counters.consumed(), 1);
    assert_eq!(batch.progress.log_time_ms, BASE_MS + MINUTE_MS);
    assert_eq!(batch.dead_letters[0].readings, "[[null,null,\"internal_error\"]]");
}

#[test]
fn pending_grows_and_is_empty_after_the_commit() {
    let settings = compiled("");
    let mut store = store(&settings);
    assert!(!store.has_changes());
    store.apply(&reading("d", 1, "\"bad\"").borrowed(0));
    store.apply(&reading("d", 1, "1").borrowed(1));
    store.apply(&reading("d", 2, "1").borrowed(2));
    let pending = store.pending();
    assert_eq!((pending.entries, pending.records), (1, 3));
    assert!(pending.bytes > 100);
    store.batch(Epoch(1), Offset(3));
    store.committed();
    assert_eq!((store.pending(), store.has_changes()), (super::BatchSize::default(), false));
    store.raise_log_time(i64::MAX, usize::MAX);
    assert!(store.has_changes());
}

#[test]
fn reported_memory_follows_series_and_aggregates() {
    let bytes = |more: &str| {
        let settings = compiled(&format!("[input.limits]\nmax_future = \"off\"\n[window]\nretention = \"1h\"\n{more}"));
        let mut store = store(&settings);
        let mut offset = 0;
        let mut at = |store: &mut Store, devices: usize, minute: i64| {
            for number in 0..devices {
                store.apply(&reading(&format!("a device with a name {number}"), minute, "1.5").borrowed(offset));
                offset += 1;
            }
            store.batch(Epoch(1), Offset(i64::try_from(offset).expect("small")));
            store.committed();
            assert!(store.bytes() > store.engine.bytes());
            store.engine.bytes()
        };
        [at(&mut store, 1, 0), at(&mut store, 2_000, 1), at(&mut store, 1, 600)]
    };
    let ([few, many, fewer], [_, with_squares, _]) = (bytes(""), bytes("[output]\nvariance = \"sample\"\n"));
    // Each series needs memory for at least its name, its entry in the series table and one accumulator.
    assert!((2_000 * 100..2_000 * 250).contains(&(many - few)), "{few} {many}");
    // The square of 1.5 is encoded in four bytes.
    assert!(with_squares > many + 2_000 * 4, "{many} {with_squares}");
    // The series table keeps its capacity for future series.
    assert!(fewer < many / 2, "{many} {fewer}");
}

#[test]
fn records_of_other_versions_and_other_windows_are_refused_and_change_nothing() {
    let settings = compiled("");
    let mut active = store(&settings);
    active.apply(&reading("d", 1, "1").borrowed(0));
    let batch = active.batch(Epoch(1), Offset(1));
    let entry = batch.entries().next().expect("an entry");
    let (key, value) = (entry.key.to_vec(), entry.value.expect("a value").to_vec());
    let mut standby = store(&settings);
    let mut refuse = |key: &[u8], value: &[u8]| {
        let error = standby.apply_changelog(key, Some(value)).expect_err("refused");
        standby.flush();
        assert_eq!((standby.digest(), standby.entries(), standby.series()), (0, 0, 0));
        error
    };
    let newer = [&[3], &value[1..]].concat();
    assert_eq!(refuse(&key, &newer), ChangelogError::Newer { kind: 1, version: 3 });
    assert!(matches!(refuse(&key, &value[..9]), ChangelogError::Corrupt { .. }));
    let mut other_definition = key.clone();
    other_definition[1] = 1;
    assert!(matches!(refuse(&other_definition, &value), ChangelogError::Corrupt { .. }));
    let mut other_start = key.clone();
    *other_start.last_mut().expect("bytes") += 1;
    assert!(matches!(refuse(&other_start, &value), ChangelogError::Corrupt { .. }));
    assert_eq!(standby.apply_changelog(&[200], Some(b"?")), Ok(RestoreOutcome::Unknown));
    assert_eq!(standby.apply_changelog(&key, None), Ok(RestoreOutcome::Tombstone));
    assert_eq!(standby.apply_changelog(&key, Some(&value)), Ok(RestoreOutcome::Entry));
    assert_eq!(standby.apply_changelog(&key, Some(&value)), Ok(RestoreOutcome::Entry));
    standby.flush();
    assert_eq!((standby.digest(), standby.entries()), (batch.progress.digest, 1));
}

/// The measurements page of the docs quotes these sizes.
#[test]
fn window_sizes_match_the_docs() {
    let bytes = |more: &str| {
        let settings = compiled(&format!("[window]\ngrace = \"5m\"\n{more}"));
        let mut store = store(&settings);
        for minute in 0..60 {
            let value = format!("{:.1}", 20.0 + f64::from(minute * 7 % 30) / 10.0);
            store.apply(&reading("d", i64::from(minute), &value).borrowed(usize::try_from(minute).expect("small")));
        }
        let batch = store.batch(Epoch(1), Offset(60));
        let window = batch.entries().find(|entry| entry.key[0] == 1).expect("a window");
        window.value.expect("a value").len()
    };
    let found = [
        "",
        "[output]\nvariance = \"sample\"\n",
        "[output.time_weighted_mean]\nhold = \"1d\"\n",
        "[output.increase]\n",
        "[output.percentiles]\nof = [50]\n",
        "[[input.label]]\nname = \"site\"\npointer = \"/device_id\"\n",
    ]
    .map(bytes);
    assert_eq!(found, [44, 62, 44, 44, 109, 47]);
}

#[test]
fn a_panic_amid_a_record_is_undone() {
    let settings = compiled("");
    let (mut store, mut other) = (store(&settings), store(&settings));
    for store in [&mut store, &mut other] {
        store.apply(&reading("d", 1, "1").borrowed(0));
        store.batch(Epoch(1), Offset(1));
        store.committed();
    }
    // Simulate a record with two readings that panics on the second.
    let record = reading("d", 90, "2");
    store.engine.begin_record(&settings, &record.borrowed(1));
    let time_ms = BASE_MS + 90 * MINUTE_MS;
    let first = hotspare_readings::Reading {
        device: "d",
        metric: "a",
        time_ms,
        value: 2.0,
        identity: None,
        labels: &[],
        since_ms: i64::MIN,
    };
    store.engine.apply_reading(&settings, &first);
    store.undo();
    for store in [&mut store, &mut other] {
        store.apply(&reading("d", 2, "4").borrowed(2));
    }
    assert_eq!(store.batch(Epoch(1), Offset(3)), other.batch(Epoch(1), Offset(3)));
    store.committed();
    assert_eq!(store.consumed(), 2);
}

#[test]
fn a_store_can_move_to_another_thread() {
    fn can_move<T: Send>() {}
    fn can_be_shared<T: Send + Sync>() {}
    can_move::<Store>();
    can_be_shared::<Settings>();
}
