//! Matches the alarms of lost commits with a restored state. SEMANTICS 11.

use hotspare_types::alarm_event::{AlarmEvent, AlarmMatch, ReplayStage};

use super::Store;
use crate::alarms::{Kind, SubjectKey};

impl Store {
    pub(super) fn match_alarm(&self, raised: &AlarmEvent, stage: ReplayStage) -> AlarmMatch {
        let key = SubjectKey { device: &raised.device, metric: raised.metric.as_deref() };
        let subjects = self.engine.alarms().subjects();
        let subject = subjects.look_up(key).and_then(|id| subjects.get(id)).map(|(_, subject)| subject);
        let open = subject.and_then(|it| it.event(key, it.open_alarms().find(|alarm| *alarm.rule == raised.alarm)?));
        if open.is_some_and(|event| u128::from_str_radix(&raised.id, 16) == Ok(event.id(self.partition()))) {
            return AlarmMatch::Open;
        }
        let has_successor = open.is_some_and(|event| event.raised_ms >= raised.raised_ms);
        // A replayed reading can arrive long after it was sent, so its own time must be later too.
        let is_heard = subject.and_then(|it| Some(it.followed?.time_ms.min(it.active_ms))) > Some(raised.raised_ms);
        let is_orphaned = match (self.semantics.alarms().rule(&raised.alarm).map(|rule| rule.kind), stage) {
            // Wait, because delivery treats any event without `history` as the end of the history.
            _ if self.engine.time().is_history() => false,
            (_, ReplayStage::Done) => true,
            (Some(Kind::Silence), _) | (Some(Kind::Readings), ReplayStage::Timers) => has_successor || is_heard,
            (_, ReplayStage::Timers) => has_successor,
            // Event time can go backwards, so the remaining input may still raise this alarm.
            (_, ReplayStage::Input) => false,
        };
        if is_orphaned { AlarmMatch::Orphaned } else { AlarmMatch::Undecided }
    }
}
