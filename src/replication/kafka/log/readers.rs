//! Readers of the input in a cluster with several input topics.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_os::task::{block_on, sleep};
use hotspare_types::{Offset, PartitionId};

use super::{Event, FetchStatus, Linger, Reader, Sink};
use crate::error::LogError;

/// Reads one partition of a topic under the cluster's number for it.
pub(crate) struct Renumbered {
    reader: Box<dyn Reader>,
    ours: PartitionId,
    theirs: PartitionId,
}

impl Renumbered {
    pub(crate) fn wrap(reader: Box<dyn Reader>, ours: PartitionId, theirs: PartitionId) -> Box<dyn Reader> {
        if ours == theirs { reader } else { Box::new(Self { reader, ours, theirs }) }
    }
}

#[inline]
fn renumbered(mut event: Event<'_>, ours: PartitionId) -> Event<'_> {
    let (Event::Record(partition, _)
    | Event::End(partition, _)
    | Event::Undecided(partition, _)
    | Event::Error(partition, _)) = &mut event;
    *partition = ours;
    event
}

#[async_trait]
impl Reader for Renumbered {
    fn assign(&mut self, _: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.reader.assign(self.theirs, offset)
    }

    fn resume(&mut self, _: PartitionId, next: Offset, leader_epoch: Option<i32>) -> Result<(), LogError> {
        self.reader.resume(self.theirs, next, leader_epoch)
    }

    fn leader_epoch(&self, _: PartitionId, next: Offset) -> Option<i32> {
        self.reader.leader_epoch(self.theirs, next)
    }

    fn unassign(&mut self, _: PartitionId) -> Result<(), LogError> {
        self.reader.unassign(self.theirs)
    }

    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>)) {
        self.reader.poll(timeout, &mut |event| sink(renumbered(event, self.ours)));
    }

    async fn recv(&mut self, timeout: Duration, pause: &AtomicBool, sink: &mut Sink<'_>) {
        let ours = self.ours;
        self.reader.recv(timeout, pause, &mut |event| sink(renumbered(event, ours))).await;
    }

    fn fetch_status(&self, _: PartitionId) -> Option<FetchStatus> {
        self.reader.fetch_status(self.theirs)
    }

    fn set_linger(&mut self, linger: Linger) {
        self.reader.set_linger(linger);
    }

    fn read_from_leaders(&mut self) {
        self.reader.read_from_leaders();
    }

    fn bounds(&mut self, _: PartitionId) -> Result<(Offset, Offset), LogError> {
        self.reader.bounds(self.theirs)
    }

    fn note_progress(&mut self, _: PartitionId, next: Offset) {
        self.reader.note_progress(self.theirs, next);
    }

    fn topic_id(&self) -> String {
        self.reader.topic_id()
    }
}

/// The input of a retired partition, which ends wherever it is assigned. The topic need not exist.
#[derive(Default)]
pub struct NoInput {
    end: Offset,
    leader_epoch: Option<i32>,
    /// The partition whose end has yet to be reported.
    assigned: Option<PartitionId>,
}

#[async_trait]
impl Reader for NoInput {
    fn assign(&mut self, partition: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.resume(partition, offset, None)
    }

    fn resume(&mut self, partition: PartitionId, end: Offset, leader_epoch: Option<i32>) -> Result<(), LogError> {
        *self = Self { end, leader_epoch, assigned: Some(partition) };
        Ok(())
    }

    fn leader_epoch(&self, _: PartitionId, _: Offset) -> Option<i32> {
        self.leader_epoch
    }

    fn unassign(&mut self, _: PartitionId) -> Result<(), LogError> {
        Ok(())
    }

    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>)) {
        match self.assigned.take() {
            Some(partition) => sink(Event::End(partition, self.end)),
            None => block_on(sleep(timeout)),
        }
    }

    async fn recv(&mut self, timeout: Duration, _: &AtomicBool, sink: &mut Sink<'_>) {
        if self.assigned.is_some() { self.poll(timeout, sink) } else { sleep(timeout).await }
    }

    fn fetch_status(&self, _: PartitionId) -> Option<FetchStatus> {
        Some(FetchStatus { next_due_at: Instant::now(), observed: None })
    }

    fn bounds(&mut self, _: PartitionId) -> Result<(Offset, Offset), LogError> {
        Ok((self.end, self.end))
    }

    fn note_progress(&mut self, _: PartitionId, _: Offset) {}
}
