//! Assigns readings to windows and updates their aggregates.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::batch::BatchSize;
use hotspare_types::{Offset, PartitionId, invariants};

use super::allocator::Backing;
use super::dead_letter::DeadLetterBuilder;
use super::identities::Identities;
use super::ids::{Lane, SeriesId, WindowId};
use super::open_batch::OpenBatch;
use super::restore_buffer::RestoreBuffer;
use super::schema_table::SchemaTable;
use super::series::Series;
use super::series_table::SeriesTable;
use super::timers::Timers;
use super::value::Value;
use crate::aggregates::{Bounds, Point};
use crate::changelog::Counters;
use crate::formats::{Identity, InputRecord, Outcome, Reading};
use crate::settings::{Semantics, WindowRules};
use crate::window::Accumulator;

/// The mutable part of a store: all series and the open batch.
#[derive(Debug)]
pub(super) struct Engine {
    pub(super) partition: PartitionId,
    pub(super) state: SeriesTable,
    /// Log-time facts: each maps an input offset to the log time that was reached just before it.
    pub(super) facts: BTreeMap<Offset, i64>,
    pub(super) schemas: SchemaTable,
    pub(super) identities: Identities,
    pub(super) timers: Timers,
    pub(super) totals: Totals,
    pub(super) committed: Totals,
    pub(super) digest: u128,
    pub(super) entries: u64,
    pub(super) open: OpenBatch,
    /// The windows that accept the current reading. The buffer is reused.
    targets: Vec<TargetWindow>,
    /// Changelog records that have not been applied to the series yet.
    pub(super) restore_buffer: RestoreBuffer,
    /// An upper bound on the event times of all counted readings.
    pub(super) newest_ms: i64,
}

/// The partition-wide counters and log time, which are committed and rolled back together.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    pub(super) counters: Counters,
    pub(super) log_time_ms: i64,
    /// The number of readings, valid or not, plus null records. An invariant checks that it equals the sum of the outcome
    /// counters.
    pub(super) consumed: u64,
}

/// A window to which a reading is assigned.
#[derive(Clone, Copy, Debug)]
struct TargetWindow {
    id: WindowId,
    end_ms: i64,
}

/// The limits that decide whether a reading is late for a series. SEMANTICS 5.
#[derive(Clone, Copy, Debug)]
struct Cutoffs {
    watermark_ms: i64,
    closed_end_ms: i64,
    /// Log time minus retention. Windows that end at or before this time have expired.
    oldest_end_ms: i64,
    log_time_ms: i64,
}

/// The reason why a window no longer accepts a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LateReason {
    Watermark {
        watermark_ms: i64,
        end_ms: i64,
        grace_ms: i64,
    },
    /// Time-ordered aggregates reject readings that are more than the grace behind the watermark.
    Order {
        watermark_ms: i64,
        grace_ms: i64,
    },
    FinalOutputs {
        closed_end_ms: i64,
    },
    Retention {
        oldest_end_ms: i64,
        log_time_ms: i64,
        retention_ms: i64,
    },
}

impl Cutoffs {
    fn by_watermark(&self, rules: &WindowRules, start_ms: i64, end_ms: i64) -> Option<LateReason> {
        let (watermark_ms, due_ms) = (self.watermark_ms, rules.due_ms(start_ms, end_ms));
        let grace_ms = due_ms.saturating_sub(end_ms);
        let is_closed = watermark_ms >= due_ms;
        is_closed.then_some(LateReason::Watermark { watermark_ms, end_ms, grace_ms })
    }

    fn by_order(&self, rules: &WindowRules, start_ms: i64, time_ms: i64) -> Option<LateReason> {
        let (watermark_ms, grace_ms) = (self.watermark_ms, rules.grace_of(start_ms));
        let is_closed = time_ms < watermark_ms.saturating_sub(grace_ms);
        is_closed.then_some(LateReason::Order { watermark_ms, grace_ms })
    }

