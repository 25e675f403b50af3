//! Says what the settings make of a sample, for `hotspare try` and `config init`.

mod counters;
mod silence;

use std::collections::BTreeSet;
use std::sync::Arc;

use hotspare_readings::InputRecord;
use hotspare_readings::checks::Advice;
use hotspare_types::sensors::DeviceTroubles;
use hotspare_types::{PartitionId, printable};
use hotspare_windows::alarms::{Kind, Rule};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::{RuleCounts, Store};

use crate::review::{Review, Row};

/// A longer name does not widen its column.
const NAME_WIDTH_MAX: usize = 48;

pub(crate) struct Account {
    settings: Arc<Settings>,
    review: Review,
}

impl Account {
    #[must_use]
    pub(crate) fn new(settings: &Arc<Settings>) -> Self {
        let labels = settings.aggregates().labels.iter().map(|label| label.plain.clone());
        Self { settings: Arc::clone(settings), review: Review::new(settings.input(), labels) }
    }

    /// Call this before the store applies the record. Records after a change of the settings are left out.
    pub(crate) fn add(&mut self, store: &mut Store, partition: PartitionId, record: &InputRecord<'_>) {
        store.count_matches();
        if store.settings().settings_hash() == self.settings.settings_hash() {
            self.review.add(store.reader(), partition, record);
        }
    }

    pub(crate) fn review(&self) -> &Review {
        &self.review
    }

    pub(crate) fn review_mut(&mut self) -> &mut Review {
        &mut self.review
    }

    /// For a file whose order need not be that of a topic.
    #[must_use]
    pub(crate) fn order_note(&self) -> Option<String> {
        let rules = self.settings.alarms().rules();
        let rule = rules.iter().find(|rule| self.review.is_out_of_order(&rule.latest_metrics))?;
        Some(format!(
            "the file is sorted by metric or has the newest record first, so alarm {} does not see the values that belong together. \
             Repair: add --own-time",
            rule.name
        ))
    }

    /// The lines of a table with each field, filter, label, metric, counter and rule.
    #[must_use]
    pub(crate) fn table(&self, stores: &[&Store]) -> Vec<String> {
        let mut rows = vec![Row { kind: "KIND", name: "NAME".to_owned(), result: "IN THE SAMPLE".to_owned() }];
        rows.extend(self.review.rows());
        rows.extend(counters::rows(&self.review, &self.settings));
        rows.extend(self.settings.alarms().rules().iter().map(|rule| rule_row(rule, stores)));
        let widths = rows.iter().map(|row| printable(&row.name).chars().count());
        let width = widths.filter(|width| *width <= NAME_WIDTH_MAX).max().unwrap_or(0);
        rows.iter()
            .map(|Row { kind, name, result }| format!("{kind:7}  {:width$}  {result}", printable(name)))
            .collect()
    }

    #[must_use]
    pub(crate) fn advice(&self, stores: &[&Store]) -> Advice {
        let named = self.settings.alarms().rules().iter().flat_map(|rule| rule.named_metrics());
        let booleans = BTreeSet::from_iter(named.filter(|metric| self.review.needs_booleans(metric)));
        let mut metrics = self.review.metrics();
        if let Some(metrics) = &mut metrics {
            // These names are right, so they must not be reported as misspelt.
            metrics.extend(booleans.iter().map(|metric| (*metric).to_owned()));
        }
        let mut advice = self.settings.sample_advice(self.review.types(), &self.review.label_types(), metrics);
        for metric in booleans {
            advice.warnings.push(format!(
                "metric {metric:?} is true or false, so it is not read and no rule sees it. Repair: set booleans = true in [input]"
            ));
        }
        self.review.advise(&mut advice);
        counters::advise(&self.review, &self.settings, &mut advice);
        let mut troubles = DeviceTroubles::default();
        stores.iter().for_each(|store| troubles.merge(&store.device_troubles()));
        advice.notes.extend(troubles.describe_low_counters());
        advice.notes.extend(troubles.describe_valueless());
        for (rule, devices) in &troubles.incomplete {
            let list = if devices.split_device().is_some() { &mut advice.warnings } else { &mut advice.notes };
            list.push(devices.describe(rule));
        }
        for rule in self.settings.alarms().rules() {
            let counts = counts(rule, stores);
            silence::advise(&self.review, rule, counts.raised, &mut advice);
            if let Some(first) = counts.first_failure {
                advice.warnings.push(format!(
                    "alarm {} could not be evaluated {} times; the first error was: {first}. Such readings neither raise nor \
                     clear the alarm",
                    rule.name,
                    counts.failed
                ));
            }
        }
        advice
    }
}

fn counts(rule: &Rule, stores: &[&Store]) -> RuleCounts {
    let mut sum = RuleCounts::default();
    for counts in stores.iter().map(|store| store.rule_counts(&rule.name)) {
        sum.evaluated += counts.evaluated;
        sum.matched += counts.matched;
        sum.raised += counts.raised;
        sum.failed += counts.failed;
        sum.first_failure = sum.first_failure.or(counts.first_failure);
    }
    sum
}

fn rule_row(rule: &Rule, stores: &[&Store]) -> Row {
    let RuleCounts { evaluated, matched, raised, failed, .. } = counts(rule, stores);
    let mut result = format!("{raised} raised");
    let unit = match rule.kind {
        Kind::Silence => None,
        Kind::Readings => Some("readings"),
        Kind::Latest => Some("changes"),
        Kind::Windows(_) => Some("windows"),
    };
    if let Some(unit) = unit {
        result += &format!("; matches {matched} of {evaluated} {unit}, fails on {failed}");
    }
    Row { kind: "rule", name: rule.name.to_string(), result }
}
