//! Sends a partition's open alarms again, a page at a time, because Alertmanager forgets its alerts when it restarts.
//!
//! Alerts fire for a long time, so some rounds also resolve those that are no open alarm: after a restore, after lost events, or
//! after a late request of a replaced active.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_system::services;
use hotspare_types::PartitionId;
use hotspare_windows::store::Cursor;
use tokio::task::JoinHandle;

use crate::alertmanager::{Alert, Labels, Source};
use crate::event::Event;
use crate::queue::{Failure, Queue};
use crate::receiver::{ALERTS_PER_REQUEST, Kind, Receiver};
use crate::replicas::Replicas;

/// Listing alerts is expensive for Alertmanager, so it happens in the first two rounds and then only every Nth round.
const ROUNDS_PER_LISTING: u64 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);

enum Stage {
    Waiting(Instant),
    Listing(JoinHandle<Result<Vec<Alert>, Failure>>),
    /// The cursor, and the firing alerts that no open alarm has matched yet.
    Paging(Option<Cursor>, BTreeMap<Labels, Alert>),
}

pub(crate) struct Resend {
    receiver: Arc<Receiver>,
    source: Arc<Source>,
    interval: Duration,
    stage: Stage,
    rounds: u64,
}

impl Resend {
    pub(crate) fn new(receiver: Arc<Receiver>, source: Arc<Source>, interval: Duration) -> Self {
        Self { receiver, source, interval, stage: Stage::Waiting(Instant::now()), rounds: 0 }
    }

    pub(crate) fn has_completed_round(&self) -> bool {
        self.rounds > 0
    }

    /// Takes the next step that is due. No event may be read meanwhile, or a page could overtake the `cleared` event of its alarm.
    pub(crate) async fn step(&mut self, replicas: &dyn Replicas, partition: PartitionId, queue: &mut Queue) {
        let receiver = Arc::clone(&self.receiver);
        let lists =
            receiver.kind == Kind::Alertmanager && (self.rounds < 2 || self.rounds.is_multiple_of(ROUNDS_PER_LISTING));
        self.stage = match &mut self.stage {
            Stage::Waiting(until) if Instant::now() < *until => return,
            Stage::Waiting(_) if lists => {
                let source = Arc::clone(&self.source);
                Stage::Listing(services::spawn(
                    "listing",
                    async move { receiver.call(move |it| it.firing(&source)).await },
                ))
            }
            Stage::Waiting(_) => Stage::Paging(None, BTreeMap::new()),
            Stage::Listing(task) if !task.is_finished() => return,
            Stage::Listing(task) => {
                let alerts = task.await.ok().and_then(|result| log_failure(&receiver, result)).unwrap_or_default();
                Stage::Paging(None, alerts.into_iter().map(|alert| (alert.labels.clone(), alert)).collect())
            }
            Stage::Paging(cursor, unmatched) => {
                let page = replicas.open_alarms(partition, *cursor, ALERTS_PER_REQUEST).await;
                let Some(page) = page.filter(|page| !page.is_history) else {
                    self.stage = Stage::Waiting(Instant::now() + RETRY_DELAY);
                    return;
                };
                for event in page.events.iter().filter_map(|text| Event::parse(text.as_bytes())) {
                    unmatched.remove(&self.source.labels(&event));
                    queue.push(event, None);
                }
                *cursor = page.next;
                if cursor.is_some() {
                    return;
                }
                let stale: Vec<_> = std::mem::take(unmatched).into_values().collect();
                if !stale.is_empty() {
                    services::spawn("resolving", async move {
                        receiver.call(|it| log_failure(it, it.resolve(stale))).await
                    });
                }
                self.rounds += 1;
                Stage::Waiting(Instant::now() + self.interval)
            }
        };
    }
}

/// A later round tries again.
fn log_failure<T>(receiver: &Receiver, result: Result<T, Failure>) -> Option<T> {
    result.map_err(|it| tracing::info!(receiver = receiver.name(), error = it.text, "cannot resolve stale alerts")).ok()
}
