//! Derives outages and output gaps from arrival times. The caller supplies the clock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_kafka::Producer;
use hotspare_types::PartitionId;

/// Tracks the output arrivals of each partition since a fault or an operation.
#[derive(Debug, Default)]
pub struct OutageTracker {
    partitions: BTreeMap<PartitionId, Arrivals>,
    /// The start of the current measurement.
    begin: Option<Instant>,
}

#[derive(Debug, Default)]
struct Arrivals {
    outputs: u64,
    last: Option<Instant>,
    /// The producer of the newest output. Each tenure of an active has its own producer epoch.
    writer: Producer,
    writer_before: Producer,
    /// The longest gap between outputs in the current measurement.
    silence: Duration,
    /// When the first output of a new producer arrived in the current measurement.
    successor: Option<Instant>,
}

impl OutageTracker {
    pub fn record(&mut self, partition: PartitionId, now: Instant, writer: Producer) {
        let arrivals = self.partitions.entry(partition).or_default();
        arrivals.outputs += 1;
        arrivals.silence = arrivals.silence.max(arrivals.silent_for(now));
        (arrivals.last, arrivals.writer) = (Some(now), writer);
        if self.begin.is_some() && arrivals.successor.is_none() && writer != arrivals.writer_before {
            arrivals.successor = Some(now);
        }
    }

    /// Starts a new measurement of outages and gaps.
    pub fn begin(&mut self, at: Instant) {
        self.begin = Some(at);
        for arrivals in self.partitions.values_mut() {
            (arrivals.silence, arrivals.successor, arrivals.writer_before) = (Duration::ZERO, None, arrivals.writer);
        }
    }

    /// The time from the start of the measurement to the successor's first output, if that has arrived.
    #[must_use]
    pub fn outage(&self, partition: PartitionId) -> Option<Duration> {
        Some(self.partitions.get(&partition)?.successor?.saturating_duration_since(self.begin?))
    }

    /// The longest output gap of each partition in the current measurement.
    #[must_use]
    pub fn silences(&self, now: Instant) -> BTreeMap<PartitionId, Duration> {
        let silence = |arrivals: &Arrivals| arrivals.silence.max(arrivals.silent_for(now));
        self.partitions.iter().map(|(partition, arrivals)| (*partition, silence(arrivals))).collect()
    }

    /// The total number of outputs received from a partition.
    #[must_use]
    pub fn outputs(&self, partition: PartitionId) -> u64 {
        self.partitions.get(&partition).map_or(0, |arrivals| arrivals.outputs)
    }
}

impl Arrivals {
    fn silent_for(&self, now: Instant) -> Duration {
        self.last.map_or(Duration::ZERO, |last| now.saturating_duration_since(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(0);
    const Q: PartitionId = PartitionId(1);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn an_outage_ends_with_the_first_output_of_another_writer() {
        let (mut tracker, begin) = (OutageTracker::default(), Instant::now());
        let (old, new) = (Producer { id: 7, epoch: 3 }, Producer { id: 7, epoch: 4 });
        tracker.record(P, begin, old);
        tracker.record(Q, begin, old);
        tracker.begin(begin + ms(10));
        // The old active wrote this output before it died.
        tracker.record(P, begin + ms(12), old);
        assert_eq!(tracker.outage(P), None);
        tracker.record(P, begin + ms(72), new);
        tracker.record(P, begin + ms(90), new);
        assert_eq!((tracker.outage(P), tracker.outage(Q)), (Some(ms(62)), None));
        assert_eq!(tracker.silences(begin + ms(100)), BTreeMap::from([(P, ms(60)), (Q, ms(100))]));
        assert_eq!(tracker.outputs(P), 4);
        tracker.begin(begin + ms(200));
        tracker.record(P, begin + ms(201), new);
        assert_eq!(tracker.outage(P), None, "nobody else has it now");
    }
}
