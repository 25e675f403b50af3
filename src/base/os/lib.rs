//! Operating system services: threads, tasks, channels, sockets, locks, atomic files and failpoints. Linux only.
//!
//! Threads, channels and sockets are re-exports of std and tokio. The `simulation` feature wraps them, so that a thread can
//! run a simulation instead. Clocks and random numbers need no wrapper, because the simulation overrides `clock_gettime` and
//! `getrandom`.
//!
//! ```text
//! caller --> thread, mpsc, net, disk, spawn_blocking --+--> std and tokio
//!                                                      +--> simulation/scheduler.rs: one thread, a virtual clock, a seed
//! ```
//!
//! Begin with [`services`], which starts the tasks and threads of a node. If one of them panics, the process ends.
//! A node that lacks a task would look healthy and stand still, whereas a dead process causes a failover.
//!
//! - [`workers`] is a bounded pool of threads with one queue, so a task that computes for long holds up no other task.
//! - [`task`] has timers and blocking waits for futures that run outside of tokio.
//! - [`atomic_file`] replaces a file: it writes a temporary file, syncs it, renames it, and syncs the folder.
//! - [`private_files`] keeps other users away from what a process writes.
//! - [`port`] reserves a port for a node that has yet to start.
//! - [`log_sink`] writes standard error on its own thread, so a stalled reader only costs log lines.
//! - [`failpoints`] names the points at which a test kills, freezes or disturbs the process.
//! - [`sync`] has locks without poisoning. [`tls`] has the cryptography provider of the TLS connections.
//!
//! `docs/internals/simulation.md` describes the simulation.

#[cfg(not(target_os = "linux"))]
compile_error!("hotspare needs Linux. On other systems, use a Linux virtual machine or container.");

pub mod atomic_file;
pub mod failpoints;
pub mod log_sink;
pub mod port;
pub mod private_files;
pub mod services;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod task;
pub mod tls;
pub mod workers;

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

/// The address to bind for a configured one. `[::]` stands for all addresses, also on a kernel without IPv6.
#[must_use]
pub fn listen_address(configured: &str) -> String {
    let lacks_ipv6 =
        |error: std::io::Error| error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error());
    match configured.strip_prefix("[::]:") {
        Some(port) if std::net::UdpSocket::bind("[::]:0").is_err_and(lacks_ipv6) => format!("0.0.0.0:{port}"),
        _ => configured.to_owned(),
    }
}

/// Unix time in milliseconds. The clock may jump, so correctness must not depend on it.
#[must_use]
pub fn wall_clock_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX))
}
