//! Infers the time field, its unit and its zone.

use hotspare_readings::timestamp;
use hotspare_readings::timestamp::TimeError;
use hotspare_readings::{TimeUnit, notation, number};
use jiff::tz::TimeZone;

use super::field::{Field, Fields, has_word, is_within, last_token, normalized, position, text_of, tokens};
use super::names;
use super::structure::{Body, Part, View};
use super::zone::{self, Zone};
use crate::constant::is_constant_per_device;

/// Names of time fields, most reliable first.
const TIME_NAMES: &str = "\
    ts timestamp time datetime eventtime devicetime fixtime measuredat observedat recordedat readat sampledat sourcetimestamp \
    phenomenontime resulttime timeinseconds lastupdated lastchanged lastseen timefired receivedat publishedat \
    publishreceivedat updatedat enqueuedtime eventenqueuedutctime enqueuedtimeutc servertimestamp createdat created updated modified inserted date \
    epoch tsms timestampms t at when";
/// Unknown names rank after all `TIME_NAMES`, and metadata fields rank last.
const UNKNOWN_RANK: usize = 100;
const METADATA_RANK: usize = 200;
/// The range of plausible event times: 2000-01-01 to 2100-01-01.
const PLAUSIBLE_MS: std::ops::Range<i64> = 946_684_800_000..4_102_444_800_000;
/// A time further than this from the Kafka timestamp is probably not the event time. Zone offsets add up to 14 hours.
const NEAR_MS: u64 = 36 * 3_600_000;
/// The maximum number of sampled times that are compared with their Kafka timestamps.
const COMPARED_MAX: usize = 500;

/// The inferred `[input.time]` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Time {
    pub(super) from: String,
    pub(super) pointer: Option<String>,
    pub(super) unit: Option<TimeUnit>,
    /// The format of dates with a month's name, and a comment on it.
    pub(super) format: Option<(String, &'static str)>,
    /// The number of times without an offset.
    pub(super) local: usize,
    pub(super) zone: Option<Zone>,
    pub(super) comment: String,
}

impl Time {
    /// Whether the event time is read from this field of the reading.
    pub(super) fn is_at(&self, pointer: &str) -> bool {
        self.from == "body" && self.pointer.as_deref() == Some(pointer)
    }
}

/// How many values of a field parse as times, and in which units.
struct TimeStats {
    times: usize,
    local: usize,
    units: Vec<(TimeUnit, usize)>,
}

impl TimeStats {
    /// Whether all numbers are in milliseconds or finer. Numbers that large are almost always times.
    fn is_subsecond(&self) -> bool {
        !self.units.is_empty() && self.units.iter().all(|(unit, _)| *unit != TimeUnit::S)
    }
}

fn time_stats(field: &Field) -> TimeStats {
    let mut found = TimeStats { times: 0, local: 0, units: Vec::new() };
    for (text, count) in &field.texts {
        let text = text.trim();
        if !number::is_number_text(text) {
            match timestamp::from_iso(&as_iso(text), None) {
                Ok(_) => found.times += count,
                Err(TimeError::NoZone) => {
                    found.times += count;
                    found.local += count;
                }
                Err(TimeError::BadTime) => {}
            }
            continue;
        }
        if let Some((unit, _)) = of_number(text) {
            found.times += count;
            match found.units.iter_mut().find(|(known, _)| *known == unit) {
                Some((_, times)) => *times += count,
                None => found.units.push((unit, *count)),
            }
        }
    }
    found
}

/// Converts a date with a month's name to ISO 8601, and leaves other texts as they are.
fn as_iso(text: &str) -> String {
    notation::format_of(text).and_then(|format| format.to_iso(text)).unwrap_or_else(|| text.to_owned())
}

/// The format that reads the most dates with a month's name in the field.
fn month_format(field: &Field) -> Option<notation::TimeFormat> {
    notation::common_format(&Vec::from_iter(field.texts.keys().map(String::as_str)))
}

fn format_comment(format: &notation::TimeFormat, field: &Field) -> &'static str {
    if !format.has_time_of_day() {
        "UNSURE: each date counts as midnight; if another field has the time of day, join both in an expression"
    } else if field.texts.keys().all(|text| text.to_lowercase().contains("may")) {
        "UNSURE: the sample has only May; if June is written in full, use %B instead of %b"
    } else if format.text().contains("%y") {
        "dates with a month's name; the day is taken to precede the year"
    } else {
        "dates with a month's name"
    }
}

/// Finds the unit that puts the number between the years 2000 and 2100.
fn of_number(text: &str) -> Option<(TimeUnit, i64)> {
    let units = [TimeUnit::S, TimeUnit::Ms, TimeUnit::Us, TimeUnit::Ns];
    let times = units.into_iter().filter_map(|unit| Some((unit, timestamp::from_number(text, unit).ok()?)));
    times.into_iter().find(|(_, time_ms)| PLAUSIBLE_MS.contains(time_ms))
}

