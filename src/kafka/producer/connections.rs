//! The connections of a partition's writer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ListOffsetsRequest, ProduceRequest,
    TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use crate::error::{RequestError, check};
use crate::record::Producer;
use crate::wire::brokers::{Brokers, CoordinatorType, OffsetSpec, list_offsets_request, offsets_by_topic, topic_name};
use crate::wire::connection::Connection;
use crate::wire::versions::SupportedRequest;

/// The initial and the maximum backoff while the coordinator is busy.
const RETRY_BACKOFF: Duration = Duration::from_millis(2);
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(20);
/// Connections that are idle for longer than this are reopened, because brokers close idle connections after some minutes.
const IDLE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(crate) struct EndOffsets {
    /// The last stable offset.
    pub(crate) stable: i64,
    pub(crate) high_watermark: i64,
}

/// Connections to the transaction coordinator of a partition and to the leaders of its topics. Opening them early with
/// [`Self::warm_up`] takes discovery, connecting and authentication out of a failover. Broken connections are reopened.
pub(crate) struct ProducerConnections {
    brokers: Arc<Brokers>,
    transactional_id: String,
    topics: Vec<String>,
    partition: i32,
    timeout: Duration,
    coordinator: Option<Connection>,
    leaders: Option<Vec<Leader>>,
    opened: Instant,
    used: Instant,
}

/// A connection to a leader, and the indexes of the topics that it leads.
struct Leader {
    connection: Connection,
    topics: Vec<usize>,
}

impl ProducerConnections {
    /// Connects lazily. `timeout` applies to each request.
    pub(crate) fn new(
        brokers: Arc<Brokers>,
        transactional_id: String,
        topics: &[&str],
        partition: i32,
        timeout: Duration,
    ) -> Self {
        let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
        let (coordinator, leaders, now) = (None, None, Instant::now());
        Self { brokers, transactional_id, topics, partition, timeout, coordinator, leaders, opened: now, used: now }
    }

    pub(crate) fn topic(&self, index: usize) -> &str {
        &self.topics[index]
    }

    /// When `warm_up` last opened the connections.
    pub(crate) fn opened(&self) -> Instant {
        self.opened
    }

    /// Looks up the current coordinator and leaders, and connects to them.
    pub(crate) fn warm_up(&mut self) -> Result<(), RequestError> {
        self.coordinator = match self.brokers.coordinator(CoordinatorType::Transactions, &self.transactional_id)? {
            Ok(address) => Some(self.brokers.open(&address, self.timeout)?),
            Err(_) => None,
        };
        self.forget_leaders();
        self.ends()?;
        self.opened = Instant::now();
        Ok(())
    }

    /// Drops connections that have been idle so long that the broker may have closed them.
    pub(crate) fn drop_if_idle(&mut self) {
        if self.used.elapsed() > IDLE_MAX {
            self.forget_leaders();
            self.coordinator = None;
        }
        self.used = Instant::now();
    }

    fn id(&self) -> TransactionalId {
        TransactionalId(StrBytes::from_string(self.transactional_id.clone()))
    }

