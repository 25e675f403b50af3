//! Resets of devices, corrected mappings and further aggregates.

use std::sync::Arc;

use hotspare_machine::state_machine::StateMachine as _;
use hotspare_readings::InputRecord;
use hotspare_types::{Epoch, Offset, OperationId, PartitionId};
use serde_json::{Value, json};

use crate::changelog::Progress;
use crate::settings::{DeviceReset, Settings};
use crate::store::{RestoreOutcome, Store};

/// 2024-01-01T00:00Z.
const BEGIN_MS: i64 = 1_704_067_200_000;
const MINUTE_MS: i64 = 60_000;

fn settings(text: &str) -> Settings {
    let settings = Settings::from_toml(&format!("[input]\ntopic = 't'\nlimits.max_future = 'off'\n{text}")).unwrap();
    Arc::unwrap_or_clone(Arc::new(settings).without_window_defaults())
}

/// A partition that restores its state from the whole changelog after each commit.
struct Partition {
    store: Store,
    changelog: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    outputs: Vec<Value>,
}

impl Partition {
    fn new(text: &str) -> Self {
        Self { store: Store::new(Arc::new(settings(text)), PartitionId(0)), changelog: Vec::new(), outputs: Vec::new() }
    }

    fn commit(&mut self) {
        let batch = self.store.seal(Epoch(1), Offset(0));
        self.outputs.extend(batch.outputs().map(|output| serde_json::from_slice::<Value>(output.value).unwrap()));
        self.changelog.extend(batch.entries().map(|entry| (entry.key.to_vec(), entry.value.map(<[u8]>::to_vec))));
        self.changelog.push((Progress::key().to_vec(), Some(batch.progress.encode())));
        let recorded = Settings::from_serialized(&self.store.settings().serialized()).unwrap();
        assert_eq!(recorded.hash(), batch.progress.semantics_hash);
        self.store = Store::new(Arc::new(recorded), PartitionId(0));
        for (key, value) in &self.changelog {
            self.store.apply_changelog(key, value.as_deref()).unwrap();
        }
        assert_eq!(self.store.digest(), batch.progress.digest);
    }

    fn send(&mut self, record: &Value) {
        let text = record.to_string();
        let value = Some(text.as_bytes());
        self.store.apply(&InputRecord {
            offset: Offset(0),
            timestamp_ms: BEGIN_MS,
            key: None,
            value,
            headers: Vec::new(),
        });
        self.commit();
    }

    /// Sends the readings of a meter that grows by 1 a minute.
    fn feed(&mut self, minutes: &[i64]) {
        minutes.iter().for_each(|minute| self.send(&reading(*minute)));
    }

    fn change(&mut self, text: &str) {
        self.store.apply_change(self.store.plan_reconfiguration(&settings(text), Offset(0)).unwrap());
        self.commit();
    }

    /// Returns whether the reset changed anything. Its first commit fails.
    fn reset(&mut self, operation: u64, minute: i64) -> bool {
        let reset =
            DeviceReset { operation: OperationId(operation), device: "a".into(), to_ms: BEGIN_MS + minute * MINUTE_MS };
        let plan = self.store.plan_reset(&reset, Offset(0)).unwrap();
        let Some(next) = plan.settings.filter(|next| next.hash() != self.store.settings().hash()) else {
            return false;
        };
        let before = self.store.digest();
        self.store.apply_change(Arc::clone(&next));
        self.store.seal(Epoch(1), Offset(0));
        self.store.unseal();
        assert_eq!(self.store.recompute_digest(), before);
        self.store.apply_change(next);
        self.commit();
        true
    }

    /// The start in minutes and one field of each output.
    fn published(&self, field: &str) -> Value {
        let row = |it: &Value| json!([(it["window_start_ms"].as_i64().unwrap() - BEGIN_MS) / MINUTE_MS, it[field]]);
        self.outputs.iter().map(row).collect()
    }
}

fn reading(minute: i64) -> Value {
    json!({"device_id": "a", "ts": BEGIN_MS + minute * MINUTE_MS, "value": 1000 + minute})
}

