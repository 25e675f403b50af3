//! Replays a range of the input, and reports the final windows of a selection.

use std::ops::Range;

use hotspare_advice::replay::{Commits, Host, Replay, Schedule};
use hotspare_config::Config;
use hotspare_device_table::TableReader;
use hotspare_machine::batch::Output;
use hotspare_readings::InputRecord;
use hotspare_registry::SchemaSource;
use hotspare_types::Offset;
use hotspare_windows::changelog::Timestamps;
use hotspare_windows::store::{Batch, Store, TimeFact};
use hotspare_windows::window::final_bounds;

use super::{Options, RecomputeError, cluster};
use crate::verify::reader::{RangeReader, input_record};
use crate::verify::tables;

pub(super) enum Event<'a> {
    /// This many more input offsets were read.
    Read(i64),
    /// A selected final window, with its start and its end.
    Window(Output<'a>, Range<i64>),
}

type Sink<'a> = dyn FnMut(Event<'_>) -> Result<(), RecomputeError> + 'a;

pub(super) struct Pass<'a> {
    pub(super) replay: Replay,
    pub(super) schedule: Schedule,
    options: &'a Options,
}

impl<'a> Pass<'a> {
    pub(super) fn new(store: Store, options: &'a Options) -> Self {
        Self { replay: Replay::new(store, Commits::WhenFull), schedule: Schedule::default(), options }
    }

    pub(super) fn read(
        &mut self,
        config: &Config,
        input: &RangeReader<'_>,
        offsets: Range<Offset>,
        sink: &mut Sink<'_>,
    ) -> Result<(), RecomputeError> {
        let Self { replay, schedule, options } = self;
        let stored = cluster::stored_schemas(config, replay.store.settings(), input)?;
        let host = &mut Selection { options, schemas: Some(SchemaSource::new(&config.schema_registry, stored)), sink };
        let mut table_reader = TableReader::new(input.log);
        let mut next = offsets.start;
        let mut load = |id| tables::load(&mut table_reader, input.partition, id).map_err(RecomputeError::Table);
        input.try_read(offsets.start, offsets.end, |record| {
            schedule.advance(replay, record.offset, host, &mut load)?;
            // Where there are no facts, a producer's timestamp closes no window of another series.
            if record.is_append_time == replay.store.has_producer_timestamps() {
                let timestamps = if record.is_append_time { Timestamps::Broker(0) } else { Timestamps::Producer(0) };
                replay.fact(record.offset, TimeFact::Arrival(timestamps), host)?;
            }
            replay.record(&input_record(record), host)?;
            (host.sink)(Event::Read(record.offset.0 - std::mem::replace(&mut next, record.offset).0))
        })?;
        schedule.switches.clear();
        schedule.advance(replay, offsets.end, host, load)?;
        replay.commit(host)?;
        (host.sink)(Event::Read(offsets.end.0 - next.0))
    }

    /// Closes the selected windows that are still open.
    pub(super) fn close(&mut self, sink: &mut Sink<'_>) -> Result<(), RecomputeError> {
        let options = self.options;
        let is_selected = |device: &str| options.has_device(device.as_bytes());
        self.replay.close(is_selected, options.to.0, &mut Selection { options, schemas: None, sink })
    }
}

struct Selection<'a, 'b> {
    options: &'a Options,
    /// `None` if no records are read.
    schemas: Option<SchemaSource>,
    sink: &'a mut Sink<'b>,
}

impl Host for Selection<'_, '_> {
    type Error = RecomputeError;

    fn take(&mut self, _: &Store, batch: &Batch) -> Result<(), RecomputeError> {
        batch.outputs().filter_map(|output| select(self.options, output)).try_for_each(&mut self.sink)
    }

    fn supply_schemas(&mut self, store: &mut Store, record: &InputRecord<'_>) -> Result<(), RecomputeError> {
        Ok(self.schemas.iter_mut().try_for_each(|schemas| schemas.supply(store, record))?)
    }
}

/// Returns the event for an output if it is a final window of the selection.
pub(super) fn select<'a>(options: &Options, output: Output<'a>) -> Option<Event<'a>> {
    let bounds = options.has_device(output.key).then(|| final_bounds(output.value));
    let (start_ms, end_ms) = bounds.flatten()?;
    (options.from.0 < end_ms && start_ms < options.to.0).then_some(Event::Window(output, start_ms..end_ms))
}
