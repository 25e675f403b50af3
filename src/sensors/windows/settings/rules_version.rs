//! The rules: the version of the computation and the time zone data. Results depend on both, in addition to the
//! settings. SEMANTICS 10.
//!
//! Commits record the rules, so all releases compute the same results regardless of their bundled zone database.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hotspare_readings::{FIRST_RULES_VERSION, RULES_VERSION, Switch, rules_version_at};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::window::{WindowSettings, ZoneEra};
use super::{Change, ReconfigureError, Settings, level_4, zones};
use crate::alarms::{Kind, Rule};
use crate::window::Shape;

/// The rules version and the zone database of this program, such as `1/2027a`.
#[must_use]
pub fn program_rules() -> String {
    format!("{RULES_VERSION}/{}", zones::bundled_version())
}

/// The computation version and time zone data, as a commit records them. Commits omit the default value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RulesVersion {
    version: u32,
    /// The version of the zone database that last changed a zone in use. Empty for the frozen database in
    /// `baseline-zones.txt.gz`.
    tzdb: String,
    /// The TZif data, by zone name, of each zone in use that differs from `baseline-zones.txt.gz`.
    zones: BTreeMap<String, String>,
}

impl Default for RulesVersion {
    fn default() -> Self {
        Self { version: FIRST_RULES_VERSION, tzdb: String::new(), zones: BTreeMap::new() }
    }
}

impl RulesVersion {
    /// Returns this release's computation version, and its data for the time zones that the settings use.
    pub(super) fn of_program(settings: &Settings) -> Self {
        let update = |name: &str| Some((name.to_owned(), zones::bundled_update(name)?));
        let zones: BTreeMap<_, _> = settings.zone_names().filter_map(update).collect();
        let tzdb = if zones.is_empty() { "" } else { zones::bundled_version() };
        Self { version: RULES_VERSION, tzdb: tzdb.to_owned(), zones }
    }

    /// The recorded TZif data of a time zone, or `None` if `baseline-zones.txt.gz` applies.
    pub(super) fn data_of(&self, zone: &TimeZone) -> Option<&str> {
        self.zones.get(zones::name_of(zone)?).map(String::as_str)
    }

    /// Returns a copy that also has those time zones of `other` that are too new to be in `baseline-zones.txt.gz`.
    pub(super) fn with_new_zones(&self, other: &Self) -> Self {
        let mut rules = self.clone();
        for (name, data) in other.zones.iter().filter(|(name, _)| zones::baseline(name).is_none()) {
            rules.zones.entry(name.clone()).or_insert_with(|| data.clone());
        }
        rules
    }

    /// Upgrades to this release's computation version and time zone data. Older zone data never replaces newer data.
    fn upgraded(&self, program: Self, tzdb: &str) -> Self {
        if program.zones != self.zones && tzdb >= self.tzdb.as_str() {
            Self { tzdb: tzdb.to_owned(), ..program }
        } else {
            Self { version: program.version, ..self.clone() }
        }
    }
}

impl WindowSettings {
    /// Returns the history of time zone data after a switch from `old` to `new`. Windows that started up to `begun_ms` keep the
    /// old data, and so their bounds.
    pub(super) fn zone_eras_after(&self, old: &RulesVersion, new: &RulesVersion, begun_ms: i64) -> Vec<ZoneEra> {
        let mut eras = self.zone_eras.clone();
        if let Shape::Calendar(calendar) = &self.shape
            && old.data_of(&calendar.zone) != new.data_of(&calendar.zone)
            && let Some((_, end_ms)) = calendar.window_of(begun_ms)
            && eras.last().is_none_or(|last| last.end_ms < end_ms)
        {
            eras.push(ZoneEra { end_ms, data: old.data_of(&calendar.zone).map(str::to_owned) });
        }
        eras
    }
}

impl Settings {
    /// The version of the window computation that these settings use. Versions start at 1.
    #[must_use]
    pub fn rules_version(&self) -> u32 {
        self.rules.version
    }

