//! Validates the configuration tables and compiles them into [`Settings`].

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use serde_json::Value;

use super::eras::Eras;
use super::output::OutputSettings;
use super::rules_version::RulesVersion;
use super::tables::{self, Tables};
use super::{Emit, Settings, SettingsError, WindowKind, fingerprint, window};
use crate::alarms;
use crate::devices::ColumnLabels;
use hotspare_readings::Input;
use hotspare_readings::checks::Errors;

/// A change needs two versions. Topics with mappings of their own need more.
const CACHED_MAX: usize = 4;

/// Remembers the last versions that it has compiled. Settings pass it on to those that they lead to, so that the partitions of a node
/// share one.
#[derive(Clone, Debug, Default)]
pub(super) struct Compiler(Arc<Mutex<VecDeque<(Tables, Settings)>>>);

impl Compiler {
    /// Omitted keys get the defaults of a new window.
    pub(super) fn compile(&self, written: &Tables) -> Result<Settings, Vec<SettingsError>> {
        let tables = &Tables { window: written.window.with_defaults(), ..written.clone() };
        let mut shared = tables.clone();
        if let Some(source) = &mut shared.source {
            source.partition = 0;
        }
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = cache.iter().position(|(known, _)| *known == shared).and_then(|index| cache.remove(index));
        let mut settings = match cached {
            Some((_, settings)) => settings,
            None => shared.compile_results()?,
        };
        cache.push_front((shared, settings.clone()));
        cache.truncate(CACHED_MAX);
        drop(cache);
        settings.source.clone_from(&tables.source);
        settings.alarms.source.clone_from(&tables.source);
        settings.compiler = self.clone();
        settings.written_windows = written.window.clone();
        settings.serialized = tables::write(tables);
        settings.record_rules(RulesVersion::of_program(&settings));
        Ok(settings)
    }

    pub(super) fn compile_stored(&self, tables: Value) -> Option<Settings> {
        self.compile(&Tables::from_stored(tables)?).ok()
    }
}

impl Settings {
    /// Compiles a JSON object with the members `input`, `window`, `output` and `alarm`. Errors are as for
    /// [`Settings::from_toml`].
    pub fn from_json(tables: Value) -> Result<Self, Vec<SettingsError>> {
        let error = |error: serde_json::Error| vec![SettingsError { key: String::new(), message: error.to_string() }];
        serde_json::from_value::<Tables>(tables).map_err(error)?.compile()
    }

    /// Compiles the result of [`Self::settings_json`], and shares the work with the other partitions of the node.
    pub(crate) fn compile_requested(&self, json: &str) -> Option<Self> {
        self.compiler.compile_stored(json.parse().ok()?)
    }
}

impl Tables {
    pub(super) fn compile(&self) -> Result<Settings, Vec<SettingsError>> {
        Compiler::default().compile(self)
    }

    fn compile_results(&self) -> Result<Settings, Vec<SettingsError>> {
        let mut errors = Errors::default();
        self.input.check_topics(&mut errors);
        if self.input.has_several_topics() { self.compile_topics(errors) } else { compile_topic(self, errors) }
    }
}

/// Compiles the settings of one topic. The caller serializes them.
pub(super) fn compile_topic(tables: &Tables, mut errors: Errors) -> Result<Settings, Vec<SettingsError>> {
    let Tables { input, window, output, alarm, devices, source } = tables;
    let input_settings = Input::compile(input, &mut errors);
    let outage_max = input.max_outage.as_ref().filter(|text| *text != "off");
    let outage_max_ms = outage_max.and_then(|text| errors.length_ms("input.max_outage", text));
    let window_settings = window::compile(window, &mut errors);
    let is_tiled = |kind| matches!(kind, WindowKind::Tumbling | WindowKind::Calendar);
    let windows: Vec<_> = window.0.iter().map(|section| (section.name.as_deref(), is_tiled(section.kind))).collect();
    let output_settings = OutputSettings::compile(output, &input.label, &windows, &mut errors);
    let schema = devices.compile(&mut errors);
    let context = alarms::Context {
        column_labels: ColumnLabels::compile(&input.label, schema.as_deref(), &mut errors),
        schema,
        topic: &input.topic,
        windows: windows.iter().map(|(name, _)| *name).collect(),
        aggregates: &output_settings.aggregates,
        metrics: input.fixed_metrics(),
        retention_ms: window_settings.as_ref().and_then(|(_, retention_ms)| *retention_ms),
    };
    let mut alarms = alarms::compile(alarm, &context, &mut errors);
    if let Some(text) = &input.alarm_retention
        && let Some(extra_ms) = errors.length_ms("input.alarm_retention", text)
    {
        alarms.extra_retention_ms = extra_ms;
        alarms.is_retention_written = true;
    }
    let has_kind = |kind| window.0.iter().any(|section| section.kind == kind);
    if has_kind(WindowKind::Session) && output.emit != Emit::Final {
        errors.add("output.emit", "must be \"final\" with session windows, because their bounds can still change");
    }
    if let Some(Input { settings, .. }) = &input_settings
        && has_kind(WindowKind::Calendar)
        && settings.time_min_ms < 0
    {
        let message = "calendar windows need times of 1970 or later, because older time zone data is unreliable";
        errors.add("input.limits.min_time", message);
    }
    match (input_settings, window_settings) {
        (Some(input_settings), Some((windows, retention_ms))) if errors.0.is_empty() => {
            let mut settings = Settings {
                topic: input.topic.clone(),
                source: source.clone(),
                has_several_topics: false,
                is_retired: false,
                input: input_settings,
                windows,
                written_windows: window.clone(),
                retention_ms,
                outage_max_ms,
                emit: output.emit,
                output: output_settings,
                dead_letter: output.dead_letter.clone(),
                alarms,
                hash: 0,
                settings_hash: 0,
                serialized: String::new(),
                history: Vec::new(),
                previous: OnceLock::new(),
                compiler: Compiler::default(),
                changes: 0,
                rules: RulesVersion::default(),
                eras: Eras::default(),
                series_since_ms: None,
                expired_until_ms: i64::MIN,
                given_up: None,
                cut_input: None,
            };
            settings.settings_hash = fingerprint::hash(&settings);
            Ok(settings)
        }
        _ => Err(errors.0),
    }
}

#[cfg(test)]
mod tests;
