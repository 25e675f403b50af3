//! Finds the input offsets that a recomputation must read, and checks that retention has left them.

use hotspare_types::{Offset, PartitionId, WallTime};
use hotspare_windows::settings::{Reach, Semantics};

use super::{Options, RecomputeError};
use crate::verify::reader::RangeReader;

/// How many offsets are read at a time in search of the first record. Transaction markers take offsets too.
const PROBE_OFFSETS: i64 = 1000;

/// The part of an input partition that is read.
pub(super) struct Coverage {
    partition: PartitionId,
    /// The log start offset.
    begin: Offset,
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// No deleted record had a counted reading after this time. `None` if nothing was deleted.
    complete_after_ms: Option<i64>,
    lookback_ms: i64,
}

impl Coverage {
    pub(super) fn find(
        input: &RangeReader<'_>,
        settings: &Semantics,
        options: &Options,
        now_ms: i64,
    ) -> Result<Self, RecomputeError> {
        let Reach { first_start_ms, lookback_ms, future_max_ms, needs_history } = settings.reach(options.from.0);
        let (begin, _) = input.bounds()?;
        // A record whose timestamp is more than `max_future` before a window has no reading for that window.
        let since_ms = future_max_ms.filter(|_| !needs_history).map(|ms| first_start_ms.saturating_sub(ms));
        let (start, end, _) = input.since(since_ms)?;
        let mut complete_after_ms = None;
        if begin > Offset(0) && !options.allow_partial {
            let deleted_until_ms = first_timestamp_ms(input, begin, end)?.unwrap_or(now_ms);
            complete_after_ms = Some(deleted_until_ms.saturating_add(future_max_ms.unwrap_or(0)));
        }
        let coverage =
            Self { partition: input.partition, begin, start: start.min(end), end, complete_after_ms, lookback_ms };
        coverage.check(first_start_ms)?;
        Ok(coverage)
    }

    /// Fails if a deleted record may have mattered to the window that starts at `start_ms`.
    pub(super) fn check(&self, start_ms: i64) -> Result<(), RecomputeError> {
        let (Self { partition, begin, .. }, needed) = (self, WallTime(start_ms.saturating_sub(self.lookback_ms)));
        match self.complete_after_ms.map(WallTime) {
            Some(complete_after) if needed <= complete_after => {
                Err(RecomputeError::Incomplete { partition: *partition, begin: *begin, complete_after, needed })
            }
            _ => Ok(()),
        }
    }
}

fn first_timestamp_ms(input: &RangeReader<'_>, mut from: Offset, end: Offset) -> Result<Option<i64>, RecomputeError> {
    let mut first_ms = None;
    while from < end && first_ms.is_none() {
        let to = end.min(Offset(from.0 + PROBE_OFFSETS));
        input.read(from, to, |record| first_ms = first_ms.or(Some(record.timestamp_ms)))?;
        from = to;
    }
    Ok(first_ms)
}
