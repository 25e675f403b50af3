//! The requests of one writer to the leaders of its partition in each written topic.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::sync::OwnedMutexGuard;

use super::coordinator::Coordinator;
use crate::error::{LogError, RequestError, check_produce};
use crate::log::BrokerTime;
use crate::log::OffsetSpec;
use crate::wire::brokers::topic_name;
use crate::wire::connection::{Connection, Pending};
use crate::wire::offsets::OffsetLookup;
use crate::wire::pool::Lane;

/// How long a leader may wait for its followers. It then responds with a timeout, which tells a lost follower from a lost request.
const REPLICATION_WAIT_MAX: Duration = Duration::from_secs(5);
/// A few pauses of a quota in a row endanger a transaction if each is longer than its timeout divided by this.
const LONG_PAUSE_DIVISOR: u32 = 20;

#[derive(Debug, Clone, Copy)]
pub(crate) struct EndOffsets {
    /// The last stable offset.
    pub(crate) stable: i64,
    pub(crate) high_watermark: i64,
}

pub(super) struct Leaders {
    coordinator: Coordinator,
    pub(super) topics: Vec<String>,
    pub(super) partition: i32,
    /// The connection for each topic in this transaction. Batches must not overtake each other on different connections.
    connections: Vec<Option<Arc<Connection>>>,
    /// The produce requests in flight, oldest first.
    in_flight: VecDeque<Pending<ProduceResponse>>,
    /// Whether a request has failed since the last metadata lookup.
    may_be_stale: bool,
    /// The longest pause that a quota has asked for in this transaction.
    pub(super) throttle: Duration,
    pub(super) broker_time: Option<BrokerTime>,
}

impl Leaders {
    pub(super) fn new(coordinator: Coordinator, topics: &[&str], partition: i32) -> Self {
        Self {
            coordinator,
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
            partition,
            connections: vec![None; topics.len()],
            in_flight: VecDeque::new(),
            may_be_stale: false,
            throttle: Duration::ZERO,
            broker_time: None,
        }
    }

    /// Adds a topic after checking that it has this partition, and that the client may write to it. Returns its high watermark.
    pub(super) async fn add_topic(&mut self, topic: &str) -> Result<i64, LogError> {
        let brokers = &self.coordinator.brokers;
        brokers.check_access(&[topic], true).await?;
        brokers.metadata(&[topic]).await?;
        let ends = OffsetLookup::send(brokers, &[(topic, self.partition)], OffsetSpec::End).wait_for_all().await?;
        self.topics.push(topic.to_owned());
        self.connections.push(None);
        Ok(ends[0])
    }

    /// Discards the responses in flight. The next request looks the leaders up again.
    pub(super) fn forget(&mut self) {
        self.in_flight.clear();
        self.connections.fill(None);
        self.may_be_stale = true;
    }

    /// Prepares for a new transaction. Waits for a quota now, because an open transaction would expire meanwhile. The caller holds
    /// the result until its batches are acknowledged.
    pub(super) async fn reset(&mut self) -> Option<OwnedMutexGuard<()>> {
        self.in_flight.clear();
        self.connections.fill(None);
        self.throttle = Duration::ZERO;
        let leaders = Vec::from_iter((0..self.topics.len()).filter_map(|topic| self.cached_leader(topic)));
        let long_pause = self.coordinator.transaction_timeout / LONG_PAUSE_DIVISOR;
        self.coordinator.brokers.pool.await_quota(&leaders, long_pause).await
    }

    async fn refresh(&self) -> Result<(), RequestError> {
        self.coordinator.brokers.metadata(&self.topics.iter().map(String::as_str).collect::<Vec<_>>()).await.map(drop)
    }

    fn cached_leader(&self, topic: usize) -> Option<String> {
        self.coordinator.brokers.cached(&self.topics[topic]).leader(self.partition).map(str::to_owned)
    }

    /// The address of a leader. Fetches metadata unless the cached leader is connected and responsive.
    async fn leader(&mut self, topic: usize, lane: Lane) -> Result<String, RequestError> {
        if let Some(leader) = self.cached_leader(topic)
            && !self.may_be_stale
            && self.coordinator.brokers.pool.is_ready(&leader, lane)
        {
            return Ok(leader);
        }
        self.refresh().await?;
        self.may_be_stale = false;
        let name = &self.topics[topic];
        self.coordinator.brokers.cached(name).check(name).map_err(|error| self.coordinator.record(error))?;
        self.cached_leader(topic).ok_or_else(|| self.coordinator.record(self.no_leader(topic)))
    }

    /// Fetches the end offsets of each topic.
    pub(super) async fn ends(&mut self) -> Result<Vec<EndOffsets>, RequestError> {
        match self.ends_once().await {
            Ok(ends) => return Ok(ends),
            Err(error) => tracing::debug!(%error, "looking up the leaders again"),
        }
        self.may_be_stale = true;
        self.ends_once().await.map_err(|error| self.coordinator.record(error))
    }

