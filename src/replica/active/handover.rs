//! The successor's side of a switchover. The successor prepares while the old active still works, which shortens the
//! pause. It always fences, so a lost or wrong handover message can delay a switchover but never corrupt the state.

use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::Reader;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Offset, PartitionId};

use super::{Interruption, Tenure};
use crate::control::{HandoverResult, TenureEvent};
use crate::standby::Standby;

/// A replica counts as caught up if it reached the end of the changelog this recently.
const CAUGHT_UP_WITHIN: Duration = Duration::from_millis(250);
/// The "ready" message can be lost, so the successor repeats it at this interval.
const RESEND_INTERVAL: Duration = Duration::from_millis(50);

/// The timings and the final input offset of a handover.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Handover {
    /// The time from the promotion order until the old active stopped reading.
    pub(super) prepare: Duration,
    /// What the old active reported, or `None` if it never responded.
    pub(super) predecessor: Option<HandoverResult>,
}

impl Handover {
    /// Logs an error if the old active reported a different input offset than the changelog holds.
    pub(super) fn compare(&self, partition: PartitionId, found: Offset) {
        if let Some(reported) = self.predecessor.and_then(|it| it.next_input).filter(|reported| *reported != found) {
            tracing::error!(%partition, %reported, %found, "the old active reported an input offset that differs from the changelog's");
        }
    }
}

impl<M: StateMachine> Tenure<M> {
    /// Connects, catches up, asks the old active to stop, and waits until it has.
    pub(super) async fn take_over(
        &mut self,
        standby: &mut Standby<M>,
        input: &mut dyn Reader,
        ordered_at: Instant,
    ) -> Result<Handover, Interruption> {
        let partition = self.partition;
        if let Err(error) = self.log.prepare(partition).await {
            // Only log the connection error. If it persists, the fence fails and reports it.
            tracing::debug!(%partition, %error, "not connected before the switchover");
        }
        fail_point!("handover_before_ready");
        // Leave half of the timeout for the promotion itself. After this deadline, fence the old active without a
        // handover.
        let deadline = ordered_at + self.options.promote_timeout / 2;
        while !standby.is_caught_up(CAUGHT_UP_WITHIN) {
            if Instant::now() >= deadline {
                return Ok(Handover { prepare: ordered_at.elapsed(), predecessor: None });
            }
            self.follow(standby, RESEND_INTERVAL).await?;
        }
        self.read_ahead(standby.newest(), input)?;
        let predecessor = self.request_stop(standby, deadline).await?;
        fail_point!("handover_after_left");
        let stopped_at = predecessor.map_or_else(Instant::now, |it| it.stopped_at);
        Ok(Handover { prepare: stopped_at.saturating_duration_since(ordered_at), predecessor })
    }

    /// Returns `None` if the old active is dead or does not answer.
    async fn request_stop(
        &mut self,
        standby: &mut Standby<M>,
        deadline: Instant,
    ) -> Result<Option<HandoverResult>, Interruption> {
        let mut resend_at = Instant::now();
        while Instant::now() < deadline {
            if Instant::now() >= resend_at {
                resend_at = Instant::now() + RESEND_INTERVAL;
                (self.report)(TenureEvent::Ready);
                fail_point!("handover_after_ready");
            }
            self.follow(standby, resend_at.saturating_duration_since(Instant::now())).await?;
            match self.directives.read(|directive| directive.predecessor).filter(|(epoch, _)| *epoch == self.epoch()) {
                Some((_, Some(result))) => return Ok(Some(result)),
                Some((_, None)) => break,
                None => {}
            }
        }
        tracing::warn!(partition = %self.partition, epoch = %self.epoch(), "the old active does not respond, fencing it");
        Ok(None)
    }
}
