//! `std::thread` for simulated processes.

use std::any::Any;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::{Number, scheduler};
use crate::sync::Mutex;

#[derive(Debug, Default)]
pub struct Builder {
    name: String,
}

impl Builder {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn name(self, name: String) -> Self {
        Self { name }
    }

    pub fn spawn<T: Send + 'static>(self, body: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
        let result = Arc::new(Mutex::new(None));
        let told = Arc::clone(&result);
        let number = scheduler::spawn(self.name, move || {
            let value = body();
            *told.lock() = Some(value);
        });
        Ok(JoinHandle { number, result })
    }
}

pub fn spawn<T: Send + 'static>(body: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    Builder::new().spawn(body).expect("a simulated thread always starts")
}

pub fn sleep(time: Duration) {
    scheduler::pause(time);
}

#[derive(Debug)]
pub struct JoinHandle<T> {
    number: Number,
    result: Arc<Mutex<Option<T>>>,
}

impl<T> JoinHandle<T> {
    /// Waits for the thread. A caller that cannot yield runs the thread to completion instead.
    pub fn join(self) -> Result<T, Box<dyn Any + Send>> {
        scheduler::finish(self.number);
        let result = self.result.lock().take();
        result.ok_or_else(|| Box::new("panicked") as Box<dyn Any + Send>)
    }
}
