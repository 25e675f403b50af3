//! The devices that have only some of the metrics that a rule reads as `latest`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Enough to meet a device twice, if a good part of them is split across partitions.
const SAMPLE_MAX: usize = 8;

/// By the first metric that they lack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncompleteDevices(BTreeMap<String, Lacking>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Lacking {
    /// A device counts once in each partition.
    count: u64,
    /// Those whose names have the smallest hashes, so that all partitions choose the same.
    sample: Vec<String>,
}

impl IncompleteDevices {
    /// `devices` must come in order of the XXH3 hashes of their names.
    pub fn add<'a>(&mut self, metric: &str, devices: impl ExactSizeIterator<Item = &'a str>) {
        let count = devices.len() as u64;
        self.0.insert(
            metric.to_owned(),
            Lacking { count, sample: devices.take(SAMPLE_MAX).map(str::to_owned).collect() },
        );
    }

    /// Adds the devices of other partitions.
    pub fn merge(&mut self, other: &Self) {
        for (metric, other) in &other.0 {
            let Lacking { count, sample } = self.0.entry(metric.clone()).or_default();
            *count = count.saturating_add(other.count);
            sample.extend_from_slice(&other.sample);
            sample.sort_by_key(|device| xxh3_64(device.as_bytes()));
            sample.dedup();
            sample.truncate(SAMPLE_MAX);
        }
    }

    /// A device that lacks one metric in one partition, and another in another.
    #[must_use]
    pub fn split_device(&self) -> Option<&str> {
        let mut devices: Vec<_> = self.0.values().flat_map(|lacking| &lacking.sample).collect();
        devices.sort_unstable();
        devices.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0].as_str())
    }

    #[must_use]
    pub fn describe(&self, rule: &str) -> String {
        let counts = self.0.iter().map(|(metric, Lacking { count, sample })| {
            let example = sample.first().map_or("", String::as_str);
            match count {
                1 => format!("device {example:?} has no {metric:?}"),
                _ => format!("{count} devices, such as {example:?}, have no {metric:?}"),
            }
        });
        let advice = match self.split_device() {
            Some(device) => format!(
                "The metrics of {device:?} are in different partitions, and a rule sees only one. Repair: send all readings of a device to \
                 one topic, with the device as the key"
            ),
            None => "That ends with their next reading of it. Repair: if they never send it, leave them out with only"
                .to_owned(),
        };
        let counts = Vec::from_iter(counts).join("; ");
        format!("alarm rule {rule} raises nothing for devices that have only some of its metrics: {counts}. {advice}")
    }
}
