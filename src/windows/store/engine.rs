//! Assigns readings to windows and updates their aggregates.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::batch::Pending;
use hotspare_types::{Offset, PartitionId, invariants};

use super::allocator::Backing;
use super::commit::OpenBatch;
use super::dead_letter::DeadLetterBuilder;
use super::expiry::Timers;
use super::identities::Identities;
use super::restore::RestoreBuffer;
use super::series::{Series, SeriesId, Window, WindowId, WindowState};
use super::series_table::SeriesTable;
use crate::changelog::Counters;
use crate::formats::{Identity, InputRecord, Outcome, Reading};
use crate::settings::{Semantics, WindowRules};
use crate::window::{Accumulator, Bounds, Point};

/// The mutable part of a store: all series and the open batch.
#[derive(Debug)]
pub(super) struct Engine {
    partition: PartitionId,
    pub(super) state: SeriesTable,
    /// Log-time facts: each maps an input offset to the log time that was reached just before it.
    pub(super) facts: BTreeMap<Offset, i64>,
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

/// The counters and the log time.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    pub(super) counters: Counters,
    pub(super) log_time_ms: i64,
    /// The number of candidates and null records. The conservation invariant compares it with the sum of the outcomes.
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

    /// Records the event time of a reading found in the changelog.
    pub(super) fn observe_event_time(&mut self, time_ms: Option<i64>) {
        self.newest_ms = self.newest_ms.max(time_ms.unwrap_or(i64::MIN));
    }

    pub(super) fn partition(&self) -> PartitionId {
        self.partition
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.totals.counters
    }

    pub(super) fn consumed(&self) -> u64 {
        self.committed.consumed
    }

    pub(super) fn log_time_ms(&self) -> i64 {
        self.totals.log_time_ms
    }

    pub(super) fn digest(&self) -> u128 {
        self.digest
    }

    pub(super) fn entries(&self) -> u64 {
        self.entries
    }