    fn by_closed_end(&self, is_closed: bool) -> Option<LateReason> {
        is_closed.then_some(LateReason::FinalOutputs { closed_end_ms: self.closed_end_ms })
    }

    fn by_retention(&self, is_closed: bool) -> Option<LateReason> {
        let Cutoffs { oldest_end_ms, log_time_ms, .. } = *self;
        let retention_ms = log_time_ms.saturating_sub(oldest_end_ms);
        is_closed.then_some(LateReason::Retention { oldest_end_ms, log_time_ms, retention_ms })
    }
}

impl Engine {
    pub(super) fn new(semantics: &Semantics, partition: PartitionId, backing: &Backing) -> Self {
        Self {
            partition,
            state: SeriesTable::new(semantics.series_since_ms(), backing),
            facts: BTreeMap::new(),
            schemas: SchemaTable::default(),
            identities: Identities::default(),
            timers: Timers::default(),
            totals: Totals::default(),
            committed: Totals::default(),
            digest: 0,
            entries: 0,
            open: OpenBatch::default(),
            targets: Vec::new(),
            restore_buffer: RestoreBuffer::default(),
            newest_ms: i64::MIN,
        }
    }

    /// Switches to compatible new settings. There must be no open batch.
    pub(super) fn reconfigure(&mut self, semantics: &Semantics) {
        self.flush();
        self.state.unload_all();
        self.state.set_series_since(semantics.series_since_ms());
        self.reschedule_all(semantics);
    }

    /// Raises `newest_ms` to an event time found in the changelog.
    pub(super) fn observe_event_time(&mut self, time_ms: Option<i64>) {
        self.newest_ms = self.newest_ms.max(time_ms.unwrap_or(i64::MIN));
    }

