//! Validates and compiles the `[input]`, `[window]` and `[output]` settings, which together determine all results.

mod change;
mod compile;
mod duration;
mod fingerprint;
mod lineage;
mod output;
mod pointer;
mod rules;
mod sections;
mod written;
mod zones;

pub use change::{Change, Predecessor, ReconfigureError};
use change::{GraceEra, ZoneEra};
use hotspare_types::text_file::quotes_hint;
use jiff::tz::TimeZone;
pub(crate) use output::{Chosen, OutputRules, Parts, Percentile, PointRules};
pub(crate) use pointer::{Pointer, Token};
pub use rules::{RULES_FORMAT_LEVEL, program_rules};
pub use sections::{
    CalendarUnit, DeadLetterOutcome, DedupSection, DeviceSection, Documents, Emit, Encoding, FilterSection, Format,
    IncreaseSection, InputSection, InputStart, LabelSection, LimitsSection, Literal, OutputFormat, OutputSection,
    PercentilesSection, SenmlSection, TimeFallback, TimeSection, TimeUnit, TimeWeightedMeanSection, ValueSection,
    Variance, WindowKind, WindowSection, WindowsSection,
};
use serde::Deserialize;
pub use written::Difference;

use crate::formats::Outcome;
use crate::window::Shape;

/// An invalid setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}{message}", key, if key.is_empty() { "" } else { ": " })]
pub struct SemanticsError {
    /// The full key, such as `input.time.zone`. Empty if the text could not be parsed.
    pub key: String,
    /// Describes the problem and how to fix it.
    pub message: String,
}

/// The compiled, immutable `[input]`, `[window]` and `[output]` settings.
#[derive(Clone, Debug)]
pub struct Semantics {
    topic: String,
    input: InputRules,
    windows: Vec<WindowRules>,
    retention_ms: Option<i64>,
    emit: Emit,
    output: OutputRules,
    dead_letter: Vec<DeadLetterOutcome>,
    hash: u64,
    /// The hash of the settings alone, without the rules version and earlier changes.
    settings_hash: u64,
    serialized: String,
    predecessor: Option<Predecessor>,
    /// The number of changes that led to these settings, folded ones included.
    changes: usize,
    rules: rules::Rules,
    /// Set by a change of settings that inherits series entries or turns expiry on. Idle time is not counted before
    /// this log time.
    series_since_ms: Option<i64>,
    /// Windows that end at or before this time expired under an earlier retention.
    expired_until_ms: i64,
}

/// The compiled `[input]` settings that all formats share.
#[derive(Clone, Debug)]
pub struct InputRules {
    pub(crate) format: FormatRules,
    pub(crate) device: DeviceRules,
    pub(crate) time: TimeRules,
    /// Applies to values that no `[[input.value]]` selects.
    pub(crate) other_values: NumberRules,
    /// `None` if deduplication is off.
    pub(crate) dedup: Option<DedupRules>,
    pub(crate) filters: Vec<FilterRules>,
    /// In the order of the output fields.
    pub(crate) labels: Vec<Source>,
    /// `None` if `max_future` is off.
    pub(crate) future_max_ms: Option<i64>,
    /// `None` if `max_past` is off.
    pub past_max_ms: Option<i64>,
    pub time_min_ms: i64,
    /// The length limit for device names, and for metric names that come from the data.
    pub(crate) name_bytes_max: usize,
    pub(crate) readings_max: usize,
}

/// How records are written, and what only that format has.
#[derive(Clone, Debug)]
pub(crate) enum FormatRules {
    Json {
        /// Whether a record may hold several documents.
        is_many: bool,
        decode: Option<DecodeRules>,
        records: Option<RecordsRules>,
        values: Vec<ValueRules<Pointer>>,
    },
    /// Without values all numeric ones are read.
    Senml { split: Split, values: Vec<ValueRules<String>> },
    /// Without values all numeric ones are read.
    Influx { values: Vec<ValueRules<Pointer>> },
}

/// The location of a string that holds embedded JSON.
#[derive(Clone, Debug)]
pub(crate) struct DecodeRules {
    pub(crate) pointer: Pointer,
    pub(crate) is_base64: bool,
}

/// The location of the array whose elements are the bodies.
#[derive(Clone, Debug)]
pub(crate) struct RecordsRules {
    pub(crate) pointer: Pointer,
    /// Whether a single object is accepted in place of the array.
    pub(crate) takes_object: bool,
}

