//! The notes of what lost commits have published.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use hotspare_machine::replay::Destination;

use super::digest::EntryWriter;
use super::{EntryTable, EntryVisitor};
use crate::changelog::{AlarmKey, EntryKey, NoteKey, RunKey, VERSION, log_time_value};
use crate::store::open_batch::OpenBatch;

/// The usual size of an alarm event.
const EVENT_BYTES: usize = 400;

/// A map that knows the committed values of its changed keys.
#[derive(Debug)]
pub(crate) struct TrackedMap<K, V> {
    current: BTreeMap<K, V>,
    committed: BTreeMap<K, Option<V>>,
}

impl<K, V> Default for TrackedMap<K, V> {
    fn default() -> Self {
        Self { current: BTreeMap::new(), committed: BTreeMap::new() }
    }
}

impl<K: Copy + Ord, V: PartialEq> TrackedMap<K, V> {
    /// Inserts, replaces or deletes an entry.
    pub(crate) fn put(&mut self, key: K, value: Option<V>, open: &mut OpenBatch) {
        let old = self.replace(key, value);
        self.committed.entry(key).or_insert_with(|| {
            open.count_entry(0);
            old
        });
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.current.get(key)
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.current.is_empty()
    }

    pub(crate) fn keys_from(&self, first: K) -> impl Iterator<Item = K> {
        self.current.range(first..).map(|(key, _)| *key)
    }

    fn replace(&mut self, key: K, value: Option<V>) -> Option<V> {
        match value {
            Some(value) => self.current.insert(key, value),
            None => self.current.remove(&key),
        }
    }

    fn changes(&self) -> impl Iterator<Item = (K, [Option<&V>; 2])> {
        let touched = self.committed.iter().map(|(key, old)| (*key, [old.as_ref(), self.get(key)]));
        touched.filter(|(_, [old, current])| old != current)
    }

    fn undo(&mut self) {
        for (key, old) in std::mem::take(&mut self.committed) {
            self.replace(key, old);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Notes {
    pub(crate) runs: TrackedMap<RunKey, i64>,
    pub(crate) alarms: TrackedMap<AlarmKey, Vec<u8>>,
}

impl Notes {
    pub(crate) fn has_alarms(&self) -> bool {
        !self.alarms.current.is_empty()
    }

    pub(crate) fn has_any(&self, destination: Destination) -> bool {
        self.runs_of(destination).next().is_some() || (destination == Destination::Alarms && self.has_alarms())
    }

    pub(crate) fn runs_of(&self, destination: Destination) -> impl Iterator<Item = RunKey> {
        let first = RunKey { destination, sequence: [0; _], first: i64::MIN };
        self.runs.keys_from(first).take_while(move |key| key.destination == destination)
    }

    /// The last run of the same sequence that begins at or before this position, and its last position.
    fn run_before(&self, position: RunKey) -> Option<(RunKey, i64)> {
        let mut runs = self.runs.current.range(RunKey { first: i64::MIN, ..position }..=position);
        runs.next_back().map(|(key, last)| (*key, *last))
    }

    pub(crate) fn contains(&self, position: RunKey) -> bool {
        self.run_before(position).is_some_and(|(_, last)| last >= position.first)
    }

    /// Adds one position to its sequence.
    pub(crate) fn insert(&mut self, position: RunKey, open: &mut OpenBatch) {
        match self.run_before(position) {
            Some((_, last)) if last >= position.first => {}
            Some((run, last)) if last + 1 == position.first => self.runs.put(run, Some(position.first), open),
            _ => self.runs.put(position, Some(position.first), open),
        }
    }

    /// Deletes a note, if it exists.
    pub(crate) fn remove(&mut self, key: RunKey, open: &mut OpenBatch) {
        if self.runs.get(&key).is_some() {
            self.runs.put(key, None, open);
        }
    }

    /// Removes one position from its sequence. Returns whether it was there.
    pub(crate) fn take(&mut self, position: RunKey, open: &mut OpenBatch) -> bool {
        let Some((run, last)) = self.run_before(position).filter(|(_, last)| *last >= position.first) else {
            return false;
        };
        self.runs.put(run, (run.first < position.first).then(|| position.first - 1), open);
        if position.first < last {
            self.runs.put(RunKey { first: position.first + 1, ..run }, Some(last), open);
        }
        true
    }
}

fn alarm_value(event: &[u8]) -> Vec<u8> {
    [&[VERSION], event].concat()
}

impl EntryTable for Notes {
    fn write_changes(&mut self, writer: &mut EntryWriter<'_>) {
        for (key, [old, current]) in self.runs.changes() {
            writer.change_time(&EntryKey::Note(NoteKey::Run(key)), old.copied(), current.copied());
        }
        for (key, events) in self.alarms.changes() {
            let [old, current] = events.map(|event| Some(alarm_value(event?)));
            writer.change(&EntryKey::Note(NoteKey::Alarm(key)), old.as_deref(), current.as_deref());
        }
    }

    fn commit(&mut self) {
        self.runs.committed.clear();
        self.alarms.committed.clear();
    }

    fn undo(&mut self) {
        self.runs.undo();
        self.alarms.undo();
    }

    fn try_for_each_entry(&self, each: &mut EntryVisitor<'_>) -> ControlFlow<()> {
        for (key, last) in &self.runs.current {
            each(&EntryKey::Note(NoteKey::Run(*key)), &log_time_value(*last))?;
        }
        self.alarms
            .current
            .iter()
            .try_for_each(|(key, event)| each(&EntryKey::Note(NoteKey::Alarm(*key)), &alarm_value(event)))
    }

    fn bytes(&self) -> usize {
        self.runs.current.len() * 2 * size_of::<(RunKey, i64)>() + self.alarms.current.len() * EVENT_BYTES
    }
}
