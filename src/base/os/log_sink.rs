//! A node's standard error. A thread does the writing, so a closed pipe or a stalled reader costs log lines and nothing else.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use crate::services;

const QUEUED_BYTES_MAX: usize = 4 << 20;
const FLUSH_TIMEOUT: Duration = Duration::from_millis(250);

static LINES: OnceLock<Sender<Vec<u8>>> = OnceLock::new();
static QUEUED_BYTES: AtomicUsize = AtomicUsize::new(0);
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

/// Takes one line with each write. It never blocks and never fails.
pub struct LogSink;

impl LogSink {
    /// Starts the thread. Call it once.
    pub fn start() -> io::Result<()> {
        // A blocked write to `Stderr` itself would hold its lock.
        let mut stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let (sender, lines) = channel();
        LINES.get_or_init(|| sender);
        services::spawn_thread("log", move || {
            for line in lines {
                finish(&line, stderr.write_all(&line).is_ok());
            }
        })
    }

    /// The lines that did not fit into the queue, or could not be written.
    #[must_use]
    pub fn dropped_lines() -> u64 {
        DROPPED_LINES.load(Ordering::Relaxed)
    }

    /// Gives the thread a moment to write the queued lines, before the process ends.
    pub fn drain() {
        let begin = Instant::now();
        while QUEUED_BYTES.load(Ordering::Relaxed) > 0 && begin.elapsed() < FLUSH_TIMEOUT {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

fn finish(line: &[u8], is_written: bool) {
    DROPPED_LINES.fetch_add(u64::from(!is_written), Ordering::Relaxed);
    QUEUED_BYTES.fetch_sub(line.len(), Ordering::Relaxed);
}

impl Write for LogSink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let has_room = QUEUED_BYTES.fetch_add(line.len(), Ordering::Relaxed) < QUEUED_BYTES_MAX;
        if !has_room || LINES.get().is_none_or(|lines| lines.send(line.to_vec()).is_err()) {
            finish(line, false);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