    /// Fences every earlier producer of the transactional id and waits until its open transaction is aborted. Only one
    /// request is in flight, so that retries cannot fence each other. With `before`, only bumps that producer's epoch,
    /// and fails if a newer producer exists.
    pub(crate) fn fence(
        &mut self,
        before: Option<Producer>,
        transaction_timeout: Duration,
        within: Duration,
    ) -> Result<Producer, RequestError> {
        let Producer { id, epoch } = before.unwrap_or(Producer { id: -1, epoch: -1 });
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_transaction_timeout_ms(i32::try_from(transaction_timeout.as_millis()).unwrap_or(i32::MAX))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch);
        let response = self.call_coordinator(within, &request, |response| response.error_code)?;
        Ok(Producer { id: response.producer_id.0, epoch: response.producer_epoch })
    }

    /// Adds the topics with these indexes to the transaction.
    pub(crate) fn begin(
        &mut self,
        producer: Producer,
        topics: impl Iterator<Item = usize>,
        within: Duration,
    ) -> Result<(), RequestError> {
        let partitions = vec![self.partition];
        let topic = |topic: usize| {
            AddPartitionsToTxnTopic::default()
                .with_name(topic_name(&self.topics[topic]))
                .with_partitions(partitions.clone())
        };
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id())
            .with_v3_and_below_producer_id(producer.id.into())
            .with_v3_and_below_producer_epoch(producer.epoch)
            .with_v3_and_below_topics(topics.map(topic).collect());
        let response = self.call_coordinator(within, &request, |response| {
            let results = response.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
            let codes: Vec<_> = results.map(|result| result.partition_error_code).collect();
            // Authorization errors are reported below, with the topic name.
            let of_topics =
                [0, ResponseError::OperationNotAttempted.code(), ResponseError::TopicAuthorizationFailed.code()];
            codes.into_iter().find(|code| !of_topics.contains(code)).unwrap_or(0)
        })?;
        for topic in &response.results_by_topic_v3_and_below {
            for result in &topic.results_by_partition {
                if result.partition_error_code == ResponseError::TopicAuthorizationFailed.code() {
                    check("AddPartitionsToTxn", &topic.name, result.partition_error_code)?;
                }
            }
        }
        Ok(())
    }

    /// Commits or aborts the transaction. The request is idempotent.
    pub(crate) fn end(&mut self, producer: Producer, committed: bool, within: Duration) -> Result<(), RequestError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_committed(committed);
        self.call_coordinator(within, &request, |response| response.error_code)?;
        Ok(())
    }

    /// Retries while the coordinator is moving, loading or completing another transaction.
    fn call_coordinator<R: SupportedRequest>(
        &mut self,
        within: Duration,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let begin = Instant::now();
        loop {
            let found = match self.coordinator.take() {
                Some(kept) => Ok((kept, true)),
                None => match self.brokers.coordinator(CoordinatorType::Transactions, &self.transactional_id)? {
                    Ok(address) => Ok((self.brokers.open(&address, self.timeout)?, false)),
                    Err(error) => Err(error),
                },
            };
            let error = match found {
                Err(error) => error,
                Ok((mut connection, was_kept)) => {
                    let (brokers, id, address) =
                        (Arc::clone(&self.brokers), &self.transactional_id, connection.address().to_owned());
                    // Stop waiting if another broker has become the coordinator: this one may be dead.
                    let mut is_match = || !matches!(brokers.coordinator(CoordinatorType::Transactions, id), Ok(Ok(now)) if now != address);
                    let response = match connection.call_while(request, &mut is_match) {
                        Ok(response) => response,
                        Err(error)
                            if was_kept || (matches!(error, RequestError::TimedOut(_)) && begin.elapsed() < within) =>
                        {
                            tracing::debug!(%error, "looking up the coordinator again");
                            continue;
                        }
                        Err(error) => return Err(error),
                    };
                    match ResponseError::try_from_code(code(&response)) {
                        Some(error @ (ResponseError::NotCoordinator | ResponseError::CoordinatorNotAvailable)) => error,
                        error => {
                            self.coordinator = Some(connection);
                            match error {
                                None => return Ok(response),
                                Some(
                                    error @ (ResponseError::ConcurrentTransactions
                                    | ResponseError::CoordinatorLoadInProgress),
                                ) => error,
                                Some(error) => {
                                    return Err(RequestError::Refused { what: R::NAME, of: id.clone(), error });
                                }
                            }
                        }
                    }
                }
            };
            let waited = begin.elapsed();
            if waited > within {
                let (of, waited_ms) = (self.transactional_id.clone(), waited.as_millis());
                return Err(RequestError::RetriesExhausted { what: R::NAME, of, waited_ms, error });
            }
            // Back off, because frequent retries slow a busy coordinator down further.
            std::thread::sleep((waited / 4).clamp(RETRY_BACKOFF, RETRY_BACKOFF_MAX));
        }
    }

    /// Closes the leader connections, so that the next request looks the leaders up again.
    pub(crate) fn forget_leaders(&mut self) {
        self.leaders = None;
    }

    /// Fetches the end offsets of each topic from its leader.
    pub(crate) fn ends(&mut self) -> Result<Vec<EndOffsets>, RequestError> {
        if let Some(mut leaders) = self.leaders.take() {
            match self.ends_of(&mut leaders) {
                Ok(ends) => {
                    self.leaders = Some(leaders);
                    return Ok(ends);
                }
                Err(error) => tracing::debug!(%error, "looking up the leaders again"),
            }
        }
        let mut leaders = self.find_leaders()?;
        let ends = self.ends_of(&mut leaders)?;
        self.leaders = Some(leaders);
        Ok(ends)
    }

    fn ends_of(&self, leaders: &mut [Leader]) -> Result<Vec<EndOffsets>, RequestError> {
        for Leader { connection, topics } in &mut *leaders {
            let topics: Vec<_> = topics.iter().map(|topic| self.topics[*topic].as_str()).collect();
            for spec in [OffsetSpec::End, OffsetSpec::Stable] {
                connection.send(&list_offsets_request(&topics, self.partition, spec))?;
            }
        }
        let (mut all, mut stable) = (BTreeMap::new(), BTreeMap::new());
        for Leader { connection, topics } in leaders {
            for found in [&mut all, &mut stable] {
                let response = self.await_response::<ListOffsetsRequest>(connection, topics)?;
                found.append(&mut offsets_by_topic(response, self.partition)?);
            }
        }
        let end = |topic: &String| match (all.get(topic), stable.get(topic)) {
            (Some(&all), Some(&stable)) => Ok(EndOffsets { stable, high_watermark: all }),
            _ => Err(self.no_leader(topic)),
        };
        self.topics.iter().map(end).collect()
    }

    /// Waits for a response as long as the broker remains the leader.
    fn await_response<R: SupportedRequest>(
        &self,
        connection: &mut Connection,
        topics: &[usize],
    ) -> Result<R::Response, RequestError> {
        let (address, topic) = (connection.address().to_owned(), topics.first().map(|topic| &self.topics[*topic]));
        connection.receive_while::<R>(&mut || {
            let Some(topic) = topic else { return true };
            let leader =
                self.brokers.leaders(topic, &[self.partition]).ok().and_then(|mut found| found.remove(&self.partition));
            leader.is_none_or(|leader| leader == address)
        })
    }

    fn find_leaders(&self) -> Result<Vec<Leader>, RequestError> {
        let topics: Vec<_> = self.topics.iter().map(String::as_str).collect();
        self.brokers.metadata(&topics)?;
        let mut by_address: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, topic) in self.topics.iter().enumerate() {
            by_address.entry(self.brokers.leader(topic, self.partition)?).or_default().push(index);
        }
        let open = |(address, topics): (String, _)| {
            Ok(Leader { connection: self.brokers.open(&address, self.timeout)?, topics })
        };
        by_address.into_iter().map(open).collect()
    }

    fn leader(&mut self, topic: usize) -> Result<&mut Leader, RequestError> {
        let leaders = match self.leaders.take() {
            Some(leaders) => leaders,
            None => self.find_leaders()?,
        };
        let leaders = self.leaders.insert(leaders);
        let found = leaders.iter_mut().find(|leader| leader.topics.contains(&topic));
        let (topic, partition) = (self.topics[topic].clone(), self.partition);
        found.ok_or(RequestError::NoLeader { topic, partition })
    }

    /// Sends one batch for each topic index, with one request for each leader. Returns the topic indexes of each
    /// request.
    pub(crate) fn send(&mut self, mut batches: Vec<(usize, Bytes)>) -> Result<Vec<Vec<usize>>, RequestError> {
        let mut requests = Vec::new();
        while let Some(&(first, _)) = batches.first() {
            let led = self.leader(first)?.topics.clone();
            let (together, others): (Vec<_>, _) = batches.into_iter().partition(|(topic, _)| led.contains(topic));
            batches = others;
            requests.push(together.iter().map(|(topic, _)| *topic).collect());
            let data = |(topic, records): (usize, Bytes)| {
                let data = PartitionProduceData::default().with_index(self.partition).with_records(Some(records));
                TopicProduceData::default().with_name(topic_name(&self.topics[topic])).with_partition_data(vec![data])
            };
            let request = ProduceRequest::default()
                .with_transactional_id(Some(self.id()))
                .with_acks(-1)
                .with_timeout_ms(i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX))
                .with_topic_data(together.into_iter().map(data).collect());
            self.leader(first)?.connection.send(&request)?;
        }
        Ok(requests)
    }

    /// Waits for the response to the oldest produce request for these topics. Returns the base offset of each batch.
    pub(crate) fn await_produce(&mut self, topics: &[usize]) -> Result<Vec<Result<i64, RequestError>>, RequestError> {
        let Some(&first) = topics.first() else { return Ok(Vec::new()) };
        let mut leaders = self.leaders.take().unwrap_or_default();
        let Some(leader) = leaders.iter_mut().find(|leader| leader.topics.contains(&first)) else {
            return Err(self.no_leader(&self.topics[first]));
        };
        let response = self.await_response::<ProduceRequest>(&mut leader.connection, topics)?;
        self.leaders = Some(leaders);
        let base = |topic: &usize| {
            let name = &self.topics[*topic];
            let result = response.responses.iter().find(|found| **found.name == **name);
            let result = result.and_then(|found| found.partition_responses.first());
            let result = result.ok_or_else(|| self.no_leader(name))?;
            check("Produce", name, result.error_code)?;
            Ok(result.base_offset)
        };
        Ok(topics.iter().map(base).collect())
    }

    fn no_leader(&self, topic: &str) -> RequestError {
        RequestError::NoLeader { topic: topic.to_owned(), partition: self.partition }
    }
}
