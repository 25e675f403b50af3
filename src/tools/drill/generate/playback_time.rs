//! Parses and shifts the timestamps of replayed files, and preserves their notation.

use jiff::civil::DateTime;
use jiff::{SignedDuration, Timestamp};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum FileTime {
    /// An integer in units of `unit_ns` nanoseconds.
    Integer { number: i128, unit_ns: i128 },
    /// Seconds with a fraction.
    Seconds(f64),
    /// A date and time with a UTC offset.
    Instant(Timestamp),
    /// A date and time without an offset.
    Local(DateTime),
}

impl FileTime {
    /// Parses a JSON number or string.
    pub(super) fn of(json: &str) -> Option<Self> {
        if let Ok(number) = json.parse::<i128>() {
            // Infer the unit from the magnitude, like `unit = "auto"`.
            let size = number.unsigned_abs();
            let units =
                [(100_000_000_000, 1_000_000_000), (100_000_000_000_000, 1_000_000), (100_000_000_000_000_000, 1000)];
            let unit_ns = units.into_iter().find(|(below, _)| size < *below).map_or(1, |(_, unit_ns)| unit_ns);
            return Some(Self::Integer { number, unit_ns });
        }
        if let Ok(seconds) = json.parse::<f64>() {
            return seconds.is_finite().then_some(Self::Seconds(seconds));
        }
        let text: String = serde_json::from_str(json).ok()?;
        let text = text.trim();
        let instant = text.parse().ok().map(Self::Instant);
        instant.or_else(|| text.parse().ok().map(Self::Local))
    }

    /// Returns the timestamp plus `by_ms` as JSON.
    pub(super) fn shifted(&self, by_ms: i64) -> String {
        let by = SignedDuration::from_millis(by_ms);
        match self {
            Self::Integer { number, unit_ns } => (number + i128::from(by_ms) * 1_000_000 / unit_ns).to_string(),
            Self::Seconds(seconds) => (seconds + by_ms as f64 / 1000.0).to_string(),
            Self::Instant(instant) => format!("\"{}\"", instant.saturating_add(by).unwrap_or(*instant)),
            Self::Local(local) => format!("\"{}\"", local.saturating_add(by)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FileTime;

    #[test]
    fn times_are_moved_as_they_are_written() {
        for (json, moved) in [
            ("1594598424.5023336", "1594598425.5023336"),
            ("1594598424", "1594598425"),
            ("1594598424502", "1594598425502"),
            ("1594598424502000000", "1594598425502000000"),
            ("\"2015-07-10 14:24:00\"", "\"2015-07-10T14:24:01\""),
            ("\"2015-07-10T14:24:00+02:00\"", "\"2015-07-10T12:24:01Z\""),
        ] {
            let time = FileTime::of(json).expect(json);
            assert_eq!(time.shifted(1000), moved);
        }
        assert_eq!(FileTime::of("null"), None);
        assert_eq!(FileTime::of("\"soon\""), None);
    }
}
