//! A queue of one rule's events whose head is in memory. The other events stay in the topic until the queue has space.

use std::collections::VecDeque;
use std::ops::Range;

use hotspare_types::Offset;

use crate::event::{Record, after};
use crate::messages::Batch;

pub(super) const RECORDS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct Scan {
    pub(super) records: VecDeque<Record>,
    /// The offset range of the queued events that are not in `records` yet.
    pub(super) unloaded: Option<Range<Offset>>,
    pub(super) is_loading: bool,
}

impl Scan {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty() && self.unloaded.is_none()
    }

    pub(super) fn push(&mut self, record: Record) {
        if self.unloaded.is_none() && self.records.len() < RECORDS_MAX {
            self.records.push_back(record);
        } else {
            self.push_offsets(record.offset..after(record.offset));
        }
    }

    pub(super) fn push_offsets(&mut self, offsets: Range<Offset>) {
        self.unloaded.get_or_insert(offsets.clone()).end = offsets.end;
    }

    /// Returns the offsets to load now.
    pub(super) fn begin_load(&mut self) -> Option<Range<Offset>> {
        if self.is_loading || self.records.len() > RECORDS_MAX / 4 {
            return None;
        }
        self.is_loading = self.unloaded.is_some();
        self.unloaded.clone()
    }

    pub(super) fn end_load(&mut self, batch: Batch) {
        self.is_loading = false;
        self.records.extend(batch.records);
        if let Some(offsets) = self.unloaded.take()
            && batch.next < offsets.end
        {
            self.unloaded = Some(batch.next..offsets.end);
        }
    }
}