/// Whether the text is an ISO 8601 time, a date with a month's name or a plausible Unix time.
pub(super) fn is_time(text: &str) -> bool {
    of_number(text).is_some() || timestamp::from_iso(&as_iso(text), Some(&TimeZone::UTC)).is_ok()
}

/// A field that may hold the event time.
struct Candidate<'f> {
    from: Part,
    pointer: &'f str,
    field: &'f Field,
    fields: &'f Fields,
    stats: TimeStats,
    /// Whether the field holds times only if dates with a month's name count.
    needs_month_names: bool,
    /// The sort key among possible time fields. A lower rank means higher confidence.
    rank: (bool, usize, bool, usize),
}

/// Gives a text that is the same for all bodies of one device.
type DeviceOf<'a> = &'a dyn Fn(&Body<'_>) -> String;

/// Looks for the time in the body, then in the document, and falls back to the Kafka timestamp. Prefers fields at
/// or below the pointer `within`. A date with a month's name is the last choice, because it is often a rounded or local copy.
pub(super) fn of_json(view: &View<'_>, within: &str, device_of: DeviceOf<'_>) -> Time {
    let mut all = candidates(view, Part::Body, &view.body, within, device_of);
    if all.iter().all(|candidate| candidate.needs_month_names) {
        all.extend(view.document.iter().flat_map(|document| candidates(view, Part::Document, document, "", device_of)));
    }
    all.into_iter()
        .min_by_key(|candidate| {
            let is_in_document = candidate.from != Part::Body;
            (candidate.needs_month_names, is_in_document, !is_within(candidate.pointer, within), candidate.rank)
        })
        .map_or_else(|| of_record(view), |best| of_candidate(view, &best))
}

fn of_record(view: &View<'_>) -> Time {
    let records = &view.sample.records;
    let without = records.iter().filter(|record| record.timestamp_ms < 0).count();
    let looks_like_time = |(pointer, field): &(&str, &Field)| {
        let name = normalized(&last_token(pointer));
        let is_named = ["time", "date", "stamp"].iter().any(|part| name.contains(part)) || name == "ts";
        let is_written = |text: &String| text.bytes().filter(u8::is_ascii_digit).count() >= 4;
        let has_zones = field.texts.keys().all(|text| notation::has_abbreviation(text));
        (is_named || has_zones)
            && !name.contains("uptime")
            && !field.texts.is_empty()
            && field.texts.keys().all(is_written)
    };
    let unread: Vec<_> = view.body.in_order().into_iter().filter(looks_like_time).map(|(pointer, _)| pointer).collect();
    let advice = unread.iter().find_map(|pointer| {
        let text = view.body.by_pointer.get(*pointer)?.texts.keys().next()?;
        let repair = notation::repair(text, &tokens(pointer))?.replace("replace pointer", "replace from");
        Some(format!("UNSURE: this ignores {pointer}, which holds {text}. {repair}"))
    });
    let comment = if let Some(advice) = advice {
        advice
    } else if !unread.is_empty() {
        format!("UNSURE: {} may hold the time in another form; see format and expression", unread.join(" and "))
    } else if without == 0 {
        "the readings have no time of their own".to_owned()
    } else {
        format!(
            "UNSURE: nothing in the sample reads as a time; {without} of {} records have no Kafka timestamp",
            records.len()
        )
    };
    Time { from: "record".to_owned(), pointer: None, unit: None, format: None, local: 0, zone: None, comment }
}

fn candidates<'f>(
    view: &View<'_>,
    from: Part,
    fields: &'f Fields,
    within: &str,
    device_of: DeviceOf<'_>,
) -> Vec<Candidate<'f>> {
    let of = |(pointer, field): (&'f str, &'f Field)| {
        let stats = time_stats(field);
        let texts: usize = field.texts.values().sum();
        if stats.times * 2 <= texts || field.present * 2 <= fields.bodies {
            return None;
        }
        let name = normalized(&last_token(pointer));
        let is_near = is_near(view, from, pointer);
        let is_named = name.contains("time") || name.contains("date") || name.contains("stamp") || name.ends_with("at");
        let rank = match position(TIME_NAMES, &name) {
            Some(rank) => rank,
            None if is_named || (!within.is_empty() && is_within(pointer, within)) => UNKNOWN_RANK,
            // Any number may look like epoch seconds by chance, so it must also be near the Kafka timestamp.
            None if stats.units.is_empty() || stats.is_subsecond() || is_near == Some(true) => UNKNOWN_RANK + 1,
            None => return None,
        };
        let format = month_format(field);
        // A firmware reports the date of its build in this notation.
        if format.is_some() && rank > UNKNOWN_RANK && field.texts.len() == 1 && field.present > 1 {
            return None;
        }
        let with_month = field.texts.iter().filter(|(text, _)| notation::format_of(text.trim()).is_some());
        let month_names: usize = with_month.map(|(_, count)| *count).sum();
        let needs_month_names = stats.times.saturating_sub(month_names) * 2 <= texts;
        let dates =
            view.bodies.iter().filter_map(|body| Some((device_of(body), body.record_index, body.at(from, pointer)?)));
        // A sample of a large fleet has no device twice. Then only the name or the Kafka timestamps can vouch for the date.
        let is_doubtful = rank >= UNKNOWN_RANK && !is_near.unwrap_or(is_named);
        if needs_month_names && is_constant_per_device(dates).unwrap_or(is_doubtful) {
            return None;
        }
        let is_metadata = field.is_in_array || names::is_about_message(pointer);
        let is_date_only = format.is_some_and(|format| !format.has_time_of_day());
        let rank = if is_metadata || is_date_only { rank + METADATA_RANK } else { rank };
        let is_outside = names::container(pointer) == names::Container::Nothing;
        let rank = (is_near == Some(false), rank, is_outside, tokens(pointer).len());
        Some(Candidate { from, pointer, field, fields, stats, needs_month_names, rank })
    };
    fields.in_order().into_iter().filter_map(of).collect()
}

