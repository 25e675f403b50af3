//! Advances log time as far as the input is provably consumed.

use std::time::Duration;

use hotspare_machine::state_machine::{Clock, MachineSettings as _, StateMachine};

use super::ActiveLoop;
use super::clock::Now;
use crate::status::log_ends::{Demand, URGENT_PAUSE};

impl<M: StateMachine> ActiveLoop<M> {
    /// Fires one slice of the timers that are due at the latest moment up to which the input is consumed.
    pub(super) fn advance_log_time(&mut self) {
        let next = self.next_input;
        let now = Now::read();
        let before = self.owned.replica.state().clock();
        let ticks_ms = [self.proven_ms(before, now), self.unfinished_tick_ms.take()];
        let state = self.owned.replica.state_mut();
        let until_ms = match ticks_ms.into_iter().flatten().max() {
            Some(until_ms) => until_ms,
            // Overdue timers fire without an advance of log time.
            None if before.has_overdue_timers => i64::MIN,
            None => return,
        };
        if state.is_mid_record() {
            return;
        }
        if !state.tick(next, until_ms, self.pace.limits.timers()) {
            self.unfinished_tick_ms = Some(until_ms);
        }
        if state.clock().log_time_ms > before.log_time_ms {
            self.clock.advanced(now.instant);
        }
    }

    /// The time to which log time may rise now. A fetch is enough while no timer is due. A timer needs the leader's log end too.
    fn proven_ms(&mut self, clock: Clock, now: Now) -> Option<i64> {
        let evidence = self.tenure.status.log_end_evidence();
        self.clock.observe_log_end(evidence.proof, self.next_input);
        let fetched_at = self.clock.consumed_as_of(self.next_input);
        let fetched_ms = self.clock.tick(clock, fetched_at, now);
        let state = self.owned.replica.state_mut();
        // The lookup begins shortly before the next step, or each step would go by the log end of the one before.
        let is_due = !state.is_mid_record()
            && !self.clock.is_paced(clock, now.instant + URGENT_PAUSE)
            && fetched_ms.is_some_and(|fetched_ms| state.is_due(fetched_ms, self.pace.limits.timers()));
        let is_recent = evidence.proof.zip(fetched_at).is_some_and(|(proof, fetched_at)| proof.sent_at >= fetched_at);
        let interval = clock.outage_check_ms.map(|ms| Duration::from_millis(ms.unsigned_abs()));
        let demand = Demand { interval, is_urgent: is_due && !is_recent, fetching_since: self.contact.fetching_since };
        // The first lookup of a tenure would delay the promotions of its node, its own among them.
        let is_watching = clock.is_used
            && (self.tenure.status.demands_log_end() || !self.tenure.context.scheduler.pacer().gives_way(now.instant));
        let needs_log_end = (is_watching || is_due) && !state.settings().is_retired();
        self.tenure.status.demand_log_end(needs_log_end.then_some(demand));

        if self.clock.is_paced(clock, now.instant) {
            None
        } else if self.contact.given_up_at(evidence).is_some() {
            fetched_ms
        } else if evidence.is_in_doubt {
            None
        } else if is_due {
            self.clock.tick(clock, self.clock.consumed_log_as_of(self.next_input), now)
        } else {
            fetched_ms
        }
    }

    pub(super) fn has_due_timers(&self) -> bool {
        self.unfinished_tick_ms.is_some() || self.owned.replica.state().clock().has_overdue_timers
    }
}
