//! Maps the errors of all commands to messages and exit codes.

use std::fmt::Display;
use std::io::{self, Write};

use hotspare_api::Exit;
use hotspare_api::client::ClientError;
use hotspare_cluster_agent::RecoverError;
use hotspare_kafka::LogError;
use hotspare_maintenance::backup::BackupError;
use hotspare_maintenance::repairs::MaintenanceError;
use hotspare_maintenance::topics::TopicsError;

pub(crate) type CommandResult = Result<Exit, Failure>;

#[derive(Debug)]
pub(crate) enum Failure {
    /// The command was refused. The reason counts as the command's result, so it goes to stdout.
    Refused(String),
    Error(Exit, String),
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Display) -> Self {
        Self::Error(exit, message.to_string())
    }

    pub(crate) fn other(error: impl Display) -> Self {
        Self::Error(Exit::Error, format!("error: {error}"))
    }

    pub(crate) fn print(self, out: &mut dyn Write, err: &mut dyn Write) -> Exit {
        let (exit, written) = match self {
            Self::Refused(why) => (Exit::Refused, writeln!(out, "refused: {why}")),
            Self::Error(exit, message) => (exit, writeln!(err, "{message}")),
        };
        written.map_or(Exit::Error, |()| exit)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::other(error)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::new(error.exit(), error)
    }
}

impl From<LogError> for Failure {
    fn from(error: LogError) -> Self {
        Self::new(Exit::Unreachable, error)
    }
}

impl From<TopicsError> for Failure {
    fn from(error: TopicsError) -> Self {
        match error {
            TopicsError::Unreachable { .. } => Self::new(Exit::Unreachable, error),
            TopicsError::Refused(_) => Self::new(Exit::Refused, error),
            TopicsError::Secret(_) => Self::new(Exit::Usage, error),
        }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Refused(_) | BackupError::Unusable(_) | BackupError::Damaged(_) => {
                Self::new(Exit::Refused, error)
            }
            BackupError::Log(LogError::Unavailable { .. }) | BackupError::Topics(TopicsError::Unreachable { .. }) => {
                Self::new(Exit::Unreachable, error)
            }
            _ => Self::new(Exit::Error, error),
        }
    }
}

impl From<MaintenanceError> for Failure {
    fn from(error: MaintenanceError) -> Self {
        match error {
            MaintenanceError::Refused(why) | MaintenanceError::Recover(RecoverError::Refused(why)) => {
                Self::Refused(why)
            }
            MaintenanceError::Log(error) => error.into(),
            MaintenanceError::Topics(error) => error.into(),
            MaintenanceError::Recover(_) => Self::new(Exit::Error, error),
            MaintenanceError::Tls(_) => Self::new(Exit::Usage, error),
        }
    }
}

/// The result of a command that has printed these warnings.
pub(crate) fn fail_if_strict(is_strict: bool, warnings: &[String]) -> CommandResult {
    if is_strict && !warnings.is_empty() {
        return Err(Failure::other(format!("--strict allows no warnings, and found {}", warnings.len())));
    }
    Ok(Exit::Done)
}

/// Runs a command and returns its exit code, stdout and stderr.
#[cfg(test)]
pub(crate) fn capture(command: impl FnOnce(&mut dyn Write) -> CommandResult) -> (Exit, String, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let exit = command(&mut out).unwrap_or_else(|failure| failure.print(&mut out, &mut err));
    (exit, String::from_utf8(out).unwrap(), String::from_utf8(err).unwrap())
}
