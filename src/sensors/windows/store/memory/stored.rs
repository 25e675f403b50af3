//! The committed form of one series: a sorted map of encoded entries, inside its cell while it is small and in pages otherwise.

use std::ops::Range;

use hotspare_types::bytes::{Reader, write_bytes};

use super::allocator::ChunkAllocator;
use super::encoded::{EncodedSeries, EntryReader, PAGED, locate, write_entry};
use super::pages::{Entries, PAGE_BYTES, Pages};
use crate::store::ids::{EntryId, FIRST_ID};
use crate::store::work;

/// Lookups skip the entries of earlier kinds. Kinds from this number on share one start.
const INDEXED_KINDS: usize = 4;

#[derive(Clone, Debug, Default)]
pub(crate) struct StoredSeries {
    /// A copy of the arena cell, without padding.
    pub(crate) cell: Vec<u8>,
    metadata_at: usize,
    entries_at: usize,
    /// Where the entries of each kind of lane start among the inline entries.
    kinds_at: [u16; INDEXED_KINDS],
    pub(crate) pages: Option<Box<Pages>>,
}

fn kind_of((lane, _): EntryId) -> usize {
    usize::from(lane.kind).min(INDEXED_KINDS - 1)
}

/// Returns where each kind starts, and the length of the entries without padding.
#[inline]
fn index(entries: &[u8]) -> ([u16; INDEXED_KINDS], usize) {
    let (mut reader, mut ends) = (EntryReader(entries), [0; INDEXED_KINDS]);
    while let Some((id, _)) = reader.next() {
        ends[kind_of(id)] = u16::try_from(entries.len() - reader.0.len()).unwrap_or(0);
    }
    let mut start = 0;
    let starts = ends.map(|end| {
        let next = end.max(start);
        std::mem::replace(&mut start, next)
    });
    (starts, entries.len() - reader.0.len())
}

impl StoredSeries {
    /// Copies a cell, and gets the pages from the callback if the series has any.
    #[inline]
    pub(crate) fn load<'a>(
        &mut self,
        cell: &'a [u8],
        pages: impl FnOnce() -> Option<Box<Pages>>,
    ) -> Option<EncodedSeries<'a>> {
        work::step(0);
        let encoded = EncodedSeries::read(cell)?;
        (self.metadata_at, self.entries_at) = (encoded.metadata_at, cell.len() - encoded.entries.len());
        self.pages = if encoded.is_paged() { pages() } else { None };
        let entries_bytes;
        (self.kinds_at, entries_bytes) = index(encoded.entries);
        self.cell.clear();
        self.cell.extend_from_slice(&cell[..self.entries_at + entries_bytes + usize::from(encoded.is_paged())]);
        Some(encoded)
    }

    #[inline]
    pub(crate) fn metadata(&self) -> Option<&[u8]> {
        Reader::new(&self.cell[self.metadata_at..]).bytes().filter(|metadata| !metadata.is_empty())
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.pages.as_ref().map_or_else(|| EntryReader(self.inline()).count(), |pages| pages.len())
    }

    /// Whether the series has neither stored metadata nor entries.
    pub(crate) fn is_empty(&self) -> bool {
        self.inline().is_empty() && self.metadata().is_none()
    }

    /// Whether a value that this series returned is the last one in its cell, so that no entry follows.
    #[inline]
    pub(crate) fn ends_with(&self, value: &[u8]) -> bool {
        self.pages.is_none() && value.as_ptr_range().end == self.cell.as_ptr_range().end
    }

    pub(crate) fn page_bytes(&self) -> usize {
        self.pages.as_ref().map_or(0, |pages| pages.bytes())
    }

    #[inline]
    fn inline(&self) -> &[u8] {
        &self.cell[self.entries_at..]
    }

    /// Where in the cell the search for an inline entry starts.
    #[inline]
    fn search_from(&self, id: EntryId) -> usize {
        self.entries_at + usize::from(self.kinds_at[kind_of(id)])
    }

    /// Consecutive entries that include the first one at or after `id`, if there is any.
    #[inline]
    fn page_of(&self, id: EntryId) -> &[u8] {
        self.pages.as_ref().map_or_else(|| &self.cell[self.search_from(id)..], |pages| pages.page_of(id))
    }

    #[inline]
    pub(crate) fn get(&self, id: EntryId) -> Option<&[u8]> {
        locate(self.page_of(id), id).1
    }

    /// Returns the first entry at or after `id`.
    #[inline]
    pub(crate) fn first_from(&self, id: EntryId) -> Option<(EntryId, &[u8])> {
        work::step(0);
        EntryReader(self.page_of(id)).find(|(found, _)| *found >= id)
    }

    pub(crate) fn last_before(&self, id: EntryId) -> Option<EntryId> {
        work::step(0);
        let last_in = |entries| EntryReader(entries).map(|(found, _)| found).take_while(|found| *found < id).last();
        last_in(self.page_of(id)).or_else(|| match &self.pages {
            Some(pages) => pages.page_end_before(id),
            None => last_in(self.inline()),
        })
    }

    pub(crate) fn entries_from(&self, id: EntryId) -> Entries<'_> {
        match &self.pages {
            Some(pages) => pages.entries_from(id),
            None => Entries::inline(&self.page_of(id)[locate(self.page_of(id), id).0.start..]),
        }
    }

    /// Begins to change the series. `scratch` may hold anything.
    #[inline]
    pub(crate) fn rewrite<'a>(
        &'a mut self,
        allocator: &'a mut ChunkAllocator,
        scratch: &'a mut Vec<u8>,
    ) -> Rewrite<'a> {
        scratch.clear();
        Rewrite { series: self, allocator, tail: scratch, read: 0, last: None }
    }
}

