//! What happens because log time rises: windows of silent series close, series and identities are forgotten.
//! SEMANTICS 7.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use hotspare_types::Offset;

use super::active::Active;
use super::series::{Now, Series, SeriesId, Window, show};
use crate::changelog::{Life, read_series_value};
use crate::formats::Identity;
use crate::settings::Semantics;

/// For so long, in log time, log-time facts stay in the state, so that a clean run over the input can take them in at
/// their places.
const FACTS_KEPT_MS: i64 = 7 * 86_400_000;

/// When what is due. Entries may be stale: what counts is in the series.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// No later than when something is due for the series.
    series: BinaryHeap<Reverse<(i64, SeriesId)>>,
    /// For each series the one of these entries that counts; the largest i64 if it has none.
    scheduled_ms: Vec<i64>,
    /// Each identity with the log time at which it was counted.
    identities: BinaryHeap<Reverse<(i64, SeriesId, Identity)>>,
}

impl Silence {
    /// About how many bytes of memory they take.
    pub(super) fn bytes(&self) -> usize {
        self.series.len() * size_of::<(i64, SeriesId)>()
            + self.scheduled_ms.len() * size_of::<i64>()
            + self.identities.len() * size_of::<(i64, SeriesId, Identity)>()
    }

    /// Sees to it that the series is looked at no later than at this log time.
    fn schedule(&mut self, due_ms: i64, id: SeriesId) {
        if self.scheduled_ms.len() <= id.index() {
            self.scheduled_ms.resize(id.index() + 1, i64::MAX);
        }
        if let Some(scheduled_ms) = self.scheduled_ms.get_mut(id.index()).filter(|it| due_ms < **it) {
            *scheduled_ms = due_ms;
            self.series.push(Reverse((due_ms, id)));
        }
    }

    /// Has the series looked at the next time that anything is: what was scheduled for it is undone.
    pub(super) fn look_soon(&mut self, id: SeriesId) {
        self.schedule(i64::MIN, id);
    }

    /// The series for which something may be due; they have to be scheduled again.
    fn pop_due(&mut self, log_time_ms: i64) -> Vec<SeriesId> {
        let mut popped = Vec::new();
        while let Some(Reverse((due_ms, id))) = self.series.peek().copied().filter(|it| it.0.0 <= log_time_ms) {
            self.series.pop();
            if let Some(scheduled_ms) = self.scheduled_ms.get_mut(id.index()).filter(|it| **it == due_ms) {
                *scheduled_ms = i64::MAX;
                popped.push(id);
            }
        }
        popped
    }

    pub(super) fn remember(&mut self, since_ms: i64, id: SeriesId, identity: Identity) {
        self.identities.push(Reverse((since_ms, id, identity)));
    }
}

/// What silence does to a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Act {
    /// The windows of a definition.
    Close(u8),
    Forget,
}

/// What is due for a series, and when.
fn due(series: &Series, semantics: &Semantics) -> impl Iterator<Item = (i64, Act)> {
    let is_known = series.life.active_ms > i64::MIN;
    let active_ms = series.life.active_ms.max(semantics.series_since_ms().unwrap_or(i64::MIN));
    let close = (0u8..).zip(semantics.windows()).filter_map(move |(definition, rules)| {
        let wait_ms = rules.idle_close_ms.filter(|_| series.has_open_windows(definition))?;
        Some((active_ms.saturating_add(wait_ms), Act::Close(definition)))
    });
    let forget = semantics
        .retention_ms()
        .map(|wait_ms| (active_ms.max(series.newest_end_ms()).saturating_add(wait_ms), Act::Forget));
    close.chain(forget).filter(move |_| is_known)
}

