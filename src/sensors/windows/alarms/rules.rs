//! The compiled `[[alarm]]` tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hotspare_readings::canonical::{Canonical, signed};
use hotspare_readings::expression::Expression;
use hotspare_readings::scan::is_equal;
use hotspare_types::InputPartition;
use hotspare_types::units::Timespan;
use serde::{Deserialize, Serialize};

use super::condition::{Conditions, Dialect, Variable};
use super::latest::Held;
use crate::devices::{ColumnLabels, Schema};

/// The default of `input.alarm_retention`.
const EXTRA_RETENTION_MS: i64 = 30 * 86_400_000;
/// A failover and the steps of log time take less than this, so a shorter gap is never an outage.
const OUTAGE_MIN_MS: i64 = 5_000;
/// A gap is an outage if it is longer than the shortest wait of a rule divided by this.
const OUTAGE_DIVISOR: i64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Silence,
    Readings,
    /// Reads the latest values of a device's metrics.
    Latest,
    /// Holds the index of the `[[window]]`.
    Windows(u8),
}

/// What ends the silence of a device or series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SignOfLife {
    #[default]
    NewReading = 0,
    AnyRecord = 1,
    CountedReading = 2,
}

#[derive(Clone, Debug)]
pub struct Rule {
    pub name: Arc<str>,
    pub kind: Kind,
    /// The bit of the rule's index.
    pub(super) bit: u64,
    pub(super) metrics: Option<Vec<String>>,
    /// The metrics that the conditions read as `latest`, in order.
    pub latest_metrics: Vec<String>,
    /// Those without which the rule has no verdict.
    pub awaited_metrics: Vec<String>,
    /// The `max_age` of each metric that has one, in order. A rule on readings calls its metric `OWN_METRIC`.
    pub(super) ages: Vec<(String, i64)>,
    /// `None` for a rule on silence.
    pub(crate) conditions: Option<Conditions>,
    /// The value of `silent` or `for`, or 0.
    pub wait_ms: i64,
    /// The value of `clear_for`, or 0.
    pub(super) clear_wait_ms: i64,
    pub sign_of_life: SignOfLife,
    pub(super) only: Option<Expression<Variable>>,
    /// Whether `only` reads the device table, directly or through a label. Subjects then store its result.
    pub(super) is_selected_by_table: bool,
    /// Whether `raise` or `clear` does.
    pub(super) reads_table: bool,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) summary: Option<String>,
}

#[inline(always)]
fn contains(names: &[String], name: &str) -> bool {
    names.iter().any(|listed| is_equal(listed.as_bytes(), name.as_bytes()))
}

impl Rule {
    /// Whether the rule watches a series with this metric, or else a device.
    #[inline]
    pub fn watches(&self, metric: Option<&str>) -> bool {
        match &self.metrics {
            Some(names) => metric.is_some_and(|metric| contains(names, metric)),
            None => metric.is_none() == matches!(self.kind, Kind::Silence | Kind::Latest),
        }
    }

    /// The previous rules version also waits for the metrics that the conditions test with `has`.
    pub(super) fn choose_awaited_metrics(&mut self, awaits_all: bool) {
        let tested = self.conditions().flat_map(|(_, condition)| condition.tested_variables());
        let tested = Vec::from_iter(tested.filter_map(Variable::latest_metric));
        let awaited = self.latest_metrics.iter().filter(|metric| awaits_all || !tested.contains(&metric.as_str()));
        self.awaited_metrics = awaited.cloned().collect();
    }

    #[inline]
    pub fn has_max_age(&self) -> bool {
        !self.ages.is_empty()
    }

    pub(super) fn lets_expire(&self, metric: &str) -> bool {
        self.ages.iter().any(|(name, _)| name == metric)
    }

    /// Whether any condition reads the device table.
    pub(super) fn uses_table(&self) -> bool {
        self.reads_table || self.is_selected_by_table
    }

    pub(super) fn conditions(&self) -> impl Iterator<Item = (&'static str, &Expression<Variable>)> {
        self.conditions.iter().flat_map(Conditions::iter).chain(self.only.iter().map(|only| ("only", only)))
    }

