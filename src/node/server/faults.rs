//! Faults that a node injects into itself during a drill. They need no extra privileges, work for PID 1 of a container,
//! and end on their own.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use std::{fs, io};

use hotspare_cluster_core::drill::Fault;
use hotspare_config::sections::DrillSection;
use hotspare_os::services;
use hotspare_os::sync::Mutex;
use hotspare_types::{Epoch, PartitionId, PromotionPoint};
use rustix::process::Signal;

/// The delay before a fault starts, so that the caller receives the response first and knows the fault's time.
const START_DELAY: Duration = Duration::from_millis(100);
/// The exit code that a shell gives for SIGKILL.
const KILLED: i32 = 137;

/// The promotion during which the process must exit, and the point at which it does.
static ARMED: Mutex<Option<(PromotionPoint, PartitionId, Epoch)>> = Mutex::new(None);

/// Schedules the fault and returns the milliseconds until it starts. Fails if drills are disabled or the fault would
/// last too long.
pub(super) fn inject(fault: &Fault, settings: &DrillSection) -> Result<u64, String> {
    if let Some(why) = settings.refusal() {
        return Err(why.to_owned());
    }
    let duration = match *fault {
        Fault::Exit | Fault::Terminate | Fault::Heal => Duration::ZERO,
        Fault::Freeze { for_ms } | Fault::CutKafka { for_ms } | Fault::ExitInPromotion { within_ms: for_ms, .. } => {
            Duration::from_millis(for_ms)
        }
    };
    if duration > Fault::DURATION_MAX {
        return Err(format!(
            "{} s is too long: at most {} s are allowed",
            duration.as_secs(),
            Fault::DURATION_MAX.as_secs()
        ));
    }
    tracing::warn!(?fault, "injecting a fault for a drill");
    let fault = fault.clone();
    let run = move || {
        std::thread::sleep(START_DELAY);
        if let Err(error) = trigger(&fault, duration) {
            tracing::error!(%error, ?fault, "cannot inject the drill's fault");
        }
    };
    let spawned = services::spawn_thread("drill", run);
    spawned.map(|()| u64::try_from(START_DELAY.as_millis()).unwrap_or(u64::MAX)).map_err(|error| error.to_string())
}

fn trigger(fault: &Fault, duration: Duration) -> io::Result<()> {
    match fault {
        Fault::Exit => exit(),
        Fault::Terminate => rustix::process::kill_process(rustix::process::getpid(), Signal::TERM)?,
        Fault::Freeze { .. } => freeze(duration)?,
        Fault::CutKafka { .. } => hotspare_kafka::cut(duration),
        Fault::ExitInPromotion { at, partition, epoch, .. } => {
            *ARMED.lock() = Some((*at, *partition, *epoch));
            std::thread::sleep(duration);
            *ARMED.lock() = None;
        }
        Fault::Heal => {
            hotspare_kafka::cut(Duration::ZERO);
            *ARMED.lock() = None;
        }
    }
    Ok(())
}

pub(super) fn exit_if_armed(point: PromotionPoint, partition: PartitionId, epoch: Epoch) {
    if *ARMED.lock() == Some((point, partition, epoch)) {
        exit();
    }
}

/// Exits immediately, without cleanup. This imitates SIGKILL, which PID 1 of a container cannot send to itself.
#[allow(unsafe_code)]
fn exit() {
    // SAFETY: `_exit` takes no pointers and never returns.
    unsafe { libc::_exit(KILLED) }
}

/// When the freeze ends, in nanoseconds of the monotonic clock.
static FROZEN_UNTIL: AtomicI64 = AtomicI64::new(0);

/// Suspends every thread of this process for the given time. SIGSTOP would need another process to resume this one.
#[allow(unsafe_code)]
fn freeze(duration: Duration) -> io::Result<()> {
    let until = now_ns().saturating_add(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX));
    FROZEN_UNTIL.store(until, Ordering::SeqCst);
    let signal = libc::SIGRTMIN() + 2;
    // SAFETY: all zeros are a valid `sigaction`, and the handler only makes system calls.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = sleep_until_unfrozen as extern "C" fn(libc::c_int) as libc::sighandler_t;
        action.sa_flags = libc::SA_RESTART;
        if libc::sigaction(signal, &raw const action, std::ptr::null_mut()) != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    let (process, this) = (rustix::process::getpid(), rustix::thread::gettid());
    let mut stopped = std::collections::BTreeSet::from([this.as_raw_nonzero().get()]);
    // Repeat until no new thread appears, because a running thread may spawn another.
    loop {
        let threads =
            fs::read_dir("/proc/self/task")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let new: Vec<i32> = threads.filter(|thread| stopped.insert(*thread)).collect();
        if new.is_empty() {
            break;
        }
        for thread in new {
            // SAFETY: `tgkill` takes no pointers, and signalling a thread that has exited is harmless.
            unsafe { libc::syscall(libc::SYS_tgkill, process.as_raw_nonzero().get(), thread, signal) };
        }
    }
    sleep_until_unfrozen(signal);
    Ok(())
}

fn now_ns() -> i64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec.saturating_mul(1_000_000_000).saturating_add(now.tv_nsec)
}

/// The signal handler that sleeps until the freeze ends. It must not lock or allocate.
extern "C" fn sleep_until_unfrozen(_: libc::c_int) {
    loop {
        let left_ns = FROZEN_UNTIL.load(Ordering::SeqCst).saturating_sub(now_ns());
        if left_ns <= 0 {
            return;
        }
        let left = rustix::time::Timespec { tv_sec: left_ns / 1_000_000_000, tv_nsec: left_ns % 1_000_000_000 };
        let _ = rustix::thread::nanosleep(&left);
    }
}
