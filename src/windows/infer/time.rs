//! Which place holds the time of a reading, in which unit, and of which zone.

use jiff::tz::TimeZone;

use super::field::{Field, Fields, has, last_token, plain, position, text_of, tokens};
use super::json::{Body, Part, View};
use super::names;
use super::zone::{self, Zone};
use crate::formats::instant::TimeError;
use crate::formats::{instant, number};
use crate::settings::TimeUnit;

/// Names of times, the surest first.
const TIME_NAMES: &str = "\
    ts timestamp time datetime eventtime devicetime fixtime measuredat observedat recordedat readat sampledat sourcetimestamp \
    phenomenontime resulttime timeinseconds lastupdated lastchanged lastseen timefired receivedat publishedat \
    publishreceivedat updatedat enqueuedtime eventenqueuedutctime enqueuedtimeutc servertimestamp createdat created updated modified inserted date \
    epoch tsms timestampms t at when";
/// After the ranks of all known names, and after all of these.
const UNKNOWN_RANK: usize = 100;
const ASIDE_RANK: usize = 200;
/// 2000-01-01 and 2100-01-01.
const PLAUSIBLE_MS: std::ops::Range<i64> = 946_684_800_000..4_102_444_800_000;
/// A time that is so far from that of its record is perhaps that of something else. Local times are up to 14 hours away.
const NEAR_MS: u64 = 36 * 3_600_000;
/// Bodies that are compared with their records.
const COMPARED_MAX: usize = 500;

/// Where the time stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Time {
    pub(super) from: String,
    pub(super) pointer: Option<String>,
    pub(super) unit: Option<TimeUnit>,
    /// So many texts are without an offset.
    pub(super) local: usize,
    pub(super) zone: Option<Zone>,
    pub(super) comment: String,
}

impl Time {
    /// Whether it stands there in the body.
    pub(super) fn is_at(&self, pointer: &str) -> bool {
        self.from == "body" && self.pointer.as_deref() == Some(pointer)
    }
}

/// How the texts and numbers of a field read as times.
struct Readable {
    times: usize,
    local: usize,
    units: Vec<(TimeUnit, usize)>,
}

impl Readable {
    /// Numbers as large as times in milliseconds are hardly ever anything else.
    fn is_long(&self) -> bool {
        !self.units.is_empty() && self.units.iter().all(|(unit, _)| *unit != TimeUnit::S)
    }
}

