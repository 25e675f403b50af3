//! The non-final outputs of `emit = "changes"` and `emit = "on_time"`. SEMANTICS 8.

use hotspare_types::PartitionId;
use hotspare_types::batch::Records;

use super::definition::{Definition, lane};
use super::engine::Engine;
use super::fold::Fold;
use super::open_batch::OpenBatch;
use super::series::{Series, prefetching};
use super::value::Value;
use crate::aggregates::{Bounds, Totals};
use crate::settings::{Emit, Semantics};
use crate::window::{Accumulator, Content, WindowView};

/// The approximate size of an output, for the commit limits.
const OUTPUT_BYTES: usize = 300;
/// What a pass over a chunk of pending points counts towards the commit limits. This bounds the work of one commit.
const CHUNK_BYTES: usize = 64;

impl Series {
    /// Notes that the open windows with starts from `first_ms` to `last_ms` are published at the next commit.
    fn revise(&self, definition: Definition<'_>, first_ms: i64, last_ms: i64, open: &mut OpenBatch) {
        let ranges = open.revised.entry((self.id, definition.index)).or_default();
        let windows = |(first_ms, last_ms): (i64, i64)| {
            1 + definition.hops().map_or(0, |hops| (last_ms - first_ms) / hops.advance_ms)
        };
        let overlapping = ranges.pop_if(|range| range.0 <= last_ms && first_ms <= range.1);
        let range = overlapping.map_or((first_ms, last_ms), |range| (range.0.min(first_ms), range.1.max(last_ms)));
        ranges.push(range);
        let added = usize::try_from(windows(range) - overlapping.map_or(0, windows)).unwrap_or(0);
        open.bytes += added.min(u16::MAX.into()) * OUTPUT_BYTES;
    }

    /// Notes the windows that a reading changes. `first_ms` is the start of the first window that accepted it.
    #[inline]
    pub(super) fn revise_for_reading(
        &self,
        definition: Definition<'_>,
        first_ms: i64,
        time_ms: i64,
        open: &mut OpenBatch,
    ) {
        if definition.semantics.emit() == Emit::OnTime {
            self.revise_announced(definition, first_ms, time_ms, open);
        } else if definition.hops().is_some() {
            self.revise(definition, first_ms, time_ms, open);
        }
    }

    fn revise_announced(&self, definition: Definition<'_>, mut first_ms: i64, time_ms: i64, open: &mut OpenBatch) {
        let mut last_ms = time_ms;
        if Fold::of(definition, self.key().metric).is_some() {
            // The reading also changes the step that ends on an edge, and everything up to the next point.
            first_ms = definition.starts_around(time_ms - 1).0;
            last_ms = self.points(definition, time_ms + 1).next().map_or(time_ms, |next| next.time_ms);
        }
        let unannounced_ms = self.bookmark_ms(definition.singleton(lane::ANNOUNCED));
        if first_ms < unannounced_ms {
            self.revise(definition, first_ms, last_ms.min(unannounced_ms - 1), open);
        }
    }

    /// The first open window that has not been published as ended.
    pub(super) fn next_to_announce(&self, definition: Definition<'_>) -> Option<Bounds> {
        self.next_window(definition, self.bookmark_ms(definition.singleton(lane::ANNOUNCED)))
    }

    /// Has the next commit publish the open windows that have newly ended by `now_ms`.
    pub(super) fn announce(&mut self, definition: Definition<'_>, now_ms: i64, open: &mut OpenBatch) {
        let Some(first) = self.next_to_announce(definition).filter(|window| window.end_ms <= now_ms) else { return };
        if let Some(fold) = Fold::of(definition, self.key().metric) {
            fold.start(self, open);
            let windows_in_grace = (definition.due_ms(first) - first.start_ms) / (first.end_ms - first.start_ms).max(1);
            open.bytes += self.len() * CHUNK_BYTES / usize::try_from(windows_in_grace).unwrap_or(1).max(1);
        }
        let ended = self.open_windows(definition, first.start_ms).take_while(|window| window.end_ms <= now_ms);
        let last_ms = ended.last().unwrap_or(first).start_ms;
        self.revise(definition, first.start_ms, last_ms, open);
        self.set_bookmark(definition.singleton(lane::ANNOUNCED), last_ms + 1, &[], open);
    }

    fn emit_revisions(
        &self,
        definition: Definition<'_>,
        partition: PartitionId,
        open: &OpenBatch,
        outputs: &mut Records,
    ) {
        let is_on_time = definition.semantics.emit() == Emit::OnTime;
        let fold = if is_on_time { Fold::of(definition, self.key().metric) } else { None };
        let mut emit = |window: Bounds, accumulator: &Accumulator, totals: Option<&Totals>| {
            let view = self.view(definition, partition, window, Content::Readings(accumulator));
            let view = WindowView { totals, ..view };
            outputs.put(self.device().as_bytes(), |text| definition.semantics.output().format.write(text, &view));
        };
        if !is_on_time && definition.hops().is_none() {
            for ((_, start_ms), value) in self.marked().filter(|((lane, _), _)| *lane == definition.windows()) {
                if let Value::Window(accumulator) = value {
                    emit(definition.bounds(start_ms), accumulator, None);
                }
            }
            return;
        }
        let mut ranges = open.revised.get(&(self.id, definition.index)).cloned().unwrap_or_default();
        ranges.sort_unstable();
        let (mut windows, mut from_ms) = (Vec::new(), i64::MIN);
        for (first_ms, last_ms) in ranges {
            windows
                .extend(self.open_windows(definition, from_ms.max(first_ms)).take_while(|it| it.start_ms <= last_ms));
            from_ms = from_ms.max(last_ms + 1);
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

impl Engine {
    /// Writes the non-final outputs of the open batch, sorted by device, metric, definition and start.
    pub(super) fn emit_changes(&self, semantics: &Semantics, outputs: &mut Records) {
        let mut changed: Vec<_> = self.state.touched().map(|series| (sort_prefix(series.device()), series)).collect();
        changed.sort_unstable_by(|(prefix, series), (other_prefix, other)| {
            prefix.cmp(other_prefix).then_with(|| series.key().cmp(&other.key()))
        });
        for series in prefetching(changed.len(), |number| changed[number].1) {
            for definition in Definition::all(semantics) {
                series.emit_revisions(definition, self.partition, &self.open, outputs);
            }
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
