//! The committed form of one series: a sorted map of encoded entries, inside its cell while it is small and in pages otherwise.

use std::ops::Range;

use hotspare_types::bytes::{Reader, write_bytes};

use super::allocator::ChunkAllocator;
use super::encoded::{EncodedSeries, EntryReader, PAGED, locate, write_entry};
use super::pages::{Entries, PAGE_BYTES, Pages};
use crate::store::ids::{EntryId, FIRST_ID};
use crate::store::work;

#[derive(Clone, Debug, Default)]
pub(crate) struct StoredSeries {
    /// A copy of the arena cell, without padding.
    pub(crate) cell: Vec<u8>,
    metadata_at: usize,
    entries_at: usize,
    pub(crate) pages: Option<Box<Pages>>,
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
        let mut reader = EntryReader(encoded.entries);
        reader.by_ref().for_each(drop);
        self.cell.clear();
        self.cell.extend_from_slice(&cell[..cell.len() - reader.0.len() + usize::from(encoded.is_paged())]);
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

    #[inline]
    fn page_of(&self, id: EntryId) -> &[u8] {
        self.pages.as_ref().map_or_else(|| self.inline(), |pages| pages.page_of(id))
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
        let in_page = EntryReader(self.page_of(id)).map(|(found, _)| found).take_while(|found| *found < id).last();
        in_page.or_else(|| self.pages.as_ref()?.page_end_before(id))
    }

    pub(crate) fn entries_from(&self, id: EntryId) -> Entries<'_> {
        match &self.pages {
            Some(pages) => pages.entries_from(id),
            None => Entries::inline(&self.inline()[locate(self.inline(), id).0.start..]),
        }
    }

    /// Replaces the metadata. Empty metadata means none.
    pub(crate) fn put_metadata(&mut self, metadata: &[u8], scratch: &mut Vec<u8>) {
        let tail = self.inline().len();
        self.splice(self.metadata_at..self.entries_at, scratch, |cell| write_bytes(cell, metadata));
        self.entries_at = self.cell.len() - tail;
    }

    /// Inserts or replaces an entry, or deletes it if `value` is empty. Passes the old value to `replaced`.
    #[inline]
    pub(crate) fn put(
        &mut self,
        id: EntryId,
        value: &[u8],
        allocator: &mut ChunkAllocator,
        scratch: &mut Vec<u8>,
        replaced: impl FnOnce(&[u8]),
    ) {
        let at = self.entries_at;
        if let Some(pages) = &mut self.pages {
            pages.put(id, value, allocator, scratch, replaced);
            if let Some(pages) = self.pages.take_if(|pages| pages.is_small()) {
                self.cell.truncate(at);
                pages.entries_from(FIRST_ID).for_each(|(id, value)| write_entry(&mut self.cell, id, value));
            }
            return;
        }
        let (range, old) = locate(self.inline(), id);
        if let Some(old) = old {
            replaced(old);
            if old.len() == value.len() {
                return self.cell[at + range.end - value.len()..at + range.end].copy_from_slice(value);
            }
        }
        self.splice(at + range.start..at + range.end, scratch, |cell| write_entry(cell, id, value));
        if self.inline().len() > PAGE_BYTES {
            self.pages = Some(Box::new(Pages::new(self.inline(), allocator)));
            self.cell = [&self.cell[..at], &[PAGED]].concat();
        }
    }

    #[inline]
    fn splice(&mut self, range: Range<usize>, tail: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        tail.clear();
        tail.extend_from_slice(&self.cell[range.end..]);
        self.cell.truncate(range.start);
        write(&mut self.cell);
        self.cell.extend_from_slice(tail);
    }
}
