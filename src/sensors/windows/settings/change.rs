//! Changes of settings on a running partition: which changes are compatible, and how old settings still apply to open
//! windows. SEMANTICS 10.

use std::sync::Arc;

use hotspare_types::Offset;
use serde::{Deserialize, Serialize};

use super::Settings;
use super::compatible::with_compatible_changes;
use super::tables::Difference;

/// The position in a partition at which new settings take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The first input record that uses the new settings.
    pub offset: Offset,
    /// The log time at the change, in milliseconds.
    pub log_time_ms: i64,
    /// An upper bound on the event times counted before the change. Windows that start later use the new settings.
    pub newest_ms: i64,
    /// The log time after the change, if the change sets log time back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_back_ms: Option<i64>,
    /// The real time, if the change may start the wait of a series or an alarm. Log time may be far behind it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_since_ms: Option<i64>,
}

/// The windows that `retention` may have published while log time was ahead: those that start and end by these times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GivenUp {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
}

/// The reason why an existing state cannot switch to new settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReconfigureError {
    /// These settings can only change with an empty state.
    #[error("a running cluster cannot change {}. Repair: start a second cluster (docs/guide/changing-settings.md)", describe_differences(.0))]
    Settings(Vec<Difference>),
    /// The settings neither list this topic of the cluster nor retire it.
    #[error(
        "the cluster reads the topic {0:?}. Repair: keep it in input.topics, or add it to input.retired to publish its open windows and stop reading it"
    )]
    TopicDropped(String),
    /// This release cannot compile the settings with the computation version and time zone data that the partition has recorded.
    #[error("this version cannot compute these settings with the recorded rules. Repair: upgrade this node")]
    Rules,
    #[error("alarm.max_age needs rules version 7. Repair: run hotspare upgrade finalize first")]
    MaxAge,
}

fn describe_differences(differences: &[Difference]) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "unset".to_owned());
    let one = |it: &Difference| format!("{} ({} → {})", it.key, value(&it.one), value(&it.other));
    differences.iter().map(one).collect::<Vec<_>>().join(", ")
}

impl Settings {
    /// Whether records may be applied before all subjects have followed the last change.
    pub(crate) fn may_overtake_change(&self) -> bool {
        self.predecessor().is_some_and(|before| before.change.set_back_ms.is_none())
    }

