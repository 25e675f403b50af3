//! Applies input records. A record that changes or closes very many windows can be applied in parts, with commits between them.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Store;
use super::dead_letter::DeadLetterBuilder;
use super::engine::Engine;
use super::explain::AppliedCandidate;
use super::state_machine::WINDOWS_PER_PART;
use crate::settings::Semantics;
use hotspare_readings::{Candidate, Fault, InputRecord, Outcome};

/// How many timers [`Store::apply_in_steps`] fires in one step.
const TIMERS_PER_STEP: usize = 256;

impl Store {
    /// Applies an input record, or the rest of an unfinished one. Records must arrive in offset order. Active only.
    pub fn apply(&mut self, record: &InputRecord<'_>) {
        self.apply_part(record, u64::MAX);
    }

    /// Like [`Store::apply`], but may stop after the work of `windows_max` outputs. While [`Store::is_mid_record`], pass the same
    /// record again, and commit only with its offset as the next one. The limit does not affect the final outputs.
    pub fn apply_part(&mut self, record: &InputRecord<'_>, windows_max: u64) {
        self.apply_watched(record, windows_max, |_| {});
    }

    /// Applies a whole record in steps of bounded size, as an active does. Calls `between` after each step but the last, so that
    /// the caller can commit.
    pub fn apply_in_steps<E>(
        &mut self,
        record: &InputRecord<'_>,
        between: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.watch_steps(record, |_| {}, between)
    }

