//! Finds settings that are valid, but probably mistakes. Released versions accepted them, so they are only warnings.

use std::collections::BTreeSet;

use hotspare_readings::checks::Advice;
use hotspare_readings::expression::{Names, Type};
use hotspare_readings::type_check::{SampledTypes, check_expressions};

use super::{Emit, OutputFormat, Settings, WindowKind};
use crate::alarms::{self, Kind};

impl Settings {
    /// The names of the metrics of all topics, or `None` if names can come from the data.
    fn configured_metrics(&self) -> Option<BTreeSet<String>> {
        let of_topics: Option<Vec<_>> = self.tables_of_topics().iter().map(|it| it.input.fixed_metrics()).collect();
        Some(of_topics?.into_iter().flatten().collect())
    }

    /// The warnings about all topics. `seen` holds the metrics that the data has named, if it is known.
    #[must_use]
    pub fn warnings(&self, seen: Option<BTreeSet<String>>) -> Vec<String> {
        let input = self.input_section();
        let mut warnings = Vec::new();
        for own in self.settings_of_topics() {
            let found = check_expressions(&own.input.settings, &input.topic_names());
            warnings.extend(found.into_iter().map(|warning| input.attribute(&own.topic, warning).to_string()));
            warnings.extend(own.input_section().warnings());
            warnings.extend(self.result_warnings(&own, self.metric_names(seen.clone(), false), &[]));
        }
        let mut known = BTreeSet::new();
        warnings.retain(|warning| known.insert(warning.clone()));
        warnings
    }

