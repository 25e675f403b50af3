//! Cuts the clients of this process off from all brokers for a while, as a network does that swallows everything. For drills.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;

const LOOK_EVERY: Duration = Duration::from_millis(5);

static IS_CUT: AtomicBool = AtomicBool::new(false);
static UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

/// Cuts for so long from now on; for no time it ends a cut.
pub fn cut(lasts: Duration) {
    *UNTIL.lock() = Some(Instant::now() + lasts);
    IS_CUT.store(true, Ordering::Release);
}

/// Whether the clients are cut off now. While there is no drill, it costs nothing.
pub(super) fn is_cut() -> bool {
    if !IS_CUT.load(Ordering::Acquire) {
        return false;
    }
    let until = *UNTIL.lock();
    let lasts = until.is_some_and(|until| until > Instant::now());
    IS_CUT.store(lasts, Ordering::Release);
    lasts
}

/// Waits as long as the clients are cut off, at most so long.
///
/// # Errors
/// They still are then.
pub(super) fn wait(most: Duration) -> io::Result<()> {
    let begin = Instant::now();
    loop {
        if !is_cut() {
            return Ok(());
        }
        if begin.elapsed() >= most {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(LOOK_EVERY.min(most));
    }
}
