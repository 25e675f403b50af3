//! Merges the requests that tasks make at the same time, so that their number follows the brokers and not the partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hotspare_os::services::spawn_io;
use hotspare_os::sync::Mutex;
use hotspare_os::task;
use tokio::sync::oneshot;

/// How long a request collects items while the one before it is in flight. The time doubles whenever it runs out, so that
/// requests do not pile up at a slow broker.
const HOLD_MIN: Duration = Duration::from_millis(10);
const HOLD_MAX: Duration = Duration::from_millis(160);

/// Items with the same key share a request, and all callers get its response.
pub(crate) struct Merger<K, I, R>(Arc<Mutex<BTreeMap<K, Queue<I, R>>>>);

struct Queue<I, R> {
    items: Vec<I>,
    callers: Vec<oneshot::Sender<R>>,
    /// Closed when the newest request has ended.
    newest: Option<oneshot::Receiver<()>>,
    hold: Duration,
}

impl<I, R> Queue<I, R> {
    fn is_idle(&mut self) -> bool {
        let Some(newest) = &mut self.newest else { return false };
        newest.try_recv() == Err(oneshot::error::TryRecvError::Closed)
    }
}

impl<K, I, R> Default for Merger<K, I, R> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Ord + Clone + Send + 'static, I: Send + 'static, R: Clone + Send + 'static> Merger<K, I, R> {
    /// Adds items to the next request. That request is sent after this call, so its response is no older than the call. Only the
    /// first caller's `send` is used.
    pub(crate) fn add<F: Future<Output = R> + Send>(
        &self,
        key: K,
        items: impl IntoIterator<Item = I>,
        send: impl FnOnce(Vec<I>) -> F + Send + 'static,
    ) -> oneshot::Receiver<R> {
        let mut queues = self.0.lock();
        let (caller, response) = oneshot::channel();
        let queue = queues.entry(key.clone()).or_insert_with(|| Queue {
            items: Vec::new(),
            callers: Vec::new(),
            newest: None,
            hold: HOLD_MIN,
        });
        queue.items.extend(items);
        queue.callers.push(caller);
        if queue.callers.len() > 1 {
            return response;
        }
        let queues = Arc::clone(&self.0);
        let (running, ended) = oneshot::channel::<()>();
        let before = queue.newest.replace(ended);
        let hold = queue.hold;
        spawn_io(async move {
            if let Some(before) = before
                && task::timeout(hold, before).await.is_none()
                && let Some(queue) = queues.lock().get_mut(&key)
            {
                queue.hold = (2 * hold).min(HOLD_MAX);
            }
            let take = |queue: &mut Queue<I, R>| (std::mem::take(&mut queue.items), std::mem::take(&mut queue.callers));
            let (items, callers) = queues.lock().get_mut(&key).map(take).unwrap_or_default();
            let response = send(items).await;
            // A caller may have given up.
            callers.into_iter().for_each(|caller| drop(caller.send(response.clone())));
            drop(running);
            let mut queues = queues.lock();
            if queues.get_mut(&key).is_some_and(Queue::is_idle) {
                queues.remove(&key);
            }
        });
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_that_arrive_during_a_request_share_the_next_one() {
        let merger = Merger::<&str, u32, Vec<u32>>::default();
        let (is_sent, was_sent) = oneshot::channel();
        let (release, released) = oneshot::channel::<()>();
        let first = merger.add("broker", [1], async |items| {
            is_sent.send(()).unwrap();
            released.await.unwrap();
            items
        });
        task::block_on(was_sent).unwrap();
        let later: Vec<_> = (2..1_000).map(|item| merger.add("broker", [item], async |items| items)).collect();
        release.send(()).unwrap();
        assert_eq!(task::block_on(first).unwrap(), [1]);
        let mut requests: Vec<_> = later.into_iter().map(|response| task::block_on(response).unwrap()).collect();
        requests.dedup();
        assert!(requests.len() < 100, "{} requests", requests.len());
        assert_eq!(requests.concat(), Vec::from_iter(2..1_000));
    }

    #[test]
    fn unanswered_requests_delay_the_next_ones_more_and_more() {
        let merger = Merger::<&str, u32, ()>::default();
        let holds_ms = [0; 7].map(|item| {
            let (is_sent, was_sent) = oneshot::channel();
            drop(merger.add("broker", [item], async |_| {
                is_sent.send(()).unwrap();
                std::future::pending().await
            }));
            task::block_on(was_sent).unwrap();
            merger.0.lock()["broker"].hold.as_millis()
        });
        assert_eq!(holds_ms, [10, 20, 40, 80, 160, 160, 160]);
    }
}
