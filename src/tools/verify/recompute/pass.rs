//! Runs a store over the input in commits of bounded size, and reports the final windows of a selection.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use hotspare_config::Config;
use hotspare_device_table::TableReader;
use hotspare_kafka::Record;
use hotspare_machine::batch::Output;
use hotspare_registry::SchemaSource;
use hotspare_types::{Epoch, Offset};
use hotspare_windows::changelog::{TableSwitch, Timestamps};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;
use hotspare_windows::window::final_bounds;

use super::{Options, RecomputeError, cluster};
use crate::verify::reader::{RangeReader, input_record};
use crate::verify::tables;
use hotspare_windows::store::TimeFact;

const BATCH_RECORDS_MAX: u64 = 1000;
const BATCH_BYTES_MAX: usize = 1 << 20;
const TIMERS_MAX: usize = 1000;

pub(super) enum Event<'a> {
    /// This many more input offsets were read.
    Read(i64),
    /// A selected final window, with its start and its end.
    Window(Output<'a>, Range<i64>),
}

type Sink<'a> = dyn FnMut(Event<'_>) -> Result<(), RecomputeError> + 'a;

pub(super) struct Pass<'a> {
    pub(super) store: Store,
    /// The settings that are still to come, newest first.
    pub(super) changes: Vec<Arc<Settings>>,
    /// The facts that are still to come.
    pub(super) facts: VecDeque<(Offset, TimeFact)>,
    /// The switches of the device table that are still to come.
    pub(super) switches: VecDeque<TableSwitch>,
    /// Whether the store takes the timestamps for the broker's.
    pub(super) has_append_time: bool,
    pub(super) options: &'a Options,
}

impl<'a> Pass<'a> {
    pub(super) fn new(store: Store, options: &'a Options) -> Self {
        Self {
            store,
            changes: Vec::new(),
            facts: VecDeque::new(),
            switches: VecDeque::new(),
            has_append_time: true,
            options,
        }
    }

    pub(super) fn read(
        &mut self,
        config: &Config,
        input: &RangeReader<'_>,
        offsets: Range<Offset>,
        sink: &mut Sink<'_>,
    ) -> Result<(), RecomputeError> {
        let stored = cluster::stored_schemas(config, self.store.settings(), input)?;
        let (mut schemas, mut next) = (SchemaSource::new(&config.schema_registry, stored), offsets.start);
        let mut table_reader = TableReader::new(input.log);
        input.try_read(offsets.start, offsets.end, |record| {
            self.change_until(record.offset, sink)?;
            self.advance_to(record, sink)?;
            if let Some(switch) =
                std::iter::from_fn(|| self.switches.pop_front_if(|switch| switch.point.before <= record.offset)).last()
            {
                self.store.supply_table(
                    tables::load(&mut table_reader, input.partition, switch.table).map_err(RecomputeError::Table)?,
                );
            }
            let record = input_record(record);
            schemas.supply(&mut self.store, &record)?;
            self.store.apply_in_steps(&record, |store| commit_if_full(store, self.options, sink))?;
            commit_if_full(&mut self.store, self.options, sink)?;
            sink(Event::Read(record.offset.0 - std::mem::replace(&mut next, record.offset).0))
        })?;
        self.change_until(offsets.end, sink)?;
        commit(&mut self.store, self.options, sink)?;
        sink(Event::Read(offsets.end.0 - next.0))
    }

    /// Closes the selected windows that are still open.
    pub(super) fn close(&mut self, sink: &mut Sink<'_>) -> Result<(), RecomputeError> {
        let options = self.options;
        let is_selected = |device: &str| options.has_device(device.as_bytes());
        self.store.close_all(is_selected, options.to.0, |store| commit_if_full(store, options, sink))?;
        commit(&mut self.store, options, sink)
    }

    /// Applies the facts before a record. Where there are none, a producer's timestamp closes no window of another series.
    fn advance_to(&mut self, record: &Record<'_>, sink: &mut Sink<'_>) -> Result<(), RecomputeError> {
        while let Some((before, fact)) = self.facts.pop_front_if(|(before, _)| *before <= record.offset) {
            self.apply_fact(before, fact, sink)?;
        }
        if record.is_append_time == self.has_append_time {
            return Ok(());
        }
        let timestamps = if record.is_append_time { Timestamps::Broker(0) } else { Timestamps::Producer(0) };
        self.apply_fact(record.offset, TimeFact::Arrival(timestamps), sink)
    }

    fn apply_fact(&mut self, before: Offset, fact: TimeFact, sink: &mut Sink<'_>) -> Result<(), RecomputeError> {
        if let TimeFact::Arrival(timestamps) = fact {
            self.has_append_time = matches!(timestamps, Timestamps::Broker(_));
        }
        while !fact.apply(&mut self.store, before, TIMERS_MAX) {
            commit_if_full(&mut self.store, self.options, sink)?;
        }
        Ok(())
    }

    fn change_until(&mut self, offset: Offset, sink: &mut Sink<'_>) -> Result<(), RecomputeError> {
        let is_due = |next: &mut Arc<Settings>| next.predecessor().is_some_and(|it| it.change.offset <= offset);
        while let Some(settings) = self.changes.pop_if(is_due) {
            commit(&mut self.store, self.options, sink)?;
            self.store.apply_change(settings);
            commit(&mut self.store, self.options, sink)?;
        }
        Ok(())
    }
}

fn commit_if_full(store: &mut Store, options: &Options, sink: &mut Sink<'_>) -> Result<(), RecomputeError> {
    let pending = store.pending();
    let is_full = pending.records >= BATCH_RECORDS_MAX || pending.bytes >= BATCH_BYTES_MAX;
    if is_full { commit(store, options, sink) } else { Ok(()) }
}

fn commit(store: &mut Store, options: &Options, sink: &mut Sink<'_>) -> Result<(), RecomputeError> {
    let batch = store.batch(Epoch(0), Offset(0));
    store.committed();
    batch.outputs().filter_map(|output| select(options, output)).try_for_each(sink)
}

/// Returns the event for an output if it is a final window of the selection.
pub(super) fn select<'a>(options: &Options, output: Output<'a>) -> Option<Event<'a>> {
    let bounds = options.has_device(output.key).then(|| final_bounds(output.value));
    let (start_ms, end_ms) = bounds.flatten()?;
    (options.from.0 < end_ms && start_ms < options.to.0).then_some(Event::Window(output, start_ms..end_ms))
}
