//! The alerts that Alertmanager should have for one partition: the open alarms, and those that ended recently.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_types::Offset;

use crate::alert::{Alert, FIRING_FOR, Listed, Source, Update};
use crate::event::{Event, Key, Record, key_of};
use crate::failure::{BACKOFF_MAX, backoff};
use crate::position::Position;

/// A resolved alert is repeated for this long, as Prometheus does, in case Alertmanager restarts before it has notified.
const RESOLVED_KEPT_FOR: Duration = Duration::from_mins(15);
/// The limit for ended alarms, beyond the most that were open together. An audit resolves those that are dropped.
const ENDED_MAX: usize = 10_000;

/// The order in which alerts are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    Raised,
    Firing,
    /// Each alert that Alertmanager has refused is retried in a request of its own.
    RefusedFiring,
    Resolved,
    RefusedResolved,
}

struct Entry {
    rule: Arc<str>,
    alert: Arc<Alert>,
    /// The offset of the `raised` event and the end of the minimum firing time, if this tenure has read that event.
    raised: Option<(Offset, Instant)>,
    end: Option<End>,
    /// Whether Alertmanager may have received the alert.
    was_sent: bool,
    /// Whether an audit has found the alarm in the state.
    was_matched: bool,
    /// The offsets of the events that Alertmanager lacks, and since when they are due.
    lacks_raised: Option<(Offset, Instant)>,
    lacks_cleared: Option<(Offset, Instant)>,
    /// Zero unless Alertmanager refuses the alert.
    backoff: Duration,
}

struct End {
    at: Instant,
    /// The `cleared` event and its offset. `None` if an audit has ended the alert.
    cleared: Option<(Arc<Alert>, Offset)>,
    is_delivered: bool,
}

impl Entry {
    fn new(rule: Arc<str>, alert: Alert) -> Self {
        Self {
            rule,
            alert: Arc::new(alert),
            raised: None,
            end: None,
            was_sent: true,
            was_matched: false,
            lacks_raised: None,
            lacks_cleared: None,
            backoff: Duration::ZERO,
        }
    }

    fn resolution(&self, now: Instant) -> Option<&End> {
        self.end.as_ref().filter(|end| end.at <= now)
    }

    fn priority(&self, now: Instant) -> Priority {
        let was_refused = !self.backoff.is_zero();
        if self.resolution(now).is_some() {
            if was_refused { Priority::RefusedResolved } else { Priority::Resolved }
        } else if was_refused {
            Priority::RefusedFiring
        } else if self.lacks_raised.is_some() {
            Priority::Raised
        } else {
            Priority::Firing
        }
    }

    fn update(&self, now: Instant) -> Update {
        match self.resolution(now) {
            None => Update { alert: Arc::clone(&self.alert), ends_at: now + FIRING_FOR },
            Some(End { at, cleared: None, .. }) => Update { alert: Arc::clone(&self.alert), ends_at: *at },
            Some(End { at, cleared: Some((alert, _)), .. }) => {
                Update { alert: alert.with_labels_of(&self.alert), ends_at: *at }
            }
        }
    }
}

pub(super) struct Alerts {
    pub(super) source: Source,
    firing_min: Duration,
    /// The position at which the feed was opened.
    inherited: Position,
    /// By the id of the alarm.
    entries: BTreeMap<Key, Entry>,
    ended: BTreeSet<(Instant, Key)>,
    open_peak: usize,
    /// The alerts to send, by rule.
    queues: BTreeMap<(Priority, Arc<str>), BTreeSet<Key>>,
    /// The queued alerts whose end Alertmanager has yet to get. The other resolved ones are repeats.
    all_clears: BTreeSet<Key>,
    /// The alerts to queue later.
    timers: BTreeSet<(Instant, Key)>,
    /// The alerts that Alertmanager refuses, with the time of their next attempt.
    refused: BTreeMap<Key, Instant>,
    /// During an audit: the alerts that no open alarm has matched yet.
    unmatched: BTreeSet<Key>,
    /// The alerts that only Alertmanager has. They are not sent until the audit has decided.
    unknown: BTreeMap<Key, Entry>,
}

