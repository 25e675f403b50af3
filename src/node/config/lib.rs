//! Loads the configuration from a TOML file, environment variables and flags, and reports all errors at once.
//!
//! A `--set` flag overrides a variable, a variable overrides the file, and the file overrides the default.
//! Each value keeps its [`Origin`], so an error names the line, the variable or the flag.
//!
//! ```text
//! file, HOTSPARE_* variables, --set --> source.rs --> read.rs --> Sections --+--> validation.rs ------+--> Config
//!                                       merges        deserializes           +--> Settings::compile --+    or ConfigErrors
//! ```
//!
//! Begin with [`sections`], the only source of the keys, their types and their defaults. Then read [`load`] in this file.
//! The settings, which define the results, belong to `hotspare-windows` and `hotspare-readings`. [`Config`] holds them compiled.
//!
//! - `validation.rs` checks ranges and the relations between keys. `risks.rs` warns of valid values that expose secrets or have no effect.
//! - `kafka_options.rs` converts the configuration into the options of the Kafka client.
//! - `http_client.rs` builds the client for an HTTP endpoint, such as a schema registry or a webhook, with TLS and authentication.
//! - `tables.rs` reads a part of a configuration, for commands that run before there is a cluster.
//!
//! The doc comments of the sections are text for users. The tests in `settings_page.rs` and `chart_schema.rs` generate
//! `docs/reference/settings.md` and the Helm chart's schema from them.

mod error;
mod http_client;
mod kafka_options;
mod read;
mod risks;
pub mod sections;
mod source;
mod tables;
mod validation;

#[cfg(test)]
mod chart_schema;
#[cfg(test)]
mod settings_page;
#[cfg(test)]
mod tests;

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use error::{ConfigError, ConfigErrors, Origin};
pub use hotspare_types::units::{ByteSize, Timespan, UnitError};
use hotspare_types::{InputPartition, PartitionId, text_file};
use hotspare_windows::settings::Settings;
pub use http_client::{FileError, HttpClient, read_setting_file};
pub use sections::{KafkaSection, Properties, Property, SecretError, Sections};
use serde::Serialize;
use source::{Sources, path_of};
pub use tables::{parse_settings, parse_settings_file, parse_tables};
pub use validation::PropertyValidator;

/// The configuration file if `--config` is not given.
pub const DEFAULT_PATH: &str = "/etc/hotspare/hotspare.toml";
/// The prefix of environment variables. Two underscores separate the levels of a key.
pub const VARIABLE_PREFIX: &str = "HOTSPARE_";
/// The default port for connections between nodes.
pub const PEERS_PORT: u16 = 7400;

/// Obsolete settings. They are still accepted so that old configurations stay valid.
const WITHOUT_EFFECT: [&str; 7] = [
    "auth.certificates",
    "auth.write",
    "drill.probe",
    "failover.fence_handles",
    "failover.fence_hedge_after",
    "failover.fencing",
    "replication.fetch_wait",
];

/// A validated configuration with derived defaults filled in. Dereferences to its [`Sections`].
#[derive(Clone, Debug)]
pub struct Config {
    path: Option<PathBuf>,
    /// The `--set` flags.
    sets: Vec<String>,
    validator: PropertyValidator,
    sections: Sections,
    settings: Arc<Settings>,
    effective_settings: Vec<EffectiveSetting>,
}

/// One setting as `config check --show-origin` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// The key, such as `failover.suspect_after`.
    pub key: String,
    /// The value as TOML, with secrets redacted.
    pub value: String,
    pub origin: Origin,
}

impl Deref for Config {
    type Target = Sections;

    fn deref(&self) -> &Sections {
        &self.sections
    }
}

impl Config {
    /// The compiled `[input]`, `[window]`, `[output]`, `[devices]` and `[[alarm]]`.
    #[must_use]
    pub fn settings(&self) -> &Arc<Settings> {
        &self.settings
    }

    /// The configuration file, if there is one.
    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Loads the same file again, with the same flags and the environment of the process.
    pub fn reload(&self) -> Result<Self, ConfigErrors> {
        load_with_validator(self.path(), std::env::vars(), &self.sets, self.validator)
    }

    /// A copy with other [`Self::settings`].
    #[must_use]
    pub fn with_settings(&self, settings: Arc<Settings>) -> Self {
        Self { settings, ..self.clone() }
    }

