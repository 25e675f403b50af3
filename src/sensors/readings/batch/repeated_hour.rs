//! Tells apart the two passes of the hour that repeats at the end of summer time, by the order in which a record lists them.

use jiff::Timestamp;

use super::Batch;
use crate::mapping::evidence::copies::Copies;
use crate::settings::compiled::InputSettings;

const HOUR_MS: i64 = 3_600_000;
/// No zone repeats more.
const REPEATED_MAX_MS: i64 = 2 * HOUR_MS;

/// Whether a local time in a record with this timestamp can have been read as the later of two instants.
#[inline]
pub(super) fn is_recent(settings: &InputSettings, timestamp_ms: i64) -> bool {
    let Some(zone) = &settings.time.zone else { return false };
    let offset_at = |ms: i64| Timestamp::from_millisecond(timestamp_ms.saturating_add(ms)).map(|at| zone.to_offset(at));
    matches!((offset_at(-8 * 24 * HOUR_MS), offset_at(REPEATED_MAX_MS)), (Ok(before), Ok(after)) if before > after)
}

/// The two instants that a reading's local time can mean. For most times they are equal.
#[derive(Clone, Copy)]
struct Meanings {
    /// The reading's index in the record.
    index: usize,
    earlier_ms: i64,
    later_ms: i64,
}

/// The readings before the first fall, if the times never fall once these have their earlier meaning.
fn first_pass(series: &[Meanings]) -> Option<&[Meanings]> {
    let fall = series.windows(2).position(|pair| pair[0].later_ms > pair[1].later_ms)?;
    let (first, rest) = series.split_at(fall + 1);
    let (last, next) = (first.last()?, rest.first()?);
    // A smaller fall looks more like two readings that have swapped.
    let is_clock_change = last.later_ms - next.later_ms >= next.later_ms - last.earlier_ms;
    let times_ms = first.iter().map(|time| time.earlier_ms).chain(rest.iter().map(|time| time.later_ms));
    (is_clock_change && times_ms.is_sorted()).then_some(first)
}

impl Batch {
    /// `earlier` has the same candidates, with the earlier meaning of each local time.
    pub(super) fn find_first_pass(&mut self, earlier: &Copies) {
        let mut found = Vec::new();
        self.for_each_series(|places| {
            let listed = Vec::from_iter(places.iter().filter_map(|index| self.meanings(*index, earlier)));
            let reversed = Vec::from_iter(listed.iter().rev().copied());
            let is_sorted = |series: &[Meanings]| series.is_sorted_by_key(|time| time.later_ms);
            if !is_sorted(&listed) && !is_sorted(&reversed) {
                found.extend_from_slice(first_pass(&listed).or_else(|| first_pass(&reversed)).unwrap_or_default());
            }
        });
        for time in found {
            self.copies.set_time(time.index, time.earlier_ms);
        }
    }

    fn meanings(&self, index: usize, earlier: &Copies) -> Option<Meanings> {
        let (later, earlier) = (&self.copies.entries()[index], &earlier.entries()[index]);
        if !later.has_time() {
            return None;
        }
        let is_repeated = earlier.has_time()
            && !later.is_time_replaced
            && (1..=REPEATED_MAX_MS).contains(&(later.time_ms - earlier.time_ms));
        let earlier_ms = if is_repeated { earlier.time_ms } else { later.time_ms };
        Some(Meanings { index, earlier_ms, later_ms: later.time_ms })
    }
}
