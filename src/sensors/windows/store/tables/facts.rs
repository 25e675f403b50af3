//! The recorded facts about time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;

use hotspare_machine::state_machine::Clock;
use hotspare_types::Offset;

use super::digest::EntryWriter;
use super::{EntryTable, EntryVisitor};
use crate::changelog::{
    Confirmation, EntryKey, Fact, InputOutageKind, Release, TableSwitch, Timestamps, log_time_value,
};
use crate::store::open_batch::OpenBatch;

/// How long producers may take to reconnect after an outage.
const RECONNECT_MAX_MS: i64 = Clock::EXTRA_WAIT_MAX_MS;

/// The limit for each of log-time, arrival, hold and confirmation facts. At one a second, a daily `verify` still finds them all.
pub(crate) const FACTS_MAX: usize = 100_000;

/// The value of each [`Fact`].
#[derive(Debug, Default)]
pub(crate) struct Facts {
    log_times: BTreeMap<Offset, i64>,
    arrivals: BTreeMap<Offset, i64>,
    outages: BTreeMap<(i64, Offset, InputOutageKind), i64>,
    holds: BTreeMap<(i64, Offset), i64>,
    releases: BTreeMap<Release, i64>,
    switches: BTreeMap<TableSwitch, i64>,
    confirmations: BTreeMap<Confirmation, i64>,
    single: [Option<i64>; Fact::SINGLE.len()],
    /// The committed values of the facts that the open batch has changed.
    committed: BTreeMap<Fact, Option<i64>>,
    outage_version: u64,
    latest: Latest,
}

/// What every record looks up.
#[derive(Debug, Default)]
struct Latest {
    arrival: Option<Timestamps>,
    held_ms: Option<i64>,
    /// Of log-time, arrival and confirmation facts.
    offset: Option<Offset>,
}

fn replace<K: Ord>(map: &mut BTreeMap<K, i64>, key: K, value: Option<i64>) -> Option<i64> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

impl Facts {
    #[inline(always)]
    pub(crate) fn get(&self, fact: Fact) -> Option<i64> {
        match fact {
            Fact::LogTime(offset) => self.log_times.get(&offset),
            Fact::Arrival(offset) => self.arrivals.get(&offset),
            Fact::Outage(from_ms, offset, kind) => self.outages.get(&(from_ms, offset, kind)),
            Fact::Hold(from_ms, offset) => self.holds.get(&(from_ms, offset)),
            Fact::Release(release) => self.releases.get(&release),
            Fact::TableSwitch(switch) => self.switches.get(&switch),
            Fact::Confirmation(confirmation) => self.confirmations.get(&confirmation),
            single => self.single[single.index()].as_ref(),
        }
        .copied()
    }

    /// Inserts, replaces or deletes a fact.
    pub(crate) fn change(&mut self, fact: Fact, value: Option<i64>, open: &mut OpenBatch) {
        open.prepared = None;
        let old = self.replace(fact, value);
        if let Entry::Vacant(first_change) = self.committed.entry(fact) {
            first_change.insert(old);
            open.count_entry(0);
        }
    }

    /// Whether the open batch has changed a fact.
    pub(crate) fn is_changed(&self, fact: Fact) -> bool {
        self.committed.contains_key(&fact)
    }

    /// Raises a fact to at least `value`.
    pub(crate) fn raise(&mut self, fact: Fact, value: i64, open: &mut OpenBatch) {
        if self.get(fact) < Some(value) {
            self.change(fact, Some(value), open);
        }
    }

    /// Deletes the facts for which `is_stale` returns true.
    pub(crate) fn delete(&mut self, open: &mut OpenBatch, is_stale: impl Fn(Fact, i64) -> bool) {
        for (fact, _) in self.iter().filter(|(fact, value)| is_stale(*fact, *value)).collect::<Vec<_>>() {
            self.change(fact, None, open);
        }
    }

    /// Changes whenever an outage is changed or removed. Deadlines may come earlier then.
    #[inline]
    pub(crate) fn outage_version(&self) -> u64 {
        self.outage_version
    }

