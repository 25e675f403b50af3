use std::convert::Infallible;

use hotspare_types::PartitionId;

use super::*;

/// The final outputs, and the offsets of the dead letters.
#[derive(Debug, Default, PartialEq)]
struct Results(Vec<String>, Vec<Offset>);

impl Host for Results {
    type Error = Infallible;

    fn take(&mut self, _: &Store, batch: &Batch) -> Result<(), Infallible> {
        self.0.extend(batch.outputs().map(|output| String::from_utf8_lossy(output.value).into_owned()));
        self.1.extend(batch.dead_letters.iter().map(|letter| letter.offset));
        Ok(())
    }

    fn supply_schemas(&mut self, _: &mut Store, _: &InputRecord<'_>) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Replays a reading each second, whose value is its offset. The record at `poisoned` panics after it has changed the state.
fn replay(commits: Commits, poisoned: i64) -> Results {
    let settings = "[input]\ntopic = 't'\ndevice = { from = 'key' }\ndedup = { by = 'header:id', keep = '1h' }\n[window]\nsize = '10s'";
    let store = Store::new(Arc::new(Settings::from_toml(settings).unwrap()), PartitionId(0));
    let mut replay = Replay::new(store, commits);
    let mut results = Results::default();
    for offset in 0..20 {
        let timestamp_ms = 1_700_000_000_000 + offset * 1000;
        if offset == 5 {
            let Ok(()) = replay.fact(Offset(offset), TimeFact::LogTime(timestamp_ms), &mut results);
        }
        let (id, value) = (offset.to_string(), format!(r#"{{"ts":{timestamp_ms},"value":{offset}}}"#));
        let headers = vec![("id".into(), Some(id.as_bytes()))];
        let record = InputRecord {
            offset: Offset(offset),
            timestamp_ms,
            key: Some(b"a"),
            value: Some(value.as_bytes()),
            headers,
        };
        let Ok(()) = replay.record_with(&record, &mut results, |store| {
            store.apply(&record);
            assert_ne!(offset, poisoned);
        });
    }
    let Ok(()) = replay.close(|_| true, i64::MAX, &mut results);
    results
}

#[test]
fn a_record_that_panics_is_rejected_and_all_others_count_once() {
    for poisoned in 0..20 {
        let results = replay(Commits::WhenFull, poisoned);
        let sums =
            results.0.iter().map(|text| serde_json::from_str::<serde_json::Value>(text).unwrap()["sum"].as_f64());
        let sum_of = |offsets: std::ops::Range<i64>| Some(offsets.filter(|it| *it != poisoned).sum::<i64>() as f64);
        assert_eq!(Vec::from_iter(sums), [sum_of(0..10), sum_of(10..20)]);
        assert_eq!(results.1, [Offset(poisoned)]);
        assert_eq!(results, replay(Commits::EachStep, poisoned));
    }
}
