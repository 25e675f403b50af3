//! One partition's share of the progress line. All partitions weigh the same, because their sizes are not known at the start.

use std::ops::Range;

use hotspare_types::Offset;
use indicatif::ProgressBar;

pub(super) const STEPS_PER_PARTITION: u64 = 1000;

/// Dropping the share completes it.
pub(super) struct Share<'a> {
    line: &'a ProgressBar,
    input: Range<Offset>,
    steps: u64,
}

impl<'a> Share<'a> {
    pub(super) fn new(line: &'a ProgressBar, input: Range<Offset>) -> Self {
        Self { line, input, steps: 0 }
    }

    /// The offset must be in the range, and after the previous one.
    pub(super) fn reach(&mut self, offset: Offset) {
        let Range { start, end } = self.input;
        let steps = offset.0.abs_diff(start.0) * STEPS_PER_PARTITION / end.0.abs_diff(start.0);
        if steps > self.steps {
            self.line.inc(steps - self.steps);
            self.steps = steps;
        }
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.line.inc(STEPS_PER_PARTITION - self.steps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_advances_with_its_offsets_and_an_empty_one_counts_whole() {
        let line = ProgressBar::hidden();
        drop(Share::new(&line, Offset(7)..Offset(7)));
        let mut share = Share::new(&line, Offset(100)..Offset(500));
        share.reach(Offset(200));
        assert_eq!(line.position(), 1250);
        drop(share);
        assert_eq!(line.position(), 2000);
    }
}
