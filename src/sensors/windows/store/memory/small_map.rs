//! A sorted map that is a plain vector while it has few entries, as it has for most series.

use std::collections::BTreeMap;

use hotspare_types::prefetch::prefetch;

use crate::store::ids::EntryId;

const FEW_MAX: usize = 16;

#[derive(Clone, Debug)]
pub(crate) enum SmallMap<T> {
    Few(Vec<(EntryId, T)>),
    Many(BTreeMap<EntryId, T>),
}

impl<T> Default for SmallMap<T> {
    fn default() -> Self {
        Self::Few(Vec::new())
    }
}

/// The number of entries before `id`.
#[inline]
fn rank<T>(few: &[(EntryId, T)], id: EntryId) -> usize {
    few.iter().take_while(|(found, _)| *found < id).count()
}

impl<T> SmallMap<T> {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Few(few) => few.len(),
            Self::Many(many) => many.len(),
        }
    }

    #[inline]
    pub(crate) fn get(&self, id: EntryId) -> Option<&T> {
        match self {
            // Most readings are for the newest window.
            Self::Few(few) => few.iter().rfind(|(found, _)| *found == id).map(|(_, value)| value),
            Self::Many(many) => many.get(&id),
        }
    }

    /// Returns an entry. If it is absent, inserts the value that `load` returns.
    #[inline(always)]
    pub(crate) fn get_or_load(&mut self, id: EntryId, load: impl FnOnce() -> Option<T>) -> Option<&mut T> {
        let is_last = matches!(self, Self::Few(few) if few.last().is_some_and(|(last, _)| *last == id));
        match (is_last, self) {
            (true, Self::Few(few)) => few.last_mut().map(|(_, value)| value),
            (_, map) => map.search_or_load(id, load),
        }
    }

    #[inline(never)]
    fn search_or_load(&mut self, id: EntryId, load: impl FnOnce() -> Option<T>) -> Option<&mut T> {
        if self.get(id).is_none() {
            self.insert(id, load()?);
        }
        match self {
            Self::Few(few) => few.iter_mut().rfind(|(found, _)| *found == id).map(|(_, value)| value),
            Self::Many(many) => many.get_mut(&id),
        }
    }

    /// The entry must not be in the map yet.
    pub(crate) fn insert(&mut self, id: EntryId, value: T) {
        match self {
            Self::Few(few) if few.len() == FEW_MAX => *self = Self::Many(few.drain(..).chain([(id, value)]).collect()),
            Self::Few(few) => {
                // `Vec` would allocate four entries at once.
                if few.len() == few.capacity() {
                    few.reserve_exact(1 + few.len() / 2);
                }
                few.insert(rank(few, id), (id, value));
            }
            Self::Many(many) => drop(many.insert(id, value)),
        }
    }

    pub(crate) fn remove(&mut self, id: EntryId) -> Option<T> {
        match self {
            Self::Few(few) => Some(few.remove(few.iter().position(|(found, _)| *found == id)?).1),
            Self::Many(many) => many.remove(&id),
        }
    }

    #[inline]
    pub(crate) fn iter_from(&self, id: EntryId) -> impl Iterator<Item = (EntryId, &T)> {
        let (mut few, mut many) = match self {
            Self::Few(few) => (few[rank(few, id)..].iter(), None),
            Self::Many(many) => ([].iter(), Some(many.range(id..))),
        };
        std::iter::from_fn(move || match &mut many {
            None => few.next().map(|(id, value)| (*id, value)),
            Some(many) => many.next().map(|(id, value)| (*id, value)),
        })
    }

    pub(crate) fn last_before(&self, id: EntryId) -> Option<EntryId> {
        match self {
            Self::Few(few) => few.iter().map(|(found, _)| *found).rfind(|found| *found < id),
            Self::Many(many) => many.range(..id).next_back().map(|(found, _)| *found),
        }
    }

    /// Visits the entries in order, and drops those for which `keep` returns `false`.
    #[inline]
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        match self {
            Self::Few(few) => few.retain_mut(|(_, value)| keep(value)),
            Self::Many(many) => {
                many.retain(|_, value| keep(value));
                if many.len() <= FEW_MAX {
                    *self = Self::Few(std::mem::take(many).into_iter().collect());
                }
            }
        }
    }

    /// Empties the map. Keeps the allocation only if it is small.
    #[inline]
    pub(crate) fn clear(&mut self) {
        match self {
            Self::Few(few) if few.capacity() <= FEW_MAX => few.clear(),
            _ => *self = Self::default(),
        }
    }

    /// The allocated memory, assuming that tree nodes are half full.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        size_of::<(EntryId, T)>()
            * match self {
                Self::Few(few) => few.capacity(),
                Self::Many(many) => 2 * many.len(),
            }
    }

    #[inline]
    pub(crate) fn prefetch_last(&self, count: usize) {
        if let Self::Few(few) = self {
            prefetch(&few[few.len().saturating_sub(count)..]);
        }
    }
}
