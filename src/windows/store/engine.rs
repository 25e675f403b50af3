//! The mutable state of a store, and the bookkeeping for each record.

use std::sync::Arc;

use hotspare_types::batch::BatchSize;
use hotspare_types::rejection::IdleLosses;
use hotspare_types::state_machine::InputObservation;
use hotspare_types::{PartitionId, invariants};

use super::alarm_state::AlarmState;
use super::allocator::Backing;
use super::dead_letter::DeadLetterBuilder;
use super::fact_table::Facts;
use super::identities::Identities;
use super::ids::SeriesId;
use super::open_batch::OpenBatch;
use super::part::Part;
use super::restore_buffer::RestoreBuffer;
use super::schema_table::SchemaTable;
use super::series_table::SeriesTable;
use super::timers::Timers;
use crate::aggregates::StepEvent;
use crate::changelog::{Counters, Timestamps, UnfinishedRecord};
use crate::settings::Semantics;
use hotspare_readings::{Identity, InputRecord, Outcome, Reading};

/// The mutable part of a store: all series and the open batch.
#[derive(Debug)]
pub(super) struct Engine {
    pub(super) partition: PartitionId,
    pub(super) state: SeriesTable,
    pub(super) facts: Facts,
    /// The timestamp of the current record.
    pub(super) timestamp_ms: i64,
    /// The latest plausible event time for the current record. Later readings come from a clock that is ahead.
    pub(super) plausible_until_ms: i64,
    /// The late readings of the current record that a longer `idle_close` would have kept.
    pub(super) idle_losses: IdleLosses,
    /// What the active has last seen of its input.
    pub(super) observation: Option<InputObservation>,
    /// Whether the deadlines of series may have moved before their timers.
    pub(super) has_late_timers: bool,
    /// The two times of [`super::Store::assume_arrival`].
    pub(super) ceiling_ms: i64,
    pub(super) assumed_arrival_ms: i64,
    /// The series below this slot have followed the unfinished set-back of log time.
    pub(super) set_back_slot: u32,
    pub(super) schemas: SchemaTable,
    pub(super) identities: Identities,
    pub(super) timers: Timers,
    pub(super) alarms: AlarmState,
    pub(super) totals: Totals,
    pub(super) committed: Totals,
    pub(super) digest: u128,
    pub(super) entries: u64,
    pub(super) open: OpenBatch,
    /// The definitions and starts of the windows that accept the current reading. The buffer is reused.
    pub(super) targets: Vec<(u8, i64)>,
    /// The unusual counter steps at the current reading, if readings are being explained.
    pub(super) explained_steps: Option<Vec<StepEvent>>,
    /// Changelog records that have not been applied to the series yet.
    pub(super) restore_buffer: RestoreBuffer,
    /// An upper bound on the event times of all counted readings.
    pub(super) newest_ms: i64,
    /// The record that has been applied only in part, now and at the last commit.
    pub(super) unfinished: Option<Box<UnfinishedRecord>>,
    pub(super) committed_unfinished: Option<Box<UnfinishedRecord>>,
    pub(super) part: Part,
    /// The outcomes of the current record so far.
    pub(super) outcomes: Vec<Outcome>,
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

impl Engine {
    pub(super) fn new(semantics: &Semantics, partition: PartitionId, backing: &Backing) -> Self {
        Self {
            partition,
            state: SeriesTable::new(semantics.series_since_ms(), backing),
            facts: Facts::default(),
            timestamp_ms: i64::MIN,
            plausible_until_ms: i64::MAX,
            idle_losses: IdleLosses::default(),
            observation: None,
            has_late_timers: false,
            ceiling_ms: i64::MAX,
            assumed_arrival_ms: i64::MIN,
            set_back_slot: 0,
            schemas: SchemaTable::default(),
            identities: Identities::default(),
            timers: Timers::default(),
            alarms: AlarmState::new(),
            totals: Totals::default(),
            committed: Totals::default(),
            digest: 0,
            entries: 0,
            open: OpenBatch::default(),
            targets: Vec::new(),
            explained_steps: None,
            restore_buffer: RestoreBuffer::default(),
            newest_ms: i64::MIN,
            unfinished: None,
            committed_unfinished: None,
            part: Part::default(),
            outcomes: Vec::new(),
        }
    }

    /// Switches to compatible new settings. There must be no open batch.
    pub(super) fn reconfigure(&mut self, semantics: &Semantics) {
        self.flush();
        self.state.unload_all();
        self.state.set_series_since(semantics.series_since_ms());
        self.reschedule_all(semantics);
        self.alarms.has_late_timers = true;
    }

    /// Raises `newest_ms` to an event time found in the changelog.
    pub(super) fn observe_event_time(&mut self, time_ms: Option<i64>) {
        self.newest_ms = self.newest_ms.max(time_ms.unwrap_or(i64::MIN));
    }

    pub(super) fn bytes(&self) -> u64 {
        let others = self.facts.bytes() + self.alarms.subjects.bytes() + self.alarms.timers.bytes();
        let bytes = self.state.bytes() + self.identities.bytes() + self.timers.bytes() + self.schemas.bytes() + others;
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    #[inline]
    pub(super) fn pending(&self) -> BatchSize {
        // A late reading changes no entry, but its series stays loaded until the commit.
        BatchSize {
            entries: self.open.entries.max(self.state.touched().len()),
            bytes: self.open.bytes,
            records: self.open.records,
        }
    }

    pub(super) fn has_changes(&self) -> bool {
        self.open.records > 0 || self.open.has_clock_changes || self.totals.log_time_ms != self.committed.log_time_ms
    }

    /// Advances log time, before a record is decoded.
    #[inline(always)]
    pub(super) fn begin_record(&mut self, semantics: &Semantics, record: &InputRecord<'_>) {
        self.open.prepared = None;
        self.open.records += 1;
        self.timestamp_ms = record.timestamp_ms;
        self.follow_timestamp(semantics, record.timestamp_ms, usize::MAX);
        self.idle_losses = IdleLosses::default();
        self.plausible_until_ms = i64::MAX;
        if let Some(Timestamps::Ahead(_)) = self.facts.last_arrival() {
            self.bound_timestamp(semantics);
        }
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

    /// Counts the record, and adds its dead letter, if any, to the open batch.
    #[inline(always)]
    pub(super) fn end_record(
        &mut self,
        semantics: &Semantics,
        record: &InputRecord<'_>,
        dead_letter: Option<DeadLetterBuilder>,
    ) {
        self.totals.counters.records += 1;
        let Some(dead_letter) = dead_letter else { return };
        let partition = semantics.source().map_or(self.partition, |source| PartitionId(source.partition));
        let letter = dead_letter.into_letter(semantics.topic(), partition, record, self.idle_losses);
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

    /// Returns the log time at which the original of a duplicate reading was counted.
    pub(super) fn first_seen_ms(&self, reading: &Reading<'_>) -> Option<i64> {
        self.identities.since_ms(self.state.find(reading.device, reading.metric)?, &reading.identity?)
    }

    /// Loads a series and, if the settings store series metadata in the changelog, marks that entry as changed.
    pub(super) fn touch_series(&mut self, id: SeriesId, semantics: &Semantics) {
        let has_entries = self.state.has_series_entries();
        if let Some(series) = self.state.load(id, semantics.windows())
            && (has_entries || series.has_entry)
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
}
