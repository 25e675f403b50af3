//! Tests of records that are applied in parts.

use proptest::prelude::*;

use super::pair::Pair;
use super::{BASE_MS, MINUTE_MS, Record, outputs, semantics};

proptest! {
    #![proptest_config(hotspare_types::testing::cases(64))]
    #[test]
    fn parts_with_commits_and_failovers_between_them_change_no_result(
        steps in prop::collection::vec((prop::sample::select(vec![1, 1, 1, 2, -12, 30]), 0..8usize), 1..50),
        windows_max in 1..4u64,
        more in prop::sample::select(vec![
            "",
            "kind = 'hopping'\nadvance = '20s'\n[input.dedup]\nby = 'reading'",
            "idle_close = '9d'\nfill = '1h'\n[output.increase]",
        ]),
    ) {
        let settings = semantics(&format!("[window]\nsize = '1m'\ngrace = '10m'\n{more}"));
        let (mut whole, mut parts, mut time_ms) = (Pair::new(&settings), Pair::new(&settings), BASE_MS);
        for (offset, (minutes, event)) in steps.into_iter().enumerate() {
            time_ms += minutes * MINUTE_MS;
            let a = if event % 3 == 0 { "\"bad\"" } else { "1" };
            let value = format!(r#"{{"device_id":"d","ts":{time_ms},"a":{a},"b":{offset}}}"#);
            let record = Record { timestamp_ms: time_ms, value: Some(value) };
            whole.apply(&record);
            let (wanted, mut found) = (whole.commit(), Vec::new());
            let last = loop {
                parts.active.apply_part(&record.borrowed(offset), windows_max);
                if event == 1 {
                    parts.active.batch(hotspare_types::Epoch(1), hotspare_types::Offset(0));
                    parts.active.committed();
                    parts.active.revert_commit();
                } else {
                    parts.active.undo();
                }
                parts.active.apply_part(&record.borrowed(offset), windows_max);
                let batch = parts.commit();
                prop_assert!(batch.outputs().len() as u64 <= windows_max);
                prop_assert_eq!(parts.standby.recompute_digest(), batch.progress.digest);
                found.extend(outputs(&batch));
                if event < 4 {
                    std::mem::swap(&mut parts.active, &mut parts.standby);
                }
                if !parts.active.is_mid_record() {
                    break batch;
                }
            };
            prop_assert_eq!((found, last.dead_letters), (outputs(&wanted), wanted.dead_letters));
            prop_assert_eq!((last.progress.digest, last.progress.counters), (wanted.progress.digest, wanted.progress.counters));
        }
    }
}
