//! Holds back input that the state machine cannot apply without data from another service.

use std::time::{Duration, Instant};

use hotspare_machine::state_machine::StateMachine;

use super::{ActiveLoop, GateState, TenureEnd};

impl<M: StateMachine> ActiveLoop<M> {
    /// Whether the state has all that it needs from the gate. Otherwise closes the gate.
    pub(super) fn is_supplied(&mut self) -> bool {
        let is_supplied = self.gate.as_mut().is_none_or(|gate| gate.supply(self.owned.replica.state_mut()));
        self.is_held |= !is_supplied;
        is_supplied
    }

    /// Commits the records before the held record, and returns their number.
    pub(super) async fn hold(&mut self, must_commit: bool) -> Result<u64, TenureEnd> {
        let pending = self.replica().pending();
        self.settle(must_commit || !pending.is_empty()).await?;
        self.seek(self.next_input)?;
        self.set_gate_state(GateState::Closed(None));
        Ok(pending.records)
    }

    pub(super) async fn wait_at_gate(&mut self, timeout: Duration) {
        let state = match &mut self.gate {
            Some(gate) => gate.wait(timeout).await,
            None => GateState::Open,
        };
        self.set_gate_state(state);
    }

    pub(super) fn set_gate_state(&mut self, state: GateState) {
        let was_held = std::mem::replace(&mut self.is_held, state != GateState::Open);
        self.tenure.status.update(|status| {
            status.activity.looped_at = Instant::now();
            status.waiting.set_held(self.is_held, status.activity.looped_at);
            match state {
                GateState::Closed(problem) => status.problem = problem,
                GateState::Open if was_held => status.problem = None,
                GateState::Open => {}
            }
        });
    }
}
