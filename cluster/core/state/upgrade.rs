//! Fills in the fields that a Raft snapshot from an older version lacks.

use super::{Stage, State};
use crate::history::{EventKind, EventResult};

impl State {
    /// Derives `Partition::had_state` from the history, for a snapshot of a program before format level 5.
    pub fn infer_had_state(&mut self) {
        let history = &self.history;
        let successes: u64 = history.ended.iter().filter(|(key, _)| key.ends_with("/success")).map(|(_, n)| n).sum();
        let retained = history.events.iter().filter(|event| event.result == EventResult::Success).count();
        let success_was_trimmed = successes > retained as u64;
        for (partition, entry) in &mut self.partitions {
            let events = || history.events.iter().filter(|event| event.partition == *partition);
            let is_complete = entry.order.is_none() || events().any(|event| event.kind == EventKind::Initial);
            // A successful promotion that was trimmed from the history may belong to any partition. When in doubt, set
            // `had_state`: at worst, an operator has to intervene needlessly.
            entry.had_state = entry.stage == Stage::Confirmed
                || events().any(|event| event.result == EventResult::Success)
                || (success_was_trimmed && !is_complete);
        }
    }
}
