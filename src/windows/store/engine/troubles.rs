//! Notices the devices whose readings are all refused, or whose labels fail, however few they are. It changes no result.

use compact_str::CompactString;
use hotspare_readings::{Candidate, Outcome};
use hotspare_types::{AffectedDevices, DeviceTroubles};

use super::Engine;
use crate::alarms::SubjectKey;
use crate::settings::Semantics;
use crate::store::streaks::{STREAK_MIN, Streaks};

#[derive(Debug, Default)]
pub(super) struct Troubles {
    /// Counts the records in which no reading of the device has counted.
    refused: Streaks<Outcome>,
    /// With the name of the label, and the error.
    labels: Streaks<(String, String)>,
    /// The number of the record and the device that `refused` has last looked at.
    last: (u64, CompactString),
}

impl Engine {
    #[inline(always)]
    pub(super) fn note_outcome(&mut self, semantics: &Semantics, candidate: &Candidate<'_>, outcome: Outcome) {
        if outcome != Outcome::Counted || !self.troubles.refused.is_empty() {
            self.note_refusal(candidate, outcome);
        }
        if candidate.failed_label().is_some() || !self.troubles.labels.is_empty() {
            self.note_label(semantics, candidate);
        }
    }

    #[inline(never)]
    fn note_refusal(&mut self, candidate: &Candidate<'_>, outcome: Outcome) {
        let Some(device) = candidate.device() else { return };
        let Troubles { refused, last, .. } = &mut self.troubles;
        let is_known = last.0 == self.counters.records && last.1 == device;
        let key = SubjectKey { device, metric: None };
        match outcome {
            Outcome::Counted if is_known && self.record.outcomes.last() == Some(&outcome) => return,
            Outcome::Counted => refused.end(key, self.time.arrival_ms()),
            Outcome::Late | Outcome::Rejected(_) if !is_known => {
                refused.extend(key, self.time.arrival_ms(), || outcome)
            }
            _ => return,
        }
        *last = (self.counters.records, device.into());
    }

    #[inline(never)]
    fn note_label(&mut self, semantics: &Semantics, candidate: &Candidate<'_>) {
        let Ok(reading) = &candidate.reading else { return };
        let key = SubjectKey { device: reading.device, metric: None };
        let now_ms = self.time.arrival_ms();
        match candidate.failed_label() {
            Some(index) => {
                let cause = || (semantics.aggregates().labels[index].plain.clone(), candidate.why_label_failed());
                self.troubles.labels.extend(key, now_ms, cause);
            }
            None => self.troubles.labels.end(key, now_ms),
        }
    }

    pub(crate) fn device_troubles(&self) -> DeviceTroubles {
        let now_ms = self.time.arrival_ms();
        let mut troubles = DeviceTroubles::default();
        for streak in self.troubles.refused.ongoing(STREAK_MIN, now_ms) {
            troubles.refused.entry(streak.cause.label().to_owned()).or_default().add(&streak.device);
        }
        for streak in self.troubles.labels.ongoing(1, now_ms) {
            let (label, error) = &streak.cause;
            let first = || AffectedDevices { error: error.clone(), ..AffectedDevices::default() };
            troubles.failing_labels.entry(label.clone()).or_insert_with(first).add(&streak.device);
        }
        troubles
    }
}
