//! Leads the state through the stages of a replay, for each topic that is ahead of it.

use hotspare_kafka::Topic;
use hotspare_machine::changelog::Unnoted;
use hotspare_machine::replay::ReplayStage;
use hotspare_machine::state_machine::{Clock, StateMachine};
use hotspare_os::wall_clock_ms;
use hotspare_types::Offset;

use super::{Publisher, TopicPublisher};

/// Bounds how long a record of a lost commit stays undecided.
const AHEAD_FOR_MAX_MS: i64 = 2 * 86_400_000;
/// Limits the size of the receipts, which every progress record includes.
const ABANDONED_MAX: usize = 4;

impl Publisher {
    /// The next records that the state has to note.
    pub(crate) fn unnoted(&self) -> Option<(Topic, Unnoted)> {
        self.topics.iter().find_map(|own| Some((own.topic, own.unnoted()?.clone())))
    }

    /// Takes effect with the next commit.
    pub(crate) fn set_unnoted(&mut self, topic: Topic, unnoted: &Unnoted) {
        if let Some(own) = self.topics.iter_mut().find(|own| own.topic == topic) {
            own.receipt.unnoted = Some(unnoted.clone());
        }
    }

    /// Whether the input or only the timers are being replayed at this input offset, if the topic is ahead of the state.
    pub(crate) fn replay_stage(&self, topic: Topic, next_input: Offset) -> Option<ReplayStage> {
        // A few notes can outlast the replay.
        self.topics.iter().find(|own| own.topic == topic)?.stage.filter(|stage| *stage != ReplayStage::Done)?;
        Some(if next_input < self.replay_end { ReplayStage::Input } else { ReplayStage::Timers })
    }

    /// Tells the state how far the replay has come. Returns whether the state needs a commit for that.
    pub(crate) fn advance_replay(&mut self, state: &mut impl StateMachine, next_input: Offset) -> bool {
        if self.topics.iter().all(|own| own.stage.is_none()) {
            return false;
        }
        let clock = state.clock();
        let before_ms = std::mem::replace(&mut self.waited_until_ms, clock.waited_until_ms);
        // Cap the step, because a larger jump may be an outage, which pauses the timers.
        let waited_ms = clock.waited_until_ms.saturating_sub(before_ms).clamp(0, 2 * clock.step_ms);
        let is_caught_up = next_input >= self.replay_end && !clock.has_overdue_timers;
        let mut needs_commit = false;
        for own in &mut self.topics {
            let Some(before) = own.stage else { continue };
            let stage = match own.unnoted() {
                Some(unnoted) if unnoted.voids_notes => ReplayStage::Void,
                Some(_) => ReplayStage::Noting,
                None if own.receipt.ahead_from.is_none() => ReplayStage::Void,
                None if is_caught_up => {
                    own.count_down(waited_ms, clock);
                    if own.receipt.ahead_for_ms > 0 && clock.is_used { ReplayStage::Timers } else { ReplayStage::Done }
                }
                None if matches!(before, ReplayStage::Timers | ReplayStage::Done) => before,
                None => ReplayStage::Input,
            };
            own.stage = Some(stage);
            needs_commit |= state.set_replay_stage(own.topic.destination(), stage);
        }
        needs_commit
    }

    /// Call it when a batch is sealed.
    pub(super) fn end_finished_replays(&mut self, state: &impl StateMachine) {
        for own in &mut self.topics {
            if own.stage.is_some() && own.unnoted().is_none() && !state.has_notes(own.topic.destination()) {
                own.stage = None;
                own.receipt.ahead_from = None;
                own.receipt.unnoted = None;
                own.receipt.ahead_for_ms = 0;
            }
        }
    }
}

impl TopicPublisher {
    fn unnoted(&self) -> Option<&Unnoted> {
        self.receipt.unnoted.as_ref().filter(|unnoted| !unnoted.offsets.is_empty() || unnoted.voids_notes)
    }

    /// The notes of outputs do not age while an outage can still hold back the timer of a window. An alarm that outlasts its
    /// note is cleared and raised again, but a window would be published twice.
    fn count_down(&mut self, waited_ms: i64, clock: Clock) {
        let resumes_ms = clock.outage_end_ms.map(|end_ms| end_ms + Clock::EXTRA_WAIT_MAX_MS);
        if self.topic != Topic::Output || resumes_ms < Some(clock.waited_until_ms) {
            self.receipt.ahead_for_ms = (self.receipt.ahead_for_ms - waited_ms).max(0);
        }
    }

    /// Continues the replay of an earlier tenure, in a topic with this end.
    pub(super) fn resume_replay(&mut self, end: Offset) {
        let Some(from) = self.receipt.ahead_from else { return };
        match &mut self.receipt.unnoted {
            None => self.receipt.unnoted = Some(Unnoted { offsets: from..end, ..Unnoted::default() }),
            Some(unnoted) if end < unnoted.offsets.end => {
                unnoted.offsets = from..end;
                unnoted.voids_notes = true;
            }
            Some(_) => {}
        }
    }

    /// The topic has records of lost commits between the receipt and `end`.
    pub(super) fn begin_replay(&mut self, end: Offset, mut producers: Vec<i64>, clock: Clock) {
        let unfinished = self.unnoted().cloned();
        let receipt = &mut self.receipt;
        let offsets = receipt.from..end;
        producers.dedup();
        receipt.ahead_from.get_or_insert(receipt.from);
        receipt.unnoted = Some(match unfinished {
            Some(unnoted) => Unnoted { offsets: unnoted.offsets.start..end, producers: Vec::new(), ..unnoted },
            None => {
                let after_hash = (receipt.records > 0).then_some(receipt.last_hash);
                Unnoted { offsets: offsets.clone(), producers, after_hash, voids_notes: false }
            }
        });
        if !clock.is_used || self.topic == Topic::DeadLetters {
            return;
        }
        // A replayed record restarts timeouts, so a timer of those commits can fire a second time after the replay.
        // It has waited for at most the age of the state. A window can also wait because only the replay is a backlog.
        let least_ms = if self.topic == Topic::Output { Clock::EXTRA_WAIT_MAX_MS } else { 0 };
        let lost_ms = wall_clock_ms().saturating_sub(clock.waited_until_ms).clamp(least_ms, AHEAD_FOR_MAX_MS);
        receipt.ahead_for_ms = receipt.ahead_for_ms.max(lost_ms + 4 * clock.step_ms + clock.tolerance_ms);
        receipt.abandoned.push(offsets);
        receipt.abandoned.drain(..receipt.abandoned.len().saturating_sub(ABANDONED_MAX));
    }
}

#[cfg(test)]
mod tests {
    use hotspare_machine::changelog::Receipt;

    use super::*;

    #[test]
    fn the_notes_of_outputs_do_not_age_in_the_minute_after_an_outage() {
        let left_ms = |topic, outage_end_ms| {
            let mut own = TopicPublisher::new(topic, Receipt { ahead_for_ms: 5_000, ..Receipt::default() });
            own.count_down(1_000, Clock { waited_until_ms: 100_000, outage_end_ms, ..Clock::default() });
            own.receipt.ahead_for_ms
        };
        let ends_ms = [None, Some(39_999), Some(40_000), Some(100_000)];
        assert_eq!(ends_ms.map(|end_ms| left_ms(Topic::Output, end_ms)), [4_000, 4_000, 5_000, 5_000]);
        assert_eq!(ends_ms.map(|end_ms| left_ms(Topic::Alarms, end_ms)), [4_000; 4]);
    }
}
