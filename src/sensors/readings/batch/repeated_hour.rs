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

/// A reading's index in the record, its time, and its earlier meaning. For most times the two are equal.
type Meanings = (usize, i64, i64);

/// The readings before the first fall, if the times never fall once these have their earlier meaning.
fn first_pass(series: &[Meanings]) -> Option<&[Meanings]> {
    let (first, rest) = series.split_at(1 + series.windows(2).position(|pair| pair[0].1 > pair[1].1)?);
    let (&(_, later_ms, earlier_ms), &(_, next_ms, _)) = (first.last()?, rest.first()?);
    // A smaller fall looks more like two readings that have swapped.
    let is_clock_change = later_ms - next_ms >= next_ms - earlier_ms;
    let times_ms = first.iter().map(|(.., earlier_ms)| earlier_ms).chain(rest.iter().map(|(_, time_ms, _)| time_ms));
    (is_clock_change && times_ms.is_sorted()).then_some(first)
}

impl Batch {
    /// `earlier` has the same candidates, with the earlier meaning of each local time.
    pub(super) fn find_first_pass(&mut self, earlier: &Copies) {
        let entries = self.copies.entries();
        let meanings = |index: &usize| {
            let entry = Some(&entries[*index]).filter(|entry| entry.has_time())?;
            let is_repeated =
                |ms: &i64| !entry.is_time_replaced && (1..=REPEATED_MAX_MS).contains(&(entry.time_ms - ms));
            let earlier_ms = Some(&earlier.entries()[*index]).filter(|it| it.has_time()).map(|it| it.time_ms);
            Some((*index, entry.time_ms, earlier_ms.filter(is_repeated).unwrap_or(entry.time_ms)))
        };
        let mut found = Vec::new();
        self.for_each_series(|places| {
            let listed = Vec::from_iter(places.iter().filter_map(meanings));
            let reversed = Vec::from_iter(listed.iter().rev().copied());
            let is_sorted = |series: &[Meanings]| series.is_sorted_by_key(|(_, time_ms, _)| *time_ms);
            if !is_sorted(&listed) && !is_sorted(&reversed) {
                found.extend_from_slice(first_pass(&listed).or_else(|| first_pass(&reversed)).unwrap_or_default());
            }
        });
        for (index, _, earlier_ms) in found {
            self.copies.set_time(index, earlier_ms);
        }
    }
}