    /// Whether the rule already had this kind, these conditions and these ages for the metric.
    pub(crate) fn is_unchanged(&self, before: &Alarms, metric: Option<&str>) -> bool {
        fn texts(rule: &Rule) -> impl Iterator<Item = (&'static str, &str)> {
            rule.conditions().map(|(key, condition)| (key, condition.text()))
        }
        let Some(old) = before.watching(metric).find(|old| old.name == self.name) else { return false };
        old.kind == self.kind
            && texts(old).eq(texts(self))
            && old.ages == self.ages
            && old.awaited_metrics == self.awaited_metrics
    }

    /// The values of `silent`, `for`, `clear_for` and `max_age` that are set.
    fn waits_ms(&self) -> impl Iterator<Item = i64> {
        [self.wait_ms, self.clear_wait_ms].into_iter().filter(|wait_ms| *wait_ms > 0).chain(self.ages_ms())
    }

    fn ages_ms(&self) -> impl Iterator<Item = i64> {
        self.ages.iter().map(|(_, age_ms)| *age_ms)
    }

    /// When the rule raises and clears, for people: `value > -15 for 5m, until value < -17`.
    #[must_use]
    pub fn condition_text(&self) -> String {
        let lasting = |text: &str, wait_ms: i64| match wait_ms {
            0 => text.to_owned(),
            _ => format!("{text} for {}", Timespan::from_ms(wait_ms.unsigned_abs())),
        };
        let Some(Conditions { raise, clear }) = &self.conditions else { return lasting("silent", self.wait_ms) };
        let raise = lasting(raise.text(), self.wait_ms);
        match clear {
            Some(clear) => format!("{raise}, until {}", lasting(clear.text(), self.clear_wait_ms)),
            None => raise,
        }
    }

    pub fn has_filter(&self) -> bool {
        self.only.is_some()
    }

    fn has_deadline(&self) -> bool {
        self.waits_ms().next().is_some() && !matches!(self.kind, Kind::Windows(_))
    }

    fn outage_min_ms(&self) -> i64 {
        (self.waits_ms().min().unwrap_or(0) / OUTAGE_DIVISOR).max(OUTAGE_MIN_MS)
    }
}

/// The compiled `[[alarm]]` tables.
#[derive(Clone, Debug, Default)]
pub struct Alarms {
    pub(super) rules: Arc<[Rule]>,
    /// Whether some rule watches whole devices.
    has_device_rule: bool,
    /// Whether one of those is a `silent` rule.
    has_device_silence: bool,
    /// Each metric that is read as `latest`, in order, with a bit for each rule that reads it.
    readers: Vec<(String, u64)>,
    /// The metrics that rules watch, or `None` for all.
    watched_metrics: Option<Vec<String>>,
    /// The names of the `[[input.label]]` tables.
    pub(super) labels: Vec<String>,
    /// What the partition reads, if the cluster has several topics.
    pub(crate) source: Option<InputPartition>,
    /// All metrics, if the mapping names them.
    metrics: Option<BTreeSet<String>>,
    retention_ms: Option<i64>,
    /// The value of `input.alarm_retention`.
    pub(crate) extra_retention_ms: i64,
    pub(crate) is_retention_written: bool,
    /// Whether a subject with an open alarm is never forgotten.
    pub(crate) keeps_open_alarms: bool,
    /// Whether the ids of alarms on windows have a count of their own.
    pub(crate) counts_windows_apart: bool,
    longest_wait_ms: i64,
    pub(crate) has_max_age: bool,
    /// The number of rules with `only`.
    pub(crate) filters: usize,
    /// Whether some rule has another `sign_of_life` than the default.
    pub(crate) has_other_signs: bool,
    /// A longer gap in log time is an outage for some rule. `None` if no rule waits for log time.
    pub(crate) outage_min_ms: Option<i64>,
    pub(crate) dialect: Dialect,
    pub(crate) schema: Option<Arc<Schema>>,
    pub(crate) column_labels: ColumnLabels,
}

impl Alarms {
    /// The names of the labels that the alarms of a rule have.
    #[must_use]
    pub fn label_names(&self, rule: &Rule) -> BTreeSet<String> {
        self.labels.iter().chain(rule.labels.keys()).cloned().collect()
    }

    #[must_use]
    pub fn has_silence_rule(&self) -> bool {
        self.rules().iter().any(|rule| rule.kind == Kind::Silence)
    }

