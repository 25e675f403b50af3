//! Puts the readings of each series in one record into the order of their times. SEMANTICS 4.
//!
//! A logger may list its newest reading first, and nothing shows that before the record's end. A candidate borrows from the
//! decoder, so the candidates of a record with several times are copied first. Records with one time bypass all this.

mod repeated_hour;

use std::cell::Cell;
use std::hash::{BuildHasher as _, RandomState};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::mapping::evidence::copies::{Content, Copies, Entry, RETAINED_MAX, Texts};
use crate::{Candidate, Input, InputRecord, Reader};

/// How the readings of a record are ordered.
#[derive(Clone, Copy, Debug)]
pub struct TimeOrder {
    /// A later time comes from a clock that is ahead, and does not put a reading off.
    pub trusted_until_ms: i64,
    /// Whether the candidates must keep their descriptions.
    pub is_explained: bool,
}

#[derive(Debug)]
pub(crate) struct Batch {
    copies: Copies,
    /// The hash of each series, and its last time so far, with linear probing. A hash of 0 marks a free slot.
    /// A general hash table makes the search a quarter slower.
    last_times: Vec<(u64, i64)>,
    seed: u64,
}

impl Batch {
    fn new() -> Self {
        Self { copies: Copies::default(), last_times: Vec::new(), seed: RandomState::new().hash_one(0) }
    }

    /// Whether the times of some series may fall. Equal hashes of two series cost only time.
    #[inline(never)]
    fn may_be_unordered(&mut self) -> bool {
        let timed = || self.copies.entries().iter().filter(|entry| entry.has_time());
        if timed().is_sorted_by_key(|entry| entry.time_ms) {
            return false;
        }
        let slots = (2 * self.copies.entries().len()).next_power_of_two();
        let last_times = &mut self.last_times;
        last_times.clear();
        last_times.shrink_to(RETAINED_MAX);
        last_times.resize(slots, (0, i64::MIN));
        timed().any(|entry| {
            let hash = xxh3_64_with_seed(self.copies.series_of(entry).0, self.seed) | 1 << 63;
            let mut index = hash as usize & (slots - 1);
            while ![0, hash].contains(&last_times[index].0) {
                index = (index + 1) & (slots - 1);
            }
            let (_, last_ms) = std::mem::replace(&mut last_times[index], (hash, entry.time_ms));
            last_ms > entry.time_ms
        })
    }

    /// Visits the places of each series, in the order of the record.
    fn for_each_series(&self, visit: impl FnMut(&[usize])) {
        let entries = self.copies.entries();
        let series_of = |index: &usize| self.copies.series_of(&entries[*index]);
        let mut places = Vec::from_iter((0..entries.len()).filter(|index| entries[*index].content != Content::Nothing));
        places.sort_by_key(series_of);
        places.chunk_by(|one, other| series_of(one) == series_of(other)).for_each(visit);
    }

    /// For each place in the record, the index of the entry that takes it. A series keeps the places that it has.
    fn order(&mut self, trusted_until_ms: i64) -> Vec<usize> {
        let entries = self.copies.entries();
        let mut order = Vec::from_iter(0..entries.len());
        let mut by_time = Vec::new();
        let mut reordered = Vec::new();
        self.for_each_series(|places| {
            let series = places.iter().map(|index| &entries[*index]);
            let trusted_until_ms = if is_newest_first(series.clone()) { i64::MAX } else { trusted_until_ms };
            by_time.extend(places.iter().map(|index| (0, *index)));
            set_sort_times(&mut by_time, entries, trusted_until_ms);
            by_time.sort_unstable();
            for (place, (_, index)) in places.iter().zip(by_time.drain(..)) {
                order[*place] = index;
            }
            if places.iter().any(|place| order[*place] != *place)
                && let Some(newest_ms) = series.filter(|entry| entry.has_time()).map(|entry| entry.time_ms).max()
            {
                reordered.extend(places.iter().map(|index| (*index, newest_ms)));
            }
        });
        for (index, newest_ms) in reordered {
            self.copies.set_reordered(index, newest_ms);
        }
        order
    }

