//! Validates and compiles the `[input]`, `[window]`, `[output]`, `[[alarm]]` and `[devices]` settings, which together determine all results.

mod change;
mod compatible;
mod compile;
mod cut_input;
mod defaults;
mod eras;
mod fingerprint;
mod history;
mod lineage;
mod migrations;
mod output;
mod reach;
mod reset;
mod rules_version;
mod stored;
mod tables;
mod timeouts;
mod toml_text;
mod topics;
mod warnings;
mod window;

use std::sync::{Arc, OnceLock};

pub(crate) use change::GivenUp;
pub use change::{Change, ReconfigureError};
use compile::Compiler;
pub use history::Predecessor;
use hotspare_types::InputPartition;
use hotspare_types::sensors::CutInput;
pub use output::{DeadLetterOutcome, Emit, OutputSection, OutputSettings};
pub use reach::Reach;
pub use reset::DeviceReset;
pub use rules_version::{PREVIOUS_RULES_VERSION, RULES_FORMAT_LEVEL, RULES_VERSION, supported_rules_version};
pub use tables::Difference;
pub use window::{WindowKind, WindowSection, WindowSettings, WindowsSection};

use crate::aggregates::{Aggregates, PartSet};
pub use crate::alarms::AlarmSection;
use crate::alarms::Alarms;
pub use crate::devices::DevicesSection;
use crate::devices::Schema;
use crate::window::Hops;
pub use crate::window::{CalendarUnit, OutputFormat};
pub use hotspare_readings::checks::SettingsError;
pub use hotspare_readings::{
    DedupSection, DeviceSection, Documents, Encoding, FilterSection, Format, InputSection, InputStart, LabelSection,
    LimitsSection, Literal, SenmlSection, TimeFallback, TimeSection, TimeUnit, ValueSection, is_topic_name,
};
use hotspare_readings::{Input, Outcome, zones};

/// The compiled, immutable `[input]`, `[window]`, `[output]` and `[[alarm]]` settings.
#[derive(Clone, Debug)]
pub struct Settings {
    topic: String,
    has_several_topics: bool,
    source: Option<InputPartition>,
    is_retired: bool,
    input: Input,
    windows: Vec<WindowSettings>,
    /// Shows which keys were omitted. It is not stored.
    written_windows: WindowsSection,
    retention_ms: Option<i64>,
    outage_max_ms: Option<i64>,
    emit: Emit,
    output: OutputSettings,
    dead_letter: Vec<DeadLetterOutcome>,
    alarms: Alarms,
    hash: u64,
    /// The hash of the configured values alone, without the computation version, time zone data and change history.
    settings_hash: u64,
    /// The JSON object, without its member `history`.
    serialized: String,
    /// The recent changes, oldest first.
    history: Vec<Arc<Predecessor>>,
    /// See [`Self::previous`].
    previous: OnceLock<Option<Arc<Self>>>,
    compiler: Compiler,
    /// The number of changes that led to these settings, including those that the history no longer lists.
    changes: usize,
    rules: rules_version::RulesVersion,
    eras: eras::Eras,
    /// The log time from which series can count as idle. Set by a settings change that turns expiry on, or whose predecessor
    /// already wrote series metadata to the changelog.
    series_since_ms: Option<i64>,
    /// Windows that end at or before this time expired under an earlier retention.
    expired_until_ms: i64,
    given_up: Option<GivenUp>,
    cut_input: Option<CutInput>,
}

impl Settings {
    /// Validates and compiles the settings. Reports all invalid settings at once.
    pub fn compile(
        input: &InputSection,
        window: &WindowsSection,
        output: &OutputSection,
        alarm: &[AlarmSection],
        devices: &DevicesSection,
    ) -> Result<Self, Vec<SettingsError>> {
        let (input, window, output, alarm) = (input.clone(), window.clone(), output.clone(), alarm.to_vec());
        tables::Tables { input, window, output, alarm, devices: devices.clone(), source: None }.compile()
    }

    /// With several topics and no [`Self::source`], the first of them.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Whether a record may be a whole JSON array of readings.
    pub fn takes_arrays(&self) -> bool {
        self.input.takes_arrays()
    }

    #[must_use]
    pub fn emit(&self) -> Emit {
        self.emit
    }

    /// A hash of everything that affects results: non-default settings, the computation version, time zone data and the change
    /// history. Equivalent spellings such as `60m` and `1h` hash equally.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The hash of the configured values alone, without the computation version, time zone data and change history. It is stable
    /// across releases.
    #[must_use]
    pub fn settings_hash(&self) -> u64 {
        self.settings_hash
    }

    /// Whether the configured values are equivalent. [`Self::settings_hash`] shows a written `alarm_retention = "30d"` only
    /// with several topics.
    #[must_use]
    pub fn has_same_values(&self, other: &Self) -> bool {
        self.settings_hash == other.settings_hash
            && (self.has_several_topics || self.alarms.is_retention_written == other.alarms.is_retention_written)
    }

