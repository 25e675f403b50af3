//! Extracts the device, time and labels of a reading, and applies filters and time limits. SEMANTICS 3.3.

use std::borrow::Cow;

use crate::document::{NodeId, Scratch};
use crate::outcome::Reason;
use crate::period::{Period, PeriodRules};
use crate::pointer::Pointer;
use crate::rules::{InputRules, NameRules, Segment, Source, TimeSource};
use crate::scalar::Scalar;
use crate::scan::short_text;
use crate::tables::{Encoding, Literal};
use crate::timestamp::{self, TimeError};
use crate::value::{Content, trim};
use crate::{InputRecord, number};

/// The part of a record that holds one device, one time and their values: a JSON object, a SenML record or a line.
pub(crate) trait Body<'d> {
    /// Resolves the pointer relative to the body.
    fn get(&self, pointer: &Pointer) -> Option<Content<'d>>;

    /// Resolves the pointer relative to the whole document.
    fn get_in_document(&self, pointer: &Pointer) -> Option<Content<'d>>;

    /// The members of the object at the pointer. If a name repeats, the last member wins.
    fn members(&self, _pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        Vec::new()
    }

    /// Resolves the pointer in the key that `[input.key]` decodes.
    fn get_in_key(&self, _pointer: &Pointer) -> Option<Content<'d>> {
        None
    }

    /// The name of the object member that this body stands for.
    fn member_name(&self) -> Option<Content<'d>> {
        None
    }

    /// The index of the body in its array.
    fn position(&self) -> u32 {
        0
    }

    /// Whether an earlier body has the very same field, because the field is outside the arrays of `input.unnest`.
    fn is_repeated(&self, _pointer: &Pointer) -> bool {
        false
    }
}

/// The data found at a [`Source`].
pub(crate) enum SourceValue<'d> {
    Nothing,
    /// A record key or header value.
    Bytes(&'d [u8]),
    Content(Content<'d>),
}

#[inline(always)]
pub(crate) fn find<'d>(source: &Source, record: &InputRecord<'d>, body: &impl Body<'d>) -> SourceValue<'d> {
    let of_content = |content: Option<Content<'d>>| content.map_or(SourceValue::Nothing, SourceValue::Content);
    match source {
        Source::Body(pointer) => of_content(body.get(pointer)),
        Source::Document(pointer) => of_content(body.get_in_document(pointer)),
        Source::Key => record.key.map_or(SourceValue::Nothing, SourceValue::Bytes),
        Source::KeyField(pointer) => of_content(body.get_in_key(pointer)),
        Source::MemberName => of_content(body.member_name()),
        Source::Header(name) => record.header(name).map_or(SourceValue::Nothing, SourceValue::Bytes),
        Source::Pack => SourceValue::Nothing, // the format reads these fields itself
    }
}

impl<'d> SourceValue<'d> {
    pub(crate) fn into_text(self) -> Option<Cow<'d, str>> {
        match self {
            SourceValue::Nothing => None,
            SourceValue::Bytes(bytes) => std::str::from_utf8(bytes).ok().map(Cow::Borrowed),
            SourceValue::Content(content) => content.into_text(),
        }
    }

    /// Whether the value is missing, null or blank.
    pub(crate) fn is_absent(&self) -> bool {
        match self {
            SourceValue::Nothing | SourceValue::Content(Content::Null) => true,
            SourceValue::Bytes(bytes) => std::str::from_utf8(bytes).is_ok_and(|text| trim(text).is_empty()),
            SourceValue::Content(Content::Text(text)) => trim(text).is_empty(),
            SourceValue::Content(_) => false,
        }
    }

    /// Whether the value equals the literal in type and content.
    fn is(&self, literal: &Literal) -> bool {
        #[allow(clippy::float_cmp, reason = "SEMANTICS 3.7 asks for the same double")]
        match (self, literal) {
            (SourceValue::Bytes(bytes), Literal::Text(text)) => *bytes == text.as_bytes(),
            (SourceValue::Content(Content::Text(found)), Literal::Text(text)) => found == text,
            (SourceValue::Content(Content::Number(written)), Literal::Number(number)) => {
                number::to_double(written) == Some(number + 0.0)
            }
            (SourceValue::Content(Content::Binary(found)), Literal::Number(number)) => {
                found.to_double() == Some(*number)
            }
            (SourceValue::Content(Content::Bool(found)), Literal::Flag(flag)) => found == flag,
            _ => false,
        }
    }
}

