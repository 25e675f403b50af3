//! Enforces the connection limit by evicting the connection that has been idle longest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use hotspare_os::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The open connections of a listener.
#[derive(Default)]
pub(super) struct Connections(Mutex<ConnectionTable>);

#[derive(Default)]
struct ConnectionTable {
    /// The number of connections that are serving a request, bounded by the limits on concurrent requests.
    busy: usize,
    /// The eviction signals of the idle connections, longest idle first.
    idle: BTreeMap<u64, Arc<Notify>>,
    last_key: u64,
}

/// The state of one connection.
pub(super) struct Activity {
    connections: Arc<Connections>,
    /// The connection's key in the idle map, or 0 while it serves a request.
    idle_key: AtomicU64,
    /// Set from the arrival of a request's headers until the response has been sent.
    has_request: AtomicBool,
    evicted: Arc<Notify>,
}

impl Connections {
    fn table(&self) -> MutexGuard<'_, ConnectionTable> {
        self.0.lock()
    }

    /// Registers a new connection, evicting idle connections to stay within `max`.
    pub(super) fn register(self: &Arc<Self>, max: usize) -> Arc<Activity> {
        let mut table = self.table();
        while table.busy + table.idle.len() >= max
            && let Some((_, longest)) = table.idle.pop_first()
        {
            longest.notify_one();
        }
        let evicted = Arc::default();
        let idle_key = AtomicU64::new(table.mark_idle(&evicted));
        Arc::new(Activity { connections: Arc::clone(self), idle_key, has_request: AtomicBool::new(false), evicted })
    }
}

impl ConnectionTable {
    fn mark_idle(&mut self, evicted: &Arc<Notify>) -> u64 {
        self.last_key += 1;
        self.idle.insert(self.last_key, Arc::clone(evicted));
        self.last_key
    }
}

impl Activity {
    pub(super) fn has_request(&self) -> bool {
        self.has_request.load(Relaxed)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.idle_key.load(Relaxed) == 0
    }

    /// The signal that fires when this connection must close.
    pub(super) fn evicted(&self) -> Arc<Notify> {
        Arc::clone(&self.evicted)
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.connections.table().idle.remove(&self.idle_key.load(Relaxed));
    }
}

/// Marks a request as in flight until dropped.
pub(super) struct InFlightRequest(Arc<Activity>);

impl InFlightRequest {
    pub(super) fn new(activity: Arc<Activity>) -> Self {
        activity.has_request.store(true, Relaxed);
        Self(activity)
    }

    /// Protects the connection from eviction. Call this once the request has passed the concurrency limit.
    pub(super) fn mark_busy(&self) {
        let mut table = self.0.connections.table();
        table.idle.remove(&self.0.idle_key.swap(0, Relaxed));
        table.busy += 1;
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.0.has_request.store(false, Relaxed);
        if self.0.is_busy() {
            let mut table = self.0.connections.table();
            table.busy -= 1;
            self.0.idle_key.store(table.mark_idle(&self.0.evicted), Relaxed);
        }
    }
}
