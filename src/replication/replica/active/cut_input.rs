//! Finds out whether Kafka has deleted input before the cluster's start, so that an empty state can mark what it may lack.

use std::ops::Range;
use std::sync::Arc;

use hotspare_kafka::{LogError, OffsetSpec, Topic};
use hotspare_machine::state_machine::{MachineSettings as _, StateMachine};
use hotspare_os::wall_clock_ms;
use hotspare_types::{Offset, PartitionId};

use super::Tenure;
use crate::last_commit::effective_settings;
use crate::scan::{STALL_TIMEOUT, read_through};
use crate::write_time::{PROBE_OFFSETS, WriteTime};

impl<M: StateMachine> Tenure<M> {
    /// Whether the cluster has started on an input that lacks its oldest records. `is_cut` says so of this partition.
    pub(super) async fn has_cut_input(&self, own: &Arc<M::Settings>, is_cut: bool) -> Result<bool, LogError> {
        // Partition 0 decides for the cluster. So the partitions that an older cluster adopts get no new field.
        match effective_settings::<M>(&*self.context.log, own, PartitionId(0)).await? {
            (Some(_), of_first) => Ok(of_first.has_cut_input()),
            (None, _) => Ok(is_cut || self.is_any_input_cut().await?),
        }
    }

    async fn is_any_input_cut(&self) -> Result<bool, LogError> {
        let log = &self.context.log;
        let count = log.partitions(Topic::Changelog)?.unwrap_or(0);
        let inputs = Vec::from_iter((0..count).map(|number| (Topic::Input, PartitionId(number))));
        // The changelog may have more partitions than the input.
        Ok(log.offsets(&inputs, OffsetSpec::Start).await.into_iter().flatten().any(|begin| begin > Offset(0)))
    }

    pub(super) async fn write_time_ms(&self, unread: Range<Offset>) -> Result<i64, LogError> {
        let mut written = WriteTime::new(wall_clock_ms());
        let mut reader = self.context.log.partition_reader(Topic::Input, self.partition, "first")?;
        let probed = unread.start..unread.end.min(Offset(unread.start.0 + PROBE_OFFSETS));
        read_through(&mut *reader, self.partition, probed, STALL_TIMEOUT, |it| written.add(it, it.is_append_time))
            .await?;
        Ok(written.time_ms())
    }
}
