//! `std::thread`, or coroutines in a simulation.

use std::any::Any;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::{Number, is_running, scheduler};
use crate::sync::Mutex;

#[derive(Debug, Default)]
pub struct Builder {
    name: Option<String>,
}

impl Builder {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn name(self, name: String) -> Self {
        Self { name: Some(name) }
    }

    pub fn spawn<T: Send + 'static>(self, body: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
        if !is_running() {
            let builder = self.name.into_iter().fold(std::thread::Builder::new(), std::thread::Builder::name);
            return builder.spawn(body).map(JoinHandle::Real);
        }
        let result = Arc::new(Mutex::new(None));
        let told = Arc::clone(&result);
        let number = scheduler::spawn(self.name.unwrap_or_default(), move || {
            let value = body();
            *told.lock() = Some(value);
        });
        Ok(JoinHandle::Simulated { number, result })
    }
}

pub fn spawn<T: Send + 'static>(body: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    Builder::new().spawn(body).expect("cannot spawn a thread")
}

pub fn sleep(time: Duration) {
    if is_running() { scheduler::pause(time) } else { std::thread::sleep(time) }
}

#[derive(Debug)]
pub enum Thread {
    Real(std::thread::Thread),
    /// An async task of tokio has no number, and must not park.
    Simulated(Option<Number>),
}

impl Thread {
    pub fn unpark(&self) {
        match self {
            Self::Real(thread) => thread.unpark(),
            Self::Simulated(number) => number.iter().copied().for_each(scheduler::unpark),
        }
    }
}

#[must_use]
pub fn current() -> Thread {
    if is_running() { Thread::Simulated(scheduler::current()) } else { Thread::Real(std::thread::current()) }
}

pub fn park() {
    if is_running() { scheduler::park() } else { std::thread::park() }
}

#[derive(Debug)]
pub enum JoinHandle<T> {
    Real(std::thread::JoinHandle<T>),
    Simulated { number: Number, result: Arc<Mutex<Option<T>>> },
}

impl<T> JoinHandle<T> {
    /// Waits for the thread. A simulated caller that cannot yield runs the thread to completion instead.
    pub fn join(self) -> Result<T, Box<dyn Any + Send>> {
        match self {
            Self::Real(thread) => thread.join(),
            Self::Simulated { number, result } => {
                scheduler::finish(number);
                result.lock().take().ok_or_else(|| Box::new("panicked") as Box<dyn Any + Send>)
            }
        }
    }
}
