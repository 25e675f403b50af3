//! Explains why an input value did or did not become a reading, for `hotspare try --explain`.

use crate::InputRecord;
use crate::decode::fault::{Fault, Position};
use crate::decode::value::{Content, ValueError};
use crate::expression::Failure;
use crate::mapping::evidence::{
    BodyEvidence, Candidate, Evidence, Metric, SourceDescription, Sources, ValueEvidence, ValueLocation,
};
use crate::mapping::source::SourceValue;
use crate::outcome::{Outcome, Reason};
use crate::settings::compiled::{FilterSettings, InputSettings, Source, TimeSource};
use crate::settings::tables::Literal;
use crate::text::{as_string, write_double, write_string};
use crate::timestamp::{self, TimeError};

const YEAR_MS: i64 = 31_536_000_000;
/// Longer strings are truncated and shown with their length.
const SHOWN_CHARACTERS_MAX: usize = 120;

/// Quotes and escapes a string so that it fits on one line.
fn quoted(text: &str) -> String {
    let quoted = |text: &str| as_string(|quoted| write_string(quoted, text));
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        None => quoted(text),
        Some((end, _)) => format!("{}... ({} bytes)", quoted(text.get(..end).unwrap_or("")), text.len()),
    }
}

fn describe_content(content: &Content<'_>) -> String {
    match content {
        Content::Null => "null".to_owned(),
        Content::Bool(value) => value.to_string(),
        Content::Number(written) if written.len() <= SHOWN_CHARACTERS_MAX => (*written).to_owned(),
        Content::Number(written) => quoted(written),
        Content::Text(text) => quoted(text),
        Content::Binary(scalar) => scalar.to_text(),
        Content::Container => "an array or object".to_owned(),
    }
}

fn describe_pointer(pointer: &str) -> String {
    if pointer.is_empty() { "the pointer \"\"".to_owned() } else { pointer.to_owned() }
}

pub(crate) fn describe_source(source: &Source, found: &SourceValue<'_>) -> SourceDescription {
    let what = match found {
        SourceValue::Nothing => "nothing".to_owned(),
        SourceValue::Bytes(bytes) => std::str::from_utf8(bytes).map_or("bytes that are not UTF-8".to_owned(), quoted),
        SourceValue::Content(content) => describe_content(content),
        SourceValue::Failed(failure) => format!("a failure ({failure})"),
    };
    let location = match source {
        Source::Body(pointer) => describe_pointer(pointer.text()),
        Source::Document(pointer) => format!("{} of the document", describe_pointer(pointer.text())),
        Source::Pack => "bn and n".to_owned(),
        Source::Key => "the key".to_owned(),
        Source::KeyField(pointer) => format!("{} of the key", describe_pointer(pointer.text())),
        Source::MemberName => "the member name".to_owned(),
        Source::Header(name) => format!("the header {}", quoted(name)),
        Source::Column(name) => format!("the column {name}"),
        Source::Series => "the measurement and its tags".to_owned(),
        Source::Expression(expression) => describe_expression(expression.text()),
    };
    SourceDescription { what, location }
}

/// Puts the expression on one line.
fn describe_expression(text: &str) -> String {
    format!("`{}`", Vec::from_iter(text.trim().lines().map(str::trim)).join(" "))
}

pub(crate) fn describe_failure(expression: &str, failure: &Failure) -> String {
    format!("{} fails: {failure}", describe_expression(expression))
}

/// `None` unless the source is an expression that has failed.
pub(crate) fn describe_failed(source: &Source, found: &SourceValue<'_>) -> Option<String> {
    let (Source::Expression(expression), SourceValue::Failed(failure)) = (source, found) else { return None };
    Some(describe_failure(expression.text(), failure))
}

pub(crate) fn describe_record_time(record: &InputRecord<'_>) -> SourceDescription {
    let what = if record.timestamp_ms < 0 { "nothing".to_owned() } else { record.timestamp_ms.to_string() };
    SourceDescription { what, location: "the record's timestamp".to_owned() }
}

