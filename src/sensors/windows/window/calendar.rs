//! Calendar windows: the hours, days, weeks and months of a time zone, across changes of its UTC offset. SEMANTICS 5.

use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};
use serde::{Deserialize, Serialize};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The units of calendar windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CalendarUnit {
    /// Whole hours of the local clock.
    Hour,
    /// Local calendar days.
    Day,
    /// Weeks that start on Monday.
    Week,
    /// Calendar months.
    Month,
}

/// Windows that follow the local time of a zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Calendar {
    pub(crate) unit: CalendarUnit,
    pub(crate) zone: TimeZone,
    /// The local times at which windows start on the first date of a day, week or month. Sorted, and never empty.
    pub(crate) starts: Vec<Time>,
    /// The zone name as configured. It is part of the settings hash.
    pub(crate) zone_name: String,
    /// Earlier versions of the time zone's data, oldest first, each with the end (Unix milliseconds) of the last window that uses
    /// it.
    pub(crate) earlier: Vec<(i64, TimeZone)>,
}

impl Calendar {
    pub(crate) fn new(unit: CalendarUnit, zone: TimeZone, zone_name: &str) -> Self {
        Self { unit, zone, starts: vec![Time::midnight()], zone_name: zone_name.to_owned(), earlier: Vec::new() }
    }

    /// Returns the start and end of the window that contains `time_ms`, or `None` outside the supported range of years.
    pub(crate) fn window_of(&self, time_ms: i64) -> Option<(i64, i64)> {
        let (past, rest) = self.earlier.split_at(self.earlier.partition_point(|(end_ms, _)| *end_ms <= time_ms));
        let clock = LocalClock {
            unit: self.unit,
            starts: &self.starts,
            zone: rest.first().map_or(&self.zone, |(_, zone)| zone),
        };
        let (start_ms, end_ms) = clock.window_of(time_ms)?;
        match past.last() {
            Some(&(switch_ms, _)) if start_ms.saturating_sub(switch_ms) < (end_ms - start_ms).max(DAY_MS) => {
                let first_end_ms = clock.first_end_after(switch_ms)?;
                Some(if time_ms < first_end_ms { (switch_ms, first_end_ms) } else { (start_ms, end_ms) })
            }
            _ => Some((start_ms, end_ms)),
        }
    }
}

/// Computes calendar windows from one version of a time zone's data.
struct LocalClock<'a> {
    unit: CalendarUnit,
    starts: &'a [Time],
    zone: &'a TimeZone,
}

