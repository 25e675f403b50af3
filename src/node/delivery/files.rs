//! Rereads a receiver's URL, secrets and certificates. Requests do not wait for this, because a read can hang on a dead mount.

use std::convert::Infallible;
use std::time::Duration;

use hotspare_os::sync::Mutex;
use hotspare_os::wall_clock_ms;
use tokio::time::{sleep, timeout};

use crate::ports::Transport;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const READ_TIMEOUT_MIN: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    /// A hash of the URL.
    pub(crate) hash: u32,
    /// Since when this process has had the URL.
    pub(crate) since_ms: i64,
}

#[derive(Default)]
pub(crate) struct Files {
    /// `None` until the first successful read.
    pub(crate) address: Option<Address>,
    pub(crate) failure: Option<String>,
}

pub(crate) async fn watch(transport: &dyn Transport, files: &Mutex<Files>, node_started_ms: i64) -> Infallible {
    let mut read_timeout = READ_TIMEOUT_MIN;
    loop {
        let result = timeout(read_timeout, transport.read_files()).await;
        // Each hanging read blocks a thread, so the timeout doubles to limit the number of such threads.
        read_timeout = if result.is_ok() { READ_TIMEOUT_MIN } else { 2 * read_timeout };
        let result = result.unwrap_or_else(|_| {
            Err("reading the URL, a secret or a certificate hangs. Repair: check the files of [delivery]".to_owned())
        });
        files.lock().update(result, node_started_ms);
        sleep(CHECK_INTERVAL).await;
    }
}

impl Files {
    fn update(&mut self, result: Result<u32, String>, node_started_ms: i64) {
        match (&result, self.address) {
            (&Ok(hash), None) => self.address = Some(Address { hash, since_ms: node_started_ms }),
            (&Ok(hash), Some(old)) if old.hash != hash => {
                self.address = Some(Address { hash, since_ms: wall_clock_ms() });
            }
            _ => {}
        }
        self.failure = result.err();
    }
}