impl Candidate<'_> {
    /// Lists the fields that could be read: `device "a" from /device_id; metric "value" from /value; ...`.
    pub fn describe(&self) -> String {
        if let Evidence::Copied(copied) = self.evidence {
            return copied.texts().map(|texts| texts.description.clone()).unwrap_or_default();
        }
        let Evidence::Body(body) = &self.evidence else { return String::new() };
        let mut parts = Vec::new();
        if let Ok(device) = body.device {
            parts.push(device_part(body.sources, device));
            parts.extend(body.value.as_ref().and_then(metric_part));
            let is_too_long = body.value.as_ref().is_some_and(|value| matches!(value.metric, Metric::TooLong(_)));
            parts.extend(body.time_ms.ok().filter(|_| !is_too_long).map(|time_ms| time_part(body.sources, time_ms)));
        }
        if let (Ok(reading), Some(value)) = (&self.reading, &body.value) {
            let number = as_string(|text| write_double(text, reading.value));
            parts.push(format!("value {number} from {}", describe_content(value.content)));
        }
        parts.join("; ")
    }

    /// Why this input value did not become a reading. `None` if it did.
    pub fn why_no_reading(&self) -> Option<String> {
        let outcome = self.reading.as_ref().err()?;
        Some(match &self.evidence {
            Evidence::Copied(copied) => copied.texts()?.why_no_reading.clone()?,
            Evidence::Fault(fault) => describe_fault(*fault),
            Evidence::Caused(fault, cause) => format!("{}: {cause}", describe_fault(*fault)),
            Evidence::Body(body) if body.excluded_by.is_some() => body.why_excluded(),
            Evidence::Body(body) => match outcome {
                Outcome::Rejected(reason) => body.why_rejected(*reason),
                _ if body.value.is_none() => {
                    format!("{}, and input.skip_unmapped is set", why_no_value(body.sources.settings()))
                }
                _ => body.why_invalid_value(),
            },
        })
    }
}

fn device_part(sources: &dyn Sources, device: &str) -> String {
    let SourceDescription { what, location } = sources.device();
    match sources.settings().device.segment.map(|segment| segment.index) {
        Some(segment) => format!("device {} from segment {segment} of {what} at {location}", quoted(device)),
        None => format!("device {} from {location}", quoted(device)),
    }
}

fn metric_part(value: &ValueEvidence<'_>) -> Option<String> {
    let Metric::Named(name) = value.metric else { return None };
    let location = match value.location {
        ValueLocation::Pointer(pointer) => describe_pointer(pointer),
        ValueLocation::Field(name) => format!("field {}", quoted(name)),
        ValueLocation::Expression(text) => describe_expression(text),
        ValueLocation::Failed(_) => "an expression".to_owned(),
    };
    Some(format!("metric {} from {location}", quoted(name)))
}

fn time_part(sources: &dyn Sources, time_ms: i64) -> String {
    let SourceDescription { what, location } = sources.time();
    let shift_ms = sources.settings().time.shift_ms;
    let shift = if shift_ms == 0 { String::new() } else { format!(", shifted by {shift_ms} ms") };
    match sources.raw_time() {
        Ok(raw_ms) if raw_ms + shift_ms != time_ms => format!(
            "time {time_ms}, the record's timestamp{shift}, instead of the implausible {raw_ms} from {what} at {location}"
        ),
        _ => format!("time {time_ms} from {what} at {location}{shift}"),
    }
}

fn describe_fault(fault: Fault) -> String {
    match fault {
        Fault::Null => "the record's value is null".to_owned(),
        Fault::Internal => "hotspare panicked on this record".to_owned(),
        Fault::Framing(part) => format!("the {part} begins with a zero byte, like the Schema Registry wire format"),
        Fault::NoSchemaId(part) => format!("the {part} has no schema id; for bare payloads, name the schema with file"),
        Fault::UnknownSchema(part, id) => {
            format!("the {part} has the schema id {id}, which is not in the registry or in ids")
        }
        Fault::BadSchema(id) => format!("the schema with id {id} does not compile"),
        Fault::Undecodable { part, error, .. } => format!("cannot decode the {part}: {}", error.message()),
        Fault::Malformed { message, at, .. } => match at {
            Position::Whole => message.to_owned(),
            Position::Byte(offset) => format!("{message} at byte {offset}"),
            Position::Element(index) => format!("{message} at array index {index}"),
        },
        Fault::Empty | Fault::Skipped => "the record has no value that [input] selects".to_owned(),
        Fault::TooMany { candidates } => {
            format!("the record has {candidates} readings, more than input.limits.max_readings_per_record")
        }
    }
}

