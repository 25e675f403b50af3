//! The series and devices that alarms watch, with rollback of uncommitted changes.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use compact_str::CompactString;
use hashbrown::HashTable;
use hotspare_readings::scan::is_equal;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ids::SeriesId;
use super::open_batch::OpenBatch;
use crate::alarms::{Subject, SubjectKey};

/// Subjects have ids of their own. They share the type with series, so that they can use the same kind of timers.
pub(super) type SubjectId = SeriesId;

#[derive(Debug, Default)]
struct Slot {
    device: CompactString,
    metric: Option<CompactString>,
    /// `None` if the slot is free, or the open batch has removed the subject.
    subject: Option<Subject>,
    /// The index in [`Subjects::changed`], if the open batch has changed the subject.
    change: Option<u32>,
}

impl Slot {
    #[inline]
    fn key(&self) -> SubjectKey<'_> {
        SubjectKey { device: &self.device, metric: self.metric.as_deref() }
    }

    #[inline]
    fn has_key(&self, SubjectKey { device, metric }: SubjectKey<'_>) -> bool {
        self.metric.as_deref() == metric && is_equal(self.device.as_bytes(), device.as_bytes())
    }

    fn heap_bytes(&self, subject: Option<&Subject>) -> usize {
        let names = [&self.device].into_iter().chain(&self.metric).filter(|name| name.is_heap_allocated());
        let names: usize = names.map(CompactString::capacity).sum();
        subject.map_or(0, |subject| names + subject.labels.len() + size_of_val(subject.alarms.as_slice()))
    }
}

#[derive(Debug)]
pub(super) struct Subjects {
    slots: Vec<Slot>,
    free: Vec<SubjectId>,
    index: HashTable<SubjectId>,
    /// A random seed that protects against hash flooding through device ids.
    seed: u64,
    /// The device that was looked up last. All readings of a record usually have the same.
    last_device: SubjectId,
    /// The subjects that the open batch has changed, each with its committed value.
    changed: Vec<(SubjectId, Option<Subject>)>,
    /// The number of subjects, including the open batch.
    len: u64,
    /// The subjects with an open alarm at the last commit.
    with_open_alarms: BTreeSet<SubjectId>,
    /// The number of open alarms of each rule at the last commit.
    open_by_rule: BTreeMap<Arc<str>, u64>,
    heap_bytes: usize,
}

#[inline]
fn hash(seed: u64, SubjectKey { device, metric }: SubjectKey<'_>) -> u64 {
    xxh3_64_with_seed(device.as_bytes(), metric.map_or(seed, |metric| xxh3_64_with_seed(metric.as_bytes(), seed)))
}

impl Subjects {
    pub(super) fn new() -> Self {
        let (slots, free, index, last_device, changed, with_open_alarms, open_by_rule) = Default::default();
        let seed = RandomState::new().hash_one(0);
        Self { slots, free, index, seed, last_device, changed, len: 0, with_open_alarms, open_by_rule, heap_bytes: 0 }
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Whether there is no subject, neither now nor at the last commit.
    #[inline]
    pub(super) fn is_unused(&self) -> bool {
        self.index.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        let changed = self.changed.capacity() * size_of::<(SubjectId, Option<Subject>)>();
        self.slots.capacity() * size_of::<Slot>() + self.index.allocation_size() + changed + self.heap_bytes
    }

    /// The memory without spare capacity.
    pub(super) fn content_bytes(&self) -> usize {
        self.index.len() * (size_of::<Slot>() + size_of::<SubjectId>()) + self.heap_bytes
    }

    pub(super) fn key(&self, id: SubjectId) -> Option<SubjectKey<'_>> {
        self.slots.get(id.index()).map(Slot::key)
    }

    #[inline]
    pub(super) fn get(&self, id: SubjectId) -> Option<(SubjectKey<'_>, &Subject)> {
        let slot = self.slots.get(id.index())?;
        Some((slot.key(), slot.subject.as_ref()?))
    }

    /// All subjects, including the open batch.
    pub(super) fn iter(&self) -> impl Iterator<Item = (SubjectId, SubjectKey<'_>, &Subject)> {
        let all = (0..).map(SeriesId).zip(&self.slots);
        all.filter_map(|(id, slot)| Some((id, slot.key(), slot.subject.as_ref()?)))
    }

    /// Finds the slot of a subject. The open batch may have removed the subject.
    #[inline]
    pub(super) fn find(&mut self, key: SubjectKey<'_>) -> Option<SubjectId> {
        let is_last = |slot: &Slot| slot.subject.is_some() && slot.has_key(key);
        if key.metric.is_none() && self.slots.get(self.last_device.index()).is_some_and(is_last) {
            return Some(self.last_device);
        }
        let id = *self.index.find(hash(self.seed, key), |id| self.slots[id.index()].has_key(key))?;
        if key.metric.is_none() {
            self.last_device = id;
        }
        Some(id)
    }