/// The index of the first `keep` or `drop` filter that excludes the body's readings. SEMANTICS 3.7.
pub(crate) fn excluded_by<'d>(rules: &InputRules, record: &InputRecord<'d>, body: &impl Body<'d>) -> Option<usize> {
    rules.filters.iter().position(|filter| {
        let found = find(&filter.source, record, body);
        filter.equals.iter().any(|literal| found.is(literal)) != filter.keeps
    })
}

/// The label values, separated by 0xFF. A null label is empty. SEMANTICS 3.7.
#[inline(always)]
pub(crate) fn labels<'d>(rules: &InputRules, record: &InputRecord<'d>, body: &impl Body<'d>) -> Vec<u8> {
    let mut labels = Vec::new();
    for (index, source) in rules.labels.iter().enumerate() {
        if index > 0 {
            labels.push(0xFF);
        }
        let text = match find(source, record, body) {
            SourceValue::Content(Content::Bool(flag)) => Cow::Borrowed(if flag { "true" } else { "false" }),
            found => found.into_text().unwrap_or_default(),
        };
        if text.len() <= rules.name_bytes_max {
            labels.extend_from_slice(text.as_bytes());
        }
    }
    labels
}

#[inline(always)]
pub(crate) fn device<'d>(
    rules: &InputRules,
    record: &InputRecord<'d>,
    body: &impl Body<'d>,
) -> Result<Cow<'d, str>, Reason> {
    if !rules.device.more.is_empty() {
        return joined_device(rules, record, body);
    }
    device_from(rules, device_text(rules, find(&rules.device.source, record, body))?)
}

#[inline(always)]
fn device_text<'d>(rules: &InputRules, found: SourceValue<'d>) -> Result<Cow<'d, str>, Reason> {
    match found {
        SourceValue::Nothing | SourceValue::Content(Content::Null) => Err(Reason::NoDevice),
        SourceValue::Bytes(bytes) => decoded(rules.device.encoding, bytes),
        SourceValue::Content(content) => content.into_text().ok_or(Reason::BadDevice),
    }
}

/// The name of a device that has several sources.
#[inline(never)]
fn joined_device<'d>(
    rules: &InputRules,
    record: &InputRecord<'d>,
    body: &impl Body<'d>,
) -> Result<Cow<'d, str>, Reason> {
    let text = |source| device_text(rules, find(source, record, body));
    let texts: Vec<_> = std::iter::once(&rules.device.source).chain(&rules.device.more).map(text).collect();
    if texts.iter().any(|text| text.as_ref().map_or_else(|reason| *reason == Reason::NoDevice, |text| text.is_empty()))
    {
        return Err(Reason::NoDevice);
    }
    let texts: Vec<_> = texts.into_iter().collect::<Result<_, _>>()?;
    device_from(rules, Cow::Owned(texts.join("/")))
}

/// Decodes a record key or header value to a string.
fn decoded(encoding: Encoding, bytes: &[u8]) -> Result<Cow<'_, str>, Reason> {
    let content = match (encoding, bytes) {
        (Encoding::Json, _) => {
            match Scratch::default().parse(bytes, None).map(|document| document.content(NodeId::ROOT)) {
                Ok(Content::Text(text)) => return Ok(Cow::Owned(text.into_owned())),
                Ok(Content::Number(written)) => return Ok(Cow::Owned(written.to_owned())),
                _ => bytes,
            }
        }
        // Source: AMQP 1.0, part 1: str8-utf8 and str32-utf8.
        (Encoding::Amqp, [0xA1, length, text @ ..]) if text.len() == usize::from(*length) => text,
        (Encoding::Amqp, [0xB1, a, b, c, d, text @ ..])
            if u32::try_from(text.len()) == Ok(u32::from_be_bytes([*a, *b, *c, *d])) =>
        {
            text
        }
        _ => bytes,
    };
    short_text(content).map(Cow::Borrowed).ok_or(Reason::BadDevice)
}

