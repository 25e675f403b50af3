//! Settings that take the place of others while the state goes on: which can, and what of the old ones still holds. SEMANTICS 10.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::Offset;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::rules::Rules;
use super::written::Tables;
use super::{Difference, FormatRules, InputRules, NumberRules, Semantics, WindowKind, WindowRules, lineage, zones};
use crate::window::Shape;

/// The place in the log of a partition from which on other settings count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The first input record that is read by them.
    pub offset: Offset,
    /// Log time by then, in milliseconds.
    pub log_time_ms: i64,
    /// No reading of a later time was counted by then. Windows that begin later follow the new settings.
    pub newest_ms: i64,
}

/// The settings before a change.
#[derive(Clone, Debug)]
pub struct Before {
    /// They.
    pub settings: Arc<Semantics>,
    /// Where they ended.
    pub change: Change,
}

/// Windows of a definition that began before its grace was changed. From one era to the next, neither time falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Era {
    /// They began up to this time.
    pub(super) until_ms: i64,
    pub(super) grace_ms: i64,
    /// The watermark at which the last of them closes. No later window closes before.
    pub(super) last_due_ms: i64,
}

/// Calendar windows that began before the data of their zone changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ZoneEra {
    /// The end of the last of these windows.
    end_ms: i64,
    /// The zone data; `None` for the baseline.
    data: Option<String>,
}

/// Why the state cannot go on with other settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// These need a state that has begun with them.
    #[error("the state cannot go on with {}. Repair: a second cluster beside this one (docs/new-results.md)", listed(.0))]
    Settings(Vec<Difference>),
    /// This program cannot compile the settings with the rules of the partition.
    #[error("this program cannot compute these settings with the recorded rules. Repair: upgrade this node")]
    Rules,
}

fn listed(differences: &[Difference]) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "nothing".to_owned());
    let one = |it: &Difference| format!("another {} ({} → {})", it.key, value(&it.one), value(&it.other));
    differences.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// The old settings with those of the new ones with which a state can go on.
fn carried(old: &Tables, new: &Tables) -> Tables {
    let mut tables = old.clone();
    tables.output.dead_letter.clone_from(&new.output.dead_letter);
    tables.output.emit = new.output.emit;
    let input = &mut tables.input;
    input.start = new.input.start;
    input.limits.clone_from(&new.input.limits);
    input.missing.clone_from(&new.input.missing);
    input.missing_text.clone_from(&new.input.missing_text);
    input.keep.clone_from(&new.input.keep);
    input.drop.clone_from(&new.input.drop);
    // Of a session that is under way, the beginning would be missing.
    let has_sessions = new.window.0.iter().any(|window| window.kind == WindowKind::Session);
    let (known, wanted) = (input.values(), new.input.values());
    let has_all = !known.is_empty() && known.iter().all(|value| wanted.contains(value));
    if has_all && !has_sessions {
        input.value.clone_from(&new.input.value);
    }
    let windows = &mut tables.window.0;
    let is_same = windows.iter().zip(&new.window.0).all(|(old, new)| old.name.is_none() || old.name == new.name);
    if !is_same || windows.len() > new.window.0.len() {
        return tables;
    }
    for (window, new) in windows.iter_mut().zip(&new.window.0) {
        window.name.clone_from(&new.name);
        window.idle_close.clone_from(&new.idle_close);
        window.retention.clone_from(&new.retention);
        if window.kind != WindowKind::Session {
            window.grace.clone_from(&new.grace);
        }
    }
    let added = new.window.0.iter().skip(windows.len()).filter(|window| window.kind != WindowKind::Session);
    windows.extend(added.cloned().collect::<Vec<_>>());
    tables
}

impl Semantics {
    /// What counted before a change, if there was one.
    #[must_use]
    pub fn before(&self) -> Option<&Before> {
        self.before.as_ref()
    }

    /// These settings and all that they carry on, the newest first.
    pub fn lineage(self: &Arc<Self>) -> impl Iterator<Item = &Arc<Self>> {
        std::iter::successors(Some(self), |settings| settings.before.as_ref().map(|before| &before.settings))
    }

    /// Whether a state that was computed by settings with this hash goes on with these.
    #[must_use]
    pub fn carries_on(self: &Arc<Self>, hash: u64) -> bool {
        self.lineage().any(|settings| settings.hash == hash)
    }

    /// The same settings and rules for a state that begins with them.
    #[must_use]
    pub fn afresh(&self) -> Option<Self> {
        self.tables().compile().ok()?.with_rules(self.rules.clone())
    }

    /// The settings of `wanted` with which the state cannot go on.
    #[must_use]
    pub fn refused(&self, wanted: &Self) -> Vec<Difference> {
        let (old, new) = (self.tables(), wanted.tables());
        carried(&old, &new).differences(&new)
    }