    /// Adds an empty slot, which the caller must change or restore.
    pub(super) fn insert(&mut self, key: SubjectKey<'_>) -> SubjectId {
        let id = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            SeriesId(u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 subjects fit in memory"))
        });
        self.slots[id.index()] =
            Slot { device: key.device.into(), metric: key.metric.map(Into::into), ..Slot::default() };
        self.index.insert_unique(hash(self.seed, key), id, |id| hash(self.seed, self.slots[id.index()].key()));
        id
    }

    /// Returns a subject to change, and creates it if the slot is empty. The next commit writes it.
    #[inline]
    pub(super) fn change(&mut self, id: SubjectId, open: &mut OpenBatch) -> (SubjectKey<'_>, &mut Subject) {
        let Slot { device, metric, subject, change } = &mut self.slots[id.index()];
        if change.is_none() {
            *change = u32::try_from(self.changed.len()).ok();
            self.changed.push((id, subject.clone()));
            open.count_entry(device.len());
        }
        self.len += u64::from(subject.is_none());
        (SubjectKey { device, metric: metric.as_deref() }, subject.get_or_insert_default())
    }

    /// Removes a subject that the open batch has changed.
    pub(super) fn remove(&mut self, id: SubjectId) {
        self.len -= u64::from(self.slots[id.index()].subject.take().is_some());
    }

    /// The key, the committed value and the current value of each changed subject.
    pub(super) fn changes(&self) -> impl Iterator<Item = (SubjectKey<'_>, [Option<&Subject>; 2])> {
        self.changed.iter().map(|(id, old)| {
            let slot = &self.slots[id.index()];
            (slot.key(), [old.as_ref(), slot.subject.as_ref()])
        })
    }

    pub(super) fn commit(&mut self) {
        while let Some((id, old)) = self.changed.pop() {
            self.settle(id, old.as_ref());
        }
    }

    /// Restores the subjects of the last commit, and passes the changed ones to `restored`.
    pub(super) fn undo(&mut self, mut restored: impl FnMut(SubjectId)) {
        while let Some((id, old)) = self.changed.pop() {
            self.replace(id, old.clone());
            self.settle(id, old.as_ref());
            restored(id);
        }
    }

    /// Replaces a committed subject, and returns the old one. There must be no open batch.
    pub(super) fn restore(&mut self, id: SubjectId, subject: Option<Subject>) -> Option<Subject> {
        let old = self.replace(id, subject);
        self.settle(id, old.as_ref());
        old
    }

    fn replace(&mut self, id: SubjectId, subject: Option<Subject>) -> Option<Subject> {
        self.len += u64::from(subject.is_some());
        let old = std::mem::replace(&mut self.slots[id.index()].subject, subject);
        self.len -= u64::from(old.is_some());
        old
    }

    /// Makes the slot's subject the committed one, instead of `old`.
    fn settle(&mut self, id: SubjectId, old: Option<&Subject>) {
        let slot = &mut self.slots[id.index()];
        slot.change = None;
        let new = slot.subject.as_ref();
        self.heap_bytes = self.heap_bytes + slot.heap_bytes(new) - slot.heap_bytes(old);
        if old.map_or(&[][..], |old| &old.alarms) != new.map_or(&[][..], |new| &new.alarms) {
            self.with_open_alarms.remove(&id);
            for alarm in new.into_iter().flat_map(Subject::open_alarms) {
                *self.open_by_rule.entry(Arc::clone(&alarm.rule)).or_default() += 1;
                self.with_open_alarms.insert(id);
            }
            for alarm in old.into_iter().flat_map(Subject::open_alarms) {
                self.open_by_rule.entry(Arc::clone(&alarm.rule)).and_modify(|open| *open -= 1);
            }
        }
        if new.is_none() {
            if let Ok(entry) = self.index.find_entry(hash(self.seed, slot.key()), |other| *other == id) {
                entry.remove();
            }
            *slot = Slot::default();
            self.free.push(id);
        }
    }

    /// The number of open alarms of a rule at the last commit.
    pub(super) fn open_alarms(&self, rule: &str) -> u64 {
        self.open_by_rule.get(rule).copied().unwrap_or(0)
    }

    /// The subjects that had an open alarm at the last commit, as they were then, from this id on.
    pub(super) fn with_open_alarms(
        &self,
        from: SubjectId,
    ) -> impl Iterator<Item = (SubjectId, SubjectKey<'_>, &Subject)> {
        self.with_open_alarms.range(from..).filter_map(|id| {
            let slot = &self.slots[id.index()];
            let subject = slot.change.map_or(&slot.subject, |index| &self.changed[index as usize].1);
            Some((*id, slot.key(), subject.as_ref()?))
        })
    }
}
