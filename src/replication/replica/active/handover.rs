//! The successor's side of a switchover. The successor prepares while the old active still works, which shortens the
//! pause. It always fences, so a lost or wrong handover message can delay a switchover but never corrupt the state.

use std::time::{Duration, Instant};

use fail::fail_point;
use hotspare_kafka::Reader;
use hotspare_machine::state_machine::StateMachine;

use super::{Interruption, Tenure};
use crate::control::{HandoverResult, TenureEvent};
use crate::standby::Standby;

/// A replica counts as caught up if it reached the end of the changelog this recently.
const CAUGHT_UP_WITHIN: Duration = Duration::from_millis(250);
/// The "ready" message can be lost, so the successor repeats it at this interval.
const RESEND_INTERVAL: Duration = Duration::from_millis(50);

impl<M: StateMachine> Tenure<M> {
    /// Connects, catches up, asks the old active to stop, and waits until it has. Returns `None` if it is dead or does not answer.
    pub(super) async fn take_over(
        &mut self,
        standby: &mut Standby<M>,
        input: &mut dyn Reader,
        ordered_at: Instant,
    ) -> Result<Option<HandoverResult>, Interruption> {
        let partition = self.partition;
        if let Err(error) = self.context.log.prepare(partition).await {
            // Only log the connection error. If it persists, the fence fails and reports it.
            tracing::debug!(%partition, %error, "not connected before the switchover");
        }
        fail_point!("handover_before_ready");
        // Leave half of the timeout for the promotion itself. After this deadline, fence the old active without a
        // handover.
        let deadline = ordered_at + self.context.options.promote_timeout / 2;
        while !standby.is_caught_up(CAUGHT_UP_WITHIN) {
            if Instant::now() >= deadline {
                return Ok(None);
            }
            self.follow(standby, RESEND_INTERVAL).await?;
        }
        self.read_ahead(standby.newest(), input)?;
        let mut resend_at = Instant::now();
        let mut answer = None;
        while answer.is_none() && Instant::now() < deadline {
            if Instant::now() >= resend_at {
                resend_at = Instant::now() + RESEND_INTERVAL;
                self.report(TenureEvent::Ready);
                fail_point!("handover_after_ready");
            }
            self.follow(standby, resend_at.saturating_duration_since(Instant::now())).await?;
            answer =
                self.directives.read(|directive| directive.predecessor).filter(|(epoch, _)| *epoch == self.epoch());
        }
        let predecessor = answer.and_then(|(_, result)| result);
        if predecessor.is_none() {
            tracing::warn!(%partition, epoch = %self.epoch(), "the old active does not respond, fencing it");
        }
        fail_point!("handover_after_left");
        Ok(predecessor)
    }
}