    pub(super) fn new(
        mut rules: Vec<Rule>,
        labels: Vec<String>,
        metrics: Option<BTreeSet<String>>,
        retention_ms: Option<i64>,
    ) -> Self {
        let outage_min_ms = rules.iter().filter(|rule| rule.has_deadline()).map(Rule::outage_min_ms).min();
        let has_device_rule = rules.iter().any(|rule| rule.watches(None));
        let has_device_silence = rules.iter().any(|rule| rule.watches(None) && rule.kind == Kind::Silence);
        let mut readers = BTreeMap::<_, u64>::new();
        for (index, rule) in (0..u64::BITS).zip(&mut rules) {
            rule.bit = 1 << index;
            rule.latest_metrics.iter().for_each(|metric| *readers.entry(metric.clone()).or_default() |= rule.bit);
        }
        let on_series = rules.iter().filter(|rule| !rule.watches(None));
        let watched_metrics =
            on_series.map(|rule| rule.metrics.clone()).collect::<Option<Vec<_>>>().map(|all| all.concat());
        let zones = rules.iter().flat_map(Rule::conditions).flat_map(|(_, it)| it.zones()).cloned().collect();
        let dialect = Dialect { refuses_zero_divisor: true, zones };
        Self {
            longest_wait_ms: rules.iter().flat_map(Rule::waits_ms).max().unwrap_or(0),
            has_other_signs: rules.iter().any(|rule| rule.sign_of_life != SignOfLife::NewReading),
            has_max_age: rules.iter().any(Rule::has_max_age),
            filters: rules.iter().filter(|rule| rule.has_filter()).count(),
            rules: rules.into(),
            has_device_rule,
            has_device_silence,
            readers: Vec::from_iter(readers),
            watched_metrics,
            labels,
            source: None,
            metrics,
            retention_ms,
            extra_retention_ms: EXTRA_RETENTION_MS,
            is_retention_written: false,
            keeps_open_alarms: false,
            counts_windows_apart: false,
            outage_min_ms,
            dialect,
            schema: None,
            column_labels: ColumnLabels::default(),
        }
    }

    /// See [`Rule::choose_awaited_metrics`].
    pub(crate) fn choose_awaited_metrics(&mut self, awaits_all: bool) {
        if self.has_latest_rule() {
            Arc::make_mut(&mut self.rules).iter_mut().for_each(|rule| rule.choose_awaited_metrics(awaits_all));
        }
    }

    /// Whether a rule on latest values has a `max_age` for this metric.
    pub(crate) fn lets_expire(&self, metric: &str) -> bool {
        self.has_max_age && self.rules_in(self.readers_of(metric)).any(|rule| rule.lets_expire(metric))
    }

    /// The values of `silent` and `max_age`.
    pub(crate) fn silences_ms(&self) -> impl Iterator<Item = i64> {
        self.waits_ms(Kind::Silence).chain(self.rules.iter().flat_map(Rule::ages_ms))
    }

    /// How long a silent subject is kept.
    pub(crate) fn kept_ms(&self, has_alarms: bool) -> i64 {
        match self.retention_ms {
            Some(retention_ms) if !has_alarms => retention_ms,
            retention_ms => retention_ms.unwrap_or(0) + self.extra_retention_ms + self.longest_wait_ms,
        }
    }

    /// The silence after which a subject that is still kept is dead.
    pub(super) fn dead_after_ms(&self) -> Option<i64> {
        self.retention_ms
    }

    pub(crate) fn rule(&self, name: &str) -> Option<&Rule> {
        self.rules.iter().find(|rule| *rule.name == *name)
    }

