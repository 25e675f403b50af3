//! The lease that gives one drill at a time the right to inject faults.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_api::client::ClientArgs;
use hotspare_api::operations::{AcceptedResponse, Request as _, StartDrill};
use hotspare_types::OperationId;
use hotspare_types::units::Timespan;

use super::client::{ClusterClient, new_request_id};
use super::{DrillError, Options};
use hotspare_verify::worker::Worker;

/// The cluster ends a drill whose lease was not renewed for this long.
const LEASE_MS: u64 = 60_000;
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A drill's exclusive right to inject faults. It is renewed in the background until dropped.
pub(super) struct Lease {
    pub(super) drill: OperationId,
    renewal: Worker,
}

fn start_request(options: &Options) -> StartDrill {
    let scenarios = options.scenarios.iter().map(|scenario| scenario.name().to_owned()).collect();
    StartDrill { scenarios, duration: Timespan::from_ms(LEASE_MS) }
}

impl Lease {
    /// Fails if the cluster would refuse the lease: drills are disabled, the token lacks the role, or another drill runs.
    pub(super) fn check(args: &ClientArgs, options: &Options) -> Result<(), DrillError> {
        let body = start_request(options).body(&options.reason, true);
        ClusterClient::for_operations(args).post_with_retries::<serde::de::IgnoredAny>(
            StartDrill::PATH,
            &body,
            &new_request_id(),
        )?;
        Ok(())
    }

    pub(super) fn acquire(args: &ClientArgs, options: &Options) -> Result<Self, DrillError> {
        let body = start_request(options).body(&options.reason, false);
        // Repeating the request with the same id renews the lease.
        let (id, mut client) = (new_request_id(), ClusterClient::for_operations(args));
        let mut request = move || client.post_with_retries::<AcceptedResponse>(StartDrill::PATH, &body, &id);
        let drill = request()?.operation;
        let renewal = Worker::spawn("drill-lease", move |stop| {
            let (mut renewed_at, mut tried_at) = (Instant::now(), Instant::now());
            while !stop.load(Ordering::Relaxed) {
                if tried_at.elapsed() >= RENEW_INTERVAL {
                    tried_at = Instant::now();
                    if request().is_ok() {
                        renewed_at = tried_at;
                    } else if renewed_at.elapsed() >= Duration::from_millis(LEASE_MS) {
                        return;
                    }
                }
                std::thread::sleep(STOP_CHECK_INTERVAL);
            }
        })?;
        Ok(Self { drill, renewal })
    }

    pub(super) fn is_expired(&self) -> bool {
        self.renewal.is_finished()
    }
}
