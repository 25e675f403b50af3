//! The bounded channel of `std::sync::mpsc`. In a simulation, calls that would block yield to the scheduler instead.

use std::fmt;
use std::sync::mpsc::{self, RecvError, SendError, TryRecvError, TrySendError};

use super::{is_running, scheduler};

/// `bound` must not be 0: a coroutine never blocks in the real channel, so there would be no rendezvous.
#[must_use]
pub fn sync_channel<T>(bound: usize) -> (SyncSender<T>, Receiver<T>) {
    let (sender, receiver) = mpsc::sync_channel(bound);
    (SyncSender(sender), Receiver(receiver))
}

pub struct SyncSender<T>(mpsc::SyncSender<T>);

impl<T> SyncSender<T> {
    /// Blocks while the channel is full, which panics in a simulated async task.
    pub fn send(&self, mut item: T) -> Result<(), SendError<T>> {
        while is_running() {
            match self.0.try_send(item) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Disconnected(item)) => return Err(SendError(item)),
                Err(TrySendError::Full(refused)) => item = refused,
            }
            scheduler::yield_now();
        }
        self.0.send(item)
    }
}

impl<T> fmt::Debug for SyncSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

pub struct Receiver<T>(mpsc::Receiver<T>);

impl<T> Receiver<T> {
    pub fn try_recv(&self) -> Result<T, TryRecvError> {
        self.0.try_recv()
    }

    pub fn recv(&self) -> Result<T, RecvError> {
        while is_running() {
            match self.try_recv() {
                Err(TryRecvError::Empty) => scheduler::yield_now(),
                received => return received.map_err(|_| RecvError),
            }
        }
        self.0.recv()
    }
}