    pub(super) fn bytes(&self) -> u64 {
        let facts = self.facts.len() * 2 * size_of::<(Offset, i64)>();
        let bytes = self.state.bytes() + self.identities.bytes() + self.timers.bytes() + facts;
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    pub(super) fn pending(&self) -> Pending {
        Pending { entries: self.open.entries, bytes: self.open.bytes, records: self.open.records }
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
        // The records stay lost even if the batch is rolled back.
        self.committed.counters.lost += records;
    }

    /// Adds the record's dead letter, if any, to the open batch.
    pub(super) fn end_record(
        &mut self,
        semantics: &Semantics,
        record: &InputRecord<'_>,
        lost: Option<DeadLetterBuilder>,
    ) {
        let Some(lost) = lost else { return };
        let letter = lost.into_letter(semantics.topic(), self.partition, record);
        self.totals.counters.dead_letters += 1;
        self.open.bytes += letter.bytes();
        self.open.dead_letters.push(Arc::new(letter));
    }

    /// Checks that every candidate and null record has exactly one outcome.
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
        let (mut taking, mut has_begun) = (std::mem::take(&mut self.targets), false);
        taking.clear();
        self.assign_windows(series, semantics, reading, &mut |window, closed| {
            has_begun = true;
            if closed.is_none() {
                taking.push(window);
            }
        });
        let outcome = if taking.is_empty() {
            if has_begun { Outcome::Late } else { Outcome::Missing }
        } else {
            // The insert fails only if there are already 2^32 series.
            found.or_else(|| self.state.find_or_insert(reading.device, reading.metric)).map_or(Outcome::Late, |id| {
                self.accept(id, semantics, reading, &taking);
                Outcome::Counted
            })
        };
        self.targets = taking;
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
        let has_order = semantics.output().has_points() && semantics.output().points_of(reading.metric).is_some();
        for (definition, rules) in (0u8..).zip(semantics.windows()) {
            let edge = Cutoffs {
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
                let by_order = if has_order { edge.by_order(rules, start_ms, time_ms) } else { None };
                let by_watermark = edge.by_watermark(rules, start_ms, end_ms);
                let closed = if is_session {
                    let is_joining = || series.is_some_and(|series| overlaps(series, definition, start_ms, end_ms));
                    edge.by_closed_end(time_ms < edge.closed_end_ms)
                        .or_else(|| edge.by_retention(time_ms < edge.oldest_end_ms))
                        .or_else(|| by_watermark.filter(|_| !is_joining()))
                } else {
                    by_watermark
                        .or_else(|| edge.by_closed_end(end_ms <= edge.closed_end_ms))
                        .or_else(|| edge.by_retention(end_ms <= edge.oldest_end_ms))
                };
                each(TargetWindow { id: (definition, start_ms), end_ms }, closed.or(by_order));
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
        self.assign_windows(series, semantics, reading, &mut |window, closed| {
            if let Some(closed) = closed {
                each(window.id.1, window.end_ms, closed);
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

    fn accept(&mut self, id: SeriesId, semantics: &Semantics, reading: &Reading<'_>, taking: &[TargetWindow]) {
        self.touch_series(id, semantics);
        for window in taking {
            let is_session =
                semantics.windows().get(usize::from(window.id.0)).is_some_and(|rules| rules.shape.is_session());
            if is_session {
                self.add_to_session(id, semantics, *window, reading);
            } else {
                self.add(id, semantics, *window, reading);
            }
        }
        if semantics.output().has_points() {
            self.add_to_timelines(id, semantics, reading, taking);
        }
        let (keeps, log_time_ms) = (self.state.has_series_entries(), self.totals.log_time_ms);
        let Some(series) = self.state.get_mut(id) else { return };
        let before_ms = series.metadata.watermark_ms;
        series.metadata.watermark_ms = before_ms.max(reading.time_ms);
        self.newest_ms = self.newest_ms.max(reading.time_ms);
        let (watermark_ms, due_ms) = (series.metadata.watermark_ms, series.due_ms);
        if keeps {
            series.metadata.active_ms = log_time_ms;
        }
        if let Some(identity) = reading.identity {
            self.change_identity(id, identity, Some(log_time_ms));
        }
        if watermark_ms >= due_ms {
            self.close(id, semantics, |window| watermark_ms >= window.due_ms(semantics.windows()));
        }
        let after_ms = self.state.get(id).map_or(before_ms, |series| series.metadata.watermark_ms);
        invariants::uphold(invariants::watermark_never_falls(before_ms, after_ms), Some(self.partition));
        self.schedule(semantics, id);
    }

    /// Loads a series and marks its series entry as changed.
    pub(super) fn touch_series(&mut self, id: SeriesId, semantics: &Semantics) {
        let keeps = self.state.has_series_entries();
        if let Some(series) = self.state.load(id, semantics.windows())
            && keeps
        {
            series.mark_entry_dirty(&mut self.open);
            series.has_entry = true;
        }
    }

    /// Adds a deduplication identity to a loaded series, or removes it if `since_ms` is `None`.
    pub(super) fn change_identity(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) {
        if let Some(was_ms) = self.identities.change(id, identity, since_ms) {
            self.open.count_entry(self.state.get(id).map_or(0, |series| series.device().len()));
            self.open.identities.push((id, identity, was_ms));
        }
        if let Some(since_ms) = since_ms {
            self.timers.schedule_identity(since_ms, id, identity);
        }
    }

    fn add(&mut self, id: SeriesId, semantics: &Semantics, taking: TargetWindow, reading: &Reading<'_>) {
        let Some(series) = self.state.get_mut(id) else { return };
        let TargetWindow { id: place, end_ms } = taking;
        let open = &mut self.open;
        let there = series.position(place).map(|index| series.modify_for_reading(index, open));
        match there {
            Ok(Some(WindowState::Open(aggregate))) => aggregate.add(point_of(reading), reading.labels),
            _ => series.put(place, Some((end_ms, new_accumulator(semantics, reading))), semantics.windows(), open),
        }
    }

    /// Merges the reading and all open sessions that it overlaps into one session.
    fn add_to_session(&mut self, id: SeriesId, semantics: &Semantics, taking: TargetWindow, reading: &Reading<'_>) {
        let Some(series) = self.state.get_mut(id) else { return };
        let TargetWindow { id: (definition, time_ms), end_ms } = taking;
        let (mut place, mut joined_end_ms, mut joined) = (taking.id, end_ms, None::<Accumulator>);
        for index in 0..series.windows().len() {
            let Some(window) = series.windows().get(index) else { continue };
            if !is_overlapping(window, definition, time_ms, end_ms) {
                continue;
            }
            place = place.min(window.id());
            joined_end_ms = joined_end_ms.max(window.end_ms);
            let Some(now) = series.modify(index, &mut self.open) else { continue };
            if let WindowState::Open(aggregate) = std::mem::replace(now, WindowState::Closed) {
                match &mut joined {
                    Some(joined) => joined.merge(&aggregate),
                    none => *none = Some(aggregate),
                }
            }
        }
        let aggregate = match joined {
            Some(mut joined) => {
                joined.add(point_of(reading), reading.labels);
                joined
            }
            None => new_accumulator(semantics, reading),
        };
        series.put(place, Some((joined_end_ms, aggregate)), semantics.windows(), &mut self.open);
    }

    /// Passes a counted reading to the time-ordered aggregates. Later windows get it too, because it may be the
    /// predecessor of their first reading.
    fn add_to_timelines(
        &mut self,
        id: SeriesId,
        semantics: &Semantics,
        reading: &Reading<'_>,
        taking: &[TargetWindow],
    ) {
        let (Some(series), Some(of)) = (self.state.get_mut(id), semantics.output().points_of(reading.metric)) else {
            return;
        };
        let (point, watermark_ms) = (point_of(reading), series.metadata.watermark_ms.max(reading.time_ms));
        for index in 0..series.windows().len() {
            let Some(window) = series.windows().get(index).filter(|window| window.is_open()) else { continue };
            let ((definition, start_ms), end_ms) = (window.id(), window.end_ms);
            let Some(rules) = semantics.windows().get(usize::from(definition)) else { continue };
            let holds = start_ms <= point.time_ms && point.time_ms < end_ms;
            let mut of_definition = taking.iter().filter(|taking| taking.id.0 == definition);
            let has_taken = match holds {
                true => of_definition.any(|taking| taking.id.1 == start_ms || rules.shape.is_session()),
                // Skip window definitions that did not accept the reading.
                false => point.time_ms < start_ms && of_definition.next().is_some(),
            };
            if !has_taken {
                continue;
            }
            let is_new = holds && window.counted().is_some_and(|aggregate| aggregate.count == 1);
            let before = if is_new { series.last_before(definition, start_ms) } else { None };
            let Some(WindowState::Open(aggregate)) = series.modify(index, &mut self.open) else { continue };
            let Some(points) = aggregate.points_mut() else { continue };
            if holds {
                before.into_iter().for_each(|before| points.precede(before));
                let final_ms = watermark_ms.saturating_sub(rules.grace_of(start_ms));
                points.add(point, final_ms, Bounds { start_ms, end_ms }, of);
            } else {
                points.precede(point);
            }
        }
    }
}

fn point_of(reading: &Reading<'_>) -> Point {
    Point { time_ms: reading.time_ms, value: reading.value }
}

fn new_accumulator(semantics: &Semantics, reading: &Reading<'_>) -> Accumulator {
    Accumulator::of(point_of(reading), reading.labels, semantics.output().parts_of(reading.metric))
}

fn is_overlapping(window: &Window, definition: u8, start_ms: i64, end_ms: i64) -> bool {
    window.definition == definition && window.is_open() && window.start_ms < end_ms && start_ms < window.end_ms
}

fn overlaps(series: &Series, definition: u8, start_ms: i64, end_ms: i64) -> bool {
    series.windows().iter().any(|window| is_overlapping(window, definition, start_ms, end_ms))
}
