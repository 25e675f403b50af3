//! The settings of a cluster with several input topics. SEMANTICS 10.
//!
//! Each partition records the tables of all topics, so that a new partition can take its settings from partition 0, and compiles
//! those of its own topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_readings::checks::Errors;
use hotspare_types::InputPartition;
use xxhash_rust::xxh3::xxh3_64;

use super::compile::compile_topic;
use super::tables::{self, Tables};
use super::{Difference, InputSection, Settings, SettingsError};
use crate::alarms::TableUse;

impl Tables {
    /// The tables of a cluster that reads this topic alone. A retired topic has no alarms.
    pub(super) fn for_topic(&self, topic: &str) -> Result<Self, SettingsError> {
        let alarm = if self.input.is_retired(topic) { Vec::new() } else { self.alarm.clone() };
        let (window, output) = (self.window.clone(), self.output.clone());
        Ok(Self {
            input: self.input.for_topic(topic)?,
            window,
            output,
            alarm,
            devices: self.devices.clone(),
            source: None,
        })
    }

    /// Compiles the settings of the source's topic. Without a source, checks those of all topics and returns the first.
    pub(super) fn compile_topics(&self, mut errors: Errors) -> Result<Settings, Vec<SettingsError>> {
        let own = self.source.as_ref().map(|source| source.topic.as_str());
        let compile = |topic: &str| {
            let tables = Self { source: self.source.clone(), ..self.for_topic(topic).map_err(|error| vec![error])? };
            let mut errors = Errors::default();
            if let Some(index) = tables.input.label.iter().position(|label| label.name == "topic") {
                errors.add(
                    &format!("input.label[{index}].name"),
                    "\"topic\" is already an output field: choose another name",
                );
            }
            compile_topic(&tables, errors)
                .map_err(|all| all.into_iter().map(|it| self.input.attribute(topic, it)).collect())
        };
        let mut first = None;
        for topic in own.map_or_else(|| self.input.sample_topics(), |topic| vec![topic]) {
            match compile(topic) {
                Ok(settings) => first = first.or(Some(settings)),
                Err(found) => errors.0.extend::<Vec<_>>(found),
            }
        }
        let mut settings = first.filter(|_| errors.0.is_empty()).ok_or(errors.0)?;
        settings.has_several_topics = true;
        settings.is_retired = own.is_some_and(|topic| self.input.is_retired(topic));
        settings.settings_hash = xxh3_64(tables::write(&Self { source: None, ..self.clone() }).as_bytes());
        Ok(settings)
    }
}

impl Settings {
    /// Whether `input.topics` or `input.topic_pattern` selects the input.
    #[must_use]
    pub fn has_several_topics(&self) -> bool {
        self.has_several_topics
    }

    /// With several topics: what the partition with these settings reads. Settings from a configuration file have no source.
    #[inline]
    #[must_use]
    pub fn source(&self) -> Option<&InputPartition> {
        self.source.as_ref()
    }

    /// Whether the partition's topic is in `input.retired`.
    #[inline]
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Whether the cluster has alarms, even if this partition is retired.
    #[must_use]
    pub fn has_alarm_rules(&self) -> bool {
        !self.tables().alarm.is_empty()
    }

    /// The labels of each alarm rule of the cluster, by its name.
    #[must_use]
    pub fn alarm_labels(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        self.tables().alarm.into_iter().map(|rule| (rule.name, rule.labels)).collect()
    }

    /// The `[input]` table, with all topics.
    #[must_use]
    pub fn input_section(&self) -> InputSection {
        self.tables().input
    }

    /// The tables as they apply to the partition's own topic.
    pub(super) fn own_tables(&self) -> Tables {
        self.tables_of(&self.topic)
    }

    pub(super) fn tables_of(&self, topic: &str) -> Tables {
        let tables = self.tables();
        if self.has_several_topics { tables.for_topic(topic).unwrap_or(tables) } else { tables }
    }

    /// The tables of one topic for each mapping that can apply.
    pub(super) fn tables_of_topics(&self) -> Vec<Tables> {
        let tables = self.tables();
        if !self.has_several_topics {
            return vec![tables];
        }
        // A retired topic may stand for others with the same mapping, which have the alarms.
        let of_topic = |topic| Some(Tables { alarm: tables.alarm.clone(), ..tables.for_topic(topic).ok()? });
        tables.input.sample_topics().into_iter().filter_map(of_topic).collect()
    }

    #[must_use]
    pub fn table_use(&self) -> TableUse {
        TableUse(self.settings_of_topics().iter().map(|own| own.alarms().clone()).collect())
    }

    pub(super) fn settings_of_topics(&self) -> Vec<Self> {
        if !self.has_several_topics {
            return vec![self.clone()];
        }
        self.tables_of_topics().iter().filter_map(|tables| tables.compile().ok()).collect()
    }

    /// The settings of a partition that reads this input, without a change history. An error explains the refusal.
    pub fn for_input(self: &Arc<Self>, input: &InputPartition) -> Result<Arc<Self>, String> {
        let (tables, topic) = (self.tables(), &input.topic);
        if !tables.input.selector()(topic) && !tables.input.is_retired(topic) {
            return Err(format!(
                "the settings do not have the input topic {topic:?}. Repair: add it to input.topics, or to input.retired if it \
                 is no longer to be read"
            ));
        }
        if !self.has_several_topics {
            return Ok(Arc::clone(self));
        }
        let compiled = self.compiler.compile(&Tables { source: Some(input.clone()), ..tables });
        let settings =
            compiled.map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?;
        settings.with_rules(self.rules.clone()).map(Arc::new).ok_or_else(|| "the rules are unknown".to_owned())
    }

    /// The difference that would take its topic away from a partition, or bring a retired one back.
    pub(super) fn topic_conflict(&self, wanted: &Self) -> Option<Difference> {
        let (old, new) = (self.input_section(), wanted.input_section());
        let differ = |key: &str, old: &[String], new: &[String]| {
            Some(Difference { key: key.to_owned(), one: Some(format!("{old:?}")), other: Some(format!("{new:?}")) })
        };
        if new.is_retired(&self.topic) {
            None
        } else if self.is_retired {
            differ("input.retired", &old.retired, &new.retired)
        } else if wanted.has_several_topics && new.selector()(&self.topic) {
            None
        } else {
            differ("input.topics", std::slice::from_ref(&self.topic), &new.topics)
        }
    }
}

#[cfg(test)]
mod tests;
