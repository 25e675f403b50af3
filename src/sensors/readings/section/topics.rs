//! Several input topics: which topics `[input]` selects, and the settings of each.

use regex_lite::Regex;
use serde_json::{Map, Value, json};

use crate::checks::{Errors, SettingsError};
use crate::expression::Names;
use crate::section::InputSection;

/// The keys that concern all topics together.
const SHARED_KEYS: [&str; 7] =
    ["topic", "topics", "topic_pattern", "retired", "adopt_automatically", "override", "start"];

/// Whether Kafka accepts this name for a topic.
#[must_use]
pub fn is_topic_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=249).contains(&name.len()) && name != "." && name != ".." && name.bytes().all(is_legal)
}

fn whole_match(pattern: &str) -> Result<Regex, regex_lite::Error> {
    Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")))
}

impl SettingsError {
    /// The same error, for a key of `[input.override.NAME]`.
    pub(crate) fn in_override(self, name: &str) -> Self {
        Self { key: self.key.replacen("input.", &format!("input.override.{name}."), 1), ..self }
    }
}

impl InputSection {
    /// Whether `topics` or `topic_pattern` selects the input, even if that is one topic.
    #[must_use]
    pub fn has_several_topics(&self) -> bool {
        !self.topics.is_empty() || self.topic_pattern.is_some()
    }

    #[must_use]
    pub fn is_retired(&self, topic: &str) -> bool {
        self.retired.iter().any(|name| name == topic)
    }

    /// Returns a test of whether a topic is to be read.
    pub fn selector(&self) -> impl Fn(&str) -> bool {
        let pattern = self.topic_pattern.as_deref().and_then(|pattern| whole_match(pattern).ok());
        move |topic| {
            let is_listed = self.topic == topic || self.topics.iter().any(|name| name == topic);
            (is_listed || pattern.as_ref().is_some_and(|pattern| pattern.is_match(topic))) && !self.is_retired(topic)
        }
    }

    /// The values that the variable `topic` can have.
    #[must_use]
    pub fn topic_names(&self) -> Names {
        let named = self.topics.iter().chain(&self.retired).chain([&self.topic]);
        Names {
            title: "the input topics",
            is_partial: false,
            listed: named.filter(|name| !name.is_empty()).cloned().collect(),
            pattern: self.topic_pattern.as_deref().and_then(|pattern| whole_match(pattern).ok()),
        }
    }

    /// The table with the topic's name, or else the first whose pattern matches.
    fn override_of(&self, topic: &str) -> Option<(&String, &Map<String, Value>)> {
        let matches = |key: &str| !is_topic_name(key) && whole_match(key).is_ok_and(|pattern| pattern.is_match(topic));
        self.overrides.get_key_value(topic).or_else(|| self.overrides.iter().find(|(key, _)| matches(key)))
    }

    /// Not generic, so that this large deserializer is compiled only here.
    pub fn from_json(table: Value) -> serde_json::Result<Self> {
        serde_json::from_value(table)
    }

    /// The settings of a cluster that reads this topic alone, in the same way.
    pub fn for_topic(&self, topic: &str) -> Result<Self, SettingsError> {
        let Value::Object(mut table) = json!(self) else { return Ok(self.clone()) };
        table.retain(|key, _| key == "start" || !SHARED_KEYS.contains(&key.as_str()));
        table.insert("topic".to_owned(), topic.into());
        let (name, own) = self.override_of(topic).unzip();
        table.extend(own.cloned().unwrap_or_default());
        Self::from_json(Value::Object(table)).map_err(|error| SettingsError {
            key: format!("input.override.{}", name.map_or(topic, String::as_str)),
            message: error.to_string(),
        })
    }

    /// Attributes an error in the settings of [`Self::for_topic`] to the table that has the key.
    #[must_use]
    pub fn attribute(&self, topic: &str, error: SettingsError) -> SettingsError {
        let key = error.key.strip_prefix("input.").and_then(|rest| rest.split(['.', '[']).next());
        match self.override_of(topic) {
            Some((name, table)) if key.is_some_and(|key| table.contains_key(key)) => error.in_override(name),
            Some((name, _)) => {
                SettingsError { message: format!("with [input.override.{name:?}]: {}", error.message), ..error }
            }
            None => error,
        }
    }

    /// One topic for each mapping that can apply. A pattern stands for its topics.
    #[must_use]
    pub fn sample_topics(&self) -> Vec<&str> {
        let named = self.topics.iter().chain(&self.retired).chain(&self.topic_pattern).chain(self.overrides.keys());
        let mut topics: Vec<&str> = Vec::new();
        for topic in named {
            if topics.iter().all(|other| self.override_of(other) != self.override_of(topic)) {
                topics.push(topic);
            }
        }
        topics
    }

    /// Checks the keys that select topics.
    pub fn check_topics(&self, errors: &mut Errors) {
        if !self.has_several_topics() {
            let keys = [("override", !self.overrides.is_empty()), ("retired", !self.retired.is_empty())];
            for (key, is_set) in keys {
                errors.out_of_place(&format!("input.{key}"), is_set, "input.topics or input.topic_pattern");
            }
            return;
        }
        if !self.topic.is_empty() {
            errors.add(
                "input.topic",
                format!("cannot be combined with topics or topic_pattern; move {:?} into input.topics", self.topic),
            );
        }
        for (key, names) in [("input.topics", &self.topics), ("input.retired", &self.retired)] {
            for name in names.iter().filter(|name| !is_topic_name(name)) {
                errors.add(
                    key,
                    format!("{name:?} is not a valid topic name; input.topic_pattern takes a regular expression"),
                );
            }
        }
        if let Some(Err(error)) = self.topic_pattern.as_deref().map(whole_match) {
            errors.add(
                "input.topic_pattern",
                format!("is not a regular expression: {error}. To match any text, write .*"),
            );
        }
        let is_selected = self.selector();
        for (name, table) in &self.overrides {
            let key = format!("input.override.{name}");
            if is_topic_name(name) && !is_selected(name) && !self.is_retired(name) {
                errors.add(&key, "names no input topic; correct the name, or add it to input.topics");
            } else if let Err(error) = whole_match(name) {
                errors.add(&key, format!("is neither a topic name nor a regular expression: {error}"));
            }
            for shared in SHARED_KEYS.into_iter().filter(|shared| table.contains_key(*shared)) {
                errors.add(&format!("{key}.{shared}"), "applies to all topics; move it to [input]");
            }
        }
    }
}
