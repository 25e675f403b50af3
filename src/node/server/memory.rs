//! Tunes how the allocator and the kernel release the node's memory.
#![allow(unsafe_code)]

use std::ffi::c_void;
use std::mem::MaybeUninit;
use std::{io, ptr};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

/// The stack size of the process that `spawn_memory_holder` starts. It only makes system calls, so a small stack is enough.
const STACK_BYTES: usize = 64 * 1024;
/// The name that `ps` shows for the process that `spawn_memory_holder` starts.
const NAME: &std::ffi::CStr = c"hotspare-memory";

#[cfg(target_env = "gnu")]
const MMAP_THRESHOLD_BYTES: i32 = 128 * 1024;

/// Makes glibc always use `mmap` for large allocations, so that freeing them returns the memory to the kernel.
///
/// By default, glibc raises the threshold (up to 32 MB) when a large block is freed. Copying the state for a checkpoint
/// then fragments the heap, which wasted a third of the memory of a node with 2,000,000 windows.
pub(crate) fn pin_mmap_threshold() {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: `mallopt` only sets an allocator parameter, under the allocator's lock.
        let is_set = unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES) };
        debug_assert_eq!(is_set, 1);
    }
}

/// Returns the free pages inside the heap to the kernel. By itself, glibc releases only the end of the heap.
pub(crate) fn trim_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` touches only free memory, under the allocator's locks.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Starts an idle helper process that shares this address space and exits right after this process. Returns its pid.
/// Call this before starting other threads.
///
/// The kernel frees a killed process's memory before it closes the sockets, so with 1.7 GB peers notice the death 100
/// ms late. The helper keeps the memory mapped, and the sockets close immediately.
pub(crate) fn spawn_memory_holder() -> io::Result<i32> {
    let stack = Box::leak(vec![0u128; STACK_BYTES / size_of::<u128>()].into_boxed_slice());
    let top = stack.as_mut_ptr_range().end.cast::<c_void>();
    let (mut all, mut before) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    // SAFETY: the stack is leaked, grows down from `top` and is used only by the helper, which touches no other memory.
    // The helper inherits a full signal mask, so none of our signal handlers runs in it.
    let process = unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr());
        let this = ptr::without_provenance_mut(libc::getpid().cast_unsigned() as usize);
        let process = libc::clone(wait_for_parent_exit, top, libc::CLONE_VM, this);
        libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut());
        process
    };
    if process < 0 { Err(io::Error::last_os_error()) } else { Ok(process) }
}

/// The helper's main function: closes all inherited files and waits on a pidfd until the node has exited.
/// `PR_SET_PDEATHSIG` would fire too early: when the parent thread exits, while other threads may still hold the
/// memory.
extern "C" fn wait_for_parent_exit(parent: *mut c_void) -> libc::c_int {
    // SAFETY: these system calls read no memory except a constant string.
    unsafe {
        libc::prctl(libc::PR_SET_NAME, NAME.as_ptr());
        libc::syscall(libc::SYS_close_range, 0, libc::c_uint::MAX, 0);
    }
    let parent = i32::try_from(parent.addr()).ok().and_then(Pid::from_raw);
    // Use rustix's raw system calls, because libc would touch thread-local storage that belongs to the parent process.
    if let Some(Ok(parent)) = parent.map(|parent| pidfd_open(parent, PidfdFlags::empty())) {
        while poll(&mut [PollFd::new(&parent, PollFlags::IN)], None).is_err() {}
    }
    0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;
    use std::{fs, thread};

    use rustix::process::{Pid, Signal, kill_process};

    use super::{NAME, spawn_memory_holder};

    #[cfg(target_env = "gnu")]
    #[test]
    fn large_allocations_use_mmap_even_after_a_larger_one_was_freed() {
        super::pin_mmap_threshold();
        drop(std::hint::black_box(vec![1u8; 16 << 20]));
        // The first allocations may reuse free space from earlier tests in this thread's heap, which is at most 64 MiB.
        let blocks: Vec<_> = (0..300).map(|_| std::hint::black_box(Vec::<u8>::with_capacity(256 * 1024))).collect();
        // An mmapped block starts two words of allocator header after a page boundary.
        let offsets: Vec<_> = blocks.iter().rev().take(8).map(|block| block.as_ptr().addr() % 4096).collect();
        assert_eq!(offsets, [2 * size_of::<usize>(); 8]);
    }

    #[test]
    fn the_memory_holder_closes_inherited_files() {
        let process = spawn_memory_holder().expect("a process");
        let is_named = || fs::read(format!("/proc/{process}/comm")).is_ok_and(|name| name.starts_with(NAME.to_bytes()));
        let files = || fs::read_dir(format!("/proc/{process}/fd")).map_or(usize::MAX, Iterator::count);
        // The helper process's only open file is the pidfd of the test process.
        let is_ready = (0..3000).any(|_| {
            (is_named() && files() == 1) || {
                thread::sleep(Duration::from_millis(10));
                false
            }
        });
        assert!(is_ready, "{} files", files());
        kill_process(Pid::from_raw(process).expect("an id"), Signal::KILL).expect("it is there");
    }
}
