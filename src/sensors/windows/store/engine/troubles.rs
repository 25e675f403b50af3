//! Notices the devices whose readings are all refused or missing, whose labels fail or whose counters stay low, however few they are.
//! It changes no result.

use std::collections::BTreeMap;

use compact_str::CompactString;
use hotspare_readings::{Candidate, Outcome, Reading};
use hotspare_types::WallTime;
use hotspare_types::sensors::{AffectedDevices, DeviceTroubles};

use super::Engine;
use crate::aggregates::CounterKind;
use crate::alarms::SubjectKey;
use crate::settings::Settings;
use crate::store::streaks::{STREAK_MIN, Streak, Streaks};

/// A lifetime total that is too low for this long will probably not return.
const LOW_NOTED_AFTER_MS: i64 = 86_400_000;

#[derive(Debug, Default)]
pub(super) struct Troubles {
    /// Counts the records in which no reading of the device has counted.
    refused: Streaks<Outcome>,
    /// With the name of the label, and the error.
    labels: Streaks<(String, String)>,
    /// With the metric, and a description of the totals.
    low_counters: Streaks<(String, String)>,
    /// The number of the record and the device that `refused` has last looked at.
    last: (u64, CompactString),
    /// Whether that device has had only missing values in that record so far. Most devices with one have others too, so the
    /// streak waits for them.
    is_last_valueless: bool,
    /// The body of the previous candidate.
    last_body: Option<u32>,
}

impl Engine {
    #[inline(always)]
    pub(super) fn note_outcome(&mut self, settings: &Settings, candidate: &Candidate<'_>, outcome: Outcome) {
        if outcome != Outcome::Counted || !self.troubles.refused.is_empty() || self.troubles.is_last_valueless {
            self.note_refusal(candidate, outcome);
        }
        self.troubles.last_body = candidate.body;
        if candidate.failed_label().is_some() || !self.troubles.labels.is_empty() {
            self.note_label(settings, candidate);
        }
    }

    #[inline(never)]
    fn note_refusal(&mut self, candidate: &Candidate<'_>, outcome: Outcome) {
        let Some(device) = candidate.device() else { return };
        let Troubles { refused, last, is_last_valueless, last_body, .. } = &mut self.troubles;
        let is_known = last.0 == self.counters.records && last.1 == device;
        if !is_known && std::mem::take(is_last_valueless) {
            refused.extend(SubjectKey { device: &last.1, metric: None }, self.time.arrival_ms(), || Outcome::Missing);
        }
        let key = SubjectKey { device, metric: None };
        match outcome {
            Outcome::Counted if is_known && self.record.outcomes.last() == Some(&outcome) => return,
            Outcome::Counted => {
                *is_last_valueless = false;
                refused.end(key, self.time.arrival_ms());
            }
            Outcome::Late | Outcome::Rejected(_) if !is_known || *is_last_valueless => {
                *is_last_valueless = false;
                refused.extend(key, self.time.arrival_ms(), || outcome);
            }
            Outcome::Missing if !is_known && candidate.missing_value().is_some() => {
                let has_counted =
                    self.record.outcomes.last() == Some(&Outcome::Counted) && *last_body == candidate.body;
                *is_last_valueless = !has_counted;
            }
            _ => return,
        }
        *last = (self.counters.records, device.into());
    }

    #[inline(never)]
    fn note_label(&mut self, settings: &Settings, candidate: &Candidate<'_>) {
        let Ok(reading) = &candidate.reading else { return };
        let key = SubjectKey { device: reading.device, metric: None };
        let now_ms = self.time.arrival_ms();
        match candidate.failed_label() {
            Some(index) => {
                let cause = || (settings.aggregates().labels[index].plain.clone(), candidate.why_label_failed());
                self.troubles.labels.extend(key, now_ms, cause);
            }
            None => self.troubles.labels.end(key, now_ms),
        }
    }

    /// `low` is the last good total of a counter that never restarts, and since when its readings have been below it.
    pub(super) fn note_counter(&mut self, reading: &Reading<'_>, low: Option<(f64, i64)>) {
        let key = SubjectKey { device: reading.device, metric: Some(reading.metric) };
        let now_ms = self.time.arrival_ms();
        match low {
            Some((level, since_ms)) if reading.time_ms - since_ms >= LOW_NOTED_AFTER_MS => {
                let describe = || format!("below {level} since {}", WallTime(since_ms));
                self.troubles.low_counters.extend(key, now_ms, || (reading.metric.to_owned(), describe()));
            }
            _ => self.troubles.low_counters.end(key, now_ms),
        }
    }

    pub(crate) fn device_troubles(&self, settings: &Settings) -> DeviceTroubles {
        let now_ms = self.time.arrival_ms();
        let mut troubles = DeviceTroubles::default();
        for streak in self.troubles.refused.ongoing(STREAK_MIN, now_ms) {
            let devices = match streak.cause {
                Outcome::Missing => troubles.valueless.get_or_insert_default(),
                cause => troubles.refused.entry(cause.label().to_owned()).or_default(),
            };
            devices.add(&streak.device);
        }
        troubles.failing_labels = by_name(self.troubles.labels.ongoing(1, now_ms));
        // The repair or a change of the settings may come long before the next reading.
        let is_still_declared = |streak: &&Streak<(String, String)>| {
            let (metric, _) = &streak.cause;
            let kind = settings.aggregates().ordered(metric).and_then(|settings| settings.counter_kind());
            kind == Some(CounterKind::NeverRestarts) && self.series.find(&streak.device, metric).is_some()
        };
        troubles.low_counters = by_name(self.troubles.low_counters.ongoing(1, now_ms).filter(is_still_declared));
        for (gap, devices) in self.alarms.subjects().gaps() {
            troubles.incomplete.entry(gap.rule.to_string()).or_default().add(&gap.metric, devices);
        }
        troubles
    }
}

/// Groups the devices by the name in the cause of their streaks.
fn by_name<'a>(streaks: impl Iterator<Item = &'a Streak<(String, String)>>) -> BTreeMap<String, AffectedDevices> {
    let mut devices = BTreeMap::new();
    for streak in streaks {
        let (name, error) = &streak.cause;
        let first = || AffectedDevices { error: error.clone(), ..AffectedDevices::default() };
        devices.entry(name.clone()).or_insert_with(first).add(&streak.device);
    }
    devices
}
