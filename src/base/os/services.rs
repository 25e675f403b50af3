//! Starts every task and thread of a node, and ends the process when one of them panics.
//!
//! A node without one of its tasks looks healthy and stands still, whereas a dead process is replaced in milliseconds. A task that
//! must run for as long as the node returns [`Infallible`](std::convert::Infallible), so a panic is its only way to end.

use std::any::Any;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::OnceLock;

use futures_util::future::BoxFuture;
use tokio::task::{JoinHandle, JoinSet};

use crate::sync::Mutex;
use crate::{task, thread};

static EXIT: OnceLock<fn(&str) -> !> = OnceLock::new();

/// Sets the function that ends the process with an error. Without one, as in commands and tests, a panic ends only its task.
pub fn exit_on_failure(exit: fn(&str) -> !) {
    EXIT.get_or_init(|| exit);
}

/// Starts a task on the current tokio runtime.
pub fn spawn<T: Send + 'static>(name: &'static str, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(supervised(name, Box::pin(task)))
}

pub fn spawn_on<T: Send + 'static>(
    runtime: &tokio::runtime::Handle,
    name: &'static str,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    runtime.spawn(supervised(name, Box::pin(task)))
}

/// Starts a task of the Kafka client, on [`task::io`].
pub fn spawn_io<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    task::io().spawn(supervised("kafka-client", Box::pin(task)))
}

pub fn spawn_thread(name: &'static str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
    spawn_boxed_thread(name, Box::new(body))
}

fn spawn_boxed_thread(name: &'static str, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    thread::Builder::new().name(name.to_owned()).spawn(move || run("thread", name, body)).map(drop)
}

/// Takes a trait object, so that the runtime's code for a task is compiled once for each `T`, and not for each task.
pub(crate) fn supervised<T>(name: &'static str, mut task: BoxFuture<'static, T>) -> impl Future<Output = T> {
    poll_fn(move |context| run("task", name, || task.as_mut().poll(context)))
}

fn run<T>(kind: &str, name: &str, body: impl FnOnce() -> T) -> T {
    let body = || {
        #[cfg(feature = "simulation")]
        crate::simulation::panic_if_due();
        body()
    };
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|panic| {
        #[cfg(feature = "simulation")]
        if crate::simulation::interpose::is_running() {
            crate::simulation::kill_here();
        }
        match EXIT.get() {
            Some(exit) => exit(&format!("internal error in the {kind} {name}: {}", panic_message(&*panic))),
            None => resume_unwind(panic),
        }
    })
}

#[must_use]
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied()).unwrap_or("a panic")
}

/// Tasks that are stopped together.
pub struct TaskGroup(Mutex<Option<JoinSet<()>>>);

impl Default for TaskGroup {
    fn default() -> Self {
        Self(Mutex::new(Some(JoinSet::new())))
    }
}

impl TaskGroup {
    /// Like [`spawn`]. Does nothing once the group has stopped.
    pub fn spawn<T>(&self, name: &'static str, task: impl Future<Output = T> + Send + 'static) {
        if let Some(tasks) = &mut *self.0.lock() {
            while tasks.try_join_next().is_some() {}
            tasks.spawn(supervised(name, Box::pin(async move { drop(task.await) })));
        }
    }

    /// Cancels all tasks, and waits until they are dropped.
    pub async fn stop(&self) {
        let tasks = self.0.lock().take();
        tasks.unwrap_or_default().shutdown().await;
    }
}
