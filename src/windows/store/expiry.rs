//! Expiry by log time: closes the windows of idle series, and removes old series and deduplication keys. SEMANTICS 7.

use std::cmp::Reverse;

use hotspare_types::Offset;

use super::engine::Engine;
use super::ids::SeriesId;
use super::series::{Series, Window, WindowState, window_view};
use crate::changelog::{SeriesMetadata, read_series_value};
use crate::settings::Semantics;
use crate::window::WindowView;

/// How long log-time facts stay in the state, measured in log time. `verify` needs them to replay the input.
const FACTS_KEPT_MS: i64 = 7 * 86_400_000;

/// The action to take when a series has been idle long enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ExpiryAction {
    /// Closes the series' open windows of the `[[window]]` table with this index.
    Close(u8),
    Forget,
}

/// Returns the `idle_close` and `retention` deadlines of a series, in log time, each with its action.
fn deadlines(series: &Series, semantics: &Semantics) -> impl Iterator<Item = (i64, ExpiryAction)> {
    let is_known = series.metadata.active_ms > i64::MIN;
    let active_ms = series.metadata.active_ms.max(semantics.series_since_ms().unwrap_or(i64::MIN));
    let close = (0u8..).zip(semantics.windows()).filter_map(move |(definition, rules)| {
        let wait_ms = rules.idle_close_ms.filter(|_| series.has_open_windows(definition))?;
        Some((active_ms.saturating_add(wait_ms), ExpiryAction::Close(definition)))
    });
    let forget = semantics
        .retention_ms()
        .map(|wait_ms| (active_ms.max(series.newest_end_ms()).saturating_add(wait_ms), ExpiryAction::Forget));
    close.chain(forget).filter(move |_| is_known)
}

impl Engine {
    /// Advances log time and runs a limited number of due expiries in order. If more are due, it stops log time just before the
    /// next one and returns `false`. The limit `actions_max` does not affect the final results.
    pub(super) fn raise_log_time(&mut self, semantics: &Semantics, log_time_ms: i64, actions_max: usize) -> bool {
        if log_time_ms <= self.totals.log_time_ms {
            return true;
        }
        self.open.prepared = None;
        let mut reached_ms = log_time_ms;
        if let Some(keep_ms) = semantics.dedup_keep_ms() {
            reached_ms = self.expire_identities(semantics, keep_ms, reached_ms, actions_max);
        }
        reached_ms = self.expire_series(semantics, reached_ms, actions_max);
        self.totals.log_time_ms = reached_ms.max(self.totals.log_time_ms);
        self.drop_facts(self.totals.log_time_ms.saturating_sub(FACTS_KEPT_MS));
        reached_ms == log_time_ms
    }

    /// Like `raise_log_time`, and also stores the new log time as a fact at input offset `before`.
    pub(super) fn record_log_time(
        &mut self,
        semantics: &Semantics,
        before: Offset,
        log_time_ms: i64,
        actions_max: usize,
    ) -> bool {
        if log_time_ms <= self.totals.log_time_ms {
            return true;
        }
        let is_done = self.raise_log_time(semantics, log_time_ms, actions_max);
        self.change_fact(before, Some(self.totals.log_time_ms));
        is_done
    }

    /// Whether advancing log time to `log_time_ms` would close a window or expire a series.
    pub(super) fn is_expiry_due(&mut self, semantics: &Semantics, log_time_ms: i64) -> bool {
        for id in self.timers.pop_due(log_time_ms) {
            self.schedule(semantics, id);
        }
        if !self.has_changes() {
            self.state.end_batch(|_| None, |id| self.identities.has_any(id));
        }
        self.timers.series.peek().is_some_and(|Reverse((due_ms, _))| *due_ms <= log_time_ms)
    }

    /// Inserts, replaces or deletes a log-time fact.
    pub(super) fn change_fact(&mut self, before: Offset, log_time_ms: Option<i64>) {
        self.open.prepared = None;
        let old_ms = match log_time_ms {
            Some(log_time_ms) => self.facts.insert(before, log_time_ms),
            None => self.facts.remove(&before),
        };
        if !self.open.facts.iter().any(|(fact, _)| *fact == before) {
            self.open.facts.push((before, old_ms));
            self.open.count_entry(0);
        }
    }

    fn drop_facts(&mut self, until_ms: i64) {
        while let Some((before, _)) = self.facts.first_key_value().filter(|(_, log_time_ms)| **log_time_ms <= until_ms)
        {
            let before = *before;
            self.change_fact(before, None);
        }
    }

    /// Removes up to `actions_max` expired deduplication keys. Returns the log time up to which expiry is complete.
    fn expire_identities(&mut self, semantics: &Semantics, keep_ms: i64, log_time_ms: i64, actions_max: usize) -> i64 {
        let mut actions = 0;
        while let Some(Reverse((since_ms, id, identity))) = self.timers.identities.peek().copied() {
            let due_ms = since_ms.saturating_add(keep_ms);
            if due_ms > log_time_ms {
                break;
            }
            if actions >= actions_max {
                return due_ms - 1;
            }
            self.timers.identities.pop();
            if self.identities.since_ms(id, &identity) == Some(since_ms) {
                self.state.load(id, semantics.windows());
                self.change_identity(id, identity, None);
            }
            actions += 1;
        }
        log_time_ms
    }

