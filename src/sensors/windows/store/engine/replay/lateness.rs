//! Follows the lost commits where they have found a reading late that the replay would count.
//!
//! A replay is a backlog, so a gap that the first run trusted is a leap now, and the watermark stays behind. A dead letter or a
//! final output shows how far it had come. Other runs over the input have no notes, so the active records that as a fact.

use hotspare_machine::record::{OFFSET_HEADER, REASONS_HEADER};
use hotspare_machine::replay::Destination;
use hotspare_readings::{Outcome, Reading};
use hotspare_types::Offset;

use super::outputs::Output;
use crate::aggregates::Bounds;
use crate::changelog::{Confirmation, Fact, RunKey};
use crate::settings::Settings;
use crate::store::engine::Engine;
use crate::store::ids::SeriesId;
use crate::store::series::Series;
use crate::store::series::definition::Definition;
use crate::store::series::lateness::Placement;
use crate::window::{Content, OutputFormat};

/// Which readings of a record lost commits may have found late.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::store::engine) enum Suspects {
    #[default]
    None,
    OutOfOrder,
    All,
}

impl Suspects {
    #[inline(always)]
    pub(in crate::store::engine) fn include(self, series: &Series, time_ms: i64) -> bool {
        match self {
            Self::None => false,
            Self::OutOfOrder => time_ms < series.metadata.watermark_ms.max(series.metadata.leap_ms),
            Self::All => true,
        }
    }
}

/// A window that accepts a reading.
struct Target<'a> {
    definition: Definition<'a>,
    window: Bounds,
    /// The least watermark at which it refuses the reading.
    refusal_ms: i64,
}

fn targets<'a>(series: &Series, settings: &'a Settings, reading: &Reading<'_>) -> Vec<Target<'a>> {
    let mut targets = Vec::new();
    for definition in Definition::all(settings) {
        let placement = Placement { definition, series: Some(series), reading, oldest_end_ms: i64::MIN };
        placement.for_each_window(|own, late| {
            // Of two sessions that the reading would bridge, the first closes first.
            let ranges = [Bounds { end_ms: own.start_ms + 1, ..own }, own];
            let mut ranges = ranges.into_iter().filter(|_| definition.window.shape.is_session());
            let joined = ranges.find_map(|range| series.overlapping(definition, range));
            let window = joined.map_or(own, |start_ms| series.bounds(definition, start_ms));
            let mut refusal_ms = definition.due_ms(window);
            if settings.aggregates_at(window.start_ms).ordered(reading.metric).is_some() {
                refusal_ms = refusal_ms.min(reading.time_ms + definition.window.grace_of(window.start_ms) + 1);
            }
            targets.extend(late.is_none().then_some(Target { definition, window, refusal_ms }));
        });
    }
    targets
}

/// The note whose value is the number of late readings in the record at this offset.
pub(super) fn late_key(offset: Offset) -> RunKey {
    // The hash of a dead letter has only 64 bits.
    RunKey { destination: Destination::DeadLetters, sequence: [u8::MAX; _], first: offset.0 }
}

impl Engine {
    pub(super) fn note_late_readings(&mut self, headers: &[(String, Option<Vec<u8>>)]) -> Option<()> {
        let header = |wanted| str::from_utf8(headers.iter().rfind(|(name, _)| name == wanted)?.1.as_ref()?).ok();
        let mut reasons = header(REASONS_HEADER)?.split(',').filter_map(|reason| reason.split_once('='));
        let (_, count) = reasons.find(|(reason, _)| *reason == Outcome::Late.label())?;
        let key = late_key(Offset(header(OFFSET_HEADER)?.parse().ok()?));
        self.notes.runs.put(key, Some(count.parse().ok()?), &mut self.open);
        Some(())
    }

