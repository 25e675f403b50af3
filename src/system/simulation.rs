//! A deterministic simulation of hosts. One OS thread runs everything on a virtual clock, in an order derived from a
//! seed.
//!
//! Each host runs one process with its own tokio runtime. Its threads are coroutines that yield whenever they would
//! block. Nothing runs concurrently, so the same seed gives the same [`Simulation::trace`]. A crashed process is
//! dropped without unwinding, as by SIGKILL.
//!
//! An OS process runs only one simulation, because tokio and std assign process-wide ids.

mod interpose;
mod scheduler;

pub mod disk;
pub mod faults;
pub mod mpsc;
pub mod net;
pub mod seeds;
pub mod thread;

use std::{fmt, io};

pub use scheduler::network::Cut;
pub use scheduler::{Crash, HostId, Simulation, kill_here};

/// The sequential id of a simulated thread, process or connection.
type Number = u64;

/// Replaces tokio's `spawn_blocking` and runs the closure inline. The closure must block only on disk IO.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> std::future::Ready<Result<T, Never>> {
    std::future::ready(Ok(work()))
}

/// The error type of [`spawn_blocking`], which cannot fail.
#[derive(Debug, Clone, Copy)]
pub enum Never {}

impl fmt::Display for Never {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

impl std::error::Error for Never {}

impl From<Never> for io::Error {
    fn from(never: Never) -> Self {
        match never {}
    }
}
