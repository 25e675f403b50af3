//! The notes of published outputs.

use hotspare_machine::replay::Destination;
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use super::single;
use crate::aggregates::Bounds;
use crate::changelog::RunKey;
use crate::settings::Settings;
use crate::store::engine::Engine;
use crate::window::OutputKey;

/// Gives the keys of the notes that can concern one window.
pub(super) struct WindowNotes {
    series: u128,
    start_ms: i64,
    length_ms: i64,
}

impl WindowNotes {
    pub(super) fn new(device: &[u8], names: &[u8], Bounds { start_ms, end_ms }: Bounds) -> Option<Self> {
        Some(Self {
            series: xxh3_128(&[names, device].concat()),
            start_ms,
            length_ms: end_ms.checked_sub(start_ms)?.max(1),
        })
    }

    fn of<'a>(device: &[u8], output: &'a [u8]) -> Option<(Self, OutputKey<'a>)> {
        let key = OutputKey::of(output)?;
        let (start_ms, end_ms) = key.bounds(output)?;
        Some((Self::new(device, &key.names()?, Bounds { start_ms, end_ms })?, key))
    }

    fn sequence(&self, time_ms: i64, seed: u64) -> RunKey {
        let times = [self.length_ms, time_ms].map(i64::to_be_bytes);
        single(Destination::Outputs, self.series ^ xxh3_128_with_seed(times.as_flattened(), seed))
    }

    /// The place of the final output among the adjacent windows of the same series and length.
    pub(super) fn final_output(&self) -> RunKey {
        let first = self.start_ms.div_euclid(self.length_ms);
        RunKey { first, ..self.sequence(self.start_ms.rem_euclid(self.length_ms), 0) }
    }

    /// Its value is the number of the window's readings that the lost commits have accounted for.
    pub(super) fn count(&self) -> RunKey {
        self.sequence(self.start_ms, 1)
    }

    /// The count of the newest window that cannot be open beside this one.
    fn outdated_count(&self, settings: &Settings) -> RunKey {
        let grace_ms = settings.windows().iter().map(|window| window.grace_of(self.start_ms)).max().unwrap_or(0);
        let windows = 2 + (grace_ms - 1).div_euclid(self.length_ms);
        self.sequence(self.start_ms.saturating_sub(self.length_ms.saturating_mul(windows)), 1)
    }
}

impl Engine {
    /// Only the last windows of a run keep their counts, because only they can still be open after the replay.
    pub(super) fn note_output(&mut self, settings: &Settings, device: &[u8], output: &[u8]) {
        let Some((keys, output)) = WindowNotes::of(device, output) else { return };
        let noted = self.notes.runs.get(&keys.count()).copied();
        self.notes.runs.put(keys.count(), noted.max(Some(output.count.cast_signed())), &mut self.open);
        if output.is_final {
            self.notes.insert(keys.final_output(), &mut self.open);
            self.notes.remove(keys.outdated_count(settings), &mut self.open);
        }
    }

    pub(crate) fn has_noted_final(&self, device: &[u8], output: &[u8]) -> bool {
        WindowNotes::of(device, output).is_some_and(|(keys, _)| self.notes.contains(keys.final_output()))
    }

    /// Whether this output, or a newer one of its window, is published. After the replay, a published window that has gained
    /// readings is published again, or they would be lost.
    pub(super) fn take_output(&mut self, device: &[u8], output: &[u8]) -> bool {
        let Some((keys, output)) = WindowNotes::of(device, output) else { return false };
        let has_gained = self.notes.runs.get(&keys.count()).map(|noted| output.count.cast_signed() > *noted);
        let is_published = if self.notes.contains(keys.final_output()) {
            has_gained != Some(true) || !self.replay.is_past_input
        } else {
            has_gained == Some(false) && !output.is_final
        };
        if output.is_final || !is_published {
            self.notes.take(keys.final_output(), &mut self.open);
            self.notes.remove(keys.count(), &mut self.open);
        }
        is_published
    }
}
