//! CPU cache prefetching. Without it, cache misses on series take a sixth of the time of a reading.
#![allow(unsafe_code)]

#[cfg(target_arch = "x86_64")]
const CACHE_LINE_BYTES: usize = 64;
/// The prefetch distance for a buffer that is read or written in order.
pub const BYTES_AHEAD: usize = 512;

/// Starts loading a value into the cache, without following its pointers. Does nothing except on x86-64.
#[inline]
pub fn prefetch<T: ?Sized>(value: &T) {
    #[cfg(target_arch = "x86_64")]
    for_each_line(size_of_val(value), |at| {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: every x86-64 CPU has SSE, and a prefetch has no observable effect.
        unsafe { _mm_prefetch(std::ptr::from_ref(value).cast::<i8>().wrapping_add(at), _MM_HINT_T0) };
    });
    #[cfg(not(target_arch = "x86_64"))]
    let _ = value;
}

/// Prefetches the memory that later appends will fill. Call it after pushing `appended` elements to a vector that exceeds the cache.
#[inline]
pub fn prefetch_spare<T>(vector: &mut Vec<T>, appended: usize) {
    let ahead = BYTES_AHEAD / size_of::<T>();
    vector.spare_capacity_mut().get(ahead..ahead + appended.min(ahead)).into_iter().for_each(prefetch);
}

/// Visits an offset in each cache line of a value. The value may start anywhere in a line, so its last byte is visited too.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn for_each_line(bytes: usize, mut visit: impl FnMut(usize)) {
    let Some(last) = bytes.checked_sub(1) else { return };
    (0..last).step_by(CACHE_LINE_BYTES).for_each(&mut visit);
    visit(last);
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_line_of_an_unaligned_value_is_visited() {
        for (start, bytes) in [0, 16, 63].into_iter().flat_map(|start| (0..200).map(move |bytes| (start, bytes))) {
            let (line, mut visited) = (|at| (start + at) / CACHE_LINE_BYTES, BTreeSet::new());
            for_each_line(bytes, |at| _ = visited.insert(line(at)));
            assert_eq!(visited, (0..bytes).map(line).collect(), "{bytes} bytes from {start}");
        }
    }
}
