//! Measures how long partitions wait for a worker thread, so that an active on an overloaded node does not count as stuck.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hotspare_types::RecentMax;

use super::RECENT_PERIOD;

/// An active queues for a thread when its input arrives, when its commit ends, and when it yields.
const WAITS_PER_LOOP: u32 = 3;

/// The delay grows only when a task yields or resumes. If all threads hang, the actives are therefore still reported as stuck.
#[derive(Debug)]
pub(crate) struct QueueDelay {
    /// When each waiting task yielded, oldest first.
    waiting: VecDeque<Instant>,
    longest: RecentMax<Instant>,
}

impl Default for QueueDelay {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), longest: RecentMax::new(RECENT_PERIOD, Instant::now()) }
    }
}

impl QueueDelay {
    pub(crate) fn on_yield(&mut self, now: Instant) {
        self.waiting.push_back(now);
        self.longest.record(now, now - self.waiting[0]);
    }

    pub(crate) fn on_resume(&mut self, now: Instant) {
        self.longest.record(now, now - self.waiting.pop_front().unwrap_or(now));
    }

    /// The time since `looped_at`, less the time that a loop may have spent in the queue.
    pub(super) fn loop_age(&self, looped_at: Instant, now: Instant) -> Duration {
        (now - looped_at).saturating_sub(WAITS_PER_LOOP * self.longest.get(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_behind_other_partitions_does_not_age_a_loop_but_hung_threads_do() {
        let (mut queue, begin) = (QueueDelay::default(), Instant::now());
        let at = |ms| begin + Duration::from_millis(ms);
        queue.on_yield(begin);
        assert_eq!(queue.loop_age(begin, at(2_000)).as_millis(), 2_000);
        (1..=200).for_each(|restore| queue.on_yield(at(10 * restore)));
        assert_eq!(queue.loop_age(begin, at(2_000)).as_millis(), 0);
        (0..=200).for_each(|_| queue.on_resume(at(2_000)));
        assert_eq!(queue.loop_age(at(30_000), at(31_000)).as_millis(), 1_000);
    }
}
