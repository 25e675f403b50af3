//! A process-wide pool of large buffers for responses and record batches. A new buffer causes a page fault for each page.

use std::ops::{Deref, DerefMut, Range};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hotspare_os::sync::Mutex;

/// The capacities that are worth keeping.
const REUSED_BYTES: Range<usize> = 64 << 10..17 << 20;
const FREE_BYTES_MAX: usize = 32 << 20;
/// A buffer that has been idle for this long is freed at the next allocation.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// The maximum ratio of a reused buffer's capacity to the requested capacity.
const OVERSIZE_MAX: usize = 4;

static FREE: Mutex<FreeBuffers> = Mutex::new(FreeBuffers(Vec::new()));

/// The idle buffers, each with the time at which it was released.
struct FreeBuffers(Vec<(Vec<u8>, Instant)>);

impl FreeBuffers {
    fn take(&mut self, capacity: usize, now: Instant) -> Option<Vec<u8>> {
        self.0.retain(|(_, since)| now.saturating_duration_since(*since) < KEPT_FOR);
        let fitting = capacity..=capacity.saturating_mul(OVERSIZE_MAX);
        let newest = self.0.iter().rposition(|(bytes, _)| fitting.contains(&bytes.capacity()))?;
        Some(self.0.remove(newest).0)
    }

    fn put(&mut self, bytes: Vec<u8>, now: Instant) {
        if self.0.iter().map(|(free, _)| free.capacity()).sum::<usize>() + bytes.capacity() <= FREE_BYTES_MAX {
            self.0.push((bytes, now));
        }
    }
}

/// A vector whose memory a later buffer may reuse.
#[derive(Debug)]
pub(super) struct Buffer(Vec<u8>);

impl Buffer {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        let mut buffer = Self::take(capacity);
        buffer.clear();
        buffer
    }

    /// Returns a buffer with arbitrary content, which the caller must overwrite.
    pub(super) fn with_length(length: usize) -> Self {
        let mut buffer = Self::take(length);
        buffer.resize(length, 0);
        buffer
    }

    fn take(capacity: usize) -> Self {
        let free = FREE.lock().take(capacity, Instant::now());
        // Round up, so that a slightly larger allocation can reuse the buffer. Untouched pages take no memory.
        let rounded = if REUSED_BYTES.contains(&capacity) { capacity.next_power_of_two() } else { capacity };
        Self(free.unwrap_or_else(|| Vec::with_capacity(rounded)))
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if REUSED_BYTES.contains(&self.0.capacity()) {
            FREE.lock().put(std::mem::take(&mut self.0), Instant::now());
        }
    }
}

impl Deref for Buffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<Buffer> for Bytes {
    fn from(buffer: Buffer) -> Self {
        Self::from_owner(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_buffer_is_reused_once_and_only_for_a_similar_size() {
        let (mut free, now) = (FreeBuffers(Vec::new()), Instant::now());
        free.put(Vec::with_capacity(MIB), now);
        let mut take = |capacity| free.take(capacity, now).map(|bytes| bytes.capacity());
        assert_eq!([MIB + 1, MIB / 5, MIB / 4, MIB / 4].map(&mut take), [None, None, Some(MIB), None]);
    }

    #[test]
    fn free_buffers_are_limited_in_size_and_age() {
        let (mut free, now) = (FreeBuffers(Vec::new()), Instant::now());
        (0..100).for_each(|_| free.put(Vec::with_capacity(MIB), now));
        assert_eq!(free.0.len(), FREE_BYTES_MAX / MIB);
        assert_eq!(free.take(1, now + KEPT_FOR), None);
        assert!(free.0.is_empty());
    }

    #[test]
    fn bytes_keep_their_content_while_other_buffers_are_filled() {
        let filled = |byte| {
            let mut buffer = Buffer::with_capacity(MIB);
            buffer.resize(MIB, byte);
            Bytes::from(buffer)
        };
        let part = filled(1).slice(5..9);
        assert!((2..6).all(|byte| filled(byte).iter().all(|found| *found == byte)));
        assert_eq!(part, [1; 4][..]);
    }
}
