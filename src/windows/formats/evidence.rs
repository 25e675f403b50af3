//! Candidates for readings, and the borrowed evidence that explains their outcome.

use super::json::{BadJson, Content};
use super::senml::BadSenml;
use super::value::ValueError;
use super::{InputRecord, Outcome, Reason};
use crate::settings::{InputRules, Source};

/// Why a whole record, or one line of it, yields no reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The value is null.
    Null,
    /// hotspare panicked while it processed the record.
    Internal,
    Framing,
    Json(BadJson),
    Senml(BadSenml),
    /// Line protocol that is not UTF-8 from this byte on.
    NotUtf8 {
        at: usize,
    },
    /// A line that does not go on as it must at this byte of the record.
    Line {
        at: usize,
        expected: &'static str,
    },
    NoRecords,
    /// The record contains no candidate.
    Empty,
    TooMany {
        candidates: usize,
    },
}

impl Fault {
    pub(super) fn outcome(self) -> Outcome {
        match self {
            Fault::Null => Outcome::NullRecord,
            Fault::Internal => Reason::InternalError.into(),
            Fault::Framing => Reason::SchemaRegistryFraming.into(),
            Fault::Json(_) => Reason::BadJson.into(),
            Fault::Senml(_) => Reason::BadSenml.into(),
            Fault::NotUtf8 { .. } | Fault::Line { .. } => Reason::BadInflux.into(),
            Fault::NoRecords => Reason::NoRecords.into(),
            Fault::Empty => Reason::NoValue.into(),
            Fault::TooMany { .. } => Reason::TooManyReadings.into(),
        }
    }
}

/// The data that decided the outcome of a candidate.
#[derive(Clone, Copy)]
pub(crate) enum Evidence<'a> {
    Fault(Fault),
    Body(BodyEvidence<'a>),
}

/// The evidence for a candidate whose body could be parsed.
#[derive(Clone, Copy)]
pub(crate) struct BodyEvidence<'a> {
    pub(super) sources: &'a dyn Sources,
    pub(super) device: Result<&'a str, Reason>,
    pub(super) time_ms: Result<i64, Reason>,
    /// `None` if the body has no value.
    pub(super) value: Option<ValueEvidence<'a>>,
    /// The index of the filter that excludes the body.
    pub(super) left_out_by: Option<usize>,
}

#[derive(Clone, Copy)]
pub(super) struct ValueEvidence<'a> {
    pub(super) metric: Metric<'a>,
    pub(super) place: ValueLocation<'a>,
    pub(super) content: &'a Content<'a>,
    /// Why the value is not a number. `None` if it is one, or if an earlier check failed.
    pub(super) no_number: Option<ValueError>,
}

#[derive(Clone, Copy)]
pub(super) enum Metric<'a> {
    Named(&'a str),
    TooLong(&'a str),
}

impl<'a> Metric<'a> {
    /// Checks the length of a metric name that comes from the data.
    pub(super) fn of_data(rules: &InputRules, name: &'a str) -> Self {
        if name.len() > rules.name_bytes_max { Metric::TooLong(name) } else { Metric::Named(name) }
    }

    pub(super) fn name(self) -> Result<&'a str, Reason> {
        match self {
            Metric::Named(name) => Ok(name),
            Metric::TooLong(_) => Err(Reason::MetricTooLong),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum ValueLocation<'a> {
    Pointer(&'a str),
    /// The raw name of a line protocol or SenML field.
    Field(&'a str),
}

/// The content and the location of a source, formatted for an explanation.
pub(super) struct SourceDescription {
    pub(super) what: String,
    pub(super) place: String,
}

/// Describes the sources of a body on demand, so that decoding never formats text.
pub(super) trait Sources {
    fn rules(&self) -> &InputRules;

    fn record(&self) -> &InputRecord<'_>;

    fn at(&self, source: &Source) -> SourceDescription;

    /// Describes the device source, before a segment is selected.
    fn device(&self) -> SourceDescription;

    fn time(&self) -> SourceDescription;

    /// The event time before the limits are applied.
    fn written_time(&self) -> Result<i64, Reason>;
}
