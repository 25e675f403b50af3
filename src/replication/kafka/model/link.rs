//! The unreliable network between a client and the modelled broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hotspare_os::sync::Mutex;
use hotspare_os::task::sleep;
use hotspare_types::PartitionId;

use super::broker::late::LateRequest;
use super::failure::Failure;
use super::{Choice, Code, Kafka, Request, RequestKind, Route, World};
use crate::error::RequestError;
use crate::refusals::{BUSY_MAX, Refusals};

const RETRY_BACKOFF: Duration = Duration::from_millis(5);

/// The maximum number of events in one poll, as in the real consumer.
const BATCH_EVENTS: usize = 1024;

#[derive(Clone)]
pub(super) struct Link {
    pub(super) kafka: Arc<Mutex<Kafka>>,
    pub(super) world: Arc<dyn World>,
    pub(super) route: Route,
    pub(super) request: Request,
    /// Where the link of a writer records its refusals.
    pub(super) refusals: Option<(Refusals, PartitionId)>,
}

impl Link {
    /// See [`Route::to`].
    pub(super) fn to(&self, name: &str, partition: u32, kind: RequestKind) -> Self {
        Self { route: Route::to(name, partition, kind), ..self.clone() }
    }

    pub(super) fn sending(self, request: Request) -> Self {
        Self { request, ..self }
    }

    pub(super) async fn call<T>(&self, request: impl FnOnce(&mut Kafka) -> Result<T, Code>) -> Result<T, Failure> {
        self.round_trip(request, None).await
    }

    /// `copy` is what may arrive late if the request is lost.
    async fn round_trip<T>(
        &self,
        request: impl FnOnce(&mut Kafka) -> Result<T, Code>,
        copy: Option<&LateRequest>,
    ) -> Result<T, Failure> {
        sleep(self.enqueue().ok_or(Failure::NoResponse)?).await;
        self.complete(request, copy).await
    }

    /// Sends a request, and returns the time until the broker takes it from its queue.
    pub(super) fn enqueue(&self) -> Option<Duration> {
        Some(self.world.travel() + self.world.admit(self.route)?)
    }

    pub(super) async fn complete<T>(
        &self,
        request: impl FnOnce(&mut Kafka) -> Result<T, Code>,
        copy: Option<&LateRequest>,
    ) -> Result<T, Failure> {
        let served = |kafka: &mut Kafka| self.world.refuse(self.route).and_then(|()| request(kafka));
        let response = self.world.inject(self.request).and_then(|()| self.handle(served, copy));
        sleep(self.world.travel()).await;
        response
    }

    pub(super) fn handle<T>(
        &self,
        request: impl FnOnce(&mut Kafka) -> Result<T, Code>,
        copy: Option<&LateRequest>,
    ) -> Result<T, Failure> {
        let mut kafka = self.kafka.lock();
        kafka.advance_to(self.world.now_ms());
        if !kafka.is_available() {
            return Err(Failure::NoResponse);
        }
        kafka.deliver_late(copy, &*self.world);
        self.work_in_background(&mut kafka);
        match (self.world.choose(Choice::Request, 3), copy) {
            (0, _) => return Ok(request(&mut kafka)?),
            (1, Some(copy)) => kafka.delay(copy, &*self.world),
            (1, None) => {}
            _ => drop(request(&mut kafka)),
        }
        Err(Failure::NoResponse)
    }

    pub(super) async fn retry_until_deadline<T>(
        &self,
        within: Duration,
        request: impl Fn(&mut Kafka) -> Result<T, Code>,
    ) -> Result<T, Failure> {
        self.retry(within, || self.call(&request)).await
    }

    /// Retries a request of a transactional producer. Sets `unanswered` if an attempt may still arrive.
    pub(super) async fn retry_transactional<T>(
        &self,
        transactional_id: &str,
        within: Duration,
        unanswered: &AtomicBool,
        request: impl Fn(&mut Kafka, &str) -> Result<T, Code> + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let request = Arc::new(request);
        let id = transactional_id.to_owned();
        let late = Arc::clone(&request);
        let copy = LateRequest { transactional_id: id.clone(), deliver: Arc::new(move |kafka| drop(late(kafka, &id))) };
        let attempt = || async {
            let response = self.round_trip(|kafka| request(kafka, transactional_id), Some(&copy)).await;
            unanswered.fetch_or(matches!(response, Err(Failure::NoResponse)), Ordering::Relaxed);
            response
        };
        self.retry(within, attempt).await
    }

    /// Sends a request whose response is cached, so that it takes no time unless it fails.
    pub(super) async fn look_up(&self, within: Duration) -> Result<(), Failure> {
        self.retry(within, || async { self.world.inject(self.request) }).await
    }

    async fn retry<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        within: Duration,
        attempt: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let begin_ms = self.world.now_ms();
        loop {
            let failure = match attempt().await {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            let waited = Duration::from_millis(self.world.now_ms().abs_diff(begin_ms));
            if let Failure::Refused(code) = failure {
                let error = self.refusal(code);
                if let Some((refusals, partition)) = &self.refusals
                    && (code != Code::ConcurrentTransactions || waited > BUSY_MAX)
                {
                    refusals.record(*partition, &error);
                }
                if !error.is_retriable() && !is_coordinator_busy(code) {
                    return Err(failure);
                }
            }
            if waited > within {
                return Err(failure);
            }
            sleep(self.world.wait(RETRY_BACKOFF)).await;
        }
    }

    /// The error that the real client makes of this response.
    pub(super) fn refusal(&self, error: Code) -> RequestError {
        RequestError::Refused { what: self.request.name(), of: "the model".to_owned(), error }
    }

    /// How many records the next response may hold.
    pub(super) fn response_size(&self) -> usize {
        match self.world.choose(Choice::ResponseSize, 20) {
            0 => BATCH_EVENTS,
            few => few,
        }
    }

    fn work_in_background(&self, kafka: &mut Kafka) {
        let mut index = 0;
        while index < kafka.markers() {
            match self.world.choose(Choice::Marker, 2) {
                0 => kafka.write_marker(index),
                _ => index += 1,
            }
        }
        let compacted = kafka.compacted();
        let chosen = self.world.choose(Choice::Compaction, 1 + compacted.len());
        if let Some((topic, partition)) = chosen.checked_sub(1).and_then(|index| compacted.get(index)) {
            // The partition was just listed, so it exists.
            let _exists = kafka.compact(topic, *partition);
        }
    }
}

fn is_coordinator_busy(code: Code) -> bool {
    matches!(
        code,
        Code::ConcurrentTransactions
            | Code::CoordinatorLoadInProgress
            | Code::CoordinatorNotAvailable
            | Code::NotCoordinator
    )
}
