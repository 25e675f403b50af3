//! Applies input records. A record that changes or closes very many windows can be applied in parts, with commits between them.

use std::sync::Arc;

use hotspare_readings::{Candidate, Fault, InputRecord, Outcome, Reader, TimeOrder};
use hotspare_types::PartitionId;
use hotspare_types::sensors::rejection::IdleLosses;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Engine;
use super::dead_letter::DeadLetterBuilder;
use super::explain::AppliedCandidate;
use super::overdue::Dependencies;
use crate::alarms::STEP_MIN_MS;
use crate::changelog::UnfinishedRecord;
use crate::settings::Settings;
use crate::store::alarms::ClosedBy;

impl Engine {
    /// Applies a record, or its next part of up to `windows_max` outputs.
    pub(crate) fn apply_part(
        &mut self,
        settings: &Settings,
        reader: &mut Reader,
        record: &InputRecord<'_>,
        windows_max: u64,
        mut watch: impl FnMut(AppliedCandidate<'_>),
    ) {
        self.begin_record(settings, record);
        self.record.part.begin(windows_max);
        self.record.outcomes.clear();
        self.alarms.clear_noted();
        if self.is_mid_record() {
            self.resume(settings, record);
        }
        let bounded = (self.time.timestamp_ms() != record.timestamp_ms)
            .then(|| InputRecord { timestamp_ms: self.time.timestamp_ms(), ..record.clone() });
        let decoded = bounded.as_ref().unwrap_or(record);
        if self.has_overdue_timers(settings) && self.record.outcomes.is_empty() && !self.is_mid_record() {
            self.fire_before(settings, reader, decoded, windows_max);
        }
        let order = settings.has_current_rules().then(|| TimeOrder {
            trusted_until_ms: self.time.arrival_ms().saturating_add(STEP_MIN_MS),
            is_explained: self.record.explained_steps.is_some(),
        });
        let mut dead_letter = None;
        let mut index = 0;
        let visit = |candidate: &Candidate<'_>| {
            if self.is_mid_record() {
                return;
            }
            let outcome = match self.record.outcomes.get(index) {
                Some(outcome) => *outcome,
                None if self.record.part.entries_left == 0 => {
                    self.unfinished.replace(Some(UnfinishedRecord::default()));
                    return;
                }
                None => {
                    let outcome = if settings.has_column_labels() {
                        self.apply_with_row(settings, candidate)
                    } else {
                        self.apply_candidate(settings, candidate)
                    };
                    watch(AppliedCandidate { settings, engine: self, candidate, value: record.value, outcome });
                    self.alarms.clear_notes();
                    outcome
                }
            };
            index += 1;
            if settings.alarms().has_latest_rule() {
                self.alarm_runner(settings).note_candidate(candidate, outcome);
            }
            if settings.is_dead_letter(outcome) {
                let letter = dead_letter.get_or_insert_with(DeadLetterBuilder::default);
                letter.add(candidate.body, candidate.metric, outcome);
            }
        };
        read(settings, reader, decoded, order, visit);
        if settings.alarms().has_latest_rule() && !self.is_mid_record() {
            self.alarm_runner(settings).show_noted();
        }
        self.open.steps += reader.spent_steps() + self.alarms.spent_steps();
        match self.unfinished.get_mut() {
            Some(unfinished) => {
                unfinished.record_hash = hash_of(record);
                unfinished.outcomes.clone_from(&self.record.outcomes);
                unfinished.idle_losses = self.record.idle_losses;
                unfinished.alarm_steps = self.alarms.spent_steps();
            }
            None => self.end_record(settings, record, dead_letter),
        }
    }

