//! Times the replay of some input, and throws the results away.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_advice::replay::{Commits, Host, Replay};
use hotspare_config::Config;
use hotspare_kafka::{Topic, Topics};
use hotspare_readings::InputRecord;
use hotspare_registry::SchemaSource;
use hotspare_types::Offset;
use hotspare_windows::store::{Batch, Store};

use crate::recompute::RecomputeError;
use crate::verify::VerifyError;
use crate::verify::reader::{RangeReader, input_record};

/// The clock is read once for this many records.
const RECORDS_PER_CHECK: u64 = 64;

#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    pub records: u64,
    /// The changelog entries that a cluster would have written for them.
    pub entries: u64,
    /// Without the wait for the first record.
    pub time: Duration,
}

struct Discard {
    schemas: SchemaSource,
    entries: u64,
}

impl Host for Discard {
    type Error = RecomputeError;

    fn take(&mut self, _: &Store, batch: &Batch) -> Result<(), RecomputeError> {
        self.entries += batch.entries().len() as u64;
        Ok(())
    }

    fn supply_schemas(&mut self, store: &mut Store, record: &InputRecord<'_>) -> Result<(), RecomputeError> {
        Ok(self.schemas.supply(store, record)?)
    }
}

/// Applies the input to the store for about `within`.
pub fn sample(
    log: &dyn Topics,
    config: &Config,
    store: Store,
    offsets: Range<Offset>,
    within: Duration,
) -> Result<Sample, RecomputeError> {
    let (stop, name) = (AtomicBool::new(false), store.settings().topic().to_owned());
    let input = RangeReader { log, topic: Topic::Input, name: &name, partition: store.partition(), stop: &stop };
    let mut host = Discard { schemas: SchemaSource::new(&config.schema_registry, store.stored_schemas()), entries: 0 };
    let mut replay = Replay::new(store, Commits::WhenFull);
    let (mut records, mut began_at) = (0, None);
    let read = input.try_read(offsets.start, offsets.end, |record| {
        let began_at = began_at.get_or_insert_with(Instant::now);
        records += 1;
        if records % RECORDS_PER_CHECK == 0 && began_at.elapsed() >= within {
            stop.store(true, Ordering::Relaxed);
        }
        replay.record(&input_record(record), &mut host)
    });
    match read {
        Ok(()) | Err(RecomputeError::Read(VerifyError::Interrupted)) => {
            Ok(Sample { records, entries: host.entries, time: began_at.map_or(Duration::ZERO, |at| at.elapsed()) })
        }
        Err(error) => Err(error),
    }
}
