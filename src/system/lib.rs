//! What the program takes from the operating system, where a simulation has to take its place: threads, channels between
//! them, work that blocks, sockets. All of it has the names and the ways of the standard library and of tokio, which it is
//! unless the feature `simulation` is on.
//!
//! Clocks and random numbers need no names here: the simulation brings its own `clock_gettime` and `getrandom`.

pub mod atomic_file;
pub mod failpoints;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod tls;

/// Locks without poisoning: a thread that panics must not take the status and the metrics down with it.
pub mod sync {
    pub use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
}

#[cfg(not(feature = "simulation"))]
pub mod disk;

#[cfg(not(feature = "simulation"))]
pub use std::{sync::mpsc, thread};

#[cfg(feature = "simulation")]
pub use simulation::{disk, mpsc, net, spawn_blocking, thread};
#[cfg(not(feature = "simulation"))]
pub use tokio::{net, task::spawn_blocking};

/// Milliseconds since 1970 by this machine's clock, which may jump: nothing that has to be exact rests on it.
#[must_use]
pub fn wall_clock_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX))
}
