//! Compares the configuration with the settings in the changelog, for `hotspare config diff` and `config apply`.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_api::operations::Configure;
use hotspare_config::Config;
use hotspare_device_table::TableReader;
use hotspare_kafka::{KafkaLog, LogError, Topic, Topics as _};
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::effective_settings;
use hotspare_types::PartitionId;
use hotspare_windows::devices::{Column, DeviceTable, Schema};
use hotspare_windows::settings::{Difference, ReconfigureError, Settings};
use hotspare_windows::store::Store;

use super::{MaintenanceError, refuse};
use crate::topics::{Role, Severity, TopicProblem, ensure};

/// How the settings in a partition's latest commit compare with the configuration.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Comparison {
    NoCommit,
    Same,
    /// The committed settings differ from the configuration. Holds one row of [`differences`] per setting.
    Different(Vec<Vec<String>>),
    /// The commit's settings hash differs from the configuration's, but the commit does not record the settings themselves.
    Unrecorded,
}

pub struct ClusterSettings {
    pub partitions: BTreeMap<Comparison, Vec<PartitionId>>,
    /// For each input topic, the committed settings of one of its partitions that differ from the configuration.
    other: BTreeMap<String, Arc<Settings>>,
    /// A message for each partition whose version of the aggregation rules has changed, or is older than this binary's.
    pub rules: Vec<String>,
}

impl ClusterSettings {
    /// A warning for each filled column of the device table that the configuration lacks.
    #[must_use]
    pub fn lost_columns(&self, config: &Config) -> Vec<String> {
        let Some(schema) = self.other.values().find_map(|settings| settings.devices()) else { return Vec::new() };
        let wanted = config.settings().devices().map(|schema| &**schema);
        let lost = Vec::from_iter(schema.columns.iter().filter(|column| Schema::column(wanted, &column.name).is_err()));
        if lost.is_empty() {
            return Vec::new();
        }
        let table = KafkaLog::new(config.kafka_options()).and_then(|log| TableReader::new(&log).version(None));
        let describe = |column: &Column| {
            let filled = match &table {
                Ok(table) => {
                    match table.iter().flat_map(DeviceTable::rows).filter(|(_, row)| row.cell(column).is_some()).count()
                    {
                        0 => return None,
                        rows => format!("is filled in {rows} rows"),
                    }
                }
                Err(error) => format!("may be filled (the device table cannot be read: {error})"),
            };
            Some(format!(
                "the column {:?} {filled}, and this file lacks it. Cells do not follow a new name, so the rules would read the defaults, and open \
                 alarms may clear. Repair: to rename it, first add the new column and apply a sheet that fills it, and then change the rules",
                column.name
            ))
        };
        lost.into_iter().filter_map(describe).collect()
    }

    /// Whether a partition with other settings also has an older rules version.
    #[must_use]
    pub fn has_older_rules(&self, wanted: &Settings) -> bool {
        self.other.values().any(|settings| settings.rules_version() < wanted.rules_version())
    }

    /// The settings that `config apply` would replace, one for each topic that differs.
    pub fn outdated(self) -> Result<Vec<Arc<Settings>>, MaintenanceError> {
        if self.partitions.contains_key(&Comparison::Unrecorded) {
            return refuse(
                "input.topic differs, or this program cannot read the settings of the last commit. Repair: keep the topic, \
                 or upgrade all nodes and this program to the same version",
            );
        }
        if self.partitions.keys().all(|comparison| *comparison == Comparison::NoCommit) {
            return refuse(
                "the cluster has no commit yet, so the nodes' own files apply. Repair: try again once it runs",
            );
        }
        Ok(self.other.into_values().collect())
    }
}

/// Settings, and the partitions that have them.
pub type SettingsInEffect = (Arc<Settings>, Vec<PartitionId>);

/// The settings in the newest commits. They differ only while a change is under way.
pub fn in_effect(config: &Config) -> Result<Vec<SettingsInEffect>, LogError> {
    let (log, mut found) = (KafkaLog::new(config.kafka_options())?, BTreeMap::new());
    for partition in (0..log.partitions(Topic::Changelog)?.unwrap_or(0)).map(PartitionId) {
        let (newest, settings) = block_on(effective_settings::<Store>(&log, config.settings(), partition))?;
        if newest.is_some_and(|newest| newest.progress.semantics_hash == settings.hash()) {
            found.entry(settings.settings_hash()).or_insert((settings, Vec::new())).1.push(partition);
        }
    }
    Ok(found.into_values().collect())
}

/// Builds the request that replaces the cluster's current settings with the configured ones, if they are compatible.
pub fn plan_apply(config: &Config, outdated: &[Arc<Settings>]) -> Result<Configure, MaintenanceError> {
    for cluster in outdated {
        match cluster.check_change(config.settings()) {
            Err(ReconfigureError::Settings(refused)) => {
                let keys = Vec::from_iter(refused.into_iter().map(|it| it.key)).join(", ");
                let of = if config.settings().has_several_topics() {
                    format!(" for \"{}\" ({keys})", cluster.topic())
                } else {
                    String::new()
                };
                return refuse(format!(
                    "some changes are incompatible with the cluster's state{of}. Repair: leave them out, or start a second cluster \
                     (docs/guide/changing-settings.md)"
                ));
            }
            result => result.or_else(|error| refuse(error.to_string()))?,
        }
    }
    if let Some(why) = input_topic_problem(config) {
        return refuse(why);
    }
    let before = outdated.first().map(|cluster| format!("{:016x}", cluster.settings_hash()));
    Ok(Configure { settings: config.settings().to_json(), before })
}