    /// The settings of `wanted` from this place of the log on. What they were before still holds for windows that have begun.
    /// The rules stay, whichever rules `wanted` has.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn changed(self: &Arc<Self>, wanted: &Self, change: Change) -> Result<Self, Refusal> {
        let refused = self.refused(wanted);
        if !refused.is_empty() {
            return Err(Refusal::Settings(refused));
        }
        let wanted = wanted.clone().with_rules(self.rules.with_new_zones(&wanted.rules));
        wanted.and_then(|wanted| self.followed_by(wanted, change)?.folded()).ok_or(Refusal::Rules)
    }

    /// Appends `next`, with its own rules, to the lineage. `None` if recorded zone data is invalid.
    pub(super) fn followed_by(self: &Arc<Self>, mut next: Self, change: Change) -> Option<Self> {
        let written = lineage::write(self, &next, change);
        let Change { log_time_ms, newest_ms, .. } = change;
        next.given_up_ms = self.oldest_end_ms(log_time_ms);
        // A restored replica does not know the times of forgotten series, but the changelog may still hold their windows.
        let begun_ms = newest_ms.max(next.given_up_ms.saturating_sub(1));
        for (index, window) in next.windows.iter_mut().enumerate() {
            match self.windows.get(index) {
                Some(before) => {
                    window.follow(before, newest_ms);
                    window.set_zone_eras(before.zone_eras_after(&self.rules, &next.rules, begun_ms))?;
                }
                None => window.since_ms = newest_ms,
            }
        }
        let mut known = self.input.clone();
        let known: BTreeMap<_, _> = known.sinces().into_iter().collect();
        for (name, since_ms) in next.input.sinces() {
            *since_ms = known.get(name).map_or(newest_ms, |known| **known);
        }
        // Silence counts from when it first matters. What is known of a series is not forgotten later.
        let is_first = next.judges_silence() && !self.judges_silence();
        next.series_since_ms = if is_first { Some(log_time_ms) } else { self.series_since_ms() };
        next.changes = self.changes.checked_add(1)?;
        let hashed = [self.hash.cast_signed(), next.hash.cast_signed(), change.offset.0, log_time_ms, newest_ms];
        next.hash = xxh3_64(&hashed.map(i64::to_be_bytes).concat());
        (next.written, next.before) = (written, Some(Before { settings: Arc::clone(self), change }));
        Some(next)
    }
}

impl InputRules {
    /// The values that are read, each with the time after which its windows begin.
    pub(super) fn sinces(&mut self) -> Vec<(&str, &mut i64)> {
        fn of<'a>(name: &'a str, numbers: &'a mut NumberRules) -> (&'a str, &'a mut i64) {
            (name, &mut numbers.since_ms)
        }
        match &mut self.format {
            FormatRules::Json { values, .. } | FormatRules::Influx { values } => {
                values.iter_mut().map(|value| of(&value.name, &mut value.numbers)).collect()
            }
            FormatRules::Senml { values, .. } => {
                values.iter_mut().map(|value| of(&value.name, &mut value.numbers)).collect()
            }
        }
    }
}

impl WindowRules {
    /// Goes on with windows of these rules: those that have begun keep their grace.
    fn follow(&mut self, before: &Self, newest_ms: i64) {
        self.since_ms = before.since_ms;
        self.eras.clone_from(&before.eras);
        if self.grace_ms == before.grace_ms || newest_ms == i64::MIN {
            return;
        }
        let mut last_due_ms = i64::MIN;
        before.shape.windows_of(newest_ms, &mut |start_ms, end_ms| {
            last_due_ms = last_due_ms.max(before.due_ms(start_ms, end_ms));
        });
        let last_due_ms = self.eras.last().map_or(last_due_ms, |last| last.last_due_ms.max(last_due_ms));
        match self.eras.last_mut() {
            Some(last) if last.until_ms >= newest_ms => last.last_due_ms = last_due_ms,
            _ => self.eras.push(Era { until_ms: newest_ms, grace_ms: before.grace_ms, last_due_ms }),
        }
    }