    /// The number of changes that led to these settings.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes as u64
    }

    /// Returns these settings without their change history, for a new, empty state. Keeps the computation version and time zone
    /// data.
    #[must_use]
    pub fn without_lineage(&self) -> Option<Self> {
        self.compiler.compile(&self.tables()).ok()?.with_rules(self.rules.clone())
    }

    /// Returns the differences from `wanted` that an existing state cannot adopt.
    #[must_use]
    pub fn incompatible_changes(&self, wanted: &Self) -> Vec<Difference> {
        let has_several_topics = self.has_several_topics || wanted.has_several_topics;
        if let Some(conflict) = has_several_topics.then(|| self.topic_conflict(wanted)).flatten() {
            return vec![conflict];
        }
        if self.is_retired {
            return Vec::new();
        }
        let (old, new) = (self.own_tables(), wanted.tables_of(&self.topic));
        with_compatible_changes(&old, &new, self.tables().input.fixed_metrics().as_ref()).differences(&new)
    }

    /// Returns the differences that a state with the settings `wanted` could not take back.
    #[must_use]
    pub fn irreversible_changes(&self, wanted: &Self) -> Vec<Difference> {
        let old = self.own_tables();
        let new = wanted.tables_of(&self.topic);
        with_compatible_changes(&new, &old, wanted.tables().input.fixed_metrics().as_ref()).differences(&old)
    }

    pub(super) fn has_max_age(&self) -> bool {
        self.tables().alarm.iter().any(|rule| rule.max_age.is_some())
    }

    /// Fails if an existing state cannot adopt `wanted`.
    pub fn check_change(&self, wanted: &Self) -> Result<(), ReconfigureError> {
        let refused = self.incompatible_changes(wanted);
        if refused.iter().any(|it| it.key == "input.topics") {
            return Err(ReconfigureError::TopicDropped(self.topic.clone()));
        }
        if !refused.is_empty() {
            return Err(ReconfigureError::Settings(refused));
        }
        // Every partition records the rules of all topics, and the previous release cannot read this key.
        if !self.has_current_rules() && wanted.has_max_age() {
            return Err(ReconfigureError::MaxAge);
        }
        Ok(())
    }

    /// Switches to `wanted` at the position `change`. Windows that have already started keep their old settings. The
    /// rules version and zone data stay unchanged.
    pub fn changed(self: &Arc<Self>, wanted: &Self, change: Change) -> Result<Self, ReconfigureError> {
        self.check_change(wanted)?;
        let wanted = wanted.clone().with_rules(self.rules.with_new_zones(&wanted.rules));
        wanted.and_then(|wanted| self.followed_by(wanted, change)).ok_or(ReconfigureError::Rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTES: &str =
        "[input]\ntopic = \"t\"\n[[input.value]]\nname = \"a\"\npointer = \"/a\"\n[window]\nsize = \"1m\"\n";

    fn compiled(text: &str) -> Arc<Settings> {
        Arc::new(Settings::from_toml(text).unwrap_or_else(|errors| panic!("{text}: {errors:?}")))
            .without_window_defaults()
    }

    fn change(newest_ms: i64) -> Change {
        Change { offset: Offset(7), log_time_ms: 1_000_000, newest_ms, set_back_ms: None, idle_since_ms: None }
    }

    #[test]
    fn windows_that_have_begun_keep_their_grace_and_no_later_one_closes_before_them() {
        let long = compiled(&format!("{MINUTES}grace = \"10m\"\n"));
        let short = long.changed(&compiled(MINUTES), change(90_000)).unwrap();
        let of = |settings: &Settings, start_ms: i64| {
            let window = &settings.windows[0];
            (window.grace_of(start_ms), window.due_ms(start_ms, start_ms + 60_000))
        };
        assert_eq!(of(&short, 60_000), (600_000, 720_000));
        assert_eq!(of(&short, 120_000), (0, 720_000));
        assert_eq!(of(&short, 720_000), (0, 780_000));
        let again = Arc::new(short).changed(&long, change(800_000)).unwrap();
        assert_eq!(
            [60_000, 120_000, 780_000, 840_000].map(|start_ms| of(&again, start_ms)),
            [(600_000, 720_000), (0, 720_000), (0, 840_000), (600_000, 1_500_000)]
        );
    }

    #[test]
    fn serialized_settings_include_their_lineage() {
        let added = "[[input.value]]\nname = \"b\"\npointer = \"/b\"\n";
        let first = compiled(MINUTES);
        let kept = compiled(&format!("{MINUTES}idle_close = \"1h\"\nretention = \"1d\"\n{added}"));
        let second = Arc::new(first.changed(&kept, change(90_000)).unwrap());
        let third = second.changed(&compiled(&format!("{MINUTES}{added}")), change(95_000)).unwrap();
        assert!(third.has_series_entries() && !third.has_expiry(), "series entries are kept");
        assert_eq!(third.series_since_ms(), Some(1_000_000));
        assert_eq!(
            third.clone().input.value_start_times().iter().map(|(_, since)| **since).collect::<Vec<_>>(),
            [i64::MIN, 90_000]
        );
        let (read, third) = (Arc::new(Settings::from_serialized(&third.serialized()).unwrap()), Arc::new(third));
        assert_eq!((read.hash(), read.serialized()), (third.hash(), third.serialized()));
        assert_eq!(read.input.clone().value_start_times(), third.input.clone().value_start_times());
        assert_eq!(read.windows, third.windows);
        assert!(
            [&first, &second].iter().all(|before| read.descends_from(before.hash()))
                && !first.descends_from(read.hash())
        );
        assert_eq!(read.settings_hash(), compiled(&format!("{MINUTES}{added}")).settings_hash());
    }

    #[test]
    fn the_column_of_a_label_can_be_renamed() {
        let with = |column: &str| {
            compiled(&format!(
                "{MINUTES}[[input.label]]\nname = 'site'\ncolumn = '{column}'\n[devices]\nkey = 'serial'\ncolumns.{column} = ''"
            ))
        };
        let renamed = with("site").changed(&with("store"), change(90_000)).unwrap();
        assert_eq!(Settings::from_serialized(&renamed.serialized()).unwrap().hash(), renamed.hash());
    }

    #[test]
    fn large_settings_shorten_the_history() {
        let large = |step: usize| {
            compiled(&MINUTES.replacen('\n', &format!("\nmissing_text = ['{}']\n", "x".repeat(60_000 + step)), 1))
        };
        let last = (1..7).fold(large(0), |before, step| Arc::new(before.changed(&large(step), change(0)).unwrap()));
        assert!(last.serialized().len() <= 256 << 10 && last.predecessor().is_some());
    }

    #[test]
    fn incompatible_changes_are_refused_by_key() {
        let from = |old: &str, new: &str| {
            let refused = compiled(old).incompatible_changes(&compiled(new));
            refused.into_iter().map(|it| it.key).collect::<Vec<_>>()
        };
        let with = |text: &str| format!("{MINUTES}{text}");
        for text in [
            "grace = \"1m\"\n",
            "idle_close = \"1m\"\nretention = \"1h\"\n",
            "[output]\ndead_letter = []\nemit = \"changes\"\n",
            "[input.limits]\nmax_future = \"off\"\n",
            "[[input.value]]\nname = \"b\"\npointer = \"/b\"\n",
        ] {
            assert!(from(MINUTES, &with(text)).is_empty(), "{text}");
        }
        assert_eq!(from(MINUTES, &MINUTES.replace("1m", "2m")), ["window.size"]);
        let mean = |text: &str| with(&format!("[output.time_weighted_mean]\n{text}"));
        assert_eq!(from(&mean("hold = '1h'"), MINUTES), ["output.time_weighted_mean"]);
        assert_eq!(from(&mean("hold = '1h'"), &mean("hold = '2h'")), ["output.time_weighted_mean.hold"]);
        let of = |name: &str| mean(&format!("hold = '1h'\nmetrics = ['{name}']"));
        assert_eq!(from(&of("a"), &of("A")), ["output.time_weighted_mean.metrics"]);
        assert!(from(&of("A"), &of("a")).is_empty(), "a misspelt name");
        let head = MINUTES.split("[window]").next().unwrap();
        let windows = |names: &[&str]| {
            let one = |name: &&str| format!("[[window]]\nname = \"{name}\"\nsize = \"{name}\"\n");
            format!("{head}{}", names.iter().map(one).collect::<String>())
        };
        assert!(from(MINUTES, &windows(&["1m", "1h"])).is_empty(), "an added window");
        assert_eq!(from(&windows(&["1m"]), &windows(&["1h", "1m"])), ["window.1h"], "old ones first");
        assert_eq!(from(&windows(&["1m", "1h"]), &windows(&["1h", "1m"])), ["order"]);
        let session = format!("{}[[window]]\nname = \"s\"\nkind = \"session\"\ngap = \"5m\"\n", windows(&["1m"]));
        assert_eq!(from(&windows(&["1m"]), &session), ["window.s"]);
        let error = compiled(MINUTES).changed(&compiled(&MINUTES.replace("1m", "2m")), change(0)).unwrap_err();
        assert!(
            error.to_string().contains("cannot change window.size (\"1m\" → \"2m\"). Repair: start a second cluster"),
            "{error}"
        );
    }
}
