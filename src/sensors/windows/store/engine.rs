//! Owns the tables of a store and applies records and time to them. Each submodule has one of its jobs.

mod changes;
mod commit;
mod dead_letter;
mod devices;
mod expiry;
pub(crate) mod explain;
mod holds;
mod limits;
mod log_time;
mod overdue;
mod readings;
mod records;
pub(crate) mod replay;
mod restore;
mod silence;
mod troubles;

use hotspare_machine::batch::BatchSize;
use hotspare_readings::Outcome;
use hotspare_types::sensors::rejection::IdleLosses;
use hotspare_types::{Offset, PartitionId};

use self::overdue::Overdue;
use self::replay::{Replay, Suspects};
use self::troubles::Troubles;
use super::alarms::{AlarmRunner, AlarmState};
use super::ids::SeriesId;
use super::memory::allocator::Backing;
use super::open_batch::OpenBatch;
use super::part::Part;
use super::tables::EntryTable;
use super::tables::digest::Digest;
use super::tables::notes::Notes;
use super::tables::restore_buffer::RestoreBuffer;
use super::tables::schemas::SchemaTable;
use super::tables::series::{SeriesEvent, SeriesTable};
use super::tables::unfinished::Unfinished;
use super::time::Time;
use super::time::input_watch::InputWatch;
use crate::aggregates::StepEvent;
use crate::changelog::Counters;
use crate::devices::LabelCache;
use crate::settings::Settings;

/// The mutable part of a store.
#[derive(Debug)]
pub(crate) struct Engine {
    partition: PartitionId,
    series: SeriesTable,
    alarms: AlarmState,
    time: Time,
    schemas: SchemaTable,
    unfinished: Unfinished,
    notes: Notes,
    replay: Replay,
    counters: Counters,
    /// The number of readings, valid or not, plus null records. An invariant checks that it equals the sum of the outcome
    /// counters.
    consumed: u64,
    committed: Totals,
    /// Of the committed entries.
    digest: Digest,
    open: OpenBatch,
    record: CurrentRecord,
    /// Changelog records that have not been applied to the series yet.
    restore_buffer: RestoreBuffer,
    /// An upper bound on the event times of all counted readings.
    newest_ms: i64,
    /// The series below this slot have followed the unfinished set-back of log time.
    set_back_slot: u32,
    /// The version of the outages that the timers were set for.
    outage_version: u64,
    overdue: Overdue,
    troubles: Troubles,
    /// Boxed, because each reading takes it out.
    label_cache: Option<Box<LabelCache>>,
    /// The hash of the device whose row is prefetched next.
    upcoming_row: u32,
}

/// What a commit records besides the entries.
#[derive(Clone, Debug, Default)]
struct Totals {
    counters: Counters,
    consumed: u64,
    log_time_ms: i64,
}

/// The progress within one input record. The buffers are reused.
#[derive(Debug, Default)]
struct CurrentRecord {
    offset: Offset,
    /// The body of the current reading.
    body: Option<u32>,
    suspects: Suspects,
    part: Part,
    /// The outcomes so far.
    outcomes: Vec<Outcome>,
    /// The late readings that a longer `idle_close` would have kept.
    idle_losses: IdleLosses,
    /// The definitions and starts of the windows that accept the current reading.
    targets: Vec<(u8, i64)>,
    /// The unusual counter steps at the current reading, if readings are being explained.
    explained_steps: Option<Vec<StepEvent>>,
}

impl Engine {
    pub(crate) fn new(settings: &Settings, partition: PartitionId, backing: &Backing) -> Self {
        Self {
            partition,
            series: SeriesTable::new(settings, backing),
            alarms: AlarmState::new(),
            time: Time::new(),
            schemas: SchemaTable::default(),
            unfinished: Unfinished::default(),
            notes: Notes::default(),
            replay: Replay::default(),
            counters: Counters::default(),
            consumed: 0,
            committed: Totals::default(),
            digest: Digest::default(),
            open: OpenBatch::default(),
            record: CurrentRecord::default(),
            restore_buffer: RestoreBuffer::default(),
            newest_ms: i64::MIN,
            set_back_slot: 0,
            outage_version: 0,
            overdue: Overdue::default(),
            troubles: Troubles::default(),
            label_cache: None,
            upcoming_row: 0,
        }
    }

    /// All tables, in the order in which a commit writes them.
    pub(crate) fn tables(&self) -> [&dyn EntryTable; 6] {
        [&self.series, self.alarms.subjects(), self.time.facts(), &self.schemas, &self.unfinished, &self.notes]
    }

