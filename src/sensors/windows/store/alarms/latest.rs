//! Shows a record's readings to the rules that read `latest`, once the record is complete. SEMANTICS 11.
//!
//! Each part of a record decodes it from the start, and so notes its readings again. That is why they need not be stored.

use compact_str::CompactString;
use hotspare_readings::{Candidate, Outcome, Reading};

use super::AlarmRunner;
use crate::alarms::{Heard, Kind, STEP_MIN_MS, SubjectKey};

/// A reading of a metric that some rule reads as `latest`.
#[derive(Debug)]
pub(super) struct Noted {
    device: CompactString,
    /// The position among those metrics.
    metric: usize,
    time_ms: i64,
    value: f64,
    labels: Box<[u8]>,
    /// Readings with the same step time are judged together.
    step_ms: i64,
    is_untimed: bool,
    /// Whether the device has said that it has no value.
    is_missing: bool,
    reordered_until_ms: i64,
}

/// Gives the readings of one series times that never fall, so that they keep their order among those of other series.
fn set_step_times(readings: &mut [Noted], arrival_ms: i64) {
    // A single wrong time must not put off the rest of the series.
    let mut next_ms = i64::MAX;
    for reading in readings.iter_mut().rev() {
        if reading.is_untimed || reading.time_ms > arrival_ms.saturating_add(STEP_MIN_MS) {
            reading.step_ms = reading.time_ms.min(next_ms);
        }
        next_ms = reading.step_ms;
    }
    let mut newest_ms = i64::MIN;
    for reading in readings {
        newest_ms = newest_ms.max(reading.step_ms);
        reading.step_ms = newest_ms;
    }
}

impl AlarmRunner<'_> {
    /// Call it for every candidate of the record, in each part.
    #[inline(never)]
    pub(crate) fn note_candidate(&mut self, candidate: &Candidate<'_>, outcome: Outcome) {
        let (reading, is_untimed, is_missing) = match candidate.reading {
            Ok(_) if matches!(outcome, Outcome::Rejected(_) | Outcome::Duplicate) => return,
            Ok(reading) => (reading, false, false),
            Err(_) => match (candidate.missing_value(), candidate.with_time(self.time.arrival_ms())) {
                (Some(reading), _) => (reading, false, true),
                (None, Some((reading, is_missing))) => (reading, true, is_missing),
                (None, None) => return,
            },
        };
        if !is_missing || (self.settings.alarms().lets_expire(reading.metric) && candidate.is_listed_as_missing()) {
            self.note_reading(&reading, is_untimed, is_missing, candidate.reordered_until_ms());
        }
    }

    fn note_reading(&mut self, reading: &Reading<'_>, is_untimed: bool, is_missing: bool, reordered_until_ms: i64) {
        let Reading { device, metric, time_ms, value, labels, .. } = *reading;
        let Some(metric) = self.settings.alarms().latest_index(metric) else { return };
        self.state.noted.push(Noted {
            device: device.into(),
            metric,
            time_ms,
            value,
            labels: labels.into(),
            step_ms: time_ms,
            is_untimed,
            is_missing,
            reordered_until_ms,
        });
    }

    /// Shows a reading to all rules, as if it were a record of its own.
    pub(crate) fn show_alone(&mut self, reading: &Reading<'_>, outcome: Outcome) {
        self.show_reading(reading, outcome, i64::MIN);
        self.note_reading(reading, false, false, i64::MIN);
        self.show_noted();
    }

    /// Judges the noted readings, by device and step by step.
    #[inline(never)]
    pub(crate) fn show_noted(&mut self) {
        let mut noted = std::mem::take(&mut self.state.noted);
        noted.sort_by(|one, other| (&one.device, one.metric).cmp(&(&other.device, other.metric)));
        for of_device in noted.chunk_by_mut(|one, other| one.device == other.device) {
            for of_series in of_device.chunk_by_mut(|one, other| one.metric == other.metric) {
                set_step_times(of_series, self.time.arrival_ms());
            }
            of_device.sort_by_key(|reading| reading.step_ms);
            self.show_device(of_device);
        }
        noted.clear();
        self.state.noted = noted;
    }

    fn show_device(&mut self, readings: &[Noted]) {
        let device = &readings[0].device;
        let found = self.state.subjects.find(SubjectKey { device, metric: None });
        let Some(id) = found.filter(|id| self.state.subjects.get(*id).is_some()) else { return };
        let alarms = self.settings.alarms();
        let (arrival_ms, plausible_until_ms) = (self.time.arrival_ms(), self.time.plausible_until_ms());
        let (mut ignored, mut has_alarms) = (0, false);
        self.watch(id, |watch| {
            has_alarms = !watch.subject.alarms.is_empty();
            for step in readings.chunk_by(|one, other| one.step_ms == other.step_ms) {
                let mut readers = 0;
                let mut withdrawn_ms = i64::MIN;
                for &Noted { metric, time_ms, value, ref labels, is_untimed, is_missing, reordered_until_ms, .. } in
                    step
                {
                    let metric = alarms.latest_metrics().nth(metric).unwrap_or_default();
                    let reading =
                        &Reading { device, metric, time_ms, value, identity: None, labels, since_ms: i64::MIN };
                    let heard = &Heard {
                        reading,
                        arrival_ms,
                        plausible_until_ms,
                        is_history: false,
                        is_duplicate: false,
                        is_missing,
                        is_untimed,
                        reordered_until_ms,
                    };
                    if is_missing {
                        let changed = watch.withdraw(heard);
                        if changed != 0 {
                            withdrawn_ms = withdrawn_ms.max(time_ms);
                        }
                        readers |= changed;
                        continue;
                    }
                    let changed = watch.hold(heard);
                    // The series counts it, if it has a rule on readings.
                    ignored += u64::from(
                        changed == 0 && alarms.watching(Some(metric)).all(|rule| rule.kind != Kind::Readings),
                    );
                    readers |= changed;
                }
                watch.judge_latest(readers, withdrawn_ms, arrival_ms);
            }
            watch.note_gaps();
            has_alarms |= !watch.subject.alarms.is_empty();
        });
        self.counters.alarm_ignored += ignored;
        if has_alarms || alarms.has_max_age {
            self.schedule_subject(id);
        }
    }
}
