//! Derives outages and gaps from arrival times. The caller supplies the clock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_kafka::Producer;
use hotspare_types::{Epoch, Offset, PartitionId};

/// Tracks the commits or the outputs of each partition since a fault or an operation.
#[derive(Debug, Default)]
pub struct OutageTracker {
    partitions: BTreeMap<PartitionId, Arrivals>,
    /// The start of the current measurement.
    begin: Option<Instant>,
}

/// Identifies the tenure that wrote a record. Outputs name no epoch, but each tenure has its own producer epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    Producer(Producer),
    Epoch(Epoch),
}

#[derive(Debug, Default)]
struct Arrivals {
    count: u64,
    last: Option<(Instant, Writer)>,
    /// The offset after the newest input record, and after the newest committed one.
    input_end: Offset,
    committed_end: Offset,
    /// Since when the next arrival has been due. No commit is due while no input waits.
    due_since: Option<Instant>,
    /// The longest wait for a due arrival in the current measurement.
    silence: Duration,
    /// When a new writer first arrived in the current measurement.
    successor: Option<Instant>,
    takeovers: Vec<(Epoch, Duration)>,
    /// The longest wait for a due commit that a new epoch has ended.
    takeover_silence: Duration,
}

impl OutageTracker {
    /// Records an output. The next output is due at once.
    pub(super) fn output(&mut self, partition: PartitionId, now: Instant, producer: Producer) {
        self.partitions.entry(partition).or_default().arrive(now, Writer::Producer(producer), true);
    }

    /// Records an input record, which makes a commit due unless the commit arrived first.
    pub(super) fn input(&mut self, partition: PartitionId, now: Instant, offset: Offset) {
        let arrivals = self.partitions.entry(partition).or_default();
        arrivals.input_end = Offset(offset.0 + 1);
        if offset >= arrivals.committed_end {
            arrivals.due_since.get_or_insert(now);
        }
    }

    /// Records a progress record.
    pub(super) fn commit(&mut self, partition: PartitionId, now: Instant, epoch: Epoch, next_input: Offset) {
        let arrivals = self.partitions.entry(partition).or_default();
        if let (Some(begin), Some((last, writer))) = (self.begin, arrivals.last)
            && writer != Writer::Epoch(epoch)
        {
            arrivals.takeovers.push((epoch, now.saturating_duration_since(last.max(begin))));
            let waited = arrivals.due_since.map(|since| now.saturating_duration_since(since.max(begin)));
            arrivals.takeover_silence = arrivals.takeover_silence.max(waited.unwrap_or_default());
        }
        arrivals.committed_end = next_input;
        arrivals.arrive(now, Writer::Epoch(epoch), arrivals.input_end > next_input);
    }

    /// Starts a new measurement of outages and gaps.
    pub fn begin(&mut self, at: Instant) {
        self.begin = Some(at);
        for arrivals in self.partitions.values_mut() {
            (arrivals.silence, arrivals.successor, arrivals.takeovers) = (Duration::ZERO, None, Vec::new());
            arrivals.takeover_silence = Duration::ZERO;
        }
    }

    /// Moves the start of the measurement to the time of the fault, and keeps what has arrived meanwhile.
    pub(crate) fn set_fault_time(&mut self, at: Instant) {
        self.begin = Some(at);
    }

    /// The time from the start of the measurement to the first arrival from a successor.
    pub(crate) fn outage(&self, partition: PartitionId) -> Option<Duration> {
        Some(self.partitions.get(&partition)?.successor?.saturating_duration_since(self.begin?))
    }

    /// Each new epoch of the measurement, with the time without a commit before it. That time is an upper bound of the pause.
    pub(crate) fn takeovers(&self, partition: PartitionId) -> &[(Epoch, Duration)] {
        self.partitions.get(&partition).map_or(&[], |arrivals| &arrivals.takeovers)
    }

    /// The longest wait of each partition for a due commit or output in the current measurement.
    #[must_use]
    pub fn silences(&self, now: Instant) -> BTreeMap<PartitionId, Duration> {
        self.partitions.iter().map(|(partition, arrivals)| (*partition, arrivals.longest_silence(now))).collect()
    }

    /// Like [`Self::silences`], but without the waits that an active may choose: it ends its tenure with a commit.
    pub(crate) fn takeover_silences(&self) -> BTreeMap<PartitionId, Duration> {
        self.partitions.iter().map(|(partition, arrivals)| (*partition, arrivals.takeover_silence)).collect()
    }

    /// The total number of commits or outputs received from a partition.
    pub(crate) fn arrivals(&self, partition: PartitionId) -> u64 {
        self.partitions.get(&partition).map_or(0, |arrivals| arrivals.count)
    }
}

impl Arrivals {
    fn arrive(&mut self, now: Instant, writer: Writer, is_next_due: bool) {
        self.count += 1;
        self.silence = self.longest_silence(now);
        self.due_since = is_next_due.then_some(now);
        if self.last.replace((now, writer)).is_some_and(|(_, before)| before != writer) {
            self.successor.get_or_insert(now);
        }
    }

    fn longest_silence(&self, now: Instant) -> Duration {
        self.due_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since)).max(self.silence)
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
        tracker.output(P, begin, old);
        tracker.output(Q, begin, old);
        tracker.begin(begin + ms(10));
        // The old active wrote this output before it died.
        tracker.output(P, begin + ms(12), old);
        assert_eq!(tracker.outage(P), None);
        tracker.output(P, begin + ms(72), new);
        tracker.output(P, begin + ms(90), new);
        assert_eq!((tracker.outage(P), tracker.outage(Q)), (Some(ms(62)), None));
        assert_eq!(tracker.silences(begin + ms(100)), BTreeMap::from([(P, ms(60)), (Q, ms(100))]));
        assert_eq!(tracker.arrivals(P), 4);
        tracker.begin(begin + ms(200));
        tracker.output(P, begin + ms(201), new);
        assert_eq!(tracker.outage(P), None, "nobody else has it now");
    }

    #[test]
    fn only_waiting_input_makes_a_gap_between_commits_a_silence() {
        let (mut tracker, begin) = (OutageTracker::default(), Instant::now());
        let at = |after_ms| begin + ms(after_ms);
        tracker.commit(P, begin, Epoch(1), Offset(5));
        tracker.begin(at(9000));
        tracker.commit(P, at(9140), Epoch(2), Offset(6));
        // The response to the fault and the input record both arrive after the commit.
        tracker.set_fault_time(at(9100));
        tracker.input(P, at(9141), Offset(5));
        assert_eq!((tracker.outage(P), tracker.takeovers(P)), (Some(ms(40)), &[(Epoch(2), ms(140))][..]));
        assert_eq!(tracker.silences(at(20_000))[&P], ms(0));
        tracker.input(P, at(20_000), Offset(6));
        tracker.input(P, at(20_010), Offset(7));
        tracker.commit(P, at(20_030), Epoch(2), Offset(7));
        assert_eq!(tracker.silences(at(20_040))[&P], ms(30));
        tracker.commit(P, at(20_530), Epoch(2), Offset(8));
        assert_eq!((tracker.silences(at(60_000))[&P], tracker.takeover_silences()[&P]), (ms(500), ms(0)));
        tracker.input(P, at(61_000), Offset(8));
        tracker.commit(P, at(61_070), Epoch(3), Offset(9));
        assert_eq!(tracker.takeover_silences()[&P], ms(70));
    }
}
