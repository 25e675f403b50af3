//! Links settings to their predecessors (the lineage), and parses the result.
//!
//! The text is a JSON object with `input`, `window`, `output` and, where needed, `alarm`, `source`, `rules` and `summary`, which has the
//! lasting effects of changes. `history` follows, with a patch for each recent change.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::sensors::CutInput;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::eras::EraTables;
use super::history::CHANGES_MAX;
use super::migrations;
use super::stored::{compile, parse};
use super::window::{GraceEra, ZoneEra};
use super::{Change, Compiler, DeviceReset, GivenUp, Predecessor, Settings};

/// The lasting effects of old settings changes that were dropped from the serialized history. Holds no input offsets.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Summary {
    changes: usize,
    /// The settings hash after the summarized changes, XOR the hash of the same settings without history. Storing a delta keeps
    /// the restored hash dependent on the settings themselves.
    hash_delta: u64,
    series_since_ms: Option<i64>,
    given_up_ms: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    given_up_ahead: Option<GivenUp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cut_input: Option<CutInput>,
    values_since_ms: BTreeMap<String, i64>,
    windows: Vec<WindowSummary>,
    #[serde(default)]
    eras: EraTables,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WindowSummary {
    since_ms: i64,
    /// `until_ms`, `grace_ms` and `last_due_ms` of each [`GraceEra`].
    graces: Vec<[i64; 3]>,
    zones: Vec<ZoneEra>,
}

impl Summary {
    fn of(settings: &Settings) -> Option<Self> {
        let mut input = settings.input.clone();
        let added = input.value_start_times().into_iter().filter(|(_, since_ms)| **since_ms > i64::MIN);
        let windows = settings.windows.iter().map(|window| WindowSummary {
            since_ms: window.since_ms,
            graces: window.eras.iter().map(|era| [era.until_ms, era.grace_ms, era.last_due_ms]).collect(),
            zones: window.zone_eras.clone(),
        });
        Some(Self {
            changes: settings.changes,
            hash_delta: settings.hash ^ settings.without_lineage()?.hash,
            series_since_ms: settings.series_since_ms,
            given_up_ms: settings.expired_until_ms,
            given_up_ahead: settings.given_up,
            cut_input: settings.cut_input,
            values_since_ms: added.map(|(name, since_ms)| (name.to_owned(), *since_ms)).collect(),
            windows: windows.collect(),
            eras: settings.eras.tables.clone(),
        })
    }

    /// Restores the effects of the summarized changes onto settings that have no change history.
    fn apply(self, mut settings: Settings) -> Option<Settings> {
        let mut text = parse(&settings.serialized);
        text.insert("summary".to_owned(), json!(self));
        settings.serialized = Value::Object(text).to_string();
        settings.hash ^= self.hash_delta;
        settings.changes = self.changes;
        (settings.series_since_ms, settings.expired_until_ms) = (self.series_since_ms, self.given_up_ms);
        settings.given_up = self.given_up_ahead;
        settings.cut_input = self.cut_input;
        for (name, since_ms) in settings.input.value_start_times() {
            *since_ms = self.values_since_ms.get(name).copied().unwrap_or(i64::MIN);
        }
        for (window, summary) in settings.windows.iter_mut().zip(self.windows) {
            let era = |[until_ms, grace_ms, last_due_ms]: [i64; 3]| GraceEra { until_ms, grace_ms, last_due_ms };
            window.since_ms = summary.since_ms;
            window.eras = summary.graces.into_iter().map(era).collect();
            window.set_zone_eras(summary.zones)?;
        }
        settings.set_eras(self.eras)?;
        Some(settings)
    }
}

impl Settings {
    /// Returns `next` as the successor of these settings from `change` on. `next` keeps its own computation version and time zone
    /// data. Returns `None` if recorded zone data is invalid.
    pub(super) fn followed_by(self: &Arc<Self>, next: Self, change: Change) -> Option<Self> {
        self.link(next, change, None)?.with_patches()
    }

    /// Returns the same settings with `change` in their history, to record the reset of a device or of log time.
    pub(crate) fn restated(self: &Arc<Self>, change: Change, reset: Option<DeviceReset>) -> Option<Self> {
        self.link(self.without_lineage()?, change, reset)?.with_patches()
    }

