//! The requests of one transactional id to its coordinator.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_os::services::spawn_io;
use hotspare_os::task;
use hotspare_types::PartitionId;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::error::{RequestError, check};
use crate::record::Producer;
use crate::refusals::{BUSY_MAX, Refusals};
use crate::wire::brokers::{Brokers, CoordinatorType, topic_name};
use crate::wire::pool::{Lane, retry_backoff};
use crate::wire::versions::SupportedRequest;

/// A coordinator that is still a live broker is looked up again only after this wait, because lookups make a slow broker slower.
const LOOK_UP_AFTER: Duration = Duration::from_secs(2);
/// The producer epoch after which the coordinator assigns a new producer id. It keeps the highest epoch for fencing.
pub(crate) const LAST_EPOCH: i16 = i16::MAX - 1;

#[derive(Clone)]
pub(crate) struct Coordinator {
    pub(crate) brokers: Arc<Brokers>,
    refusals: Refusals,
    partition: PartitionId,
    pub(crate) transactional_id: String,
    /// Also the timeout of each request.
    pub(crate) transaction_timeout: Duration,
    /// Shared with the task of an early transaction.
    unanswered: Arc<AtomicBool>,
}

impl Coordinator {
    pub(crate) fn new(
        brokers: Arc<Brokers>,
        refusals: Refusals,
        partition: PartitionId,
        transactional_id: String,
        transaction_timeout: Duration,
    ) -> Self {
        Self { brokers, refusals, partition, transactional_id, transaction_timeout, unanswered: Arc::default() }
    }

    /// Whether a request of the current producer epoch got no response, and so may still reach the coordinator. Requests name no
    /// transaction: a late `EndTxn` would end whichever one is open, half written (KAFKA-17754).
    pub(super) fn has_unanswered(&self) -> bool {
        self.unanswered.load(Ordering::Relaxed)
    }

    /// Records the error if it is a refusal, and returns it.
    pub(super) fn record(&self, error: RequestError) -> RequestError {
        self.refusals.record(self.partition, &error);
        error
    }

    pub(super) fn id(&self) -> TransactionalId {
        TransactionalId(StrBytes::from_string(self.transactional_id.clone()))
    }

