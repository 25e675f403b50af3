//! Takes the place of libc's clocks and random numbers in this program.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_uint, c_void};

use hotspare_os::simulation::interpose;

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: c_int, to: *mut libc::timespec) -> c_int {
    // SAFETY: libc's function has the same contract.
    unsafe { interpose::clock_gettime(clock, to) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    // SAFETY: libc's function has the same contract.
    unsafe { interpose::getrandom(buffer, length, flags) }
}

/// Keeps the linker from dropping the functions.
pub fn keep() {
    std::hint::black_box((clock_gettime as *const (), getrandom as *const ()));
}
