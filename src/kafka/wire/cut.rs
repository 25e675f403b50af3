//! Simulates a network partition between this process and all brokers, for drills.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

static IS_CUT: AtomicBool = AtomicBool::new(false);
static UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

/// Blocks all Kafka traffic for this long. A zero duration unblocks it.
pub fn cut(duration: Duration) {
    *UNTIL.lock() = Some(Instant::now() + duration);
    IS_CUT.store(true, Ordering::Release);
}

/// Whether a drill is blocking Kafka traffic. Costs one atomic load while no drill is running.
pub(crate) fn is_cut() -> bool {
    if !IS_CUT.load(Ordering::Acquire) {
        return false;
    }
    let until = *UNTIL.lock();
    let is_cut = until.is_some_and(|until| until > Instant::now());
    IS_CUT.store(is_cut, Ordering::Release);
    is_cut
}

/// Waits up to `max` for the simulated network partition to end, and fails if it does not.
pub(crate) fn wait(max: Duration) -> io::Result<()> {
    let begin = Instant::now();
    loop {
        if !is_cut() {
            return Ok(());
        }
        if begin.elapsed() >= max {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(POLL_INTERVAL.min(max));
    }
}