    /// A copy with the settings of one partition, whose `[input]` has that partition's topic alone.
    #[must_use]
    pub fn for_partition(&self, settings: Arc<Settings>) -> Self {
        let input = settings.input_section().for_topic(settings.topic()).unwrap_or_else(|_| self.input.clone());
        Self { sections: Sections { input, ..self.sections.clone() }, ..self.with_settings(settings) }
    }

    /// Like [`Self::for_partition`], with the configured settings. An error says why they do not apply to this input.
    pub fn for_input(&self, input: &InputPartition) -> Result<Self, String> {
        self.settings.for_input(input).map(|settings| self.for_partition(settings))
    }

    /// What a command in a message must end with to use the same file: ` --config FILE`, quoted for a shell, or nothing.
    #[must_use]
    pub fn flag(&self) -> String {
        match self.path.as_deref().map(Path::to_string_lossy).filter(|path| path != DEFAULT_PATH) {
            None => String::new(),
            Some(path) if path.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it)) => {
                format!(" --config {path}")
            }
            Some(path) => format!(" --config '{}'", path.replace('\'', r"'\''")),
        }
    }

    /// The `transactional.id` of a partition's active: `<cluster>-<partition>`.
    #[must_use]
    pub fn transactional_id(&self, partition: PartitionId) -> String {
        format!("{}-{partition}", self.cluster.name)
    }

    /// Every setting with its value and where it was set.
    #[must_use]
    pub fn effective_settings(&self) -> &[EffectiveSetting] {
        &self.effective_settings
    }

    /// Whether actives choose their commit interval, because the user has not set one.
    #[must_use]
    pub fn is_commit_interval_flexible(&self) -> bool {
        self.is_unset("active.commit_interval")
    }

    /// Whether the failure detector chooses its timeouts, because the user has not set one.
    #[must_use]
    pub fn is_suspect_after_adaptive(&self) -> bool {
        self.is_unset("failover.suspect_after")
    }

    fn is_unset(&self, key: &str) -> bool {
        self.effective_settings.iter().any(|it| it.key == key && it.origin == Origin::Default)
    }

    /// The obsolete settings that the user has set.
    #[must_use]
    pub fn without_effect(&self) -> Vec<&EffectiveSetting> {
        let is_set = |setting: &&EffectiveSetting| {
            setting.origin != Origin::Default && WITHOUT_EFFECT.contains(&setting.key.as_str())
        };
        self.effective_settings.iter().filter(is_set).collect()
    }

    /// Hash of the settings that must be equal on all nodes, without `input`, `window` and `output`, which have a hash of their own.
    #[must_use]
    pub fn cluster_wide_hash(&self) -> u64 {
        /// The hashed part of `[drill]`. It omits newer settings, so that older versions compute the same hash.
        #[derive(Serialize)]
        struct Drill {
            enabled: bool,
            probe: bool,
        }
        #[derive(Serialize)]
        struct ClusterWide<'a> {
            cluster: &'a sections::ClusterSection,
            group_id: &'a str,
            topics: &'a sections::TopicsSection,
            active: &'a sections::ActiveSection,
            standbys: u32,
            failover: &'a sections::FailoverSection,
            raft: &'a sections::RaftSection,
            planner: &'a sections::PlannerSection,
            drill: Drill,
        }
        let settings = ClusterWide {
            cluster: &self.cluster,
            group_id: &self.kafka.group_id,
            topics: &self.topics,
            active: &self.active,
            standbys: self.replication.standbys,
            failover: &self.failover,
            raft: &self.raft,
            planner: &self.planner,
            drill: Drill { enabled: self.drill.enabled, probe: self.drill.probe },
        };
        // Serialising plain structs to memory does not fail; if it ever did, all nodes would still agree.
        let mut text = serde_json::to_string(&settings).unwrap_or_default();
        // Older versions lack these topics, and must compute the same hash unless one is named.
        for topic in ["alarms", "devices"] {
            text = text.replace(&format!(",\"{topic}\":\"{}-{topic}\"", self.cluster.name), "");
        }
        xxhash_rust::xxh3::xxh3_64(text.as_bytes())
    }
}

/// Reads, merges and validates a configuration. The precedence is flags, environment, file, defaults.
///
/// Variables in `env` are ignored unless they start with `HOTSPARE_` and contain `__`. Each of `sets` is
/// `section.key=value`.
pub fn load(
    path: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    sets: &[String],
) -> Result<Config, ConfigErrors> {
    load_with_validator(path, env, sets, |_, _| Ok(()))
}

