//! A bounded pool of threads that runs tasks in the order in which they become ready.
//!
//! All threads share one queue, so a task that computes for long or hangs holds up no other. Tokio's workers cannot promise that,
//! and a simulation could not kill one of its tasks between two awaits.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use async_task::Runnable;
pub use async_task::Task;

use crate::sync::Mutex;
use crate::thread::{self, Thread};

/// Threads start when they are needed, and end with this handle.
pub struct Workers(Arc<Pool>);

struct Pool {
    name: &'static str,
    /// How many threads may run tasks at a time, besides those in [`Workers::block_in_place`].
    size: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    /// The tasks that wait for a thread, and since when.
    ready: VecDeque<(Runnable, Instant)>,
    /// The parked threads, with their numbers.
    idle: Vec<(usize, Thread)>,
    threads: usize,
    blocked: usize,
    /// Whether a thread is on its way to the queue. It calls the next one if tasks remain.
    is_calling: bool,
    is_closed: bool,
}

impl Workers {
    #[must_use]
    pub fn new(name: &'static str, size: usize) -> Self {
        Self(Arc::new(Pool { name, size, queue: Mutex::default() }))
    }

    /// Dropping the handle cancels the task, unless it is detached. A panic of the task continues where the handle is awaited.
    pub fn spawn<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> Task<T> {
        let pool = Arc::clone(&self.0);
        let schedule = move |runnable| pool.change(|queue| queue.ready.push_back((runnable, Instant::now())));
        let (runnable, task) = async_task::Builder::new().propagate_panic(true).spawn(|()| future, schedule);
        runnable.schedule();
        task
    }

    /// Starts a task that nobody awaits. Its panic ends the process: see [`services`](crate::services).
    pub fn spawn_service(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(crate::services::supervised(name, Box::pin(task))).detach();
    }

    /// Runs blocking code within a task. Another thread stands in meanwhile, so callers must limit how many block at a time.
    pub fn block_in_place<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Blocked<'a>(&'a Pool);

        impl Drop for Blocked<'_> {
            fn drop(&mut self) {
                self.0.queue.lock().blocked -= 1;
            }
        }

        self.0.change(|queue| queue.blocked += 1);
        let _blocked = Blocked(&self.0);
        work()
    }

    /// How long the first task in the queue has waited for a thread.
    #[must_use]
    pub fn queue_delay(&self) -> Duration {
        self.0.queue.lock().ready.front().map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Lets the tasks that wait for a thread go first. A task that always has work calls this between its steps.
    pub async fn yield_now(&self) {
        let mut is_contended = !self.0.queue.lock().ready.is_empty();
        std::future::poll_fn(|context| {
            if !std::mem::take(&mut is_contended) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        queue.is_closed = true;
        queue.idle.drain(..).for_each(|(_, thread)| thread.unpark());
    }
}

impl Pool {
    /// Changes the queue, and then calls a thread if a task waits and the pool has room.
    fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = self.queue.lock();
        let result = change(&mut queue);
        let has_room = queue.threads - queue.idle.len() < self.size + queue.blocked;
        if queue.ready.is_empty() || queue.is_calling || queue.is_closed || !has_room {
            return result;
        }
        queue.is_calling = true;
        if let Some((_, thread)) = queue.idle.pop() {
            drop(queue);
            thread.unpark();
            return result;
        }
        let (pool, number) = (Arc::clone(self), queue.threads);
        match thread::Builder::new().name(format!("{}-{number}", self.name)).spawn(move || pool.work(number)) {
            Ok(_detached) => queue.threads += 1,
            // The threads that exist run the task, or the next call tries again.
            Err(_) => queue.is_calling = false,
        }
        result
    }

    fn work(self: Arc<Self>, number: usize) {
        let mut was_called = true;
        loop {
            let (runnable, is_closed) = self.change(|queue| {
                queue.is_calling &= !was_called;
                let runnable = queue.ready.pop_front();
                if runnable.is_none() && !queue.is_closed {
                    queue.idle.push((number, thread::current()));
                }
                (runnable, queue.is_closed)
            });
            was_called = runnable.is_none();
            match runnable {
                Some((runnable, _)) => drop(runnable.run()),
                None if is_closed => return,
                None => {
                    while self.queue.lock().idle.iter().any(|(idle, _)| *idle == number) {
                        thread::park();
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::mpsc::channel;

    use super::*;
    use crate::task::{block_on, sleep};

    #[test]
    fn many_tasks_share_few_threads_and_one_that_hangs_holds_up_none() {
        let (workers, (release, released)) = (Workers::new("test", 3), channel::<()>());
        let hung = workers.spawn(async move { released.recv() });
        let run = || async {
            sleep(Duration::from_millis(1)).await;
            std::thread::current().name().map(str::to_owned)
        };
        let tasks: Vec<_> = (0..500).map(|_| workers.spawn(run())).collect();
        let names: BTreeSet<_> = tasks.into_iter().filter_map(block_on).collect();
        assert!(names.iter().all(|name| ["test-0", "test-1", "test-2"].contains(&name.as_str())), "{names:?}");
        release.send(()).unwrap();
        block_on(hung).unwrap();
    }

    #[test]
    fn the_queue_delay_lasts_while_a_task_waits_for_a_thread() {
        let (workers, (release, released)) = (Workers::new("test", 1), channel::<()>());
        let tasks = [workers.spawn(async move { _ = released.recv() }), workers.spawn(async {})];
        while workers.queue_delay().is_zero() {}
        drop(release);
        tasks.into_iter().for_each(block_on);
        assert_eq!(workers.queue_delay(), Duration::ZERO);
    }

    #[test]
    fn a_blocked_thread_is_replaced() {
        let (workers, (release, released)) = (Arc::new(Workers::new("test", 1)), channel());
        let shared = Arc::clone(&workers);
        let blocked = workers.spawn(async move { shared.block_in_place(|| released.recv()) });
        workers.spawn(async move { release.send(7) }).detach();
        assert_eq!(block_on(blocked), Ok(7));
    }

    #[test]
    fn a_panic_reaches_the_owner_of_the_task_and_the_thread_goes_on() {
        let workers = Workers::new("test", 1);
        let task = workers.spawn(async { panic!("in a task") });
        assert!(catch_unwind(AssertUnwindSafe(|| block_on(task))).is_err());
        assert_eq!(block_on(workers.spawn(async { 7 })), 7);
    }
}