/// Creates the topics for alarms and the device table, if the configuration needs them and allows that.
pub fn create_optional_topics(config: &Config) -> Result<(), MaintenanceError> {
    if !config.settings().has_alarm_rules() && config.settings().devices().is_none() {
        return Ok(());
    }
    let report = ensure(config, config.topics.create)?;
    let problem = report.problems.iter().find(|problem| match problem.role {
        Role::Alarms => problem.severity == Severity::Fatal,
        Role::Devices => matches!(problem.setting, "exists" | "access"),
        _ => false,
    });
    problem.map_or(Ok(()), |problem| refuse(problem.to_string()))
}

/// Why the input topic is unsuitable for these settings. Ignores Kafka errors, because the caller has just reached
/// Kafka.
fn input_topic_problem(config: &Config) -> Option<String> {
    let ready = ensure(config, false).ok()?;
    let is_fatal = |problem: &&TopicProblem| problem.role == Role::Input && problem.severity == Severity::Fatal;
    ready.problems.iter().find(is_fatal).map(ToString::to_string)
}

pub fn read_settings(config: &Config) -> Result<ClusterSettings, LogError> {
    let log = KafkaLog::new(config.kafka_options())?;
    let own = config.settings();
    let mut result = ClusterSettings { partitions: BTreeMap::new(), other: BTreeMap::new(), rules: Vec::new() };
    for partition in (0..log.partitions(Topic::Changelog)?.unwrap_or(0)).map(PartitionId) {
        let (newest, settings) = block_on(effective_settings::<Store>(&log, own, partition))?;
        result.rules.extend(rules(&settings).map(|rules| format!("partition {partition}: {rules}")));
        let wanted = own.beside(&settings);
        let comparison = match newest.map(|newest| newest.progress.semantics_hash) {
            None => Comparison::NoCommit,
            Some(hash) if hash != settings.hash() => Comparison::Unrecorded,
            Some(_) if settings.has_same_values(&wanted) => Comparison::Same,
            Some(_) => {
                let differences = differences(&settings, &wanted);
                result.other.insert(settings.topic().to_owned(), settings);
                Comparison::Different(differences)
            }
        };
        result.partitions.entry(comparison).or_default().push(partition);
    }
    Ok(result)
}

/// Describes the versions of the aggregation rules in use, if they have changed or an upgrade will change them.
fn rules(settings: &Arc<Settings>) -> Option<String> {
    let rules = settings.describe_rules();
    if settings.has_rules_upgrade() {
        return Some(format!("{rules}; this version has newer rules, see hotspare upgrade status"));
    }
    Some(format!("{rules}, from input offset {} on", settings.rules_since()?))
}

/// One row for each setting that differs: its key, the cluster's value, the new value and the effect of the change.
pub fn differences(cluster: &Settings, own: &Settings) -> Vec<Vec<String>> {
    let refused = cluster.incompatible_changes(own);
    let irreversible = cluster.irreversible_changes(own);
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
    let row = |difference: &Difference| {
        let is_refused = refused.iter().any(|refused| refused.key == difference.key);
        // In a topic's override, the key has a longer prefix.
        let is_final = matches!(&*difference.key, "input.retired" | "input.topics")
            || irreversible.iter().any(|other| difference.key.ends_with(other.key.trim_start_matches("input")));
        let warning = if is_final && !is_refused { "; cannot be undone" } else { "" };
        vec![
            difference.key.clone(),
            value(&difference.one),
            value(&difference.other),
            format!("{}{warning}", effect(difference, is_refused)),
        ]
    };
    cluster.differences(own).iter().map(row).collect()
}

fn effect(difference: &Difference, is_refused: bool) -> &'static str {
    const MAPPING: [&str; 15] = [
        "records",
        "each",
        "decode",
        "decode_base64",
        "records_object",
        "documents",
        "unnest",
        "connect_decimals",
        "booleans",
        "numeric_strings",
        "device",
        "time",
        "value",
        "senml",
        "label",
    ];
    const AGGREGATES: [&str; 5] = ["variance", "time_weighted_mean", "increase", "percentiles", "circular_mean"];
    let below = |section| difference.key.strip_prefix(section).and_then(|rest| rest.split('.').next());
    let table = below("input.").or(below("output.")).unwrap_or_default();
    let is_new = difference.one.is_none();
    match difference.key.rsplit('.').next() {
        _ if is_refused && below("devices.").is_some() => "a column keeps its type; add one with another name",
        _ if is_refused => "needs a second cluster",
        _ if difference.key == "output.format" => "for new outputs; their consumers must read this format",
        _ if difference.key == "input.retired" => "publishes the open windows of these topics as final",
        _ if matches!(table, "topic" | "topics" | "topic_pattern") => "new topics are read from their start",
        _ if below("alarm.").is_some() && difference.other.is_none() && difference.key.matches('.').count() == 1 => {
            "clears its open alarms"
        }
        _ if below("alarm.").or(below("devices.")).is_some() => "at once, also for the last values",
        _ if MAPPING.contains(&table) && !(is_new && difference.key.matches('.').count() == 2 && table == "value") => {
            "for readings from the next window on"
        }
        _ if AGGREGATES.contains(&table) => "for windows that have not begun",
        Some("idle_close" | "idle_close_early" | "fill" | "retention") => "at once, for open windows too",
        _ if is_new && matches!(table, "" | "value") && difference.key != "window.name" => {
            "is counted starting with its first whole window"
        }
        Some("grace") => "for windows that have not begun",
        _ => "from then on",
    }
}
