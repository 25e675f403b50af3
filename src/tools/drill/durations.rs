//! Durations for people. From 10 s on they are rounded to the nearest second, as in the CLI and on the status page.

const SECOND_MS: f64 = 1_000.0;
const WHOLE_SECONDS_FROM_MS: f64 = 10_000.0;
const MINUTES_FROM_MS: f64 = 120_000.0;

/// The unit that all durations of a chart or a table share, so that their numbers can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Milliseconds,
    Seconds,
}

impl Unit {
    pub(crate) fn for_all(times_ms: impl IntoIterator<Item = f64>) -> Self {
        if times_ms.into_iter().all(|ms| ms < WHOLE_SECONDS_FROM_MS) { Self::Milliseconds } else { Self::Seconds }
    }

    pub(crate) fn show(self, ms: f64) -> String {
        match (self, ms) {
            (Self::Milliseconds, _) => format!("{} ms", ms.round()),
            (Self::Seconds, ..WHOLE_SECONDS_FROM_MS) => format!("{:.3} s", ms / SECOND_MS),
            (Self::Seconds, _) => format!("{} s", (ms / SECOND_MS).round()),
        }
    }

    /// Shows a round number of a scale.
    pub(crate) fn tick(self, ms: f64) -> String {
        match self {
            Self::Milliseconds => format!("{ms} ms"),
            Self::Seconds => format!("{} s", ms / SECOND_MS),
        }
    }
}

/// A duration in a sentence: `46 ms`, `8.96 s`, `30 s` or `3 h 5 min 12 s`.
#[must_use]
pub fn duration(ms: f64) -> String {
    match ms.round() {
        ..SECOND_MS => Unit::Milliseconds.show(ms),
        ..WHOLE_SECONDS_FROM_MS => format!("{} s", (ms / 10.0).round() / 100.0),
        ..MINUTES_FROM_MS => Unit::Seconds.show(ms),
        _ => {
            let seconds = (ms / SECOND_MS).round() as u64;
            let parts = [seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60];
            let named = parts.into_iter().zip(["d", "h", "min", "s"]).filter(|(count, _)| *count > 0);
            named.map(|(count, unit)| format!("{count} {unit}")).collect::<Vec<_>>().join(" ")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_above_ten_seconds_are_rounded_to_the_nearest_second() {
        assert_eq!(
            [45.9, 999.6, 8_956.0, 10_500.0, 29_499.0, 29_500.0, 11_111_600.0, 3_024_000_000.0].map(duration),
            ["46 ms", "1 s", "8.96 s", "11 s", "29 s", "30 s", "3 h 5 min 12 s", "35 d"]
        );
    }

    #[test]
    fn the_longest_duration_chooses_the_unit_of_all() {
        let shown = |times_ms: [f64; 3]| times_ms.map(|ms| Unit::for_all(times_ms).show(ms));
        assert_eq!(shown([45.9, 275.0, 8_956.0]), ["46 ms", "275 ms", "8956 ms"]);
        assert_eq!(shown([45.9, 8_956.0, 30_600.0]), ["0.046 s", "8.956 s", "31 s"]);
    }
}
