//! The state and the open batch: what is changed in place.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::{Offset, PartitionId, invariants};

use super::batch::Pending;
use super::changes::OpenBatch;
use super::dead_letter::Lost;
use super::identities::Identities;
use super::room::Backing;
use super::series::{Now, Series, SeriesId, Window, WindowPlace};
use super::silence::Silence;
use super::standby::Waiting;
use super::state::State;
use crate::changelog::Counters;
use crate::formats::{Identity, InputRecord, Outcome, Reading};
use crate::settings::{Semantics, WindowRules};
use crate::window::{Aggregate, Bounds, Point};

/// The state of a partition with the open batch.
#[derive(Debug)]
pub(super) struct Active {
    partition: PartitionId,
    pub(super) state: State,
    /// Log-time facts: before the input record of this offset log time rose to this.
    pub(super) facts: BTreeMap<Offset, i64>,
    pub(super) identities: Identities,
    pub(super) silence: Silence,
    pub(super) totals: Totals,
    pub(super) committed: Totals,
    pub(super) digest: u128,
    pub(super) entries: u64,
    pub(super) open: OpenBatch,
    /// The windows that take the reading at hand; room that is used again.
    taking: Vec<Taking>,
    /// What came from the changelog and is not in the state yet.
    pub(super) waiting: Waiting,
    /// No reading of a later time was counted.
    pub(super) newest_ms: i64,
}

/// What is counted, and log time.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    pub(super) counters: Counters,
    pub(super) log_time_ms: i64,
    /// Candidates and null records as they came in: the left side of the law of conservation.
    pub(super) consumed: u64,
}

/// A window that takes a reading.
#[derive(Clone, Copy, Debug)]
struct Taking {
    place: WindowPlace,
    end_ms: i64,
}

/// Up to where a series' windows take no readings any more. SEMANTICS 5.
#[derive(Clone, Copy, Debug)]
struct Edge {
    watermark_ms: i64,
    closed_end_ms: i64,
    /// Ends up to this one were given up by the rule of retention: log time - retention.
    oldest_end_ms: i64,
    log_time_ms: i64,
}

/// Why a window takes no readings any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Closed {
    Watermark {
        watermark_ms: i64,
        end_ms: i64,
        grace_ms: i64,
    },
    /// An aggregate in order of time takes nothing that is more than the grace behind the watermark.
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

impl Edge {
    fn by_watermark(&self, rules: &WindowRules, start_ms: i64, end_ms: i64) -> Option<Closed> {
        let (watermark_ms, due_ms) = (self.watermark_ms, rules.due_ms(start_ms, end_ms));
        let grace_ms = due_ms.saturating_sub(end_ms);
        let is_closed = watermark_ms >= due_ms;
        is_closed.then_some(Closed::Watermark { watermark_ms, end_ms, grace_ms })
    }

    fn by_order(&self, rules: &WindowRules, start_ms: i64, time_ms: i64) -> Option<Closed> {
        let (watermark_ms, grace_ms) = (self.watermark_ms, rules.grace_of(start_ms));
        let is_closed = time_ms < watermark_ms.saturating_sub(grace_ms);
        is_closed.then_some(Closed::Order { watermark_ms, grace_ms })
    }

    fn by_closed_end(&self, is_closed: bool) -> Option<Closed> {
        is_closed.then_some(Closed::FinalOutputs { closed_end_ms: self.closed_end_ms })
    }

    fn by_retention(&self, is_closed: bool) -> Option<Closed> {
        let Edge { oldest_end_ms, log_time_ms, .. } = *self;
        let retention_ms = log_time_ms.saturating_sub(oldest_end_ms);
        is_closed.then_some(Closed::Retention { oldest_end_ms, log_time_ms, retention_ms })
    }
}

