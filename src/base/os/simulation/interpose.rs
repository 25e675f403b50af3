//! Replacements for libc's clocks and random numbers. Only the program that simulates exports them under libc's names.
#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_long, c_uint, c_void};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore as _, SeedableRng as _};

/// Simulated wall clocks start at 2026-01-01.
const WALL_BEGIN: Duration = Duration::from_secs(1_767_225_600);
/// The monotonic clock starts above 0, so that subtracting a duration from an `Instant` cannot underflow.
const MONOTONIC_BEGIN: Duration = Duration::from_secs(1_000_000);

thread_local! {
    /// The elapsed simulated time; `None` outside the simulation thread.
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
    /// The wall-clock offset of the running host.
    static WALL_OFFSET_MS: Cell<i64> = const { Cell::new(0) };
    static ENTROPY: RefCell<Option<ChaCha8Rng>> = const { RefCell::new(None) };
}

/// Switches this thread to the simulated clock and seeded randomness.
pub(super) fn begin(seed: u64) {
    ENTROPY.set(Some(ChaCha8Rng::seed_from_u64(seed)));
    NOW.set(Some(Duration::ZERO));
    assert_eq!(std::time::UNIX_EPOCH.elapsed().ok(), Some(WALL_BEGIN), "this program does not export clock_gettime");
}

/// Whether this thread runs a simulation.
pub(crate) fn is_running() -> bool {
    NOW.get().is_some()
}

pub(super) fn set_now(now: Duration) {
    NOW.set(Some(now));
}

pub(super) fn set_wall_offset_ms(offset_ms: i64) {
    WALL_OFFSET_MS.set(offset_ms);
}

/// # Safety
/// `to` must be valid for writes.
pub unsafe fn clock_gettime(clock: c_int, to: *mut libc::timespec) -> c_int {
    let Some(now) = NOW.get() else {
        // SAFETY: the caller guarantees that `to` is writable.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, c_long::from(clock), to) } as c_int;
    };
    let time = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            let (right, offset_ms) = (WALL_BEGIN + now, WALL_OFFSET_MS.get());
            let offset = Duration::from_millis(offset_ms.unsigned_abs());
            if offset_ms < 0 { right.saturating_sub(offset) } else { right + offset }
        }
        _ => MONOTONIC_BEGIN + now,
    };
    let time = libc::timespec { tv_sec: time.as_secs().cast_signed(), tv_nsec: time.subsec_nanos().into() };
    // SAFETY: the caller guarantees that `to` is writable.
    unsafe { to.write(time) };
    0
}

/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
pub unsafe fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    ENTROPY.with_borrow_mut(|entropy| match entropy {
        Some(_) if length == 0 => 0,
        Some(entropy) => {
            // SAFETY: the caller guarantees that the buffer is writable.
            let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
            entropy.fill_bytes(bytes);
            length.cast_signed()
        }
        // SAFETY: the caller guarantees that the buffer is writable.
        None => unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize },
    })
}