    fn tables_mut(&mut self) -> [&mut dyn EntryTable; 6] {
        [
            &mut self.series,
            self.alarms.subjects_mut(),
            self.time.facts_mut(),
            &mut self.schemas,
            &mut self.unfinished,
            &mut self.notes,
        ]
    }

    #[inline(always)]
    pub(crate) fn alarm_runner<'a>(&'a mut self, settings: &'a Settings) -> AlarmRunner<'a> {
        let Self { alarms, partition, series, time, counters, open, .. } = self;
        AlarmRunner { state: alarms, settings, partition: *partition, series, time, counters, open }
    }

    /// Whether any timer runs that an outage would stop.
    #[inline(always)]
    pub(crate) fn has_timers(&self) -> bool {
        self.alarms.subjects().len() > 0 || !self.series.timers().is_idle()
    }

    #[inline(always)]
    pub(crate) fn input_watch<'a>(&'a mut self, settings: &'a Settings) -> InputWatch<'a> {
        InputWatch {
            settings,
            has_timers: self.has_timers(),
            has_records: self.counters.records > 0,
            is_mid_record: self.is_mid_record(),
            time: &mut self.time,
            open: &mut self.open,
        }
    }

    /// Passes log time and its facts to a change that becomes part of the open batch.
    pub(crate) fn change_time(&mut self, change: impl FnOnce(&mut Time, &mut OpenBatch)) {
        change(&mut self.time, &mut self.open);
    }

    #[inline]
    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    #[inline]
    pub(crate) fn series(&self) -> &SeriesTable {
        &self.series
    }

    #[inline]
    pub(crate) fn alarms(&self) -> &AlarmState {
        &self.alarms
    }

    #[inline]
    pub(crate) fn time(&self) -> &Time {
        &self.time
    }

    #[inline]
    pub(crate) fn schemas(&self) -> &SchemaTable {
        &self.schemas
    }

    #[inline]
    pub(crate) fn open(&self) -> &OpenBatch {
        &self.open
    }

    #[inline]
    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    #[inline]
    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }

    #[inline]
    pub(crate) fn newest_ms(&self) -> i64 {
        self.newest_ms
    }

    pub(crate) fn committed_consumed(&self) -> u64 {
        self.committed.consumed
    }

    #[inline]
    pub(crate) fn is_mid_record(&self) -> bool {
        self.unfinished.get().is_some()
    }

    /// Whether some readings of an unfinished record are applied. No timer may fire before the others.
    #[inline]
    fn has_begun_record(&self) -> bool {
        self.unfinished.get().is_some_and(|record| !record.outcomes.is_empty())
    }

    /// The memory of the tables, without working copies and buffers.
    pub(crate) fn bytes(&self) -> u64 {
        self.tables().iter().map(|table| table.bytes() as u64).sum()
    }

    #[inline]
    pub(crate) fn pending(&self) -> BatchSize {
        // A late reading changes no entry, but its series stays loaded until the commit.
        BatchSize {
            entries: self.open.entries.max(self.series.touched().len()),
            bytes: self.open.bytes,
            records: self.open.records,
            steps: self.open.steps,
        }
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.open.records > 0 || self.open.has_clock_changes || self.time.log_time_ms() != self.committed.log_time_ms
    }

    /// Counts input records that Kafka deleted before they were read.
    pub(crate) fn count_lost(&mut self, records: u64) {
        self.open.prepared = None;
        self.counters.lost += records;
        // Update the committed counter too, because the records stay lost even if the batch is rolled back.
        self.committed.counters.lost += records;
    }

    /// Adds a schema to the open batch.
    pub(crate) fn add_schema(&mut self, id: &[u8], value: &[u8]) {
        self.open.prepared = None;
        self.open.count_entry(value.len());
        self.schemas.put(id, Some(value));
    }

    pub(crate) fn reserve(&mut self, series: usize) {
        self.series.reserve(series);
    }

    #[inline]
    pub(crate) fn prefetch_device(&mut self, device: &[u8]) {
        self.series.prefetch_device(device);
        self.alarms.subjects_mut().prefetch_device(device);
        self.alarms.table.prefetch(device, &mut self.upcoming_row);
    }

    pub(crate) fn record_series_events(&mut self) {
        self.series.record_events();
    }

    pub(crate) fn take_series_events(&mut self) -> Vec<SeriesEvent> {
        self.series.take_events()
    }

    /// Loads a series and, if the settings store series metadata in the changelog, marks that entry as changed.
    fn touch_series(&mut self, id: SeriesId, settings: &Settings) {
        let has_entries = self.series.has_series_entries();
        if let Some(series) = self.series.load(id, settings.windows())
            && (has_entries || series.has_entry)
        {
            series.mark_entry_dirty(&mut self.open);
            series.has_entry = true;
        }
    }
}
