//! Follows the lost commits where they have found a reading late that the replay would count.
//!
//! A replay is a backlog, so a gap that the first run trusted is a leap now, and the watermark stays behind. A dead letter or a
//! final output shows how far it had come. Other runs over the input have no notes, so the active records that as a fact.

use hotspare_machine::record::{ListedReading, OFFSET_HEADER, READINGS_HEADER};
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

/// The open session that a reading with this window would join. If it bridges two, this is the first, which closes first.
fn joined_session(series: &Series, definition: Definition<'_>, own: Bounds) -> Option<Bounds> {
    if !definition.window.shape.is_session() {
        return None;
    }
    let start_ms = series.session_at(definition, own.start_ms).or_else(|| series.overlapping(definition, own))?;
    Some(series.bounds(definition, start_ms))
}

fn targets<'a>(series: &Series, settings: &'a Settings, reading: &Reading<'_>) -> Vec<Target<'a>> {
    let mut targets = Vec::new();
    for definition in Definition::all(settings) {
        let placement = Placement { definition, series: Some(series), reading, oldest_end_ms: i64::MIN };
        placement.for_each_window(|own, late| {
            if late.is_some() {
                return;
            }
            let window = joined_session(series, definition, own).unwrap_or(own);
            let mut refusal_ms = definition.due_ms(window);
            if settings.aggregates_at(window.start_ms).ordered(reading.metric).is_some() {
                refusal_ms = refusal_ms.min(reading.time_ms + definition.window.grace_of(window.start_ms) + 1);
            }
            targets.push(Target { definition, window, refusal_ms });
        });
    }
    targets
}

/// The lowest note of a late reading in the record at this offset.
fn first_late_key(offset: Offset) -> RunKey {
    // The hash of a dead letter has 64 bits, so no such note has the upper half of its sequence set.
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
        for ListedReading { body, metric, reason } in ListedReading::parse_all(header(READINGS_HEADER)?)? {
            if reason == Outcome::Late.label() {
                let key = late_key(offset, body, &metric?);
                self.notes.runs.put(key, Some(key.first), &mut self.open);
            }
        }
        Some(())
    }

    pub(super) fn late_notes(&self, offset: Offset) -> impl Iterator<Item = RunKey> {
        let first = first_late_key(offset);
        self.notes.runs.keys_from(first).take_while(move |key| key.sequence == first.sequence)
    }

    /// Whether timers of the lost commits may have closed a window to which the replay still adds readings.
    fn may_miss_timers(&self, settings: &Settings) -> bool {
        !self.replay.is_past_input
            && settings.has_short_window_timeout()
            && self.replay.uses_notes(Destination::Outputs)
            && self.notes.has_any(Destination::Outputs)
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
        let offset = self.record.offset;
        let index = self.record.outcomes.len() as u64;
        let recorded_ms = self.time.facts().confirmation(offset, index);
        let Some(watermark_ms) = recorded_ms.or_else(|| self.lost_watermark_ms(id, settings, reading)) else {
            self.account_for_late_reading(id, settings, reading);
            return false;
        };
        self.touch_series(id, settings);
        let Some(series) = self.series.get_mut(id) else { return false };
        if watermark_ms <= series.metadata.watermark_ms {
            return false;
        }
        if recorded_ms.is_none() {
            let fact = Fact::Confirmation(Confirmation { offset, index, watermark_ms });
            let arrival_ms = self.time.arrival_ms();
            self.time.facts_mut().change(fact, Some(arrival_ms), &mut self.open);
        }
        series.advance(watermark_ms, Some(series.metadata.leap_ms));
        true
    }

    /// Whether a dead letter of the lost commits lists this reading as late.
    fn is_listed_as_late(&self, reading: &Reading<'_>) -> bool {
        let key = late_key(self.record.offset, self.record.body, reading.metric);
        self.replay.uses_notes(Destination::DeadLetters) && self.notes.runs.get(&key).is_some()
    }

    /// The least watermark that explains why the lost commits have not counted this reading. Returns `None` if no reading
    /// of the series is new enough for that watermark.
    fn lost_watermark_ms(&self, id: SeriesId, settings: &Settings, reading: &Reading<'_>) -> Option<i64> {
        let series = self.series.get(id).filter(|_| settings.has_current_rules())?;
        let newest_ms = series.newest_ms(settings);
        if newest_ms <= series.metadata.watermark_ms {
            return None;
        }
        let is_listed = self.is_listed_as_late(reading);
        targets(series, settings, reading)
            .into_iter()
            .filter(|target| target.refusal_ms <= newest_ms)
            .filter(|target| is_listed || self.full_count(series, target).is_some())
            .map(|target| target.refusal_ms)
            .max()
    }

    /// If silence had closed a window before this reading, the reading was late, although the replay counts it. Raises the
    /// noted count of such a window, so that the reading does not publish it again.
    fn account_for_late_reading(&mut self, id: SeriesId, settings: &Settings, reading: &Reading<'_>) {
        if !self.is_listed_as_late(reading) && !self.may_miss_timers(settings) {
            return;
        }
        let Some(series) = self.series.get(id) else { return };
        for target in targets(series, settings, reading) {
            if let Some((key, count)) = self.full_count(series, &target) {
                self.notes.runs.put(key, Some(count + 1), &mut self.open);
            }
        }
    }

    /// Returns the key of a window's count note and its count, if the lost commits have published the window and it has all
    /// readings of that final output.
    fn full_count(&self, series: &Series, &Target { definition, window, .. }: &Target<'_>) -> Option<(RunKey, i64)> {
        let names = OutputKey::names_of(series.key().metric, definition.window.name.as_deref());
        let keys = WindowNotes::new(series.device().as_bytes(), &names, window)?;
        if !self.replay.uses_notes(Destination::Outputs) || !self.notes.contains(keys.final_output()) {
            return None;
        }
        let count = series.window(definition, window.start_ms).map_or(0, |it| it.basic.count.cast_signed());
        let is_full = match self.notes.runs.get(&keys.count()) {
            Some(noted) => count >= *noted,
            // The older windows of a run have no count note. They are full once all input is replayed.
            None => self.replay.is_past_input,
        };
        is_full.then_some((keys.count(), count))
    }
}
