//! Probe readings for inputs that are too quiet to reveal an outage. Each reading closes a window and so produces an
//! output.

use std::sync::Arc;
use std::time::Duration;

use hotspare_config::Config;
use hotspare_windows::formats::InputRules;
use hotspare_windows::settings::Semantics;

use super::DrillError;
use crate::generate::shape::Shape;
use crate::generate::{Record, Source};

/// Enough devices that key hashing reaches every partition.
const DEVICES_PER_PARTITION: u32 = 16;
/// Readings per second and partition.
const RATE: f64 = 50.0;
/// A margin after the minimum event time, so that the first window is valid in every time zone.
const DAY_MS: i64 = 86_400_000;

/// Devices whose event time advances by one window with each reading.
pub(super) struct Probe {
    shape: Shape,
    semantics: Arc<Semantics>,
    /// Each device's name and next event time.
    devices: Vec<(String, i64)>,
    gap: Duration,
    sent: u32,
}

impl Probe {
    pub(super) fn new(config: &Config, drill: &str, partitions: u32) -> Result<Self, DrillError> {
        let shape = Shape::of(&config.input).map_err(|error| DrillError::Probe(error.to_string()))?;
        let count = partitions.saturating_mul(DEVICES_PER_PARTITION);
        // Event time advances quickly, so start as far in the past as the input limits allow.
        let InputRules { past_max_ms, time_min_ms, .. } = &config.semantics().input().rules;
        let since_ms = past_max_ms
            .map_or(i64::MIN, |past_ms| jiff::Timestamp::now().as_millisecond().saturating_sub(past_ms / 10 * 9));
        let first_ms = since_ms.max(time_min_ms.saturating_add(DAY_MS));
        let names = (0..count).map(|number| (shape.device(&format!("hotspare-drill-{drill}-{number}")), first_ms));
        Ok(Self {
            devices: names.collect(),
            shape,
            semantics: Arc::clone(config.semantics()),
            gap: Duration::from_secs_f64(1.0 / (RATE * f64::from(partitions.max(1)))),
            sent: 0,
        })
    }
}

impl Source for Probe {
    fn next(&mut self, record: &mut Record) -> bool {
        let count = self.devices.len().max(1);
        let Some((device, time_ms)) = self.devices.get_mut(self.sent as usize % count) else { return false };
        record.due = self.gap * self.sent;
        record.device.clone_from(device);
        record.value.clear();
        let (name, time) = (serde_json::Value::from(device.as_str()).to_string(), self.shape.time(*time_ms));
        self.shape.write(&mut record.value, &name, &time, |_, out| out.extend_from_slice(b"1"));
        // Advance the device's event time so that its next reading closes every window that this reading opened.
        let mut end_ms = *time_ms;
        for rules in self.semantics.windows() {
            rules.shape.windows_of(*time_ms, &mut |start, end| end_ms = end_ms.max(rules.due_ms(start, end)));
        }
        *time_ms = end_ms.saturating_add(1);
        self.sent += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::{Epoch, Offset, PartitionId};
    use hotspare_windows::formats::InputRecord;
    use hotspare_windows::store::Store;

    use super::*;

    #[test]
    fn each_reading_closes_a_window() {
        for window in [
            "size = \"1m\"",
            "size = \"1h\"\ngrace = \"5m\"",
            "kind = \"hopping\"\nsize = \"10m\"\nadvance = \"1m\"",
            "kind = \"session\"\ngap = \"30s\"",
            "kind = \"calendar\"\nunit = \"day\"\nzone = \"Europe/Berlin\"",
        ] {
            let text = format!(
                "[cluster]\nname = \"a\"\nvoters = 1\nexpected_slots = [\"a\"]\n[node]\nslot = \"a\"\n[kafka.properties]\n\"bootstrap.servers\" = \"b:1\"\n[input]\ntopic = \"in\"\n[window]\n{window}\n"
            );
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), text).unwrap();
            let config = hotspare_config::load(Some(file.path()), std::iter::empty(), &[]);
            let config = config.unwrap_or_else(|errors| panic!("{window}: {errors}"));
            let mut devices = Probe::new(&config, "op-7", 1).unwrap();
            let mut store = Store::new(Arc::clone(config.semantics()), PartitionId(0));
            let (mut record, count, rounds) = (Record::default(), i64::from(DEVICES_PER_PARTITION), 30);
            for offset in 0..count * rounds {
                assert!(devices.next(&mut record));
                store.apply(&InputRecord {
                    offset: Offset(offset),
                    timestamp_ms: 1_800_000_000_000,
                    key: Some(record.device.as_bytes()),
                    value: Some(&record.value),
                    headers: vec![],
                });
            }
            let progress = store.batch(Epoch(1), Offset(count * rounds)).progress;
            let final_windows = progress.counters.windows_final;
            assert_eq!(progress.counters.counted, u64::try_from(count * rounds).unwrap(), "{window}");
            assert!(final_windows >= u64::try_from(count * (rounds - 1)).unwrap(), "{window}: {final_windows}");
        }
    }
}
