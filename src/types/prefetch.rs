//! CPU cache prefetching. Without it, cache misses on series take a sixth of the time of a reading.
#![allow(unsafe_code)]

#[cfg(target_arch = "x86_64")]
const CACHE_LINE_BYTES: usize = 64;

/// Starts loading a value into the cache, without following its pointers. Does nothing except on x86-64.
#[inline]
pub fn prefetch<T: ?Sized>(value: &T) {
    #[cfg(target_arch = "x86_64")]
    for at in (0..size_of_val(value)).step_by(CACHE_LINE_BYTES) {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: every x86-64 CPU has SSE, and a prefetch has no observable effect.
        unsafe { _mm_prefetch(std::ptr::from_ref(value).cast::<i8>().wrapping_add(at), _MM_HINT_T0) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = value;
}
