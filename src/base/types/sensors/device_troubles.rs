//! The devices for which something keeps going wrong. They give notes in the status.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::IncompleteDevices;

const EXAMPLES_MAX: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceTroubles {
    /// The devices whose recent readings were all late or rejected, by reason.
    pub refused: BTreeMap<String, AffectedDevices>,
    /// The devices whose recent values were all missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valueless: Option<AffectedDevices>,
    /// The devices for which the expression of a label fails, by label.
    pub failing_labels: BTreeMap<String, AffectedDevices>,
    /// The devices with a counter in `never_restarts` that has been below its last good total for a day, by metric.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub low_counters: BTreeMap<String, AffectedDevices>,
    /// The devices that have only some of the metrics that a rule reads as `latest`, by rule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub incomplete: BTreeMap<String, IncompleteDevices>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AffectedDevices {
    /// A lower bound.
    pub count: u64,
    pub examples: Vec<String>,
    /// The error of the first example, if there is one.
    pub error: String,
}

impl DeviceTroubles {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.refused.is_empty()
            && self.valueless.is_none()
            && self.failing_labels.is_empty()
            && self.low_counters.is_empty()
            && self.incomplete.is_empty()
    }

    pub fn describe_low_counters(&self) -> impl Iterator<Item = String> {
        self.low_counters.iter().map(|(metric, devices)| {
            format!(
                "metric {metric:?} is in never_restarts, and has counted nothing for a day for {devices}; the first has been {}. Repair: if \
                 the meter was replaced, run hotspare forget-device DEVICE. That also clears the device's alarms, costs its other counters one step, and publishes its open \
                 windows now, so each can be published a second time",
                devices.error
            )
        })
    }

    #[must_use]
    pub fn describe_valueless(&self) -> Option<String> {
        Some(format!(
            "all recent values of {} are missing, so no window counts them and no condition sees them. Repair: check the sensors; \
             a silent rule with sign_of_life = \"counted_reading\" raises an alarm for this",
            self.valueless.as_ref()?
        ))
    }

    /// Adds the devices of other partitions.
    pub fn merge(&mut self, other: &Self) {
        if let Some(devices) = &other.valueless {
            self.valueless.get_or_insert_default().merge(devices);
        }
        let pairs = [
            (&mut self.refused, &other.refused),
            (&mut self.failing_labels, &other.failing_labels),
            (&mut self.low_counters, &other.low_counters),
        ];
        for (own, other) in pairs {
            for (cause, devices) in other {
                own.entry(cause.clone()).and_modify(|known| known.merge(devices)).or_insert_with(|| devices.clone());
            }
        }
        for (rule, devices) in &other.incomplete {
            self.incomplete.entry(rule.clone()).or_default().merge(devices);
        }
    }
}

impl AffectedDevices {
    pub fn add(&mut self, device: &str) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(device.to_owned());
        }
    }

    fn merge(&mut self, other: &Self) {
        self.count = self.count.saturating_add(other.count);
        self.examples.extend_from_slice(&other.examples);
        self.examples.truncate(EXAMPLES_MAX);
    }
}

impl fmt::Display for AffectedDevices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.examples.iter().map(|name| format!("{name:?}"))).join(", ");
        match self.count {
            1 => write!(f, "device {names}"),
            count => write!(f, "at least {count} devices (such as {names})"),
        }
    }
}
