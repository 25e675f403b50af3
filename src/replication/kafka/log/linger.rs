//! The pause between two fetches, after records have arrived at the end of a partition. It lets one response carry more.

use std::time::Duration;

/// A fetch of at most this many partitions costs a broker little.
const FEW_PARTITIONS: usize = 24;
/// A broker visits every partition of a fetch, so the pause grows by this for each of them.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(250);
const URGENT_PAUSE_MAX: Duration = Duration::from_millis(80);

/// How long a reader can wait. Readers share their fetches, and the least patient one decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Linger {
    #[default]
    Never,
    /// The next record may be urgent, so only a fetch of many partitions pauses.
    Urgent,
    AtLeast(Duration),
}

impl Linger {
    /// The pause before a fetch of this many partitions.
    pub(crate) fn pause(self, partitions: usize) -> Duration {
        let by_partitions = PAUSE_PER_PARTITION.saturating_mul(partitions.try_into().unwrap_or(u32::MAX));
        match self {
            Self::Urgent if partitions > FEW_PARTITIONS => by_partitions.min(URGENT_PAUSE_MAX),
            Self::Never | Self::Urgent => Duration::ZERO,
            Self::AtLeast(least) => by_partitions.min(PAUSE_MAX).max(least),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_partitions_and_less_for_urgent_records() {
        let pauses_ms = |linger: Linger| [1, 24, 32, 160, 5_000].map(|count| linger.pause(count).as_millis());
        assert_eq!(pauses_ms(Linger::Never), [0; 5]);
        assert_eq!(pauses_ms(Linger::Urgent), [0, 0, 16, 80, 80]);
        assert_eq!(pauses_ms(Linger::AtLeast(Duration::from_millis(5))), [5, 12, 16, 80, 250]);
    }
}
