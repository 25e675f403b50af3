//! Reads an offset range of one topic partition.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Record, Topic, Topics};
use hotspare_readings::InputRecord;
use hotspare_types::{Offset, PartitionId};

use super::{VerifyError, is_stopped};

const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// The tolerated clock difference between producers.
pub(super) const CLOCK_SKEW_MAX_MS: i64 = 600_000;
/// How long to wait for the next record before failing.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct RangeReader<'a> {
    pub(crate) log: &'a dyn Topics,
    pub(crate) topic: Topic,
    pub(crate) name: &'a str,
    pub(crate) partition: PartitionId,
    pub(crate) stop: &'a AtomicBool,
}

impl RangeReader<'_> {
    /// Names the topic and partition for error messages.
    pub(crate) fn describe(&self) -> String {
        let input = self.log.inputs().get(self.partition).filter(|_| self.topic == Topic::Input);
        format!("topic \"{}\" partition {}", self.name, input.map_or(self.partition.0, |input| input.partition))
    }

    fn error(&self, source: LogError) -> VerifyError {
        VerifyError::Log { what: self.describe(), source }
    }

    /// First offset and last stable offset.
    pub(crate) fn bounds(&self) -> Result<(Offset, Offset), VerifyError> {
        self.log.bounds(self.topic, self.partition).map_err(|source| self.error(source))
    }

    /// Returns the offset range of the records since `at_ms` (all records if `None`), and whether retention may have
    /// deleted some of them.
    pub(crate) fn since(&self, at_ms: Option<i64>) -> Result<(Offset, Offset, bool), VerifyError> {
        let (first, end) = self.bounds()?;
        let from = match at_ms {
            Some(at_ms) => {
                let before =
                    self.log.offset_for_time(self.topic, self.partition, at_ms.saturating_sub(CLOCK_SKEW_MAX_MS));
                before.map_err(|source| self.error(source))?.max(first)
            }
            None => first,
        };
        Ok((from, end, first > Offset(0) && from == first))
    }

    /// Reads the records in `from..to`. `to` must not exceed the last stable offset.
    pub(crate) fn read(&self, from: Offset, to: Offset, mut each: impl FnMut(&Record<'_>)) -> Result<(), VerifyError> {
        self.try_read(from, to, |record| {
            each(record);
            Ok(())
        })
    }

    /// Like [`Self::read`], but stops at the first error of `each`.
    pub(crate) fn try_read<E: From<VerifyError>>(
        &self,
        from: Offset,
        to: Offset,
        mut each: impl FnMut(&Record<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if from >= to {
            return Ok(());
        }
        let mut reader =
            self.log.partition_reader(self.topic, self.partition, "verify").map_err(|source| self.error(source))?;
        reader.assign(self.partition, from).map_err(|source| self.error(source))?;
        let (mut at, mut moved_at) = (from, Instant::now());
        let mut result = Ok(());
        while at < to && result.is_ok() {
            if is_stopped(self.stop) {
                return Err(VerifyError::Interrupted.into());
            }
            let before = at;
            reader.poll(POLL_TIMEOUT, &mut |event| match event {
                Event::Record(_, record) => {
                    if record.offset < to && result.is_ok() {
                        result = each(&record);
                    }
                    at = at.max(Offset(record.offset.0.saturating_add(1)));
                }
                Event::End(_, end) => at = at.max(end),
                Event::Error(_, error @ (LogError::OffsetOutOfRange { .. } | LogError::Configuration(_))) => {
                    result = Err(self.error(error).into());
                }
                // Ignore other errors, because librdkafka retries by itself.
                Event::Error(..) | Event::Undecided(..) => {}
            });
            if at > before {
                moved_at = Instant::now();
            } else if moved_at.elapsed() > STALL_TIMEOUT {
                return Err(VerifyError::Stalled {
                    what: self.describe(),
                    waited_s: STALL_TIMEOUT.as_secs(),
                    at: at.0,
                    wanted: to.0,
                }
                .into());
            }
        }
        result
    }
}

pub(crate) fn input_record<'a>(record: &Record<'a>) -> InputRecord<'a> {
    let Record { offset, timestamp_ms, key, value, .. } = *record;
    InputRecord { offset, timestamp_ms, key, value, headers: record.headers() }
}
