//! The ages of the values that a subject holds, for the rules with `max_age`. SEMANTICS 11.

use std::borrow::Cow;
use std::sync::Arc;

use compact_str::CompactString;

use super::Subject;
use crate::alarms::latest::Latest;
use crate::alarms::order::Followed;
use crate::alarms::rules::{Kind, Rule};

/// Stands for the metric of a series. No metric has this name.
pub(in crate::alarms) const OWN_METRIC: &str = "";

/// The values that no longer count, in order of rule and metric. Never empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Expired(pub(crate) Vec<Mark>);

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mark {
    pub(crate) rule: Arc<str>,
    pub(crate) metric: CompactString,
    /// When the device last said that it had no value, or `i64::MIN`. An earlier reading does not count either.
    pub(crate) withdrawn_ms: i64,
}

impl Mark {
    pub(crate) fn key(&self) -> (&str, &str) {
        (&self.rule, &self.metric)
    }
}

/// Returns the log time at which a wait ends, given its start and its length. The wait pauses during outages.
pub(crate) type WaitEnd<'a> = &'a dyn Fn(i64, i64) -> i64;

/// A value that still counts for a rule, and will expire.
#[derive(Clone, Copy)]
pub(in crate::alarms) struct Ageing<'a> {
    pub(in crate::alarms) metric: &'a str,
    /// Its time plus `max_age`, which is the time of the event.
    pub(in crate::alarms) end_ms: i64,
    /// `end_ms` plus the outages since its arrival. The value expires when the device's time passes this.
    pub(in crate::alarms) valid_until_ms: i64,
    /// The log time at which it expires.
    pub(in crate::alarms) due_ms: i64,
}

impl Subject {
    pub(crate) fn expired(&self) -> &[Mark] {
        self.expired.as_ref().map_or(&[], |expired| &expired.0)
    }

    pub(in crate::alarms) fn is_expired(&self, rule: &Rule, metric: &str) -> bool {
        self.expired().iter().any(|mark| mark.key() == (&rule.name, metric))
    }

    /// Whether the device has said after this time that it has no value for the rule.
    #[inline]
    pub(in crate::alarms) fn is_withdrawn_after(&self, rule: &Rule, time_ms: i64) -> bool {
        self.expired().iter().any(|mark| mark.rule == rule.name && mark.withdrawn_ms > time_ms)
    }

    /// Whether a value has expired without which the rule has no verdict.
    #[inline]
    pub(in crate::alarms) fn lacks_grounds(&self, rule: &Rule) -> bool {
        let is_awaited = |metric: &str| metric == OWN_METRIC || rule.awaited_metrics.iter().any(|it| it == metric);
        self.expired().iter().any(|mark| mark.rule == rule.name && is_awaited(&mark.metric))
    }

    pub(in crate::alarms) fn mark_expired(&mut self, rule: &Rule, metric: &str, withdrawn_ms: i64) {
        let Expired(all) = &mut **self.expired.get_or_insert_default();
        match all.binary_search_by(|mark| mark.key().cmp(&(&rule.name, metric))) {
            Ok(index) => all[index].withdrawn_ms = all[index].withdrawn_ms.max(withdrawn_ms),
            Err(index) => all.insert(index, Mark { rule: Arc::clone(&rule.name), metric: metric.into(), withdrawn_ms }),
        }
    }

    /// Lets a metric count again, for a reading with this time.
    #[inline]
    pub(in crate::alarms) fn renew(&mut self, metric: &str, time_ms: i64) {
        self.end_expiry(|mark| mark.metric == metric && mark.withdrawn_ms <= time_ms);
    }

    #[inline]
    pub(in crate::alarms) fn end_expiry(&mut self, is_over: impl Fn(&Mark) -> bool) {
        if let Some(expired) = &mut self.expired {
            expired.0.retain(|mark| !is_over(mark));
            self.expired.take_if(|expired| expired.0.is_empty());
        }
    }

    /// The values that a rule on latest values can read.
    #[inline]
    pub(in crate::alarms) fn latest_for(&self, rule: &Rule) -> Option<Cow<'_, Latest>> {
        if rule.kind != Kind::Latest {
            return None;
        }
        let mut latest = Cow::Borrowed(self.latest.as_deref()?);
        if self.expired().iter().any(|mark| mark.rule == rule.name) {
            latest.to_mut().values.retain(|held| !self.is_expired(rule, &held.metric));
        }
        Some(latest)
    }

    pub(in crate::alarms) fn value_of(&self, metric: &str) -> Option<Followed> {
        if metric == OWN_METRIC { self.followed } else { self.latest.as_ref()?.get(metric) }
    }

    /// The value that shows the device's time to a rule on latest values.
    pub(in crate::alarms) fn newest_value(&self, rule: &Rule) -> Option<Followed> {
        self.latest.as_ref()?.newest(&rule.latest_metrics, &[])
    }

    pub(in crate::alarms) fn ageing<'a>(
        &self,
        rule: &'a Rule,
        wait_end: WaitEnd<'_>,
    ) -> impl Iterator<Item = Ageing<'a>> {
        rule.ages.iter().filter(|(metric, _)| !self.is_expired(rule, metric)).filter_map(move |(metric, age_ms)| {
            let Followed { time_ms, arrival_ms, .. } = self.value_of(metric)?;
            let mut due_ms = wait_end(arrival_ms, *age_ms);
            let valid_until_ms = time_ms.saturating_add(due_ms.saturating_sub(arrival_ms));
            if let Some(newest) = self.newest_value(rule) {
                let rest_ms = valid_until_ms.saturating_sub(newest.time_ms).max(1);
                due_ms = due_ms.min(wait_end(newest.arrival_ms.max(arrival_ms), rest_ms));
            } else if self.disorder.as_ref().is_none_or(|disorder| disorder.behind.is_none()) {
                // While a clock stands still, the followed reading can keep the arrival of an earlier one.
                due_ms = wait_end(self.active_ms, *age_ms);
            }
            Some(Ageing { metric, end_ms: time_ms.saturating_add(*age_ms), valid_until_ms, due_ms })
        })
    }
}
