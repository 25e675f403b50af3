//! Runs blocking work that Ctrl-C can cancel.

use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{SignalKind, signal};

/// Runs `work` on a thread, and writes the lines that it reports to `lines`. SIGINT and SIGTERM set `stop`, so that the work can
/// end what it has started. SIGHUP does so too if the command has a terminal, which it lacks under nohup.
pub(crate) async fn run_until_stopped<T: Send + 'static>(
    stop: &AtomicBool,
    lines: &mut dyn Write,
    work: impl FnOnce(&mut dyn FnMut(String)) -> T + Send + 'static,
) -> io::Result<T> {
    let [mut interrupt, mut terminate, mut hangup] =
        [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    let has_terminal = io::stdout().is_terminal() || io::stderr().is_terminal();
    let (sender, mut reported) = tokio::sync::mpsc::unbounded_channel();
    let mut work = tokio::task::spawn_blocking(move || work(&mut |line| drop(sender.send(line))));
    loop {
        tokio::select! {
            biased;
            // A closed terminal must not keep the work from cleaning up.
            Some(line) = reported.recv() => drop(writeln!(lines, "{line}")),
            done = &mut work => return done.map_err(io::Error::other),
            _ = interrupt.recv() => stop.store(true, Ordering::Relaxed),
            _ = terminate.recv() => stop.store(true, Ordering::Relaxed),
            _ = hangup.recv(), if has_terminal => stop.store(true, Ordering::Relaxed),
        }
    }
}
