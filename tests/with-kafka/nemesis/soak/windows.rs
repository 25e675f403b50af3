//! The windows of the soak, and their comparison with the ledger.

use hotspare_fleet::ledger::fleet::{METER, Reading};
use hotspare_fleet::ledger::settings::{Definition, DrawnSettings};
use hotspare_fleet::ledger::{Ledger, Sent, Stage};
use hotspare_harness::records::Rec;
use serde_json::Value;

use super::fleet::{Kind, Series};
use super::{HOUR_MS, MINUTE_MS};

/// The recipes of the guides. Six seeds in a row cover all combinations of `emit` and `fill`.
pub fn settings(seed: u64) -> DrawnSettings {
    let window = |name, size_ms, fill_ms| Definition {
        name,
        size_ms,
        advance_ms: size_ms,
        grace_ms: 5 * MINUTE_MS,
        idle_close_ms: Some(HOUR_MS),
        idle_close_early: false,
        fill_ms,
    };
    let fill_ms = seed.is_multiple_of(2).then_some(2 * HOUR_MS);
    DrawnSettings {
        windows: vec![window("hour", HOUR_MS, fill_ms), window("three-hours", 3 * HOUR_MS, None)],
        retention_ms: None,
        outage_max_ms: None,
        emit: if seed.is_multiple_of(3) { "on_time" } else { "final" },
        dedup: false,
        increase: true,
        time_weighted_mean: true,
        variance: false,
    }
}

/// Checks that every reading is in its final windows. Returns the number of outputs that were compared.
pub fn check(seed: u64, all: &[Series], outputs: &[Rec]) -> Result<usize, String> {
    let mut outputs: Vec<Value> = outputs.iter().map(|it| it.text().parse().expect("JSON")).collect();
    let count = outputs.len();
    for series in all.iter().filter(|series| series.kind != Kind::Probe) {
        let Reading { device, partition, .. } = &series.readings[0];
        let name = format!("{METER}:{device}");
        let mut ledger = ledger(seed, series, &name);
        for mut output in outputs.extract_if(.., |it| it["device"] == *device && it["partition"] == *partition) {
            output["device"] = name.clone().into();
            ledger.publish(output.to_string().as_bytes())?;
        }
        ledger.check(*partition, Stage::Silent).map_err(|error| format!("partition {partition}: {error}"))?;
    }
    Ok(count - outputs.len())
}

fn ledger(seed: u64, series: &Series, name: &str) -> Ledger {
    let is_meter = series.kind == Kind::Meter;
    let mut versions = vec![DrawnSettings { increase: is_meter, time_weighted_mean: !is_meter, ..settings(seed) }];
    if series.has_moved {
        // The release of the device ends `fill`, so its empty windows are optional.
        versions.push(versions[0].clone());
        versions[1].windows[0].fill_ms = None;
    }
    let mut ledger = Ledger::new(versions);
    for reading in &series.readings {
        // No lag, batch, clock or outage excuses a missing reading, so the ledger takes each one as punctual.
        let arrival_ms = reading.time_ms..=reading.time_ms;
        let reading = Reading { device: name.to_owned(), ..*reading };
        ledger.record(Sent { reading, arrival_ms, offset: 0, outages_ms: 0 });
    }
    ledger
}
