//! Candidate readings, and the input data that `hotspare try --explain` shows for each.

pub(crate) mod copies;

use self::copies::Copied;
use crate::InputRecord;
use crate::decode::fault::{Fault, Position};
use crate::decode::value::{self, Content, ValueError};
use crate::expression::Value;
use crate::mapping::identity::Identity;
use crate::outcome::{Outcome, Reason};
use crate::settings::compiled::{FilterSettings, InputSettings, NumberSettings, Source};
use crate::settings::variable::Variable;
use crate::timestamp;

/// A decoded sensor value that passed all stateless checks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Reading<'a> {
    pub device: &'a str,
    pub metric: &'a str,
    /// Event time in Unix milliseconds, in the years 0001 to 9998.
    pub time_ms: i64,
    /// Finite, never -0.0.
    pub value: f64,
    /// The deduplication key. A reading without one is never a duplicate.
    pub identity: Option<Identity>,
    /// The label values, separated by 0xFF, which never occurs in UTF-8. A null label is empty, or [`FAILED_LABEL`](crate::FAILED_LABEL).
    pub labels: &'a [u8],
    /// Only windows that start after this time count the reading.
    pub since_ms: i64,
}

/// A candidate reading: one value of a record, decoded to a reading or to the reason why it is not one.
#[derive(Clone, Copy)]
pub struct Candidate<'a> {
    /// The index of the value's body (JSON object, SenML record or line) in the Kafka record. `None` if the outcome applies to
    /// the whole record.
    pub body: Option<u32>,
    pub metric: Option<&'a str>,
    /// The reading, or the outcome of a failed check.
    pub reading: Result<Reading<'a>, Outcome>,
    pub evidence: Evidence<'a>,
}

impl Candidate<'_> {
    /// The device that the candidate names, whatever else is wrong with it.
    pub fn device(&self) -> Option<&str> {
        match &self.evidence {
            Evidence::Body(body) => body.device.ok(),
            Evidence::Copied(copied) => copied.device(),
            Evidence::Fault(_) | Evidence::Caused(..) => None,
        }
    }

    /// The newest time of the candidate's series in the record, if the record lists that series in another order. Otherwise `i64::MIN`.
    #[inline(always)]
    pub fn reordered_until_ms(&self) -> i64 {
        if let Evidence::Copied(copied) = &self.evidence { copied.entry.reordered_until_ms } else { i64::MIN }
    }

    /// The index of the first label of a reading whose expression has failed.
    #[inline(always)]
    pub fn failed_label(&self) -> Option<usize> {
        match &self.evidence {
            Evidence::Body(BodyEvidence { failed_label: Some(index), .. }) if self.reading.is_ok() => {
                Some(usize::from(*index))
            }
            Evidence::Copied(copied) => copied.entry.failed_label.map(usize::from),
            _ => None,
        }
    }

    /// Describes the failure of [`Self::failed_label`].
    #[cold]
    pub fn why_label_failed(&self) -> String {
        match &self.evidence {
            Evidence::Body(body) => body.sources.failure().unwrap_or_default(),
            Evidence::Copied(copied) => copied.why_label_failed(),
            Evidence::Fault(_) | Evidence::Caused(..) => String::new(),
        }
    }

    /// The series and time of a candidate that is valid except that its value is missing. The value in the result is 0.
    pub fn missing_value(&self) -> Option<Reading<'_>> {
        if let Evidence::Copied(copied) = self.evidence {
            return (copied.entry.content == copies::Content::NoValue).then(|| copied.reading());
        }
        let Evidence::Body(BodyEvidence { device, time_ms, value, .. }) = self.evidence else { return None };
        value?.error.filter(|error| error.outcome() == Outcome::Missing)?;
        let (device, metric, time_ms) = (device.ok()?, self.metric?, time_ms.ok()?);
        Some(Reading { device, metric, time_ms, value: 0.0, identity: None, labels: &[], since_ms: i64::MIN })
    }

    /// Whether the value is one of those in `missing` or `missing_text`.
    #[cold]
    pub fn is_listed_as_missing(&self) -> bool {
        let error = match self.evidence {
            Evidence::Copied(copied) => return copied.entry.is_listed_as_missing,
            Evidence::Body(BodyEvidence { value: Some(value), .. }) => value.error.or_else(|| {
                let (written, _) = value.unconverted?;
                value::value(written.content, written.numbers, written.base).err()
            }),
            _ => None,
        };
        matches!(error, Some(ValueError::MissingText | ValueError::MissingNumber(_)))
    }

    /// A candidate that was rejected only for its time, as a reading at `time_ms`. Also returns whether its value is missing.
    #[cold]
    pub fn with_time(&self, time_ms: i64) -> Option<(Reading<'_>, bool)> {
        if let Evidence::Copied(copied) = self.evidence {
            let is_missing = match copied.entry.content {
                copies::Content::NoTime => false,
                copies::Content::NoTimeOrValue => true,
                _ => return None,
            };
            return Some((Reading { time_ms: timestamp::in_range(time_ms).ok()?, ..copied.reading() }, is_missing));
        }
        let Evidence::Body(body @ BodyEvidence { time_ms: Err(_), excluded_by: None, .. }) = self.evidence else {
            return None;
        };
        let (written, labels) = body.value?.unconverted?;
        let value = match value::value(written.content, written.numbers, written.base) {
            Ok(value) => Some(value),
            Err(error) if error.outcome() == Outcome::Missing => None,
            Err(_) => return None,
        };
        let reading = Reading {
            device: body.device.ok()?,
            metric: self.metric?,
            time_ms: timestamp::in_range(time_ms).ok()?,
            value: value.unwrap_or(0.0),
            identity: None,
            labels,
            since_ms: i64::MIN,
        };
        Some((reading, value.is_none()))
    }

    /// The byte offset of the syntax error, if one caused the rejection.
    pub(crate) fn error_offset(&self) -> Option<usize> {
        let Evidence::Fault(Fault::Malformed { at: Position::Byte(offset), .. }) = self.evidence else { return None };
        Some(offset)
    }

    /// The single result for a record that cannot be decoded at all.
    pub fn whole_record(fault: Fault) -> Self {
        Candidate { body: None, metric: None, reading: Err(fault.outcome()), evidence: Evidence::Fault(fault) }
    }
}

