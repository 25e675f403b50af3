//! Marks the windows that may lack readings, because Kafka had deleted input before the cluster started. SEMANTICS 8.

use std::sync::Arc;

use hotspare_types::sensors::CutInput;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Change, Settings, WindowSettings};
use crate::aggregates::Bounds;
use crate::window::Shape;

impl Settings {
    /// Set in all partitions of a cluster that has started on such an input, so that their outputs have the same fields.
    #[inline]
    #[must_use]
    pub fn cut_input(&self) -> Option<CutInput> {
        self.cut_input
    }

    /// These settings of a file, for outputs that are marked like those of a partition with the settings `recorded`.
    #[must_use]
    pub fn with_cut_input_of(&self, recorded: &Self) -> Self {
        Self { cut_input: recorded.cut_input, ..self.clone() }
    }

    /// Whether a window may lack readings, or `None` if outputs have no such field.
    #[inline]
    pub(crate) fn is_partial(&self, window: &WindowSettings, start_ms: i64) -> Option<bool> {
        let until_ms = self.cut_input?.partial_until_ms;
        // A deleted reading may have begun the session earlier.
        let gap_ms = if let Shape::Session { gap_ms } = window.shape { gap_ms } else { 0 };
        Some(until_ms.is_some_and(|until_ms| start_ms.saturating_sub(gap_ms) <= until_ms))
    }

    /// A partial window that a reading closes after this log time belongs to a clock that is behind, and so has begun after the cut.
    pub(crate) fn partial_closes_by_ms(&self, window: &WindowSettings, bounds: Bounds, watermark_ms: i64) -> i64 {
        let open_ms = bounds.end_ms.saturating_sub(bounds.start_ms).saturating_add(window.grace_ms);
        match self.cut_input {
            // A device that was only silent resumes with a later time.
            Some(CutInput { partial_until_ms: Some(until_ms), started_ms }) if watermark_ms <= until_ms => {
                started_ms.saturating_add(open_ms.saturating_mul(2))
            }
            _ => i64::MAX,
        }
    }

    /// `written_ms` is when the first record after the deleted ones was written, if this partition has lost any.
    pub(crate) fn on_cut_input(self: &Arc<Self>, change: Change, written_ms: Option<i64>, now_ms: i64) -> Option<Self> {
        let input = &self.input.settings;
        let lead_ms = input.future_max_ms.unwrap_or(0).saturating_add(input.time.shift_ms);
        let partial_until_ms = written_ms.map(|ms| ms.saturating_add(lead_ms));
        let mut next = self.link(self.without_lineage()?, change, None)?;
        next.cut_input = Some(CutInput { partial_until_ms, started_ms: now_ms });
        next.hash = xxh3_64_with_seed(&partial_until_ms.unwrap_or(i64::MIN).to_be_bytes(), next.hash);
        next.with_patches()
    }
}
