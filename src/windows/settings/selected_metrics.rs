//! Finds names in `metrics = [...]` that match no metric.

use std::collections::BTreeSet;

use super::Semantics;

/// The number of metric names that a warning lists.
const LISTED_MAX: usize = 10;

impl Semantics {
    /// The names of all metrics, or `None` if names can come from the data.
    #[must_use]
    pub fn configured_metrics(&self) -> Option<BTreeSet<String>> {
        self.tables().input.fixed_metrics()
    }

    /// One warning for each name in a `metrics` setting that is not among `metrics`.
    #[must_use]
    pub fn metric_warnings(&self, metrics: &BTreeSet<String>) -> Vec<String> {
        let (tables, mut warnings) = (self.settings_json(), Vec::new());
        if self.has_several_topics {
            // Another topic may have the metric.
            return warnings;
        }
        let listed: Vec<_> = metrics.iter().take(LISTED_MAX).collect();
        let more = if metrics.len() > LISTED_MAX { " and more" } else { "" };
        for (aggregate, table) in tables["output"].as_object().into_iter().flatten() {
            let names = table["metrics"].as_array().into_iter().flatten().filter_map(|name| name.as_str());
            warnings.extend(names.filter(|name| !metrics.contains(*name)).map(|name| {
                format!(
                    "output.{aggregate}.metrics: {name:?} matches no metric, so it adds {aggregate} to no window. The metrics are \
                     {listed:?}{more}. Repair: correct the name"
                )
            }));
        }
        for alarm in self.tables().alarm {
            let (rule, names) = (&alarm.name, alarm.metrics.iter().flatten());
            warnings.extend(names.filter(|name| !metrics.contains(*name)).map(|name| {
                format!(
                    "alarm.{rule}.metrics: {name:?} matches no metric, so it raises no alarm. The metrics are {listed:?}{more}. \
                     Repair: correct the name"
                )
            }));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_metric_is_named_beside_the_real_ones() {
        let settings = |input: &str| {
            Semantics::from_toml(&format!(
                "[input]\ntopic = 't'\n{input}\n[output.increase]\nmetrics = ['value', 'kWh']"
            ))
            .unwrap()
        };
        let warnings = settings("").metric_warnings(&settings("").configured_metrics().unwrap());
        assert!(
            matches!(&warnings[..], [one] if one.starts_with("output.increase.metrics: \"kWh\"") && one.contains("[\"value\"]"))
        );
        for input in ["format = 'senml'", "value = [{ pointer = '/v', members = true }]"] {
            assert_eq!(settings(input).configured_metrics(), None);
        }
    }
}
