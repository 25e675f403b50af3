//! How a subject follows its row of the device table. SEMANTICS 12.
//!
//! The subject stores which rules exclude it, so a switch needs no earlier version of the table.

use std::sync::Arc;

use super::{Cause, Observer, Watch};
use crate::alarms::condition::{Conditions, Inputs, Variable};
use crate::alarms::rules::Kind;
use crate::alarms::subject::Exclusion;
use crate::devices::Row;

/// What it means if `only` reads an absent label.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AbsentLabel {
    Excludes,
    ChangesNothing,
}

impl<O: Observer> Watch<'_, O> {
    /// The time of the events that a change of the table causes at once. It is the same in a replay, because it uses no arrival.
    fn time_of_change(&self, written_ms: i64) -> i64 {
        let is_untimed = self.subject.disorder.as_ref().is_some_and(|disorder| disorder.is_untimed);
        match self.subject.followed {
            Some(held) if !is_untimed => held.time_ms.max(written_ms),
            _ => written_ms,
        }
    }

    /// Clears the alarms whose `clear_for` has lasted from an earlier change of the table to this one. A replay makes its
    /// switches at once, so no timer fires between them.
    #[cold]
    pub(crate) fn finish_clearing(&mut self, written_ms: i64) {
        for rule in self.alarms.watching(self.key.metric) {
            let earlier_ms = self.subject.raised_mut(rule).and_then(|raised| raised.clearing_change_ms);
            if earlier_ms.is_some_and(|ms| ms.saturating_add(rule.clear_wait_ms) <= written_ms) {
                self.end_duration(rule);
            }
        }
    }

    /// Takes the labels from the device's row, and decides which rules exclude the subject.
    #[cold]
    pub(crate) fn follow_row(&mut self, now_ms: i64, written_ms: Option<i64>) {
        let row = if self.alarms.schema.is_some() { self.table.row(self.key.device) } else { Row::default() };
        let labels = self.alarms.column_labels.filled(&self.subject.labels, row);
        self.subject.row_hash = row.hash();
        self.subject.labels = labels.as_slice().into();
        for (_, labels) in self.subject.latest.iter_mut().flat_map(|latest| &mut latest.labels) {
            *labels = self.alarms.column_labels.filled(labels, row).into();
        }
        self.select(Inputs { row, ..self.key.inputs(&labels) }, AbsentLabel::Excludes, now_ms, written_ms);
    }

    /// An `only` may combine the table with the labels of readings.
    #[cold]
    pub(super) fn follow_labels(&mut self, labels: &[u8], now_ms: i64) {
        let inputs = Inputs { row: self.table.row(self.key.device), ..self.key.inputs(labels) };
        self.select(inputs, AbsentLabel::ChangesNothing, now_ms, None);
    }

    fn select(&mut self, inputs: Inputs<'_>, absent: AbsentLabel, now_ms: i64, written_ms: Option<i64>) {
        let cleared_ms = written_ms.map_or(now_ms.max(self.subject.active_ms), |ms| self.time_of_change(ms));
        let mut exclusions = Vec::new();
        for rule in self.alarms.watching(self.key.metric).filter(|rule| rule.is_selected_by_table) {
            let old = self.subject.exclusion(rule).cloned();
            let own_labels = self.subject.latest.as_ref().and_then(|latest| latest.labels_of(&rule.name));
            let inputs = Inputs { labels: own_labels.unwrap_or(inputs.labels), ..inputs };
            match rule.only.as_ref().and_then(|only| self.alarms.dialect.selects(only, inputs)) {
                Some(true) => {
                    exclusions.extend(old.map(|old| Exclusion { ended_ms: old.ended_ms.or(Some(now_ms)), ..old }))
                }
                None if absent == AbsentLabel::ChangesNothing => exclusions.extend(old),
                Some(false) | None => {
                    self.clear(&rule.name, "excluded", Cause::at(cleared_ms));
                    exclusions.push(Exclusion { rule: Arc::clone(&rule.name), ended_ms: None });
                }
            }
        }
        exclusions.sort_by(|one, other| one.rule.cmp(&other.rule));
        self.set_exclusions(exclusions);
    }

    /// Call it after a sign of life.
    #[inline(always)]
    pub(super) fn drop_ended_exclusions(&mut self) {
        if let Some(exclusions) = &self.subject.exclusions
            && exclusions.iter().any(|exclusion| exclusion.ended_ms.is_some())
        {
            self.set_exclusions(exclusions.to_vec());
        }
    }

    /// Keeps an exclusion that has ended only while a silence counts from its end.
    #[cold]
    fn set_exclusions(&mut self, mut exclusions: Vec<Exclusion>) {
        exclusions.retain(|exclusion| match (exclusion.ended_ms, self.alarms.rule(&exclusion.rule)) {
            (Some(ended_ms), Some(rule)) => {
                rule.kind == Kind::Silence && ended_ms > self.subject.last_sign_ms(rule.sign_of_life)
            }
            _ => true,
        });
        self.subject.exclusions = if exclusions.is_empty() { None } else { Some(exclusions.into()) };
    }

    /// Judges the held value by the rules that depend on the table. A verdict that confirms a running duration leaves it alone.
    #[cold]
    pub(crate) fn judge_by_row(&mut self, now_ms: i64, written_ms: Option<i64>) {
        for rule in self.alarms.watching(self.key.metric).filter(|rule| rule.uses_table()) {
            let mut variables = rule.conditions.iter().flat_map(Conditions::variables);
            if variables.any(Variable::is_previous) {
                continue;
            }
            let Some((verdict, mut cause)) = self.judge_held(rule, now_ms) else { continue };
            let wait_ms = if self.subject.is_open(rule) { rule.clear_wait_ms } else { rule.wait_ms };
            if let (Some(written_ms), 0) = (written_ms, wait_ms) {
                cause.time_ms = self.time_of_change(written_ms);
                // The count depends on timers, which a replay need not fire between two switches.
                cause.number = Some(written_ms.max(0).cast_unsigned());
            }
            let changes = if self.subject.is_open(rule) { verdict.clears } else { verdict.raises };
            let is_confirmed = changes == Some(true) && self.subject.duration_end_ms(rule).is_some();
            let labels = self.subject.labels_of(&rule.name).to_vec();
            if !self.skips(rule, &labels) && !is_confirmed {
                self.apply_held(rule, &verdict, cause, now_ms);
            }
            if let Some(raised) = self.subject.raised_mut(rule).filter(|raised| raised.clearing_ms.is_some()) {
                raised.clearing_change_ms = raised.clearing_change_ms.or(written_ms);
            }
        }
    }
}