    /// The zone eras after a change of rules: windows that began up to `begun_ms` keep their bounds.
    fn zone_eras_after(&self, old: &Rules, new: &Rules, begun_ms: i64) -> Vec<ZoneEra> {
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

    /// `None` if the zone data of an era is invalid.
    pub(super) fn set_zone_eras(&mut self, eras: Vec<ZoneEra>) -> Option<()> {
        if let Shape::Calendar(calendar) = &mut self.shape {
            let load = |era: &ZoneEra| Some((era.end_ms, zones::load(&calendar.zone, era.data.as_deref())?));
            calendar.earlier = eras.iter().map(load).collect::<Option<_>>()?;
        }
        self.zone_eras = eras;
        Some(())
    }

    /// The index of the era of the window with this start; the number of eras if the window has the current grace.
    #[inline]
    fn era_of(&self, start_ms: i64) -> usize {
        self.eras.partition_point(|era| start_ms > era.until_ms)
    }

    /// The grace of the windows that begin there.
    #[inline]
    pub(crate) fn grace_of(&self, start_ms: i64) -> i64 {
        self.eras.get(self.era_of(start_ms)).map_or(self.grace_ms, |era| era.grace_ms)
    }

    /// The watermark at which a window closes.
    #[inline]
    pub fn due_ms(&self, start_ms: i64, end_ms: i64) -> i64 {
        if self.eras.is_empty() {
            return end_ms.saturating_add(self.grace_ms);
        }
        let before = self.eras[..self.era_of(start_ms)].last();
        end_ms.saturating_add(self.grace_of(start_ms)).max(before.map_or(i64::MIN, |era| era.last_due_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTES: &str =
        "[input]\ntopic = \"t\"\n[[input.value]]\nname = \"a\"\npointer = \"/a\"\n[window]\nsize = \"1m\"\n";

    fn semantics(text: &str) -> Arc<Semantics> {
        Arc::new(Semantics::from_toml(text).unwrap_or_else(|errors| panic!("{text}: {errors:?}")))
    }

    fn change(newest_ms: i64) -> Change {
        Change { offset: Offset(7), log_time_ms: 1_000_000, newest_ms }
    }

    #[test]
    fn windows_that_have_begun_keep_their_grace_and_no_later_one_closes_before_them() {
        let long = semantics(&format!("{MINUTES}grace = \"10m\"\n"));
        let short = long.changed(&semantics(MINUTES), change(90_000)).unwrap();
        let of = |settings: &Semantics, start_ms: i64| {
            let rules = &settings.windows[0];
            (rules.grace_of(start_ms), rules.due_ms(start_ms, start_ms + 60_000))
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
    fn what_is_written_tells_all_that_led_to_it() {
        let added = "[[input.value]]\nname = \"b\"\npointer = \"/b\"\n";
        let first = semantics(MINUTES);
        let kept = semantics(&format!("{MINUTES}idle_close = \"1h\"\nretention = \"1d\"\n{added}"));
        let second = Arc::new(first.changed(&kept, change(90_000)).unwrap());
        let third = second.changed(&semantics(&format!("{MINUTES}{added}")), change(95_000)).unwrap();
        assert!(third.keeps_series() && !third.judges_silence(), "what is known of a series stays");
        assert_eq!((third.series_since_ms(), third.given_up_ms), (Some(1_000_000), 1_000_000 - 86_400_000));
        assert_eq!(
            third.clone().input.sinces().iter().map(|(_, since)| **since).collect::<Vec<_>>(),
            [i64::MIN, 90_000]
        );
        let (read, third) = (Arc::new(Semantics::read(third.written()).unwrap()), Arc::new(third));
        assert_eq!((read.hash(), read.written()), (third.hash(), third.written()));
        assert_eq!(read.input.clone().sinces(), third.input.clone().sinces());
        assert_eq!(read.windows, third.windows);
        assert!(
            [&first, &second].iter().all(|before| read.carries_on(before.hash())) && !first.carries_on(read.hash())
        );
        assert_eq!(read.settings_hash(), semantics(&format!("{MINUTES}{added}")).hash(), "as a file says it");
    }

    #[test]
    fn what_needs_another_state_is_refused_by_name() {
        let from = |old: &str, new: &str| {
            let refused = semantics(old).refused(&semantics(new));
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
        assert_eq!(from(MINUTES, &with("[input.device]\nfrom = \"key\"\n")), ["input.device.from"]);
        assert_eq!(from(&with("[[input.value]]\nname = \"b\"\npointer = \"/b\"\n"), MINUTES), ["input.value.b"]);
        let head = MINUTES.split("[window]").next().unwrap();
        let windows = |names: &[&str]| {
            let one = |name: &&str| format!("[[window]]\nname = \"{name}\"\nsize = \"{name}\"\n");
            format!("{head}{}", names.iter().map(one).collect::<String>())
        };
        assert!(from(MINUTES, &windows(&["1m", "1h"])).is_empty(), "a window more");
        assert_eq!(from(&windows(&["1m"]), &windows(&["1h", "1m"])), ["window.1h"], "old ones first");
        assert_eq!(from(&windows(&["1m", "1h"]), &windows(&["1h", "1m"])), ["order"]);
        let session = format!("{}[[window]]\nname = \"s\"\nkind = \"session\"\ngap = \"5m\"\n", windows(&["1m"]));
        assert_eq!(from(&windows(&["1m"]), &session), ["window.s"]);
        let error = semantics(MINUTES).changed(&semantics(&MINUTES.replace("1m", "2m")), change(0)).unwrap_err();
        assert!(
            error.to_string().contains("another window.size (\"1m\" → \"2m\"). Repair: a second cluster"),
            "{error}"
        );
    }
}
