//! Clears the alarms that lost commits have raised, unless the replay raises them again. SEMANTICS 11.
//!
//! A replay whose timers differ can keep an alarm open that the topic has cleared and raised again. The later alarm then *stands in*:
//! its note moves to the key of the state's alarm, and it is cleared in that one's place.

use std::collections::BTreeSet;

use hotspare_machine::replay::{Destination, ReplayStage};
use xxhash_rust::xxh3::xxh3_64;

use super::{Engine, SLICE_MAX, single};
use crate::alarms::AlarmEvent;
use crate::alarms::{Kind, SubjectKey};
use crate::changelog::{AlarmKey, RunKey};
use crate::settings::Settings;

/// What a restored state knows of an alarm that is open in the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AlarmMatch {
    /// It is open in the state too, which will clear it.
    Open,
    /// The state may yet raise it, or its cause may still hold.
    Undecided,
    /// The state has an earlier alarm open instead, which the topic has cleared.
    StandsIn(AlarmKey),
    /// The state will neither raise nor clear it.
    Orphaned,
}

/// What the verdict on an alarm depends on, apart from its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Grounds {
    stage: ReplayStage,
    is_history: bool,
    settings_hash: u64,
}

/// One pass over all undecided alarms. It starts again when the grounds change.
#[derive(Debug, Default)]
pub(super) struct Review {
    grounds: Option<Grounds>,
    next: Option<AlarmKey>,
}

fn key_of(event: &AlarmEvent) -> AlarmKey {
    key_by_names(&event.device, &event.id)
}

fn key_by_names(device: &str, id: &str) -> AlarmKey {
    AlarmKey { device: xxh3_64(device.as_bytes()), id: xxh3_64(id.as_bytes()) }
}

fn cleared_position(id: &str) -> RunKey {
    single(Destination::Alarms, AlarmEvent::identity_of(id, "cleared"))
}

impl Engine {
    pub(super) fn note_event(&mut self, text: &[u8]) {
        let Some(event) = AlarmEvent::parse(text) else { return };
        self.notes.insert(single(Destination::Alarms, event.identity()), &mut self.open);
        self.notes.alarms.put(key_of(&event), event.is_raised().then(|| text.to_vec()), &mut self.open);
        self.open.bytes += text.len();
    }

    pub(super) fn next_to_review(&mut self, settings: &Settings, stage: ReplayStage) -> Option<AlarmKey> {
        let grounds = Some(Grounds { stage, is_history: self.time.is_history(), settings_hash: settings.hash() });
        if self.replay.review.grounds != grounds {
            self.replay.review = Review { grounds, next: self.notes.alarms.keys_from(AlarmKey::default()).next() };
        }
        self.replay.review.next
    }

    /// The `cleared` events precede those of the batch, which may raise a successor.
    pub(super) fn deduplicate_events(&mut self, settings: &Settings, stage: ReplayStage) {
        if stage == ReplayStage::Noting {
            // The `cleared` event of an alarm may be among the records that are still to come.
            return;
        }
        let mut events = std::mem::take(&mut self.open.alarms);
        events.retain(|event| stage == ReplayStage::Void || !self.take_event(event.value));
        for key in self.alarms_to_judge(settings, stage) {
            self.judge_alarm(settings, key, stage);
        }
        for event in events.outputs() {
            self.open.alarms.put(event.key, |text| text.extend_from_slice(event.value));
        }
    }

    /// Whether this event is published. Its alarm is no longer undecided, because the state has it.
    fn take_event(&mut self, text: &[u8]) -> bool {
        let Some(event) = AlarmEvent::parse(text) else { return false };
        let open_in_topic = self.notes.alarms.get(&key_of(&event)).cloned();
        self.notes.alarms.put(key_of(&event), None, &mut self.open);
        let is_noted = self.notes.take(single(Destination::Alarms, event.identity()), &mut self.open);
        let Some(raised_text) = open_in_topic else { return is_noted };
        match AlarmEvent::parse(&raised_text) {
            Some(stand_in) if stand_in.id != event.id => {
                self.clear_by_restore(&stand_in, &raised_text);
                true
            }
            _ => is_noted || event.is_raised(),
        }
    }

