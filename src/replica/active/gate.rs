//! Holds back input that the state machine cannot apply without data from another service.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_types::ProblemReport;
use hotspare_types::record::InputRecord;
use hotspare_types::state_machine::StateMachine;

use super::{ActiveLoop, TenureEnd};

/// Fetches the data that input records refer to, and stores it in the state, where it is replicated like any other entry.
#[async_trait]
pub trait InputGate<M>: Send + Sync {
    /// Whether records have to pass the gate under the current settings.
    fn is_needed(&self, state: &M) -> bool;

    /// Prepares the state for the record, without blocking. If this returns false, the active calls [`Self::wait`] until the
    /// gate is open, and then reads the record again.
    fn admit(&mut self, state: &mut M, record: &InputRecord<'_>) -> bool;

    async fn wait(&mut self, timeout: Duration) -> GateState;
}

#[derive(Debug, PartialEq, Eq)]
pub enum GateState {
    Open,
    /// The data has not arrived. There is a problem if a request has failed or is overdue.
    Closed(Option<ProblemReport>),
}

impl<M: StateMachine> ActiveLoop<M> {
    /// Commits the records before the held record, and returns their number.
    pub(super) async fn hold(&mut self, must_commit: bool) -> Result<u64, TenureEnd> {
        let pending = self.replica().pending();
        self.settle(must_commit || !pending.is_empty()).await?;
        self.seek(self.next_input)?;
        self.set_gate_state(GateState::Closed(None));
        Ok(pending.records)
    }

    pub(super) async fn wait_at_gate(&mut self, timeout: Duration) {
        let state = match &mut self.tenure.gate {
            Some(gate) => gate.wait(timeout).await,
            None => GateState::Open,
        };
        self.set_gate_state(state);
    }

    pub(super) fn set_gate_state(&mut self, state: GateState) {
        let was_held = std::mem::replace(&mut self.is_held, state != GateState::Open);
        self.tenure.status.update(|status| {
            status.activity.looped_at = Instant::now();
            status.is_held = self.is_held;
            match state {
                GateState::Closed(problem) => status.problem = problem,
                // The time at the gate must not look like a slow commit, which would cause a failover.
                GateState::Open if was_held => (status.problem, status.waiting_since) = (None, None),
                GateState::Open => {}
            }
        });
    }
}
