//! Looks for signs that the readings of a sample get the wrong times.

use std::collections::BTreeMap;

use hotspare_readings::inspect::{Source, TimeSettings, TimeSource};
use hotspare_types::units::Timespan;

const RECORDS_MAX: usize = 10_000;
/// Delivery may take this long, so smaller differences between times mean nothing.
const DELAY_MS: i64 = 120_000;
const QUARTER_HOUR_MS: i64 = 900_000;

/// For each Kafka timestamp, how far the newest time of its record is ahead of it.
#[derive(Default)]
pub(super) struct TimeOffsets(BTreeMap<i64, i64>);

impl TimeOffsets {
    pub(super) fn add(&mut self, timestamp_ms: i64, newest_ms: i64) {
        if self.0.len() < RECORDS_MAX {
            self.0.insert(timestamp_ms, newest_ms - timestamp_ms);
        }
    }

    pub(super) fn note(&self) -> Option<String> {
        let mut offsets_ms = Vec::from_iter(self.0.values().copied());
        offsets_ms.sort_unstable();
        let median_ms = *offsets_ms.get(offsets_ms.len() / 2).filter(|ms| ms.abs() > 2 * DELAY_MS)?;
        let alike = offsets_ms.iter().filter(|ms| (**ms - median_ms).abs() <= DELAY_MS).count();
        // Records of a short span are alike whatever their offset is, as after an import.
        let span_ms = self.0.last_key_value()?.0 - self.0.first_key_value()?.0;
        let quarters = (median_ms.abs() + QUARTER_HOUR_MS / 2) / QUARTER_HOUR_MS;
        let is_zone = quarters <= 14 * 4 && (median_ms.abs() - quarters * QUARTER_HOUR_MS).abs() <= DELAY_MS;
        let repair = if is_zone && !(median_ms < 0 && quarters < 4) {
            "if the devices write local time, set input.time.zone; for epoch numbers or times with Z, also set input.time.local"
        } else {
            "check the device clocks, unless the records are sent that late"
        };
        (alike >= 3 && alike * 5 >= offsets_ms.len() * 4 && (is_zone || span_ms > 2 * DELAY_MS)).then(|| {
            let offset = Timespan::from_secs((median_ms.unsigned_abs() + 30_000) / 60_000 * 60);
            let side = if median_ms > 0 { "ahead of" } else { "behind" };
            format!("the times of {alike} records are all {offset} {side} their Kafka timestamps. Repair: {repair}")
        })
    }
}

/// Notices a time field with a name such as `end`, `periodEnd` or `valid_to`.
pub(super) fn interval_end(time: &TimeSettings) -> Option<String> {
    let TimeSource::From(Source::Body(pointer) | Source::Document(pointer)) = &time.source else { return None };
    let mut spaced = String::new();
    for letter in pointer.text().chars() {
        if letter.is_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(letter);
    }
    let is_end = |word: &str| {
        ["end", "ends", "ended", "ending", "endtime", "enddate", "to", "till", "until", "stop"].contains(&word)
    };
    if time.shift_ms != 0 || !spaced.to_lowercase().split(|letter: char| !letter.is_alphabetic()).any(is_end) {
        return None;
    }
    Some(format!(
        "the time field {:?} looks like the end of an interval, so the value for 10:00 to 11:00 counts in the window from 11:00. \
         Repair: point input.time.pointer to the interval's start, or set input.time.shift = \"-1ms\"",
        pointer.text()
    ))
}
