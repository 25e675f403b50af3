//! Decodes a record after a change of the mapping, when the event time decides which mapping applies. SEMANTICS 10.

use std::cell::Cell;
use std::collections::BTreeSet;

use crate::mapping::evidence::Evidence;
use crate::{Candidate, Input, InputRecord, Reader};

/// A set of bodies of a record, in which `None` stands for the whole record.
#[derive(Default)]
struct Bodies(BTreeSet<Option<u32>>);

impl Bodies {
    fn overlaps(&self, body: Option<u32>) -> bool {
        if body.is_none() { !self.0.is_empty() } else { self.0.contains(&body) || self.0.contains(&None) }
    }
}

fn time_ms(candidate: &Candidate<'_>) -> Option<i64> {
    match (&candidate.reading, &candidate.evidence) {
        (Ok(reading), _) => Some(reading.time_ms),
        (_, Evidence::Body(body)) => body.time_ms.ok(),
        _ => None,
    }
}

impl Reader {
    /// Like [`Reader::read`], but each of the `earlier` mappings, oldest first, reads the event times before its given time.
    pub fn read_remapped(
        &mut self,
        earlier: &[(i64, Input)],
        input: &Input,
        record: &InputRecord<'_>,
        visit: &mut dyn FnMut(Candidate<'_>),
    ) {
        self.remap(earlier, input, record, &Cell::new(false), visit);
    }

    pub(crate) fn remap(
        &mut self,
        earlier: &[(i64, Input)],
        input: &Input,
        record: &InputRecord<'_>,
        has_several_times: &Cell<bool>,
        visit: &mut dyn FnMut(Candidate<'_>),
    ) {
        let Some(((switch_ms, old), earlier)) = earlier.split_last() else {
            return self.read_noting(input, record, has_several_times, visit);
        };
        let is_new = |candidate: &Candidate<'_>| time_ms(candidate).is_some_and(|time_ms| time_ms >= *switch_ms);
        // Most records lie wholly after the switch, and are decoded once.
        let (mut visited, mut doubtful, mut taken) = (0, Bodies::default(), Bodies::default());
        self.remap(&[], input, record, has_several_times, &mut |candidate| {
            if !is_new(&candidate) {
                doubtful.0.insert(candidate.body);
            } else if doubtful.0.is_empty() {
                visited += 1;
                visit(candidate);
            }
        });
        if doubtful.0.is_empty() {
            return;
        }
        // The two mappings can give a series two times.
        has_several_times.set(true);
        self.remap(earlier, old, record, has_several_times, &mut |candidate| {
            if doubtful.overlaps(candidate.body) && time_ms(&candidate).is_some_and(|time_ms| time_ms < *switch_ms) {
                taken.0.insert(candidate.body);
                visit(candidate);
            }
        });
        let mut index = 0;
        self.remap(&[], input, record, has_several_times, &mut |mut candidate| {
            index += 1;
            if index <= visited || (!is_new(&candidate) && taken.overlaps(candidate.body)) {
                return;
            }
            if let Ok(reading) = &mut candidate.reading
                && reading.time_ms < *switch_ms
            {
                reading.since_ms = *switch_ms;
            }
            visit(candidate);
        });
    }
}
