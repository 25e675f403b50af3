//! Compares a series with a plain sorted map while it grows into pages and shrinks again.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use proptest::prelude::*;

use crate::aggregates::{PartSet, Point};
use crate::changelog::SeriesKey;
use crate::store::Backing;
use crate::store::ids::{EntryId, Lane};
use crate::store::open_batch::OpenBatch;
use crate::store::series::Series;
use crate::store::series::value::Value;
use crate::store::tables::EntryTable as _;
use crate::store::tables::digest::{Digest, EntryWriter};
use crate::store::tables::series::SeriesTable;
use crate::window::Accumulator;
use hotspare_readings::Identity;

type Model = BTreeMap<EntryId, Vec<u8>>;

fn window(time_ms: i64, label_bytes: usize) -> Value {
    let parts = PartSet { labels: true, ..PartSet::NONE };
    Value::Window(Accumulator::new(Point { time_ms, value: 1.0 }, &vec![b'x'; label_bytes], parts))
}

fn encoded(id: EntryId, value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(id, &mut bytes);
    bytes
}

fn assert_same(series: &Series, model: &Model, lane: Lane, around_ms: i64) {
    for time_ms in [i64::MIN, around_ms - 1, around_ms, around_ms + 7, i64::MAX] {
        let id = (lane, time_ms);
        let later: Vec<_> = model.range(id..=(lane, i64::MAX)).map(|(id, value)| (id.1, value.clone())).collect();
        let found = series.range(lane, time_ms..=i64::MAX).map(|(ms, value)| (ms, encoded((lane, ms), &value)));
        assert_eq!(found.collect::<Vec<_>>(), later);
        assert_eq!(series.first_from(lane, time_ms), later.first().map(|(ms, _)| *ms));
        let earlier = || model.range((lane, i64::MIN)..=id).map(|(id, _)| id.1);
        assert!(series.range(lane, i64::MIN..=time_ms).map(|(ms, _)| ms).eq(earlier()));
        assert_eq!(series.last_until(lane, time_ms), earlier().next_back());
        assert_eq!(series.get(id).map(|value| encoded(id, &value)).as_ref(), model.get(&id));
    }
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(48))]
    #[test]
    fn a_series_behaves_like_a_sorted_map(
        steps in prop::collection::vec((0..12, 0..2u8, 0..60i64, 1..40usize, prop::sample::select(vec![0, 0, 9, 300, 1500])), 1..60),
        in_files: bool,
    ) {
        let backing = if in_files { Backing::Files(std::env::temp_dir()) } else { Backing::Memory };
        let (mut table, mut open) = (SeriesTable::new(&super::compiled(""), &backing), OpenBatch::default());
        let (mut model, mut committed) = (Model::new(), Model::new());
        let id = table.find_or_insert("d", "m").unwrap();
        // A deduplication key keeps the series while it has no entry.
        table.restore_identity(SeriesKey { device: "d", metric: "m" }, Identity([0; 16]), Some(0));
        for (action, definition, from_ms, count, label_bytes) in steps {
            let (series, lane) = (table.load(id, &[]).unwrap(), Lane::windows(definition));
            let ids = (from_ms..).take(count).map(|time_ms| (lane, time_ms));
            match action {
                0..3 => for id in ids {
                    model.insert(id, encoded(id, &window(id.1, label_bytes)));
                    series.insert(id, window(id.1, label_bytes), &mut open);
                },
                3..8 => for id in ids.step_by(if action == 3 { 2 } else { 1 }) {
                    prop_assert_eq!(series.remove(id, &mut open).map(|value| encoded(id, &value)), model.remove(&id));
                },
                8 => {
                    table.undo();
                    model.clone_from(&committed);
                }
                _ => {
                    let (mut records, mut undo_log) = Default::default();
                    table.write_changes(&mut EntryWriter::new(&mut records, &mut undo_log, Digest::default()));
                    table.commit();
                    committed.clone_from(&model);
                }
            }
            assert_same(table.load(id, &[]).unwrap(), &model, lane, from_ms);
            let snapshot = table.snapshot(id.0, &[]).unwrap();
            assert_same(&snapshot, &committed, lane, from_ms);
            prop_assert_eq!(snapshot.len(), committed.len());
            let identity = crate::changelog::log_time_value(0).to_vec();
            let mut values = model.values().chain([&identity]);
            _ = table.try_for_each_entry(&mut |_, value| {
                assert_eq!(values.next().unwrap(), value);
                ControlFlow::Continue(())
            });
            prop_assert_eq!(values.next(), None);
        }
    }
}
