//! Named points at which a test kills, freezes or disturbs the process. Armed only where `drill.enabled` allows it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::Signal;

/// The environment variable that arms failpoints: `name=action[@n][;…]`. The action fires at the nth hit, by default
/// the first. Actions are `kill` (SIGKILL), `stop` (SIGSTOP), `error`, `slow` (300 ms at every hit) and `hang` (5 s; with
/// `@n`, at every nth hit). `stall` is a `hang` of 16 s, which outlasts Kafka's own timeouts.
pub const VARIABLE: &str = "HOTSPARE_FAILPOINTS";

#[derive(Debug, thiserror::Error)]
#[error("{VARIABLE}: \"{0}\" is not name=kill|stop|error|hang|stall[@n] or name=slow")]
pub struct BadFailpoint(String);

/// The environment variable that makes a node report another version or format level: `version=0.9.0;format_level=4`.
/// Requires `drill.enabled`.
pub const PRETEND: &str = "HOTSPARE_PRETEND";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VersionOverride {
    pub version: Option<String>,
    pub format_level: Option<u32>,
}

impl VersionOverride {
    /// Parses the value of [`PRETEND`].
    pub fn parse(text: &str) -> Result<Self, BadVersionOverride> {
        let mut pretended = Self::default();
        for part in text.split(';').filter(|part| !part.trim().is_empty()) {
            let bad = || BadVersionOverride(part.to_owned());
            match part.trim().split_once('=').ok_or_else(bad)? {
                ("version", version) => pretended.version = Some(version.to_owned()),
                ("format_level", level) => pretended.format_level = Some(level.parse().map_err(|_| bad())?),
                _ => return Err(bad()),
            }
        }
        Ok(pretended)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{PRETEND}: \"{0}\" is neither version=TEXT nor format_level=NUMBER")]
pub struct BadVersionOverride(String);

static ARMED: AtomicBool = AtomicBool::new(false);

/// A cheap check that lets hot paths skip the failpoint lookup.
#[must_use]
#[inline]
pub fn are_armed() -> bool {
    ARMED.load(Ordering::Relaxed)
}

/// Arms the failpoints in a value of [`VARIABLE`], and stops at the first invalid entry.
pub fn arm(text: &str) -> Result<(), BadFailpoint> {
    for part in text.split(';').filter(|part| !part.trim().is_empty()) {
        ARMED.store(true, Ordering::Relaxed);
        let bad = || BadFailpoint(part.to_owned());
        let (name, action) = part.trim().split_once('=').ok_or_else(bad)?;
        let (action, nth) = match action.split_once('@') {
            Some((action, nth)) => (action, nth.parse().map_err(|_| bad())?),
            None => (action, 1_u64),
        };
        let signal = match action {
            "kill" => Signal::KILL,
            "stop" => Signal::STOP,
            "slow" => {
                fail::cfg(name, "sleep(300)").map_err(|_| bad())?;
                continue;
            }
            "hang" | "stall" => {
                let time = Duration::from_secs(if action == "hang" { 5 } else { 16 });
                let hits = AtomicU64::new(0);
                let act = move || {
                    let hit = hits.fetch_add(1, Ordering::Relaxed) + 1;
                    if hit == nth || (nth > 1 && hit.is_multiple_of(nth)) {
                        std::thread::sleep(time);
                    }
                };
                fail::cfg_callback(name, act).map_err(|_| bad())?;
                continue;
            }
            "error" => {
                fail::cfg(name, &format!("{}*off->1*return", nth.saturating_sub(1))).map_err(|_| bad())?;
                continue;
            }
            _ => return Err(bad()),
        };
        let hits = AtomicU64::new(0);
        let act = move || {
            if hits.fetch_add(1, Ordering::Relaxed) + 1 == nth {
                crate::log_sink::LogSink::drain();
                raise(signal);
            }
        };
        fail::cfg_callback(name, act).map_err(|_| bad())?;
    }
    Ok(())
}

/// Signals this thread. If the signal went to the process, this thread could run past the failpoint for a moment.
#[allow(unsafe_code)]
fn raise(signal: Signal) {
    // SAFETY: `raise` takes no pointers, and SIGKILL and SIGSTOP have no handlers.
    unsafe { libc::raise(signal.as_raw()) };
}
