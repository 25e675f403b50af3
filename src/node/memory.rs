//! The memory of a node's process, as the kernel and the allocator see it.
#![allow(unsafe_code)]

use std::ffi::c_void;
use std::mem::MaybeUninit;
use std::{io, ptr};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

/// It calls nothing but the kernel.
const STACK_BYTES: usize = 64 * 1024;
/// In the list of processes.
const NAME: &std::ffi::CStr = c"hotspare-memory";

/// Pieces of this size or more are large.
#[cfg(target_env = "gnu")]
const LARGE_BYTES: i32 = 128 * 1024;

/// Has the allocator get each large piece from the kernel alone, so that it goes back there as soon as it is free.
///
/// glibc begins like this, but after the first such piece was freed it cuts the next ones, of up to 32 MB, out of its heaps. The copy of a
/// state for a checkpoint then leaves holes between small pieces that stay: a third of the memory of a node with 2,000,000 windows.
pub fn give_back_large_pieces() {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: it sets a number in the allocator, under the lock of that.
        let is_set = unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BYTES) };
        debug_assert_eq!(is_set, 1);
    }
}

/// Starts a second process that shares the memory, does nothing, and ends right after this one; gives its id. To be called before there
/// are other threads.
///
/// When a process is killed, the kernel takes back its memory before it closes its connections: with 1.7 GB the others hear of the death
/// 100 ms late. Now the memory goes with the second process only.
///
/// # Errors
/// The kernel does not allow it: connections of a killed process are closed later then.
pub fn share_until_the_end() -> io::Result<i32> {
    let stack = Box::leak(vec![0u128; STACK_BYTES / size_of::<u128>()].into_boxed_slice());
    let top = stack.as_mut_ptr_range().end.cast::<c_void>();
    let (mut all, mut before) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    // SAFETY: the stack is never freed, grows down from its end and belongs to nobody else. What the process runs on it touches no memory
    // but that. It takes over that signals are blocked, so none of this program's handlers runs there.
    let process = unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr());
        let this = ptr::without_provenance_mut(libc::getpid().cast_unsigned() as usize);
        let process = libc::clone(outlast, top, libc::CLONE_VM, this);
        libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut());
        process
    };
    if process < 0 { Err(io::Error::last_os_error()) } else { Ok(process) }
}

/// What the second process does: it holds no file but one that tells when the first one is gone with all of its threads, and waits for that.
/// (What the kernel tells at a parent's death it tells at that of the thread which was the parent, before other threads let go.)
extern "C" fn outlast(first: *mut c_void) -> libc::c_int {
    // SAFETY: calls of the kernel that take no memory but a constant text.
    unsafe {
        libc::prctl(libc::PR_SET_NAME, NAME.as_ptr());
        libc::syscall(libc::SYS_close_range, 0, libc::c_uint::MAX, 0);
    }
    let first = i32::try_from(first.addr()).ok().and_then(Pid::from_raw);
    // rustix asks the kernel itself: what the C library keeps for each thread belongs to the first process.
    if let Some(Ok(first)) = first.map(|first| pidfd_open(first, PidfdFlags::empty())) {
        while poll(&mut [PollFd::new(&first, PollFlags::IN)], None).is_err() {}
    }
    0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;
    use std::{fs, thread};

    use rustix::process::{Pid, Signal, kill_process};

    use super::{NAME, share_until_the_end};

    #[cfg(target_env = "gnu")]
    #[test]
    fn large_pieces_come_from_the_kernel_after_larger_ones_were_freed() {
        super::give_back_large_pieces();
        drop(std::hint::black_box(vec![1u8; 16 << 20]));
        // The first ones may fit into what earlier tests of this thread's heap have left, which has 64 MiB at most.
        let pieces: Vec<_> = (0..300).map(|_| std::hint::black_box(Vec::<u8>::with_capacity(256 * 1024))).collect();
        // Each begins its own mapping, behind two words of the allocator.
        let begins: Vec<_> = pieces.iter().rev().take(8).map(|piece| piece.as_ptr().addr() % 4096).collect();
        assert_eq!(begins, [2 * size_of::<usize>(); 8]);
    }

    #[test]
    fn the_second_process_holds_no_file_of_the_first() {
        let process = share_until_the_end().expect("a process");
        let is_named = || fs::read(format!("/proc/{process}/comm")).is_ok_and(|name| name.starts_with(NAME.to_bytes()));
        let files = || fs::read_dir(format!("/proc/{process}/fd")).map_or(usize::MAX, Iterator::count);
        // Of this one, whose end it waits for.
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
