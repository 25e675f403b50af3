//! The series and devices that alarms watch, with rollback of uncommitted changes.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::Arc;

use compact_str::CompactString;
use hotspare_readings::scan::is_equal;
use hotspare_types::hash_table::HashTable;
use hotspare_types::prefetch::prefetch;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::digest::EntryWriter;
use super::timers::{Timer, Timers};
use super::{EntryTable, EntryVisitor};
use crate::alarms::{Gap, Subject, SubjectKey};
use crate::changelog::{EntryKey, write_subject};
use crate::store::ids::{IndexEntry, SeriesId};
use crate::store::open_batch::OpenBatch;
use crate::store::series::SERIES_AHEAD;

/// Subjects have ids of their own. They share the type with series, so that they can use the same kind of timers.
pub(crate) type SubjectId = SeriesId;

/// The subjects of a device usually have consecutive ids. This many are prefetched together.
const PREFETCHED_SLOTS: usize = 3;

/// The rank, the device and the metric of a dead subject.
type DeadKey = (i64, CompactString, Option<CompactString>);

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

    #[inline(always)]
    fn has_key(&self, SubjectKey { device, metric }: SubjectKey<'_>) -> bool {
        let has_metric = match (&self.metric, metric) {
            (Some(own), Some(metric)) => is_equal(own.as_bytes(), metric.as_bytes()),
            (own, metric) => own.is_none() && metric.is_none(),
        };
        has_metric && is_equal(self.device.as_bytes(), device.as_bytes())
    }

    fn heap_bytes(&self, subject: Option<&Subject>) -> usize {
        let names = [&self.device].into_iter().chain(&self.metric).filter(|name| name.is_heap_allocated());
        let names: usize = names.map(CompactString::capacity).sum();
        subject.map_or(0, |subject| {
            let disorder = subject.disorder.as_ref().map_or(0, |disorder| disorder.heap_bytes());
            let raised = subject.alarms.iter().filter_map(|alarm| alarm.raised.as_ref());
            let raised = raised
                .flat_map(|raised| raised.labels.iter().chain(&raised.cells).chain(&raised.latest))
                .map(|text| text.len());
            let signs = subject.signs.as_deref().map_or(0, size_of_val);
            names
                + disorder
                + signs
                + subject.latest.as_ref().map_or(0, |latest| latest.heap_bytes())
                + size_of_val(subject.exclusions())
                + size_of_val(subject.expired())
                + raised.sum::<usize>()
                + subject.labels.len()
                + size_of_val(subject.alarms.as_slice())
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Subjects {
    slots: Vec<Slot>,
    free: Vec<SubjectId>,
    index: HashTable<IndexEntry>,
    /// A random seed that protects against hash flooding through device ids.
    seed: u64,
    /// The device that was looked up last. All readings of a record usually have the same.
    last_device: SubjectId,
    /// The subject that was looked up last, not counting repeated lookups of its device.
    last: SubjectId,
    /// The hash whose bucket is being prefetched.
    upcoming_hash: u32,
    /// The subjects that the open batch has changed, each with its committed value.
    changed: Vec<(SubjectId, Option<Subject>)>,
    /// The number of subjects, including the open batch.
    len: u64,
    /// How many subjects this process has inserted.
    inserted: u64,
    /// The subjects with an open alarm at the last commit.
    with_open_alarms: BTreeSet<SubjectId>,
    /// The number of open alarms of each rule at the last commit.
    open_by_rule: BTreeMap<Arc<str>, u64>,
    /// The devices that lacked a metric of a rule at the last commit. The hash of the name orders them alike in all partitions.
    by_gap: BTreeMap<Gap, BTreeSet<(u64, SubjectId)>>,
    /// The dead subjects in the order of eviction, including the open batch. Names break ties, because ids differ between replicas.
    dead: BTreeMap<DeadKey, SubjectId>,
    heap_bytes: usize,
    timers: Timers,
}

#[allow(clippy::cast_possible_truncation, reason = "half of the bits are enough")]
#[inline]
fn hash(seed: u64, device: &[u8], metric: Option<&str>) -> u32 {
    xxh3_64_with_seed(device, metric.map_or(seed, |metric| xxh3_64_with_seed(metric.as_bytes(), seed))) as u32
}

impl Subjects {
    pub(crate) fn new() -> Self {
        Self { seed: RandomState::new().hash_one(0), ..Self::default() }
    }

    pub(crate) fn inserted(&self) -> u64 {
        self.inserted
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn dead_len(&self) -> u64 {
        self.dead.len() as u64
    }

    pub(crate) fn oldest_dead(&self) -> Option<SubjectId> {
        self.dead.values().next().copied()
    }

    /// Call it whenever [`Subject::dead_rank`] may have changed.
    #[inline(always)]
    pub(crate) fn rerank(&mut self, id: SubjectId, old: Option<i64>, new: Option<i64>) {
        if old == new {
            return;
        }
        let Slot { device, metric, .. } = &self.slots[id.index()];
        if let Some(rank) = old {
            self.dead.remove(&(rank, device.clone(), metric.clone()));
        }
        if let Some(rank) = new {
            self.dead.insert((rank, device.clone(), metric.clone()), id);
        }
    }

    /// Whether there is no subject, neither now nor at the last commit.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.index.is_empty()
    }

    #[inline]
    pub(crate) fn timers(&self) -> &Timers {
        &self.timers
    }

    /// An exclusive upper bound on the ids.
    pub(crate) fn slots(&self) -> u32 {
        self.slots.len().try_into().unwrap_or(u32::MAX)
    }

    /// Has all deadlines computed again.
    pub(crate) fn recheck_timers(&mut self) {
        self.timers.recheck_all(self.slots());
    }

    #[inline]
    pub(crate) fn timers_mut(&mut self) -> &mut Timers {
        &mut self.timers
    }

    /// The first timer by time, device and metric, if it is due at `until_ms`.
    pub(crate) fn first_due(&mut self, until_ms: i64) -> Option<Timer> {
        self.timers.first_due(until_ms, |id| self.slots.get(id.index()).map(Slot::key))
    }

    /// The memory without spare capacity.
    pub(crate) fn content_bytes(&self) -> usize {
        self.index.len() * (size_of::<Slot>() + size_of::<IndexEntry>()) + self.heap_bytes
    }

    /// The part of [`Self::content_bytes`] that one subject takes.
    pub(crate) fn bytes_of(&self, id: SubjectId) -> usize {
        let slot = &self.slots[id.index()];
        size_of::<Slot>() + size_of::<IndexEntry>() + slot.heap_bytes(slot.subject.as_ref())
    }

    pub(crate) fn key(&self, id: SubjectId) -> Option<SubjectKey<'_>> {
        self.slots.get(id.index()).map(Slot::key)
    }

    #[inline]
    pub(crate) fn get(&self, id: SubjectId) -> Option<(SubjectKey<'_>, &Subject)> {
        let slot = self.slots.get(id.index())?;
        Some((slot.key(), slot.subject.as_ref()?))
    }

    /// All subjects, including the open batch.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SubjectId, SubjectKey<'_>, &Subject)> {
        let all = (0..).map(SeriesId).zip(&self.slots);
        all.filter_map(|(id, slot)| Some((id, slot.key(), slot.subject.as_ref()?)))
    }

    /// Finds the slot of a subject. The open batch may have removed the subject.
    #[inline(always)]
    pub(crate) fn find(&mut self, key: SubjectKey<'_>) -> Option<SubjectId> {
        let is_at =
            |id: &SubjectId| self.slots.get(id.index()).is_some_and(|it| it.subject.is_some() && it.has_key(key));
        if key.metric.is_none() && is_at(&self.last_device) {
            return Some(self.last_device);
        }
        // For another device, a look at the next slot would only cost a cache miss.
        let is_near = self.key(self.last).is_some_and(|last| is_equal(last.device.as_bytes(), key.device.as_bytes()));
        let next = SeriesId(self.last.0 + 1);
        self.last = if is_near && is_at(&next) { next } else { self.look_up(key)? };
        if key.metric.is_none() {
            self.last_device = self.last;
        }
        Some(self.last)
    }

    /// Like [`Self::find`], without the shortcuts for consecutive readings.
    #[inline(always)]
    pub(crate) fn look_up(&self, key: SubjectKey<'_>) -> Option<SubjectId> {
        let hash = hash(self.seed, key.device.as_bytes(), key.metric);
        Some(SeriesId(self.index.find(hash, |it| self.slots[it.slot as usize].has_key(key))?.slot))
    }

    /// The subject of this device, if it was looked up last.
    #[inline]
    pub(crate) fn last_device(&self, device: &str) -> Option<&Subject> {
        let slot = self.slots.get(self.last_device.index());
        slot.filter(|it| it.has_key(SubjectKey { device, metric: None }))?.subject.as_ref()
    }

    /// Prefetches the bucket of an upcoming device, and the subjects of the device before it. Assumes that the first subject of
    /// every device has the same metric.
    #[inline]
    pub(crate) fn prefetch_device(&mut self, device: &[u8]) {
        let Some(first) = self.slots.first() else { return };
        if let Some(found) = self.index.find(self.upcoming_hash, |_| true) {
            self.slots[found.slot as usize..].chunks(PREFETCHED_SLOTS).take(1).for_each(prefetch);
        }
        self.upcoming_hash = hash(self.seed, device, first.metric.as_deref());
        self.index.prefetch(self.upcoming_hash);
    }

    /// Adds an empty slot, which the caller must change or restore.
    pub(crate) fn insert(&mut self, key: SubjectKey<'_>) -> SubjectId {
        self.inserted += 1;
        let id = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            SeriesId(u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 subjects fit in memory"))
        });
        self.slots[id.index()] =
            Slot { device: key.device.into(), metric: key.metric.map(Into::into), ..Slot::default() };
        self.index.insert(IndexEntry { hash: hash(self.seed, key.device.as_bytes(), key.metric), slot: id.0 });
        id
    }

    /// Returns a subject to change, and creates it if the slot is empty. The next commit writes it.
    #[inline(always)]
    pub(crate) fn change(&mut self, id: SubjectId, open: &mut OpenBatch) -> (SubjectKey<'_>, &mut Subject) {
        let Slot { device, metric, subject, change } = &mut self.slots[id.index()];
        if change.is_none() {
            *change = u32::try_from(self.changed.len()).ok();
            self.changed.push((id, subject.clone()));
            open.count_entry(device.len());
        }
        self.len += u64::from(subject.is_none());
        (SubjectKey { device, metric: metric.as_deref() }, subject.get_or_insert_default())
    }

    /// Takes the subject out of the open batch if it was added last, and is as it was committed. Returns whether it did.
    pub(crate) fn skip_if_unchanged(&mut self, id: SubjectId, open: &mut OpenBatch) -> bool {
        let slot = &mut self.slots[id.index()];
        let is_unchanged = self.changed.pop_if(|(last, old)| *last == id && *old == slot.subject).is_some();
        if is_unchanged {
            slot.change = None;
            open.discount_entry(slot.device.len());
        }
        is_unchanged
    }

    /// Removes a subject that the open batch has changed.
    pub(crate) fn remove(&mut self, id: SubjectId) {
        self.replace(id, None);
    }

    /// The key, the committed value and the current value of each changed subject.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (SubjectKey<'_>, [Option<&Subject>; 2])> {
        self.changed.iter().enumerate().map(|(number, (id, old))| {
            if let Some((upcoming, _)) = self.changed.get(number + SERIES_AHEAD) {
                prefetch(&self.slots[upcoming.index()]);
            }
            let slot = &self.slots[id.index()];
            (slot.key(), [old.as_ref(), slot.subject.as_ref()])
        })
    }

    /// Replaces a committed subject, and returns the old one. There must be no open batch.
    pub(crate) fn restore(&mut self, id: SubjectId, subject: Option<Subject>) -> Option<Subject> {
        let old = self.replace(id, subject);
        self.settle(id, old.as_ref());
        self.timers.recheck(id);
        old
    }

    fn replace(&mut self, id: SubjectId, subject: Option<Subject>) -> Option<Subject> {
        self.len += u64::from(subject.is_some());
        let rank = subject.as_ref().and_then(Subject::dead_rank);
        let old = std::mem::replace(&mut self.slots[id.index()].subject, subject);
        self.len -= u64::from(old.is_some());
        self.rerank(id, old.as_ref().and_then(Subject::dead_rank), rank);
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
        let [old_gaps, new_gaps] = [old, new].map(|subject| subject.map_or(&[][..], Subject::gaps));
        if old_gaps != new_gaps {
            let device = (xxh3_64(slot.device.as_bytes()), id);
            for gap in old_gaps {
                self.by_gap.entry(gap.clone()).or_default().remove(&device);
            }
            for gap in new_gaps {
                self.by_gap.entry(gap.clone()).or_default().insert(device);
            }
            self.by_gap.retain(|_, devices| !devices.is_empty());
        }
        if new.is_none() {
            self.index.remove(hash(self.seed, slot.device.as_bytes(), slot.metric.as_deref()), |it| it.slot == id.0);
            *slot = Slot::default();
            self.free.push(id);
        }
    }

    /// The devices that lacked a metric of a rule at the last commit, in order of the hashes of their names.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = (&Gap, impl ExactSizeIterator<Item = &str>)> {
        self.by_gap
            .iter()
            .map(|(gap, devices)| (gap, devices.iter().map(|(_, id)| self.slots[id.index()].device.as_str())))
    }

    /// The number of open alarms of a rule at the last commit.
    pub(crate) fn open_alarms(&self, rule: &str) -> u64 {
        self.open_by_rule.get(rule).copied().unwrap_or(0)
    }

    /// The subjects that had an open alarm at the last commit, as they were then, from this id on.
    pub(crate) fn with_open_alarms(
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

impl EntryTable for Subjects {
    fn write_changes(&mut self, writer: &mut EntryWriter<'_>) {
        let mut encoded = [Vec::new(), Vec::new()];
        for (names, subjects) in self.changes() {
            for (bytes, subject) in encoded.iter_mut().zip(subjects) {
                bytes.clear();
                subject.into_iter().for_each(|subject| write_subject(bytes, subject));
            }
            let [old, current] = encoded.each_ref().map(|bytes| Some(&bytes[..]).filter(|bytes| !bytes.is_empty()));
            if old != current {
                writer.change(&EntryKey::Subject(names), old, current);
            }
        }
    }

    fn commit(&mut self) {
        while let Some((id, old)) = self.changed.pop() {
            if let Some((upcoming, _)) = self.changed.iter().nth_back(SERIES_AHEAD) {
                prefetch(&self.slots[upcoming.index()]);
            }
            self.settle(id, old.as_ref());
        }
    }

    fn undo(&mut self) {
        while let Some((id, old)) = self.changed.pop() {
            self.replace(id, old.clone());
            self.settle(id, old.as_ref());
            self.timers.recheck(id);
        }
    }

    fn try_for_each_entry(&self, each: &mut EntryVisitor<'_>) -> ControlFlow<()> {
        let mut value = Vec::new();
        for (_, names, subject) in self.iter() {
            value.clear();
            write_subject(&mut value, subject);
            each(&EntryKey::Subject(names), &value)?;
        }
        ControlFlow::Continue(())
    }

    fn bytes(&self) -> usize {
        let changed = self.changed.capacity() * size_of::<(SubjectId, Option<Subject>)>();
        let indices = self.index.bytes() + self.dead.len() * 2 * size_of::<(DeadKey, SubjectId)>();
        let gaps = self.by_gap.values().map(BTreeSet::len).sum::<usize>() * 2 * size_of::<(u64, SubjectId)>();
        size_of_val(self.slots.as_slice()) + indices + gaps + changed + self.heap_bytes + self.timers.bytes()
    }
}
