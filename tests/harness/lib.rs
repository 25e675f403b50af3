//! The harness for tests that need a real Kafka and real node processes.
//!
//! [`broker`] runs Kafka, [`records`] writes and reads topics, and [`cluster`] adds assertions to the local cluster of
//! `hotspare-validation`. Errors panic with diagnostics. Each child process has a watchdog that kills the child when the test
//! process exits, even by SIGKILL.
//!
//! `HOTSPARE_TEST_KEEP=1` keeps the configurations and logs of clusters. `HOTSPARE_TEST_NODE` selects another node executable.
#![allow(clippy::print_stderr, reason = "failed tests print diagnostics")]

pub mod alertmanager;
pub mod broker;
pub mod brokers;
pub mod clock;
pub mod cluster;
pub mod collector;
mod deliveries;
pub mod disk;
pub mod network;
pub mod node;
pub mod webhook;
pub mod ports {
    pub use hotspare_os::port::Port;
}
pub mod records;
pub mod relay;
pub mod verdict;
pub mod workload;

use std::time::{Duration, Instant};

pub use hotspare_drill::local::{tail_of, unique_name};
pub use hotspare_types::testing::{budget, skip};

/// A timeout that is generous enough for a busy machine.
pub const WITHIN: Duration = Duration::from_secs(90);
/// Polls become rarer during a wait. Otherwise waiting tests take the processor from what they wait for.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(150);

/// Polls until `check` returns a value. Panics after `within`, with `what` in the message.
pub fn wait_until<T>(what: &str, within: Duration, check: impl FnMut() -> Option<T>) -> T {
    wait_until_or_explain(what, within, check, String::new)
}

/// Like [`wait_until`], but appends diagnostics to the panic message.
pub fn wait_until_or_explain<T>(
    what: &str,
    within: Duration,
    mut check: impl FnMut() -> Option<T>,
    explain: impl FnOnce() -> String,
) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        if start.elapsed() >= within {
            panic!("timed out after {} ms waiting until {what}\n{}", start.elapsed().as_millis(), explain());
        }
        std::thread::sleep((start.elapsed() / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
    }
}

/// The failpoints that get real processes: every third, or all in `tests/run long`. The simulation always sweeps all.
pub fn sample_of<T>(points: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    points.into_iter().step_by(budget(3, 1))
}

/// The path of the `hotspare` program that Cargo built with the running test.
pub fn program() -> String {
    let test = std::env::current_exe().expect("the path of the test");
    test.parent().expect("the test is in deps/").with_file_name("hotspare").display().to_string()
}

/// The path of a released program. Skips the test if there are no releases.
pub fn release(commit: &str) -> Option<String> {
    let Some(folder) = std::env::var_os("HOTSPARE_TEST_RELEASES") else {
        skip(
            &format!("a test with release {commit}"),
            "HOTSPARE_TEST_RELEASES is not set; tests/releases prints a value",
        );
        return None;
    };
    let folder = hotspare_types::testing::repository_root().join(folder);
    let old = folder.join(commit).join("hotspare");
    assert!(old.is_file(), "the released program {} is missing", old.display());
    Some(old.display().to_string())
}
