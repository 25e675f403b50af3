//! The webhook to which the demo's cluster delivers its alarms.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue};
use hotspare_os::sync::Mutex;
use serde::Serialize;
use tokio::runtime::{Builder, Runtime};

/// With `--stay`, the demo runs for ever.
const IDS_MAX: usize = 2_000_000;

#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Received {
    pub(super) events: u64,
    /// The requests with a `webhook-id` that had come before.
    pub(super) repeats: u64,
}

#[derive(Default)]
struct Ledger {
    ids: HashSet<Option<HeaderValue>>,
    received: Received,
}

/// Serves until it is dropped.
pub(super) struct Webhook {
    pub(super) url: String,
    ledger: Arc<Mutex<Ledger>>,
    _runtime: Runtime,
}

impl Webhook {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
        let url = format!("http://{}", listener.local_addr()?);
        let ledger = Arc::default();
        runtime.spawn(
            axum::serve(listener, axum::Router::new().fallback(receive).with_state(Arc::clone(&ledger))).into_future(),
        );
        Ok(Self { url, ledger, _runtime: runtime })
    }

    pub(super) fn received(&self) -> Received {
        self.ledger.lock().received
    }
}

async fn receive(State(ledger): State<Arc<Mutex<Ledger>>>, headers: HeaderMap, _body: Bytes) {
    let Ledger { ids, received } = &mut *ledger.lock();
    if ids.len() >= IDS_MAX {
        ids.clear();
    }
    // A clone would keep the whole request in memory.
    if ids.insert(headers.get("webhook-id").and_then(|id| HeaderValue::from_bytes(id.as_bytes()).ok())) {
        received.events += 1;
    } else {
        received.repeats += 1;
    }
}