    /// Fences every earlier producer of the transactional id and waits until its open transaction is aborted. Only one
    /// request is in flight, so that retries cannot fence each other. With `before`, only bumps that producer's epoch,
    /// and fails if a newer producer exists.
    pub(super) async fn fence(&self, before: Option<Producer>, within: Duration) -> Result<Producer, RequestError> {
        let Producer { id, epoch } = before.unwrap_or(Producer { id: -1, epoch: -1 });
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_transaction_timeout_ms(i32::try_from(self.transaction_timeout.as_millis()).unwrap_or(i32::MAX))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch);
        let response = self.call(within, &request, |response| response.error_code).await?;
        if before.is_some() && response.producer_id.0 != id && epoch < LAST_EPOCH {
            // The transactional id had expired, so the coordinator could not know whether this producer was fenced.
            let of = self.transactional_id.clone();
            let error = ResponseError::InvalidProducerIdMapping;
            return Err(RequestError::Refused { what: InitProducerIdRequest::NAME, of, error });
        }
        self.unanswered.store(false, Ordering::Relaxed);
        Ok(Producer { id: response.producer_id.0, epoch: response.producer_epoch })
    }

    /// Adds one partition of these topics to the transaction.
    pub(super) async fn begin(&self, producer: Producer, topics: &[&str], partition: i32) -> Result<(), RequestError> {
        let topic = |topic: &&str| {
            AddPartitionsToTxnTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition])
        };
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id())
            .with_v3_and_below_producer_id(producer.id.into())
            .with_v3_and_below_producer_epoch(producer.epoch)
            .with_v3_and_below_topics(topics.iter().map(topic).collect());
        let response = self
            .call(self.transaction_timeout, &request, |response| {
                let results =
                    response.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
                // Authorization errors are reported below, with the topic name.
                let of_topics =
                    [0, ResponseError::OperationNotAttempted.code(), ResponseError::TopicAuthorizationFailed.code()];
                results.map(|result| result.partition_error_code).find(|code| !of_topics.contains(code)).unwrap_or(0)
            })
            .await?;
        for topic in &response.results_by_topic_v3_and_below {
            for result in &topic.results_by_partition {
                if result.partition_error_code == ResponseError::TopicAuthorizationFailed.code() {
                    check("AddPartitionsToTxn", &topic.name, result.partition_error_code)
                        .map_err(|error| self.record(error))?;
                }
            }
        }
        Ok(())
    }

    /// Commits or aborts the open transaction. A repetition succeeds until the next transaction begins.
    pub(super) async fn end(&self, producer: Producer, committed: bool) -> Result<(), RequestError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_committed(committed);
        self.call(self.transaction_timeout, &request, |response| response.error_code).await.map(drop)
    }

    /// Begins a transaction in the background, before its messages are known.
    pub(super) fn begin_early(&self, producer: Producer, topics: Vec<String>, partition: i32) -> EarlyTransaction {
        let this = self.clone();
        let (claim, claimed) = oneshot::channel();
        let task = spawn_io(async move {
            let topics: Vec<_> = topics.iter().map(String::as_str).collect();
            let is_begun = this.begin(producer, &topics, partition).await.is_ok();
            // Abort in time if the messages are slow to come, because the coordinator fences a producer whose transaction expires.
            let is_claimed = task::timeout(this.transaction_timeout / 4, claimed).await == Some(Ok(()));
            if is_begun && !is_claimed {
                // After a failure, the writer aborts again or takes the open transaction over.
                let _ = this.end(producer, false).await;
            }
            is_begun && is_claimed
        });
        EarlyTransaction { claim, task }
    }

    async fn find(&self) -> Result<Result<String, ResponseError>, RequestError> {
        self.brokers
            .find_coordinator(CoordinatorType::Transactions, &self.transactional_id)
            .await
            .map_err(|error| self.record(error))
    }

    /// Whether to look the coordinator up again for a request that has waited since `begin`.
    fn may_have_moved(&self, address: &str, begin: Instant) -> bool {
        let recent =
            self.brokers.cached_coordinator(CoordinatorType::Transactions, &self.transactional_id, LOOK_UP_AFTER);
        self.brokers.id_of(address).is_none()
            || (begin.elapsed() >= LOOK_UP_AFTER && recent.as_deref() != Some(address))
    }

    /// Whether a lookup names another coordinator than `address`. A failed lookup does not count.
    async fn has_moved(&self, address: &str, begin: Instant) -> bool {
        if !self.brokers.has_left(address).await && !self.may_have_moved(address, begin) {
            return false;
        }
        matches!(self.find().await, Ok(Ok(current)) if current != address)
    }

    /// Whether `address` has an open connection and belongs to a current broker.
    fn is_ready(&self, address: &str) -> bool {
        self.brokers.pool.open_connection(address, Lane::Coordinator).is_some() && self.brokers.id_of(address).is_some()
    }

    /// Retries while the coordinator is moving, loading or completing another transaction.
    async fn call<R: SupportedRequest>(
        &self,
        within: Duration,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let begin = Instant::now();
        let id = &self.transactional_id;
        let pool = &self.brokers.pool;
        let record_refusal = |what, error| self.record(RequestError::Refused { what, of: id.clone(), error });
        let mut known = self.brokers.cached_coordinator(CoordinatorType::Transactions, id, Duration::MAX);
        loop {
            let ready = known.take().filter(|address| self.is_ready(address));
            let was_ready = ready.is_some();
            let found = match ready {
                Some(address) => Ok(address),
                None => self.find().await?,
            };
            let what = if found.is_ok() { R::NAME } else { FindCoordinatorRequest::NAME };
            let error = match found {
                Err(error) => error,
                Ok(address) => {
                    // Stop waiting if another broker has become the coordinator: this one may be dead.
                    let is_coordinator = || async { !self.has_moved(&address, begin).await };
                    let sent = match pool.connection_while(&address, Lane::Coordinator, is_coordinator).await {
                        Err(RequestError::TimedOut(_)) if begin.elapsed() < within => continue,
                        connection => connection?.send(request),
                    };
                    let response = async { sent?.wait_while(self.transaction_timeout, is_coordinator).await }.await;
                    self.unanswered.fetch_or(response.is_err(), Ordering::Relaxed);
                    let response = match response {
                        Ok(response) => response,
                        Err(error) => {
                            let may_retry =
                                was_ready || (matches!(error, RequestError::TimedOut(_)) && begin.elapsed() < within);
                            if !may_retry {
                                return Err(error);
                            }
                            tracing::debug!(%error, "looking up the coordinator again");
                            continue;
                        }
                    };
                    let error = ResponseError::try_from_code(code(&response));
                    // A proxy may respond with a timeout while the request is still on its way.
                    self.unanswered.fetch_or(error == Some(ResponseError::RequestTimedOut), Ordering::Relaxed);
                    match error {
                        None => return Ok(response),
                        Some(error @ (ResponseError::NotCoordinator | ResponseError::CoordinatorNotAvailable)) => error,
                        Some(
                            error @ (ResponseError::ConcurrentTransactions | ResponseError::CoordinatorLoadInProgress),
                        ) => {
                            // A deposed coordinator that cannot write its log reports this for ever.
                            if !self.may_have_moved(&address, begin) {
                                known = Some(address);
                            }
                            error
                        }
                        Some(error) => return Err(record_refusal(what, error)),
                    }
                }
            };
            let waited = begin.elapsed();
            if waited > BUSY_MAX {
                record_refusal(what, error);
            }
            if waited > within {
                let waited_ms = waited.as_millis();
                return Err(RequestError::RetriesExhausted { what, of: id.clone(), waited_ms, error });
            }
            task::sleep(retry_backoff(begin)).await;
        }
    }
}

/// A transaction without records. Dropping it aborts it.
pub(super) struct EarlyTransaction {
    claim: oneshot::Sender<()>,
    task: JoinHandle<bool>,
}

impl EarlyTransaction {
    /// Waits for the coordinator, and returns whether the transaction is open.
    pub(super) async fn claim(self) -> bool {
        // The send fails if the task has stopped waiting.
        let _ = self.claim.send(());
        self.task.await.unwrap_or(false)
    }
}