    /// Visits the candidates in this order, or as they are listed if it is empty. Then empties the batch.
    #[inline(never)]
    fn drain(&mut self, order: &[usize], visit: &mut impl FnMut(&Candidate<'_>)) {
        for place in 0..self.copies.entries().len() {
            visit(&self.copies.candidate(order.get(place).copied().unwrap_or(place)));
        }
        self.copies.clear();
    }
}

/// Gives the entries of one series, in the order of the record, the times by which they are sorted. An entry without a
/// trusted time stays before the next one that has one.
fn set_sort_times(series: &mut [(i64, usize)], entries: &[Entry], trusted_until_ms: i64) {
    let is_trusted = |entry: &Entry| entry.has_time() && entry.time_ms <= trusted_until_ms && !entry.is_time_replaced;
    let mut next_ms = i64::MAX;
    for (time_ms, index) in series.iter_mut().rev() {
        let entry = &entries[*index];
        if entry.has_time() {
            next_ms = if is_trusted(entry) { entry.time_ms } else { entry.time_ms.min(next_ms) };
        }
        *time_ms = next_ms;
    }
    // The newest reading of a ring buffer is listed before its oldest, and must not hide the others if its clock is fast.
    let mut trusted_ms = i64::MIN;
    for (time_ms, index) in series {
        let entry = &entries[*index];
        if is_trusted(entry) {
            trusted_ms = trusted_ms.max(entry.time_ms);
        } else if entry.has_time() && !entry.is_time_replaced {
            *time_ms = trusted_ms.max(*time_ms);
        }
    }
}

/// A corrected clock explains one fall, but not a fall at each of several readings.
fn is_newest_first<'a>(series: impl ExactSizeIterator<Item = &'a Entry> + Clone) -> bool {
    series.len() > 2
        && series.clone().all(|entry| entry.has_time() && !entry.is_time_replaced)
        && series.is_sorted_by(|one, next| one.time_ms > next.time_ms)
}

#[cold]
fn texts(candidate: &Candidate<'_>, input: &Input, value: Option<&[u8]>) -> Texts {
    Texts {
        description: candidate.describe(),
        why_no_reading: candidate.why_no_reading(),
        hint: candidate.hint(input, value),
    }
}

impl Reader {
    /// Like [`Reader::read_remapped`]. With an `order`, the readings of each series come in the order of their times.
    #[inline(always)]
    pub fn read_in_order(
        &mut self,
        (earlier, input): (&[(i64, Input)], &Input),
        record: &InputRecord<'_>,
        order: Option<TimeOrder>,
        mut visit: impl FnMut(&Candidate<'_>),
    ) {
        // A panic drops the batch, so the next record finds none of this one's candidates.
        let mut batch = self.batch.take().unwrap_or_else(|| Box::new(Batch::new()));
        let has_several_times = Cell::new(false);
        let mut take = |candidate: Candidate<'_>| match order {
            Some(order) if has_several_times.get() => {
                batch.copies.push(&candidate);
                if input.settings.time.record_time_if_implausible {
                    batch.copies.note_replaced_time(&candidate);
                }
                if order.is_explained {
                    batch.copies.keep_texts(texts(&candidate, input, record.value));
                }
            }
            _ => visit(&candidate),
        };
        match earlier {
            [] => self.read_noting(input, record, &has_several_times, take),
            earlier => self.remap(earlier, input, record, &has_several_times, &mut take),
        }
        if let Some(order) = order
            && has_several_times.get()
        {
            let mut places = Vec::new();
            if batch.may_be_unordered() {
                if repeated_hour::is_recent(&input.settings, record.timestamp_ms) {
                    self.read_repeated_hour((earlier, input), record, &mut batch);
                }
                places = batch.order(order.trusted_until_ms);
            }
            batch.drain(&places, &mut visit);
        }
        self.batch = Some(batch);
    }

    /// Reads the record again without its timestamp, which gives each local time its earlier meaning.
    #[cold]
    fn read_repeated_hour(
        &mut self,
        (mappings, input): (&[(i64, Input)], &Input),
        record: &InputRecord<'_>,
        batch: &mut Batch,
    ) {
        let mut earlier = Copies::default();
        let visit: &mut dyn FnMut(Candidate<'_>) = &mut |candidate| earlier.push(&candidate);
        self.read_remapped(mappings, input, &InputRecord { timestamp_ms: -1, ..record.clone() }, visit);
        if earlier.entries().len() == batch.copies.entries().len() {
            batch.find_first_pass(&earlier);
        }
    }
}
