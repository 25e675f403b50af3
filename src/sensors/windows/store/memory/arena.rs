//! A slab allocator for millions of small byte strings. A general allocator would add about 16 bytes to each, and a
//! window takes only about 50.

use super::allocator::{Backing, Chunk, ChunkAllocator};

/// Cell sizes up to `STEPPED_MAX` are multiples of this step. Above that, each size is at most one eighth larger than
/// the previous one.
const STEP: usize = 4;
const STEPPED_MAX: usize = 128;
const STEPPED: usize = STEPPED_MAX / STEP;
const CHUNK_BYTES: usize = 16 * 1024;

/// The address of a cell in the arena.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Location {
    /// The index of the size class.
    pub(crate) size: u8,
    pub(crate) cell: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Arena {
    pub(crate) allocator: ChunkAllocator,
    sizes: Vec<SizeClass>,
}

/// All cells of one size. Freed cells are reused until a compaction releases them.
#[derive(Debug)]
struct SizeClass {
    bytes: usize,
    /// The base-2 logarithm of the number of cells per chunk.
    chunk_bits: u32,
    chunks: Vec<Chunk>,
    free: Vec<u32>,
    /// The first cell that has never been used.
    next: u32,
}

/// Returns the smallest size class that holds `bytes` bytes.
fn size_for(bytes: usize) -> u8 {
    let last = bytes.max(1) - 1;
    let size = if last < STEPPED_MAX {
        last / STEP
    } else {
        let doubled = last.ilog2() as usize;
        STEPPED + (doubled - 7) * 8 + (last >> (doubled - 3)) - 8
    };
    u8::try_from(size).unwrap_or(u8::MAX)
}

fn bytes_of(size: u8) -> usize {
    let size = usize::from(size);
    match size.checked_sub(STEPPED) {
        None => (size + 1) * STEP,
        Some(eighths) => (9 + eighths % 8) << (4 + eighths / 8),
    }
}

impl SizeClass {
    fn of(size: u8) -> Self {
        let bytes = bytes_of(size);
        let chunk_bits = (CHUNK_BYTES / bytes).max(1).ilog2();
        Self { bytes, chunk_bits, chunks: Vec::new(), free: Vec::new(), next: 0 }
    }

    fn locate(&self, cell: u32) -> (usize, std::ops::Range<usize>) {
        let begin = (cell & ((1 << self.chunk_bits) - 1)) as usize * self.bytes;
        ((cell >> self.chunk_bits) as usize, begin..begin + self.bytes)
    }

    fn put(&mut self, allocator: &mut ChunkAllocator, cell: u32, data: &[u8], padding: u8) {
        let (chunk, range) = self.locate(cell);
        if chunk == self.chunks.len() {
            self.chunks.push(allocator.allocate(self.bytes << self.chunk_bits));
        }
        let (kept, rest) = self.chunks[chunk][range].split_at_mut(data.len());
        kept.copy_from_slice(data);
        rest.fill(padding);
    }
}

impl Arena {
    pub(crate) fn new(backing: &Backing) -> Self {
        Self { allocator: ChunkAllocator::new(backing), ..Self::default() }
    }

    /// The allocated memory.
    pub(crate) fn bytes(&self) -> usize {
        let of = |cells: &SizeClass| {
            cells.chunks.len() * (cells.bytes << cells.chunk_bits) + cells.free.capacity() * size_of::<u32>()
        };
        self.sizes.iter().map(of).sum()
    }

    /// The size of the freed cells.
    pub(crate) fn free_bytes(&self) -> usize {
        self.sizes.iter().map(|cells| cells.free.len() * cells.bytes).sum()
    }

