//! Results depend neither on the order of readings within the grace nor on batch boundaries.

use hotspare_types::{Epoch, Offset};
use proptest::prelude::*;

use super::{BASE_MS, MINUTE_MS, Record, compiled, reading, store};

/// The time span of the readings in minutes. The grace is equally long, so no order makes a reading late.
const SPREAD: i64 = 180;

fn window() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec![
        "size = \"1h\"\n",
        "kind = \"hopping\"\nsize = \"1h\"\nadvance = \"25m\"\n",
        "kind = \"session\"\ngap = \"12m\"\n",
        "kind = \"calendar\"\nunit = \"hour\"\nzone = \"Asia/Kathmandu\"\n",
    ])
}

/// Generates (device, time in milliseconds, value). Times are unique, because input order would break ties.
fn readings() -> impl Strategy<Value = Vec<(u8, i64, f64)>> {
    let times = prop::collection::btree_set(0..SPREAD * MINUTE_MS, 1..60);
    let value = prop_oneof![
        (-500i32..500).prop_map(|tenths| f64::from(tenths) / 10.0),
        prop::sample::select(vec![1e300, -1e300, 1e-300, 0.1, f64::MAX]),
    ];
    times.prop_flat_map(move |times| {
        let count = times.len();
        let rest = (prop::collection::vec(0u8..3, count), prop::collection::vec(value.clone(), count));
        rest.prop_map(move |(devices, values)| {
            let times = times.iter().copied();
            devices
                .into_iter()
                .zip(times)
                .zip(values)
                .map(|((device, time_ms), value)| (device, time_ms, value))
                .collect()
        })
    })
}

/// Applies the readings in batches and then closes all windows. Returns the final outputs and the number of counted
/// readings.
fn results(window: &str, readings: &[(u8, i64, f64)], batch: usize) -> (Vec<String>, u64) {
    let settings = compiled(&format!(
        "[input.limits]\nmax_future = \"off\"\n[window]\n{window}grace = \"{SPREAD}m\"\n[output]\nvariance = \"sample\"\n\
         [output.time_weighted_mean]\nhold = \"50m\"\n[output.increase]\nmax_step = 60\n[output.percentiles]\nof = [10, 50, 100]\n"
    ));
    let mut store = store(&settings);
    let records = readings.iter().map(|(device, time_ms, value)| Record {
        timestamp_ms: BASE_MS,
        value: Some(format!("{{\"device_id\":\"{device}\",\"ts\":{},\"a\":{value:e}}}", BASE_MS + time_ms)),
    });
    let ends = (0..3).map(|device| reading(&device.to_string(), 10 * SPREAD, "0"));
    let mut outputs = Vec::new();
    for (offset, record) in records.chain(ends).enumerate() {
        store.apply(&record.borrowed(offset));
        if offset % batch == batch - 1 || offset >= readings.len() {
            let next = Offset(i64::try_from(offset).expect("small") + 1);
            outputs.extend(super::outputs(&store.batch(Epoch(1), next)));
            store.committed();
        }
    }
    let texts = outputs.into_iter().map(|(_, text)| String::from_utf8(text).expect("text"));
    (texts.collect(), store.counters().counted)
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(256))]
    #[test]
    fn any_permutation_within_the_grace_and_any_batches_give_the_same_bytes(
        window in window(),
        (readings, permuted) in readings().prop_flat_map(|all| (Just(all.clone()), Just(all).prop_shuffle())),
        batches in (1usize..70, 1usize..70),
    ) {
        let (wanted, counted) = results(window, &readings, batches.0);
        prop_assert!(counted == readings.len() as u64 + 3 && !wanted.is_empty());
        prop_assert_eq!(results(window, &permuted, batches.1), (wanted, counted));
    }
}