impl Active {
    /// An empty state under these rules.
    pub(super) fn new(semantics: &Semantics, partition: PartitionId, backing: &Backing) -> Self {
        Self {
            partition,
            state: State::new(semantics.series_since_ms(), backing),
            facts: BTreeMap::new(),
            identities: Identities::default(),
            silence: Silence::default(),
            totals: Totals::default(),
            committed: Totals::default(),
            digest: 0,
            entries: 0,
            open: OpenBatch::default(),
            taking: Vec::new(),
            waiting: Waiting::default(),
            newest_ms: i64::MIN,
        }
    }

    /// Goes on by other rules, which carry on those before. There must be no open batch.
    pub(super) fn go_on_by(&mut self, semantics: &Semantics) {
        self.settle();
        self.state.rest_all();
        self.state.keep_since(semantics.series_since_ms());
        self.look_at_the_silent(semantics);
    }

    /// The changelog tells of a counted reading of this time.
    pub(super) fn note_time(&mut self, time_ms: Option<i64>) {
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
        let bytes = self.state.bytes() + self.identities.bytes() + self.silence.bytes() + facts;
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    pub(super) fn pending(&self) -> Pending {
        Pending { entries: self.open.entries, bytes: self.open.bytes, records: self.open.records }
    }

    pub(super) fn has_changes(&self) -> bool {
        self.open.records > 0 || self.totals.log_time_ms != self.committed.log_time_ms
    }

    /// Begins a record, before anything of it is read.
    pub(super) fn begin(&mut self, semantics: &Semantics, record: &InputRecord<'_>) {
        self.open.prepared = None;
        self.open.records += 1;
        self.totals.counters.records += 1;
        self.raise_log_time(semantics, record.timestamp_ms, usize::MAX);
    }

    pub(super) fn count(&mut self, outcome: Outcome) {
        self.totals.consumed += 1;
        self.totals.counters.count(outcome);
    }

    /// Input records were deleted before they were read.
    pub(super) fn note_lost(&mut self, records: u64) {
        self.open.prepared = None;
        self.totals.counters.lost += records;
        // An undo of the readings that follow does not bring them back.
        self.committed.counters.lost += records;
    }

    /// Ends a record: what was lost of it becomes a dead letter.
    pub(super) fn end(&mut self, semantics: &Semantics, record: &InputRecord<'_>, lost: Option<Lost>) {
        let Some(lost) = lost else { return };
        let letter = lost.into_letter(semantics.topic(), self.partition, record);
        self.totals.counters.dead_letters += 1;
        self.open.bytes += letter.bytes();
        self.open.dead_letters.push(Arc::new(letter));
    }

    /// A record is one null record or at least one candidate, each with one outcome.
    pub(super) fn check_conservation(&self) {
        let Totals { counters, consumed, .. } = &self.totals;
        let checked = invariants::conservation(*consumed, counters.consumed(), counters.records);
        invariants::uphold(checked, Some(self.partition));
    }

    /// Reads a reading into the windows that take it, and closes those that are due.
    pub(super) fn read(&mut self, semantics: &Semantics, reading: &Reading<'_>) -> Outcome {
        let found = self.state.find(reading.device, reading.metric);
        if let (Some(id), Some(identity)) = (found, &reading.identity)
            && self.identities.since_ms(id, identity).is_some()
        {
            return Outcome::Duplicate;
        }
        if let Some(id) = found {
            self.state.wake(id, semantics.windows());
        }
        let series = found.and_then(|id| self.state.get(id));
        // Judged before the reading moves the watermark.
        let (mut taking, mut has_begun) = (std::mem::take(&mut self.taking), false);
        taking.clear();
        self.judge(series, semantics, reading, &mut |window, closed| {
            has_begun = true;
            if closed.is_none() {
                taking.push(window);
            }
        });
        let outcome = if taking.is_empty() {
            if has_begun { Outcome::Late } else { Outcome::Missing }
        } else {
            // None only with 2^32 series.
            found.or_else(|| self.state.find_or_insert(reading.device, reading.metric)).map_or(Outcome::Late, |id| {
                self.take(id, semantics, reading, &taking);
                Outcome::Counted
            })
        };
        self.taking = taking;
        outcome
    }

    /// Gives each window that holds the time and, if it takes no readings any more, why. SEMANTICS 5.
    fn judge(
        &self,
        series: Option<&Series>,
        semantics: &Semantics,
        reading: &Reading<'_>,
        each: &mut impl FnMut(Taking, Option<Closed>),
    ) {
        let (time_ms, log_time_ms) = (reading.time_ms, self.totals.log_time_ms);
        let has_order = semantics.output().has_points() && semantics.output().points_of(reading.metric).is_some();
        for (definition, rules) in (0u8..).zip(semantics.windows()) {
            let edge = Edge {
                watermark_ms: series.map_or(i64::MIN, |series| series.life.watermark_ms),
                closed_end_ms: series.map_or(i64::MIN, |series| series.life.past(definition).closed_end_ms),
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
                each(Taking { place: (definition, start_ms), end_ms }, closed.or(by_order));
            });
        }
    }