fn readable(field: &Field) -> Readable {
    let mut found = Readable { times: 0, local: 0, units: Vec::new() };
    for (text, count) in &field.texts {
        let text = text.trim();
        if !number::is_number_text(text) {
            match instant::from_iso(text, None) {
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

/// The unit by which a number is of this century.
fn of_number(text: &str) -> Option<(TimeUnit, i64)> {
    let units = [TimeUnit::S, TimeUnit::Ms, TimeUnit::Us, TimeUnit::Ns];
    let times = units.into_iter().filter_map(|unit| Some((unit, instant::from_number(text, unit).ok()?)));
    times.into_iter().find(|(_, time_ms)| PLAUSIBLE_MS.contains(time_ms))
}

/// A place of times.
struct Candidate<'f> {
    from: Part,
    pointer: &'f str,
    field: &'f Field,
    fields: &'f Fields,
    readable: Readable,
    /// The less the better.
    rank: (bool, usize, bool, usize),
}

/// The time, from the body or elsewhere.
pub(super) fn of_json(view: &View<'_>) -> Time {
    let mut all = candidates(view, Part::Body, &view.body);
    if all.is_empty() {
        all.extend(view.document.iter().flat_map(|document| candidates(view, Part::Document, document)));
    }
    all.into_iter().min_by_key(|candidate| candidate.rank).map_or_else(|| of_record(view), |best| found(view, &best))
}

fn of_record(view: &View<'_>) -> Time {
    let records = &view.sample.records;
    let without = records.iter().filter(|record| record.timestamp_ms < 0).count();
    let comment = if without == 0 {
        "the readings have no time of their own".to_owned()
    } else {
        format!(
            "UNSURE: nothing in the sample reads as a time; {without} of {} records are without a timestamp of their own",
            records.len()
        )
    };
    Time { from: "record".to_owned(), pointer: None, unit: None, local: 0, zone: None, comment }
}

fn candidates<'f>(view: &View<'_>, from: Part, fields: &'f Fields) -> Vec<Candidate<'f>> {
    let of = |(pointer, field): (&'f str, &'f Field)| {
        let readable = readable(field);
        let texts: usize = field.texts.values().sum();
        if readable.times * 2 <= texts || field.present * 2 <= fields.bodies {
            return None;
        }
        let name = plain(&last_token(pointer));
        let is_near = is_near(view, from, pointer);
        let is_named = name.contains("time") || name.contains("date") || name.contains("stamp") || name.ends_with("at");
        let rank = match position(TIME_NAMES, &name) {
            Some(rank) => rank,
            None if is_named => UNKNOWN_RANK,
            // Another number that is by chance as large as a time is not that of its record.
            None if readable.units.is_empty() || readable.is_long() || is_near == Some(true) => UNKNOWN_RANK + 1,
            None => return None,
        };
        let is_aside = field.is_in_array || names::is_about_message(pointer);
        let rank = if is_aside { rank + ASIDE_RANK } else { rank };
        let is_outside = names::within(pointer) == names::Within::Nothing;
        let rank = (is_near == Some(false), rank, is_outside, tokens(pointer).len());
        Some(Candidate { from, pointer, field, fields, readable, rank })
    };
    fields.in_order().into_iter().filter_map(of).collect()
}

/// Whether most of the times are near those of their records; None when there is nothing to compare with.
fn is_near(view: &View<'_>, from: Part, pointer: &str) -> Option<bool> {
    let times = compared(view, from, pointer);
    let near = |(text, record_ms): &&(String, i64)| {
        let time_ms = of_number(text).map(|(_, time_ms)| time_ms);
        let time_ms = time_ms.or_else(|| instant::from_iso(text, Some(&TimeZone::UTC)).ok());
        time_ms.is_some_and(|time_ms| time_ms.abs_diff(*record_ms) <= NEAR_MS)
    };
    (!times.is_empty()).then(|| times.iter().filter(near).count() * 2 > times.len())
}

/// Texts with the times of their records.
fn compared(view: &View<'_>, from: Part, pointer: &str) -> Vec<(String, i64)> {
    let step = view.bodies.len() / COMPARED_MAX + 1;
    let of = |body: &Body<'_>| {
        let text = text_of(body.at(from, pointer)?)?;
        PLAUSIBLE_MS.contains(&body.record.timestamp_ms).then(|| (text.trim().to_owned(), body.record.timestamp_ms))
    };
    view.bodies.iter().step_by(step).filter_map(of).collect()
}

fn found(view: &View<'_>, best: &Candidate<'_>) -> Time {
    let Candidate { from, pointer, field, fields, readable, .. } = best;
    let unit = match readable.units.as_slice() {
        [] => None,
        [(unit, _)] => Some(*unit),
        _ => Some(TimeUnit::Auto),
    };
    let kind = match unit {
        None => "texts",
        Some(TimeUnit::Auto) => "of several units: by their size",
        Some(_) => "numbers",
    };
    let texts: usize = field.texts.values().sum();
    let parts = if *from == Part::Body { "bodies" } else { "documents" };
    let comment = format!(
        "{} of {texts} read as times, {kind}; in {} of {} {parts}",
        readable.times, field.present, fields.bodies
    );
    let zone = if readable.local > 0 { zone::find(&compared(view, *from, pointer)) } else { None };
    Time {
        from: from.name().to_owned(),
        pointer: Some((*pointer).to_owned()),
        unit,
        local: readable.local,
        zone,
        comment,
    }
}

/// The time of lines of line protocol.
pub(super) fn of_lines(timestamps: Option<&Field>, lines: usize) -> Time {
    let with = timestamps.map_or(0, |field| field.present);
    let units = timestamps.map(|field| readable(field).units).unwrap_or_default();
    let unit = match units.as_slice() {
        [] => None,
        [(unit, _)] => Some(*unit),
        _ => Some(TimeUnit::Auto),
    };
    let comment = format!("in {with} of {lines} lines; the others are of their record's timestamp");
    let pointer = Some("/timestamp".to_owned());
    Time { from: "body".to_owned(), pointer, unit, local: 0, zone: None, comment }
}

/// Whether all that stands there are times, under a name of times or by their size.
pub(super) fn is_other_time(pointer: &str, field: &Field) -> bool {
    let name = plain(&last_token(pointer));
    let is_named = has(TIME_NAMES, &name)
        || ["time", "date", "stamp"].iter().any(|part| name.contains(part))
        || name.ends_with("at");
    let readable = readable(field);
    (is_named || readable.is_long()) && readable.times * 2 > field.texts.values().sum::<usize>()
}
