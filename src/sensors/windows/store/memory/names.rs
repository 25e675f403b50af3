//! Interns metric names. Names can come from the data, so they are reference-counted and dropped when unused.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use hotspare_readings::scan::is_equal;

/// The memory of a name besides its text: the reference counts and the heap's header.
const NAME_OVERHEAD: usize = 32;

#[derive(Debug)]
pub(crate) struct MetricNames {
    numbers: HashTable<u32>,
    /// A random seed that protects against hash flooding.
    seed: u64,
    /// Each name with the number of series that use it, indexed by metric number.
    names: Vec<(Arc<str>, usize)>,
    free: Vec<u32>,
    /// The heap memory of the names.
    text_bytes: usize,
}

fn hash(name: &str, seed: u64) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), seed)
}

impl Default for MetricNames {
    fn default() -> Self {
        let seed = RandomState::new().hash_one(0);
        Self { numbers: HashTable::new(), seed, names: Vec::new(), free: Vec::new(), text_bytes: 0 }
    }
}

impl MetricNames {
    /// The allocated memory.
    pub(crate) fn bytes(&self) -> usize {
        let numbers = self.numbers.allocation_size() + self.free.capacity() * size_of::<u32>();
        self.text_bytes + size_of_val(self.names.as_slice()) + numbers
    }

    #[inline(always)]
    pub(crate) fn find(&self, name: &str) -> Option<u32> {
        // Many inputs have one metric, and a comparison is cheaper than a hash.
        if let ([(only, _)], []) = (&self.names[..], &self.free[..]) {
            return is_equal(only.as_bytes(), name.as_bytes()).then_some(0);
        }
        let is_match = |number: &u32| self.get(*number).is_some_and(|it| **it == *name);
        self.numbers.find(hash(name, self.seed), is_match).copied()
    }

    pub(crate) fn get(&self, number: u32) -> Option<&Arc<str>> {
        self.names.get(number as usize).map(|(name, _)| name)
    }

    /// Iterates over the names that at least one series references.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.names.iter().filter(|(_, uses)| *uses > 0).map(|(name, _)| &**name)
    }

    /// An exclusive upper bound on metric numbers.
    pub(crate) fn number_limit(&self) -> u32 {
        self.names.len().try_into().unwrap_or(u32::MAX)
    }

    /// Interns a metric name and returns its number, or `None` if there are already 2^32 names. A new name has no references yet:
    /// call `retain` on it before any call to `release`.
    pub(crate) fn intern(&mut self, name: &str) -> Option<u32> {
        if let Some(number) = self.find(name) {
            return Some(number);
        }
        let number = self.free.pop().map_or_else(|| u32::try_from(self.names.len()), Ok).ok()?;
        let name: Arc<str> = name.into();
        self.text_bytes += name.len() + NAME_OVERHEAD;
        let name_hash = hash(&name, self.seed);
        match self.names.get_mut(number as usize) {
            Some(entry) => *entry = (name, 0),
            None => self.names.push((name, 0)),
        }
        let (names, seed) = (&self.names, self.seed);
        self.numbers.insert_unique(name_hash, number, |number| {
            names.get(*number as usize).map_or(0, |(name, _)| hash(name, seed))
        });
        Some(number)
    }

    /// Increments the reference count of a name.
    pub(crate) fn retain(&mut self, number: u32) {
        if let Some((_, uses)) = self.names.get_mut(number as usize) {
            *uses += 1;
        }
    }

    /// Decrements the reference count of a name, and frees its number at zero.
    pub(crate) fn release(&mut self, number: u32) {
        let Some((name, uses)) = self.names.get_mut(number as usize) else { return };
        *uses = uses.saturating_sub(1);
        if *uses == 0 {
            if let Ok(found) = self.numbers.find_entry(hash(name, self.seed), |it| *it == number) {
                found.remove();
            }
            self.text_bytes -= std::mem::take(name).len() + NAME_OVERHEAD;
            self.free.push(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MetricNames;

    #[test]
    fn a_name_without_series_makes_room_for_another() {
        let mut names = MetricNames::default();
        let mut take = |name| names.intern(name).inspect(|number| names.retain(*number));
        let numbers = ["a", "b", "a"].map(|name| take(name).expect("a number"));
        assert_eq!(numbers, [0, 1, 0]);
        names.release(0);
        assert_eq!(names.find("a"), Some(0));
        names.release(0);
        assert_eq!((names.find("a"), names.find("b")), (None, Some(1)));
        assert_eq!(names.intern("c"), Some(0));
        assert_eq!(names.get(0).map(|name| &**name), Some("c"));
    }
}