    /// Start and end of each window that holds a reading which was found to be late, with the reason.
    pub(super) fn why_late(
        &self,
        semantics: &Semantics,
        reading: &Reading<'_>,
        each: &mut impl FnMut(i64, i64, Closed),
    ) {
        let series = self.state.find(reading.device, reading.metric).and_then(|id| self.state.get(id));
        self.judge(series, semantics, reading, &mut |window, closed| {
            if let Some(closed) = closed {
                each(window.place.1, window.end_ms, closed);
            }
        });
    }

    /// Start and end of the windows that took the reading that was read last; of sessions as it was alone.
    pub(super) fn taken(&self) -> impl Iterator<Item = (i64, i64)> {
        self.taking.iter().map(|window| (window.place.1, window.end_ms))
    }

    /// The log time at which the reading of which this one is a copy was counted.
    pub(super) fn copied_at(&self, reading: &Reading<'_>) -> Option<i64> {
        self.identities.since_ms(self.state.find(reading.device, reading.metric)?, &reading.identity?)
    }

    fn take(&mut self, id: SeriesId, semantics: &Semantics, reading: &Reading<'_>, taking: &[Taking]) {
        self.touch_series(id, semantics);
        for window in taking {
            let is_session =
                semantics.windows().get(usize::from(window.place.0)).is_some_and(|rules| rules.shape.is_session());
            if is_session {
                self.add_to_session(id, semantics, *window, reading);
            } else {
                self.add(id, semantics, *window, reading);
            }
        }
        if semantics.output().has_points() {
            self.put_in_order(id, semantics, reading, taking);
        }
        let (keeps, log_time_ms) = (self.state.keeps(), self.totals.log_time_ms);
        let Some(series) = self.state.get_mut(id) else { return };
        let before_ms = series.life.watermark_ms;
        series.life.watermark_ms = before_ms.max(reading.time_ms);
        self.newest_ms = self.newest_ms.max(reading.time_ms);
        let (watermark_ms, due_ms) = (series.life.watermark_ms, series.due_ms);
        if keeps {
            series.life.active_ms = log_time_ms;
        }
        if let Some(identity) = reading.identity {
            self.change_identity(id, identity, Some(log_time_ms));
        }
        if watermark_ms >= due_ms {
            self.close(id, semantics, |window| watermark_ms >= window.due_ms(semantics.windows()));
        }
        let after_ms = self.state.get(id).map_or(before_ms, |series| series.life.watermark_ms);
        invariants::uphold(invariants::watermark_never_falls(before_ms, after_ms), Some(self.partition));
        self.schedule(semantics, id);
    }

    /// Wakes a series of which something is about to change.
    pub(super) fn touch_series(&mut self, id: SeriesId, semantics: &Semantics) {
        let keeps = self.state.keeps();
        if let Some(series) = self.state.wake(id, semantics.windows())
            && keeps
        {
            series.note_life(&mut self.open);
            series.is_there = true;
        }
    }

    /// Remembers or forgets an identity of a series that is awake.
    pub(super) fn change_identity(&mut self, id: SeriesId, identity: Identity, since_ms: Option<i64>) {
        if let Some(was_ms) = self.identities.change(id, identity, since_ms) {
            self.open.note(self.state.get(id).map_or(0, |series| series.device().len()));
            self.open.identities.push((id, identity, was_ms));
        }
        if let Some(since_ms) = since_ms {
            self.silence.remember(since_ms, id, identity);
        }
    }