#[test]
fn after_a_reset_readings_count_again_and_windows_that_had_begun_stay_closed() {
    for (text, field, wanted) in [
        ("", "count", json!([[0, 2], [60, 2], [120, 1]])),
        ("[output.increase]", "increase", json!([[0, 10], [60, 80], [120, 30]])),
        (
            "[window]\nkind = 'hopping'\nadvance = '30m'",
            "count",
            json!([[-30, 2], [0, 2], [30, 2], [60, 2], [90, 2], [120, 1]]),
        ),
        ("[window]\nkind = 'session'\ngap = '35m'", "count", json!([[10, 2], [40, 4]])),
        ("[window]\nidle_close = '1h'\nfill = '1h'", "count", json!([[0, 2], [60, 0], [60, 2], [120, 1]])),
    ] {
        let mut partition = Partition::new(text);
        partition.feed(&[10, 20, 190, 22]);
        assert!(partition.reset(1, 25) && !partition.reset(2, 26), "{text}");
        partition.feed(&[40, 70, 100, 130, 185]);
        assert!(!partition.reset(1, 25), "a successor does not repeat it");
        assert_eq!(partition.published(field), wanted, "{text}");
        assert!(partition.store.open_windows().iter().all(|open| open.contains("\"count\":1,")), "{text}");
    }
}

#[test]
fn a_reset_keeps_a_long_window_open_and_an_earlier_time_reopens_the_current_one() {
    let mut partition = Partition::new("[[window]]\nname = 'hour'\n[[window]]\nname = 'day'\nsize = '1d'");
    partition.feed(&[70, 300]);
    assert!(partition.reset(1, 59));
    partition.feed(&[80, 90, 1440]);
    assert_eq!(partition.published("count"), json!([[60, 1], [60, 2], [0, 4]]));
}

#[test]
fn a_standby_with_the_old_settings_applies_every_record_of_the_first_reset() {
    let mut partition = Partition::new("");
    partition.feed(&[10, 190]);
    assert!(partition.reset(1, 25));
    let mut standby = Partition::new("").store;
    for (key, value) in &partition.changelog {
        assert_ne!(standby.apply_changelog(key, value.as_deref()).unwrap(), RestoreOutcome::Unknown);
    }
    assert_eq!(standby.digest(), partition.store.digest());
}

#[test]
fn a_reset_does_not_reopen_a_window_that_closed_before_series_entries_began() {
    let mut partition = Partition::new("");
    partition.feed(&[10, 20, 190]);
    partition.change("[output.increase]");
    assert!(partition.reset(1, 25));
    partition.feed(&[40, 130]);
    assert_eq!(partition.published("count"), json!([[0, 2]]));
}

#[test]
fn a_meter_whose_clock_stayed_ahead_for_hours_counts_again() {
    let mut partition = Partition::new("[output.increase]");
    partition.feed(&[10, 130, 150, 190, 250]);
    assert!(partition.reset(1, 65));
    partition.outputs.clear();
    partition.feed(&[125, 140, 185, 245]);
    assert_eq!(partition.published("increase"), json!([[120, 15], [180, 45]]));
}

#[test]
fn a_corrected_scale_begins_with_the_next_window_even_within_one_record() {
    let text = |scale| {
        format!("records = ''\nvalue = [{{ name = 'e', pointer = '/value', scale = {scale} }}]\n[output.increase]")
    };
    let mut partition = Partition::new(&text(10));
    partition.send(&json!([reading(10)]));
    partition.change(&text(1));
    partition.send(&json!([reading(50), 7, reading(70), reading(80)]));
    partition.send(&json!([reading(130), reading(5)]));
    assert_eq!(partition.published("mean"), json!([[0, 10_300], [60, 1075]]));
    assert_eq!(partition.published("increase"), json!([[0, 400], [60, 10]]));
    let counters = partition.store.counters();
    assert_eq!((counters.counted, counters.late, counters.consumed()), (5, 1, 7));
}

#[test]
fn a_mapping_that_read_nothing_is_replaced_at_once() {
    let mut partition = Partition::new("time.pointer = '/time'");
    partition.feed(&[10]);
    partition.change("");
    partition.feed(&[20, 70]);
    assert_eq!(partition.published("count"), json!([[0, 1]]));
}

#[test]
fn further_aggregates_begin_with_the_next_window_and_outlast_a_long_history() {
    let more = "[output]\nvariance = 'population'\nincrease = {}\npercentiles.of = [100]\n";
    let mut partition = Partition::new("");
    partition.feed(&[10, 50]);
    partition.change(more);
    let rebased = partition.store.settings().rebased("t").unwrap();
    partition.store.reconfigure(Arc::new(rebased));
    partition.feed(&[30, 70, 80, 130]);
    for (field, first, second) in [("count", json!(3), 2), ("variance", Value::Null, 25), ("increase", Value::Null, 30)]
    {
        assert_eq!(partition.published(field), json!([[0, first], [60, second]]), "{field}");
    }
    assert!(partition.outputs[0]["p100"].is_null() && partition.outputs[1]["p100"].is_number());
}
