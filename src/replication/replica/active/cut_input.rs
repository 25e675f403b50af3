//! Finds out whether Kafka has deleted input before the cluster's start, so that an empty state can mark what it may lack.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use hotspare_kafka::{LogError, OffsetSpec, Topic};
use hotspare_machine::state_machine::{MachineSettings as _, StateMachine};
use hotspare_os::wall_clock_ms;
use hotspare_types::{Offset, PartitionId};

use super::Tenure;
use crate::control::TenureEnd;
use crate::last_commit::effective_settings;
use crate::machine::Replica;
use crate::scan::{STALL_TIMEOUT, read_through};
use crate::write_time::{PROBE_OFFSETS, WriteTime};

impl<M: StateMachine> Tenure<M> {
    /// Changes the settings of an empty replica if the cluster has started on a cut input, and returns whether it has. The
    /// partition's input has the offsets `held`, and is read from `start`.
    pub(super) async fn mark_cut_input(
        &self,
        replica: &mut Replica<M>,
        held: Range<Offset>,
        start: Offset,
        begin: Instant,
    ) -> Result<bool, TenureEnd> {
        let settings = Arc::clone(replica.settings());
        let is_cut = held.start > Offset(0);
        if !self.retry_until_deadline(begin, || self.has_cut_input(&settings, is_cut)).await? {
            return Ok(false);
        }
        let mut written_ms = None;
        if is_cut {
            written_ms = Some(self.retry_until_deadline(begin, || self.write_time_ms(held.clone())).await?);
        }
        let Some(next) = replica.state().plan_cut_input(start, written_ms, wall_clock_ms()) else { return Ok(false) };
        if let Some(until) = next.partial_until() {
            tracing::warn!(partition = %self.partition, complete_after = %until,
                "kafka has deleted the start of the input; windows that start earlier are marked as partial");
        }
        replica.change_settings(next);
        Ok(true)
    }

    /// Whether the cluster has started on an input that lacks its oldest records. `is_cut` says so of this partition.
    async fn has_cut_input(&self, own: &Arc<M::Settings>, is_cut: bool) -> Result<bool, LogError> {
        let known = self.status.node.has_cut_input();
        if let Some(has_cut_input) = known.get() {
            return Ok(*has_cut_input);
        }
        // Partition 0 decides for the cluster. So the partitions that an older cluster adopts get no new field.
        let found = match effective_settings::<M>(&*self.context.log, own, PartitionId(0)).await? {
            (Some(_), of_first) => of_first.has_cut_input(),
            (None, _) => is_cut || self.is_any_input_cut().await?,
        };
        Ok(*known.get_or_init(|| found))
    }

    async fn is_any_input_cut(&self) -> Result<bool, LogError> {
        let log = &self.context.log;
        let count = log.partitions(Topic::Changelog)?.unwrap_or(0);
        let inputs = Vec::from_iter((0..count).map(|number| (Topic::Input, PartitionId(number))));
        // The changelog may have more partitions than the input.
        Ok(log.offsets(&inputs, OffsetSpec::Start).await.into_iter().flatten().any(|begin| begin > Offset(0)))
    }

    async fn write_time_ms(&self, unread: Range<Offset>) -> Result<i64, LogError> {
        let mut written = WriteTime::new(wall_clock_ms());
        let mut reader = self.context.log.partition_reader(Topic::Input, self.partition, "first")?;
        let probed = unread.start..unread.end.min(Offset(unread.start.0 + PROBE_OFFSETS));
        read_through(&mut *reader, self.partition, probed, STALL_TIMEOUT, |it| written.add(it, it.is_append_time))
            .await?;
        Ok(written.time_ms())
    }
}
