//! The timers of simulated tasks that run outside of tokio.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::{HostId, Number, SHARED, with};

#[derive(Default)]
pub(super) struct Timers {
    wakers: BTreeMap<(Duration, Number), (Option<HostId>, Waker)>,
    made: Number,
}

impl Timers {
    /// The tasks of a killed process never wake, and run no destructors.
    pub(super) fn forget(&mut self, host: HostId) {
        self.wakers.extract_if(.., |_, (owner, _)| *owner == Some(host)).for_each(std::mem::forget);
    }

    /// The caller wakes each on its host and outside of [`with`], because waking may start a thread.
    pub(super) fn take_due(&mut self, now: Duration) -> impl Iterator<Item = (Option<HostId>, Waker)> + use<> {
        let later = self.wakers.split_off(&(now, Number::MAX));
        std::mem::replace(&mut self.wakers, later).into_values()
    }
}

/// Holds the deadline and the number of a timer.
pub(crate) struct Sleep((Duration, Number));

impl Sleep {
    pub(crate) fn new(time: Duration) -> Self {
        with(|shared| {
            shared.timers.made += 1;
            Self((shared.now.saturating_add(time), shared.timers.made))
        })
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if with(|shared| shared.now) >= self.0.0 {
            return Poll::Ready(());
        }
        drop(with(|shared| shared.timers.wakers.insert(self.0, (shared.current, context.waker().clone()))));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        drop(SHARED.try_with(|shared| shared.borrow_mut().as_mut()?.timers.wakers.remove(&self.0)));
    }
}
