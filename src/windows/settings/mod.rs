//! What a reading, a window and an output mean: the tables `[input]`, `[window]` and `[output]`, checked and compiled.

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

pub use change::{Before, Change, Refusal};
use change::{Era, ZoneEra};
use hotspare_types::text_file::quotes_hint;
use jiff::tz::TimeZone;
pub(crate) use output::{Chosen, OutputRules, Parts, Percentile, PointRules};
pub(crate) use pointer::{Pointer, Token};
pub use rules::{RULES_FORMAT_LEVEL, program_rules};
pub use sections::{
    CalendarUnit, DeadLetterOutcome, DedupSection, DeviceSection, Documents, Emit, Encoding, FilterSection, Format,
    IncreaseSection, InputSection, InputStart, LabelSection, LimitsSection, OutputFormat, OutputSection,
    PercentilesSection, Plain, SenmlSection, TimeFallback, TimeSection, TimeUnit, TimeWeightedMeanSection,
    ValueSection, Variance, WindowKind, WindowSection, WindowsSection,
};
use serde::Deserialize;
pub use written::Difference;

use crate::formats::Outcome;
use crate::window::Shape;

/// A setting that is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}{message}", key, if key.is_empty() { "" } else { ": " })]
pub struct SemanticsError {
    /// The setting's full name, such as `input.time.zone`; empty when the text is no TOML.
    pub key: String,
    /// What is wrong with it and what to do.
    pub message: String,
}

/// The three tables, checked and compiled. Cheap to share, never changed.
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
    /// The same without what counted before.
    settings_hash: u64,
    written: String,
    before: Option<Before>,
    /// The number of changes that led to these settings, folded ones included.
    changes: usize,
    rules: rules::Rules,
    /// Where settings before kept series, or silence did not always matter: no series counts as active before this log time.
    series_since_ms: Option<i64>,
    /// Windows with ends up to this one were given up by a retention before.
    given_up_ms: i64,
}

/// How records become readings.
#[derive(Clone, Debug)]
pub struct InputRules {
    pub(crate) format: FormatRules,
    pub(crate) device: DeviceRules,
    pub(crate) time: TimeRules,
    /// For values that no `[[input.value]]` names.
    pub(crate) other_values: NumberRules,
    /// None: copies are not looked for.
    pub(crate) dedup: Option<DedupRules>,
    pub(crate) filters: Vec<FilterRules>,
    /// In the order of the outputs' fields.
    pub(crate) labels: Vec<Source>,
    /// None: not checked.
    pub(crate) future_max_ms: Option<i64>,
    /// None: not checked.
    pub past_max_ms: Option<i64>,
    pub time_min_ms: i64,
    /// Of devices, and of metrics whose names come from the data.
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

/// Where a text stands that holds JSON.
#[derive(Clone, Debug)]
pub(crate) struct DecodeRules {
    pub(crate) pointer: Pointer,
    pub(crate) is_base64: bool,
}

/// Where the array stands whose elements are the bodies.
#[derive(Clone, Debug)]
pub(crate) struct RecordsRules {
    pub(crate) pointer: Pointer,
    /// An object there is the only body.
    pub(crate) takes_object: bool,
}

/// Readings that are left out.
#[derive(Clone, Debug)]
pub(crate) struct FilterRules {
    pub(crate) source: Source,
    pub(crate) equals: Vec<Plain>,
    /// Whether readings that fit are counted, or those that do not.
    pub(crate) keeps: bool,
}

/// How the names of SenML are cut into device and metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Split {
    /// The base name is the device.
    Base,
    /// At the last occurrence of this text in the full name.
    Last(String),
}

/// Where a device or a time stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Body(Pointer),
    Document(Pointer),
    /// In the fields that SenML has for it.
    Pack,
    Key,
    Header(String),
}

/// Where the device's name stands.
#[derive(Clone, Debug)]
pub(crate) struct DeviceRules {
    pub(crate) source: Source,
    /// Further places, whose texts follow.
    pub(crate) more: Vec<Source>,
    pub(crate) encoding: Encoding,
    pub(crate) segment: Option<usize>,
}

/// Where a time stands: the record's own timestamp, or elsewhere.
#[derive(Clone, Debug)]
pub(crate) enum TimeSource {
    Record,
    From(Source),
}