impl Active {
    /// Raises log time, before the record that raises it is read. Does at most about `acts_max` of what is due because of
    /// that, in order; false if more is due: log time is raised up to before that then. (In which steps log time rises
    /// does not matter.)
    pub(super) fn raise_log_time(&mut self, semantics: &Semantics, log_time_ms: i64, acts_max: usize) -> bool {
        if log_time_ms <= self.totals.log_time_ms {
            return true;
        }
        self.open.prepared = None;
        let mut reached_ms = log_time_ms;
        if let Some(keep_ms) = semantics.dedup_keep_ms() {
            reached_ms = self.forget_identities(semantics, keep_ms, reached_ms, acts_max);
        }
        reached_ms = self.close_the_silent(semantics, reached_ms, acts_max);
        self.totals.log_time_ms = reached_ms.max(self.totals.log_time_ms);
        self.drop_facts(self.totals.log_time_ms.saturating_sub(FACTS_KEPT_MS));
        reached_ms == log_time_ms
    }

    /// Raises log time by a fact that stands before the input record of this offset; false as in `raise_log_time`.
    pub(super) fn log_time_fact(
        &mut self,
        semantics: &Semantics,
        before: Offset,
        log_time_ms: i64,
        acts_max: usize,
    ) -> bool {
        if log_time_ms <= self.totals.log_time_ms {
            return true;
        }
        let is_whole = self.raise_log_time(semantics, log_time_ms, acts_max);
        self.change_fact(before, Some(self.totals.log_time_ms));
        is_whole
    }

    /// Whether anything is closed or forgotten when log time rises to this.
    pub(super) fn is_silence_due(&mut self, semantics: &Semantics, log_time_ms: i64) -> bool {
        for id in self.silence.pop_due(log_time_ms) {
            self.schedule(semantics, id);
        }
        if !self.has_changes() {
            self.state.rest(|_| None, |id| self.identities.has_any(id));
        }
        self.silence.series.peek().is_some_and(|Reverse((due_ms, _))| *due_ms <= log_time_ms)
    }

    /// Puts a log-time fact in its place, or takes it away.
    pub(super) fn change_fact(&mut self, before: Offset, log_time_ms: Option<i64>) {
        self.open.prepared = None;
        let was_ms = match log_time_ms {
            Some(log_time_ms) => self.facts.insert(before, log_time_ms),
            None => self.facts.remove(&before),
        };
        if !self.open.facts.iter().any(|(fact, _)| *fact == before) {
            self.open.facts.push((before, was_ms));
            self.open.note(0);
        }
    }

    fn drop_facts(&mut self, until_ms: i64) {
        while let Some((before, _)) = self.facts.first_key_value().filter(|(_, log_time_ms)| **log_time_ms <= until_ms)
        {
            let before = *before;
            self.change_fact(before, None);
        }
    }

    /// Gives the log time up to which it is done.
    fn forget_identities(&mut self, semantics: &Semantics, keep_ms: i64, log_time_ms: i64, acts_max: usize) -> i64 {
        let mut acts = 0;
        while let Some(Reverse((since_ms, id, identity))) = self.silence.identities.peek().copied() {
            let due_ms = since_ms.saturating_add(keep_ms);
            if due_ms > log_time_ms {
                break;
            }
            if acts >= acts_max {
                return due_ms - 1;
            }
            self.silence.identities.pop();
            if self.identities.since_ms(id, &identity) == Some(since_ms) {
                self.state.wake(id, semantics.windows());
                self.change_identity(id, identity, None);
            }
            acts += 1;
        }
        log_time_ms
    }

    /// Gives the log time up to which it is done.
    fn close_the_silent(&mut self, semantics: &Semantics, log_time_ms: i64, acts_max: usize) -> i64 {
        let popped = self.silence.pop_due(log_time_ms);
        if popped.is_empty() {
            return log_time_ms;
        }
        let mut acts: Vec<(i64, SeriesId, Act)> = Vec::new();
        for id in &popped {
            let Some(series) = self.state.wake(*id, semantics.windows()) else { continue };
            let due = due(series, semantics).filter(|(due_ms, _)| *due_ms <= log_time_ms);
            acts.extend(due.map(|(due_ms, act)| (due_ms, *id, act)));
        }
        let key = |id: SeriesId| self.state.get(id).map(|series| (series.key().device, series.key().metric));
        acts.sort_unstable_by(|a, b| (a.0, key(a.1), a.2).cmp(&(b.0, key(b.1), b.2)));
        let reached_ms = acts.get(acts_max).map_or(log_time_ms, |(due_ms, ..)| *due_ms - 1);
        for (_, id, act) in acts.into_iter().take(acts_max) {
            self.touch_series(id, semantics);
            match act {
                Act::Close(definition) => self.close(id, semantics, |window| window.definition == definition),
                Act::Forget => {
                    self.close(id, semantics, |_| true);
                    self.forget(id);
                }
            }
        }
        for id in popped {
            self.schedule(semantics, id);
        }
        reached_ms
    }

