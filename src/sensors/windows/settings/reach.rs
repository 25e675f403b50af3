//! How far back in the input the windows of a time range reach.

use super::Settings;
use crate::window::Shape;

/// What the windows that end after a given time need from the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reach {
    /// The start of the earliest such window. A session can start earlier.
    pub first_start_ms: i64,
    /// How long before the start of a window the input must be complete.
    pub lookback_ms: i64,
    /// How far a reading can be ahead of the timestamp of its record.
    pub future_max_ms: Option<i64>,
    /// Records with an earlier timestamp cannot affect these windows. `None` if any record can.
    pub since_ms: Option<i64>,
    /// The exception: the limits do not tie a reading to a timestamp below this one.
    pub timestamp_min_ms: i64,
}

impl Settings {
    #[must_use]
    pub fn reach(&self, from_ms: i64) -> Reach {
        let (mut first_start_ms, mut lookback_ms, mut shortest_ms) = (from_ms, 0, i64::MAX);
        for window in &self.windows {
            window.shape.windows_of(from_ms, &mut |start_ms, end_ms| {
                first_start_ms = first_start_ms.min(start_ms);
                shortest_ms = shortest_ms.min(end_ms - start_ms);
            });
            let gap_ms = if let Shape::Session { gap_ms } = window.shape { gap_ms } else { 0 };
            lookback_ms = lookback_ms.max(gap_ms).max(window.fill_ms.unwrap_or(0));
        }
        let aggregates = self.aggregates();
        lookback_ms = lookback_ms.max(aggregates.hold_ms());
        // A step has no bound on its length. A meter is assumed to report at least once in a window.
        if aggregates.increase.is_some() {
            lookback_ms = lookback_ms.max(shortest_ms);
        }
        let input = &self.input.settings;
        let has_limits = input.series_max.is_some() || input.entries_max.is_some();
        let needs_history = lookback_ms > 0 || self.dedup_keep_ms().is_some() || has_limits;
        let future_max_ms = input.future_max_ms;
        let since_ms = future_max_ms.filter(|_| !needs_history).map(|ms| first_start_ms.saturating_sub(ms));
        Reach { first_start_ms, lookback_ms, future_max_ms, since_ms, timestamp_min_ms: input.time_min_ms.max(0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_reach_back_to_their_start_and_to_the_reading_before() {
        const MINUTE_MS: i64 = 60_000;
        for (text, start, lookback) in [
            ("", 600, 0),
            ("[window]\nkind = 'hopping'\nadvance = '10m'", 580, 0),
            ("[window]\nkind = 'session'\ngap = '5m'", 630, 5),
            ("[output.increase]", 600, 60),
            ("[output.time_weighted_mean]\nhold = '3h'", 600, 180),
        ] {
            let reach = Settings::from_toml(&format!("[input]\ntopic = 't'\n{text}")).unwrap().reach(630 * MINUTE_MS);
            assert_eq!((reach.first_start_ms, reach.lookback_ms), (start * MINUTE_MS, lookback * MINUTE_MS), "{text}");
        }
    }
}
