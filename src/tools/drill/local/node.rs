//! A server that runs as a child process and does not outlive its parent.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// With this environment variable, a node asks the kernel to kill it when the thread that started it exits.
const DIE_WITH_PARENT: &str = "HOTSPARE_DIE_WITH_PARENT";

/// A shell script that starts a watchdog and executes the program. The watchdog kills the program if stdin closes before the line
/// `leave` arrives.
const WATCHDOG: &str = r#"exec 3<&0
( (read -r line <&3; [ "$line" = leave ] || kill -KILL $$) >/dev/null 2>&1 & )
exec "$@" </dev/null 3<&-"#;

/// Dropping the node kills its process.
#[derive(Debug)]
pub struct LocalNode {
    pub slot: String,
    pub config: PathBuf,
    /// The log file, which collects stdout and stderr across restarts.
    pub log: PathBuf,
    /// The `host:port` of the HTTP server.
    pub http: String,
    /// Additional environment variables for the next start.
    pub env: BTreeMap<String, String>,
    /// The program and its arguments.
    pub command: Vec<String>,
    child: Option<Child>,
}

impl LocalNode {
    /// A node that will run `program node --config CONFIG`.
    pub fn new(program: &str, slot: &str, config: &Path, log: &Path, http: &str) -> Self {
        Self {
            slot: slot.to_owned(),
            config: config.to_owned(),
            log: log.to_owned(),
            http: http.to_owned(),
            env: BTreeMap::new(),
            command: [program, "node", "--config", &config.to_string_lossy()].map(str::to_owned).into(),
            child: None,
        }
    }

    /// Starts a `hotspare node` that dies with the calling thread. Needs no shell, which the container image lacks.
    pub(crate) fn spawn(&mut self) -> io::Result<()> {
        let (program, arguments) = self.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        self.launch(Command::new(program).args(arguments).env(DIE_WITH_PARENT, "1").stdin(Stdio::null()))
    }

    /// Starts any program under a shell watchdog, which kills the program when this process exits.
    pub fn spawn_with_watchdog(&mut self) -> io::Result<()> {
        self.launch(Command::new("/bin/sh").args(["-c", WATCHDOG, "guard"]).args(&self.command).stdin(Stdio::piped()))
    }

    fn launch(&mut self, command: &mut Command) -> io::Result<()> {
        self.reap();
        let mut log = File::options().create(true).append(true).open(&self.log)?;
        // A setting may be a secret.
        let shown: BTreeMap<_, _> = self.env.iter().filter(|(name, _)| !is_setting_variable(name)).collect();
        writeln!(log, "--- start of {} {shown:?}", self.slot)?;
        // Do not let the child inherit `HOTSPARE_SECTION__KEY` variables, which would override its configuration file.
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(is_setting_variable) {
                command.env_remove(name);
            }
        }
        // A separate process group keeps Ctrl-C from the node, so that the parent controls the shutdown.
        self.child = Some(command.envs(&self.env).stdout(log.try_clone()?).stderr(log).process_group(0).spawn()?);
        Ok(())
    }

    /// The process id, or `None` before the first start and after [`Self::reap`].
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// A frozen process counts as running.
    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Sends a signal without waiting. Returns false if the process is not running.
    pub fn signal(&mut self, signal: Signal) -> bool {
        self.is_running()
            && self.child.as_ref().is_some_and(|child| kill_process(Pid::from_child(child), signal).is_ok())
    }

    /// Kills the process if it is still running, and returns its exit status.
    pub fn reap(&mut self) -> Option<ExitStatus> {
        let mut child = self.child.take()?;
        let _ = child.kill();
        // Dismiss the watchdog, which could otherwise kill a process that reuses the pid.
        if let Some(mut watchdog) = child.stdin.take() {
            let _ = watchdog.write_all(b"leave\n");
        }
        child.wait().ok()
    }

    pub fn log_tail(&self, lines: usize) -> String {
        tail_of(&self.log, lines)
    }
}

impl Drop for LocalNode {
    fn drop(&mut self) {
        self.reap();
    }
}

pub(super) fn is_setting_variable(name: &str) -> bool {
    name.starts_with("HOTSPARE_") && name.contains("__")
}

/// Returns the last lines of a file, or the reason why the file is unreadable.
pub fn tail_of(path: &Path, lines: usize) -> String {
    match std::fs::read(path) {
        Ok(bytes) => {
            let text = String::from_utf8_lossy(&bytes);
            let all: Vec<&str> = text.lines().collect();
            all[all.len().saturating_sub(lines)..].join("\n")
        }
        Err(error) => format!("(cannot read {}: {error})", path.display()),
    }
}