    /// Gives `next` the lasting effects of all changes, but no text for them.
    pub(super) fn link(self: &Arc<Self>, mut next: Self, change: Change, reset: Option<DeviceReset>) -> Option<Self> {
        let Change { log_time_ms, newest_ms, .. } = change;
        let (cutoff_ms, set_back_ms) = (self.oldest_end_ms(log_time_ms), change.set_back_ms.unwrap_or(i64::MAX));
        next.expired_until_ms =
            if next.derives_retention_cutoff() { cutoff_ms } else { self.expired_until_ms }.min(set_back_ms);
        let end_ms = self.given_up.map_or(cutoff_ms, |earlier| earlier.end_ms.max(cutoff_ms));
        next.given_up =
            (cutoff_ms > set_back_ms).then_some(GivenUp { start_ms: set_back_ms, end_ms }).or(self.given_up);
        // Treat all windows before the retention cutoff as started: after a restore, `newest_ms` does not cover expired series,
        // but the changelog may still hold their windows.
        let begun_ms = newest_ms.max(cutoff_ms.min(set_back_ms).saturating_sub(1));
        for (index, window) in next.windows.iter_mut().enumerate() {
            match self.windows.get(index) {
                Some(before) => {
                    window.inherit(before, newest_ms);
                    window.set_zone_eras(before.zone_eras_after(&self.rules, &next.rules, begun_ms))?;
                }
                None => window.since_ms = newest_ms,
            }
        }
        let mut known = self.input.clone();
        let known: BTreeMap<_, _> = known.value_start_times().into_iter().collect();
        for (name, since_ms) in next.input.value_start_times() {
            *since_ms = known.get(name).map_or(newest_ms, |known| **known);
        }
        next.set_eras(self.eras_before(&next, newest_ms))?;
        // Idle time counts from when `idle_close` or `retention` is turned on. Once series metadata is written to the changelog,
        // all later settings keep writing it.
        let is_first = next.has_expiry() && !self.has_expiry();
        next.series_since_ms =
            if is_first { Some(log_time_ms).max(change.idle_since_ms) } else { self.series_since_ms() };
        // After a reset, the watermark of a series no longer follows from its windows. A reset also needs to know whether
        // series entries began later than the state, because they then omit the windows that had already closed.
        let needs_entries = reset.is_some() || (!next.predates_resets() && next.has_series_entries());
        next.series_since_ms =
            next.series_since_ms.or(needs_entries.then_some(log_time_ms)).map(|ms| ms.min(set_back_ms));
        next.cut_input = self.cut_input;
        next.changes = self.changes.checked_add(1)?;
        let hashed = [self.hash.cast_signed(), next.hash.cast_signed(), change.offset.0, log_time_ms, newest_ms];
        next.hash = xxh3_64(&hashed.map(i64::to_be_bytes).concat());
        if let Some(reset) = &reset {
            next.hash ^= xxh3_64(json!([reset.device, reset.to_ms]).to_string().as_bytes());
        }
        if let Some(to_ms) = change.set_back_ms.or(change.idle_since_ms) {
            next.hash ^= xxh3_64(&to_ms.to_be_bytes());
        }
        next.set_previous(self, change, reset);
        Some(next)
    }

    /// These settings with the effects of all their changes, as JSON.
    pub(super) fn snapshot(&self) -> Option<Value> {
        let mut text = parse(&self.serialized);
        text.remove("changes");
        if self.changes > 0 {
            text.insert("summary".to_owned(), json!(Summary::of(self)?));
        }
        Some(Value::Object(text))
    }

    /// Parses the result of [`Settings::serialized`]. Returns `None` if the text is invalid or needs a newer release.
    #[must_use]
    pub fn from_serialized(serialized: &str) -> Option<Self> {
        Self::decode_with(&Compiler::default(), serialized)
    }

    /// Like [`Self::from_serialized`], but shares the work with the other partitions of the node.
    pub(crate) fn decode_related(&self, serialized: &str) -> Option<Self> {
        Self::decode_with(&self.compiler, serialized)
    }

    fn decode_with(compiler: &Compiler, serialized: &str) -> Option<Self> {
        let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(serialized).ok()?;
        let history: Vec<Predecessor> =
            serde_json::from_str(members.remove("history").map_or("[]", RawValue::get)).ok()?;
        let mut text = parse(&serde_json::to_string(&members).ok()?);
        if history.len() > CHANGES_MAX {
            return None;
        }
        let listed = migrations::rewind(compiler, &mut text)?;
        let summary: Option<Summary> = text.remove("summary").map(serde_json::from_value).transpose().ok()?;
        let mut settings = compile(compiler, text)?;
        settings.history = history.into_iter().map(Arc::new).collect();
        if let Some(summary) = summary {
            settings = summary.apply(settings)?;
        }
        listed.into_iter().rev().try_fold(settings, |settings, change| change.follow(settings))
    }

    /// Whether `serialized` is older than all settings still listed in the change history, so that [`Settings::descends_from`]
    /// cannot know its hash.
    #[must_use]
    pub fn supersedes(&self, serialized: &str) -> bool {
        let text = Value::Object(parse(serialized));
        let folded = text["summary"]["changes"].as_u64().and_then(|count| usize::try_from(count).ok());
        let listed = text["changes"].as_array().map_or(0, Vec::len);
        folded.unwrap_or(0).saturating_add(listed) < self.folded_changes()
    }

    /// Refuses settings that a node of the cluster might not be able to read, although it can read `before`. With `allows_upgrade`,
    /// all nodes are known to have this version.
    pub(crate) fn check_readable(&self, before: &Self, allows_upgrade: bool) -> Result<(), String> {
        if self.rules != before.rules && !allows_upgrade {
            return Err("this change uses a new time zone, so all nodes must be running with the same version. Repair: start or \
                        remove the nodes that are away, and finish any upgrade with hotspare upgrade finalize"
                .to_owned());
        }
        Ok(())
    }

    /// Returns the settings for a state that moves to another input topic with unrelated offsets. The effects of
    /// earlier changes are kept. Returns `None` if the topic name is invalid.
    #[must_use]
    pub fn rebased(&self, topic: &str) -> Option<Self> {
        let mut tables = self.tables();
        if !self.has_several_topics {
            topic.clone_into(&mut tables.input.topic);
        }
        let settings = tables.compile().ok()?.with_rules(self.rules.clone())?;
        if self.changes == 0 { Some(settings) } else { Summary::of(self)?.apply(settings) }
    }
}