    /// Closes the windows of idle series and removes expired series, in at most `actions_max` actions. Returns the log time up to
    /// which expiry is complete.
    fn expire_series(&mut self, semantics: &Semantics, log_time_ms: i64, actions_max: usize) -> i64 {
        let popped = self.timers.pop_due(log_time_ms);
        if popped.is_empty() {
            return log_time_ms;
        }
        let mut actions: Vec<(i64, SeriesId, ExpiryAction)> = Vec::new();
        for id in &popped {
            let Some(series) = self.state.load(*id, semantics.windows()) else { continue };
            let due = deadlines(series, semantics).filter(|(due_ms, _)| *due_ms <= log_time_ms);
            actions.extend(due.map(|(due_ms, action)| (due_ms, *id, action)));
        }
        let key = |id: SeriesId| self.state.get(id).map(|series| (series.key().device, series.key().metric));
        actions.sort_unstable_by(|a, b| (a.0, key(a.1), a.2).cmp(&(b.0, key(b.1), b.2)));
        let reached_ms = actions.get(actions_max).map_or(log_time_ms, |(due_ms, ..)| *due_ms - 1);
        for (_, id, action) in actions.into_iter().take(actions_max) {
            self.touch_series(id, semantics);
            match action {
                ExpiryAction::Close(definition) => self.close(id, semantics, |window| window.definition == definition),
                ExpiryAction::Forget => {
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
        (series.has_entry, series.metadata) = (false, SeriesMetadata::NEVER);
        for (identity, _) in self.identities.of(id).collect::<Vec<_>>() {
            self.change_identity(id, identity, None);
        }
    }

    /// Sets the timer of a series to fire at or before its next deadline.
    pub(super) fn schedule(&mut self, semantics: &Semantics, id: SeriesId) {
        if !self.state.has_series_entries() {
            return;
        }
        let Some(series) = self.state.load(id, semantics.windows()) else { return };
        if let Some((due_ms, _)) = deadlines(series, semantics).min() {
            self.timers.schedule(due_ms, id);
        }
    }

    /// Sets the timers of all series after a change of settings.
    pub(super) fn reschedule_all(&mut self, semantics: &Semantics) {
        let waits = semantics.windows().iter().filter_map(|rules| rules.idle_close_ms).chain(semantics.retention_ms());
        let Some(wait_ms) = waits.min() else { return };
        let (since_ms, timers) = (self.state.since_ms(), &mut self.timers);
        self.state.for_each(|id, _, encoded| {
            let active_ms =
                encoded.metadata.and_then(read_series_value).map_or(since_ms, |metadata| metadata.active_ms);
            timers.schedule(active_ms.max(since_ms).saturating_add(wait_ms), id);
        });
    }

    /// Drops the timers that the active has already handled. A standby calls this at each commit.
    pub(super) fn prune_timers(&mut self, semantics: &Semantics) {
        let log_time_ms = self.totals.log_time_ms;
        for id in self.timers.pop_due(log_time_ms) {
            self.schedule(semantics, id);
        }
        let Some(keep_ms) = semantics.dedup_keep_ms() else { return };
        while let Some(Reverse((since_ms, id, identity))) = self.timers.identities.peek() {
            let is_kept = self.identities.since_ms(*id, identity) == Some(*since_ms);
            if since_ms.saturating_add(keep_ms) > log_time_ms || is_kept {
                return;
            }
            self.timers.identities.pop();
        }
    }

    /// Closes the due windows of a series and emits their final outputs, ordered by `[[window]]` index and start time.
    pub(super) fn close(&mut self, id: SeriesId, semantics: &Semantics, is_due: impl Fn(&Window) -> bool) {
        let partition = self.partition;
        let Some(series) = self.state.get_mut(id) else { return };
        let mut next_due_ms = i64::MAX;
        for index in 0..series.windows().len() {
            let Some(window) = series.windows().get(index).filter(|window| window.is_open()) else { continue };
            if !is_due(window) {
                next_due_ms = next_due_ms.min(window.due_ms(semantics.windows()));
                continue;
            }
            let (window_id, end_ms) = (window.id(), window.end_ms);
            let Some(current) = series.modify(index, &mut self.open) else { continue };
            let WindowState::Open(accumulator) = std::mem::replace(current, WindowState::Closed) else { continue };
            self.totals.counters.windows_final += 1;
            let view = WindowView {
                is_final: true,
                ..window_view(semantics, partition, series.key(), (window_id, end_ms), &accumulator)
            };
            self.open.emit(series.device(), |text| semantics.output().format.write(text, &view));
            if series.has_entry {
                let last = accumulator.timeline().map(|_| accumulator.last_point());
                series.metadata.close(window_id.0, end_ms, last);
            }
        }
        series.due_ms = next_due_ms;
    }
}
