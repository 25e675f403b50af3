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

struct Discard(SchemaSource);

impl Host for Discard {
    type Error = RecomputeError;

    fn take(&mut self, _: &Store, _: &Batch) -> Result<(), RecomputeError> {
        Ok(())
    }

    fn supply_schemas(&mut self, store: &mut Store, record: &InputRecord<'_>) -> Result<(), RecomputeError> {
        Ok(self.0.supply(store, record)?)
    }
}

/// Applies the input to the store for about `within`. Returns the number of records, and their time without the wait for the first.
pub fn sample(
    log: &dyn Topics,
    config: &Config,
    store: Store,
    offsets: Range<Offset>,
    within: Duration,
) -> Result<(u64, Duration), RecomputeError> {
    let (stop, name) = (AtomicBool::new(false), store.settings().topic().to_owned());
    let input = RangeReader { log, topic: Topic::Input, name: &name, partition: store.partition(), stop: &stop };
    let mut host = Discard(SchemaSource::new(&config.schema_registry, store.stored_schemas()));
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
            Ok((records, began_at.map_or(Duration::ZERO, |at| at.elapsed())))
        }
        Err(error) => Err(error),
    }
}