impl Alerts {
    pub(super) fn new(source: Source, firing_min: Duration, inherited: Position) -> Self {
        Self {
            source,
            firing_min,
            inherited,
            entries: BTreeMap::new(),
            ended: BTreeSet::new(),
            open_peak: 0,
            queues: BTreeMap::new(),
            all_clears: BTreeSet::new(),
            timers: BTreeSet::new(),
            refused: BTreeMap::new(),
            unmatched: BTreeSet::new(),
            unknown: BTreeMap::new(),
        }
    }

    /// Skips the events of a history. The audit at its end finds the alarms that are still open.
    pub(super) fn read(&mut self, record: &Record, now: Instant) {
        let Record { event, offset, committed_at, .. } = record;
        if event.is_history || *offset < self.inherited.live_from {
            return;
        }
        let is_new = *offset >= self.inherited.next;
        let alert = self.source.alert(event);
        let firing_until = *committed_at + self.firing_min;
        let entry = self.entry(event, &alert);
        if event.is_raised {
            entry.raised = Some((*offset, firing_until));
            entry.was_sent = !is_new;
            entry.lacks_raised = is_new.then_some((*offset, *committed_at));
            entry.lacks_cleared = None;
            return self.set_end(event.id, None, now);
        }
        let at = match entry.raised {
            Some((_, until)) if is_new => until.max(*committed_at),
            // The alert has been resolved, so a wrong clock must not make it fire again.
            Some((_, until)) => until.max(*committed_at).min(now),
            None => *committed_at,
        };
        entry.lacks_cleared = is_new.then_some((*offset, at));
        self.set_end(event.id, Some(End { at, cleared: Some((Arc::new(alert), *offset)), is_delivered: !is_new }), now);
    }

    /// An alert keeps its first labels, because other labels would make it another alert.
    fn entry(&mut self, event: &Event, alert: &Alert) -> &mut Entry {
        self.unmatched.remove(&event.id);
        let listed = self.unknown.remove(&event.id);
        let new = || listed.unwrap_or_else(|| Entry::new(Arc::clone(&event.rule), alert.clone()));
        self.entries.entry(event.id).or_insert_with(new)
    }

