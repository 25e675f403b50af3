//! Keeps the consumers of finished readers for the next ones. Connecting and closing take far longer than reading a short range.

use std::time::{Duration, Instant};

use hotspare_os::sync::Mutex;

use super::Client;

/// A consumer that nobody polls collects statistics, and does not refresh its OAuth token.
const KEPT_FOR: Duration = Duration::from_secs(5);

/// Each consumer has the time since which it is idle.
#[derive(Default)]
pub(super) struct IdleClients(Mutex<Vec<(Client, Instant)>>);

impl IdleClients {
    pub(super) fn put(&self, client: Client) {
        self.0.lock().push((client, Instant::now()));
    }

    pub(super) fn take(&self) -> Option<Client> {
        self.close_old();
        self.0.lock().pop().map(|(client, _)| client)
    }

    pub(super) fn close_old(&self) {
        // They close after the lock is released.
        let old = Vec::from_iter(self.0.lock().extract_if(.., |(_, since)| since.elapsed() > KEPT_FOR));
        drop(old);
    }
}
