//! Clean restarts of the broker, by a command that the broker's owner supplies.

use std::process::{Child, Command, Stdio};

use serde::Serialize;

use super::DemoError;

/// How the broker is restarted, and how often.
#[derive(Clone, Debug)]
pub struct RestartPlan {
    /// Shell command that stops the broker, starts it, and exits when the broker responds.
    pub command: String,
    /// Number of restarts.
    pub count: u32,
}

/// One restart of the broker. Times are milliseconds since the start of the command.
#[derive(Clone, Debug, Serialize)]
pub struct BrokerRestart {
    /// Until the broker responded again.
    pub broker_back_ms: f64,
    /// Until every partition had new outputs, an active and warm standbys.
    pub healthy_ms: f64,
}

/// The running restart command. Dropping it kills the command.
pub(super) struct RestartProcess<'a> {
    command: &'a str,
    child: Child,
}

impl<'a> RestartProcess<'a> {
    pub(super) fn spawn(command: &'a str) -> Result<Self, DemoError> {
        let child = Command::new("sh").args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        Ok(Self { command, child: child.map_err(DemoError::io(format!("run `{command}`")))? })
    }

    /// Whether the command has exited. A failed command is an error.
    pub(super) fn is_done(&mut self) -> Result<bool, DemoError> {
        match self.child.try_wait().map_err(DemoError::io("wait for the broker restart"))? {
            Some(status) if !status.success() => Err(DemoError::Other(format!(
                "the broker restart `{}` failed ({status}). Repair: fix the command, or use --broker-restarts 0",
                self.command
            ))),
            status => Ok(status.is_some()),
        }
    }
}

impl Drop for RestartProcess<'_> {
    fn drop(&mut self) {
        // An error means that the command has exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
