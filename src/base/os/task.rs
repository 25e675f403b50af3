//! Timers and blocking waits for futures that run outside of tokio, on [`Workers`](crate::workers::Workers) or on a plain thread.

use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::thread::{self, Thread};

/// Name lookups and logins block. Each broker has at most one at a time.
const BLOCKING_THREADS_MAX: usize = 8;

/// The runtime for timers and for the connections to Kafka. It is apart from the node's, so that data never delays a heartbeat.
pub fn io() -> &'static Handle {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        let mut builder = Builder::new_multi_thread();
        builder.enable_all().thread_name("io").worker_threads((cores() / 4).clamp(1, 2));
        builder.max_blocking_threads(BLOCKING_THREADS_MAX).thread_keep_alive(Duration::from_secs(1));
        builder.build().expect("cannot spawn a thread")
    });
    RUNTIME.handle()
}

/// The number of processors. A simulation sees the same on every machine.
#[must_use]
pub fn cores() -> usize {
    #[cfg(feature = "simulation")]
    if crate::simulation::interpose::is_running() {
        return 1;
    }
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns at once if the time is zero.
pub async fn sleep(time: Duration) {
    if time.is_zero() {
        return;
    }
    #[cfg(feature = "simulation")]
    if crate::simulation::interpose::is_running() {
        return crate::simulation::Sleep::new(time).await;
    }
    let sleep = {
        let _context = io().enter();
        tokio::time::sleep(time)
    };
    sleep.await;
}

/// Drops the future and returns `None` unless it completes in time. The future is polled at least once.
pub async fn timeout<T>(time: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = future => Some(output),
        () = sleep(time) => None,
    }
}

/// Blocks this thread until the future completes.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // The budget of a calling tokio task would never be refilled.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