impl BodyEvidence<'_> {
    fn why_excluded(&self) -> String {
        let filter = self.excluded_by.and_then(|index| self.sources.settings().filters.get(index));
        let Some(FilterSettings { source, equals, keeps }) = filter else { return String::new() };
        let SourceDescription { what, location } = self.sources.at(source);
        if matches!(source, Source::Expression(_)) {
            return format!("left out by [[input.{}]]: {location} gives {what}", if *keeps { "keep" } else { "drop" });
        }
        let expected: Vec<_> = equals.iter().map(describe_literal).collect();
        let (table, is) = if *keeps { ("keep", "is none of") } else { ("drop", "is one of") };
        format!("left out by [[input.{table}]]: {what} at {location} {is} {}", expected.join(", "))
    }

    fn why_rejected(&self, reason: Reason) -> String {
        let (sources, settings) = (self.sources, self.sources.settings());
        match reason {
            Reason::NoDevice | Reason::BadDevice | Reason::DeviceTooLong => why_no_device(sources, reason),
            Reason::MetricTooLong => {
                let name = self.value.as_ref().map_or("", |value| value.metric.text());
                let (bytes, bytes_max) = (name.len(), settings.name_bytes_max);
                format!("{} has {bytes} bytes, more than input.limits.max_device_id = {bytes_max}", quoted(name))
            }
            Reason::NoTime | Reason::NoZone | Reason::BadTime => {
                with_time_repair(why_no_time(sources, reason), sources, reason)
            }
            Reason::BeforeMinTime | Reason::Future => {
                with_time_repair(why_implausible(sources, reason), sources, reason)
            }
            Reason::NoValue => why_no_value(settings),
            Reason::BadExpression => match self.value.map(|value| value.location) {
                Some(ValueLocation::Failed(failure)) if self.device.and(self.time_ms).is_ok() => failure.to_owned(),
                _ => sources.failure().unwrap_or_default(),
            },
            _ => self.why_invalid_value(),
        }
    }

    fn why_invalid_value(&self) -> String {
        let Some(ValueEvidence { content, error: Some(error), .. }) = &self.value else { return String::new() };
        let what = describe_content(content);
        match error {
            ValueError::Null => "null means that nothing was measured".to_owned(),
            ValueError::EmptyText => format!("{what} is an empty string, which means that nothing was measured"),
            ValueError::MissingText => format!("{what} is in missing_text"),
            ValueError::MissingNumber(number) => format!("{what} is {number}, which is in missing"),
            ValueError::LargestFloat => {
                format!("{what} is the largest 32-bit float, which devices send when they have no value")
            }
            ValueError::Boolean => format!("{what} is not a number unless booleans = true"),
            ValueError::Container => format!("{what} is not a number"),
            ValueError::Text => format!("{what} is not a numeric string"),
            ValueError::NumberText => format!("{what} is a string, and numeric_strings = false"),
            ValueError::NonFiniteText => format!("{what} is not a finite number"),
            ValueError::Overflow => format!("{what} overflows a double"),
            ValueError::ScaledOverflow => format!("{what} with bv, scale and offset overflows a double"),
        }
    }
}

fn describe_literal(literal: &Literal) -> String {
    match literal {
        Literal::Flag(flag) => flag.to_string(),
        Literal::Number(number) => number.to_string(),
        Literal::Text(text) => quoted(text),
    }
}

fn why_no_device(sources: &dyn Sources, reason: Reason) -> String {
    let (settings, SourceDescription { what, location }) = (sources.settings(), sources.device());
    let segment = settings.device.segment.map_or(String::new(), |segment| format!("segment {} of ", segment.index));
    match reason {
        Reason::NoDevice if segment.is_empty() => format!("{what} at {location}"),
        Reason::NoDevice => format!("{segment}{what} at {location} is absent or empty"),
        Reason::BadDevice => format!("{what} at {location}: a device id must be a string or a number"),
        _ => format!(
            "{segment}{what} at {location} has more bytes than input.limits.max_device_id = {}",
            settings.name_bytes_max
        ),
    }
}

