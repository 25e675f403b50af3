//! Queries see the last commit and never the open batch.

use proptest::prelude::*;

use super::*;
use crate::store::{Cursor, Query, StaleCursor};

fn found(store: &Store, query: &Query) -> (Vec<String>, Option<Cursor>) {
    let found = store.find_open(query).expect("a cursor of this state");
    (found.windows().map(|window| window.text).collect(), found.next)
}

/// Collects the windows of all pages.
fn pages(store: &Store, windows_max: usize) -> Vec<String> {
    let mut query = Query { windows_max, ..Query::default() };
    let mut all = Vec::new();
    loop {
        let (windows, next) = found(store, &query);
        all.extend(windows);
        if next.is_none() {
            all.sort_unstable();
            return all;
        }
        query.from = next;
    }
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(256))]
    #[test]
    fn queries_see_the_last_commit(
        steps in prop::collection::vec((0usize..6, 0i64..200, 0u8..8), 1..80),
        keeps: bool,
        windows_max in 1usize..5,
    ) {
        let settings = compiled(if keeps { "[window]\nretention = \"30d\"\n" } else { "[output]\nemit = \"changes\"\n" });
        let (mut store, mut committed) = (store(&settings), Vec::new());
        for (offset, (device, minute, act)) in steps.into_iter().enumerate() {
            store.apply(&reading(&format!("d{device}"), minute, "1.5").borrowed(offset));
            match act {
                0 => store.undo(),
                1 | 2 => {
                    store.batch(Epoch(1), Offset(i64::try_from(offset).expect("small") + 1));
                    store.committed();
                    committed = store.open_windows();
                    committed.sort_unstable();
                }
                _ => {}
            }
            prop_assert_eq!(&pages(&store, windows_max), &committed);
            let query = Query { device: Some("d3".to_owned()), windows_max: 1000, ..Query::default() };
            let of_device: Vec<_> = committed.iter().filter(|text| text.contains("\"d3\"")).cloned().collect();
            let (mut windows, _) = found(&store, &query);
            windows.sort_unstable();
            prop_assert_eq!(windows, of_device);
        }
    }
}

#[test]
fn a_query_may_name_a_metric_and_a_cursor_belongs_to_one_state() {
    let settings = compiled("");
    let mut here = store(&settings);
    let text = format!("{{\"device_id\":\"d\",\"ts\":{BASE_MS},\"a\":1,\"b\":2}}");
    here.apply(&Record { timestamp_ms: BASE_MS, value: Some(text) }.borrowed(0));
    here.batch(Epoch(1), Offset(1));
    here.committed();
    let metric = |metric: &str| {
        let query = Query { metric: Some(metric.to_owned()), windows_max: 10, ..Query::default() };
        found(&here, &query).0.len()
    };
    assert_eq!([metric("a"), metric("b"), metric("c")], [1, 1, 0]);
    let query = Query { windows_max: 1, ..Query::default() };
    let (windows, next) = found(&here, &query);
    assert_eq!((windows.len(), next.is_some()), (1, true));
    let other = store(&settings);
    assert_eq!(other.find_open(&Query { from: next, ..query }).map(|_| ()), Err(StaleCursor));
}