    /// Whether a `silent` rule watches subjects with this metric, of which the rules before need not have created all.
    pub(crate) fn adds_silence(&self, before: &Self, metric: Option<&str>) -> bool {
        let had_all = if metric.is_none() { before.has_device_silence } else { before.has_rule_for(metric) };
        self.watches(metric) && !had_all && self.watching(metric).any(|it| it.kind == Kind::Silence)
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// The rules that watch a series with this metric, or else a device.
    #[inline]
    pub(crate) fn watching<'a>(&'a self, metric: Option<&'a str>) -> impl Iterator<Item = &'a Rule> {
        self.rules.iter().filter(move |rule| rule.watches(metric))
    }

    /// Whether the subjects with this metric need [`super::Signs`].
    pub(crate) fn needs_signs(&self, metric: Option<&str>) -> bool {
        self.watching(metric).any(|rule| rule.sign_of_life != SignOfLife::NewReading)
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
        self.has_rule_for(metric) && metric.is_none_or(|metric| self.is_mapped(metric))
    }

    pub(super) fn is_mapped(&self, metric: &str) -> bool {
        self.metrics.as_ref().is_none_or(|all| all.contains(metric))
    }

    #[inline(always)]
    pub(crate) fn has_latest_rule(&self) -> bool {
        !self.readers.is_empty()
    }

    /// The metrics that rules read as `latest`, in order.
    pub(crate) fn latest_metrics(&self) -> impl Iterator<Item = &str> {
        self.readers.iter().map(|(metric, _)| metric.as_str())
    }

    /// Whether a reading of this metric creates the subject of its device.
    pub(crate) fn creates_device(&self, metric: &str) -> bool {
        self.has_device_silence || self.latest_index(metric).is_some()
    }

    /// The position of a metric in [`Self::latest_metrics`].
    #[inline]
    pub(crate) fn latest_index(&self, metric: &str) -> Option<usize> {
        self.readers.iter().position(|(name, _)| is_equal(name.as_bytes(), metric.as_bytes()))
    }

    /// A bit for each rule that reads this metric as `latest`.
    #[inline]
    pub(super) fn readers_of(&self, metric: &str) -> u64 {
        self.latest_index(metric).map_or(0, |index| self.readers[index].1)
    }

    pub(super) fn readers_of_any<'a>(&self, values: impl Iterator<Item = &'a Held>) -> u64 {
        values.fold(0, |readers, held| readers | self.readers_of(&held.metric))
    }

    /// The rules that have a bit in `readers`.
    #[inline]
    pub(super) fn rules_in(&self, readers: u64) -> impl Iterator<Item = &Rule> {
        self.rules.iter().enumerate().filter(move |(index, _)| readers >> index & 1 == 1).map(|(_, rule)| rule)
    }

    /// The values of `silent` or `for` in the rules of one kind.
    pub(crate) fn waits_ms(&self, kind: Kind) -> impl Iterator<Item = i64> {
        self.rules.iter().filter(move |rule| rule.kind == kind && rule.wait_ms > 0).map(|rule| rule.wait_ms)
    }

    pub(crate) fn shortest_wait_ms(&self) -> Option<i64> {
        self.rules.iter().flat_map(Rule::waits_ms).min()
    }

    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        canonical.number("input.alarm_retention", self.extra_retention_ms, EXTRA_RETENTION_MS);
        for Rule {
            name,
            kind,
            metrics,
            conditions,
            wait_ms,
            clear_wait_ms,
            sign_of_life,
            only,
            labels,
            summary,
            ages,
            ..
        } in self.rules()
        {
            canonical.text("alarm.name", name);
            canonical.number("alarm.kind", kind.code().into(), -1);
            canonical.number("alarm.wait", *wait_ms, 0);
            canonical.number("alarm.metrics", metrics.as_ref().map_or(0, |names| signed(names.len())), 0);
            metrics.iter().flatten().for_each(|metric| canonical.text("alarm.metric", metric));
            conditions
                .iter()
                .flat_map(Conditions::iter)
                .for_each(|(_, it)| canonical.text("alarm.condition", it.text()));
            canonical.number("alarm.clear_for", *clear_wait_ms, 0);
            canonical.number("alarm.sign_of_life", *sign_of_life as i64, 0);
            ages.iter().for_each(|(metric, ms)| canonical.text("alarm.max_age", &format!("{metric}={ms}")));
            only.iter().for_each(|only| canonical.text("alarm.only", only.text()));
            labels.iter().for_each(|(name, value)| canonical.text("alarm.label", &format!("{name}={value}")));
            summary.iter().for_each(|summary| canonical.text("alarm.summary", summary));
        }
    }
}

impl Kind {
    /// Whether a verdict comes with a reading, and holds until the next one.
    pub(crate) fn judges_readings(self) -> bool {
        matches!(self, Self::Readings | Self::Latest)
    }

    /// The number that stands for the kind in the changelog.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Silence => 0,
            Self::Readings => 1,
            Self::Windows(index) => 2 + index,
            Self::Latest => u8::MAX,
        }
    }

    pub(crate) fn from_code(code: u8) -> Self {
        match code {
            0 => Self::Silence,
            1 => Self::Readings,
            u8::MAX => Self::Latest,
            _ => Self::Windows(code - 2),
        }
    }
}
