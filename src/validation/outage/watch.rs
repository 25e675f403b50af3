//! Arrivals of outputs, and what they say. Pure: moments come in from outside.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_kafka::Producer;
use hotspare_types::PartitionId;

/// When outputs arrived, by partition, since something was done to the cluster.
#[derive(Debug, Default)]
pub struct Watch {
    partitions: BTreeMap<PartitionId, Seen>,
    /// When it was done.
    begin: Option<Instant>,
}

#[derive(Debug, Default)]
struct Seen {
    outputs: u64,
    last: Option<Instant>,
    /// Who wrote the newest output, and who had when it was done. Each tenure of an active writes as another one.
    writer: Producer,
    writer_before: Producer,
    /// Longest time without an output since then.
    silence: Duration,
    /// Arrival of the first output of another writer since then.
    successor: Option<Instant>,
}

impl Watch {
    /// An output arrived.
    pub fn saw(&mut self, partition: PartitionId, now: Instant, writer: Producer) {
        let seen = self.partitions.entry(partition).or_default();
        seen.outputs += 1;
        seen.silence = seen.silence.max(seen.silent_for(now));
        (seen.last, seen.writer) = (Some(now), writer);
        if self.begin.is_some() && seen.successor.is_none() && writer != seen.writer_before {
            seen.successor = Some(now);
        }
    }

    /// Something is done to the cluster at this moment, from which on outages and silences count.
    pub fn begin(&mut self, at: Instant) {
        self.begin = Some(at);
        for seen in self.partitions.values_mut() {
            (seen.silence, seen.successor, seen.writer_before) = (Duration::ZERO, None, seen.writer);
        }
    }

    /// From that moment to the first output of the next active; none so far.
    #[must_use]
    pub fn outage(&self, partition: PartitionId) -> Option<Duration> {
        Some(self.partitions.get(&partition)?.successor?.saturating_duration_since(self.begin?))
    }

    /// The longest time without an output since that moment, by partition.
    #[must_use]
    pub fn silences(&self, now: Instant) -> BTreeMap<PartitionId, Duration> {
        let silence = |seen: &Seen| seen.silence.max(seen.silent_for(now));
        self.partitions.iter().map(|(partition, seen)| (*partition, silence(seen))).collect()
    }

    /// Outputs of a partition so far.
    #[must_use]
    pub fn outputs(&self, partition: PartitionId) -> u64 {
        self.partitions.get(&partition).map_or(0, |seen| seen.outputs)
    }
}

impl Seen {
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
        let (mut watch, begin) = (Watch::default(), Instant::now());
        let (old, new) = (Producer { id: 7, epoch: 3 }, Producer { id: 7, epoch: 4 });
        watch.saw(P, begin, old);
        watch.saw(Q, begin, old);
        watch.begin(begin + ms(10));
        // Written before the death, it only arrives later.
        watch.saw(P, begin + ms(12), old);
        assert_eq!(watch.outage(P), None);
        watch.saw(P, begin + ms(72), new);
        watch.saw(P, begin + ms(90), new);
        assert_eq!((watch.outage(P), watch.outage(Q)), (Some(ms(62)), None));
        assert_eq!(watch.silences(begin + ms(100)), BTreeMap::from([(P, ms(60)), (Q, ms(100))]));
        assert_eq!(watch.outputs(P), 4);
        watch.begin(begin + ms(200));
        watch.saw(P, begin + ms(201), new);
        assert_eq!(watch.outage(P), None, "nobody else has it now");
    }
}