    async fn ends_once(&mut self) -> Result<Vec<EndOffsets>, RequestError> {
        for topic in 0..self.topics.len() {
            self.leader(topic, Lane::Control).await?;
        }
        let partitions: Vec<_> = self.topics.iter().map(|topic| (topic.as_str(), self.partition)).collect();
        let send = |spec| OffsetLookup::send(&self.coordinator.brokers, &partitions, spec);
        let all = send(OffsetSpec::End);
        let stable = send(OffsetSpec::Stable);
        let ends = all.wait_for_all().await?.into_iter().zip(stable.wait_for_all().await?);
        Ok(ends.map(|(high_watermark, stable)| EndOffsets { stable, high_watermark }).collect())
    }

    async fn connection(&mut self, topic: usize) -> Result<Arc<Connection>, RequestError> {
        if let Some(connection) = &self.connections[topic] {
            return Ok(Arc::clone(connection));
        }
        let leader = self.leader(topic, Lane::Produce).await?;
        let in_use = self.connections.iter().flatten().find(|connection| connection.address() == leader).cloned();
        let connection = match in_use {
            Some(connection) => connection,
            None => {
                let is_leader = || async { !self.has_moved(topic, &leader).await };
                self.coordinator.brokers.pool.connection_while(&leader, Lane::Produce, is_leader).await?
            }
        };
        Ok(Arc::clone(self.connections[topic].insert(connection)))
    }

    /// Sends one batch for each topic index, with one request for each leader. Returns the topic indexes of each
    /// request.
    pub(super) async fn send(&mut self, unrouted: Vec<(usize, Bytes)>) -> Result<Vec<Vec<usize>>, RequestError> {
        let mut batches = Vec::new();
        let mut requests = Vec::new();
        for (topic, batch) in unrouted {
            batches.push((self.connection(topic).await?, topic, batch));
        }
        let replication_wait = REPLICATION_WAIT_MAX.min(self.coordinator.transaction_timeout / 2);
        while let Some(connection) = batches.first().map(|(connection, ..)| Arc::clone(connection)) {
            let together: Vec<_> = batches.extract_if(.., |(to, ..)| Arc::ptr_eq(to, &connection)).collect();
            requests.push(together.iter().map(|(_, topic, _)| *topic).collect());
            let data = |(_, topic, records): (_, usize, Bytes)| {
                let data = PartitionProduceData::default().with_index(self.partition).with_records(Some(records));
                TopicProduceData::default().with_name(topic_name(&self.topics[topic])).with_partition_data(vec![data])
            };
            let request = ProduceRequest::default()
                .with_transactional_id(Some(self.coordinator.id()))
                .with_acks(-1)
                .with_timeout_ms(i32::try_from(replication_wait.as_millis()).unwrap_or(i32::MAX))
                .with_topic_data(together.into_iter().map(data).collect());
            self.in_flight.push_back(connection.send(&request)?);
        }
        Ok(requests)
    }

    /// Waits for the response to the oldest produce request, as long as its broker remains the leader of these topics. Returns the
    /// base offset of each batch.
    pub(super) async fn await_produce(
        &mut self,
        topics: &[usize],
    ) -> Result<Vec<Result<i64, RequestError>>, RequestError> {
        let Some(&first) = topics.first() else { return Ok(Vec::new()) };
        let pending = self.in_flight.pop_front().ok_or_else(|| self.no_leader(first))?;
        let connection = Arc::clone(&pending.connection);
        let is_leader = || async { !self.has_moved(first, connection.address()).await };
        let response = pending.wait_while(self.coordinator.transaction_timeout, is_leader).await?;
        self.throttle = self.throttle.max(Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0)));
        let appended = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        if let Some(time_ms) = appended.map(|result| result.log_append_time_ms).find(|time_ms| *time_ms > 0) {
            self.broker_time = Some(BrokerTime { time_ms, seen_at: Instant::now() });
        }
        Ok(topics.iter().map(|topic| self.base_offset(&response, *topic)).collect())
    }

    /// Whether a lookup names another leader than `address`. A failed lookup does not count.
    async fn has_moved(&self, topic: usize, address: &str) -> bool {
        if self.refresh().await.is_err() {
            return false;
        }
        self.cached_leader(topic).is_some_and(|leader| leader != address)
    }

    fn base_offset(&self, response: &ProduceResponse, topic: usize) -> Result<i64, RequestError> {
        let name = &self.topics[topic];
        let found = response.responses.iter().find(|found| **found.name == **name);
        let Some(result) = found.and_then(|found| found.partition_responses.first()) else {
            return Err(self.no_leader(topic));
        };
        check_produce(name, result.error_code, result.error_message.as_deref())
            .map_err(|error| self.coordinator.record(error))?;
        Ok(result.base_offset)
    }

    fn no_leader(&self, topic: usize) -> RequestError {
        RequestError::NoLeader { topic: self.topics[topic].clone(), partition: self.partition }
    }
}
