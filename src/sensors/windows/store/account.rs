//! Says what the settings make of a sample, for `hotspare try` and `config init`.

mod counters;
mod silence;

use std::sync::Arc;

use hotspare_readings::{Advice, InputRecord, Review, Row};
use hotspare_types::sensors::DeviceTroubles;
use hotspare_types::{PartitionId, printable};

use super::Store;
use crate::alarms::{Kind, Rule};
use crate::settings::Semantics;

/// A longer name does not widen its column.
const NAME_WIDTH_MAX: usize = 48;

pub struct Account {
    semantics: Arc<Semantics>,
    review: Review,
}

impl Account {
    #[must_use]
    pub fn new(semantics: &Arc<Semantics>) -> Self {
        let labels = semantics.aggregates().labels.iter().map(|label| label.plain.clone());
        Self { semantics: Arc::clone(semantics), review: Review::new(semantics.input(), labels) }
    }

    /// Call this before the store applies the record. Records after a change of the settings are left out.
    pub fn add(&mut self, store: &mut Store, partition: PartitionId, record: &InputRecord<'_>) {
        store.engine.count_matches();
        if store.semantics.settings_hash() == self.semantics.settings_hash() {
            self.review.add(&mut store.reader, partition, record);
        }
    }

    pub(crate) fn review(&self) -> &Review {
        &self.review
    }

    /// The lines of a table with each field, filter, label, metric, counter and rule.
    #[must_use]
    pub fn table(&self, stores: &[&Store]) -> Vec<String> {
        let mut rows = vec![Row { kind: "KIND", name: "NAME".to_owned(), result: "IN THE SAMPLE".to_owned() }];
        rows.extend(self.review.rows());
        rows.extend(counters::rows(&self.review, &self.semantics));
        rows.extend(self.semantics.alarms().rules().iter().map(|rule| rule_row(rule, stores)));
        let widths = rows.iter().map(|row| printable(&row.name).chars().count());
        let width = widths.filter(|width| *width <= NAME_WIDTH_MAX).max().unwrap_or(0);
        rows.iter()
            .map(|Row { kind, name, result }| format!("{kind:7}  {:width$}  {result}", printable(name)))
            .collect()
    }

    #[must_use]
    pub fn advice(&self, stores: &[&Store]) -> Advice {
        let mut advice = self.semantics.sample_advice(&self.review);
        self.review.advise(&mut advice);
        counters::advise(&self.review, &self.semantics, &mut advice);
        let mut troubles = DeviceTroubles::default();
        stores.iter().for_each(|store| troubles.merge(&store.engine.device_troubles(&store.semantics)));
        advice.notes.extend(troubles.describe_low_counters());
        for rule in self.semantics.alarms().rules() {
            silence::advise(&self.review, rule, raised(rule, stores), &mut advice);
            if let Some(first) = stores.iter().find_map(|it| it.engine.alarms().failures(&rule.name)?.first.as_ref()) {
                advice.warnings.push(format!(
                    "alarm {} could not be evaluated {} times; the first error was: {first}. Such readings neither raise nor \
                     clear the alarm",
                    rule.name,
                    failures(rule, stores)
                ));
            }
        }
        advice
    }
}

fn failures(rule: &Rule, stores: &[&Store]) -> u64 {
    stores.iter().filter_map(|store| store.engine.alarms().failures(&rule.name)).map(|it| it.count).sum()
}

fn raised(rule: &Rule, stores: &[&Store]) -> u64 {
    stores.iter().map(|store| store.engine.alarms().matches(&rule.name).raised).sum()
}

fn rule_row(rule: &Rule, stores: &[&Store]) -> Row {
    let all = || stores.iter().map(|store| store.engine.alarms().matches(&rule.name));
    let mut result = format!("{} raised", raised(rule, stores));
    if rule.kind != Kind::Silence {
        result += &format!(
            "; matches {} of {} {}, fails on {}",
            all().map(|it| it.matched).sum::<u64>(),
            all().map(|it| it.evaluated).sum::<u64>(),
            if rule.kind == Kind::Readings { "readings" } else { "windows" },
            failures(rule, stores)
        );
    }
    Row { kind: "rule", name: rule.name.to_string(), result }
}
