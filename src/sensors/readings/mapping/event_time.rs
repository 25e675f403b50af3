//! Reads the event time of a reading, and applies its limits. SEMANTICS 3.3.

use crate::decode::value::{Content, trim};
use crate::mapping::context::BodyContext;
use crate::mapping::fields::Body;
use crate::mapping::source::{SourceValue, find};
use crate::outcome::Reason;
use crate::scalar::Scalar;
use crate::settings::compiled::{InputSettings, Source, TimeSource};
use crate::settings::period::{Period, PeriodSettings};
use crate::timestamp::{self, TimeError, WrittenTime};
use crate::{InputRecord, number};

/// The event time of a reading, after `[input.limits]` and `shift` are applied.
pub(crate) fn time<'d>(source: &TimeSource, of: &BodyContext<'_, 'd, impl Body<'d>>) -> Result<i64, Reason> {
    apply_time_limits(of.settings, of.record, raw_time(source, of)?)
}

/// The event time of a reading, before `[input.limits]` is applied.
#[inline(always)]
pub(crate) fn raw_time<'d>(source: &TimeSource, of: &BodyContext<'_, 'd, impl Body<'d>>) -> Result<i64, Reason> {
    let start_ms = start_time(source, of)?;
    let Some(period) = &of.settings.time.period else { return Ok(start_ms) };
    let offset_ms = period_offset(period, &of.body).ok_or(Reason::BadTime)?;
    timestamp::in_range(start_ms.saturating_add(offset_ms)).map_err(reason_of)
}

/// The milliseconds from the start of an array to this body. `None` if the record has no valid period.
#[inline(never)]
pub(crate) fn period_offset<'d>(period: &PeriodSettings, body: &impl Body<'d>) -> Option<i64> {
    let period = match period {
        _ if body.position() == 0 => return Some(0),
        PeriodSettings::Fixed(period) => *period,
        PeriodSettings::Field(pointer, unit) => {
            Period::new(trim(&body.get(pointer).or_else(|| body.get_in_document(pointer))?.into_text()?), *unit)?
        }
    };
    period.times(body.position())
}

/// The time that the record states, before any period is added.
#[inline(always)]
fn start_time<'d>(source: &TimeSource, of: &BodyContext<'_, 'd, impl Body<'d>>) -> Result<i64, Reason> {
    let TimeSource::From(source) = source else { return record_time(of.record) };
    if let (Source::Body(pointer), None, false) = (source, &of.settings.time.format, of.settings.time.is_local) {
        // The usual case, which needs no `SourceValue`.
        return match of.body.get(pointer) {
            Some(Content::Number(written)) => number_time(of.settings, written),
            Some(Content::Binary(scalar)) => binary_time(of.settings, scalar),
            found => time_or_fallback(of.settings, of.record, found.map_or(SourceValue::Nothing, SourceValue::Content)),
        };
    }
    time_or_fallback(of.settings, of.record, find(source, of))
}

#[inline(never)]
fn time_or_fallback(settings: &InputSettings, record: &InputRecord<'_>, found: SourceValue<'_>) -> Result<i64, Reason> {
    match time_at(settings, record, found) {
        Err(Reason::NoTime) if settings.time.record_time_if_absent => record_time(record),
        time_ms => time_ms,
    }
}

#[inline(always)]
fn time_at(settings: &InputSettings, record: &InputRecord<'_>, found: SourceValue<'_>) -> Result<i64, Reason> {
    match found {
        SourceValue::Nothing | SourceValue::Content(Content::Null) => Err(Reason::NoTime),
        SourceValue::Bytes(bytes) => {
            text_time(settings, record, std::str::from_utf8(bytes).map_err(|_| Reason::BadTime)?)
        }
        SourceValue::Content(Content::Text(text)) => text_time(settings, record, &text),
        SourceValue::Content(content) if settings.time.format.is_some() || settings.time.is_local => {
            converted_time(settings, record, content)
        }
        SourceValue::Content(content) => epoch_time(settings, &content),
        SourceValue::Failed(_) => Err(Reason::BadExpression),
    }
}

#[inline(always)]
fn epoch_time(settings: &InputSettings, content: &Content<'_>) -> Result<i64, Reason> {
    match content {
        Content::Number(written) => number_time(settings, written),
        Content::Binary(scalar) => binary_time(settings, *scalar),
        _ => Err(Reason::BadTime),
    }
}

/// Reads a number by `format` or as a local time.
#[inline(never)]
fn converted_time(settings: &InputSettings, record: &InputRecord<'_>, content: Content<'_>) -> Result<i64, Reason> {
    if settings.time.format.is_some() {
        return text_time(settings, record, &content.into_text().ok_or(Reason::BadTime)?);
    }
    instant_of(settings, record, WrittenTime { local_ms: epoch_time(settings, &content)?, offset_ms: None })
}

