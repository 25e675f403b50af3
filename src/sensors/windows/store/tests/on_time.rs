//! The latest output of an ended window equals what its readings so far give.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::Value;

use super::pair::Pair;
use super::{BASE_MS, MINUTE_MS, Record, compiled, outputs, reading};
use crate::store::{Batch, Store};

/// Each output by the start of its window, without `final`.
fn by_start(batch: &Batch) -> impl Iterator<Item = (i64, Value)> {
    batch.outputs().map(|output| {
        let mut window: Value = serde_json::from_slice(output.value).unwrap();
        window["final"].take();
        (window["window_start_ms"].as_i64().unwrap(), window)
    })
}

/// The windows that a copy of the store gives if they all close now.
fn closed_now(store: &Store) -> BTreeMap<i64, Value> {
    let mut copy = super::store(&Arc::clone(store.settings()));
    store.for_each_entry(|key, value| drop(copy.apply_changelog(key, Some(value)).unwrap()));
    copy.flush();
    copy.close_all(|_| true, i64::MAX, |_| Ok::<_, Infallible>(())).unwrap();
    by_start(&copy.batch(hotspare_types::Epoch(1), hotspare_types::Offset(0))).collect()
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(64))]
    #[test]
    fn a_late_reading_republishes_every_window_that_it_changes(
        window in select(vec!["size = '10m'", "kind = 'hopping'\nsize = '20m'\nadvance = '5m'"]),
        grace in select(vec!["15m", "2h"]),
        readings in prop::collection::vec((0..16i64, select(vec![None, None, None, Some("0"), Some("90000"), Some("7"), Some("null")])), 1..25),
    ) {
        let aggregates = "increase.restarts = true\ntime_weighted_mean = { hold = '12m', missing_ends_hold = true }";
        let text = format!("[window]\n{window}\ngrace = '{grace}'\n[output]\nemit = 'on_time'\n{aggregates}");
        let (mut pair, mut latest) = (Pair::new(&compiled(&text)), BTreeMap::new());
        for (step, fault) in readings {
            let record = reading("d", 5 * step, fault.unwrap_or(&(1000 + step).to_string()));
            let timestamp_ms = pair.active.log_time_ms().max(BASE_MS + 1440 * MINUTE_MS);
            pair.apply(&Record { timestamp_ms, ..record });
            // The silence ends all windows.
            pair.active.raise_log_time(timestamp_ms + 20 * MINUTE_MS, usize::MAX);
            latest.extend(by_start(&pair.commit()));
            for (start_ms, wanted) in closed_now(&pair.active) {
                prop_assert_eq!(latest.get(&start_ms), Some(&wanted));
            }
        }
    }
}

#[test]
fn the_trail_of_a_working_copy_changes_no_output() {
    for window in ["size = '5h'\ngrace = '2h'", "kind = 'hopping'\nsize = '4h'\nadvance = '2h'\ngrace = '1d'"] {
        let text =
            format!("[window]\n{window}\n[output]\nemit = 'on_time'\nincrease = {{}}\ntime_weighted_mean.hold = '1h'");
        let [mut kept, mut dropped] = [(); 2].map(|()| Pair::new(&compiled(&text)));
        for step in 0..400 {
            let minute = if step % 7 == 0 { step - step * step % 90 } else { step };
            let record = reading("d", minute, &(if step % 11 == 0 { 0 } else { 1000 + minute }).to_string());
            let [found, wanted] = [&mut kept, &mut dropped].map(|pair| {
                pair.apply(&Record { timestamp_ms: BASE_MS + 1440 * MINUTE_MS, ..record.clone() });
                outputs(&pair.commit())
            });
            assert_eq!(found, wanted, "{window}, step {step}");
            dropped.active.undo();
        }
        assert!(kept.cost.active_steps < dropped.cost.active_steps);
    }
}
