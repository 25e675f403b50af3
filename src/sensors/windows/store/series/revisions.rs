//! The non-final outputs of `emit = "changes"` and `emit = "on_time"`. SEMANTICS 8.

use hotspare_machine::batch::Records;
use hotspare_types::PartitionId;

use super::definition::{Definition, lane};
use super::fold::Fold;
use super::value::Value;
use super::{Series, prefetching};
use crate::aggregates::{Bounds, Totals};
use crate::changelog::{Revision, UnfinishedRecord};
use crate::settings::{Emit, Settings};
use crate::store::open_batch::{OpenBatch, RevisedWindows};
use crate::store::part::Part;
use crate::window::{Accumulator, Content, WindowView};

/// The approximate size of an output, for the commit limits.
const OUTPUT_BYTES: usize = 300;
/// What a pass over a chunk of pending points counts towards the commit limits. This bounds the work of one commit.
const CHUNK_BYTES: usize = 64;

impl Series {
    /// Has the next commit publish at most `windows_max` windows of a revision. Returns their number, and the rest of the revision.
    fn revise(
        &self,
        definition: Definition<'_>,
        revision: Revision,
        windows_max: u64,
        open: &mut OpenBatch,
    ) -> (u64, Option<Revision>) {
        let Revision { first_ms, mut last_ms, .. } = revision;
        let RevisedWindows { runs, latest } = open.revised.entry((self.id, definition.index)).or_default();
        let (windows, added) = if let Some(hops) = definition.hops() {
            let count = |(first_ms, last_ms): (i64, i64)| {
                if first_ms <= last_ms { 1 + last_ms.abs_diff(first_ms) / hops.advance_ms.unsigned_abs() } else { 0 }
            };
            let beyond = |last_ms: i64, run: Option<&(i64, i64)>| {
                count((first_ms, last_ms)) - run.map_or(0, |run| count((run.0.max(first_ms), run.1.min(last_ms))))
            };
            // The readings of one record often revise the same windows.
            let mut windows = beyond(last_ms, (latest.0 == open.records).then_some(&latest.1));
            if windows > windows_max {
                (windows, last_ms) = (windows_max, first_ms + windows_max.cast_signed() * hops.advance_ms - 1);
            }
            (windows, beyond(last_ms, runs.last()))
        } else {
            let mut windows = 0;
            for window in self.open_windows(definition, first_ms).take_while(|it| it.start_ms <= revision.last_ms) {
                if windows == windows_max {
                    last_ms = window.start_ms - 1;
                    break;
                }
                windows += 1;
            }
            let is_known = runs.last().is_some_and(|run| run.0 <= first_ms && last_ms <= run.1);
            (windows, if is_known { 0 } else { windows })
        };
        let overlapping = runs.pop_if(|run| run.0 <= last_ms && first_ms <= run.1);
        runs.push(overlapping.map_or((first_ms, last_ms), |run| (run.0.min(first_ms), run.1.max(last_ms))));
        *latest = (open.records, (first_ms, last_ms));
        open.bytes += usize::try_from(added.min(u16::MAX.into())).unwrap_or(0) * OUTPUT_BYTES;
        let next = (last_ms < revision.last_ms).then(|| self.next_window(definition, last_ms + 1)).flatten();
        let rest = next.map(|next| Revision { first_ms: next.start_ms, ..revision });
        (windows, rest.filter(|rest| rest.first_ms <= rest.last_ms))
    }

    /// Moves the revisions of a part into the batch. Returns `false` if the part is full first.
    pub(crate) fn revise_part(&self, settings: &Settings, part: &mut Part, open: &mut OpenBatch) -> bool {
        while part.windows_left() > 0
            && let Some(revision) = part.revisions.pop()
        {
            if let Some(definition) = Definition::at(settings, revision.definition) {
                let (windows, rest) = self.revise(definition, revision, part.windows_left(), open);
                part.count_windows(windows);
                part.revisions.extend(rest);
            }
        }
        part.revisions.is_empty()
    }

    /// The windows that a reading changes. `first_ms` is the start of the first window that accepted it.
    #[inline]
    pub(crate) fn revision_for_reading(
        &self,
        definition: Definition<'_>,
        mut first_ms: i64,
        time_ms: i64,
    ) -> Option<Revision> {
        let mut last_ms = time_ms;
        if definition.settings.emit() != Emit::OnTime {
            return definition.hops().map(|_| Revision { definition: definition.index, first_ms, last_ms });
        }
        if Fold::of(definition, self.key().metric).is_some() {
            // The reading also changes the step that ends on an edge, and everything up to the next point.
            first_ms = definition.starts_around(time_ms - 1).0;
            last_ms = self.points(definition, time_ms + 1).next().map_or(time_ms, |next| next.time_ms);
        }
        self.announced_between(definition, first_ms, last_ms)
    }

    /// The windows with starts from `first_ms` to `last_ms` that have been published as ended.
    pub(crate) fn announced_between(
        &self,
        definition: Definition<'_>,
        first_ms: i64,
        last_ms: i64,
    ) -> Option<Revision> {
        let last_ms = last_ms.min(self.bookmark_ms(definition.singleton(lane::ANNOUNCED)).checked_sub(1)?);
        (first_ms <= last_ms).then_some(Revision { definition: definition.index, first_ms, last_ms })
    }