    fn forget(&mut self, id: SeriesId) {
        let Some(series) = self.state.get_mut(id) else { return };
        (series.is_there, series.life) = (false, Life::NEVER);
        for (identity, _) in self.identities.of(id).collect::<Vec<_>>() {
            self.change_identity(id, identity, None);
        }
    }

    /// Sees to it that the series is looked at no later than when something is due for it.
    pub(super) fn schedule(&mut self, semantics: &Semantics, id: SeriesId) {
        if !self.state.keeps() {
            return;
        }
        let Some(series) = self.state.wake(id, semantics.windows()) else { return };
        if let Some((due_ms, _)) = due(series, semantics).min() {
            self.silence.schedule(due_ms, id);
        }
    }

    /// Sees to it that each series is looked at no later than when something is due for it by new rules.
    pub(super) fn look_at_the_silent(&mut self, semantics: &Semantics) {
        let waits = semantics.windows().iter().filter_map(|rules| rules.idle_close_ms).chain(semantics.retention_ms());
        let Some(wait_ms) = waits.min() else { return };
        let (since_ms, silence) = (self.state.since_ms(), &mut self.silence);
        self.state.for_each(|id, _, resting| {
            let active_ms = resting.life.and_then(read_series_value).map_or(since_ms, |life| life.active_ms);
            silence.schedule(active_ms.max(since_ms).saturating_add(wait_ms), id);
        });
    }

    /// A standby has reached a commit: drops what the active was done with from the schedules.
    pub(super) fn drop_done(&mut self, semantics: &Semantics) {
        let log_time_ms = self.totals.log_time_ms;
        for id in self.silence.pop_due(log_time_ms) {
            self.schedule(semantics, id);
        }
        let Some(keep_ms) = semantics.dedup_keep_ms() else { return };
        while let Some(Reverse((since_ms, id, identity))) = self.silence.identities.peek() {
            let is_kept = self.identities.since_ms(*id, identity) == Some(*since_ms);
            if since_ms.saturating_add(keep_ms) > log_time_ms || is_kept {
                return;
            }
            self.silence.identities.pop();
        }
    }

    /// Closes the open windows of a series that are due, in order of start.
    pub(super) fn close(&mut self, id: SeriesId, semantics: &Semantics, is_due: impl Fn(&Window) -> bool) {
        let partition = self.partition();
        let Some(series) = self.state.get_mut(id) else { return };
        let mut next_due_ms = i64::MAX;
        for index in 0..series.windows().len() {
            let Some(window) = series.windows().get(index).filter(|window| window.is_open()) else { continue };
            if !is_due(window) {
                next_due_ms = next_due_ms.min(window.due_ms(semantics.windows()));
                continue;
            }
            let (place, end_ms) = (window.place(), window.end_ms);
            let Some(now) = series.change(index, &mut self.open) else { continue };
            let Now::Open(aggregate) = std::mem::replace(now, Now::Closed) else { continue };
            self.totals.counters.windows_final += 1;
            self.open.give(series.device(), |text| {
                show(text, (semantics, partition), series.key(), (place, end_ms), &aggregate, true);
            });
            if series.is_there {
                let last = aggregate.points().map(|_| aggregate.last_point());
                series.life.close(place.0, end_ms, last);
            }
        }
        series.due_ms = next_due_ms;
    }
}
