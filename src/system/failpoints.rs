//! Named points at which a test kills, freezes or disturbs the process. Armed only where `drill.enabled` allows it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::process::Signal;

/// The variable that arms them: `name=action[@n][;…]`; the action happens at the n-th time (default the first).
/// Actions: `kill` (SIGKILL to this process), `stop` (SIGSTOP), `error` (the point fails, where it can), `slow` (every time,
/// 300 ms), `hang` (5 s, once).
pub const VARIABLE: &str = "HOTSPARE_FAILPOINTS";

/// A wish that cannot be understood.
#[derive(Debug, thiserror::Error)]
#[error("{VARIABLE}: \"{0}\" is not name=kill|stop|error|hang[@n] or name=slow")]
pub struct BadFailpoint(String);

/// The variable by which a process pretends to be of another version, where `drill.enabled` allows it:
/// `version=0.9.0;format_level=4`, both or one.
pub const PRETEND: &str = "HOTSPARE_PRETEND";

/// What a process pretends to be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pretended {
    /// Its version.
    pub version: Option<String>,
    /// The newest level of formats that it knows.
    pub format_level: Option<u32>,
}

impl Pretended {
    /// Reads the text of [`PRETEND`].
    ///
    /// # Errors
    /// A part of the text is not understood.
    pub fn parse(text: &str) -> Result<Self, BadPretence> {
        let mut pretended = Self::default();
        for part in text.split(';').filter(|part| !part.trim().is_empty()) {
            let bad = || BadPretence(part.to_owned());
            match part.trim().split_once('=').ok_or_else(bad)? {
                ("version", version) => pretended.version = Some(version.to_owned()),
                ("format_level", level) => pretended.format_level = Some(level.parse().map_err(|_| bad())?),
                _ => return Err(bad()),
            }
        }
        Ok(pretended)
    }
}

/// A pretence that cannot be understood.
#[derive(Debug, thiserror::Error)]
#[error("{PRETEND}: \"{0}\" is neither version=TEXT nor format_level=NUMBER")]
pub struct BadPretence(String);

static ARMED: AtomicBool = AtomicBool::new(false);

/// Whether any point was armed: to be asked first where looking at the list of them would cost too much.
#[must_use]
pub fn are_armed() -> bool {
    ARMED.load(Ordering::Relaxed)
}

/// Arms what the text names.
///
/// # Errors
/// A part of the text is not understood; nothing after it is armed.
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
            "hang" => {
                fail::cfg(name, &format!("{}*off->1*sleep(5000)->off", nth.saturating_sub(1))).map_err(|_| bad())?;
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
                end_or_freeze_here(signal);
            }
        };
        fail::cfg_callback(name, act).map_err(|_| bad())?;
    }
    Ok(())
}

/// Sends the signal to this thread: sent to the process, another thread may take it, and this one goes on for a moment.
#[allow(unsafe_code)]
fn end_or_freeze_here(signal: Signal) {
    // SAFETY: takes nothing but a number, and no handler of ours runs for these signals.
    unsafe { libc::raise(signal.as_raw()) };
}
