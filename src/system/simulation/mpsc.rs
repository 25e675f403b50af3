//! `std::sync::mpsc` for simulated threads.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
pub use std::sync::mpsc::{RecvError, RecvTimeoutError, SendError, TryRecvError};
use std::time::Duration;

use super::scheduler;
use crate::sync::{Mutex, MutexGuard};

struct Queue<T> {
    items: VecDeque<T>,
    /// The capacity; `None` if unbounded.
    bound: Option<usize>,
    /// Whether a receiver is waiting. Only then does a rendezvous channel accept an item.
    awaited: bool,
    senders: usize,
    has_receiver: bool,
}

type Shared<T> = Arc<Mutex<Queue<T>>>;

fn lock<T>(queue: &Shared<T>) -> MutexGuard<'_, Queue<T>> {
    queue.lock()
}

fn make<T>(bound: Option<usize>) -> Shared<T> {
    Arc::new(Mutex::new(Queue { items: VecDeque::new(), bound, awaited: false, senders: 1, has_receiver: true }))
}

#[must_use]
pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let queue = make(None);
    (Sender(Arc::clone(&queue)), Receiver(queue))
}

#[must_use]
pub fn sync_channel<T>(bound: usize) -> (SyncSender<T>, Receiver<T>) {
    let queue = make(Some(bound));
    (SyncSender(Arc::clone(&queue)), Receiver(queue))
}

pub struct Sender<T>(Shared<T>);

impl<T> Sender<T> {
    pub fn send(&self, item: T) -> Result<(), SendError<T>> {
        let mut queue = lock(&self.0);
        if !queue.has_receiver {
            return Err(SendError(item));
        }
        queue.items.push_back(item);
        Ok(())
    }
}

pub struct SyncSender<T>(Shared<T>);

impl<T> SyncSender<T> {
    /// Blocks while the channel is full, which panics outside a simulated thread.
    pub fn send(&self, item: T) -> Result<(), SendError<T>> {
        loop {
            let mut queue = lock(&self.0);
            if !queue.has_receiver {
                return Err(SendError(item));
            }
            let room = queue.bound.unwrap_or(0) + usize::from(queue.awaited);
            if queue.items.len() < room {
                queue.items.push_back(item);
                return Ok(());
            }
            drop(queue);
            scheduler::yield_now();
        }
    }
}

pub struct Receiver<T>(Shared<T>);

impl<T> Receiver<T> {
    pub fn try_recv(&self) -> Result<T, TryRecvError> {
        let mut queue = lock(&self.0);
        match queue.items.pop_front() {
            Some(item) => Ok(item),
            None if queue.senders == 0 => Err(TryRecvError::Disconnected),
            None => Err(TryRecvError::Empty),
        }
    }

    pub fn recv(&self) -> Result<T, RecvError> {
        self.recv_timeout(Duration::MAX).map_err(|_| RecvError)
    }

    pub fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        let until = scheduler::with(|shared| shared.now()).saturating_add(timeout);
        let result = loop {
            match self.try_recv() {
                Ok(item) => break Ok(item),
                Err(TryRecvError::Disconnected) => break Err(RecvTimeoutError::Disconnected),
                Err(TryRecvError::Empty) if scheduler::with(|shared| shared.now()) >= until => {
                    break Err(RecvTimeoutError::Timeout);
                }
                Err(TryRecvError::Empty) => {}
            }
            lock(&self.0).awaited = true;
            scheduler::yield_now();
        };
        lock(&self.0).awaited = false;
        result
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sender")
    }
}

impl<T> fmt::Debug for SyncSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SyncSender")
    }
}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Receiver")
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        lock(&self.0).senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        lock(&self.0).senders -= 1;
    }
}

impl<T> Drop for SyncSender<T> {
    fn drop(&mut self) {
        lock(&self.0).senders -= 1;
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut queue = lock(&self.0);
        queue.has_receiver = false;
        let left = std::mem::take(&mut queue.items);
        drop(queue);
        drop(left);
    }
}