/// The metric name in the data. `None` if it is absent or empty.
pub(crate) fn metric_name<'d>(
    name: &NameRules,
    rules: &InputRules,
    record: &InputRecord<'d>,
    body: &impl Body<'d>,
) -> Option<Cow<'d, str>> {
    let whole = match find(&name.source, record, body) {
        SourceValue::Bytes(bytes) => decoded(rules.device.encoding, bytes).ok(),
        found => found.into_text(),
    };
    Some(segment_of(whole?, name.segment)).filter(|name| !name.is_empty())
}

#[inline(always)]
fn segment_of(whole: Cow<'_, str>, segment: Option<Segment>) -> Cow<'_, str> {
    let Some(Segment { index, separator }) = segment else { return whole };
    match whole {
        Cow::Borrowed(whole) => Cow::Borrowed(whole.split(separator).nth(index).unwrap_or("")),
        Cow::Owned(whole) => Cow::Owned(whole.split(separator).nth(index).unwrap_or("").to_owned()),
    }
}

/// Selects the configured segment of a device name and checks its length.
#[inline(always)]
pub(crate) fn device_from<'d>(rules: &InputRules, whole: Cow<'d, str>) -> Result<Cow<'d, str>, Reason> {
    let device = segment_of(whole, rules.device.segment);
    match device.len() {
        0 => Err(Reason::NoDevice),
        length if length > rules.name_bytes_max => Err(Reason::DeviceTooLong),
        _ => Ok(device),
    }
}

/// The event time of a reading, after `[input.limits]` is applied.
pub(crate) fn time<'d>(rules: &InputRules, record: &InputRecord<'d>, body: &impl Body<'d>) -> Result<i64, Reason> {
    apply_time_limits(rules, record, raw_time(rules, record, body)?)
}

/// The event time of a reading, before `[input.limits]` is applied.
#[inline(always)]
pub(crate) fn raw_time<'d>(rules: &InputRules, record: &InputRecord<'d>, body: &impl Body<'d>) -> Result<i64, Reason> {
    let start_ms = start_time(rules, record, body)?;
    let Some(period) = &rules.time.period else { return Ok(start_ms) };
    let offset_ms = period_offset(period, body).ok_or(Reason::BadTime)?;
    timestamp::in_range(start_ms.saturating_add(offset_ms)).map_err(reason_of)
}

/// The milliseconds from the start of an array to this body. `None` if the record has no valid period.
#[inline(never)]
pub(crate) fn period_offset<'d>(period: &PeriodRules, body: &impl Body<'d>) -> Option<i64> {
    let period = match period {
        _ if body.position() == 0 => return Some(0),
        PeriodRules::Fixed(period) => *period,
        PeriodRules::Field(pointer, unit) => {
            Period::new(trim(&body.get(pointer).or_else(|| body.get_in_document(pointer))?.into_text()?), *unit)?
        }
    };
    period.times(body.position())
}

/// The time that the record states, before any period is added.
#[inline(always)]
fn start_time<'d>(rules: &InputRules, record: &InputRecord<'d>, body: &impl Body<'d>) -> Result<i64, Reason> {
    let TimeSource::From(source) = &rules.time.source else { return record_time(record) };
    match time_at(rules, record, find(source, record, body)) {
        Err(Reason::NoTime) if rules.time.record_time_if_absent => record_time(record),
        time_ms => time_ms,
    }
}