/// The input data that explains why a candidate reading was accepted or not.
#[derive(Clone, Copy)]
pub enum Evidence<'a> {
    Fault(Fault),
    /// A fault with the error message behind it.
    Caused(Fault, &'a str),
    Body(BodyEvidence<'a>),
    /// What remains of the other kinds once the decoder has moved on.
    Copied(Copied<'a>),
}

/// The device, time and value found for a candidate reading in syntactically valid input.
#[derive(Clone, Copy)]
pub struct BodyEvidence<'a> {
    pub sources: &'a dyn Sources,
    pub(crate) device: Result<&'a str, Reason>,
    pub time_ms: Result<i64, Reason>,
    /// `None` if the body has no value.
    pub(crate) value: Option<ValueEvidence<'a>>,
    /// The index of the `keep` or `drop` filter that excludes the reading.
    pub excluded_by: Option<usize>,
    /// The index of the first label whose expression has failed.
    pub(crate) failed_label: Option<u16>,
}

#[derive(Clone, Copy)]
pub(crate) struct ValueEvidence<'a> {
    pub(crate) metric: Metric<'a>,
    pub(crate) location: ValueLocation<'a>,
    pub(crate) content: &'a Content<'a>,
    /// Why the value is not a number. `None` if it is one, or if an earlier check failed.
    pub(crate) error: Option<ValueError>,
    /// The value and the labels, unless an expression has failed.
    pub(crate) unconverted: Option<(&'a RawValue<'a>, &'a Vec<u8>)>,
}

/// A value before it is converted to a number.
#[derive(Clone, Copy)]
pub(crate) struct RawValue<'a> {
    pub(crate) metric: Metric<'a>,
    pub(crate) location: ValueLocation<'a>,
    pub(crate) content: &'a Content<'a>,
    pub(crate) numbers: &'a NumberSettings,
    /// The SenML base value, which is added to the number.
    pub(crate) base: f64,
}

#[derive(Clone, Copy)]
pub(crate) enum Metric<'a> {
    Named(&'a str),
    TooLong(&'a str),
}

impl<'a> Metric<'a> {
    /// Checks the length of a metric name that comes from the data.
    pub(crate) fn of_data(settings: &InputSettings, name: &'a str) -> Self {
        if name.len() > settings.name_bytes_max { Metric::TooLong(name) } else { Metric::Named(name) }
    }

    pub(crate) fn text(self) -> &'a str {
        let (Metric::Named(name) | Metric::TooLong(name)) = self;
        name
    }

    pub(crate) fn name(self) -> Result<&'a str, Reason> {
        match self {
            Metric::Named(name) => Ok(name),
            Metric::TooLong(_) => Err(Reason::MetricTooLong),
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum ValueLocation<'a> {
    Pointer(&'a str),
    /// The raw name of a line protocol or SenML field.
    Field(&'a str),
    Expression(&'a str),
    /// Which expression failed, and why.
    Failed(&'a str),
}

/// The content and location of a field, key or header, formatted for `hotspare try --explain`.
pub struct SourceDescription {
    pub(crate) what: String,
    pub(crate) location: String,
}

/// Describes where a reading's device, time and other fields came from. Called on demand, so that decoding never formats text.
pub trait Sources {
    fn settings(&self) -> &InputSettings;

    fn record(&self) -> &InputRecord<'_>;

    fn at(&self, source: &Source) -> SourceDescription;

    /// Describes the device name and its location, before `input.device.segment` is applied.
    fn device(&self) -> SourceDescription;

    fn time(&self) -> SourceDescription;

    /// The event time before `[input.limits]` is applied.
    fn raw_time(&self) -> Result<i64, Reason>;

    /// Describes the first expression that fails for a filter, the device, the time or a label.
    fn failure(&self) -> Option<String>;

    fn matches(&self, filter: &FilterSettings) -> bool;

    /// Visits a variable, if it exists, as the expression of a value with these `numbers` sees it.
    fn read(&self, variable: &Variable, numbers: Option<&NumberSettings>, visit: &mut dyn FnMut(&Value<'_>));

    /// The measurement and the tags of a line.
    fn series(&self) -> Option<String> {
        None
    }
}
