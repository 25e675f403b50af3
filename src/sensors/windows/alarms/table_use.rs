//! What the rules make of the device table, for the summary of a change.

use std::collections::BTreeMap;

use hotspare_readings::expression::{Budget, Evaluated, Expression, Failure, RecordBudget, Scope, Value};
use jiff::tz::TimeZone;

use super::condition::{Evaluation, Inputs, Variable};
use super::rules::{Alarms, Rule};
use crate::devices::{Column, Row};

/// The rules of each input topic.
#[derive(Clone, Debug, Default)]
pub struct TableUse(pub(crate) Vec<Alarms>);

/// Knows a device and its row, but no series and no reading.
struct RowScope<'a>(Evaluation<'a>);

impl<'a> Scope<'a, Variable> for RowScope<'a> {
    fn get(&self, variable: &Variable, budget: &mut Budget) -> Option<Evaluated<'a>> {
        if *variable == Variable::Metric { None } else { self.0.get(variable, budget) }
    }

    fn has(&self, variable: &Variable) -> bool {
        self.0.has(variable)
    }

    fn zones(&self) -> &[TimeZone] {
        self.0.zones()
    }

    fn refuses_zero_divisor(&self) -> bool {
        self.0.refuses_zero_divisor()
    }
}

impl TableUse {
    fn rules(&self) -> impl Iterator<Item = (&Alarms, &Rule)> {
        self.0.iter().flat_map(|alarms| alarms.rules().iter().map(move |rule| (alarms, rule)))
    }

    /// The columns that the rules read, also through a label.
    #[must_use]
    pub fn columns(&self) -> Vec<&Column> {
        self.columns_read_by(|_| true)
    }

    #[must_use]
    pub fn raise_and_clear_columns(&self) -> Vec<&Column> {
        self.columns_read_by(|key| key != "only")
    }

    fn columns_read_by(&self, is_wanted: fn(&str) -> bool) -> Vec<&Column> {
        let mut columns = BTreeMap::new();
        for (alarms, rule) in self.rules() {
            let conditions = rule.conditions().filter(|(key, _)| is_wanted(key));
            for variable in conditions.flat_map(|(_, condition)| condition.variables()) {
                let column = match variable {
                    Variable::Cell(column) => Some(&**column),
                    Variable::Label(index) => alarms.column_labels.column(*index),
                    _ => None,
                };
                columns.extend(column.map(|column| (&column.name, column)));
            }
        }
        columns.into_values().collect()
    }

    /// Whether a rule that could raise an alarm for the device with its old row cannot do so with the new one, whatever it sends.
    #[must_use]
    pub fn mutes(&self, device: &str, old: Row<'_>, new: Row<'_>) -> bool {
        let mut rules = self.rules().filter(|(_, rule)| rule.uses_table());
        rules.any(|(alarms, rule)| is_muted(alarms, rule, device, new) && !is_muted(alarms, rule, device, old))
    }

    /// Whether the alarms of a device get another label.
    #[must_use]
    pub fn relabels(&self, old: Row<'_>, new: Row<'_>) -> bool {
        let with_rules = self.0.iter().filter(|alarms| !alarms.is_empty());
        with_rules
            .flat_map(|alarms| alarms.column_labels.columns())
            .any(|column| old.value(column) != new.value(column))
    }
}

fn is_muted(alarms: &Alarms, rule: &Rule, device: &str, row: Row<'_>) -> bool {
    let inputs = Inputs { device, row, labels: &alarms.column_labels.filled(&[], row), ..Inputs::default() };
    let scope = RowScope(Evaluation { inputs, dialect: &alarms.dialect, budget: &RecordBudget::default() });
    let is_column_label = |name: &str| {
        let index = alarms.labels.iter().position(|label| name.strip_prefix("labels.") == Some(label));
        index.is_some_and(|index| alarms.column_labels.has(index))
    };
    let is_never_true = |condition: &Expression<Variable>| match condition.evaluate(&scope, &mut Budget::default()) {
        Ok(value) => value == Value::Bool(false),
        Err(Failure::Absent(name)) => is_column_label(&name),
        Err(_) => false,
    };
    rule.only.iter().chain(rule.conditions.iter().map(|conditions| &conditions.raise)).any(is_never_true)
}
