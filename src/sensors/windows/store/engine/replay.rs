//! Keeps a restored state from publishing again what its lost commits have published.
//!
//! A note goes when the replay has produced its record. What remains can only be repeated by a timer.

mod alarms;
mod lateness;
mod outputs;

use std::sync::Arc;

use hotspare_machine::batch::Records;
use hotspare_machine::record::{DeadLetter, IDLE_LOSS_HEADERS, REASONS_HEADER};
use hotspare_machine::replay::{Destination, PublishedRecord, ReplayStage};

#[cfg(test)]
pub(crate) use self::alarms::AlarmMatch;
pub(super) use self::lateness::Suspects;
use super::Engine;
use crate::changelog::RunKey;
use crate::settings::Settings;
use crate::store::tables::notes::Notes;

/// How many notes of a kind one commit drops or judges beyond those that its records concern.
const SLICE_MAX: usize = 1_000;

/// What only the active knows of a replay.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// Indexed by [`Destination`].
    stages: [Option<ReplayStage>; 3],
    /// Whether the last batch of the replayed input is sealed.
    is_past_input: bool,
    review: alarms::Review,
}

impl Replay {
    /// Whether the notes of this topic are evidence. They are not in a run that only recomputes, such as `verify`.
    fn uses_notes(&self, destination: Destination) -> bool {
        self.stages[destination as usize].is_some_and(|stage| stage != ReplayStage::Void)
    }
}

/// The position of a record that belongs to no sequence.
fn single(destination: Destination, hash: u128) -> RunKey {
    RunKey { destination, sequence: hash.to_be_bytes(), first: 0 }
}

/// Hashes a dead letter without the headers that depend on timers, or on more readings than the letter lists.
fn letter_position(letter: PublishedRecord<'_>) -> RunKey {
    let mut headers = letter.headers.to_vec();
    headers.retain(|(name, _)| name != REASONS_HEADER && !IDLE_LOSS_HEADERS.contains(&name.as_str()));
    single(letter.destination, PublishedRecord { headers: &headers, ..letter }.hash().into())
}

impl Engine {
    pub(crate) fn notes(&self) -> &Notes {
        &self.notes
    }

    /// Whether input is being read again, and has not yet produced all that the lost commits published.
    pub(crate) fn is_replaying_input(&self) -> bool {
        let mut stages = Destination::ALL.into_iter().zip(self.replay.stages);
        stages.any(|(destination, stage)| {
            matches!(stage, None | Some(ReplayStage::Noting | ReplayStage::Input)) && self.notes.has_any(destination)
        })
    }

    pub(crate) fn note_published(&mut self, settings: &Settings, record: PublishedRecord<'_>) {
        self.open.has_clock_changes = true;
        let value = record.value.unwrap_or_default();
        match record.destination {
            Destination::Outputs => self.note_output(settings, record.key.unwrap_or_default(), value),
            Destination::Alarms => self.note_event(value),
            Destination::DeadLetters => {
                self.notes.insert(letter_position(record), &mut self.open);
                self.note_late_readings(record.headers);
            }
        }
    }

    fn take_letter(&mut self, letter: &DeadLetter) -> bool {
        for key in Vec::from_iter(self.late_notes(letter.offset)) {
            self.notes.remove(key, &mut self.open);
        }
        let mut take = |form: &DeadLetter| {
            let destination = Destination::DeadLetters;
            let record = PublishedRecord {
                destination,
                key: form.key.as_deref(),
                value: form.value.as_deref(),
                headers: &form.headers,
            };
            // A state that 0.6.0 has stored during a replay has the hashes of whole letters.
            self.notes.take(letter_position(record), &mut self.open)
                || self.notes.take(single(destination, record.hash().into()), &mut self.open)
        };
        take(letter) || letter.shorter_forms().iter().any(take)
    }

    pub(crate) fn set_replay_stage(
        &mut self,
        settings: &Settings,
        destination: Destination,
        stage: ReplayStage,
    ) -> bool {
        self.replay.stages[destination as usize] = Some(stage);
        let has_stale_runs =
            matches!(stage, ReplayStage::Done | ReplayStage::Void) && self.notes.runs_of(destination).next().is_some();
        has_stale_runs || (destination == Destination::Alarms && self.next_to_review(settings, stage).is_some())
    }

    pub(crate) fn end_replay(&mut self) {
        self.replay = Replay::default();
    }

    /// Removes from the batch what is already published, and does one slice of the work that the notes need.
    pub(super) fn deduplicate(&mut self, settings: &Settings, outputs: &mut Records) {
        for (destination, stage) in Destination::ALL.into_iter().zip(self.replay.stages) {
            let Some(stage) = stage else { continue };
            if !self.notes.has_any(destination) {
                continue;
            }
            match destination {
                Destination::Alarms => self.deduplicate_events(settings, stage),
                _ if stage == ReplayStage::Void => {}
                Destination::Outputs => {
                    outputs.retain(|output| !self.take_output(output.key, output.value));
                    self.replay.is_past_input = matches!(stage, ReplayStage::Timers | ReplayStage::Done);
                }
                Destination::DeadLetters => {
                    let mut letters = std::mem::take(&mut self.open.dead_letters);
                    letters.retain(|letter: &Arc<DeadLetter>| !self.take_letter(letter));
                    self.open.dead_letters = letters;
                }
            }
            // The review of the alarms reads their runs.
            let is_reviewing = destination == Destination::Alarms && self.next_to_review(settings, stage).is_some();
            if matches!(stage, ReplayStage::Done | ReplayStage::Void) && !is_reviewing {
                for run in Vec::from_iter(self.notes.runs_of(destination).take(SLICE_MAX)) {
                    self.notes.runs.put(run, None, &mut self.open);
                }
            }
        }
    }
}