/// Like [`load`], but also validates each inline Kafka property. Use this for configurations that users write.
pub fn load_with_validator(
    path: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    sets: &[String],
    validator: PropertyValidator,
) -> Result<Config, ConfigErrors> {
    let text = match path {
        None => String::new(),
        Some(path) => text_file::read(path).map_err(|error| ConfigErrors {
            errors: vec![ConfigError {
                origin: Origin::Default,
                key: String::new(),
                message: format!(
                    "cannot read \"{}\": {error}. Name the file with --config or HOTSPARE_CONFIG, or make it readable for this user",
                    path.display()
                ),
            }],
        })?,
    };
    let mut env: Vec<(String, String)> = env.collect();
    env.sort();
    load_text(path, &text, &env, sets, validator).map_err(|mut errors| {
        errors.sort();
        errors.dedup();
        ConfigErrors { errors }
    })
}

/// Validates the text of a configuration that is yet to be saved in the current folder.
pub fn check_text(text: &str) -> Result<(), ConfigErrors> {
    load_text(Some(Path::new("the new file")), text, &[], &[], |_, _| Ok(()))
        .map(drop)
        .map_err(|errors| ConfigErrors { errors })
}

fn load_text(
    path: Option<&Path>,
    text: &str,
    env: &[(String, String)],
    sets: &[String],
    validator: PropertyValidator,
) -> Result<Config, Vec<ConfigError>> {
    let mut sources = match path {
        Some(path) => Sources::parse(path, text)?,
        None => Sources::default(),
    };
    let mut errors = Vec::new();
    set_from_env(&mut sources, env);
    set_from_flags(&mut sources, sets, &mut errors);
    errors.extend(std::mem::take(&mut sources.within_lists).into_iter().map(|(key, origin)| ConfigError {
        origin,
        key,
        message: "this key is inside an array of tables; set it in the configuration file".to_owned(),
    }));
    let (mut sections, invalid_values) = read::read(&sources.table);
    errors.extend(invalid_values.into_iter().map(|invalid| ConfigError {
        origin: sources.origin(&invalid.span),
        key: invalid.key,
        message: invalid.message,
    }));
    fill_derived_defaults(&mut sections, env);

    let loaded = sections.input.load_schemas(path);
    let settings = loaded.and_then(|()| {
        Settings::compile(&sections.input, &sections.window, &sections.output, &sections.alarm, &sections.devices)
    });
    let mut found = Vec::new();
    for rule in validation::check(&sections, validator) {
        let keys = std::iter::once(&rule.key).chain(&rule.other_key);
        let origin = keys.map(|key| sources.origin_of(key)).find(|origin| *origin != Origin::Default);
        found.push(ConfigError { origin: origin.unwrap_or(Origin::Default), key: rule.key, message: rule.message });
    }
    if settings.as_ref().is_ok_and(uses_registry) && sections.schema_registry.url.is_empty() {
        let message = "is required for this input, unless [input.schema] names schema files".to_owned();
        found.push(ConfigError { origin: Origin::Default, key: "schema_registry.url".to_owned(), message });
    }
    for rejected in settings.as_ref().err().into_iter().flatten() {
        let origin = sources.origin_of(&rejected.key);
        found.push(ConfigError { origin, key: rejected.key.clone(), message: rejected.message.clone() });
    }
    // Drop rule violations for keys that already have an error: the rules saw the default instead of the invalid value.
    found.retain(|violations| !errors.iter().any(|invalid| invalid.key == violations.key));
    errors.extend(found);
    match settings {
        Ok(settings) if errors.is_empty() => {
            let effective_settings = list_settings(&sections, &sources);
            let path = path.map(Path::to_owned);
            Ok(Config {
                path,
                sets: sets.to_vec(),
                validator,
                sections,
                settings: Arc::new(settings),
                effective_settings,
            })
        }
        _ => Err(errors),
    }
}

fn uses_registry(settings: &Settings) -> bool {
    let (all, input) = (Arc::new(settings.clone()), settings.input_section());
    let mut each = input
        .topics
        .iter()
        .chain(input.overrides.keys())
        .filter_map(|it| all.for_input(&InputPartition::new(it, 0)).ok());
    settings.input().uses_registry() || each.any(|own| own.input().uses_registry())
}

