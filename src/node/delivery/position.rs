//! How far a partition's events are delivered. Each receiver has a consumer group that stores this position.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hotspare_kafka::GroupOffset;
use hotspare_types::Offset;
use serde::{Deserialize, Serialize};

use crate::event::{Key, Record, key_of};

/// Kafka's default for `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4_096;
/// The entries of a [`Progress`] that fit into the metadata.
pub(crate) const EXCEPTIONS_MAX: usize = 80;

/// All but `next` is stored as the metadata of the committed offset. 0.4.0 knows the first four fields, and drops the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Position {
    /// All earlier events are delivered.
    #[serde(skip)]
    pub(crate) next: Offset,
    /// The events before this offset are older than the receiver.
    pub(crate) live_from: Offset,
    /// The leader epoch before `next`, which reveals a truncation.
    pub(crate) leader_epoch: Option<i32>,
    /// Whether the receiver may lack open alarms whose events are before `next`.
    pub(crate) lacks_open_alarms: bool,
    /// For Alertmanager: the oldest delivered event that a successor needs, to keep an alert firing or to repeat its end.
    pub(crate) replay_from: Option<Offset>,
    /// For a webhook that has had events before: from here to `live_from`, it gets the `cleared` events.
    pub(crate) cleared_from: Option<Offset>,
    /// A hash of the webhook's URL.
    pub(crate) address: Option<u32>,
    /// The previous URL's hash, and its last `next`. During a rolling restart, a partition can move to a node that still has that URL.
    pub(crate) previous: Option<(u32, Offset)>,
    /// Whether an event may have overtaken a refused event at the previous URL.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_previous_reordered: bool,
    pub(crate) progress: Progress,
}

/// The events after [`Position::next`] that a webhook has accepted. Otherwise a failover would repeat all events after a refused event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    pub(crate) until: Offset,
    /// The newest timestamp before `until`. After a truncation, newer records reuse the offsets.
    pub(crate) until_ms: i64,
    /// The rules, subjects and alarms whose events are delivered only up to an earlier offset.
    pub(crate) exceptions: BTreeMap<Key, Offset>,
    /// The subjects in which an event may have overtaken a refused event. A successor must send each subject's newest event last.
    #[serde(skip_serializing_if = "SubjectFilter::is_empty")]
    pub(crate) reordered: SubjectFilter,
}

/// A Bloom filter, because a list of subjects may not fit. With 400 subjects, the false positive rate is 3 %.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) struct SubjectFilter(Vec<u8>);

impl SubjectFilter {
    const BYTES: usize = 512;

    /// Two bits, each as the index of its byte and a mask.
    fn bits(subject: Key) -> [(usize, u8); 2] {
        [subject, subject >> 32].map(|hash| ((hash / 8) as usize % Self::BYTES, 1 << (hash % 8)))
    }

    fn all() -> Self {
        Self(vec![u8::MAX; Self::BYTES])
    }

    pub(crate) fn insert(&mut self, subject: Key) {
        self.0.resize(Self::BYTES, 0);
        for (index, mask) in Self::bits(subject) {
            self.0[index] |= mask;
        }
    }