    fn add(&mut self, id: SeriesId, semantics: &Semantics, taking: Taking, reading: &Reading<'_>) {
        let Some(series) = self.state.get_mut(id) else { return };
        let Taking { place, end_ms } = taking;
        let open = &mut self.open;
        let there = series.position(place).map(|index| series.count_into(index, open));
        match there {
            Ok(Some(Now::Open(aggregate))) => aggregate.add(point_of(reading), reading.labels),
            _ => series.put(place, Some((end_ms, aggregate_of(semantics, reading))), semantics.windows(), open),
        }
    }

    /// Joins the open sessions that overlap with that of the reading.
    fn add_to_session(&mut self, id: SeriesId, semantics: &Semantics, taking: Taking, reading: &Reading<'_>) {
        let Some(series) = self.state.get_mut(id) else { return };
        let Taking { place: (definition, time_ms), end_ms } = taking;
        let (mut place, mut joined_end_ms, mut joined) = (taking.place, end_ms, None::<Aggregate>);
        for index in 0..series.windows().len() {
            let Some(window) = series.windows().get(index) else { continue };
            if !is_overlapping(window, definition, time_ms, end_ms) {
                continue;
            }
            place = place.min(window.place());
            joined_end_ms = joined_end_ms.max(window.end_ms);
            let Some(now) = series.change(index, &mut self.open) else { continue };
            if let Now::Open(aggregate) = std::mem::replace(now, Now::Closed) {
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
            None => aggregate_of(semantics, reading),
        };
        series.put(place, Some((joined_end_ms, aggregate)), semantics.windows(), &mut self.open);
    }

    /// Tells the aggregates in order of time of a reading that was just counted: those of its windows, and those of later windows, for
    /// which it may be the reading before their first.
    fn put_in_order(&mut self, id: SeriesId, semantics: &Semantics, reading: &Reading<'_>, taking: &[Taking]) {
        let (Some(series), Some(of)) = (self.state.get_mut(id), semantics.output().points_of(reading.metric)) else {
            return;
        };
        let (point, watermark_ms) = (point_of(reading), series.life.watermark_ms.max(reading.time_ms));
        for index in 0..series.windows().len() {
            let Some(window) = series.windows().get(index).filter(|window| window.is_open()) else { continue };
            let ((definition, start_ms), end_ms) = (window.place(), window.end_ms);
            let Some(rules) = semantics.windows().get(usize::from(definition)) else { continue };
            let holds = start_ms <= point.time_ms && point.time_ms < end_ms;
            let mut of_definition = taking.iter().filter(|taking| taking.place.0 == definition);
            let has_taken = match holds {
                true => of_definition.any(|taking| taking.place.1 == start_ms || rules.shape.is_session()),
                // A definition that did not take the reading knows nothing of it.
                false => point.time_ms < start_ms && of_definition.next().is_some(),
            };
            if !has_taken {
                continue;
            }
            let is_new = holds && window.counted().is_some_and(|aggregate| aggregate.count == 1);
            let before = if is_new { series.last_before(definition, start_ms) } else { None };
            let Some(Now::Open(aggregate)) = series.change(index, &mut self.open) else { continue };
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

fn aggregate_of(semantics: &Semantics, reading: &Reading<'_>) -> Aggregate {
    Aggregate::of(point_of(reading), reading.labels, semantics.output().parts_of(reading.metric))
}

fn is_overlapping(window: &Window, definition: u8, start_ms: i64, end_ms: i64) -> bool {
    window.definition == definition && window.is_open() && window.start_ms < end_ms && start_ms < window.end_ms
}

fn overlaps(series: &Series, definition: u8, start_ms: i64, end_ms: i64) -> bool {
    series.windows().iter().any(|window| is_overlapping(window, definition, start_ms, end_ms))
}
