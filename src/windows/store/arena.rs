//! Pieces of bytes, many millions of them, in cells of a few sizes. An allocator would add some 16 bytes to each, which is
//! much beside a window of 50.

use super::room::{Backing, Chunk, Room};

/// Cells up to `STEPPED_MAX` are multiples of this; from there on each size is an eighth larger than the one before, or less.
const STEP: usize = 8;
const STEPPED_MAX: usize = 128;
const STEPPED: usize = STEPPED_MAX / STEP;
const CHUNK_BYTES: usize = 16 * 1024;

/// Where a piece lies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// Which of the sizes its cell has.
    pub(super) size: u8,
    pub(super) cell: u32,
}

#[derive(Debug, Default)]
pub(super) struct Arena {
    room: Room,
    sizes: Vec<Cells>,
    used_bytes: usize,
}

/// All cells of one size. Freed ones are used again; their memory is not given back.
#[derive(Debug)]
struct Cells {
    bytes: usize,
    /// Of the number of cells in a chunk, which is a power of two.
    chunk_bits: u32,
    chunks: Vec<Chunk>,
    free: Vec<u32>,
    /// Cells from this one on were never used.
    next: u32,
}

/// The smallest size of a cell that takes so many bytes.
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

impl Cells {
    fn of(size: u8) -> Self {
        let bytes = bytes_of(size);
        let chunk_bits = (CHUNK_BYTES / bytes).max(1).ilog2();
        Self { bytes, chunk_bits, chunks: Vec::new(), free: Vec::new(), next: 0 }
    }

    fn place(&self, cell: u32) -> (usize, std::ops::Range<usize>) {
        let begin = (cell & ((1 << self.chunk_bits) - 1)) as usize * self.bytes;
        ((cell >> self.chunk_bits) as usize, begin..begin + self.bytes)
    }

    fn put(&mut self, room: &mut Room, cell: u32, piece: &[u8], filler: u8) {
        let (chunk, range) = self.place(cell);
        if chunk == self.chunks.len() {
            self.chunks.push(room.take(self.bytes << self.chunk_bits));
        }
        let (kept, rest) = room.get_mut(&mut self.chunks[chunk])[range].split_at_mut(piece.len());
        kept.copy_from_slice(piece);
        rest.fill(filler);
    }
}

impl Arena {
    pub(super) fn new(backing: &Backing) -> Self {
        Self { room: Room::new(backing), ..Self::default() }
    }

    /// Bytes in use.
    pub(super) fn bytes(&self) -> usize {
        self.used_bytes
    }

    /// The piece with the filler after it, up to the end of its cell.
    pub(super) fn get(&self, place: Place) -> &[u8] {
        let Some(cells) = self.sizes.get(usize::from(place.size)) else { return &[] };
        let (chunk, range) = cells.place(place.cell);
        cells.chunks.get(chunk).and_then(|chunk| self.room.get(chunk).get(range)).unwrap_or(&[])
    }

    pub(super) fn put(&mut self, piece: &[u8], filler: u8) -> Place {
        let size = size_for(piece.len());
        for missing in self.sizes.len()..=usize::from(size) {
            self.sizes.push(Cells::of(u8::try_from(missing).unwrap_or(u8::MAX)));
        }
        let cells = &mut self.sizes[usize::from(size)];
        let cell = cells.free.pop().unwrap_or_else(|| {
            cells.next += 1;
            cells.next - 1
        });
        cells.put(&mut self.room, cell, piece, filler);
        self.used_bytes += cells.bytes;
        Place { size, cell }
    }

    /// Puts another piece in the place of one; it may have to lie elsewhere.
    pub(super) fn replace(&mut self, place: Place, piece: &[u8], filler: u8) -> Place {
        if size_for(piece.len()) == place.size
            && let Some(cells) = self.sizes.get_mut(usize::from(place.size))
        {
            cells.put(&mut self.room, place.cell, piece, filler);
            return place;
        }
        self.free(place);
        self.put(piece, filler)
    }

    pub(super) fn free(&mut self, place: Place) {
        if let Some(cells) = self.sizes.get_mut(usize::from(place.size)) {
            cells.free.push(place.cell);
            self.used_bytes -= cells.bytes;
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
        fn pieces_stay_what_they_are(
            steps in prop::collection::vec((0u8..20, 0usize..3_000, any::<u8>()), 1..300),
            in_files: bool,
        ) {
            let backing = if in_files { Backing::Files(std::env::temp_dir()) } else { Backing::Memory };
            let (mut arena, mut wanted) = (Arena::new(&backing), BTreeMap::new());
            for (name, bytes, content) in steps {
                let piece = vec![content; bytes];
                match wanted.remove(&name) {
                    Some((place, _)) if content < 50 => arena.free(place),
                    Some((place, _)) => drop(wanted.insert(name, (arena.replace(place, &piece, 255), piece))),
                    None => drop(wanted.insert(name, (arena.put(&piece, 255), piece))),
                }
                for (place, piece) in wanted.values() {
                    let found = arena.get(*place);
                    prop_assert_eq!(&found[..piece.len()], &piece[..]);
                    prop_assert!(found[piece.len()..].iter().all(|byte| *byte == 255));
                }
            }
            let used: usize = wanted.values().map(|(place, _)| bytes_of(place.size)).sum();
            prop_assert_eq!(arena.bytes(), used);
        }
    }
}