    /// The first open window that has not been published as ended.
    pub(crate) fn next_to_announce(&self, definition: Definition<'_>) -> Option<Bounds> {
        self.next_window(definition, self.bookmark_ms(definition.singleton(lane::ANNOUNCED)))
    }

    /// Queues the next unannounced window for the next commit.
    pub(crate) fn announce_next(&mut self, definition: Definition<'_>, open: &mut OpenBatch) {
        if let Some(window) = self.next_to_announce(definition)
            && let Some(revision) = self.mark_announced(definition, window.end_ms, open)
        {
            self.revise(definition, revision, u64::MAX, open);
        }
    }

    /// Returns the open windows that have newly ended by `now_ms`. The caller must have them published.
    pub(crate) fn mark_announced(
        &mut self,
        definition: Definition<'_>,
        now_ms: i64,
        open: &mut OpenBatch,
    ) -> Option<Revision> {
        let first = self.next_to_announce(definition).filter(|window| window.end_ms <= now_ms)?;
        if let Some(fold) = Fold::of(definition, self.key().metric) {
            fold.start(self, open);
            let windows_in_grace = (definition.due_ms(first) - first.start_ms) / (first.end_ms - first.start_ms).max(1);
            open.bytes += self.len() * CHUNK_BYTES / usize::try_from(windows_in_grace).unwrap_or(1).max(1);
        }
        let ended = self.open_windows(definition, first.start_ms).take_while(|window| window.end_ms <= now_ms);
        let last_ms = ended.last().unwrap_or(first).start_ms;
        self.set_bookmark(definition.singleton(lane::ANNOUNCED), last_ms + 1, &[], open);
        Some(Revision { definition: definition.index, first_ms: first.start_ms, last_ms })
    }

    /// Leaves out the `deferred` windows, because a later part of the record publishes them.
    fn emit_revisions(
        &self,
        definition: Definition<'_>,
        partition: PartitionId,
        open: &OpenBatch,
        deferred: &[Revision],
        outputs: &mut Records,
    ) {
        let is_on_time = definition.settings.emit() == Emit::OnTime;
        let fold = if is_on_time { Fold::of(definition, self.key().metric) } else { None };
        let mut emit = |window: Bounds, accumulator: &Accumulator, totals: Option<&Totals>| {
            let view = self.view(definition, partition, window, Content::Readings(accumulator));
            let view = WindowView { totals, ..view };
            outputs.put(self.device().as_bytes(), |text| definition.settings.output().format.write(text, &view));
        };
        if !is_on_time && definition.hops().is_none() {
            for ((_, start_ms), value) in self.marked().filter(|((lane, _), _)| *lane == definition.windows()) {
                if let Value::Window(accumulator) = value {
                    emit(definition.bounds(start_ms), accumulator, None);
                }
            }
            return;
        }
        let mut ranges = open.revised.get(&(self.id, definition.index)).map(|it| it.runs.clone()).unwrap_or_default();
        ranges.sort_unstable();
        let (mut windows, mut from_ms) = (Vec::new(), i64::MIN);
        for (first_ms, last_ms) in ranges {
            windows
                .extend(self.open_windows(definition, from_ms.max(first_ms)).take_while(|it| it.start_ms <= last_ms));
            from_ms = from_ms.max(last_ms + 1);
        }
        for later in deferred.iter().filter(|later| later.definition == definition.index) {
            windows.retain(|window| !(later.first_ms..=later.last_ms).contains(&window.start_ms));
        }
        for overlapping in windows.chunk_by(|one, next| next.start_ms < one.end_ms) {
            let totals = fold.map(|fold| fold.provisional(self, overlapping)).unwrap_or_default();
            for (index, window) in overlapping.iter().enumerate() {
                if let Some(accumulator) = self.window(definition, window.start_ms) {
                    emit(*window, &accumulator, totals.get(index));
                }
            }
        }
    }
}

/// Returns the first 16 bytes of a device name as an integer that sorts like the name.
fn sort_prefix(device: &str) -> u128 {
    let mut prefix = [0; 16];
    for (prefix, byte) in prefix.iter_mut().zip(device.bytes()) {
        *prefix = byte;
    }
    u128::from_be_bytes(prefix)
}

/// Writes the non-final outputs of the open batch, sorted by device, metric, definition and start.
pub(crate) fn emit_changes<'a>(
    touched: impl Iterator<Item = &'a Series>,
    settings: &Settings,
    partition: PartitionId,
    open: &OpenBatch,
    unfinished: Option<&UnfinishedRecord>,
    outputs: &mut Records,
) {
    let mut changed: Vec<_> = touched.map(|series| (sort_prefix(series.device()), series)).collect();
    changed.sort_unstable_by(|(prefix, series), (other_prefix, other)| {
        prefix.cmp(other_prefix).then_with(|| series.key().cmp(&other.key()))
    });
    for series in prefetching(changed.len(), |number| changed[number].1) {
        let key = series.key();
        let paused = unfinished.filter(|it| it.device == key.device && it.metric == key.metric);
        let deferred = paused.map_or(&[][..], |it| &it.revisions);
        for definition in Definition::all(settings) {
            series.emit_revisions(definition, partition, open, deferred, outputs);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::sort_prefix;

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn prefixes_sort_like_their_names(one in "[a\u{0}b]{0,20}", other in "[a\u{0}b]{0,20}") {
            prop_assert!(sort_prefix(&one) == sort_prefix(&other) || (sort_prefix(&one) < sort_prefix(&other)) == (one < other));
        }
    }
}