    /// Whether log time alone can cause outputs: with `idle_close`, `retention` or `emit = "on_time"`, or after retirement.
    #[must_use]
    #[inline]
    pub fn has_expiry(&self) -> bool {
        self.emit == Emit::OnTime
            || self.is_retired
            || self.retention_ms.is_some()
            || self.windows.iter().any(|window| window.idle_close_ms.is_some())
    }

    /// Whether any result depends on log time.
    #[must_use]
    #[inline]
    pub fn uses_log_time(&self) -> bool {
        self.has_expiry() || self.dedup_keep_ms().is_some() || !self.alarms.is_empty()
    }

    #[inline]
    pub(crate) fn given_up(&self) -> Option<GivenUp> {
        self.given_up
    }

    /// How long a series may be idle, in log time, before it is removed. `None` means forever.
    pub(crate) fn retention_ms(&self) -> Option<i64> {
        self.retention_ms
    }

    #[inline]
    pub fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// The columns of the device table, if there is one.
    #[inline]
    pub fn devices(&self) -> Option<&Arc<Schema>> {
        self.alarms.schema.as_ref()
    }

    /// Whether the outputs have a label from the device table.
    #[inline(always)]
    pub fn has_column_labels(&self) -> bool {
        !self.alarms.column_labels.is_empty()
    }

    /// The names of the labels that come from the device table.
    pub fn column_label_names(&self) -> impl Iterator<Item = &str> {
        let labels = self.output.aggregates.labels.iter().enumerate();
        labels.filter(|(index, _)| self.alarms.column_labels.has(*index)).map(|(_, name)| name.plain.as_str())
    }

    pub fn output(&self) -> &OutputSettings {
        &self.output
    }

    /// How long deduplication keys are kept, in log time, or `None` if deduplication is off.
    #[must_use]
    pub fn dedup_keep_ms(&self) -> Option<i64> {
        self.input.settings.dedup.as_ref().map(|dedup| dedup.keep_ms)
    }

    /// Whether each series needs a changelog entry for its metadata, such as its watermark. The `changelog` module explains when
    /// the metadata can be derived from the open windows instead.
    pub(crate) fn has_series_entries(&self) -> bool {
        let has_sessions = self.windows.iter().any(|window| window.shape.is_session());
        let is_needed = self.has_expiry() || self.dedup_keep_ms().is_some() || self.aggregates().has_timelines();
        let has_panes = !self.predates_panes() && self.windows.iter().any(|window| Hops::of(&window.shape).is_some());
        has_sessions || has_panes || is_needed || self.series_since_ms.is_some()
    }

    /// Whether a series entry serves nothing but `idle_close`.
    #[inline(always)]
    pub(crate) fn only_closes_idle_windows(&self) -> bool {
        self.retention_ms.is_none()
            && self.emit != Emit::OnTime
            && self.given_up.is_none()
            && self.dedup_keep_ms().is_none()
            && !self.aggregates().has_timelines()
    }

    /// The log time from which series can count as idle (`i64::MIN` for always), or `None` if series metadata is not written to
    /// the changelog.
    pub(crate) fn series_since_ms(&self) -> Option<i64> {
        self.has_series_entries().then_some(self.series_since_ms.unwrap_or(i64::MIN))
    }

    /// `retention` may have published the windows that end at or before the result, when log time is `log_time_ms`.
    pub(crate) fn oldest_end_ms(&self, log_time_ms: i64) -> i64 {
        self.retention_ms.map_or(i64::MIN, |ms| log_time_ms.saturating_sub(ms)).max(self.expired_until_ms)
    }

    pub fn input(&self) -> &Input {
        &self.input
    }

    pub fn aggregates(&self) -> &Aggregates {
        &self.output.aggregates
    }

    /// The optional aggregate states of a new window or pane.
    #[inline]
    pub(crate) fn parts_at(&self, start_ms: i64, metric: &str) -> PartSet {
        PartSet { timeline: false, ..self.aggregates_at(start_ms).parts_of(metric) }
    }

    pub fn windows(&self) -> &[WindowSettings] {
        &self.windows
    }

    /// Whether this outcome sends a record to the dead-letter topic.
    pub(crate) fn is_dead_letter(&self, outcome: Outcome) -> bool {
        let kind = match outcome {
            Outcome::Counted => return false,
            Outcome::Rejected(hotspare_readings::Reason::InternalError) => return true,
            Outcome::Late => DeadLetterOutcome::Late,
            Outcome::Missing => DeadLetterOutcome::Missing,
            Outcome::Duplicate => DeadLetterOutcome::Duplicate,
            Outcome::NullRecord => DeadLetterOutcome::NullRecord,
            Outcome::Rejected(_) => DeadLetterOutcome::Rejected,
        };
        self.dead_letter.contains(&kind)
    }
}