/// Changes the entries of a series. If the changes come in order of id, its cell is rebuilt in one pass.
///
/// The first change of a length moves the rest of the cell to `tail`. Later changes take back what precedes them, and a drop takes the rest.
pub(crate) struct Rewrite<'a> {
    series: &'a mut StoredSeries,
    allocator: &'a mut ChunkAllocator,
    tail: &'a mut Vec<u8>,
    /// This much of `tail` has been taken back or replaced.
    read: usize,
    last: Option<EntryId>,
}

impl Rewrite<'_> {
    /// Inserts or replaces an entry, or deletes it if `value` is empty. Without an id, it is the metadata. Passes the old value to `replaced`.
    #[inline]
    pub(crate) fn put(&mut self, id: Option<EntryId>, value: &[u8], replaced: impl FnMut(&[u8])) {
        if id <= std::mem::replace(&mut self.last, id) {
            self.join();
        }
        match id {
            None => self.put_metadata(value, replaced),
            Some(id) if self.series.pages.is_some() => self.put_paged(id, value, replaced),
            Some(id) => self.put_inline(id, value, replaced),
        }
    }

    #[inline]
    fn join(&mut self) {
        if self.read < self.tail.len() {
            self.series.cell.extend_from_slice(&self.tail[self.read..]);
            self.read = self.tail.len();
        }
    }

    /// Removes a range from the cell, and moves what follows to the tail.
    #[inline]
    fn split(&mut self, Range { start, end }: Range<usize>) {
        self.tail.clear();
        self.tail.extend_from_slice(&self.series.cell[end..]);
        self.series.cell.truncate(start);
        self.read = 0;
    }

    fn put_metadata(&mut self, metadata: &[u8], mut replaced: impl FnMut(&[u8])) {
        self.series.metadata().into_iter().for_each(&mut replaced);
        self.split(self.series.metadata_at..self.series.entries_at);
        write_bytes(&mut self.series.cell, metadata);
        self.series.entries_at = self.series.cell.len();
    }

    #[inline]
    fn put_inline(&mut self, id: EntryId, value: &[u8], mut replaced: impl FnMut(&[u8])) {
        let old_bytes = if self.read < self.tail.len() {
            let unread = &self.tail[self.read..];
            let (range, old) = locate(unread, id);
            old.into_iter().for_each(&mut replaced);
            self.series.cell.extend_from_slice(&unread[..range.start]);
            self.read += range.end;
            range.len()
        } else {
            let at = self.series.search_from(id);
            let (range, old) = locate(&self.series.cell[at..], id);
            old.into_iter().for_each(&mut replaced);
            let Range { start, end } = at + range.start..at + range.end;
            if old.is_some_and(|old| old.len() == value.len()) {
                return self.series.cell[end - value.len()..end].copy_from_slice(value);
            }
            self.split(start..end);
            range.len()
        };
        let from = self.series.cell.len();
        write_entry(&mut self.series.cell, id, value);
        let new_bytes = self.series.cell.len() - from;
        if self.series.inline().len() + self.tail.len() - self.read > PAGE_BYTES {
            return self.move_to_pages();
        }
        for at in &mut self.series.kinds_at[kind_of(id) + 1..] {
            *at = u16::try_from(usize::from(*at) + new_bytes - old_bytes).unwrap_or(0);
        }
    }

    #[cold]
    fn move_to_pages(&mut self) {
        self.join();
        let series = &mut *self.series;
        series.pages = Some(Box::new(Pages::new(series.inline(), self.allocator)));
        series.cell = [&series.cell[..series.entries_at], &[PAGED]].concat();
    }

    fn put_paged(&mut self, id: EntryId, value: &[u8], replaced: impl FnMut(&[u8])) {
        self.join();
        let series = &mut *self.series;
        let Some(pages) = &mut series.pages else { return };
        pages.put(id, value, self.allocator, self.tail, replaced);
        self.read = self.tail.len();
        if let Some(pages) = series.pages.take_if(|pages| pages.is_small()) {
            series.cell.truncate(series.entries_at);
            pages.entries_from(FIRST_ID).for_each(|(id, value)| write_entry(&mut series.cell, id, value));
            (series.kinds_at, _) = index(series.inline());
        }
    }
}

impl Drop for Rewrite<'_> {
    #[inline]
    fn drop(&mut self) {
        self.join();
    }
}