/// One `[[input.keep]]` or `[[input.drop]]` filter.
#[derive(Clone, Debug)]
pub(crate) struct FilterRules {
    pub(crate) source: Source,
    pub(crate) equals: Vec<Literal>,
    /// `true` keeps only matching readings, and `false` drops them.
    pub(crate) keeps: bool,
}

/// How a SenML name is split into device and metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Split {
    /// The base name is the device.
    Base,
    /// Split the full name at the last occurrence of this separator.
    Last(String),
}

/// The location of a device, time, label or filter value in a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Body(Pointer),
    Document(Pointer),
    /// The fields that the format itself defines, such as `bn` and `n` in SenML.
    Pack,
    Key,
    Header(String),
}

#[derive(Clone, Debug)]
pub(crate) struct DeviceRules {
    pub(crate) source: Source,
    /// Further sources. All parts are joined with `/`.
    pub(crate) more: Vec<Source>,
    pub(crate) encoding: Encoding,
    pub(crate) segment: Option<usize>,
}

#[derive(Clone, Debug)]
pub(crate) enum TimeSource {
    Record,
    From(Source),
}

#[derive(Clone, Debug)]
pub(crate) struct TimeRules {
    pub(crate) source: TimeSource,
    /// Whether a missing time falls back to the Kafka timestamp.
    pub(crate) record_time_if_absent: bool,
    pub(crate) unit: TimeUnit,
    pub(crate) zone: Option<TimeZone>,
    /// The IANA name, for the settings hash.
    pub(crate) zone_name: Option<String>,
    pub(crate) record_time_if_implausible: bool,
}

/// One `[[input.value]]`: the metric's name, where its value stands, and what counts as a number there.
#[derive(Clone, Debug)]
pub(crate) struct ValueRules<Place> {
    pub(crate) name: String,
    pub(crate) naming: Naming,
    pub(crate) place: Place,
    pub(crate) numbers: NumberRules,
}

impl<Place> ValueRules<Place> {
    /// Whether it may give any number of values.
    pub(crate) fn has_many(&self) -> bool {
        matches!(self.naming, Naming::Members)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Naming {
    /// From the configuration.
    Fixed,
    /// From this place in the body, if something stands there.
    At(Pointer),
    /// The place is an object: each number in it is a value, named as in the object.
    Members,
}

/// How values are converted to numbers.
#[derive(Clone, Debug)]
pub(crate) struct NumberRules {
    pub(crate) missing: Vec<f64>,
    pub(crate) missing_text: Vec<String>,
    pub(crate) booleans: bool,
    pub(crate) numeric_strings: bool,
    /// Scale and offset. `None` leaves the values unchanged.
    pub(crate) linear: Option<(f64, f64)>,
    /// Only windows that start after this time count these values.
    pub(crate) since_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DedupRules {
    pub(crate) by: DedupBy,
    /// How long an identity is kept, in log time; above 0.
    pub(crate) keep_ms: i64,
}

/// The deduplication key of a reading within its series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DedupBy {
    /// The string or number at this pointer in the body.
    Id(Pointer),
    /// The last header with this name, plus the index of the body in the record.
    Header(String),
    /// The time and value of the reading.
    Reading,
}

/// One compiled window definition. Changelog keys refer to it by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowRules {
    /// The value of the `window` field in outputs.
    pub(crate) name: Option<String>,
    pub shape: Shape,
    /// The grace of new windows. Older windows may differ: see [`WindowRules::grace_of`].
    grace_ms: i64,
    /// The earlier grace settings, oldest first.
    eras: Vec<GraceEra>,
    /// Calendar windows with older zone data, the oldest first.
    zone_eras: Vec<ZoneEra>,
    /// Only windows that start after this time exist. Set when a definition is added to a running cluster.
    pub(crate) since_ms: i64,
    /// The idle log time after which the open windows of a series close, or `None` for never.
    pub(crate) idle_close_ms: Option<i64>,
}

impl Semantics {
    /// Validates and compiles the settings. Reports all invalid settings at once.
    pub fn compile(
        input: &InputSection,
        window: &WindowsSection,
        output: &OutputSection,
    ) -> Result<Self, Vec<SemanticsError>> {
        compile::compile(input, window, output)
    }

