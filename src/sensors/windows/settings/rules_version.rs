//! The rules: the version of the computation and the time zone data. Results depend on both, in addition to the
//! settings. SEMANTICS 10.
//!
//! Commits record the rules, so all releases compute the same results regardless of their bundled zone database.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::window::{WindowSettings, ZoneEra};
use super::{Change, ReconfigureError, Settings, zones};
use crate::window::Shape;

/// The newest version of the computation.
pub const RULES_VERSION: u32 = 7;
/// That of the previous release, which a cluster keeps until `upgrade finalize`. Older states are migrated to it.
pub const PREVIOUS_RULES_VERSION: u32 = RULES_VERSION - 1;
/// The format level from which a cluster may switch to [`RULES_VERSION`] and to this release's time zone data.
pub const RULES_FORMAT_LEVEL: u32 = 10;
pub(super) const FIRST_RULES_VERSION: u32 = 1;

/// The rules version and the zone database of this binary, such as `7/2027a`.
#[must_use]
pub fn supported_rules_version() -> String {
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

    pub(super) fn with_version(&self, version: u32) -> Self {
        Self { version, ..self.clone() }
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
            self.with_version(program.version)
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

    /// Whether the rules are those of this release. docs/reference/earlier-rules.md lists how the previous ones differ.
    #[inline]
    pub(crate) fn has_current_rules(&self) -> bool {
        self.rules.version == RULES_VERSION
    }

    /// Returns these settings under another rules version, or `None` if there is no such version. Only for settings without a
    /// change history.
    #[must_use]
    pub fn with_rules_version(self, version: u32) -> Option<Self> {
        let rules = self.rules.with_version(version);
        self.with_rules(rules)
    }

    /// Returns the settings with which an empty partition starts, so that every node of the cluster's format level can follow.
    pub fn at_format_level(self: &Arc<Self>, level: u32) -> Result<Arc<Self>, ReconfigureError> {
        if level >= RULES_FORMAT_LEVEL {
            return Ok(Arc::clone(self));
        }
        if self.has_max_age() {
            return Err(ReconfigureError::MaxAge);
        }
        let previous = self.without_lineage().and_then(|settings| settings.with_rules_version(PREVIOUS_RULES_VERSION));
        previous.map(Arc::new).ok_or(ReconfigureError::Rules)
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

    /// Returns these settings with the next rules from `change` on, or `None` if they do not compile that way.
    #[must_use]
    pub fn upgraded(self: &Arc<Self>, change: Change) -> Option<Self> {
        self.followed_by(self.without_lineage()?.with_rules(self.upgraded_rules())?, change)
    }

    /// Finds the settings for a commit or checkpoint that records only a hash.
    #[must_use]
    pub fn with_hash(self: &Arc<Self>, hash: u64) -> Option<Arc<Self>> {
        match self.hashes().position(|known| known == hash) {
            Some(age) => (0..age).try_fold(self, |settings, _| settings.previous()).cloned(),
            None => self.under_earlier_rules(hash).map(Arc::new),
        }
    }

    /// A migration stops at the previous version, so that the previous release can still follow.
    fn upgraded_rules(&self) -> RulesVersion {
        if self.needs_migration() {
            return self.rules.with_version(PREVIOUS_RULES_VERSION);
        }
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
        let is_current = rules.version == RULES_VERSION;
        self.alarms.keeps_open_alarms = is_current && self.retention_ms.is_none() && !self.alarms.is_retention_written;
        self.alarms.counts_windows_apart = is_current;
        self.alarms.choose_awaited_metrics(!is_current);
        if is_current && self.alarms.is_retention_written {
            // The hash of the values omits a written default.
            self.hash = xxh3_64_with_seed(b"input.alarm_retention", self.hash);
        }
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