    /// Moves cells into the gaps, and releases the chunks that become empty. `visit` gets a function that returns the new location
    /// of a cell, and must call it once for every cell in use.
    pub(crate) fn compact(&mut self, visit: impl FnOnce(&mut dyn FnMut(Location) -> Location)) {
        for cells in &mut self.sizes {
            cells.next -= u32::try_from(cells.free.len()).unwrap_or(0);
            cells.free.retain(|cell| *cell < cells.next);
        }
        let mut content = Vec::new();
        visit(&mut |location| {
            if location.cell < self.sizes[usize::from(location.size)].next {
                return location;
            }
            self.get(location).clone_into(&mut content);
            self.put(&content, 0)
        });
        for cells in &mut self.sizes {
            debug_assert!(cells.free.is_empty(), "a cell was not visited");
            cells.free = Vec::new();
            cells.chunks.truncate((cells.next as usize).div_ceil(1 << cells.chunk_bits));
        }
    }

    /// Returns a whole cell, including its padding.
    pub(crate) fn get(&self, location: Location) -> &[u8] {
        let Some(cells) = self.sizes.get(usize::from(location.size)) else { return &[] };
        let (chunk, range) = cells.locate(location.cell);
        cells.chunks.get(chunk).and_then(|chunk| chunk.get(range)).unwrap_or(&[])
    }

    pub(crate) fn put(&mut self, data: &[u8], padding: u8) -> Location {
        let size = size_for(data.len());
        for missing in self.sizes.len()..=usize::from(size) {
            self.sizes.push(SizeClass::of(u8::try_from(missing).unwrap_or(u8::MAX)));
        }
        let cells = &mut self.sizes[usize::from(size)];
        let cell = cells.free.pop().unwrap_or_else(|| {
            cells.next += 1;
            cells.next - 1
        });
        cells.put(&mut self.allocator, cell, data, padding);
        Location { size, cell }
    }

    /// Replaces the content of a cell. The location changes if the new content needs another size class.
    pub(crate) fn replace(&mut self, location: Location, data: &[u8], padding: u8) -> Location {
        if size_for(data.len()) == location.size
            && let Some(cells) = self.sizes.get_mut(usize::from(location.size))
        {
            cells.put(&mut self.allocator, location.cell, data, padding);
            return location;
        }
        self.free(location);
        self.put(data, padding)
    }

    pub(crate) fn free(&mut self, location: Location) {
        if let Some(cells) = self.sizes.get_mut(usize::from(location.size)) {
            cells.free.push(location.cell);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_cell_is_at_most_an_eighth_too_large() {
        for bytes in 1..20_000 {
            let size = size_for(bytes);
            let cell = bytes_of(size);
            assert!(cell >= bytes && cell - bytes < (bytes / 8).max(STEP), "{bytes} {cell}");
            assert!(size == 0 || bytes_of(size - 1) < bytes, "{bytes} fit into less than {cell}");
        }
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn cells_keep_their_content(
            steps in prop::collection::vec((0u8..20, 0usize..3_000, any::<u8>()), 1..300),
            in_files: bool,
        ) {
            let backing = if in_files { Backing::Files(std::env::temp_dir()) } else { Backing::Memory };
            let (mut arena, mut wanted) = (Arena::new(&backing), BTreeMap::new());
            for (name, bytes, content) in steps {
                let data = vec![content; bytes];
                match wanted.remove(&name) {
                    Some((location, _)) if content < 50 => arena.free(location),
                    Some((location, _)) => drop(wanted.insert(name, (arena.replace(location, &data, 255), data))),
                    None => drop(wanted.insert(name, (arena.put(&data, 255), data))),
                }
                if content % 16 == 0 {
                    arena.compact(|relocate| wanted.values_mut().for_each(|(location, _)| *location = relocate(*location)));
                    prop_assert_eq!(arena.free_bytes(), 0);
                    prop_assert!(arena.bytes() <= wanted.len() * CHUNK_BYTES);
                }
                for (location, data) in wanted.values() {
                    let found = arena.get(*location);
                    prop_assert_eq!(&found[..data.len()], &data[..]);
                    prop_assert!(found[data.len()..].iter().all(|byte| *byte == 255));
                }
            }
            let used: usize = wanted.values().map(|(location, _)| bytes_of(location.size)).sum();
            prop_assert!(arena.bytes() >= used + arena.free_bytes());
        }
    }
}