impl LocalClock<'_> {
    /// The end of the first window after this time zone data takes effect at `switch_ms`. If midnight moves by an hour, the first
    /// day has 23 or 25 hours, never 1 hour. Hour windows are cut at the switch, as at any change of UTC offset.
    fn first_end_after(&self, switch_ms: i64) -> Option<i64> {
        let (start_ms, end_ms) = self.window_of(switch_ms)?;
        let is_remainder = self.unit != CalendarUnit::Hour && end_ms - switch_ms < switch_ms - start_ms;
        Some(if is_remainder { self.window_of(end_ms)?.1 } else { end_ms })
    }

    fn window_of(&self, time_ms: i64) -> Option<(i64, i64)> {
        match self.unit {
            CalendarUnit::Hour => self.hour_of(time_ms),
            CalendarUnit::Day | CalendarUnit::Week | CalendarUnit::Month => self.dates_of(time_ms),
        }
    }

    /// Hour windows end at every full local hour and at every change of the UTC offset.
    fn hour_of(&self, time_ms: i64) -> Option<(i64, i64)> {
        let offset_ms = self.offset_ms(time_ms)?;
        let mut start_ms = time_ms - (time_ms + offset_ms).rem_euclid(HOUR_MS);
        let mut end_ms = start_ms + HOUR_MS;
        if self.offset_ms(start_ms)? != offset_ms {
            start_ms = self.transition_between(start_ms, time_ms)?;
        }
        if self.offset_ms(end_ms - 1)? != offset_ms {
            end_ms = self.transition_between(time_ms, end_ms - 1)?;
        }
        Some((start_ms, end_ms))
    }

    /// A shift, day, week or month starts at a local time of its first date, and ends where the next one starts.
    fn dates_of(&self, time_ms: i64) -> Option<(i64, i64)> {
        let mut date = self.first_date(self.date_at(time_ms)?)?;
        // If the clock is set back across midnight, a date reappears after the next day has started.
        while self.instant_ms(date, *self.starts.first()?)? > time_ms {
            date = self.first_date(date.yesterday().ok()?)?;
        }
        let mut start_ms = time_ms;
        loop {
            for start in self.starts {
                let bound_ms = self.instant_ms(date, *start)?;
                if bound_ms > time_ms {
                    return Some((start_ms, bound_ms));
                }
                start_ms = bound_ms;
            }
            date = self.next_date(date)?;
        }
    }

    fn first_date(&self, date: Date) -> Option<Date> {
        match self.unit {
            CalendarUnit::Hour | CalendarUnit::Day => Some(date),
            CalendarUnit::Week => {
                let days = i64::from(date.weekday().to_monday_zero_offset());
                date.checked_sub(jiff::Span::new().days(days)).ok()
            }
            CalendarUnit::Month => Some(date.first_of_month()),
        }
    }

    fn next_date(&self, date: Date) -> Option<Date> {
        match self.unit {
            CalendarUnit::Hour | CalendarUnit::Day => date.tomorrow().ok(),
            CalendarUnit::Week => date.checked_add(jiff::Span::new().days(7)).ok(),
            CalendarUnit::Month => date.last_of_month().tomorrow().ok(),
        }
    }

    /// The first instant at which the local clock shows this time of the date or later.
    fn instant_ms(&self, date: Date, time: Time) -> Option<i64> {
        let ambiguous = self.zone.to_ambiguous_timestamp(date.to_datetime(time));
        let is_skipped = matches!(ambiguous.offset(), AmbiguousOffset::Gap { .. });
        let instant_ms = ambiguous.compatible().ok()?.as_millisecond();
        if is_skipped { self.transition_between(instant_ms - DAY_MS, instant_ms) } else { Some(instant_ms) }
    }

    /// Finds the instant at which the UTC offset changes. The range must contain exactly one transition.
    fn transition_between(&self, before_ms: i64, after_ms: i64) -> Option<i64> {
        let (mut before_ms, mut after_ms) = (before_ms, after_ms);
        let offset_ms = self.offset_ms(after_ms)?;
        while after_ms - before_ms > 1 {
            let middle_ms = before_ms.midpoint(after_ms);
            if self.offset_ms(middle_ms)? == offset_ms {
                after_ms = middle_ms;
            } else {
                before_ms = middle_ms;
            }
        }
        Some(after_ms)
    }

    fn offset_ms(&self, time_ms: i64) -> Option<i64> {
        let instant = Timestamp::from_millisecond(time_ms).ok()?;
        Some(i64::from(self.zone.to_offset(instant).seconds()) * 1000)
    }

    fn date_at(&self, time_ms: i64) -> Option<Date> {
        let instant = Timestamp::from_millisecond(time_ms).ok()?;
        Some(self.zone.to_offset(instant).to_datetime(instant).date())
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use jiff::tz::TimeZoneDatabase;
    use proptest::prelude::*;

    use super::{Calendar, CalendarUnit, HOUR_MS};

    fn calendar(unit: CalendarUnit, zone: &str) -> Calendar {
        let rules = TimeZoneDatabase::bundled().get(zone).expect("a zone");
        Calendar::new(unit, rules, zone)
    }

    fn ms(text: &str) -> i64 {
        text.parse::<Timestamp>().expect("a time").as_millisecond()
    }

    fn window(unit: CalendarUnit, zone: &str, time: &str) -> String {
        let (start_ms, end_ms) = calendar(unit, zone).window_of(ms(time)).expect("a window");
        let show = |time_ms| Timestamp::from_millisecond(time_ms).expect("a time").to_string();
        format!("{} {}", show(start_ms), show(end_ms))
    }

    #[test]
    fn days_weeks_and_months_follow_the_local_clock() {
        use CalendarUnit::{Day, Month, Week};
        for (unit, zone, time, wanted) in [
            // Daylight saving time makes days of 23 and 25 hours.
            (Day, "Europe/Berlin", "2024-03-31T12:00:00Z", "2024-03-30T23:00:00Z 2024-03-31T22:00:00Z"),
            (Day, "Europe/Berlin", "2024-10-27T12:00:00Z", "2024-10-26T22:00:00Z 2024-10-27T23:00:00Z"),
            // The clock skips midnight, so the day begins at 01:00.
            (Day, "America/Sao_Paulo", "2018-11-04T12:00:00Z", "2018-11-04T03:00:00Z 2018-11-05T02:00:00Z"),
            // At midnight the clock falls back to 23:00 on the 17th, which delays the start of the 18th.
            (Day, "America/Sao_Paulo", "2018-02-18T02:30:00Z", "2018-02-17T02:00:00Z 2018-02-18T03:00:00Z"),
            // Midnight occurs twice, and the day begins at the first occurrence.
            (Day, "America/Havana", "2024-11-03T05:30:00Z", "2024-11-03T04:00:00Z 2024-11-04T05:00:00Z"),
            // Samoa skipped 30 December.
            (Day, "Pacific/Apia", "2011-12-30T09:59:59Z", "2011-12-29T10:00:00Z 2011-12-30T10:00:00Z"),
            (Day, "Pacific/Apia", "2011-12-30T10:00:00Z", "2011-12-30T10:00:00Z 2011-12-31T10:00:00Z"),
            (Week, "UTC", "2024-01-07T23:59:59.999Z", "2024-01-01T00:00:00Z 2024-01-08T00:00:00Z"),
            (Week, "UTC", "2024-01-08T00:00:00Z", "2024-01-08T00:00:00Z 2024-01-15T00:00:00Z"),
            (Month, "Asia/Kathmandu", "2024-02-29T18:14:59Z", "2024-01-31T18:15:00Z 2024-02-29T18:15:00Z"),
            (Month, "UTC", "9998-12-31T00:00:00Z", "9998-12-01T00:00:00Z 9999-01-01T00:00:00Z"),
        ] {
            assert_eq!(window(unit, zone, time), wanted, "{unit:?} {zone} {time}");
        }
    }

    #[test]
    fn hours_end_at_offset_transitions() {
        for (zone, time, wanted) in [
            ("Asia/Kathmandu", "2024-01-01T00:20:00Z", "2024-01-01T00:15:00Z 2024-01-01T01:15:00Z"),
            ("Europe/Berlin", "2024-10-27T00:30:00Z", "2024-10-27T00:00:00Z 2024-10-27T01:00:00Z"),
            ("Europe/Berlin", "2024-10-27T01:30:00Z", "2024-10-27T01:00:00Z 2024-10-27T02:00:00Z"),
            // The clock moves by 30 minutes at 02:00 local time, which makes one window half as long.
            ("Australia/Lord_Howe", "2024-10-05T15:40:00Z", "2024-10-05T15:30:00Z 2024-10-05T16:00:00Z"),
            ("Australia/Lord_Howe", "2024-04-06T14:50:00Z", "2024-04-06T14:00:00Z 2024-04-06T15:00:00Z"),
            ("Australia/Lord_Howe", "2024-04-06T15:10:00Z", "2024-04-06T15:00:00Z 2024-04-06T15:30:00Z"),
        ] {
            assert_eq!(window(CalendarUnit::Hour, zone, time), wanted, "{zone} {time}");
        }
    }

    #[test]
    fn out_of_range_times_have_no_window() {
        for unit in [CalendarUnit::Hour, CalendarUnit::Day, CalendarUnit::Week, CalendarUnit::Month] {
            for time_ms in [i64::MIN, i64::MAX, ms("-009999-01-02T01:59:59Z"), ms("9999-12-30T22:00:00Z")] {
                let _ = calendar(unit, "Asia/Kathmandu").window_of(time_ms);
            }
            assert_eq!(calendar(unit, "UTC").window_of(i64::MIN), None);
        }
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn windows_hold_their_times_and_follow_one_another(
            time_ms in 0i64..4_102_444_800_000,
            zone in prop::sample::select(vec!["UTC", "Europe/Berlin", "America/Havana", "Pacific/Apia", "Australia/Lord_Howe",
                "Africa/Monrovia", "America/Scoresbysund", "Asia/Amman", "Antarctica/Troll"]),
            unit in prop::sample::select(vec![CalendarUnit::Hour, CalendarUnit::Day, CalendarUnit::Week, CalendarUnit::Month])
        ) {
            let calendar = calendar(unit, zone);
            let (start_ms, end_ms) = calendar.window_of(time_ms).expect("a window");
            prop_assert!(start_ms <= time_ms && time_ms < end_ms && end_ms - start_ms <= 32 * 24 * HOUR_MS);
            prop_assert_eq!(calendar.window_of(start_ms), Some((start_ms, end_ms)));
            prop_assert_eq!(calendar.window_of(end_ms - 1), Some((start_ms, end_ms)));
            prop_assert_eq!(calendar.window_of(end_ms).expect("a window").0, end_ms);
        }
    }
}
