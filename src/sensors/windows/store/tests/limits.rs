//! Tests of `max_series` and `max_entries`.

use proptest::prelude::*;

use super::pair::Pair;
use super::{compiled, reading};
use hotspare_readings::Reason;

fn pair(limit: &str, more: &str) -> Pair {
    Pair::new(&compiled(&format!("[input.limits]\n{limit}\n[window]\nsize = '1m'\n{more}")))
}

/// Whether a reading of the device at that minute is counted.
fn counts(pair: &mut Pair, device: &str, minute: i64) -> bool {
    let before = pair.active.counters().counted;
    pair.apply(&reading(device, minute, "1"));
    pair.active.counters().counted > before
}

#[test]
fn new_series_wait_for_room_and_known_ones_continue() {
    let mut pair = pair("max_series = 2", "retention = '10m'");
    let readings = [("a", 0), ("b", 0), ("c", 0), ("a", 8), ("c", 12), ("b", 12)];
    assert_eq!(
        readings.map(|(device, minute)| counts(&mut pair, device, minute)),
        [true, true, false, true, true, false]
    );
    assert_eq!(pair.commit().dead_letters[0].reasons, "too_many_series=1");
    assert_eq!(pair.standby.nearest_limit().map(|limit| (limit.used, limit.max)), Some((2, 2)));
}

#[test]
fn a_series_that_fills_the_state_is_stopped_alone_and_recovers() {
    let mut pair = pair("max_entries = 10", "grace = '1h'");
    assert!(counts(&mut pair, "small", 0));
    assert_eq!((0..50).filter(|minute| counts(&mut pair, "large", *minute)).count(), 19);
    assert!(counts(&mut pair, "small", 50) && !counts(&mut pair, "new", 50));
    assert_eq!(pair.active.counters().rejected.get(Reason::StateFull), 32);
    assert!(counts(&mut pair, "large", 100) && counts(&mut pair, "new", 100));
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(64))]
    #[test]
    fn rejections_depend_neither_on_commits_nor_on_failovers(
        steps in prop::collection::vec((0..7u8, 0..3i64, 0..8u8), 0..150),
        entries in 2..30,
        more in prop::sample::select(vec![
            "",
            "retention = '9m'",
            "retention = '9m'\n[input.dedup]\nby = 'reading'\nkeep = '20m'",
            "retention = '9m'\nkind = 'hopping'\nadvance = '20s'\n[output.increase]",
        ]),
    ) {
        let new = || pair(&format!("max_series = 4\nmax_entries = {entries}"), &format!("grace = '8m'\n{more}"));
        let (mut whole, mut cut, mut minute) = (new(), new(), 0);
        for (device, step, event) in steps {
            minute += step;
            let device = device.to_string();
            prop_assert_eq!(counts(&mut whole, &device, minute), counts(&mut cut, &device, minute));
            if event < 3 {
                cut.commit();
                cut.active.apply(&reading("undone", minute + 10, "1").borrowed(0));
                cut.active.undo();
            }
            if event == 0 {
                std::mem::swap(&mut cut.active, &mut cut.standby);
            }
            prop_assert_eq!(whole.active.nearest_limit(), cut.active.nearest_limit());
        }
        prop_assert_eq!(whole.commit().progress.digest, cut.commit().progress.digest);
    }
}