fn why_no_time(sources: &dyn Sources, reason: Reason) -> String {
    let SourceDescription { what, location } = sources.time();
    let timestamp_ms = sources.record().timestamp_ms;
    match reason {
        Reason::BadTime if sources.raw_time().is_ok() => format!(
            "{what} at {location} is implausible, and the record's timestamp {timestamp_ms} is outside the years 0001 to 9998"
        ),
        Reason::NoTime => format!("{what} at {location}"),
        Reason::NoZone => format!("{what} at {location} has no offset, and input.time.zone is not set"),
        _ if let Some(format) = &sources.settings().time.format => {
            format!("{what} at {location} is not a time in the format {}", quoted(format.text()))
        }
        _ if has_more_than_time(&what) => format!("{what} at {location} has unexpected text after the time"),
        _ if what.starts_with('"') && !crate::number::is_number_text(what.trim_matches('"')) => {
            format!(
                "{what} at {location} is not an ISO 8601 time in the years 0001 to 9998, and input.time.format is not set"
            )
        }
        _ => format!("{what} at {location} is not a time in the years 0001 to 9998"),
    }
}

/// Appends the settings that read a time in another notation, if they are known.
fn with_time_repair(why: String, sources: &dyn Sources, reason: Reason) -> String {
    let TimeSource::From(Source::Body(pointer)) = &sources.settings().time.source else { return why };
    let SourceDescription { what, location } = sources.time();
    let text = what.trim_matches('"');
    let is_unread = reason == Reason::BadTime || crate::notation::is_serial_date(text);
    // The location differs for a value with a `time_pointer`, which `input.time.expression` does not affect.
    if !is_unread || location != pointer.text() {
        return why;
    }
    match crate::notation::repair(text, &pointer.path()) {
        Some(repair) if why.ends_with('?') => format!("{why} {repair}"),
        Some(repair) => format!("{why}. {repair}"),
        None => why,
    }
}

/// Whether the quoted string is a timestamp followed by a space and more text, such as a zone name.
fn has_more_than_time(quoted: &str) -> bool {
    let text = quoted.trim_matches('"');
    text.rsplit_once(' ').is_some_and(|(time, _)| !matches!(timestamp::from_iso(time, None), Err(TimeError::BadTime)))
}

fn why_implausible(sources: &dyn Sources, reason: Reason) -> String {
    let (settings, SourceDescription { what, location }) = (sources.settings(), sources.time());
    let time = match sources.raw_time() {
        Ok(time_ms) => format!("time {time_ms} from {what} at {location}"),
        Err(_) => format!("{what} at {location}"),
    };
    let timestamp_ms = sources.record().timestamp_ms;
    let limit = if reason == Reason::Future {
        let future_max_ms = settings.future_max_ms.unwrap_or(0);
        format!("after the record's timestamp {timestamp_ms} + input.limits.max_future of {future_max_ms} ms")
    } else if sources.raw_time().is_ok_and(|time_ms| time_ms >= settings.time_min_ms) {
        let past_max_ms = settings.past_max_ms.unwrap_or(0);
        format!("before the record's timestamp {timestamp_ms} - input.limits.max_past of {past_max_ms} ms")
    } else if sources.raw_time().is_ok_and(|time_ms| (0..YEAR_MS).contains(&time_ms)) {
        let min_ms = settings.time_min_ms;
        format!("in 1970, before input.limits.min_time, {min_ms}: is the unit right, and was the clock ever set?")
    } else {
        format!("before input.limits.min_time, {}", settings.time_min_ms)
    };
    if settings.time.record_time_if_implausible && timestamp_ms >= 0 {
        format!("{time} is implausible, and the record's timestamp {timestamp_ms} is {limit}")
    } else {
        format!("{time} is {limit}")
    }
}

fn why_no_value(settings: &InputSettings) -> String {
    let pointers = settings.values.iter().flat_map(|value_settings| value_settings.selector.fields());
    let pointers: Vec<_> = pointers.map(|pointer| describe_pointer(pointer.text())).collect();
    if pointers.is_empty() {
        "there is no numeric field".to_owned()
    } else {
        format!("nothing at {}", pointers.join(", "))
    }
}