    pub(crate) fn contains(&self, subject: Key) -> bool {
        Self::bits(subject).into_iter().all(|(index, mask)| self.0.get(index).is_some_and(|byte| byte & mask != 0))
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<String> for SubjectFilter {
    fn from(text: String) -> Self {
        Self(STANDARD.decode(text).unwrap_or_default())
    }
}

impl From<SubjectFilter> for String {
    fn from(filter: SubjectFilter) -> Self {
        STANDARD.encode(filter.0)
    }
}

impl Progress {
    pub(crate) fn covers(&self, record: &Record) -> bool {
        if record.offset >= self.until || record.timestamp_ms > self.until_ms {
            return false;
        }
        let keys = [key_of(&record.event.rule), record.event.subject, record.event.id];
        keys.iter().filter_map(|key| self.exceptions.get(key)).all(|next| record.offset < *next)
    }
}

impl Position {
    /// An operator who resets the group's offsets also removes the metadata.
    pub(crate) fn decode(stored: &GroupOffset) -> Self {
        Self { next: stored.next, ..serde_json::from_str(&stored.metadata).unwrap_or_default() }
    }

    /// If the exceptions do not fit, a successor repeats all events from `next` on.
    pub(crate) fn encode(&self) -> GroupOffset {
        let mut metadata = serde_json::json!(self).to_string();
        if metadata.len() > METADATA_BYTES_MAX {
            let progress = Progress { reordered: self.progress.reordered.clone(), ..Progress::default() };
            metadata = serde_json::json!(Self { progress, ..*self }).to_string();
        }
        GroupOffset { next: self.next, metadata }
    }

    /// Where a successor starts to read.
    pub(crate) fn read_from(&self) -> Offset {
        self.replay_from.unwrap_or(self.next).min(self.next)
    }

    /// The position after the topic has lost the records from this offset on.
    pub(crate) fn truncated(self, offset: Offset) -> Self {
        Self {
            next: self.next.min(offset),
            live_from: self.live_from.min(offset),
            leader_epoch: None,
            lacks_open_alarms: true,
            progress: Progress { until: self.progress.until.min(offset), ..self.progress },
            ..self
        }
    }

    /// A webhook at another address needs the open alarms. `start` is the log start offset.
    pub(crate) fn set_address(&mut self, address: u32, start: Offset) {
        let old = self.address.replace(address).unwrap_or(address);
        if old == address {
            return;
        }
        self.lacks_open_alarms = true;
        self.cleared_from = None;
        let was_reordered = std::mem::replace(&mut self.was_previous_reordered, !self.progress.reordered.is_empty());
        if let Some((earlier, left_at)) = self.previous.replace((old, self.next))
            && earlier == address
        {
            self.live_from = self.live_from.max(self.next);
            self.next = self.next.min(left_at.max(start));
            self.cleared_from = Some(self.next);
            self.leader_epoch = None;
            let reordered = if was_reordered { SubjectFilter::all() } else { SubjectFilter::default() };
            self.progress = Progress { reordered, ..Progress::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_of_0_4_0_repeats_nothing() {
        let metadata = r#"{"lacks_open_alarms":false,"leader_epoch":3,"live_from":5}"#.to_owned();
        let mut position = Position::decode(&GroupOffset { next: Offset(9), metadata });
        position.set_address(7, Offset(0));
        assert_eq!((position.read_from(), position.live_from, position.leader_epoch), (Offset(9), Offset(5), Some(3)));
        assert!(!position.lacks_open_alarms);
    }

    fn largest_position(offset: Offset) -> Position {
        let exceptions = (0..=Key::MAX).rev().take(EXCEPTIONS_MAX).map(|key| (key, offset)).collect();
        Position {
            live_from: offset,
            leader_epoch: Some(i32::MAX),
            cleared_from: Some(offset),
            address: Some(u32::MAX),
            previous: Some((u32::MAX, offset)),
            was_previous_reordered: true,
            progress: Progress { until: offset, until_ms: i64::MAX, exceptions, reordered: SubjectFilter::all() },
            ..Position::default()
        }
    }

    #[test]
    fn the_filter_of_400_subjects_seems_to_contain_3_percent_of_the_others() {
        let key = |number: u32| key_of(&format!("freezer-{number}"));
        let mut filter = SubjectFilter::default();
        (0..400).for_each(|number| filter.insert(key(number)));
        assert!((0..400).all(|number| filter.contains(key(number))));
        let mistaken = (400..10_400).filter(|number| filter.contains(key(*number))).count();
        assert!((250..350).contains(&mistaken), "{mistaken}");
    }

    #[test]
    fn the_largest_position_fits_into_the_metadata() {
        assert!(largest_position(Offset(i64::MAX)).encode().metadata.len() < 3_800);
    }

    #[test]
    fn all_exceptions_are_stored_for_the_first_trillion_events() {
        let position = largest_position(Offset(999_999_999_999));
        assert_eq!(Position::decode(&position.encode()), position);
    }
}
