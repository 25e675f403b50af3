//! Clears the alarms that lost commits have raised, unless the replay raises them again.

use std::collections::BTreeMap;

use hotspare_kafka::{Message, OwnedRecord, Topic};
use hotspare_types::alarm_event::{AlarmEvent, AlarmMatch, ReplayStage};
use hotspare_types::state_machine::StateMachine;

use crate::transaction::Transaction;

/// The maximum number of expired alarms cleared per transaction. Superseded alarms are exempt, to preserve event order.
const CLEARED_MAX: usize = 1_000;

/// The alarms that are open in the topic and not known to be open in the state, by id. Each has the record that would clear it.
#[derive(Default)]
pub(super) struct Orphans(BTreeMap<String, (AlarmEvent, OwnedRecord)>);

impl Orphans {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the next record of the topic.
    pub(super) fn read(&mut self, message: &Message<'_>) {
        let Some(value) = message.value.filter(|_| message.topic == Topic::Alarms) else { return };
        let Some(event) = AlarmEvent::parse(value) else { return };
        if event.is_raised() {
            let cleared = OwnedRecord { value: Some(event.cleared_by_restore(value)), ..message.into() };
            self.0.insert(event.id.clone(), (event, cleared));
        } else {
            self.0.remove(&event.id);
        }
    }

    /// Adds the `cleared` events that are due. They precede the batch's events, which may raise a successor.
    pub(super) fn clear_due(&mut self, transaction: &mut Transaction, state: &impl StateMachine, stage: ReplayStage) {
        if self.is_empty() {
            return;
        }
        for event in transaction.published(Topic::Alarms).filter_map(|message| AlarmEvent::parse(message.value?)) {
            self.0.remove(&event.id);
        }
        self.0.retain(|_, (raised, cleared)| {
            let is_full = stage == ReplayStage::Done && transaction.rewritten.len() >= CLEARED_MAX;
            let found = state.match_alarm(raised, if is_full { ReplayStage::Timers } else { stage });
            if found == AlarmMatch::Orphaned {
                transaction.rewritten.push((Topic::Alarms, std::mem::take(cleared)));
            }
            found == AlarmMatch::Undecided
        });
    }
}