    /// Fires the overdue timers that a record depends on. Leaves the record unfinished if they take more than `steps_max` steps.
    #[cold]
    fn fire_before(&mut self, settings: &Settings, reader: &mut Reader, record: &InputRecord<'_>, steps_max: u64) {
        let mut needs = Dependencies::new(usize::try_from(steps_max).unwrap_or(usize::MAX));
        // As a trait object, so that the decoders are not compiled once more.
        let visit: &mut dyn FnMut(&Candidate<'_>) = &mut |candidate| self.fire_own(settings, candidate, &mut needs);
        read(settings, reader, record, None, visit);
        if !self.fire_shared(settings, needs) {
            self.unfinished.replace(Some(UnfinishedRecord::default()));
        }
    }

    pub(crate) fn reject_internal(&mut self, settings: &Settings, record: &InputRecord<'_>) {
        self.begin_record(settings, record);
        self.unfinished.replace(None);
        let mut dead_letter = DeadLetterBuilder::default();
        dead_letter.add(None, None, self.apply_candidate(settings, &Candidate::whole_record(Fault::Internal)));
        self.end_record(settings, record, Some(dead_letter));
    }

    /// Starts or stops to collect what [`AppliedCandidate::explain`] needs.
    pub(crate) fn set_explaining(&mut self, is_on: bool) {
        self.record.explained_steps = is_on.then(Vec::new);
        self.alarms.keep_notes();
    }

    /// What the rules have done after the last candidate of a record.
    pub(crate) fn take_notes(&mut self) -> String {
        let notes = self.alarms.notes().join("; ");
        self.alarms.clear_notes();
        notes
    }

    pub(crate) fn count_matches(&mut self) {
        self.alarms.count_matches();
    }

    /// Advances log time, before a record is decoded.
    #[inline(always)]
    pub(crate) fn begin_record(&mut self, settings: &Settings, record: &InputRecord<'_>) {
        self.open.prepared = None;
        self.open.records += 1;
        self.move_log_time(settings, self.time.proven_by(record.timestamp_ms), usize::MAX);
        self.time.begin_record(settings, record.timestamp_ms);
        self.record.offset = record.offset;
        self.record.suspects = self.suspects(settings, record.offset);
        self.record.idle_losses = IdleLosses::default();
        self.alarms.set_spent_steps(0);
    }

    /// Counts the record, and adds its dead letter, if any, to the open batch.
    #[inline(always)]
    fn end_record(&mut self, settings: &Settings, record: &InputRecord<'_>, dead_letter: Option<DeadLetterBuilder>) {
        self.counters.records += 1;
        let Some(dead_letter) = dead_letter else { return };
        let partition = settings.source().map_or(self.partition, |source| PartitionId(source.partition));
        let letter = dead_letter.into_letter(settings.topic(), partition, record, self.record.idle_losses);
        self.counters.dead_letters += 1;
        self.open.bytes += letter.bytes();
        self.open.dead_letters.push(Arc::new(letter));
    }

    /// Gives a candidate the labels from its device's row, and applies it.
    #[inline(never)]
    fn apply_with_row(&mut self, settings: &Settings, candidate: &Candidate<'_>) -> Outcome {
        let mut cache = self.label_cache.take().unwrap_or_default();
        let mut candidate = *candidate;
        if let Ok(reading) = &mut candidate.reading {
            reading.labels = cache.labels_of(reading, &settings.alarms().column_labels, &self.alarms.table);
        }
        let outcome = self.apply_candidate(settings, &candidate);
        self.label_cache = Some(cache);
        outcome
    }

    /// Aggregates a reading if it is valid, and counts its outcome.
    #[inline(always)]
    fn apply_candidate(&mut self, settings: &Settings, candidate: &Candidate<'_>) -> Outcome {
        let growth = self.open.growth;
        self.record.body = candidate.body;
        let outcome = match &candidate.reading {
            Ok(reading) => self.apply_reading(settings, reading),
            Err(outcome @ Outcome::Rejected(_)) => *outcome,
            Err(outcome) => {
                candidate.missing_value().iter().for_each(|missing| self.apply_missing(settings, missing));
                *outcome
            }
        };
        if !settings.alarms().is_empty() {
            let events = self.alarm_runner(settings).show_candidate(candidate, outcome);
            self.record.part.count_windows(events);
        }
        self.record.part.count_entries(settings.windows().len() as u64 + self.open.growth.abs_diff(growth));
        self.consumed += 1;
        if candidate.failed_label().is_some() {
            self.counters.label_failures += 1;
        }
        self.counters.count(outcome);
        self.note_outcome(settings, candidate, outcome);
        self.record.outcomes.push(outcome);
        outcome
    }

    /// Continues to close and revise the windows of the last applied reading.
    #[cold]
    fn resume(&mut self, settings: &Settings, record: &InputRecord<'_>) {
        let Some(unfinished) = self.unfinished.replace(None) else { return };
        // It is another record if Kafka has lost the unfinished one.
        if unfinished.record_hash == hash_of(record) {
            self.record.outcomes = unfinished.outcomes;
            self.record.idle_losses = unfinished.idle_losses;
            self.alarms.set_spent_steps(unfinished.alarm_steps);
        }
        if let Some(id) = self.series.find(&unfinished.device, &unfinished.metric) {
            self.touch_series(id, settings);
            self.record.part.revisions = unfinished.revisions;
            self.follow_watermark(id, settings, &unfinished.metric, unfinished.folds);
            let arrival_ms = self.time.arrival_ms();
            self.alarm_runner(settings).show_closed_windows(arrival_ms, ClosedBy::Reading);
        }
    }
}

#[inline(always)]
fn read(
    settings: &Settings,
    reader: &mut Reader,
    record: &InputRecord<'_>,
    order: Option<TimeOrder>,
    visit: impl FnMut(&Candidate<'_>),
) {
    reader.read_in_order((settings.earlier_mappings(), settings.input()), record, order, visit);
}

fn hash_of(record: &InputRecord<'_>) -> u64 {
    [record.key, record.value].into_iter().fold(0, |seed, bytes| xxh3_64_with_seed(bytes.unwrap_or_default(), seed))
}
