//! What the partitions of a node share in order to take turns: threads, and the pace of commits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_os::sync::{Mutex, MutexGuard};
use hotspare_os::task;
use hotspare_os::workers::Workers;
use hotspare_types::RecentMax;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::pacer::{PROMOTIONS_STUCK_AFTER, Pacer};
use crate::status::RECENT_PERIOD;

/// The range of the number of workers, which follows the processors. A few partitions that hang leave enough for the others.
const WORKERS: (usize, usize) = (4, 16);
/// How many restores and reseeds may each block a further thread at a time.
const BLOCKING_MAX: usize = 6;
/// How many checkpoints a node writes at a time, each from a copy of the state.
pub const CHECKPOINTS_MAX: u32 = 4;

pub(crate) type Turn = OwnedSemaphorePermit;

pub struct Scheduler {
    pub(crate) workers: Workers,
    /// The longest recent wait for a thread. It grows only when a task yields, so it does not hide that all threads hang.
    pub(crate) queue_delay: Arc<Mutex<RecentMax<Instant>>>,
    blocking: Semaphore,
    checkpoints: Arc<Semaphore>,
    promotions: Arc<Semaphore>,
    /// Partitions without waiting input queue for a promotion one at a time, so that the others pass them.
    idle_promotions: Semaphore,
    pacer: Mutex<Pacer>,
    started_at: Instant,
}

impl Default for Scheduler {
    fn default() -> Self {
        Self::new(Pacer::default())
    }
}

impl Scheduler {
    #[must_use]
    pub fn new(pacer: Pacer) -> Self {
        Self {
            workers: Workers::new("replica", task::cores().clamp(WORKERS.0, WORKERS.1)),
            queue_delay: Arc::new(Mutex::new(RecentMax::new(RECENT_PERIOD, Instant::now()))),
            blocking: Semaphore::new(BLOCKING_MAX),
            checkpoints: Arc::new(Semaphore::new(CHECKPOINTS_MAX as usize)),
            promotions: Arc::new(Semaphore::new(pacer.promotions_max())),
            idle_promotions: Semaphore::new(1),
            pacer: Mutex::new(pacer),
            started_at: Instant::now(),
        }
    }

    pub(crate) fn pacer(&self) -> MutexGuard<'_, Pacer> {
        self.pacer.lock()
    }

    /// The time until the next multiple of the period. Idle replicas wait for that, so that one wake-up of a thread serves them all.
    pub(crate) fn until_tick(&self, period: Duration) -> Duration {
        let passed = self.started_at.elapsed().as_nanos().checked_rem(period.as_nanos());
        period - Duration::from_nanos_u128(passed.unwrap_or(0))
    }

    /// Lets other partitions run.
    pub(crate) async fn yield_now(&self) {
        self.queue_delay.lock().record(Instant::now(), self.workers.queue_delay());
        self.workers.yield_now().await;
    }

    /// Runs code that waits for the disk or for a peer, without holding up other partitions.
    pub(crate) async fn block<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.blocking.acquire().await;
        self.workers.block_in_place(work)
    }

    /// Permits one checkpoint, unless too many are being written. That also bounds the memory of their copies.
    pub(crate) fn checkpoint_turn(&self, is_memory_tight: bool) -> Option<Turn> {
        let permits = if is_memory_tight { CHECKPOINTS_MAX } else { 1 };
        Arc::clone(&self.checkpoints).try_acquire_many_owned(permits).ok()
    }

    pub(crate) fn are_promotions_queued(&self) -> bool {
        self.promotions.available_permits() == 0
    }

    /// Waits until a promotion may fence. Returns `None` if it is to go ahead without a turn.
    pub(crate) async fn promotion_turn(&self, is_idle: bool) -> Option<Turn> {
        let begin = Instant::now();
        let mut turn = std::pin::pin!(async {
            let _first_idle = if is_idle { self.idle_promotions.acquire().await.ok() } else { None };
            Arc::clone(&self.promotions).acquire_owned().await
        });
        loop {
            let stuck_for = self.pacer().last_progress(begin).elapsed();
            let left = PROMOTIONS_STUCK_AFTER.checked_sub(stuck_for).filter(|left| !left.is_zero())?;
            if let Some(turn) = task::timeout(left, &mut turn).await {
                return turn.ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promotions_with_waiting_input_pass_the_idle_ones() {
        let scheduler = Scheduler { promotions: Arc::new(Semaphore::new(0)), ..Scheduler::default() };
        let order = Mutex::new(Vec::new());
        let promote = async |is_idle| {
            let _turn = scheduler.promotion_turn(is_idle).await;
            order.lock().push(is_idle);
        };
        let release = async { scheduler.promotions.add_permits(1) };
        task::block_on(async { tokio::join!(promote(true), promote(true), promote(false), promote(false), release) });
        assert_eq!(*order.lock(), [true, false, false, true]);
    }
}
