//! A deterministic simulation of hosts. One OS thread runs everything on a virtual clock, in an order derived from a
//! seed.
//!
//! Each host runs one process with its own tokio runtime. Its threads are coroutines that yield whenever they would
//! block. Nothing runs concurrently, so the same seed gives the same [`Simulation::trace`]. A crashed process is
//! dropped without unwinding, as by SIGKILL.
//!
//! An OS process runs only one simulation, because tokio and std assign process-wide ids. Outside the thread of
//! a simulation, [`disk`], [`mpsc`], [`net`] and [`thread`] pass every call to the real system.

mod scheduler;

pub mod disk;
pub mod faults;
pub mod interpose;
pub mod mpsc;
pub mod net;
pub mod seeds;
pub mod thread;

use interpose::is_running;
use tokio::task::JoinError;

pub use scheduler::network::Cut;
pub(crate) use scheduler::panic_if_due;
pub(crate) use scheduler::timers::Sleep;
pub use scheduler::{Crash, HostId, Simulation, kill_here};

/// The sequential id of a simulated thread, process or connection.
type Number = u64;

/// Wraps tokio's `spawn_blocking`. A simulation runs the closure inline, so it must block only on disk IO.
pub async fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if is_running() { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}
