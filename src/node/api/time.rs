//! Times on the command line.

use std::time::{SystemTime, UNIX_EPOCH};

use hotspare_types::WallTime;
use hotspare_types::units::Timespan;

/// Parses a time as every command accepts it: `now`, a duration before now, a date in UTC, or a [`WallTime`].
pub fn parse(text: &str) -> Result<WallTime, &'static str> {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    parse_at(text, WallTime(since_1970.as_millis().try_into().unwrap_or(i64::MAX))).ok_or(
        "expected a duration before now such as 1h, a date such as 2026-03-01, or a time with an offset such as 2026-03-01T14:00:00Z",
    )
}

fn parse_at(text: &str, now: WallTime) -> Option<WallTime> {
    let ago = || Some(now.before(text.parse::<Timespan>().ok()?.as_ms()));
    let absolute = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse());
    absolute.ok().or_else(ago).or((text == "now").then_some(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_dates_and_times_are_accepted() {
        let texts = ["now", "2h", "1970-01-02", "1970-01-01T01:00:01+01:00", "1500", "1970-01-01T00:00:00", "soon"];
        let times = texts.map(|text| parse_at(text, WallTime(10_000_000)).map(|time| time.0));
        assert_eq!(times, [Some(10_000_000), Some(2_800_000), Some(86_400_000), Some(1_000), Some(1_500), None, None]);
    }
}
