//! The facts about time stay bounded.

use std::sync::Arc;

use hotspare_machine::record::InputRecord;
use hotspare_machine::state_machine::{Arrival, StateMachine, Timers};
use hotspare_types::{Epoch, Offset, PartitionId};

use crate::changelog::Fact;
use crate::settings::Settings;
use crate::store::tables::facts::FACTS_MAX;
use crate::store::{SeriesCost, Store};

const STEP_MS: i64 = 1_100;

/// Reads records with these delays, and checks that each arrival is right within a second.
fn read(delays_ms: impl Iterator<Item = i64>) -> Store {
    let settings = "[input]\ntopic = 't'\n[[alarm]]\nname = 'warm'\nraise = 'value > 50'\nfor = '1m'";
    let mut store = Store::new(Arc::new(Settings::from_toml(settings).unwrap()), PartitionId(0));
    for (offset, delay_ms) in (0..).map(Offset).zip(delays_ms) {
        let now_ms = 1_704_067_200_000 + offset.0 * STEP_MS;
        let timestamp_ms = now_ms - delay_ms;
        assert!(store.advance_time(Arrival { offset, timestamp_ms, is_append_time: false, now_ms }, usize::MAX));
        store.apply(&InputRecord { offset, timestamp_ms, key: None, value: None, headers: Vec::new() });
        assert!(store.engine.time().arrival_ms().abs_diff(now_ms) <= 1_000, "{offset}");
        store.seal(Epoch(1), Offset(offset.0 + 1));
    }
    store
}

fn arrivals(store: &Store) -> usize {
    store.facts().filter(|(fact, _)| matches!(fact, Fact::Arrival(_))).count()
}

#[test]
fn a_steady_delay_needs_few_facts_and_its_end_is_noticed() {
    let delays_ms =
        [2_000, 3_600_000, 0, 7_400].into_iter().flat_map(|base_ms| (0..1_000).map(move |n| base_ms + n * 37 % 400));
    assert!(arrivals(&read(delays_ms)) <= 15);
}

#[test]
fn facts_stay_within_their_limit_and_the_estimate() {
    let store = read([2_000, 9_000].into_iter().cycle().take(FACTS_MAX + 500));
    assert_eq!((arrivals(&store), store.replay_from()), (FACTS_MAX, Offset(500)));
    assert!(store.entries() as f64 <= SeriesCost::of_facts(store.settings(), STEP_MS as f64).entries);
}