    fn clear_by_restore(&mut self, raised: &AlarmEvent, text: &[u8]) {
        // Another restore may have come between.
        if !self.notes.take(cleared_position(&raised.id), &mut self.open) {
            self.open.alarms.put(raised.device.as_bytes(), |cleared| cleared.extend(raised.cleared_by_restore(text)));
        }
    }

    /// The undecided alarms of the devices in the batch, and the next slice of the review.
    fn alarms_to_judge(&mut self, settings: &Settings, stage: ReplayStage) -> BTreeSet<AlarmKey> {
        let mut keys = BTreeSet::new();
        if let Some(first) = self.next_to_review(settings, stage) {
            let mut rest = self.notes.alarms.keys_from(first);
            keys.extend(rest.by_ref().take(SLICE_MAX));
            self.replay.review.next = rest.next();
        }
        for (subject, _) in self.alarms.subjects().changes() {
            let device = xxh3_64(subject.device.as_bytes());
            keys.extend(self.notes.alarms.keys_from(AlarmKey { device, id: 0 }).take_while(|key| key.device == device));
        }
        keys
    }

    fn judge_alarm(&mut self, settings: &Settings, key: AlarmKey, stage: ReplayStage) {
        if stage != ReplayStage::Void
            && let Some(text) = self.notes.alarms.get(&key).cloned()
            && let Some(raised) = AlarmEvent::parse(&text)
        {
            let is_standing_in = key != key_of(&raised);
            if is_standing_in {
                return;
            }
            match self.match_alarm(settings, &raised, stage) {
                AlarmMatch::Undecided => return,
                AlarmMatch::Open => {}
                AlarmMatch::StandsIn(earlier) => self.notes.alarms.put(earlier, Some(text), &mut self.open),
                AlarmMatch::Orphaned => self.clear_by_restore(&raised, &text),
            }
        }
        self.notes.alarms.put(key, None, &mut self.open);
    }

    pub(crate) fn match_alarm(&self, settings: &Settings, raised: &AlarmEvent, stage: ReplayStage) -> AlarmMatch {
        let key = SubjectKey { device: &raised.device, metric: raised.metric.as_deref() };
        let subjects = self.alarms().subjects();
        let subject = subjects.look_up(key).and_then(|id| subjects.get(id)).map(|(_, subject)| subject);
        let open = subject.and_then(|it| it.event(key, it.open_alarms().find(|alarm| *alarm.rule == raised.alarm)?));
        let open_id = open.map(|event| format!("{:032x}", event.id(self.partition())));
        if open_id.as_ref() == Some(&raised.id) {
            return AlarmMatch::Open;
        }
        let cleared_id = open_id.filter(|id| self.notes.contains(cleared_position(id)));
        // Changes of the table can raise several alarms with the same time. One whose `cleared` event is published came first.
        let has_successor = open.is_some_and(|event| {
            event.raised_ms > raised.raised_ms || event.raised_ms == raised.raised_ms && cleared_id.is_none()
        });
        // A replayed reading can arrive long after it was sent, so its own time must be later too.
        let rule = settings.alarms().rule(&raised.alarm);
        let heard_ms = subject.zip(rule).and_then(|(it, rule)| Some(it.newest(rule)?.time_ms.min(it.active_ms)));
        let is_heard = heard_ms > Some(raised.raised_ms);
        let is_orphaned = match (rule.map(|rule| rule.kind), stage) {
            // Wait, because delivery treats any event without `history` as the end of the history.
            _ if self.time().is_history() => false,
            (_, ReplayStage::Done) => true,
            (Some(Kind::Silence), _) | (Some(Kind::Readings | Kind::Latest), ReplayStage::Timers) => {
                has_successor || is_heard
            }
            (_, ReplayStage::Timers) => has_successor,
            // Event time can go backwards, so the remaining input may still raise this alarm.
            _ => false,
        };
        if !is_orphaned {
            return AlarmMatch::Undecided;
        }
        match cleared_id.map(|id| key_by_names(&raised.device, &id)) {
            Some(key) if self.notes.alarms.get(&key).is_none() => AlarmMatch::StandsIn(key),
            _ => AlarmMatch::Orphaned,
        }
    }
}
