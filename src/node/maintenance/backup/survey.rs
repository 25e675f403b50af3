//! Reads the input that an import will replay: how much it is, where given times fall, and what is in it twice.

use std::collections::HashSet;

use hotspare_kafka::{LogError, Topic, Topics};
use hotspare_replica::scan::scan;
use hotspare_types::{Offset, PartitionId, WallTime};

use super::fingerprint::RecordHash;

/// A copy is noticed at least this many records after its original. The limit bounds the memory.
const REMEMBERED_MIN: usize = 2_000_000;

/// The records from the start of a survey up to some point.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stretch {
    /// The offset after the last of them.
    pub(super) end: Offset,
    pub(super) records: u64,
    /// Includes the last consumed records.
    pub(super) newest: Option<WallTime>,
}

/// Records with the key, the value and the timestamp of an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Copies {
    pub(super) records: u64,
    pub(super) oldest: WallTime,
    pub(super) newest: WallTime,
    /// The most by which a copy is older than the input before it.
    pub(super) delay_ms: u64,
    /// Whether different records have come again in a row, as after the restart of a mirror. Producers also repeat single ones.
    pub(super) has_series: bool,
}

impl Copies {
    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            oldest: self.oldest.min(other.oldest),
            newest: self.newest.max(other.newest),
            delay_ms: self.delay_ms.max(other.delay_ms),
            has_series: self.has_series || other.has_series,
        }
    }
}

pub(super) struct Survey<'a> {
    /// The times whose positions are wanted, in ascending order.
    times: &'a [WallTime],
    /// Later timestamps come from a wrong clock.
    now: WallTime,
    start: Option<Offset>,
    pub(super) whole: Stretch,
    /// What precedes each of the times that the input has reached.
    reached: Vec<Stretch>,
    pub(super) copies: Option<Copies>,
    /// The identities of the records. The first set is being filled.
    seen: [HashSet<u64>; 2],
    /// The identity of the last record, if that was a copy.
    last_copy: Option<u64>,
}

fn identity(record: RecordHash) -> u64 {
    record.hash.wrapping_add_signed(record.timestamp_ms)
}

impl<'a> Survey<'a> {
    pub(super) fn new(times: &'a [WallTime], now: WallTime) -> Self {
        let (whole, reached, seen) = Default::default();
        Self { times, now, start: None, whole, reached, copies: None, seen, last_copy: None }
    }

    /// Starts again at this offset, which follows the `consumed` records.
    pub(super) fn begin(&mut self, start: Offset, consumed: impl Iterator<Item = RecordHash>) {
        *self = Self { start: Some(start), ..Self::new(self.times, self.now) };
        self.whole.end = start;
        for record in consumed {
            self.seen[0].insert(identity(record));
            self.whole.newest = self.whole.newest.max(self.time_of(record));
        }
    }

    /// Reads the input from this offset on, unless the survey has covered just that.
    pub(super) fn cover(&mut self, log: &dyn Topics, partition: PartitionId, start: Offset) -> Result<(), LogError> {
        if self.start == Some(start) {
            return Ok(());
        }
        self.begin(start, std::iter::empty());
        let (_, end) = log.bounds(Topic::Input, partition)?;
        scan(log, Topic::Input, partition, start..end, |it| self.push(RecordHash::of(it), Offset(it.offset.0 + 1)))
    }

    fn time_of(&self, record: RecordHash) -> Option<WallTime> {
        (0..=self.now.0).contains(&record.timestamp_ms).then_some(WallTime(record.timestamp_ms))
    }

    /// `next` is the offset after the record.
    pub(super) fn push(&mut self, record: RecordHash, next: Offset) {
        let time = self.time_of(record);
        while self.times.get(self.reached.len()).is_some_and(|wanted| Some(*wanted) <= time) {
            self.reached.push(self.whole);
        }
        self.whole = Stretch { end: next, records: self.whole.records + 1, newest: self.whole.newest.max(time) };
        let identity = identity(record);
        let is_copy = self.seen[1].contains(&identity) || !self.seen[0].insert(identity);
        let previous = std::mem::replace(&mut self.last_copy, is_copy.then_some(identity));
        if is_copy {
            let time = WallTime(record.timestamp_ms);
            let delay_ms = self.whole.newest.map_or(0, |newest| newest.ms_since(time));
            let has_series = previous.is_some_and(|previous| previous != identity);
            let copy = Copies { records: 1, oldest: time, newest: time, delay_ms, has_series };
            self.copies = Some(self.copies.map_or(copy, |copies| copies.merge(copy)));
        }
        if self.seen[0].len() == REMEMBERED_MIN {
            self.seen.swap(0, 1);
            self.seen[0].clear();
        }
    }

    /// The records before the first one of this time or later. The time must be among those of the survey.
    pub(super) fn before(&self, time: WallTime) -> Stretch {
        *self.reached.get(self.times.partition_point(|wanted| *wanted < time)).unwrap_or(&self.whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMES: [WallTime; 2] = [WallTime(5), WallTime(50)];

    /// The records 1 and 2 are consumed. Each number is the time and the content of a record.
    fn survey(input: &[i64]) -> Survey<'static> {
        let record = |number: i64| RecordHash { timestamp_ms: number, hash: number.cast_unsigned() << 32 };
        let mut survey = Survey::new(&TIMES, WallTime(100));
        survey.begin(Offset(10), [1, 2].map(record).into_iter());
        input.iter().zip(11..).for_each(|(number, next)| survey.push(record(*number), Offset(next)));
        survey
    }

    #[test]
    fn a_time_falls_before_the_first_record_that_has_reached_it_and_is_not_in_the_future() {
        let survey = survey(&[3, 900, 4, 6, 0, 7]);
        let found = TIMES.map(|time| survey.before(time)).map(|it| (it.end.0, it.records, it.newest.unwrap().0));
        assert_eq!(found, [(13, 3, 4), (16, 6, 7)]);
    }

    #[test]
    fn copies_are_counted_also_of_consumed_records_and_a_series_is_told_from_repeats() {
        let copies = |input: &[i64]| {
            survey(input).copies.map(|it| (it.records, it.oldest.0, it.newest.0, it.delay_ms, it.has_series))
        };
        assert_eq!(copies(&[3, 4, 5]), None);
        assert_eq!(copies(&[3, 4, 2, 3, 4, 5]), Some((3, 2, 4, 2, true)));
        assert_eq!(copies(&[3, 3, 3, 4, 4]), Some((3, 3, 4, 0, false)));
    }
}