    pub(super) fn bytes(&self) -> u64 {
        let facts = self.facts.len() * 2 * size_of::<(Offset, i64)>();
        let bytes = self.state.bytes() + self.identities.bytes() + self.timers.bytes() + self.schemas.bytes() + facts;
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    pub(super) fn pending(&self) -> BatchSize {
        BatchSize { entries: self.open.entries, bytes: self.open.bytes, records: self.open.records }
    }

    pub(super) fn has_changes(&self) -> bool {
        self.open.records > 0 || self.totals.log_time_ms != self.committed.log_time_ms
    }

    /// Counts a record and advances log time, before the record is decoded.
    pub(super) fn begin_record(&mut self, semantics: &Semantics, record: &InputRecord<'_>) {
        self.open.prepared = None;
        self.open.records += 1;
        self.totals.counters.records += 1;
        self.raise_log_time(semantics, record.timestamp_ms, usize::MAX);
    }

    pub(super) fn count(&mut self, outcome: Outcome) {
        self.totals.consumed += 1;
        self.totals.counters.count(outcome);
    }

    /// Counts input records that Kafka deleted before they were read.
    pub(super) fn count_lost(&mut self, records: u64) {
        self.open.prepared = None;
        self.totals.counters.lost += records;
        // Update the committed counter too, because the records stay lost even if the batch is rolled back.
        self.committed.counters.lost += records;
    }

    /// Adds the record's dead letter, if any, to the open batch.
    pub(super) fn end_record(
        &mut self,
        semantics: &Semantics,
        record: &InputRecord<'_>,
        dead_letter: Option<DeadLetterBuilder>,
    ) {
        let Some(dead_letter) = dead_letter else { return };
        let letter = dead_letter.into_letter(semantics.topic(), self.partition, record);
        self.totals.counters.dead_letters += 1;
        self.open.bytes += letter.bytes();
        self.open.dead_letters.push(Arc::new(letter));
    }

    /// Checks that every reading, valid or not, and every null record is in exactly one outcome counter.
    pub(super) fn check_conservation(&self) {
        let Totals { counters, consumed, .. } = &self.totals;
        let checked = invariants::conservation(*consumed, counters.consumed(), counters.records);
        invariants::uphold(checked, Some(self.partition));
    }

    /// Adds a reading to every window that accepts it, and closes the windows that become due.
    pub(super) fn apply_reading(&mut self, semantics: &Semantics, reading: &Reading<'_>) -> Outcome {
        let found = self.state.find(reading.device, reading.metric);
        if let (Some(id), Some(identity)) = (found, &reading.identity)
            && self.identities.since_ms(id, identity).is_some()
        {
            return Outcome::Duplicate;
        }
        if let Some(id) = found {
            self.state.load(id, semantics.windows());
        }
        let series = found.and_then(|id| self.state.get(id));
        // Decide lateness before the reading advances the watermark.
        let (mut targets, mut has_window) = (std::mem::take(&mut self.targets), false);
        targets.clear();
        self.assign_windows(series, semantics, reading, &mut |window, late| {
            has_window = true;
            if late.is_none() {
                targets.push(window);
            }
        });
        let outcome = if targets.is_empty() {
            if has_window { Outcome::Late } else { Outcome::Missing }
        } else {
            // The insert fails only if there are already 2^32 series.
            found.or_else(|| self.state.find_or_insert(reading.device, reading.metric)).map_or(Outcome::Late, |id| {
                self.accept(id, semantics, reading, &targets);
                Outcome::Counted
            })
        };
        self.targets = targets;
        outcome
    }

    /// Calls `each` for every window that contains the reading, with a reason if the reading is late for that window.
    /// SEMANTICS 5.
    fn assign_windows(
        &self,
        series: Option<&Series>,
        semantics: &Semantics,
        reading: &Reading<'_>,
        each: &mut impl FnMut(TargetWindow, Option<LateReason>),
    ) {
        let (time_ms, log_time_ms) = (reading.time_ms, self.totals.log_time_ms);
        let is_ordered =
            semantics.aggregates().has_timelines() && semantics.aggregates().ordered(reading.metric).is_some();
        for (definition, rules) in (0u8..).zip(semantics.windows()) {
            let cutoffs = Cutoffs {
                watermark_ms: series.map_or(i64::MIN, |series| series.metadata.watermark_ms),
                closed_end_ms: series.map_or(i64::MIN, |series| series.metadata.closed(definition).closed_end_ms),
                oldest_end_ms: semantics.oldest_end_ms(log_time_ms),
                log_time_ms,
            };
            let is_session = rules.shape.is_session();
            let since_ms = rules.since_ms.max(reading.since_ms);
            rules.shape.windows_of(time_ms, &mut |start_ms, end_ms| {
                if start_ms <= since_ms {
                    return;
                }
                let by_order = if is_ordered { cutoffs.by_order(rules, start_ms, time_ms) } else { None };
                let by_watermark = cutoffs.by_watermark(rules, start_ms, end_ms);
                let late = if is_session {
                    let is_joining = || {
                        series.is_some_and(|series| overlapping(series, definition, rules, start_ms, end_ms).is_some())
                    };
                    cutoffs
                        .by_closed_end(time_ms < cutoffs.closed_end_ms)
                        .or_else(|| cutoffs.by_retention(time_ms < cutoffs.oldest_end_ms))
                        .or_else(|| by_watermark.filter(|_| !is_joining()))
                } else {
                    by_watermark
                        .or_else(|| cutoffs.by_closed_end(end_ms <= cutoffs.closed_end_ms))
                        .or_else(|| cutoffs.by_retention(end_ms <= cutoffs.oldest_end_ms))
                };
                each(TargetWindow { id: (definition, start_ms), end_ms }, late.or(by_order));
            });
        }
    }

    /// Calls `each` with the start, the end and the reason of every window that refused a late reading.
    pub(super) fn why_late(
        &self,
        semantics: &Semantics,
        reading: &Reading<'_>,
        each: &mut impl FnMut(i64, i64, LateReason),
    ) {
        let series = self.state.find(reading.device, reading.metric).and_then(|id| self.state.get(id));
        self.assign_windows(series, semantics, reading, &mut |window, late| {
            if let Some(late) = late {
                each(window.id.1, window.end_ms, late);
            }
        });
    }

    /// Returns the bounds of the windows that accepted the last reading. Session bounds are those before merging.
    pub(super) fn last_targets(&self) -> impl Iterator<Item = (i64, i64)> {
        self.targets.iter().map(|window| (window.id.1, window.end_ms))
    }

    /// Returns the log time at which the original of a duplicate reading was counted.
    pub(super) fn first_seen_ms(&self, reading: &Reading<'_>) -> Option<i64> {
        self.identities.since_ms(self.state.find(reading.device, reading.metric)?, &reading.identity?)
    }

    fn accept(&mut self, id: SeriesId, semantics: &Semantics, reading: &Reading<'_>, targets: &[TargetWindow]) {
        self.touch_series(id, semantics);
        for window in targets {
            let is_session =
                semantics.windows().get(usize::from(window.id.0)).is_some_and(|rules| rules.shape.is_session());
            if is_session {
                self.add_to_session(id, semantics, *window, reading);
            } else {
                self.add(id, semantics, *window, reading);
            }
        }
        if semantics.aggregates().has_timelines() {
            self.add_to_timelines(id, semantics, reading, targets);
        }
        let (has_entries, log_time_ms) = (self.state.has_series_entries(), self.totals.log_time_ms);
        let Some(series) = self.state.get_mut(id) else { return };
        let before_ms = series.metadata.watermark_ms;
        series.metadata.watermark_ms = before_ms.max(reading.time_ms);
        self.newest_ms = self.newest_ms.max(reading.time_ms);
        let (watermark_ms, due_ms) = (series.metadata.watermark_ms, series.due_ms);
        if has_entries {
            series.metadata.active_ms = log_time_ms;
        }
        if let Some(identity) = reading.identity {
            self.change_identity(id, identity, Some(log_time_ms));
        }
        if watermark_ms >= due_ms {
            self.close(id, semantics, |_, due_ms| watermark_ms >= due_ms);
        }
        let after_ms = self.state.get(id).map_or(before_ms, |series| series.metadata.watermark_ms);
        invariants::uphold(invariants::watermark_never_falls(before_ms, after_ms), Some(self.partition));
        self.schedule(semantics, id);
    }

    /// Loads a series and, if the settings store series metadata in the changelog, marks that entry as changed.
    pub(super) fn touch_series(&mut self, id: SeriesId, semantics: &Semantics) {
        let has_entries = self.state.has_series_entries();
        if let Some(series) = self.state.load(id, semantics.windows())
            && has_entries
        {
            series.mark_entry_dirty(&mut self.open);
            series.has_entry = true;
        }
    }

    /// Adds a deduplication key to a loaded series, or removes it if `since_ms` is `None`.
    pub(super) fn change_identity(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) {
        if let Some(old_ms) = self.identities.change(id, identity, since_ms) {
            self.open.count_entry(self.state.get(id).map_or(0, |series| series.device().len()));
            self.open.identities.push((id, identity, old_ms));
        }
        if let Some(since_ms) = since_ms {
            self.timers.schedule_identity(since_ms, id, identity);
        }
    }

    fn add(&mut self, id: SeriesId, semantics: &Semantics, target: TargetWindow, reading: &Reading<'_>) {
        let Some(series) = self.state.get_mut(id) else { return };
        let TargetWindow { id: (definition, start_ms), end_ms } = target;
        let entry = (Lane::windows(definition), start_ms);
        if let Some(Value::Window(accumulator)) = series.get_mut_marked(entry, &mut self.open) {
            return accumulator.add(point_of(reading), reading.labels);
        }
        series.insert_marked(entry, Value::Window(new_accumulator(semantics, reading)), &mut self.open);
        series.due_ms = series.due_ms.min(semantics.windows()[usize::from(definition)].due_ms(start_ms, end_ms));
    }

    /// Merges the reading and all open sessions that it overlaps into one session.
    fn add_to_session(&mut self, id: SeriesId, semantics: &Semantics, target: TargetWindow, reading: &Reading<'_>) {
        let Some(series) = self.state.get_mut(id) else { return };
        let TargetWindow { id: (definition, time_ms), end_ms } = target;
        let (lane, rules) = (Lane::windows(definition), &semantics.windows()[usize::from(definition)]);
        let (mut start_ms, mut merged) = (time_ms, None::<Accumulator>);
        while let Some(found_ms) = overlapping(series, definition, rules, time_ms, end_ms) {
            let Some(Value::Window(mut accumulator)) = series.remove((lane, found_ms), &mut self.open) else { break };
            merged.iter().for_each(|later| accumulator.merge(later));
            (start_ms, merged) = (start_ms.min(found_ms), Some(accumulator));
        }
        let accumulator = match merged {
            Some(mut merged) => {
                merged.add(point_of(reading), reading.labels);
                merged
            }
            None => new_accumulator(semantics, reading),
        };
        series.insert_marked((lane, start_ms), Value::Window(accumulator), &mut self.open);
        series.due_ms = series.due_ms.min(rules.due_ms(start_ms, end_ms));
    }

    /// Passes a counted reading to the time-ordered aggregates. Later windows get it too, because it may be the
    /// predecessor of their first reading.
    fn add_to_timelines(
        &mut self,
        id: SeriesId,
        semantics: &Semantics,
        reading: &Reading<'_>,
        targets: &[TargetWindow],
    ) {
        let (Some(series), Some(settings)) = (self.state.get_mut(id), semantics.aggregates().ordered(reading.metric))
        else {
            return;
        };
        let (point, watermark_ms) = (point_of(reading), series.metadata.watermark_ms.max(reading.time_ms));
        let mut windows = Vec::new();
        for (definition, rules) in (0u8..).zip(semantics.windows()) {
            for (start_ms, window) in series.range(Lane::windows(definition), i64::MIN..=i64::MAX) {
                let basic = &window.accumulator().basic;
                windows.push((definition, rules, start_ms, rules.shape.end_of(start_ms, basic.last_ms), basic.count));
            }
        }
        for (definition, rules, start_ms, end_ms, count) in windows {
            let contains = start_ms <= point.time_ms && point.time_ms < end_ms;
            let mut of_definition = targets.iter().filter(|target| target.id.0 == definition);
            let is_affected = match contains {
                true => of_definition.any(|target| target.id.1 == start_ms || rules.shape.is_session()),
                // Skip window definitions that did not accept the reading.
                false => point.time_ms < start_ms && of_definition.next().is_some(),
            };
            if !is_affected {
                continue;
            }
            let is_new = contains && count == 1;
            let before = if is_new { series.last_before(definition, start_ms) } else { None };
            let Some(Value::Window(accumulator)) =
                series.get_mut((Lane::windows(definition), start_ms), &mut self.open)
            else {
                continue;
            };
            let Some(timeline) = accumulator.timeline_mut() else { continue };
            if contains {
                before.into_iter().for_each(|before| timeline.precede(before));
                let final_ms = watermark_ms.saturating_sub(rules.grace_of(start_ms));
                timeline.add(point, final_ms, Bounds { start_ms, end_ms }, settings);
            } else {
                timeline.precede(point);
            }
        }
    }
}

fn point_of(reading: &Reading<'_>) -> Point {
    Point { time_ms: reading.time_ms, value: reading.value }
}

fn new_accumulator(semantics: &Semantics, reading: &Reading<'_>) -> Accumulator {
    Accumulator::new(point_of(reading), reading.labels, semantics.aggregates().parts_of(reading.metric))
}

/// Returns the start of the last open session that overlaps a time range.
fn overlapping(series: &Series, definition: u8, rules: &WindowRules, start_ms: i64, end_ms: i64) -> Option<i64> {
    let lane = Lane::windows(definition);
    series.last_until(lane, end_ms - 1).filter(|found_ms| start_ms < series.end_of(lane, *found_ms, rules))
}