    /// Returns these settings under another rules version, or `None` if that version does not have them. Only for settings
    /// without a change history.
    #[must_use]
    pub fn with_rules_version(self, version: u32) -> Option<Self> {
        self.check_rules_version(version).ok()?;
        let rules = RulesVersion { version, ..self.rules.clone() };
        self.with_rules(rules)
    }

    /// Returns the settings with which an empty partition starts, so that every program of the cluster's format level can follow.
    pub fn at_format_level(self: &Arc<Self>, level: u32) -> Result<Arc<Self>, ReconfigureError> {
        let rules = match rules_version_at(level) {
            RULES_VERSION => return Ok(Arc::clone(self)),
            // Its programs cannot read recorded zone data either.
            FIRST_RULES_VERSION => RulesVersion::default(),
            version => RulesVersion { version, ..self.rules.clone() },
        };
        self.check_rules_version(rules.version)?;
        let baseline = self.without_lineage().and_then(|settings| settings.with_rules(rules));
        baseline.map(Arc::new).ok_or_else(|| ReconfigureError::RulesVersion(vec!["a new time zone".to_owned()]))
    }

    /// Refuses settings that are newer than this rules version.
    pub(super) fn check_rules_version(&self, version: u32) -> Result<(), ReconfigureError> {
        let mut unknown = Vec::new();
        if Switch::Level5Settings.is_on(version) {
            if !Switch::Level6Settings.is_on(version) {
                unknown.extend(self.level_6_settings());
            }
            if !Switch::Level7Settings.is_on(version) {
                unknown.extend(self.level_7_settings());
            }
            if !Switch::Level8Settings.is_on(version) {
                unknown.extend(self.level_8_settings());
            }
            if !Switch::Level9Settings.is_on(version) {
                unknown.extend(self.level_9_settings());
            }
        } else {
            unknown = level_4::unknown_settings(self);
        }
        if unknown.is_empty() { Ok(()) } else { Err(ReconfigureError::RulesVersion(unknown)) }
    }

    fn level_6_settings(&self) -> Vec<String> {
        let tables = self.tables();
        let mut keys = tables.input.mapping_extensions();
        keys.extend(tables.output.increase.iter().flat_map(|increase| increase.extensions()));
        if !tables.alarm.is_empty() {
            keys.push("alarm");
        }
        keys.into_iter().map(str::to_owned).collect()
    }

    fn level_7_settings(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        found.extend(self.input_key_in_use("max_outage"));
        for own in self.settings_of_topics() {
            for setting in own.input.settings.expressions() {
                found.extend(setting.expression.extension().map(|name| format!("{name} in {}", setting.key)));
            }
            found.extend(own.alarms.rules().iter().flat_map(Rule::extensions));
        }
        found
    }

    fn level_8_settings(&self) -> Vec<String> {
        let rules = self.tables().alarm.into_iter().filter(|rule| rule.sign_of_life.is_some());
        rules
            .map(|rule| format!("alarm.{}.sign_of_life", rule.name))
            .chain(self.input_key_in_use("alarm_retention"))
            .chain(self.devices().map(|_| "devices".to_owned()))
            .collect()
    }

    fn level_9_settings(&self) -> BTreeSet<String> {
        let mut found: BTreeSet<_> = self.aggregates().counter_kinds.iter().map(|(_, kind)| kind.key()).collect();
        if self.devices().is_some_and(|schema| !schema.headers.is_empty()) {
            found.insert("devices.headers".to_owned());
        }
        let with_latest = self.alarms.rules().iter().filter(|rule| rule.kind == Kind::Latest);
        found.extend(with_latest.map(|rule| format!("latest in alarm.{}", rule.name)));
        found
    }

    /// The full name of an optional key of `[input]`, if it is set for any topic.
    fn input_key_in_use(&self, key: &str) -> Option<String> {
        let input = self.tables().input;
        let is_set = json!(input).get(key).is_some() || input.overrides.values().any(|table| table.contains_key(key));
        is_set.then(|| format!("input.{key}"))
    }

