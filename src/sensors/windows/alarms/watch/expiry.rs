//! What happens to the alarms of a subject when a value expires. SEMANTICS 11.

use hotspare_readings::expression::RecordBudget;

use super::{Cause, Observer, Watch};
use crate::alarms::order::Heard;
use crate::alarms::rules::{Kind, Rule};
use crate::alarms::subject::expiry::{Ageing, OWN_METRIC};

impl<O: Observer> Watch<'_, O> {
    fn ageing<'r>(&self, rule: &'r Rule) -> Vec<Ageing<'r>> {
        self.subject.ageing(rule, &|start_ms, wait_ms| self.observer.silence_end_ms(start_ms, wait_ms)).collect()
    }

    /// Lets the values expire, one moment after the other, that are too old for a reading with this time.
    pub(super) fn expire_before(&mut self, rule: &Rule, time_ms: i64, arrival_ms: i64) {
        while let Some(first_ms) = self.ageing(rule).iter().map(|value| value.valid_until_ms).min()
            && first_ms < time_ms
            && let Some(end_ms) = self.expire(rule, |value| value.valid_until_ms == first_ms)
        {
            self.judge_rest(rule, end_ms, arrival_ms);
        }
    }

    /// Lets the values expire whose timer is due at the log time `due_ms`.
    pub(crate) fn pass_expiry(&mut self, rule: &Rule, due_ms: i64) {
        // Values with the same time expire together, even if they have arrived one after the other.
        let due = self.ageing(rule).into_iter().filter(|value| value.due_ms <= due_ms);
        if let Some(end_ms) = due.map(|value| value.end_ms).max() {
            self.expire(rule, |value| value.end_ms == end_ms || value.due_ms <= due_ms);
            // A timer belongs to no record, so it must not use what the last record has left of its budget.
            let budget = &RecordBudget::default();
            Watch { budget, subject: self.subject, observer: self.observer, ..*self }.judge_rest(rule, end_ms, due_ms);
        }
    }

    /// Lets the values expire that are too old at `now_ms`. A new rule or a new row must call it first, because it had no timer.
    pub(super) fn expire_by(&mut self, rule: &Rule, now_ms: i64) {
        if rule.has_max_age() {
            let until_ms = now_ms.min(self.observer.held_ms());
            self.expire(rule, |value| value.due_ms <= until_ms);
        }
    }

    /// The device has said that it has no value of a metric. Returns a bit for each rule on latest values that has lost one.
    pub(crate) fn withdraw(&mut self, heard: &Heard<'_>) -> u64 {
        let metric = if self.key.metric.is_some() { OWN_METRIC } else { heard.reading.metric };
        let time_ms = heard.reading.time_ms;
        if self.subject.value_of(metric).is_none_or(|value| time_ms < value.time_ms && !heard.is_untimed) {
            return 0;
        }
        let mut readers = 0;
        for (index, rule) in self.alarms.rules().iter().enumerate() {
            if rule.watches(self.key.metric) && rule.lets_expire(metric) {
                self.expire_before(rule, time_ms, heard.arrival_ms);
                if !self.subject.is_expired(rule, metric) {
                    self.drop_values(rule, &[metric], time_ms);
                    readers |= 1 << index;
                }
                if !heard.is_untimed {
                    self.subject.mark_expired(rule, metric, time_ms.min(heard.arrival_ms));
                }
            }
        }
        readers
    }

    /// Returns the latest end among the values that have expired, if any.
    pub(super) fn expire(&mut self, rule: &Rule, is_due: impl Fn(&Ageing<'_>) -> bool) -> Option<i64> {
        let mut due = self.ageing(rule);
        due.retain(is_due);
        let end_ms = due.iter().map(|value| value.end_ms).max()?;
        self.drop_values(rule, &Vec::from_iter(due.iter().map(|value| value.metric)), end_ms);
        Some(end_ms)
    }

    fn drop_values(&mut self, rule: &Rule, metrics: &[&str], time_ms: i64) {
        if self.subject.duration_end_ms(rule).is_some_and(|end_ms| end_ms < time_ms) {
            self.end_duration(rule);
        }
        for metric in metrics {
            self.subject.mark_expired(rule, metric, i64::MIN);
        }
        if self.subject.lacks_grounds(rule) {
            self.clear(&rule.name, "expired", Cause::at(time_ms));
        }
    }

    /// Judges a rule on latest values again, without the values that have expired.
    fn judge_rest(&mut self, rule: &Rule, time_ms: i64, arrival_ms: i64) {
        if rule.kind == Kind::Latest {
            self.judge_values(rule, time_ms, arrival_ms);
        }
    }
}
