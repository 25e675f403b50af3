//! The open windows of a series, and their non-final outputs.

use hotspare_types::PartitionId;
use hotspare_types::batch::Records;

use super::engine::Engine;
use super::ids::{Lane, WindowId};
use super::series::{Series, prefetching};
use crate::aggregates::{Bounds, Point};
use crate::changelog::{SeriesKey, last_ms_of};
use crate::settings::{Semantics, WindowRules};
use crate::window::{Accumulator, WindowView};

impl Series {
    /// Computes what a freshly loaded series does not store. Without stored metadata, it counts as idle since `since_ms`.
    pub(super) fn derive(&mut self, since_ms: i64, rules: &[WindowRules]) {
        for (definition, rules) in (0u8..).zip(rules) {
            let lane = Lane::windows(definition);
            let Some(start_ms) = self.first(lane) else { continue };
            self.due_ms = self.due_ms.min(rules.due_ms(start_ms, self.end_of(lane, start_ms, rules)));
            if !self.has_entry
                && let Some(last_ms) = self.last(lane).and_then(|ms| last_ms_of(self.stored.get((lane, ms))?, ms))
            {
                self.metadata.watermark_ms = self.metadata.watermark_ms.max(last_ms);
                self.metadata.active_ms = since_ms;
            }
        }
    }

    /// Returns the end of an open window.
    pub(super) fn end_of(&self, lane: Lane, start_ms: i64, rules: &WindowRules) -> i64 {
        let session = if rules.shape.is_session() { self.get((lane, start_ms)) } else { None };
        rules.shape.end_of(start_ms, session.map_or(start_ms, |session| session.accumulator().basic.last_ms))
    }

    /// Returns the latest reading before `time_ms` in any window of one `[[window]]` table. Only time-ordered aggregates keep
    /// such readings.
    pub(super) fn last_before(&self, definition: u8, time_ms: i64) -> Option<Point> {
        let windows = self.range(Lane::windows(definition), i64::MIN..=i64::MAX);
        let open = windows.filter_map(|(_, window)| window.accumulator().timeline()?.last_before(time_ms));
        let closed = self.metadata.closed(definition).last.filter(|last| last.time_ms < time_ms);
        closed.into_iter().chain(open).max_by_key(|point| point.time_ms)
    }

    /// The latest end of any open or closed window, or `i64::MIN` if there was none.
    pub(super) fn newest_end_ms(&self, rules: &[WindowRules]) -> i64 {
        let lanes = (0u8..).map(Lane::windows).zip(rules);
        let open = lanes.filter_map(|(lane, rules)| Some(self.end_of(lane, self.last(lane)?, rules)));
        open.fold(self.metadata.closed_end_ms(), i64::max)
    }

    pub(super) fn has_open_windows(&self, definition: u8) -> bool {
        self.first(Lane::windows(definition)).is_some()
    }
}

/// Prepares a window for rendering as a non-final output.
pub(super) fn window_view<'a>(
    semantics: &'a Semantics,
    partition: PartitionId,
    SeriesKey { device, metric }: SeriesKey<'a>,
    ((definition, start_ms), end_ms): (WindowId, i64),
    accumulator: &'a Accumulator,
) -> WindowView<'a> {
    let name = semantics.windows().get(usize::from(definition)).and_then(|rules| rules.name.as_deref());
    let (bounds, aggregates) = (Bounds { start_ms, end_ms }, semantics.aggregates());
    WindowView { device, metric, partition, name, bounds, accumulator, aggregates, is_final: false }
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
    /// Writes a non-final output for each open window that received a reading, sorted by device, metric and start.
    pub(super) fn emit_changes(&self, semantics: &Semantics, outputs: &mut Records) {
        let mut changed: Vec<_> = self.state.touched().map(|series| (sort_prefix(series.device()), series)).collect();
        changed.sort_unstable_by(|(prefix, series), (other_prefix, other)| {
            prefix.cmp(other_prefix).then_with(|| series.key().cmp(&other.key()))
        });
        for series in prefetching(changed.len(), |number| changed[number].1) {
            for ((Lane { definition, .. }, start_ms), window) in series.marked() {
                let end_ms = semantics.windows()[usize::from(definition)].shape.end_of(start_ms, start_ms);
                let view = window_view(
                    semantics,
                    self.partition,
                    series.key(),
                    ((definition, start_ms), end_ms),
                    window.accumulator(),
                );
                outputs.put(series.device().as_bytes(), |text| semantics.output().format.write(text, &view));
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
