//! Checks log time against what the broker's clock proves about the arrival of input records.

use std::collections::VecDeque;

use hotspare_kafka::Record;
use hotspare_machine::state_machine::Clock;
use hotspare_types::{Offset, PartitionId, WallTime};
use hotspare_windows::changelog::Progress;

use super::findings::{Example, Findings};

/// Commits within this time count as one, which bounds the memory.
const MERGED_MS: i64 = 1_000;

/// The commits whose log time was ahead of the broker's clock.
#[derive(Default)]
pub(super) struct CommitsAhead(VecDeque<CommitAhead>);

struct CommitAhead {
    input: std::ops::Range<Offset>,
    /// The broker's time of the commit. All its input had arrived by then.
    at_ms: i64,
}

fn is_ahead(log_time_ms: i64, now_ms: i64) -> bool {
    Clock { log_time_ms, ..Clock::default() }.is_ahead(now_ms)
}

impl CommitsAhead {
    /// Notes a progress record. `begin` is the next input offset of the progress record before it.
    pub(super) fn note(&mut self, begin: Offset, progress: &Progress, record: &Record<'_>) {
        let (end, at_ms) = (progress.next_input_offset, record.timestamp_ms);
        if end < begin {
            // The input was restarted, so earlier offsets name other records.
            self.0.clear();
        }
        if !record.is_append_time || !is_ahead(progress.log_time_ms, at_ms) || end <= begin {
            return;
        }
        match self.0.back_mut().filter(|last| last.input.end == begin && last.at_ms / MERGED_MS == at_ms / MERGED_MS) {
            Some(last) => (last.input.end, last.at_ms) = (end, at_ms),
            None => self.0.push_back(CommitAhead { input: begin..end, at_ms }),
        }
    }
}

pub(super) struct ArrivalCheck {
    partition: PartitionId,
    commits: CommitsAhead,
    /// The number of records that were read when log time was clearly past their arrival.
    pub(super) passed_over: u64,
}

impl ArrivalCheck {
    pub(super) fn new(partition: PartitionId, commits: CommitsAhead) -> Self {
        Self { partition, commits, passed_over: 0 }
    }

    /// Returns a time by which the record had provably arrived, if log time is already past it. Call it in offset order.
    pub(super) fn overdue_ms(&mut self, record: &Record<'_>, log_time_ms: i64) -> Option<i64> {
        let commits = &mut self.commits.0;
        while commits.pop_front_if(|commit| commit.input.end <= record.offset).is_some() {}
        let committed_ms = commits.front().filter(|commit| commit.input.contains(&record.offset)).map(|it| it.at_ms);
        let arrived_ms = if record.is_append_time { record.timestamp_ms } else { committed_ms? };
        self.passed_over += u64::from(is_ahead(log_time_ms, arrived_ms));
        (arrived_ms < log_time_ms).then_some(arrived_ms)
    }

    /// Reports the windows that log time closed before the record at `offset` was read.
    pub(super) fn report(
        &self,
        offset: Offset,
        (arrived_ms, log_time_ms): (i64, i64),
        windows: Vec<String>,
        findings: &mut Findings,
    ) {
        for window in windows {
            findings.lost(|| Example {
                partition: self.partition,
                what: "reading",
                offset: Some(offset.0),
                expected: Some(format!("a reading that had arrived by {} counts in {window}", WallTime(arrived_ms))),
                found: Some(format!("it was late, because log time was already {}", WallTime(log_time_ms))),
                note: "the window was closed without a reading that had arrived in time. Repair: recompute its range (docs/guide/correcting-the-past.md)",
            });
        }
    }
}
