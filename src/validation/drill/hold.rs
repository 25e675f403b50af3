//! Keeps the cluster for one drill, by asking for it again and again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hotspare_api::client::ClientArgs;
use hotspare_api::operations::{Accepted, Request as _, StartDrill};
use hotspare_types::OperationId;
use hotspare_types::units::Timespan;

use super::nodes::ClusterClient;
use super::{DrillError, Options};

/// The cluster forgets a drill of which it has not heard for so long.
const LASTS: Duration = Duration::from_secs(60);
const AGAIN_AFTER: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The cluster's word that no other drill begins; it ends a while after this was dropped.
pub(super) struct Hold {
    pub(super) drill: OperationId,
    stop: Arc<AtomicBool>,
    is_lost: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Hold {
    pub(super) fn take(args: &ClientArgs, options: &Options) -> Result<Self, DrillError> {
        let body = StartDrill {
            scenarios: options.scenarios.iter().map(|scenario| scenario.name().to_owned()).collect(),
            duration: Timespan::from_ms(u64::try_from(LASTS.as_millis()).unwrap_or(u64::MAX)),
        }
        .body(&options.reason, false);
        let (id, mut nodes) = (uuid::Uuid::new_v4().to_string(), ClusterClient::for_operations(args));
        let begun: Accepted = nodes.post(StartDrill::PATH, &body, &id)?;
        let (stop, is_lost) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let (stopped, lost) = (Arc::clone(&stop), Arc::clone(&is_lost));
        let keep = move || {
            let (mut heard, mut asked) = (Instant::now(), Instant::now());
            while !stopped.load(Ordering::Relaxed) {
                if asked.elapsed() >= AGAIN_AFTER {
                    asked = Instant::now();
                    if nodes.post::<Accepted>(StartDrill::PATH, &body, &id).is_ok() {
                        heard = asked;
                    }
                    lost.store(heard.elapsed() >= LASTS, Ordering::Relaxed);
                }
                std::thread::sleep(LOOK_EVERY);
            }
        };
        let thread = std::thread::Builder::new().name("drill-hold".to_owned()).spawn(keep);
        let thread = thread.map_err(|error| DrillError::Inconclusive(error.to_string()))?;
        Ok(Self { drill: begun.operation, stop, is_lost, thread: Some(thread) })
    }

    /// Whether the cluster may have forgotten this drill.
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