#[inline(always)]
fn time_at(rules: &InputRules, record: &InputRecord<'_>, found: SourceValue<'_>) -> Result<i64, Reason> {
    match found {
        SourceValue::Nothing | SourceValue::Content(Content::Null) => Err(Reason::NoTime),
        SourceValue::Bytes(bytes) => text_time(rules, record, std::str::from_utf8(bytes).map_err(|_| Reason::BadTime)?),
        SourceValue::Content(Content::Text(text)) => text_time(rules, record, &text),
        SourceValue::Content(Content::Number(written)) => number_time(rules, written),
        SourceValue::Content(Content::Binary(scalar)) => binary_time(rules, scalar),
        SourceValue::Content(Content::Bool(_) | Content::Container) => Err(Reason::BadTime),
    }
}

/// Checks the time limits. With `on_implausible = "record_time"`, falls back to the Kafka timestamp.
pub(crate) fn apply_time_limits(rules: &InputRules, record: &InputRecord<'_>, time_ms: i64) -> Result<i64, Reason> {
    let Err(reason) = check_time_limits(rules, record, time_ms) else {
        return Ok(time_ms);
    };
    if !rules.time.record_time_if_implausible || record.timestamp_ms < 0 {
        return Err(reason);
    }
    let time_ms = record_time(record)?;
    check_time_limits(rules, record, time_ms)?;
    Ok(time_ms)
}

pub(crate) fn record_time(record: &InputRecord<'_>) -> Result<i64, Reason> {
    if record.timestamp_ms < 0 {
        return Err(Reason::NoTime);
    }
    timestamp::in_range(record.timestamp_ms).map_err(reason_of)
}

fn text_time(rules: &InputRules, record: &InputRecord<'_>, text: &str) -> Result<i64, Reason> {
    let text = trim(text);
    if text.is_empty() {
        return Err(Reason::NoTime);
    }
    if number::is_number_text(text) {
        return number_time(rules, text);
    }
    let (earlier_ms, later_ms) = timestamp::meanings_of_iso(text, rules.time.zone.as_ref()).map_err(reason_of)?;
    if earlier_ms == later_ms || rules.time.always_earlier || record.timestamp_ms < 0 {
        return Ok(earlier_ms);
    }
    // A reading can be long under way, but the clock of its device is at most a little ahead.
    let ahead_max_ms = rules.future_max_ms.unwrap_or(i64::MAX).min((later_ms - earlier_ms) / 2);
    // A timestamp that is more than a week later, as in an import, says nothing.
    let is_later = (later_ms - ahead_max_ms..=later_ms + 7 * 86_400_000).contains(&record.timestamp_ms);
    Ok(if is_later { later_ms } else { earlier_ms })
}

fn number_time(rules: &InputRules, text: &str) -> Result<i64, Reason> {
    timestamp::from_number(text, rules.time.unit).map_err(reason_of)
}

#[inline(never)]
fn binary_time(rules: &InputRules, scalar: Scalar) -> Result<i64, Reason> {
    let time_ms = match scalar {
        Scalar::Instant(time_us) => time_us.div_euclid(1000),
        Scalar::Integer(number) => timestamp::integer_to_ms(number, rules.time.unit),
        Scalar::Double(number) => return number_time(rules, ryu_js::Buffer::new().format(number)),
    };
    timestamp::in_range(time_ms).map_err(reason_of)
}

fn reason_of(error: TimeError) -> Reason {
    match error {
        TimeError::BadTime => Reason::BadTime,
        TimeError::NoZone => Reason::NoZone,
    }
}

fn check_time_limits(rules: &InputRules, record: &InputRecord<'_>, time_ms: i64) -> Result<(), Reason> {
    if time_ms < rules.time_min_ms {
        return Err(Reason::BeforeMinTime);
    }
    // Skip `max_past` and `max_future` if the Kafka timestamp is itself implausible. A producer that sets it in seconds yields a
    // date in 1970.
    if record.timestamp_ms < rules.time_min_ms.max(0) {
        return Ok(());
    }
    if rules.past_max_ms.is_some_and(|max_ms| time_ms < record.timestamp_ms.saturating_sub(max_ms)) {
        return Err(Reason::BeforeMinTime);
    }
    if rules.future_max_ms.is_some_and(|max_ms| time_ms > record.timestamp_ms.saturating_add(max_ms)) {
        return Err(Reason::Future);
    }
    Ok(())
}