    /// Finds the rules that are right only if the devices report regularly, which the settings do not say.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let mut notes = BTreeSet::new();
        for own in self.settings_of_topics() {
            notes.extend(own.notes_on_own_rules());
        }
        Vec::from_iter(notes)
    }

    fn notes_on_own_rules(&self) -> impl Iterator<Item = String> {
        self.alarms.rules().iter().filter_map(|rule| match rule.kind {
            Kind::Readings => alarms::note_previous(rule),
            Kind::Windows(index) => {
                let window = &self.windows[usize::from(index)];
                if window.fill_ms.is_none() && !window.shape.is_session() {
                    alarms::note_without_fill(rule)
                } else {
                    None
                }
            }
            Kind::Silence | Kind::Latest => None,
        })
    }

    /// Checks the topic of a sample, with the types and the metrics that the sample has.
    #[must_use]
    pub fn sample_advice(&self, fields: &SampledTypes, labels: &[Type], metrics: Option<BTreeSet<String>>) -> Advice {
        let input = self.input_section();
        let found = fields.check(&input.topic_names()).into_iter();
        let mut warnings: Vec<_> = found.map(|warning| input.attribute(&self.topic, warning).to_string()).collect();
        warnings.extend(self.own_tables().input.warnings());
        warnings.extend(self.result_warnings(self, self.metric_names(metrics.clone(), true), labels));
        // These hold only if the sample has all metrics.
        let mut notes = self.result_warnings(self, self.metric_names(metrics, false), labels);
        notes.retain(|note| !warnings.contains(note));
        notes.extend(self.notes_on_own_rules());
        Advice { warnings, notes }
    }

    /// The configured metrics, or else those that were `seen` in the data.
    fn metric_names(&self, seen: Option<BTreeSet<String>>, may_lack_some: bool) -> Option<Names> {
        let configured = self.configured_metrics();
        let is_partial = may_lack_some && configured.is_none();
        // Another topic may have further metrics.
        let listed = configured.or(seen.filter(|_| !self.has_several_topics))?;
        Some(Names { title: "the metrics", listed, pattern: None, is_partial })
    }

    /// Checks `[output]`, and the rules of one topic's settings.
    fn result_warnings(&self, own: &Self, metrics: Option<Names>, labels: &[Type]) -> Vec<String> {
        let mut warnings = Vec::new();
        for (aggregate, table) in self.settings_json()["output"].as_object().into_iter().flatten() {
            for name in table["metrics"].as_array().into_iter().flatten().filter_map(|name| name.as_str()) {
                warnings.extend(metrics.iter().filter(|metrics| !metrics.contains(name)).map(|metrics| {
                    format!(
                        "output.{aggregate}.metrics: {name:?} matches no metric, so it adds {aggregate} to no window: {metrics}. \
                         Repair: correct the name"
                    )
                }));
            }
        }
        for (name, kind) in &self.aggregates().counter_kinds {
            warnings.extend(metrics.iter().filter(|metrics| !metrics.contains(name)).map(|metrics| {
                format!(
                    "{}: {name:?} matches no metric, so it has no effect: {metrics}. Repair: correct the name",
                    kind.key()
                )
            }));
        }
        if own.has_column_labels() && own.output.format == OutputFormat::Influx && own.emit != Emit::Final {
            warnings.push("input.label: a changed cell of the device table changes a tag, so InfluxDB keeps an open window twice. Repair: set output.emit = \"final\"".to_owned());
        }
        if let Some(zone) = &own.own_tables().input.time.zone
            && !matches!(zone.as_str(), "UTC" | "Etc/UTC")
            && self.tables().window.0.iter().any(|window| window.kind == WindowKind::Calendar && window.zone.is_none())
        {
            warnings.push(format!(
                "window.zone: a calendar window without a zone follows UTC, although input.time.zone is {zone:?}. Repair: write \
                 zone = {zone:?}, or zone = \"UTC\" if that is meant"
            ));
        }
        let topics = self.input_section().topic_names();
        let metrics_of_topics = Vec::from_iter(self.tables_of_topics().iter().map(|it| it.input.fixed_metrics()));
        for rule in own.alarms.rules() {
            warnings.extend(alarms::check_topics(rule, &metrics_of_topics));
            warnings.extend(alarms::check(rule, &topics, metrics.as_ref(), labels));
            if let Kind::Windows(index) = rule.kind
                && own.windows[usize::from(index)].fill_ms.is_none()
            {
                warnings.extend(alarms::check_without_fill(rule));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(text: &str) -> Vec<String> {
        Settings::from_toml(&format!("[input]\n{text}")).unwrap().warnings(None)
    }

    #[test]
    fn a_misspelt_metric_is_named_beside_the_real_ones() {
        let with =
            |input: &str| warnings(&format!("topic = 't'\n{input}\n[output.increase]\nmetrics = ['value', 'kWh']"));
        assert!(
            matches!(&with("")[..], [one] if one.starts_with("output.increase.metrics: \"kWh\"") && one.contains("[\"value\"]"))
        );
        for input in ["format = 'senml'", "value = [{ pointer = '/v', members = true }]"] {
            assert_eq!(with(input), [""; 0]);
        }
    }

    #[test]
    fn rules_that_need_regular_readings_get_a_note_and_no_warning() {
        let fill = "idle_close = '1h'\nfill = '7d'";
        for (window, rule, has_note) in [
            (fill, "raise = 'value > previous.value'", true),
            ("", "raise = 'window.increase > 0'\nfor = '3h'", true),
            (fill, "raise = 'window.increase > 0'\nfor = '3h'", false),
            ("", "raise = 'window.sum > 0'", false),
            ("", "raise = 'window.mean > 0'\nfor = '3h'", false),
        ] {
            let text =
                format!("[input]\ntopic = 't'\n[window]\n{window}\n[output.increase]\n[[alarm]]\nname = 'a'\n{rule}");
            let settings = Settings::from_toml(&text).unwrap();
            assert_eq!(settings.notes().concat().contains("window.fill"), has_note, "{text}");
            assert_eq!(settings.warnings(None), [""; 0]);
        }
    }

    #[test]
    fn names_are_checked_against_all_topics_and_each_mapping_is_checked() {
        let found = warnings(
            r#"topics = ["a", "b"]
            topic_pattern = "site-.*"
            override.b.value = [{ name = "celsius", expression = "body.f * (5 / 9)" }]
            [[alarm]]
            name = "right"
            raise = 'topic in ["b", "site-7"] && metric == "celsius"'
            [[alarm]]
            name = "wrong"
            summary = "{{ $labels.device }} is warm"
            metrics = ["value", "valeu"]
            raise = 'topic == "site7" || metric == "celsius"'"#,
        );
        let wanted = [
            "alarm.wrong.metrics: \"valeu\" matches no metric",
            "alarm.wrong.summary: is plain text",
            "topic is never \"site7\"",
            "metric is never \"celsius\": the rule's metrics",
            "input.override.b.value[0].expression: column 13",
        ];
        assert!(
            found.len() == 5 && found.iter().zip(wanted).all(|(found, wanted)| found.contains(wanted)),
            "{found:#?}"
        );
    }
}
