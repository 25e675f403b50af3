//! The defaults of `grace` and `idle_close`. SEMANTICS 2.
//!
//! Stored settings and their hashes omit `0s` and `off`, so they spell out the defaults. A file that omits a key leaves `0s` or
//! `off` in force where a cluster has it. Otherwise an upgrade would make every such file differ from its cluster.

use std::sync::Arc;

use hotspare_types::units::Timespan;

use super::tables::Tables;
use super::{Settings, WindowKind, WindowSection, WindowsSection};

const GRACE: Timespan = Timespan::from_secs(5 * 60);
/// The default grace keeps at most this many ended windows of a series open.
const GRACE_WINDOWS_MAX: u64 = 5;
/// Longer than any month, so that a monthly upload finds its last window open.
pub(super) const IDLE_CLOSE: Timespan = Timespan::from_secs(35 * 86_400);
const NO_GRACE: &str = "0s";
const OFF: &str = "off";

impl WindowSection {
    fn default_grace(&self) -> String {
        let step = if self.kind == WindowKind::Hopping { &self.advance } else { &self.size };
        let step = step.as_ref().and_then(|text| text.parse::<Timespan>().ok());
        let limit_ms = step.map_or(u64::MAX, |step| step.as_ms().saturating_mul(GRACE_WINDOWS_MAX));
        Timespan::from_ms(GRACE.as_ms().min(limit_ms)).to_string()
    }

    /// `retention` closes the windows itself. `fill` and `idle_close_early` are refused without a written `idle_close`.
    fn default_idle_close(&self) -> String {
        let is_off = self.retention != OFF || self.fill.is_some() || self.idle_close_early;
        if is_off { OFF.to_owned() } else { IDLE_CLOSE.to_string() }
    }
}

impl WindowsSection {
    pub(super) fn with_defaults(&self) -> Self {
        let mut windows = self.clone();
        for window in &mut windows.0 {
            window.grace = window.grace.take().or_else(|| Some(window.default_grace()));
            window.idle_close = window.idle_close.take().or_else(|| Some(window.default_idle_close()));
        }
        windows
    }

    /// Gives omitted keys the meaning that they have in stored settings.
    pub(super) fn as_stored(&self) -> Self {
        let mut windows = self.clone();
        for window in &mut windows.0 {
            window.grace.get_or_insert_with(|| NO_GRACE.to_owned());
            window.idle_close.get_or_insert_with(|| OFF.to_owned());
        }
        windows
    }
}

impl Settings {
    /// What these settings of a file mean for a cluster that has the settings `cluster`.
    #[must_use]
    pub fn beside(self: &Arc<Self>, cluster: &Self) -> Arc<Self> {
        let mut windows = self.written_windows.clone();
        let in_force = cluster.windows.iter().zip(cluster.tables().window.0);
        for (window, (compiled, stored)) in windows.0.iter_mut().zip(in_force) {
            if window.grace.is_none() && compiled.grace_ms == 0 {
                window.grace = stored.grace;
            }
            if window.idle_close.is_none() && compiled.idle_close_ms.is_none() {
                window.idle_close = stored.idle_close;
            }
        }
        self.with_windows(windows)
    }

    /// Whether two files mean the same for every cluster.
    #[must_use]
    pub fn is_written_like(&self, other: &Self) -> bool {
        self.has_same_values(other) && self.written_windows == other.written_windows
    }

    /// These settings of a file, with `0s` and `off` for all omitted keys.
    #[must_use]
    pub fn without_window_defaults(self: &Arc<Self>) -> Arc<Self> {
        self.with_windows(self.written_windows.as_stored())
    }

    /// If these windows do not fit the other settings, the file keeps its defaults, and so differs from its cluster.
    fn with_windows(self: &Arc<Self>, window: WindowsSection) -> Arc<Self> {
        if window == self.written_windows {
            return Arc::clone(self);
        }
        let compiled = self.compiler.compile(&Tables { window, ..self.tables() }).ok();
        compiled.and_then(|settings| settings.with_rules(self.rules.clone())).map_or_else(|| Arc::clone(self), Arc::new)
    }