    /// Describes the current rules, such as `rules version 1, zone data 2027a`.
    #[must_use]
    pub fn describe_rules(&self) -> String {
        let RulesVersion { version, tzdb, .. } = &self.rules;
        if self.zone_names().next().is_none() {
            return format!("rules version {version}");
        }
        format!("rules version {version}, zone data {}", if tzdb.is_empty() { zones::baseline_version() } else { tzdb })
    }

    /// Whether this release has a newer computation version, or newer data for a time zone that these settings use.
    #[must_use]
    pub fn has_rules_upgrade(&self) -> bool {
        self.upgraded_rules() != self.rules
    }

    /// Returns these settings with this release's computation version and time zone data from `change` on, or `None` if they do
    /// not compile that way.
    #[must_use]
    pub fn upgraded(self: &Arc<Self>, change: Change) -> Option<Self> {
        self.followed_by(self.without_lineage()?.with_rules(self.upgraded_rules())?, change)?.folded()
    }

    /// Finds the settings for a commit or checkpoint that records only a hash. Tries the change history, then these settings with
    /// each older rules version and `baseline-zones.txt.gz`.
    #[must_use]
    pub fn with_hash(self: &Arc<Self>, hash: u64) -> Option<Arc<Self>> {
        let older = |version| self.without_lineage()?.with_rules(RulesVersion { version, ..RulesVersion::default() });
        let baseline =
            || (FIRST_RULES_VERSION..RULES_VERSION).filter_map(older).find(|it| it.hash == hash).map(Arc::new);
        match self.hashes().position(|known| known == hash) {
            Some(age) => (0..age).try_fold(self, |settings, _| settings.previous()).cloned(),
            None => baseline(),
        }
    }

    fn upgraded_rules(&self) -> RulesVersion {
        self.rules.upgraded(RulesVersion::of_program(self), zones::bundled_version())
    }

    fn zone_names(&self) -> impl Iterator<Item = &str> {
        let calendars = self.windows.iter().filter_map(|window| match &window.shape {
            Shape::Calendar(calendar) => Some(&calendar.zone),
            _ => None,
        });
        let named = self.input.settings.expression_zones.iter().chain(&self.alarms.dialect.zones);
        calendars.chain(&self.input.settings.time.zone).chain(named).filter_map(zones::name_of)
    }

    /// Replaces the computation version and time zone data of settings without a change history. Returns `None` if this release
    /// does not support `rules`.
    pub(super) fn with_rules(mut self, rules: RulesVersion) -> Option<Self> {
        if rules == self.rules {
            return Some(self);
        }
        if !(FIRST_RULES_VERSION..=RULES_VERSION).contains(&rules.version) {
            return None;
        }
        let calendars = self.windows.iter_mut().filter_map(|window| match &mut window.shape {
            Shape::Calendar(calendar) => Some(&mut calendar.zone),
            _ => None,
        });
        let named = self.input.settings.expression_zones.iter_mut().chain(&mut self.alarms.dialect.zones);
        for zone in calendars.chain(&mut self.input.settings.time.zone).chain(named) {
            *zone = zones::load(zone, rules.data_of(zone))?;
        }
        self.record_rules(rules);
        Some(self)
    }

    /// Stores `rules`, and updates the hash and the serialized form to match. Only for settings without a change history.
    pub(super) fn record_rules(&mut self, rules: RulesVersion) {
        // Partitions must not take each other's settings for their own.
        let own = |source| xxh3_64_with_seed(json!(source).to_string().as_bytes(), self.settings_hash);
        self.hash = self.source.as_ref().map_or(self.settings_hash, own);
        self.input.settings.version = rules.version;
        self.alarms.dialect.rules_version = rules.version;
        if rules == RulesVersion::default() && self.rules == rules {
            return;
        }
        let mut text: Value = self.settings_json();
        if rules != RulesVersion::default() {
            let canonical = json!([rules.version, rules.tzdb, rules.zones]).to_string();
            self.hash = xxh3_64_with_seed(canonical.as_bytes(), self.hash);
            text["rules"] = json!(rules);
        }
        (self.serialized, self.rules) = (text.to_string(), rules);
    }
}

#[cfg(test)]
mod tests;
