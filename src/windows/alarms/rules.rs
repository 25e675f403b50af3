//! The compiled `[[alarm]]` tables.

use std::collections::BTreeSet;
use std::sync::Arc;

use hotspare_readings::canonical::{Canonical, signed};
use hotspare_readings::expression::Expression;
use hotspare_readings::scan::is_equal;
use hotspare_types::InputPartition;

use super::condition::{Conditions, Dialect, Variable};

/// Without `retention`, a subject is forgotten this long after its last alarm could have been raised.
const KEPT_MS: i64 = 30 * 86_400_000;
/// A failover and the steps of log time take less than this, so a shorter gap is never an outage.
const OUTAGE_MIN_MS: i64 = 5_000;
/// Under rules version 3, a rule heeds the outages that are longer than its wait divided by this.
const OUTAGE_DIVISOR: i64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Silence,
    Readings,
    /// Holds the index of the `[[window]]`.
    Windows(u8),
}

#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub(crate) name: Arc<str>,
    pub(crate) kind: Kind,
    pub(super) metrics: Option<Vec<String>>,
    /// `None` for a rule on silence.
    pub(crate) conditions: Option<Conditions>,
    /// The value of `silent` or `for`, or 0.
    pub(super) wait_ms: i64,
}

#[inline(always)]
fn contains(names: &[String], name: &str) -> bool {
    names.iter().any(|listed| is_equal(listed.as_bytes(), name.as_bytes()))
}

impl Rule {
    /// Whether the rule watches a series with this metric, or else a device.
    #[inline]
    pub(crate) fn watches(&self, metric: Option<&str>) -> bool {
        match &self.metrics {
            Some(names) => metric.is_some_and(|metric| contains(names, metric)),
            None => metric.is_none() == (self.kind == Kind::Silence),
        }
    }

    pub(super) fn conditions(&self) -> impl Iterator<Item = (&'static str, &Expression<Variable>)> {
        self.conditions.iter().flat_map(Conditions::iter)
    }

    /// Describes what the conditions use that needs rules version 4.
    pub(crate) fn extensions(&self) -> impl Iterator<Item = String> {
        self.conditions().filter_map(|(key, it)| Some(format!("{} in alarm.{}.{key}", it.extension()?, self.name)))
    }

    fn has_deadline(&self) -> bool {
        self.wait_ms > 0 && !matches!(self.kind, Kind::Windows(_))
    }

    pub(crate) fn outage_min_ms(&self) -> i64 {
        (self.wait_ms / OUTAGE_DIVISOR).max(OUTAGE_MIN_MS)
    }
}

/// The compiled `[[alarm]]` tables.
#[derive(Clone, Debug, Default)]
pub struct Alarms {
    rules: Vec<Rule>,
    /// Whether some rule watches whole devices.
    has_device_rule: bool,
    /// The metrics that rules watch, or `None` for all.
    watched_metrics: Option<Vec<String>>,
    /// The names of the `[[input.label]]` tables.
    pub(super) labels: Vec<String>,
    /// What the partition reads, if the cluster has several topics.
    pub(crate) source: Option<InputPartition>,
    /// All metrics, if the mapping names them.
    metrics: Option<BTreeSet<String>>,
    /// How long a silent subject is kept.
    pub(crate) kept_ms: i64,
    /// A longer gap in log time is an outage for some rule. `None` if no rule waits for log time.
    pub(crate) outage_min_ms: Option<i64>,
    pub(crate) dialect: Dialect,
}

impl Alarms {
    pub(super) fn new(
        rules: Vec<Rule>,
        labels: Vec<String>,
        metrics: Option<BTreeSet<String>>,
        retention_ms: Option<i64>,
    ) -> Self {
        let outage_min_ms = rules.iter().filter(|rule| rule.has_deadline()).map(Rule::outage_min_ms).min();
        let has_device_rule = rules.iter().any(|rule| rule.watches(None));
        let on_series = rules.iter().filter(|rule| !rule.watches(None));
        let watched_metrics =
            on_series.map(|rule| rule.metrics.clone()).collect::<Option<Vec<_>>>().map(|all| all.concat());
        let zones = rules.iter().flat_map(Rule::conditions).flat_map(|(_, it)| it.zones()).cloned().collect();
        let dialect = Dialect { is_strict: true, zones };
        let mut alarms = Self {
            rules,
            has_device_rule,
            watched_metrics,
            labels,
            source: None,
            metrics,
            kept_ms: 0,
            outage_min_ms,
            dialect,
        };
        alarms.kept_ms = retention_ms.unwrap_or(KEPT_MS + alarms.longest_wait_ms());
        alarms
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub(crate) fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// The rules that watch a series with this metric, or else a device.
    #[inline]
    pub(crate) fn watching<'a>(&'a self, metric: Option<&'a str>) -> impl Iterator<Item = &'a Rule> {
        self.rules.iter().filter(move |rule| rule.watches(metric))
    }

    /// Whether [`Alarms::watching`] finds a rule.
    #[inline(always)]
    pub(crate) fn has_rule_for(&self, metric: Option<&str>) -> bool {
        match (metric, &self.watched_metrics) {
            (None, _) => self.has_device_rule,
            (Some(metric), Some(names)) => contains(names, metric),
            (Some(_), None) => !self.is_empty(),
        }
    }

    /// Whether a subject with this metric has a rule, and the mapping can still produce it.
    pub(crate) fn watches(&self, metric: Option<&str>) -> bool {
        self.has_rule_for(metric) && self.metrics.as_ref().zip(metric).is_none_or(|(all, it)| all.contains(it))
    }

    /// The values of `silent` or `for` in the rules of one kind.
    pub(crate) fn waits_ms(&self, kind: Kind) -> impl Iterator<Item = i64> {
        self.rules.iter().filter(move |rule| rule.kind == kind && rule.wait_ms > 0).map(|rule| rule.wait_ms)
    }

    pub(crate) fn shortest_wait_ms(&self) -> Option<i64> {
        self.rules.iter().map(|rule| rule.wait_ms).filter(|wait_ms| *wait_ms > 0).min()
    }

    pub(crate) fn longest_wait_ms(&self) -> i64 {
        self.rules.iter().map(|rule| rule.wait_ms).max().unwrap_or(0)
    }

    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        for Rule { name, kind, metrics, conditions, wait_ms } in &self.rules {
            canonical.text("alarm.name", name);
            canonical.number("alarm.kind", kind.code().into(), -1);
            canonical.number("alarm.wait", *wait_ms, 0);
            canonical.number("alarm.metrics", metrics.as_ref().map_or(0, |names| signed(names.len())), 0);
            metrics.iter().flatten().for_each(|metric| canonical.text("alarm.metric", metric));
            conditions
                .iter()
                .flat_map(Conditions::iter)
                .for_each(|(_, it)| canonical.text("alarm.condition", it.text()));
        }
    }
}

impl Kind {
    /// The number that stands for the kind in the changelog.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Silence => 0,
            Self::Readings => 1,
            Self::Windows(index) => 2 + index,
        }
    }

    pub(crate) fn from_code(code: u8) -> Self {
        match code {
            0 => Self::Silence,
            1 => Self::Readings,
            _ => Self::Windows(code - 2),
        }
    }
}
