//! `std::sync::mpsc`. In a simulation, calls that would block yield to the scheduler instead.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, TrySendError};
pub use std::sync::mpsc::{RecvError, RecvTimeoutError, SendError, Sender, TryRecvError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{is_running, scheduler};

#[must_use]
pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let (sender, inner) = mpsc::channel();
    (sender, Receiver { inner, is_waiting: Arc::default() })
}

#[must_use]
pub fn sync_channel<T>(bound: usize) -> (SyncSender<T>, Receiver<T>) {
    // A coroutine never blocks in the real channel, so a rendezvous needs a buffer, which is used only while the receiver waits.
    let is_rendezvous = bound == 0 && is_running();
    let (sender, inner) = mpsc::sync_channel(bound + usize::from(is_rendezvous));
    let is_waiting = Arc::default();
    let rendezvous = if is_rendezvous { Arc::downgrade(&is_waiting) } else { Weak::new() };
    (SyncSender { inner: sender, rendezvous }, Receiver { inner, is_waiting })
}

pub struct SyncSender<T> {
    inner: mpsc::SyncSender<T>,
    /// Whether the receiver of a simulated rendezvous is waiting.
    rendezvous: Weak<AtomicBool>,
}

impl<T> SyncSender<T> {
    /// Blocks while the channel is full, which panics in a simulated async task.
    pub fn send(&self, mut item: T) -> Result<(), SendError<T>> {
        if !is_running() {
            return self.inner.send(item);
        }
        loop {
            if self.rendezvous.upgrade().is_none_or(|is_waiting| is_waiting.load(Ordering::Relaxed)) {
                match self.inner.try_send(item) {
                    Ok(()) => return Ok(()),
                    Err(TrySendError::Disconnected(item)) => return Err(SendError(item)),
                    Err(TrySendError::Full(refused)) => item = refused,
                }
            }
            scheduler::yield_now();
        }
    }
}

pub struct Receiver<T> {
    inner: mpsc::Receiver<T>,
    is_waiting: Arc<AtomicBool>,
}

impl<T> Receiver<T> {
    pub fn try_recv(&self) -> Result<T, TryRecvError> {
        self.inner.try_recv()
    }

    pub fn recv(&self) -> Result<T, RecvError> {
        self.recv_timeout(Duration::MAX).map_err(|_| RecvError)
    }

    pub fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        if !is_running() {
            return self.inner.recv_timeout(timeout);
        }
        let now = || scheduler::with(|shared| shared.now());
        let until = now().saturating_add(timeout);
        let result = loop {
            match self.try_recv() {
                Ok(item) => break Ok(item),
                Err(TryRecvError::Disconnected) => break Err(RecvTimeoutError::Disconnected),
                Err(TryRecvError::Empty) if now() >= until => break Err(RecvTimeoutError::Timeout),
                Err(TryRecvError::Empty) => {}
            }
            self.is_waiting.store(true, Ordering::Relaxed);
            scheduler::yield_now();
        };
        self.is_waiting.store(false, Ordering::Relaxed);
        result
    }
}

impl<T> fmt::Debug for SyncSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