    /// Sets or removes a fact, and returns its old value.
    fn replace(&mut self, fact: Fact, value: Option<i64>) -> Option<i64> {
        let old = match fact {
            Fact::LogTime(offset) => replace(&mut self.log_times, offset, value),
            Fact::Arrival(offset) => replace(&mut self.arrivals, offset, value),
            Fact::Hold(from_ms, offset) => replace(&mut self.holds, (from_ms, offset), value),
            Fact::Outage(from_ms, offset, kind) => {
                replace(&mut self.outages, (from_ms, offset, kind), value).inspect(|_| self.outage_version += 1)
            }
            Fact::Release(release) => replace(&mut self.releases, release, value),
            Fact::TableSwitch(switch) => replace(&mut self.switches, switch, value),
            Fact::Confirmation(confirmation) => replace(&mut self.confirmations, confirmation, value),
            single => std::mem::replace(&mut self.single[single.index()], value),
        };
        self.latest = Latest {
            arrival: self.arrivals.values().next_back().map(|value| Timestamps::from_value(*value)),
            held_ms: self.holds.values().next_back().copied(),
            offset: [&self.log_times, &self.arrivals]
                .iter()
                .filter_map(|facts| facts.keys().next_back())
                .chain(self.confirmations.keys().next_back().map(|last| &last.offset))
                .max()
                .copied(),
        };
        old
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Fact, i64)> {
        let log_times = self.log_times.iter().map(|(offset, value)| (Fact::LogTime(*offset), *value));
        let arrivals = self.arrivals.iter().map(|(offset, value)| (Fact::Arrival(*offset), *value));
        let outages = self
            .outages
            .iter()
            .map(|((from_ms, offset, kind), to_ms)| (Fact::Outage(*from_ms, *offset, *kind), *to_ms));
        let holds = self.holds.iter().map(|((from_ms, offset), held_ms)| (Fact::Hold(*from_ms, *offset), *held_ms));
        let single = Fact::SINGLE.into_iter().zip(self.single).filter_map(|(fact, value)| Some((fact, value?)));
        let releases = self.releases.iter().map(|(release, time_ms)| (Fact::Release(*release), *time_ms));
        let switches = self.switches.iter().map(|(switch, time_ms)| (Fact::TableSwitch(*switch), *time_ms));
        let confirmations = self.confirmations.iter().map(|(fact, time_ms)| (Fact::Confirmation(*fact), *time_ms));
        log_times
            .chain(arrivals)
            .chain(outages)
            .chain(holds)
            .chain(single)
            .chain(releases)
            .chain(switches)
            .chain(confirmations)
    }

    /// The first confirmation for this reading of a record, or for a later one.
    fn next_confirmation(&self, offset: Offset, index: u64) -> Option<&Confirmation> {
        let (next, _) = self.confirmations.range(Confirmation { offset, index, watermark_ms: i64::MIN }..).next()?;
        Some(next).filter(|next| next.offset == offset)
    }

    #[inline(always)]
    pub(crate) fn has_confirmation_at(&self, offset: Offset) -> bool {
        !self.confirmations.is_empty() && self.next_confirmation(offset, 0).is_some()
    }

    /// The watermark that is confirmed for this reading of a record.
    pub(crate) fn confirmation(&self, offset: Offset, index: u64) -> Option<i64> {
        self.next_confirmation(offset, index).filter(|next| next.index == index).map(|next| next.watermark_ms)
    }

    pub(crate) fn releases(&self) -> &BTreeMap<Release, i64> {
        &self.releases
    }

    pub(crate) fn switches(&self) -> &BTreeMap<TableSwitch, i64> {
        &self.switches
    }

    pub(crate) fn last_switch(&self) -> Option<&TableSwitch> {
        self.switches.keys().next_back()
    }

    /// The oldest switch, if it was replaced up to `until_ms` or is beyond the limit. Also returns the offset at which it was replaced.
    pub(crate) fn expired_switch(&self, until_ms: i64) -> Option<(TableSwitch, Offset)> {
        let mut switches = self.switches.iter();
        let (oldest, _) = switches.next()?;
        let (next, replaced_ms) = switches.next()?;
        (*replaced_ms <= until_ms || self.switches.len() > FACTS_MAX).then_some((*oldest, next.point.before))
    }

    /// The start and the end of each outage, in order.
    pub(crate) fn outages(&self) -> impl DoubleEndedIterator<Item = (i64, i64)> {
        self.outages.iter().map(|((from_ms, ..), to_ms)| (*from_ms, *to_ms))
    }

    /// No deadline of silence passes that is later than this.
    #[inline]
    pub(crate) fn held_ms(&self) -> i64 {
        self.latest.held_ms.unwrap_or(Fact::NO_HOLD)
    }

    /// The log time at which a wait for silence ends.
    #[inline]
    pub(crate) fn silence_end_ms(&self, start_ms: i64, wait_ms: i64) -> i64 {
        self.wait_end_ms(start_ms, wait_ms, |_| true)
    }

    /// The log time at which the rest of a `for` or `clear_for` ends.
    pub(crate) fn duration_end_ms(&self, start_ms: i64, wait_ms: i64) -> i64 {
        self.wait_end_ms(start_ms, wait_ms, |kind| kind == InputOutageKind::Unreadable)
    }