    fn set_end(&mut self, id: Key, end: Option<End>, now: Instant) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        if let Some(old) = std::mem::replace(&mut entry.end, end) {
            self.ended.remove(&(old.at, id));
        }
        if let Some(end) = &entry.end {
            self.ended.insert((end.at, id));
            self.timers.insert((end.at, id));
        } else {
            self.enqueue(id, now);
        }
        self.open_peak = self.open_peak.max(self.entries.len() - self.ended.len());
        if self.ended.len() > ENDED_MAX + self.open_peak
            && let Some(&(at, oldest)) = self.ended.first()
        {
            self.remove(at, oldest);
        }
    }

    fn remove(&mut self, ended_at: Instant, id: Key) {
        self.dequeue(id);
        self.ended.remove(&(ended_at, id));
        self.timers.remove(&(ended_at, id));
        self.refused.remove(&id);
        self.entries.remove(&id);
    }

    fn dequeue(&mut self, id: Key) {
        self.all_clears.remove(&id);
        self.queues.retain(|_, queue| {
            queue.remove(&id);
            !queue.is_empty()
        });
    }

    pub(super) fn enqueue(&mut self, id: Key, now: Instant) {
        self.dequeue(id);
        let Some(entry) = self.entries.get(&id) else { return };
        if entry.resolution(now).is_some_and(|end| !end.is_delivered) {
            self.all_clears.insert(id);
        }
        self.queues.entry((entry.priority(now), Arc::clone(&entry.rule))).or_default().insert(id);
    }

    pub(super) fn fire_timers(&mut self, now: Instant) {
        while let Some(&(at, id)) = self.timers.first()
            && at <= now
        {
            self.timers.pop_first();
            self.enqueue(id, now);
        }
    }

    /// Forgets the alerts that were resolved long ago, and queues all others.
    pub(super) fn resend(&mut self, now: Instant) {
        let old = self.ended.iter().take_while(|(at, _)| *at + RESOLVED_KEPT_FOR <= now);
        for (at, id) in Vec::from_iter(old.copied()) {
            let entry = &self.entries[&id];
            let needs_end = entry.was_sent && entry.end.as_ref().is_some_and(|end| !end.is_delivered);
            if !needs_end || self.refused.contains_key(&id) {
                self.remove(at, id);
            }
        }
        for id in Vec::from_iter(self.entries.keys().copied()) {
            if !self.refused.contains_key(&id) {
                self.enqueue(id, now);
            }
        }
    }

    pub(super) fn queued_rules(&self, priority: Priority) -> impl Iterator<Item = &Arc<str>> {
        self.queues.keys().filter(move |(own, _)| *own == priority).map(|(_, rule)| rule)
    }

    pub(super) fn has_all_clear(&self) -> bool {
        !self.all_clears.is_empty()
    }

    /// The first priority that has a queued alert.
    pub(super) fn next_priority(&self) -> Option<Priority> {
        self.queues.keys().next().map(|(priority, _)| *priority)
    }

    pub(super) fn take(&mut self, priority: Priority, rule: &Arc<str>, now: Instant) -> Option<(Key, Update)> {
        let id = *self.queues.get(&(priority, Arc::clone(rule)))?.first()?;
        self.dequeue(id);
        let entry = self.entries.get_mut(&id)?;
        entry.was_sent = true;
        Some((id, entry.update(now)))
    }

    /// Returns the number of events that the alert has delivered.
    pub(super) fn accept(&mut self, id: Key, was_resolved: bool) -> usize {
        let Some(entry) = self.entries.get_mut(&id) else { return 0 };
        self.refused.remove(&id);
        entry.backoff = Duration::ZERO;
        let mut events = usize::from(entry.lacks_raised.take().is_some());
        if was_resolved && let Some(end) = &mut entry.end {
            end.is_delivered = true;
            events += usize::from(entry.lacks_cleared.take().is_some());
        }
        events
    }

    /// Alertmanager has refused a request with this alert alone.
    pub(super) fn refuse(&mut self, id: Key, now: Instant) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.backoff = backoff(entry.backoff, BACKOFF_MAX);
        self.timers.insert((now + entry.backoff, id));
        self.refused.insert(id, now + entry.backoff);
    }

    /// Ends the backoff of the firing alerts.
    pub(super) fn retry_refused(&mut self, now: Instant) {
        for (id, at) in self.refused.clone() {
            if self.entries[&id].resolution(now).is_none() && self.timers.remove(&(at, id)) {
                self.enqueue(id, now);
            }
        }
    }

    pub(super) fn has_refused(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Begins to compare these alerts, what Alertmanager lists, and the open alarms of the state.
    pub(super) fn begin_audit(&mut self, listed: &[Listed], now: Instant) {
        self.unknown.clear();
        self.unmatched = self.entries.iter().filter(|(_, entry)| entry.end.is_none()).map(|(id, _)| *id).collect();
        let mut by_id = BTreeMap::<_, Vec<_>>::new();
        for alert in listed.iter().filter(|alert| self.source.has_sent(alert)) {
            by_id.entry(alert.id()).or_default().push(Entry::new(alert.label("alertname").into(), alert.alert()));
        }
        for (id, mut found) in by_id {
            match self.entries.get_mut(&id) {
                Some(entry) => {
                    let same = found.iter().position(|it| it.alert.labels.get() == entry.alert.labels.get());
                    entry.alert = entry.alert.with_labels_of(&found.remove(same.unwrap_or(0)).alert);
                    entry.was_sent = true;
                    if entry.resolution(now).is_some() {
                        self.enqueue(id, now);
                    }
                }
                None => drop(self.unknown.insert(id, found.remove(0))),
            }
            // Further alerts of the same alarm match nothing under these keys, so they are resolved.
            self.unknown.extend(found.into_iter().map(|entry| (key_of(entry.alert.labels.get()), entry)));
        }
    }

    /// Takes an open alarm of the state. A `cleared` event wins, because it may be newer than the page.
    pub(super) fn match_open(&mut self, event: &Event, now: Instant) {
        let is_firing = self.entries.get(&event.id).is_some_and(|entry| entry.end.is_none());
        let alert = self.source.alert(event);
        let entry = self.entry(event, &alert);
        entry.alert = alert.with_labels_of(&entry.alert);
        entry.was_matched = true;
        if !is_firing && entry.end.as_ref().is_none_or(|end| end.cleared.is_none()) {
            self.set_end(event.id, None, now);
        }
    }

    /// Whether Alertmanager has listed alerts that neither an event nor the state explains.
    pub(super) fn has_unknown(&self) -> bool {
        !self.unknown.is_empty()
    }

    /// Ends the alerts that match no open alarm. A partial state ends only the alerts whose alarms it once contained.
    pub(super) fn end_audit(&mut self, is_partial: bool, now: Instant) {
        for (id, entry) in std::mem::take(&mut self.unknown) {
            self.unmatched.insert(id);
            self.entries.entry(id).or_insert(entry);
        }
        for id in std::mem::take(&mut self.unmatched) {
            let Some(entry) = self.entries.get(&id) else { continue };
            if is_partial && !entry.was_matched {
                continue;
            }
            let at = entry.raised.map_or(now, |(_, until)| until.max(now));
            self.set_end(id, Some(End { at, cleared: None, is_delivered: false }), now);
        }
    }

    /// Ends an alert of a lost cluster, unless its alarm is open in this one.
    pub(super) fn end_abandoned(&mut self, listed: &Listed, now: Instant) {
        let own = self.entries.get(&listed.id());
        if own.is_some_and(|entry| entry.resolution(now).is_none()) {
            return;
        }
        let entry = Entry::new(listed.label("alertname").into(), listed.alert());
        // A later event of the alarm can have the same labels, and must then replace this entry.
        let may_return = own.is_none() && listed.is_alarm_of(&self.source.cluster);
        let key = if may_return { listed.id() } else { key_of(entry.alert.labels.get()) };
        self.entries.entry(key).or_insert(entry);
        self.set_end(key, Some(End { at: now, cleared: None, is_delivered: false }), now);
    }

    fn undelivered(&self) -> impl Iterator<Item = (Offset, Instant)> {
        self.entries.values().flat_map(|entry| [entry.lacks_raised, entry.lacks_cleared]).flatten()
    }

    pub(super) fn first_unsent_raised(&self) -> Option<Offset> {
        self.entries.values().filter_map(|entry| entry.lacks_raised).map(|(offset, _)| offset).min()
    }

    /// May be in the future, while an alert waits for its minimum firing time.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.undelivered().map(|(_, since)| since).min()
    }

    /// The topic has been read up to `read`.
    pub(super) fn position(&self, read: Offset, now: Instant) -> Position {
        let next = self.undelivered().map(|(offset, _)| offset).fold(read.max(self.inherited.next), Offset::min);
        let needed = self.entries.values().filter_map(|entry| match (entry.raised, &entry.end) {
            (Some((offset, until)), _) if now < until + RESOLVED_KEPT_FOR => Some(offset),
            (_, Some(End { cleared: Some((_, offset)), .. })) => Some(*offset),
            _ => None,
        });
        let replay_from = Some(needed.fold(read, Offset::min));
        Position { next, live_from: self.inherited.live_from, replay_from, ..Position::default() }
    }
}
