//! What a change of settings adds is right from its first whole window on.

use std::collections::BTreeSet;

use hotspare_types::Offset;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::Value;

use super::pair::Pair;
use super::{BASE_MS, MINUTE_MS, Record, compiled};

const HOUR: &str = "[[window]]\nname = 'hour'\n";
const MEAN: &str = "[output.time_weighted_mean]\nhold = '1d'\ncovered = true\n";
const INCREASE: &str = "[output.increase]\n";
const VALUE: &str = "[[input.value]]\nname = 'c'\npointer = '/c'\n";

/// Returns the final outputs of the windows that start after the reading before which the settings change.
fn run(settings: [&str; 2], minutes: &[i64], change_at: usize) -> BTreeSet<String> {
    let (mut pair, mut found) = (Pair::new(&compiled(settings[0])), BTreeSet::new());
    let newest_ms = BASE_MS + minutes[..change_at].iter().max().unwrap() * MINUTE_MS;
    for (index, minute) in minutes.iter().chain(&[5000]).enumerate() {
        if index == change_at {
            let next = pair.active.plan_reconfiguration(&compiled(settings[1]), Offset(0)).unwrap();
            pair.standby.reconfigure(std::sync::Arc::clone(&next));
            pair.active.apply_change(next);
        }
        let (time_ms, value) = (BASE_MS + minute * MINUTE_MS, 1000 + minute);
        let value = format!(r#"{{"device_id":"d","ts":{time_ms},"a":{value},"c":{value}}}"#);
        pair.apply(&Record { timestamp_ms: time_ms, value: Some(value) });
        let windows: Vec<Value> = pair.commit().outputs().map(|it| serde_json::from_slice(it.value).unwrap()).collect();
        found
            .extend(windows.iter().filter(|it| it["window_start_ms"].as_i64() > Some(newest_ms)).map(Value::to_string));
        std::mem::swap(&mut pair.active, &mut pair.standby);
    }
    found
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(64))]
    #[test]
    fn an_added_window_or_aggregate_gives_what_it_would_have_given_from_the_beginning(
        added in select(vec![
            "size = '3h'",
            "size = '10m'",
            "size = '2h'\ngrace = '1h'",
            "kind = 'hopping'\nsize = '2h'\nadvance = '30m'",
            "kind = 'calendar'\nunit = 'day'\nzone = 'Europe/Berlin'\nstarts_at = ['06:00', '09:00']",
        ]),
        grace in select(vec!["0s", "3h"]),
        (has_window, aggregates) in (any::<bool>(), select(vec![&[MEAN, INCREASE][..], &[MEAN], &[INCREASE], &[]])),
        steps in prop::collection::vec(select(vec![10, 10, 30, 60, 200]), 2..20),
        change_at in any::<prop::sample::Index>(),
    ) {
        let minutes: Vec<_> = steps.iter().scan(0, |minute, step| { *minute += step; Some(*minute) }).collect();
        let (first, added) = (format!("{HOUR}grace = '{grace}'\n"), format!("[[window]]\nname = 'added'\n{added}\n"));
        let before = format!("{first}{}{}", if has_window { &added } else { "" }, aggregates.concat());
        let after = format!("{first}{added}{MEAN}{INCREASE}");
        let change_at = 1 + change_at.index(minutes.len() - 1);
        prop_assert_eq!(run([&before, &after], &minutes, change_at), run([&after, &after], &minutes, change_at));
    }
}

#[test]
fn an_added_value_starts_from_its_readings_before_the_first_window() {
    for window in ["", "kind = 'hopping'\nadvance = '30m'\n"] {
        for minutes in [[5, 10, 20, 70, 110, 130], [5, 20, 30, 60, 120, 180]] {
            let before = format!("{HOUR}{window}{MEAN}{INCREASE}");
            let after = format!("{VALUE}{before}");
            let found = run([&before, &after], &minutes, 1);
            assert!(found.iter().any(|window| window.contains(r#""metric":"c""#)));
            assert_eq!(found, run([&after, &after], &minutes, 1), "{window} {minutes:?}");
        }
    }
}