    /// Outages stop the wait, and it does not end while producers may be reconnecting.
    #[inline]
    fn wait_end_ms(&self, start_ms: i64, wait_ms: i64, is_stopped_by: impl Fn(InputOutageKind) -> bool) -> i64 {
        let mut end_ms = start_ms.saturating_add(wait_ms);
        let later = self.outages.iter().rev().take_while(|(_, to_ms)| **to_ms > start_ms);
        let Some((first, _)) = later.last() else { return end_ms };
        let mut reconnected_ms = i64::MIN;
        for (&(from_ms, ..), &to_ms) in self.outages.range(first..).filter(|((.., kind), _)| is_stopped_by(*kind)) {
            if end_ms <= from_ms {
                break;
            }
            end_ms = end_ms.saturating_add(to_ms.saturating_sub(from_ms.max(start_ms)));
            let allowance_ms = to_ms.saturating_sub(from_ms).min(wait_ms).min(RECONNECT_MAX_MS);
            reconnected_ms = reconnected_ms.max(to_ms.saturating_add(allowance_ms));
        }
        end_ms.max(reconnected_ms)
    }

    #[inline]
    pub(crate) fn last_log_time_ms(&self) -> Option<i64> {
        self.log_times.last_key_value().map(|(_, log_time_ms)| *log_time_ms)
    }

    /// The arrival fact in force.
    #[inline]
    pub(crate) fn last_arrival(&self) -> Option<Timestamps> {
        self.latest.arrival
    }

    /// Whether a fact lies beyond this offset, because the input was truncated or recreated.
    #[inline]
    pub(crate) fn has_any_after(&self, offset: Offset) -> bool {
        self.latest.offset.is_some_and(|last| last > offset)
    }

    /// The time of the arrival fact in force, if producers set the timestamps.
    #[inline]
    pub(crate) fn producer_arrival_ms(&self) -> Option<i64> {
        self.last_arrival()?.producer_ms()
    }

    /// The oldest fact with a time up to `until_ms` or beyond the limit, and its offset. The arrival fact and the hold in force never expire.
    pub(crate) fn expired(&self, until_ms: i64) -> Option<(Fact, Offset)> {
        if let Some((&(from_ms, offset), &held_ms)) = self.holds.first_key_value()
            && (from_ms <= until_ms || self.holds.len() > FACTS_MAX)
            && (self.holds.len() > 1 || held_ms == Fact::NO_HOLD)
        {
            return Some((Fact::Hold(from_ms, offset), offset));
        }
        if let Some((&oldest, &time_ms)) = self.confirmations.first_key_value()
            && (time_ms <= until_ms || self.confirmations.len() > FACTS_MAX)
        {
            return Some((Fact::Confirmation(oldest), oldest.offset));
        }
        let log_time = self
            .log_times
            .first_key_value()
            .filter(|(_, time_ms)| **time_ms <= until_ms || self.log_times.len() > FACTS_MAX);
        let is_expired = |value: i64| self.arrivals.len() > 1 && Timestamps::from_value(value).time_ms() <= until_ms;
        let arrival =
            self.arrivals.first_key_value().filter(|(_, value)| is_expired(**value) || self.arrivals.len() > FACTS_MAX);
        let log_time = log_time.map(|(offset, _)| (Fact::LogTime(*offset), *offset));
        log_time.or(arrival.map(|(offset, _)| (Fact::Arrival(*offset), *offset))).or_else(|| {
            let (release, _) = self.releases.first_key_value().filter(|(_, time_ms)| **time_ms <= until_ms)?;
            Some((Fact::Release(*release), release.point.before))
        })
    }
}

impl EntryTable for Facts {
    fn write_changes(&mut self, writer: &mut EntryWriter<'_>) {
        for (fact, old) in &self.committed {
            writer.change_time(&EntryKey::Fact(*fact), *old, self.get(*fact));
        }
    }

    fn commit(&mut self) {
        self.committed.clear();
    }

    fn undo(&mut self) {
        for (fact, old) in std::mem::take(&mut self.committed) {
            self.replace(fact, old);
        }
    }

    fn try_for_each_entry(&self, each: &mut EntryVisitor<'_>) -> ControlFlow<()> {
        self.iter().try_for_each(|(fact, value)| each(&EntryKey::Fact(fact), &log_time_value(value)))
    }

    fn bytes(&self) -> usize {
        (self.log_times.len() + self.arrivals.len()) * 2 * size_of::<(Offset, i64)>()
            + self.confirmations.len() * 2 * size_of::<(Confirmation, i64)>()
            + self.holds.len() * 2 * size_of::<(i64, Offset, i64)>()
            + self.releases.len() * 2 * size_of::<(Release, i64)>()
            + self.switches.len() * 2 * size_of::<(TableSwitch, i64)>()
    }
}
