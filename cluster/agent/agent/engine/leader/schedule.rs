//! Decides when the leader plans. A round takes time in proportion to the partitions, so a large cluster has fewer. Pure.

use std::time::Duration;

use hotspare_cluster_core::detector::Moment;

const RETRY_AFTER: Duration = Duration::from_millis(5);
/// The time between rounds while a deadline for a failover may be running.
const REST: Duration = Duration::from_millis(50);
/// Otherwise only the deadlines of placement run, which are seconds long. The promotions of a failover cause no more rounds either.
const LONG_REST_PER_PARTITION: Duration = Duration::from_micros(500);
const LONG_REST_MAX: Duration = Duration::from_millis(250);
/// The least time between a round and one that another change of the state causes.
const SHORT_REST_PER_PARTITION: Duration = Duration::from_micros(100);

/// What a round has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Situation {
    Calm,
    /// A report shows trouble, or a change waits for its turn.
    Waiting,
    FailingOver,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    due_at: Moment,
    planned_at: Moment,
    /// How far a change of the state may bring the next round forward.
    earliest_at: Moment,
    is_failing_over: bool,
}

impl Schedule {
    pub(super) fn is_due(&self, now: Moment) -> bool {
        now >= self.due_at
    }

    pub(super) fn on_round(&mut self, situation: Situation, partitions: usize, now: Moment) {
        let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
        let long_rest = (LONG_REST_PER_PARTITION * partitions).min(LONG_REST_MAX);
        self.planned_at = now;
        self.is_failing_over = situation == Situation::FailingOver;
        self.due_at = now + if situation == Situation::Waiting { REST } else { long_rest.max(REST) };
        self.earliest_at = now + if self.is_failing_over { long_rest } else { SHORT_REST_PER_PARTITION * partitions };
    }

    pub(super) fn on_liveness_change(&mut self, now: Moment) {
        self.due_at = now;
    }

    pub(super) fn on_trouble(&mut self) {
        self.due_at = self.due_at.min(self.planned_at + REST);
    }

    pub(super) fn on_state_change(&mut self) {
        self.due_at = self.due_at.min(self.earliest_at);
    }

    pub(super) fn on_proposal_done(&mut self, is_committed: bool, at: Moment) {
        if !is_committed {
            self.due_at = at + RETRY_AFTER;
        } else if self.is_failing_over {
            self.on_state_change();
        } else {
            self.due_at = at;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds from a round to the next one, with 12 and with 480 partitions.
    fn rests_ms(situation: Situation, event: fn(&mut Schedule)) -> [u128; 2] {
        [12, 480].map(|partitions| {
            let mut schedule = Schedule::default();
            schedule.on_round(situation, partitions, Moment::ZERO);
            event(&mut schedule);
            schedule.due_at.as_millis()
        })
    }

    #[test]
    fn only_a_large_and_calm_cluster_rests_longer() {
        assert_eq!(rests_ms(Situation::Calm, |_| {}), [50, 240]);
        assert_eq!(rests_ms(Situation::Waiting, |_| {}), [50, 50]);
        assert_eq!(rests_ms(Situation::Calm, Schedule::on_trouble), [50, 50]);
        assert_eq!(rests_ms(Situation::Calm, Schedule::on_state_change), [1, 48]);
        assert_eq!(rests_ms(Situation::Calm, |it| it.on_proposal_done(true, Moment::ZERO)), [0, 0]);
    }

    #[test]
    fn the_promotions_of_a_failover_cause_few_rounds_and_another_death_waits_for_none() {
        assert_eq!(rests_ms(Situation::FailingOver, Schedule::on_state_change), [6, 240]);
        assert_eq!(rests_ms(Situation::FailingOver, |it| it.on_proposal_done(true, Moment::ZERO)), [6, 240]);
        assert_eq!(rests_ms(Situation::FailingOver, |it| it.on_proposal_done(false, Moment::ZERO)), [5, 5]);
        let death_during_proposal = |schedule: &mut Schedule| {
            schedule.on_liveness_change(Moment::ZERO);
            schedule.on_proposal_done(true, Moment::ZERO);
        };
        assert_eq!(rests_ms(Situation::FailingOver, death_during_proposal), [0, 0]);
    }
}