    /// Compiles the `[input]`, `[window]` and `[output]` tables of a TOML text, and ignores other tables. A syntax
    /// error or an unknown setting yields one error with an empty key.
    pub fn from_toml(text: &str) -> Result<Self, Vec<SemanticsError>> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Sections {
            input: InputSection,
            window: WindowsSection,
            output: OutputSection,
        }
        let sections: Sections = toml::from_str(text).map_err(|error| {
            let hint = error.span().map_or("", |span| quotes_hint(text, span.start));
            vec![SemanticsError { key: String::new(), message: format!("{}{hint}", error.to_string().trim_end()) }]
        })?;
        Self::compile(&sections.input, &sections.window, &sections.output)
    }

    /// The input topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Whether a record may be a whole JSON array of readings.
    pub fn takes_arrays(&self) -> bool {
        match &self.input.format {
            FormatRules::Json { records, .. } => records
                .as_ref()
                .is_some_and(|records| records.pointer.tokens().first().is_none_or(|token| token.index.is_some())),
            FormatRules::Senml { .. } => true,
            FormatRules::Influx { .. } => false,
        }
    }

    #[must_use]
    pub fn emit(&self) -> Emit {
        self.emit
    }

    /// A hash of everything that affects results: non-default settings, the recorded rules and earlier changes.
    /// Equivalent spellings such as `60m` and `1h` hash equally.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The hash of the settings alone, without rules and earlier changes. It is stable across releases.
    #[must_use]
    pub fn settings_hash(&self) -> u64 {
        self.settings_hash
    }

    /// Whether all windows of a series eventually close if the series stops sending.
    #[must_use]
    pub fn closes_idle_windows(&self) -> bool {
        self.retention_ms.is_some() || self.windows.iter().all(|rules| rules.idle_close_ms.is_some())
    }

    /// Whether `idle_close` or `retention` is set.
    #[must_use]
    pub fn has_expiry(&self) -> bool {
        self.retention_ms.is_some() || self.windows.iter().any(|rules| rules.idle_close_ms.is_some())
    }

    /// The idle log time after which a series is removed, or `None` for never.
    pub(crate) fn retention_ms(&self) -> Option<i64> {
        self.retention_ms
    }

    pub fn output(&self) -> &OutputRules {
        &self.output
    }

    /// How long identities are kept, in log time, or `None` if deduplication is off.
    pub(crate) fn dedup_keep_ms(&self) -> Option<i64> {
        self.input.dedup.as_ref().map(|rules| rules.keep_ms)
    }

    /// Whether series need their own changelog entries. The `changelog` module explains when open windows are enough.
    pub(crate) fn has_series_entries(&self) -> bool {
        let has_sessions = self.windows.iter().any(|rules| rules.shape.is_session());
        let is_needed = self.has_expiry() || self.dedup_keep_ms().is_some() || self.output.has_points();
        has_sessions || is_needed || self.series_since_ms.is_some()
    }

    /// The log time from which idle time counts (`i64::MIN` for always), or `None` if there are no series entries.
    pub(crate) fn series_since_ms(&self) -> Option<i64> {
        self.has_series_entries().then_some(self.series_since_ms.unwrap_or(i64::MIN))
    }

    /// Returns the retention cutoff at this log time. Windows that end at or before the cutoff have expired.
    pub(crate) fn oldest_end_ms(&self, log_time_ms: i64) -> i64 {
        self.retention_ms.map_or(i64::MIN, |ms| log_time_ms.saturating_sub(ms)).max(self.expired_until_ms)
    }

    pub fn input(&self) -> &InputRules {
        &self.input
    }

    pub fn windows(&self) -> &[WindowRules] {
        &self.windows
    }

    /// Whether this outcome sends a record to the dead-letter topic.
    pub(crate) fn is_dead_letter(&self, outcome: Outcome) -> bool {
        let kind = match outcome {
            Outcome::Counted => return false,
            Outcome::Rejected(crate::formats::Reason::InternalError) => return true,
            Outcome::Late => DeadLetterOutcome::Late,
            Outcome::Missing => DeadLetterOutcome::Missing,
            Outcome::Duplicate => DeadLetterOutcome::Duplicate,
            Outcome::NullRecord => DeadLetterOutcome::NullRecord,
            Outcome::Rejected(_) => DeadLetterOutcome::Rejected,
        };
        self.dead_letter.contains(&kind)
    }
}