fn set_from_env<'a>(sources: &mut Sources<'a>, env: &'a [(String, String)]) {
    for (name, value) in env {
        let Some(rest) = name.strip_prefix(VARIABLE_PREFIX) else {
            continue;
        };
        let mut parts: Vec<String> = rest.split("__").map(str::to_lowercase).collect();
        if parts.len() < 2 {
            continue;
        }
        if let [section, table, property @ ..] = &mut parts[..]
            && section == "kafka"
            && ["properties", "consumer", "producer"].contains(&table.as_str())
        {
            // Environment variable names cannot contain dots, so `_` stands for `.` in a Kafka property name.
            property.iter_mut().for_each(|part| *part = part.replace('_', "."));
        }
        sources.set(&path_of(parts), value, Origin::Variable(name.clone()));
    }
}

fn set_from_flags<'a>(sources: &mut Sources<'a>, sets: &'a [String], errors: &mut Vec<ConfigError>) {
    // As in a file, a Kafka property may be quoted.
    let unquoted = |part: &str| part.trim_matches(['"', '\'']).to_owned();
    for set in sets {
        let parts = set
            .split_once('=')
            .map(|(key, value)| (key.trim(), key.trim().split('.').map(unquoted).collect::<Vec<String>>(), value));
        match parts {
            Some((key, parts, value)) if parts.len() >= 2 && parts.iter().all(|part| !part.is_empty()) => {
                sources.set(&path_of(parts), value, Origin::Flag(key.to_owned()));
            }
            // Do not show the value: it may be a secret.
            _ => errors.push(ConfigError {
                origin: Origin::Flag(set.split('=').next().unwrap_or_default().to_owned()),
                key: String::new(),
                message: "write --set section.key=value, such as --set failover.suspect_after=400ms".to_owned(),
            }),
        }
    }
}

/// Fills in the empty settings whose defaults depend on other settings.
fn fill_derived_defaults(sections: &mut Sections, env: &[(String, String)]) {
    let Sections { cluster, node, peers, kafka, topics, http, .. } = sections;
    let or = |value: &mut String, derived: String| {
        if value.is_empty() {
            *value = derived;
        }
    };
    or(&mut topics.changelog, format!("{}-changelog", cluster.name));
    or(&mut topics.output, format!("{}-windows", cluster.name));
    or(&mut topics.dead_letters, format!("{}-dead-letters", cluster.name));
    or(&mut topics.devices, format!("{}-devices", cluster.name));
    or(&mut topics.alarms, format!("{}-alarms", cluster.name));
    or(&mut kafka.group_id, cluster.name.clone());
    or(&mut node.slot, host_name(env));
    or(&mut node.zone, node.zones.get(&node.slot).cloned().unwrap_or_default());
    // The chart cannot use HOTSPARE_NODE__MACHINE, because an image before 0.5.0 rejects that key.
    or(&mut node.machine, variable(env, "HOTSPARE_MACHINE").unwrap_or_default());
    let peers_port = peers.listen.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(PEERS_PORT);
    or(&mut peers.advertise, format!("{}:{peers_port}", node.slot));
    or(&mut http.metrics_listen, http.listen.clone());
    if cluster.seeds.is_empty() {
        cluster.seeds = cluster.expected_slots.iter().map(|slot| format!("{slot}:{PEERS_PORT}")).collect();
    }
}

fn variable(env: &[(String, String)], wanted: &str) -> Option<String> {
    env.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone())
}

fn host_name(env: &[(String, String)]) -> String {
    let from_kernel = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    from_kernel.or_else(|| variable(env, "HOSTNAME")).unwrap_or_default().trim().to_owned()
}

fn list_settings(sections: &Sections, sources: &Sources<'_>) -> Vec<EffectiveSetting> {
    let mut settings = Vec::new();
    if let Ok(table) = toml::Table::try_from(sections) {
        flatten("", &table, &mut settings);
    }
    for setting in &mut settings {
        setting.origin = sources.origin_of(&setting.key);
        // Serialization redacts every Kafka property. Restore the ones that are not secret.
        let property = sections.kafka.tables().into_iter().find_map(|(table, properties)| {
            let name = setting.key.strip_prefix(table)?.strip_prefix('.')?;
            Some(properties.get(name)?.redacted(name))
        });
        if let Some(property) = property {
            setting.value = toml::Value::String(property).to_string();
        } else if setting.key == "delivery.webhook.url" {
            setting.value = toml::Value::String(sections.delivery.webhook.redacted_url()).to_string();
        }
    }
    settings
}

fn flatten(prefix: &str, table: &toml::Table, settings: &mut Vec<EffectiveSetting>) {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        match value {
            toml::Value::Table(inner) => flatten(&key, inner, settings),
            other => settings.push(EffectiveSetting { key, value: other.to_string(), origin: Origin::Default }),
        }
    }
}
