//! Infers the time zone by comparing local times with Kafka timestamps.

use hotspare_readings::timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// Offsets are whole quarter hours.
const QUARTER_MS: i64 = 15 * 60_000;
/// Populous zones. If several zones match, the first in this list is proposed.
const WELL_KNOWN: &str = "\
    UTC Europe/Berlin Europe/London Europe/Athens Europe/Istanbul Europe/Moscow Asia/Dubai Asia/Tehran Asia/Kabul \
    Asia/Karachi Asia/Kolkata Asia/Kathmandu Asia/Dhaka Asia/Yangon Asia/Bangkok Asia/Shanghai Asia/Singapore \
    Australia/Perth Asia/Tokyo Asia/Seoul Australia/Darwin Australia/Adelaide Australia/Sydney Australia/Brisbane \
    Pacific/Auckland Atlantic/Azores America/Sao_Paulo America/Argentina/Buenos_Aires America/St_Johns \
    America/Halifax America/New_York America/Chicago America/Denver America/Phoenix America/Los_Angeles \
    America/Anchorage Pacific/Honolulu America/Bogota America/Caracas America/Santiago America/Mexico_City \
    Africa/Cairo Africa/Johannesburg Africa/Lagos Africa/Nairobi Asia/Jerusalem Asia/Riyadh Asia/Tashkent";

/// A zone that matches the sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Zone {
    pub(super) name: String,
    /// The UTC offsets in the sample, such as `+01:00`. There are several if it spans a daylight saving change.
    pub(super) offsets: Vec<String>,
    /// Up to three other matching zones.
    pub(super) others: Vec<String>,
}

/// Finds the zone from pairs of a local time and its Kafka timestamp.
pub(super) fn find(times: &[(String, i64)]) -> Option<Zone> {
    let local = |(text, record_ms): &(String, i64)| {
        let local_ms = timestamp::from_iso(text, Some(&TimeZone::UTC)).ok()?;
        timestamp::from_iso(text, None).is_err().then(|| (text.clone(), local_ms, quarters(local_ms - record_ms)))
    };
    let times: Vec<_> = times.iter().filter_map(local).collect();
    let fits = |zone: &TimeZone| {
        let fits = |(text, local_ms, offset): &&(String, i64, i64)| {
            timestamp::from_iso(text, Some(zone)).is_ok_and(|time_ms| quarters(local_ms - time_ms) == *offset)
        };
        // An 80 % match is enough, because some readings arrive late.
        !times.is_empty() && times.iter().filter(fits).count() * 10 >= times.len() * 8
    };
    let database = TimeZoneDatabase::bundled();
    let is_fit = |name: &str| database.get(name).is_ok_and(|zone| fits(&zone));
    let mut names: Vec<_> = WELL_KNOWN.split_whitespace().filter(|name| is_fit(name)).map(str::to_owned).collect();
    if names.is_empty() {
        let all = database.available().map(|name| name.to_string()).filter(|name| name.contains('/'));
        names = all.filter(|name| is_fit(name)).take(4).collect();
    }
    let name = names.first()?.clone();
    let zone = database.get(&name).ok()?;
    let mut offsets: Vec<_> = times
        .iter()
        .filter_map(|(text, local_ms, _)| Some(quarters(local_ms - timestamp::from_iso(text, Some(&zone)).ok()?)))
        .collect();
    offsets.sort_unstable();
    offsets.dedup();
    let others = names.into_iter().skip(1).take(3).collect();
    Some(Zone { name, offsets: offsets.into_iter().map(format_offset).collect(), others })
}

/// Rounds to the nearest quarter hour, which absorbs the delivery delay.
fn quarters(difference_ms: i64) -> i64 {
    (difference_ms + QUARTER_MS / 2).div_euclid(QUARTER_MS)
}

fn format_offset(quarters: i64) -> String {
    let sign = if quarters < 0 { '-' } else { '+' };
    format!("{sign}{:02}:{:02}", quarters.abs() / 4, quarters.abs() % 4 * 15)
}