    #[inline(always)]
    pub(in crate::store::engine) fn suspects(&self, offset: Offset) -> Suspects {
        if self.time.facts().has_confirmation_at(offset) {
            Suspects::All
        } else if self.notes.runs.is_empty() {
            Suspects::None
        } else {
            self.notes.runs.get(&late_key(offset)).map_or(Suspects::OutOfOrder, |_| Suspects::All)
        }
    }

    /// Call it before a reading is added to a loaded series. Returns whether it has moved the watermark.
    #[cold]
    pub(in crate::store::engine) fn repeat_lateness(
        &mut self,
        id: SeriesId,
        settings: &Settings,
        reading: &Reading<'_>,
    ) -> bool {
        let (offset, index) = (self.record.offset, self.record.outcomes.len() as u64);
        let recorded = self.time.facts().confirmation(offset, index);
        let Some(watermark_ms) = recorded.or_else(|| self.lost_watermark_ms(id, settings, reading)) else {
            return false;
        };
        self.touch_series(id, settings);
        let Some(series) = self.series.get_mut(id).filter(|it| it.metadata.watermark_ms < watermark_ms) else {
            return false;
        };
        if recorded.is_none() {
            let (fact, arrival_ms) = (Confirmation { offset, index, watermark_ms }, self.time.arrival_ms());
            self.time.facts_mut().change(Fact::Confirmation(fact), Some(arrival_ms), &mut self.open);
        }
        series.advance(watermark_ms, Some(series.metadata.leap_ms));
        // The reading would join a due session. Other windows refuse it even while they are open.
        for definition in Definition::all(settings).filter(|definition| definition.window.shape.is_session()) {
            while let Some(due) = series.next_to_close(definition).filter(|it| definition.due_ms(*it) <= watermark_ms) {
                series.close(definition, due, self.partition, &mut self.open, &mut self.counters);
            }
        }
        true
    }

    /// The least watermark that explains why the lost commits have not counted this reading, if the series has come so far.
    fn lost_watermark_ms(&mut self, id: SeriesId, settings: &Settings, reading: &Reading<'_>) -> Option<i64> {
        let series = self.series.get(id)?;
        let late = self.record.outcomes.iter().filter(|outcome| **outcome == Outcome::Late);
        let has_letter = self
            .notes
            .runs
            .get(&late_key(self.record.offset))
            .is_some_and(|noted| usize::try_from(*noted).is_ok_and(|noted| late.count() < noted));
        let newest_ms = if settings.has_current_rules() { series.newest_ms(settings) } else { i64::MIN };
        if !has_letter && newest_ms <= series.metadata.watermark_ms {
            return None;
        }
        let (passed, others): (Vec<_>, _) =
            targets(series, settings, reading).into_iter().partition(|target| target.refusal_ms <= newest_ms);
        let refused = passed.iter().filter(|target| has_letter || self.full_count(series, target).is_some());
        let watermark_ms = refused.map(|target| target.refusal_ms).max();
        if has_letter && watermark_ms.is_none() {
            // Silence had closed these windows. The reading is in a dead letter, so it is no reason to publish them again.
            for (key, count) in Vec::from_iter(others.iter().filter_map(|target| self.full_count(series, target))) {
                self.notes.runs.put(key, Some(count + 1), &mut self.open);
            }
        }
        watermark_ms
    }

    /// The note of a window's count and its value, if the window has all readings of a final output of the lost commits.
    fn full_count(&self, series: &Series, target: &Target<'_>) -> Option<(RunKey, i64)> {
        let accumulator = series.window(target.definition, target.window.start_ms)?;
        let view = series.view(target.definition, self.partition, target.window, Content::Readings(&accumulator));
        let mut text = Vec::new();
        OutputFormat::Json.write(&mut text, &view);
        let output = Output::of(series.device().as_bytes(), &text)?;
        let noted = *self.notes.runs.get(&output.count_key())?;
        (output.count >= noted && self.notes.contains(output.final_key())).then_some((output.count_key(), noted))
    }
}