/// Where the time stands and how it is written.
#[derive(Clone, Debug)]
pub(crate) struct TimeRules {
    pub(crate) source: TimeSource,
    /// The record's timestamp is taken where nothing stands at the source.
    pub(crate) record_time_if_absent: bool,
    pub(crate) unit: TimeUnit,
    pub(crate) zone: Option<TimeZone>,
    /// The zone's name, for the hash.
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

/// Where the metric's name comes from.
#[derive(Clone, Debug)]
pub(crate) enum Naming {
    /// From the configuration.
    Fixed,
    /// From this place in the body, if something stands there.
    At(Pointer),
    /// The place is an object: each number in it is a value, named as in the object.
    Members,
}

/// What counts as a number.
#[derive(Clone, Debug)]
pub(crate) struct NumberRules {
    pub(crate) missing: Vec<f64>,
    pub(crate) missing_text: Vec<String>,
    pub(crate) booleans: bool,
    pub(crate) numeric_strings: bool,
    /// Factor and summand; None: the values stay as they are.
    pub(crate) linear: Option<(f64, f64)>,
    /// Only windows that begin after this time count such values.
    pub(crate) since_ms: i64,
}

/// How copies of a reading are recognised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DedupRules {
    pub(crate) by: DedupBy,
    /// How long an identity is kept, in log time; above 0.
    pub(crate) keep_ms: i64,
}

/// What tells a reading apart from others of its series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DedupBy {
    /// The text or number at a pointer in the body.
    Id(Pointer),
    /// The last header of that name, and the body's position in the record.
    Header(String),
    /// Time and value.
    Reading,
}

/// One definition of windows over the input. Its index stands in changelog keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowRules {
    /// In the outputs.
    pub(crate) name: Option<String>,
    pub shape: Shape,
    /// Of windows that begin now; see [`WindowRules::grace_of`].
    grace_ms: i64,
    /// Windows with other graces, the oldest first.
    eras: Vec<Era>,
    /// Calendar windows with older zone data, the oldest first.
    zone_eras: Vec<ZoneEra>,
    /// There are only windows that begin after this time.
    pub(crate) since_ms: i64,
    /// Open windows of a silent series are closed after so much log time; None: never.
    pub(crate) idle_close_ms: Option<i64>,
}

impl Semantics {
    /// Checks and compiles the three tables.
    ///
    /// # Errors
    /// All that is wrong, each with the name of its setting.
    pub fn compile(
        input: &InputSection,
        window: &WindowsSection,
        output: &OutputSection,
    ) -> Result<Self, Vec<SemanticsError>> {
        compile::compile(input, window, output)
    }

    /// Reads the three tables of a TOML text; other tables are ignored.
    ///
    /// # Errors
    /// As [`Semantics::compile`]; one error without a key when the text is no TOML, or names an unknown setting.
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

    /// When outputs are given.
    #[must_use]
    pub fn emit(&self) -> Emit {
        self.emit
    }

    /// A number that differs when the meaning differs: a hash of all settings that are not at their defaults, of the
    /// recorded rules and of earlier changes. How a setting is written does not matter.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The same number for the settings alone, without rules and earlier changes. Every program gives it to a file that says the same.
    #[must_use]
    pub fn settings_hash(&self) -> u64 {
        self.settings_hash
    }

    /// Whether every window of a series that is silent for good is closed one day.
    #[must_use]
    pub fn closes_the_silent(&self) -> bool {
        self.retention_ms.is_some() || self.windows.iter().all(|rules| rules.idle_close_ms.is_some())
    }

    /// Whether log time closes or forgets anything.
    #[must_use]
    pub fn judges_silence(&self) -> bool {
        self.retention_ms.is_some() || self.windows.iter().any(|rules| rules.idle_close_ms.is_some())
    }

    /// A series that is silent for so much log time is forgotten; None: never.
    pub(crate) fn retention_ms(&self) -> Option<i64> {
        self.retention_ms
    }

    /// What is computed for a window and how that is written.
    pub fn output(&self) -> &OutputRules {
        &self.output
    }

    /// For how long, in log time, identities of counted readings are kept; None if duplicates are not looked for.
    pub(crate) fn dedup_keep_ms(&self) -> Option<i64> {
        self.input.dedup.as_ref().map(|rules| rules.keep_ms)
    }

    /// Whether series know more than their open windows tell (see the note on this in the changelog room).
    pub(crate) fn keeps_series(&self) -> bool {
        let has_sessions = self.windows.iter().any(|rules| rules.shape.is_session());
        let is_needed = self.judges_silence() || self.dedup_keep_ms().is_some() || self.output.has_points();
        has_sessions || is_needed || self.series_since_ms.is_some()
    }

    /// Where series are kept: the log time before which no silence counts, the smallest i64 if all does.
    pub(crate) fn series_since_ms(&self) -> Option<i64> {
        self.keeps_series().then_some(self.series_since_ms.unwrap_or(i64::MIN))
    }

    /// The ends up to which windows were given up for their age at this log time.
    pub(crate) fn oldest_end_ms(&self, log_time_ms: i64) -> i64 {
        self.retention_ms.map_or(i64::MIN, |ms| log_time_ms.saturating_sub(ms)).max(self.given_up_ms)
    }

    pub fn input(&self) -> &InputRules {
        &self.input
    }

    pub fn windows(&self) -> &[WindowRules] {
        &self.windows
    }

    /// Whether records with a candidate of that outcome become dead letters.
    pub(crate) fn keeps(&self, outcome: Outcome) -> bool {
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
