//! Simulates a network partition between this process and all brokers, for drills.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_os::sync::Mutex;
use hotspare_os::task;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

static IS_CUT: AtomicBool = AtomicBool::new(false);
static UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

/// Blocks all Kafka traffic for this long. A zero duration unblocks it.
pub fn cut(duration: Duration) {
    *UNTIL.lock() = Some(Instant::now() + duration);
    IS_CUT.store(true, Ordering::Release);
}

/// Whether a drill is blocking Kafka traffic. Costs one atomic load while no drill is running.
fn is_cut() -> bool {
    if !IS_CUT.load(Ordering::Acquire) {
        return false;
    }
    // Hold the lock over the store, which could otherwise end a cut that has just begun.
    let until = UNTIL.lock();
    let is_cut = until.is_some_and(|until| until > Instant::now());
    IS_CUT.store(is_cut, Ordering::Release);
    is_cut
}

/// Waits until the simulated network partition ends.
pub(super) async fn wait() {
    while is_cut() {
        task::sleep(POLL_INTERVAL).await;
    }
}