    /// The lines that this file needs to give the cluster the defaults, each with its table.
    #[must_use]
    pub fn defaults_lacking_in(&self, cluster: &Self) -> Vec<String> {
        let mut lines = Vec::new();
        for (compiled, window) in cluster.windows.iter().zip(&self.written_windows.0) {
            let table = window.name.as_ref().map_or("[window]".to_owned(), |name| format!("the window {name:?}"));
            // The grace of sessions cannot change.
            if window.grace.is_none() && compiled.grace_ms == 0 && window.kind != WindowKind::Session {
                lines.push(format!("grace = \"{}\" in {table}", window.default_grace()));
            }
            if window.idle_close.is_none() && compiled.idle_close_ms.is_none() && window.default_idle_close() != OFF {
                lines.push(format!("idle_close = \"{IDLE_CLOSE}\" in {table}"));
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Arc<Settings> {
        Arc::new(Settings::from_toml(&format!("[input]\ntopic = 't'\n{text}")).unwrap())
    }

    fn stored(settings: &Settings) -> Settings {
        Settings::from_serialized(&settings.serialized()).unwrap()
    }

    fn values(settings: &Settings) -> Vec<String> {
        let show = |window: WindowSection| format!("{} {}", window.grace.unwrap(), window.idle_close.unwrap());
        settings.tables().window.0.into_iter().map(show).collect()
    }

    #[test]
    fn a_new_window_stores_its_defaults() {
        for (window, expected) in [
            ("", "5m 35d"),
            ("size = '10s'", "50s 35d"),
            ("size = '100ms'", "500ms 35d"),
            ("kind = 'hopping'\nadvance = '12s'", "1m 35d"),
            ("kind = 'session'\ngap = '10m'", "5m 35d"),
            ("kind = 'calendar'\nunit = 'day'", "5m 35d"),
            ("retention = '1d'", "5m off"),
            ("grace = '0s'\nidle_close = 'off'", "0s off"),
        ] {
            assert_eq!(values(&stored(&file(&format!("[window]\n{window}")))), [expected], "{window}");
        }
        for needs_idle_close in ["fill = '1d'", "idle_close_early = true"] {
            assert!(Settings::from_toml(&format!("[input]\ntopic = 't'\n[window]\n{needs_idle_close}")).is_err());
        }
    }

    #[test]
    fn a_file_that_omits_a_key_matches_a_cluster_that_stores_none() {
        let cluster = Settings::from_serialized(r#"{"input":{"topic":"t"},"window":{"name":"a"}}"#).unwrap();
        assert_eq!(values(&cluster), ["0s off"]);
        assert!(file("[window]\nname = 'a'").beside(&cluster).has_same_values(&cluster));
        assert_eq!(values(&file("[window]\nname = 'a'\ngrace = '5m'").beside(&cluster)), ["5m off"]);
        let added = file("[[window]]\nname = 'a'\n[[window]]\nname = 'b'\nsize = '1d'");
        assert_eq!(values(&added.beside(&cluster)), ["0s off", "5m 35d"]);
        assert_eq!(values(&file("").beside(&file("[window]\ngrace = '1h'\nidle_close = '2h'"))), ["5m 35d"]);
        let lines = ["grace = \"5m\" in the window \"a\"", "idle_close = \"35d\" in the window \"a\""];
        assert_eq!(added.defaults_lacking_in(&cluster), lines);
        assert_eq!(file("[window]\ngrace = '0s'\nretention = '1d'").defaults_lacking_in(&cluster), [""; 0]);
    }

    #[test]
    fn a_written_alarm_retention_is_another_setting_than_none() {
        let [absent, written] = ["", "alarm_retention = '30d'"].map(file);
        assert!(!absent.has_same_values(&written) && absent.hash() != written.hash());
        assert_eq!(stored(&written).hash(), written.hash());
        let [absent, written] = [absent, written].map(|it| it.at_format_level(0).unwrap().hash());
        assert_eq!(absent, written, "the previous release computes these hashes too");
    }
}