/// Whether most times are near their Kafka timestamps. `None` if the sample has no timestamps.
fn is_near(view: &View<'_>, from: Part, pointer: &str) -> Option<bool> {
    let times = with_record_times(view, from, pointer);
    let near = |(text, record_ms): &&(String, i64)| {
        let time_ms = of_number(text).map(|(_, time_ms)| time_ms);
        let time_ms = time_ms.or_else(|| timestamp::from_iso(text, Some(&TimeZone::UTC)).ok());
        time_ms.is_some_and(|time_ms| time_ms.abs_diff(*record_ms) <= NEAR_MS)
    };
    (!times.is_empty()).then(|| times.iter().filter(near).count() * 2 > times.len())
}

/// Pairs the values of a field with their Kafka timestamps.
fn with_record_times(view: &View<'_>, from: Part, pointer: &str) -> Vec<(String, i64)> {
    let step = view.bodies.len() / COMPARED_MAX + 1;
    let of = |body: &Body<'_>| {
        let text = text_of(body.at(from, pointer)?)?;
        PLAUSIBLE_MS.contains(&body.record.timestamp_ms).then(|| (as_iso(text.trim()), body.record.timestamp_ms))
    };
    view.bodies.iter().step_by(step).filter_map(of).collect()
}

fn of_candidate(view: &View<'_>, best: &Candidate<'_>) -> Time {
    let Candidate { from, pointer, field, fields, stats, .. } = best;
    let unit = match stats.units.as_slice() {
        [] => None,
        [(unit, _)] => Some(*unit),
        _ => Some(TimeUnit::Auto),
    };
    let kind = match unit {
        None => "strings",
        Some(TimeUnit::Auto) => "numbers in different units",
        Some(_) => "numbers",
    };
    let texts: usize = field.texts.values().sum();
    let parts = if *from == Part::Body { "bodies" } else { "documents" };
    let comment =
        format!("{} of {texts} parse as times, {kind}; in {} of {} {parts}", stats.times, field.present, fields.bodies);
    let zone = if stats.local > 0 { zone::find(&with_record_times(view, *from, pointer)) } else { None };
    // With a format, numbers would no longer be read as Unix times.
    let format = if unit.is_none() { month_format(field) } else { None };
    let format = format.map(|format| (format.text().to_owned(), format_comment(&format, field)));
    Time {
        from: from.name().to_owned(),
        pointer: Some((*pointer).to_owned()),
        unit,
        format,
        local: stats.local,
        zone,
        comment,
    }
}

/// Infers the time unit of line protocol.
pub(super) fn of_lines(timestamps: Option<&Field>, lines: usize) -> Time {
    let with = timestamps.map_or(0, |field| field.present);
    let units = timestamps.map(|field| time_stats(field).units).unwrap_or_default();
    let unit = match units.as_slice() {
        [] => None,
        [(unit, _)] => Some(*unit),
        _ => Some(TimeUnit::Auto),
    };
    let comment = format!("in {with} of {lines} lines; the others use the Kafka timestamp");
    let pointer = Some("/timestamp".to_owned());
    Time { from: "body".to_owned(), pointer, unit, format: None, local: 0, zone: None, comment }
}

/// Whether the field holds times, judging by its values and by its name or magnitude.
pub(super) fn is_other_time(pointer: &str, field: &Field) -> bool {
    let name = normalized(&last_token(pointer));
    let is_named = has_word(TIME_NAMES, &name)
        || ["time", "date", "stamp"].iter().any(|part| name.contains(part))
        || name.ends_with("at");
    let has_serial_dates = field.is_numeric() && field.texts.keys().all(|text| notation::is_serial_date(text));
    if has_serial_dates && has_word(TIME_NAMES, &name) {
        return true;
    }
    let stats = time_stats(field);
    (is_named || stats.is_subsecond()) && stats.times * 2 > field.texts.values().sum::<usize>()
}