/// Checks the time limits, and adds `shift`. With `on_implausible = "record_time"`, falls back to the Kafka timestamp.
#[inline(always)]
pub(crate) fn apply_time_limits(
    settings: &InputSettings,
    record: &InputRecord<'_>,
    mut time_ms: i64,
) -> Result<i64, Reason> {
    if let Err(reason) = check_time_limits(settings, record, time_ms) {
        if !settings.time.record_time_if_implausible || record.timestamp_ms < 0 {
            return Err(reason);
        }
        time_ms = record_time(record)?;
        check_time_limits(settings, record, time_ms)?;
    }
    if settings.time.shift_ms == 0 {
        return Ok(time_ms);
    }
    // Calendar windows rely on `min_time`.
    let time_ms = timestamp::in_range(time_ms + settings.time.shift_ms).map_err(reason_of)?;
    if time_ms < settings.time_min_ms { Err(Reason::BeforeMinTime) } else { Ok(time_ms) }
}

pub(crate) fn record_time(record: &InputRecord<'_>) -> Result<i64, Reason> {
    if record.timestamp_ms < 0 {
        return Err(Reason::NoTime);
    }
    timestamp::in_range(record.timestamp_ms).map_err(reason_of)
}

fn text_time(settings: &InputSettings, record: &InputRecord<'_>, text: &str) -> Result<i64, Reason> {
    let text = trim(text);
    if text.is_empty() {
        return Err(Reason::NoTime);
    }
    let written = match &settings.time.format {
        Some(format) => format.parse(text).or_else(|| timestamp::parse_iso(text)),
        None if !number::is_number_text(text) => timestamp::parse_iso(text),
        None if settings.time.is_local => return converted_time(settings, record, Content::Number(text)),
        None => return number_time(settings, text),
    };
    instant_of(settings, record, written.ok_or(Reason::BadTime)?)
}

#[inline]
fn instant_of(settings: &InputSettings, record: &InputRecord<'_>, mut written: WrittenTime) -> Result<i64, Reason> {
    written.offset_ms = written.offset_ms.filter(|offset_ms| *offset_ms != 0 || !settings.time.is_local);
    let (earlier_ms, later_ms) = timestamp::meanings(written, settings.time.zone.as_ref()).map_err(reason_of)?;
    if earlier_ms == later_ms || record.timestamp_ms < 0 {
        return Ok(earlier_ms);
    }
    // A reading can be long under way, but the clock of its device is at most a little ahead.
    let ahead_max_ms = settings.future_max_ms.unwrap_or(i64::MAX).min((later_ms - earlier_ms) / 2);
    // A timestamp that is more than a week later, as in an import, says nothing.
    let is_later = (later_ms - ahead_max_ms..=later_ms + 7 * 86_400_000).contains(&record.timestamp_ms);
    Ok(if is_later { later_ms } else { earlier_ms })
}

#[inline]
fn number_time(settings: &InputSettings, text: &str) -> Result<i64, Reason> {
    timestamp::from_number(text, settings.time.unit).map_err(reason_of)
}

#[inline(never)]
fn binary_time(settings: &InputSettings, scalar: Scalar) -> Result<i64, Reason> {
    let time_ms = match scalar {
        Scalar::Instant(time_us) => time_us.div_euclid(1000),
        Scalar::Integer(number) => timestamp::integer_to_ms(number, settings.time.unit),
        Scalar::Double(number) => return number_time(settings, ryu_js::Buffer::new().format(number)),
    };
    timestamp::in_range(time_ms).map_err(reason_of)
}

fn reason_of(error: TimeError) -> Reason {
    match error {
        TimeError::BadTime => Reason::BadTime,
        TimeError::NoZone => Reason::NoZone,
    }
}

#[inline(always)]
pub(crate) fn check_time_limits(
    settings: &InputSettings,
    record: &InputRecord<'_>,
    time_ms: i64,
) -> Result<(), Reason> {
    if time_ms < settings.time_min_ms {
        return Err(Reason::BeforeMinTime);
    }
    // Skip `max_past` and `max_future` if the Kafka timestamp is itself implausible. A producer that sets it in seconds yields a
    // date in 1970.
    if record.timestamp_ms < settings.time_min_ms.max(0) {
        return Ok(());
    }
    if settings.past_max_ms.is_some_and(|max_ms| time_ms < record.timestamp_ms.saturating_sub(max_ms)) {
        return Err(Reason::BeforeMinTime);
    }
    if settings.future_max_ms.is_some_and(|max_ms| time_ms > record.timestamp_ms.saturating_add(max_ms)) {
        return Err(Reason::Future);
    }
    Ok(())
}
