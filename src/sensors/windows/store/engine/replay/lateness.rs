//! Follows the lost commits where they have found a reading late that the replay would count.
//!
//! A replay is a backlog, so a gap that the first run trusted is a leap now, and the watermark stays behind. A dead letter or a
//! final output shows how far it had come. Other runs over the input have no notes, so the active records that as a fact.

use hotspare_machine::record::{OFFSET_HEADER, READINGS_HEADER};
use hotspare_machine::replay::Destination;
use hotspare_readings::{Outcome, Reading};
use hotspare_types::Offset;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::outputs::WindowNotes;
use crate::aggregates::Bounds;
use crate::changelog::{Confirmation, Fact, RunKey};
use crate::settings::Settings;
use crate::store::engine::Engine;
use crate::store::ids::SeriesId;
use crate::store::series::Series;
use crate::store::series::definition::Definition;
use crate::store::series::lateness::Placement;
use crate::window::OutputKey;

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

/// The lowest note of a late reading in the record at this offset.
fn first_late_key(offset: Offset) -> RunKey {
    // The hash of a dead letter leaves the upper half empty.
    let sequence = (u128::MAX << 64 | u128::from(offset.0.cast_unsigned())).to_be_bytes();
    RunKey { destination: Destination::DeadLetters, sequence, first: i64::MIN }
}

fn late_key(offset: Offset, body: Option<u32>, metric: &str) -> RunKey {
    let hash = xxh3_64_with_seed(metric.as_bytes(), body.map_or(u64::MAX, u64::from));
    RunKey { first: hash.cast_signed(), ..first_late_key(offset) }
}

impl Engine {
    /// Notes the late readings that a dead letter lists.
    pub(super) fn note_late_readings(&mut self, headers: &[(String, Option<Vec<u8>>)]) -> Option<()> {
        let header = |wanted| str::from_utf8(headers.iter().rfind(|(name, _)| name == wanted)?.1.as_ref()?).ok();
        let offset = Offset(header(OFFSET_HEADER)?.parse().ok()?);
        let listed: Vec<(Option<u32>, Option<String>, String)> = serde_json::from_str(header(READINGS_HEADER)?).ok()?;
        for (body, metric, _) in listed.into_iter().filter(|(.., reason)| reason == Outcome::Late.label()) {
            let key = late_key(offset, body, &metric?);
            self.notes.runs.put(key, Some(key.first), &mut self.open);
        }
        Some(())
    }

    pub(super) fn late_notes(&self, offset: Offset) -> impl Iterator<Item = RunKey> {
        let first = first_late_key(offset);
        self.notes.runs.keys_from(first).take_while(move |key| key.sequence == first.sequence)
    }

    /// Whether timers of the lost commits may have closed a window to which the replay still adds readings.
    fn may_miss_timers(&self, settings: &Settings) -> bool {
        !self.replay.is_past_input && settings.has_short_window_timeout() && self.notes.has_any(Destination::Outputs)
    }

    #[inline(always)]
    pub(in crate::store::engine) fn suspects(&self, settings: &Settings, offset: Offset) -> Suspects {
        if self.time.facts().has_confirmation_at(offset) {
            Suspects::All
        } else if self.notes.runs.is_empty() {
            Suspects::None
        } else if self.may_miss_timers(settings) || self.late_notes(offset).next().is_some() {
            Suspects::All
        } else {
            Suspects::OutOfOrder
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
        let has_letter = self.notes.runs.get(&late_key(self.record.offset, self.record.body, reading.metric)).is_some();
        let is_accounted_for = has_letter || self.may_miss_timers(settings);
        let newest_ms = if settings.has_current_rules() { series.newest_ms(settings) } else { i64::MIN };
        if !is_accounted_for && newest_ms <= series.metadata.watermark_ms {
            return None;
        }
        let (passed, others): (Vec<_>, _) =
            targets(series, settings, reading).into_iter().partition(|target| target.refusal_ms <= newest_ms);
        let refused = passed.iter().filter(|target| has_letter || self.full_count(series, target).is_some());
        let watermark_ms = refused.map(|target| target.refusal_ms).max();
        if is_accounted_for && watermark_ms.is_none() {
            // Silence had closed these windows. The reading was late, so it is no reason to publish them again.
            for (key, count) in Vec::from_iter(others.iter().filter_map(|target| self.full_count(series, target))) {
                self.notes.runs.put(key, Some(count + 1), &mut self.open);
            }
        }
        watermark_ms
    }

    /// The note of a window's count, and that count, if the window has all readings of a final output of the lost commits.
    fn full_count(&self, series: &Series, &Target { definition, window, .. }: &Target<'_>) -> Option<(RunKey, i64)> {
        let names = OutputKey::names_of(series.key().metric, definition.window.name.as_deref());
        let keys = WindowNotes::new(series.device().as_bytes(), &names, window)?;
        // After the replay, an older window of a run lacks nothing either.
        let noted = self.notes.runs.get(&keys.count()).copied().or(self.replay.is_past_input.then_some(0));
        let noted = noted.filter(|_| self.notes.contains(keys.final_output()))?;
        let count = series.window(definition, window.start_ms).map_or(0, |it| it.basic.count.cast_signed());
        (count >= noted).then_some((keys.count(), count))
    }
}
