//! Reads the settings that rules versions before the previous one have stored. No result is computed with those rules.
//!
//! Their hash omits the effects of earlier changes, so a decoder must rebuild those effects as the writer had them.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;

use super::history::CHANGES_MAX;
use super::rules_version::{FIRST_RULES_VERSION, RulesVersion};
use super::stored::{JsonObject, compile, parse};
use super::{Change, Compiler, DeviceReset, PREVIOUS_RULES_VERSION, RULES_VERSION, Settings};

/// An element of `changes`, which rules versions up to 4 have instead of `history`.
#[derive(Deserialize)]
struct ChangeEntry {
    #[serde(flatten)]
    change: Change,
    /// The old value of each top-level member that changed.
    was: JsonObject,
    #[serde(default)]
    reset: Option<DeviceReset>,
}

/// A change from such a list.
pub(super) struct ListedChange {
    change: Change,
    reset: Option<DeviceReset>,
    /// The settings after the change, without its effects.
    next: Settings,
    /// The stored text of those settings.
    serialized: String,
}

/// Undoes the listed changes in `text`, and returns them, newest first.
pub(super) fn rewind(compiler: &Compiler, text: &mut JsonObject) -> Option<Vec<ListedChange>> {
    let mut listed = Vec::new();
    while text.get("changes").and_then(Value::as_array).is_some_and(|changes| !changes.is_empty()) {
        let (lineage, tables): (JsonObject, JsonObject) =
            text.clone().into_iter().partition(|(name, _)| name == "changes" || name == "summary");
        let next = compile(compiler, tables)?;
        let mut stored = parse(&next.serialized);
        stored.extend(lineage);
        let entry = text.get_mut("changes")?.as_array_mut().filter(|changes| changes.len() <= CHANGES_MAX)?.pop()?;
        let ChangeEntry { change, was, reset } = serde_json::from_value(entry).ok()?;
        listed.push(ListedChange { change, reset, next, serialized: Value::Object(stored).to_string() });
        text.extend(was);
    }
    text.remove("changes");
    Some(listed)
}

impl ListedChange {
    pub(super) fn follow(self, before: Settings) -> Option<Settings> {
        if !before.incompatible_changes(&self.next).is_empty() {
            return None;
        }
        let next = Arc::new(before).link(self.next, self.change, self.reset)?;
        Some(Settings { serialized: self.serialized, ..next })
    }
}

impl Settings {
    /// Whether a state with these settings must switch to [`PREVIOUS_RULES_VERSION`] before it reads more input.
    #[inline]
    #[must_use]
    pub fn needs_migration(&self) -> bool {
        self.rules_version() < PREVIOUS_RULES_VERSION
    }

    /// The change that has migrated these settings, if it is recorded.
    #[must_use]
    pub fn migration(self: &Arc<Self>) -> Option<Change> {
        let last = self.replayable_lineage().last()?;
        last.previous().and(last.predecessor()).map(|before| before.change)
    }

    /// The part of [`Self::lineage`] whose results this version can compute again.
    pub fn replayable_lineage(self: &Arc<Self>) -> impl Iterator<Item = &Arc<Self>> {
        self.lineage().take_while(|settings| !settings.needs_migration())
    }

    /// Rules version 1 stores each hopping window whole, so its series need no entries of their own.
    pub(super) fn predates_panes(&self) -> bool {
        self.rules_version() < 2
    }

    pub(super) fn predates_resets(&self) -> bool {
        self.rules_version() < 2
    }

    /// Rules versions up to 3 derive the cutoff from log time. Later ones store it.
    pub(crate) fn derives_retention_cutoff(&self) -> bool {
        self.rules_version() < 4
    }

    /// Rules versions up to 4 repeat the settings in a header of each commit. Later ones give them a record.
    pub(crate) fn are_in_headers(&self) -> bool {
        self.rules_version() < 5
    }

    /// The first release stored only the hash of its settings, and so did checkpoints before format level 5.
    pub(super) fn under_earlier_rules(self: &Arc<Self>, hash: u64) -> Option<Self> {
        let meant = self.without_window_defaults();
        let with_version = |version| meant.without_lineage()?.with_rules(RulesVersion::default().with_version(version));
        (FIRST_RULES_VERSION..RULES_VERSION).filter_map(with_version).find(|settings| settings.hash == hash)
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::Offset;

    use super::*;

    /// Under rules version 3, a retention was turned on together with a second value, and then turned off.
    const STORED: &str = r#"{"changes":[{"log_time_ms":1000000,"newest_ms":90000,"offset":7,"was":{"input":{"topic":"t","value":[{"name":"a","pointer":"/a"}]},"window":{"size":"1m"}}},{"log_time_ms":1000000,"newest_ms":95000,"offset":8,"was":{"window":{"retention":"1d","size":"1m"}}}],"input":{"topic":"t","value":[{"members":false,"name":"a","pointer":"/a"},{"members":false,"name":"b","pointer":"/b"}]},"rules":{"tzdb":"","version":3,"zones":{}},"window":{"size":"1m"}}"#;

    #[test]
    fn listed_changes_keep_their_effects_and_their_text_through_the_migration() {
        let stored = Arc::new(Settings::from_serialized(STORED).unwrap());
        assert_eq!(stored.serialized(), STORED);
        let change = Change {
            offset: Offset(9),
            log_time_ms: 2_000_000,
            newest_ms: 99_000,
            set_back_ms: None,
            idle_since_ms: None,
        };
        let migrated = Arc::new(Settings::from_serialized(&stored.upgraded(change).unwrap().serialized()).unwrap());
        for settings in [&stored, &migrated] {
            assert_eq!(
                (settings.series_since_ms(), settings.expired_until_ms),
                (Some(1_000_000), 1_000_000 - 86_400_000)
            );
            let starts_ms = Vec::from_iter(settings.input.clone().value_start_times().iter().map(|(_, ms)| **ms));
            assert_eq!(starts_ms, [i64::MIN, 90_000]);
        }
        assert_eq!(Vec::from_iter(migrated.lineage().map(|it| it.rules_version())), [PREVIOUS_RULES_VERSION, 3, 3, 3]);
        assert_eq!((stored.migration(), migrated.migration()), (None, Some(change)));
    }
}
