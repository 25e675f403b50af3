//! The committed entries of a large series, in sorted pages. A change rewrites one page.

use std::cell::RefCell;
use std::collections::{BTreeMap, btree_map};

use super::allocator::{Chunk, ChunkAllocator};
use super::encoded::{EntryReader, locate, write_entry};
use super::trail::Trail;
use crate::store::ids::EntryId;
use crate::store::work;

/// The maximum size of a page, unless it holds a single larger entry. Lookups scan a page, so it is small.
pub(crate) const PAGE_BYTES: usize = 1024;
/// The memory of a page besides its chunk: its share of a half-full tree node, and the heap's header.
const PAGE_OVERHEAD: usize = 2 * size_of::<(EntryId, Page)>() + 16;
/// The memory of the tree's root node.
const ROOT_BYTES: usize = 512;

#[derive(Clone, Debug)]
struct Page {
    chunk: Chunk,
    used: usize,
}

impl Page {
    fn entries(&self) -> &[u8] {
        &self.chunk[..self.used]
    }
}

/// Rounds a size up, so that a page is seldom reallocated and freed chunks fit other pages.
fn chunk_size(used: usize) -> usize {
    used.next_multiple_of(used.next_power_of_two().max(PAGE_BYTES) / 8)
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Pages {
    /// Each page under the id of its last entry. No page is empty.
    by_last: BTreeMap<EntryId, Page>,
    chunk_bytes: usize,
    len: usize,
    /// Empty unless the series is loaded. Outputs extend the trails through a shared reference.
    pub(crate) trails: RefCell<Vec<Trail>>,
}

impl Pages {
    pub(crate) fn new(entries: &[u8], allocator: &mut ChunkAllocator) -> Self {
        let mut pages = Self { len: EntryReader(entries).count(), ..Self::default() };
        pages.insert_split(entries, allocator);
        pages
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The allocated memory.
    pub(crate) fn bytes(&self) -> usize {
        ROOT_BYTES + self.chunk_bytes + self.by_last.len() * PAGE_OVERHEAD
    }

    /// Whether so little is left that the entries belong in the cell of their series again.
    pub(crate) fn is_small(&self) -> bool {
        self.chunk_bytes <= PAGE_BYTES / 2
    }

    /// Returns the only page that can hold this entry.
    pub(crate) fn page_of(&self, id: EntryId) -> &[u8] {
        self.by_last.range(id..).next().map_or(&[], |(_, page)| page.entries())
    }

    /// Returns the last id of the last page that ends before `id`.
    pub(crate) fn page_end_before(&self, id: EntryId) -> Option<EntryId> {
        self.by_last.range(..id).next_back().map(|(last, _)| *last)
    }

    pub(crate) fn entries_from(&self, id: EntryId) -> Entries<'_> {
        let mut pages = self.by_last.range(id..);
        let first = pages.next().map_or(&[][..], |(_, page)| page.entries());
        Entries { page: EntryReader(&first[locate(first, id).0.start..]), pages }
    }

    /// Inserts or replaces an entry, or deletes it if `value` is empty. Passes the old value to `replaced`.
    pub(crate) fn put(
        &mut self,
        id: EntryId,
        value: &[u8],
        allocator: &mut ChunkAllocator,
        scratch: &mut Vec<u8>,
        replaced: impl FnOnce(&[u8]),
    ) {
        scratch.clear();
        self.len += usize::from(!value.is_empty());
        let Some((&last, page)) = self.by_last.range_mut(id..).next() else {
            write_entry(scratch, id, value);
            return self.append(id, scratch, allocator);
        };
        let (range, old) = locate(page.entries(), id);
        if let Some(old) = old {
            self.len -= 1;
            replaced(old);
        }
        scratch.extend_from_slice(&page.entries()[..range.start]);
        write_entry(scratch, id, value);
        scratch.extend_from_slice(&page.entries()[range.end..]);
        let keeps_last = id != last || !value.is_empty();
        if keeps_last && scratch.len() <= PAGE_BYTES {
            if chunk_size(scratch.len()) != page.chunk.len() {
                self.chunk_bytes = self.chunk_bytes - page.chunk.len() + chunk_size(scratch.len());
                page.chunk = allocator.allocate(chunk_size(scratch.len()));
            }
            page.used = scratch.len();
            page.chunk[..scratch.len()].copy_from_slice(scratch);
        } else {
            self.chunk_bytes -= page.chunk.len();
            self.by_last.remove(&last);
            self.insert_split(scratch, allocator);
        }
    }

    /// Adds an encoded entry after all others. Unlike a split, this leaves full pages behind.
    fn append(&mut self, id: EntryId, entry: &[u8], allocator: &mut ChunkAllocator) {
        if entry.is_empty() {
            return;
        }
        let last = self.by_last.last_entry().filter(|last| last.get().used + entry.len() <= PAGE_BYTES);
        let Some(mut page) = last.map(btree_map::OccupiedEntry::remove) else {
            return self.insert_page(id, entry, &[], allocator);
        };
        if let Some(room) = page.chunk.get_mut(page.used..page.used + entry.len()) {
            room.copy_from_slice(entry);
            page.used += entry.len();
            self.by_last.insert(id, page);
        } else {
            self.chunk_bytes -= page.chunk.len();
            self.insert_page(id, page.entries(), entry, allocator);
        }
    }

    /// Adds entries as pages of similar size.
    fn insert_split(&mut self, mut entries: &[u8], allocator: &mut ChunkAllocator) {
        loop {
            let bytes_max = if entries.len() <= PAGE_BYTES { PAGE_BYTES } else { PAGE_BYTES.min(entries.len() / 2) };
            let mut reader = EntryReader(entries);
            let Some((mut last, _)) = reader.next() else { return };
            let mut rest = reader.0;
            while let Some((id, _)) = reader.next().filter(|_| entries.len() - reader.0.len() <= bytes_max) {
                (last, rest) = (id, reader.0);
            }
            self.insert_page(last, &entries[..entries.len() - rest.len()], &[], allocator);
            entries = rest;
        }
    }

    fn insert_page(&mut self, last: EntryId, head: &[u8], tail: &[u8], allocator: &mut ChunkAllocator) {
        let used = head.len() + tail.len();
        work::step(used.saturating_sub(PAGE_BYTES));
        let mut chunk = allocator.allocate(chunk_size(used));
        chunk[..head.len()].copy_from_slice(head);
        chunk[head.len()..used].copy_from_slice(tail);
        self.chunk_bytes += chunk.len();
        self.by_last.insert(last, Page { chunk, used });
    }
}

/// Iterates over the committed entries of a series, in order.
#[derive(Debug)]
pub(crate) struct Entries<'a> {
    page: EntryReader<'a>,
    pages: btree_map::Range<'a, EntryId, Page>,
}

impl<'a> Entries<'a> {
    /// Iterates over the entries of a series that has no pages.
    pub(crate) fn inline(entries: &'a [u8]) -> Self {
        Self { page: EntryReader(entries), pages: btree_map::Range::default() }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = (EntryId, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        work::step(0);
        if self.page.0.is_empty() {
            self.page = EntryReader(self.pages.next()?.1.entries());
        }
        self.page.next()
    }
}