    fn watch_steps<E>(
        &mut self,
        record: &InputRecord<'_>,
        mut watch: impl FnMut(AppliedCandidate<'_>),
        mut between: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        while !self.follow_timestamp(record.timestamp_ms, TIMERS_PER_STEP) {
            between(self)?;
        }
        loop {
            self.apply_watched(record, WINDOWS_PER_PART, &mut watch);
            if !self.is_mid_record() {
                return Ok(());
            }
            between(self)?;
        }
    }

    /// Whether a record has been applied only in part.
    #[inline]
    #[must_use]
    pub fn is_mid_record(&self) -> bool {
        self.engine.unfinished.is_some()
    }

    /// Like [`Store::apply_in_steps`], but calls `each` for every reading, valid or not, with its position in the record (such as the
    /// array index; `None` for the whole record) and an explanation of its outcome.
    pub fn apply_explained<E>(
        &mut self,
        record: &InputRecord<'_>,
        mut each: impl FnMut(Option<u32>, String),
        between: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.engine.explained_steps = Some(Vec::new());
        self.engine.alarms.diagnostics.notes.get_or_insert_default();
        let result = self.watch_steps(record, |applied| each(applied.candidate.body, applied.explain()), between);
        self.engine.explained_steps = None;
        result
    }

    /// Applies a record that had arrived by `arrived_ms`, or its next part, as an active does. Describes the windows that lack one of its
    /// readings because log time closed them too early.
    pub fn apply_audited(&mut self, record: &InputRecord<'_>, arrived_ms: i64) -> Vec<String> {
        let mut windows = Vec::new();
        self.apply_watched(record, WINDOWS_PER_PART, |applied| windows.extend(applied.window_closed_early(arrived_ms)));
        windows
    }

    fn apply_watched(
        &mut self,
        record: &InputRecord<'_>,
        windows_max: u64,
        mut watch: impl FnMut(AppliedCandidate<'_>),
    ) {
        let Self { semantics, reader, engine, .. } = self;
        engine.begin_record(semantics, record);
        engine.part.begin(semantics, windows_max);
        engine.outcomes.clear();
        if engine.unfinished.is_some() {
            engine.resume(semantics, record);
        }
        let bounded = (engine.timestamp_ms != record.timestamp_ms)
            .then(|| InputRecord { timestamp_ms: engine.timestamp_ms, ..record.clone() });
        let decoded = bounded.as_ref().unwrap_or(record);
        let (mut dead_letter, mut index) = (None, 0);
        let mut visit = |candidate: Candidate<'_>| {
            if engine.unfinished.is_some() {
                return;
            }
            let outcome = match engine.outcomes.get(index) {
                Some(outcome) => *outcome,
                None if engine.part.entries_left == 0 && semantics.rules_version() >= 3 => {
                    engine.unfinished = Some(Box::default());
                    return;
                }
                None => {
                    let outcome = engine.apply_candidate(semantics, &candidate);
                    watch(AppliedCandidate { semantics, engine, candidate: &candidate, value: record.value, outcome });
                    engine.alarms.diagnostics.notes.iter_mut().for_each(Vec::clear);
                    outcome
                }
            };
            index += 1;
            if semantics.is_dead_letter(outcome) {
                let letter = dead_letter.get_or_insert_with(DeadLetterBuilder::default);
                letter.add(candidate.body, candidate.metric, outcome);
            }
        };
        match semantics.earlier_mappings() {
            [] => reader.read(semantics.input(), decoded, visit),
            earlier => reader.read_remapped(earlier, semantics.input(), decoded, &mut visit),
        }
        match &mut engine.unfinished {
            Some(unfinished) => {
                unfinished.record_hash = hash_of(record);
                unfinished.outcomes.clone_from(&engine.outcomes);
                unfinished.idle_losses = engine.idle_losses;
            }
            None => engine.end_record(semantics, record, dead_letter),
        }
    }

    /// Rejects a record that caused a panic as `internal_error` and creates its dead letter. First call [`Store::undo`]
    /// and reapply the preceding records of the batch. Active only.
    pub fn reject_internal(&mut self, record: &InputRecord<'_>) {
        let Self { semantics, engine, .. } = self;
        engine.begin_record(semantics, record);
        engine.unfinished = None;
        let mut dead_letter = DeadLetterBuilder::default();
        dead_letter.add(None, None, engine.apply_candidate(semantics, &Candidate::whole_record(Fault::Internal)));
        engine.end_record(semantics, record, Some(dead_letter));
    }
}

fn hash_of(record: &InputRecord<'_>) -> u64 {
    [record.key, record.value].into_iter().fold(0, |seed, bytes| xxh3_64_with_seed(bytes.unwrap_or_default(), seed))
}

impl Engine {
    /// Aggregates a reading if it is valid, and counts its outcome.
    #[inline(always)]
    fn apply_candidate(&mut self, semantics: &Semantics, candidate: &Candidate<'_>) -> Outcome {
        let growth = self.open.growth;
        let outcome = match &candidate.reading {
            Ok(reading) => self.apply_reading(semantics, reading),
            Err(outcome @ Outcome::Rejected(_)) => {
                self.apply_rejected(semantics, candidate);
                *outcome
            }
            Err(outcome) => {
                candidate.missing_value().iter().for_each(|missing| self.apply_missing(semantics, missing));
                *outcome
            }
        };
        if !semantics.alarms().is_empty() {
            self.alarm_candidate(semantics, candidate, outcome);
        }
        self.part.count_entries(semantics.windows().len() as u64 + self.open.growth.abs_diff(growth));
        self.count(outcome);
        self.outcomes.push(outcome);
        outcome
    }

    /// Continues to close and revise the windows of the last applied reading.
    #[cold]
    fn resume(&mut self, semantics: &Semantics, record: &InputRecord<'_>) {
        let Some(unfinished) = self.unfinished.take() else { return };
        // It is another record if Kafka has lost the unfinished one.
        if unfinished.record_hash == hash_of(record) {
            self.outcomes = unfinished.outcomes;
            self.idle_losses = unfinished.idle_losses;
        }
        if let Some(id) = self.state.find(&unfinished.device, &unfinished.metric) {
            self.touch_series(id, semantics);
            self.part.revisions = unfinished.revisions;
            self.follow_watermark(id, semantics, (&unfinished.metric, unfinished.folds));
            self.alarm_windows(semantics, self.arrival_ms());
        }
    }
}
