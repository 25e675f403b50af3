//! Very many small entries, found by their hashes. What it takes to find one is in the entry itself, so that mostly one line has to
//! come from memory, where a usual map needs two; and the table grows by halves, in the order of its places, where a map doubles.

use crate::prefetch::prefetch;

/// What can be in a table.
pub trait Entry: Copy {
    /// What stands where there is none.
    const NONE: Self;

    /// Whether it is that.
    fn is_none(&self) -> bool;

    /// Its place goes by this; never changes.
    fn hash(&self) -> u32;
}

/// Each is at the place of its hash, or at the next one that was free.
#[derive(Debug)]
pub struct Table<T> {
    /// Never all taken. The places have the order of the hashes.
    places: Vec<T>,
    len: usize,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { places: Vec::new(), len: 0 }
    }
}

impl<T: Entry> Table<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    /// Bytes of memory that it takes.
    pub fn bytes(&self) -> usize {
        self.places.len() * size_of::<T>()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.places.iter().filter(|entry| !entry.is_none())
    }

    /// Makes room for so many more.
    pub fn reserve(&mut self, more: usize) {
        // A quarter stays empty: with less, it takes long to find an end.
        let room_for = |entries: usize| entries * 4 / 3 + 1;
        if room_for(self.len + more) > self.places.len() {
            let places = vec![T::NONE; room_for(self.len + more.max(self.len / 2))];
            for entry in &std::mem::replace(&mut self.places, places) {
                if !entry.is_none()
                    && let Err(at) = self.position(entry.hash(), |_| false)
                {
                    self.places[at] = *entry;
                }
            }
        }
    }

    /// Adds an entry that is not there.
    pub fn insert(&mut self, entry: T) {
        self.find_or_insert(entry, |_| false);
    }

    /// The entry of the same hash that `is_it`; if there is none, adds the one that is given.
    #[inline]
    pub fn find_or_insert(&mut self, entry: T, is_it: impl Fn(&T) -> bool) -> Option<&mut T> {
        self.reserve(1);
        match self.position(entry.hash(), is_it) {
            Ok(at) => self.places.get_mut(at),
            Err(at) => {
                self.places[at] = entry;
                self.len += 1;
                None
            }
        }
    }

    #[inline]
    pub fn find(&self, hash: u32, is_it: impl Fn(&T) -> bool) -> Option<&T> {
        self.places.get(self.position(hash, is_it).ok()?)
    }

    #[inline]
    pub fn find_mut(&mut self, hash: u32, is_it: impl Fn(&T) -> bool) -> Option<&mut T> {
        let at = self.position(hash, is_it).ok()?;
        self.places.get_mut(at)
    }

    /// Has the processor fetch the place of this hash, so that it is there when it is needed.
    #[inline]
    pub fn prefetch(&self, hash: u32) {
        if let Some(place) = self.places.get(self.home(hash)) {
            prefetch(place);
        }
    }

    pub fn remove(&mut self, hash: u32, is_it: impl Fn(&T) -> bool) {
        let Ok(mut gap) = self.position(hash, is_it) else { return };
        // Those behind it move up, unless they would come before the place where they are looked for.
        let mut at = self.after(gap);
        while !self.places[at].is_none() {
            let home = self.home(self.places[at].hash());
            if self.distance(home, at) >= self.distance(gap, at) {
                self.places[gap] = self.places[at];
                gap = at;
            }
            at = self.after(at);
        }
        self.places[gap] = T::NONE;
        self.len -= 1;
    }

    /// Where an entry is, or else where it would be.
    #[inline]
    fn position(&self, hash: u32, is_it: impl Fn(&T) -> bool) -> Result<usize, usize> {
        let mut at = self.home(hash);
        loop {
            match self.places.get(at) {
                Some(entry) if entry.is_none() => return Err(at),
                Some(entry) if entry.hash() == hash && is_it(entry) => return Ok(at),
                Some(_) => at = self.after(at),
                None => return Err(at),
            }
        }
    }

    #[inline]
    #[allow(clippy::cast_possible_truncation, reason = "below the number of places")]
    fn home(&self, hash: u32) -> usize {
        ((u128::from(hash) * self.places.len() as u128) >> 32) as usize
    }

    #[inline]
    fn after(&self, at: usize) -> usize {
        if at + 1 == self.places.len() { 0 } else { at + 1 }
    }

    fn distance(&self, from: usize, to: usize) -> usize {
        if from <= to { to - from } else { to + self.places.len() - from }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::{Entry, Table};

    #[derive(Clone, Copy, Debug, PartialEq)]
    struct Named(u32, u8);

    impl Entry for Named {
        const NONE: Self = Self(0, 0);

        fn is_none(&self) -> bool {
            self.1 == 0
        }

        fn hash(&self) -> u32 {
            self.0
        }
    }

    proptest! {
        #![proptest_config(crate::testing::cases(256))]
        #[test]
        fn entries_are_found_until_they_are_removed(
            reserved in 0usize..50,
            // Few hashes, also at both ends, so that many want the same place and some go on at the beginning.
            steps in prop::collection::vec((prop::sample::select(vec![0, 1, 1 << 30, u32::MAX - 1, u32::MAX]), 1u8..20, any::<bool>()), 0..300),
        ) {
            let (mut table, mut wanted) = (Table::default(), BTreeMap::new());
            table.reserve(reserved);
            for (hash, name, comes) in steps {
                let is_it = |entry: &Named| entry.1 == name;
                if comes {
                    let there = table.find_or_insert(Named(hash, name), is_it).copied();
                    prop_assert_eq!(there, wanted.insert((hash, name), Named(hash, name)));
                } else {
                    table.remove(hash, is_it);
                    wanted.remove(&(hash, name));
                }
                for hash in [0, 1, 1 << 30, u32::MAX - 1, u32::MAX] {
                    for name in 1..20 {
                        prop_assert_eq!(table.find(hash, |entry| entry.1 == name), wanted.get(&(hash, name)));
                    }
                }
                prop_assert_eq!((table.len(), table.iter().count()), (wanted.len(), wanted.len()));
            }
        }
    }
}
