//! Reads the input that an import will replay: how much it is, where given times fall, and what is in it twice.

use std::collections::{HashMap, HashSet};

use hotspare_kafka::LogError;
use hotspare_types::{Offset, WallTime};

use super::input::{END, Input, REMEMBERED, RecordHash};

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
    /// Where the consumed records end, and their newest time.
    consumed: (Offset, Option<WallTime>),
    start: Option<Offset>,
    pub(super) whole: Stretch,
    /// What precedes each of the times that the input has reached.
    reached: Vec<Stretch>,
    pub(super) copies: Option<Copies>,
    /// The identities of the records. The first set is being filled.
    seen: [HashSet<u64>; 2],
    /// The records that are old enough to be copies of consumed ones: their time and their delay, by identity.
    suspects: HashMap<u64, (WallTime, u64)>,
    /// The identity of the last record, if that was a copy.
    last_copy: Option<u64>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(times: &'a [WallTime], now: WallTime) -> Self {
        let (consumed, whole, reached, seen, suspects) = Default::default();
        Self { times, now, consumed, start: None, whole, reached, copies: None, seen, suspects, last_copy: None }
    }

    /// Notes the last consumed records, and the offset after them.
    pub(super) fn follow(&mut self, end: Offset, consumed: impl Iterator<Item = RecordHash>) {
        self.consumed = (end, consumed.filter_map(|record| self.time_of(record)).max());
    }

    /// Starts again at this offset.
    pub(super) fn begin(&mut self, start: Offset) {
        let whole = Stretch { end: start, records: 0, newest: self.consumed.1 };
        *self = Self { consumed: self.consumed, start: Some(start), whole, ..Self::new(self.times, self.now) };
    }

    /// Reads the input from this offset on, unless the survey has covered just that. Then looks for the originals of old records.
    pub(super) fn complete(&mut self, input: &impl Input, start: Offset) -> Result<(), LogError> {
        if self.start != Some(start) {
            self.begin(start);
            input.read(start..END, |record, next| self.push(record, next))?;
        }
        let Some(oldest) = self.suspects.values().map(|(time, _)| *time).min() else { return Ok(()) };
        let end = self.consumed.0.min(start);
        self.last_copy = None;
        input.read(input.since(oldest.0)?.max(Offset(end.0 - REMEMBERED as i64))..end, |record, _| {
            let delay_ms = self.suspects.remove(&record.identity()).map(|(_, delay_ms)| delay_ms);
            self.note_copy(record, delay_ms);
        })
    }

    /// `delay_ms` is `None` if the record is there only once.
    fn note_copy(&mut self, record: RecordHash, delay_ms: Option<u64>) {
        let previous = std::mem::replace(&mut self.last_copy, delay_ms.map(|_| record.identity()));
        let Some(delay_ms) = delay_ms else { return };
        let has_series = previous.is_some_and(|previous| previous != record.identity());
        let time = WallTime(record.timestamp_ms);
        let copy = Copies { records: 1, oldest: time, newest: time, delay_ms, has_series };
        self.copies = Some(self.copies.map_or(copy, |copies| copies.merge(copy)));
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
        let (identity, stamp) = (record.identity(), WallTime(record.timestamp_ms));
        let delay_ms = self.whole.newest.map_or(0, |newest| newest.ms_since(stamp));
        let is_copy = self.seen[1].contains(&identity) || !self.seen[0].insert(identity);
        self.note_copy(record, is_copy.then_some(delay_ms));
        if Some(stamp) <= self.consumed.1 && self.suspects.len() < REMEMBERED {
            self.suspects.insert(identity, (stamp, delay_ms));
        }
        if self.seen[0].len() == REMEMBERED {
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

    /// The records 1, 2 and 3 are consumed.
    fn survey(input: &[u8]) -> Survey<'static> {
        let mut survey = Survey::new(&TIMES, WallTime(100));
        survey.follow(Offset(3), [RecordHash { timestamp_ms: 3, hash: 0 }].into_iter());
        survey.complete(&&[&[1, 2, 3], input].concat()[..], Offset(3)).unwrap();
        survey
    }

    #[test]
    fn a_time_falls_before_the_first_record_that_has_reached_it_and_is_not_in_the_future() {
        let survey = survey(&[4, 200, 4, 6, 0, 7]);
        let found = TIMES.map(|time| survey.before(time)).map(|it| (it.end.0, it.records, it.newest.unwrap().0));
        assert_eq!(found, [(6, 3, 4), (9, 6, 7)]);
    }

    #[test]
    fn copies_are_counted_also_of_consumed_records_and_a_series_is_told_from_repeats() {
        let copies = |input: &[u8]| {
            survey(input).copies.map(|it| (it.records, it.oldest.0, it.newest.0, it.delay_ms, it.has_series))
        };
        assert_eq!(copies(&[4, 0, 5]), None);
        assert_eq!(copies(&[4, 5, 3, 4, 5, 6]), Some((3, 3, 5, 2, true)));
        assert_eq!(copies(&[4, 5, 1, 2]), Some((2, 1, 2, 4, true)));
        assert_eq!(copies(&[4, 4, 4, 5, 5]), Some((3, 4, 5, 0, false)));
    }
}
