//! Executes the commands of a courier.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use hotspare_kafka::LogError;
use hotspare_types::PartitionId;

use crate::courier::Courier;
use crate::failure::Failure;
use crate::messages::{Command, FeedId, FeedResponse, Opened, Response};
use crate::monitor::Monitor;
use crate::ports::{Kind, Replicas, Route};
use crate::position::Position;
use crate::topic::{self, EventReader, LeaderEpochs, Start};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Driver {
    pub(crate) route: Route,
    pub(crate) replicas: Arc<dyn Replicas>,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) node_started_ms: i64,
}

#[derive(Default)]
struct OpenFeed {
    /// `None` while a request has it.
    reader: Option<EventReader>,
    epochs: LeaderEpochs,
}

/// A response, and the reader that has given it.
type Completion = (Response, Option<EventReader>);

struct Requests<'a> {
    driver: &'a Driver,
    feeds: BTreeMap<FeedId, OpenFeed>,
    running: FuturesUnordered<BoxFuture<'a, Completion>>,
}

impl Driver {
    pub(crate) async fn run(self, mut courier: Courier) -> Infallible {
        let mut requests = Requests { driver: &self, feeds: BTreeMap::new(), running: FuturesUnordered::new() };
        let mut address = self.address().unwrap_or_default();
        let mut reported_at = Instant::now();
        let mut responses = Vec::new();
        loop {
            courier.follow(self.replicas.tenures(), Instant::now());
            for response in responses {
                courier.handle(response, Instant::now());
            }
            if reported_at.elapsed() >= REPORT_INTERVAL {
                reported_at = Instant::now();
                self.monitor.update(courier.health(reported_at));
                if let Ok(current) = self.address()
                    && current != address
                {
                    address = current;
                    courier.reopen_all(reported_at);
                }
            }
            for command in courier.poll(Instant::now()) {
                requests.start(command);
            }
            responses = requests.wait(courier.poll_interval(Instant::now())).await;
        }
    }

    fn address(&self) -> Result<Option<u32>, Failure> {
        match self.route.kind {
            Kind::Alertmanager => Ok(None),
            Kind::Webhook => self.route.transport.address().map(Some),
        }
    }

    async fn open(&self, id: FeedId, known: Option<Position>) -> Completion {
        let result = match self.address() {
            Ok(address) => self.open_reader(id.partition, known, address).await.map_err(|error| error.to_string()),
            Err(failure) => Err(failure.text),
        };
        match result {
            Ok((opened, reader)) => (Response::Feed(id, FeedResponse::Opened(Ok(opened))), Some(reader)),
            Err(error) => (Response::Feed(id, FeedResponse::Opened(Err(error))), None),
        }
    }

    async fn open_reader(
        &self,
        partition: PartitionId,
        known: Option<Position>,
        address: Option<u32>,
    ) -> Result<(Opened, EventReader), LogError> {
        let Self { route, monitor, node_started_ms, .. } = self;
        let position =
            Start { route, monitor, partition, address, node_started_ms: *node_started_ms }.position(known).await?;
        let kafka_cluster_id = route.log.identity().await?.kafka_cluster_id;
        let from = position.read_from();
        let leader_epoch = if from == position.next { position.leader_epoch } else { None };
        let reader = EventReader::new(&*route.log, partition, from, leader_epoch)?;
        Ok((Opened { position, kafka_cluster_id }, reader))
    }

    fn count<T>(&self, result: Result<T, Failure>) -> Result<T, Failure> {
        result.inspect_err(|_| self.monitor.count_failure())
    }
}

impl<'a> Requests<'a> {
    fn spawn(&mut self, request: impl Future<Output = Response> + Send + 'a) {
        self.running.push(request.map(|response| (response, None)).boxed());
    }

    fn start(&mut self, command: Command) {
        let driver = self.driver;
        let Driver { route: Route { name, transport, log, positions, .. }, replicas, monitor, .. } = driver;
        match command {
            Command::Open(id, position) => {
                self.feeds.entry(id).or_default();
                self.running.push(driver.open(id, position).boxed());
            }
            Command::Read(id) => {
                let reader = self.feeds.get_mut(&id).and_then(|feed| feed.reader.take());
                let mut reader = reader.expect("only an idle feed is read");
                self.running.push(Box::pin(async move {
                    (Response::Feed(id, FeedResponse::Read(reader.read().await)), Some(reader))
                }));
            }
            Command::Confirm(id) => self.spawn(async move {
                Response::Feed(id, FeedResponse::Confirmed(replicas.confirm_tenure(id.partition).await))
            }),
            Command::Store(id, mut position) => {
                position.leader_epoch = self.feeds[&id].epochs.before(position.next);
                self.spawn(async move {
                    Response::Feed(id, FeedResponse::Stored(positions.store(id.partition, position.encode()).await))
                });
            }
            Command::Load(id, load) => self.spawn(async move {
                let batch = topic::load(&**log, id.partition, &load).await;
                Response::Loaded(id, load, batch)
            }),
            Command::Page(id, query) => self.spawn(async move {
                let page = replicas.open_alarms(id.partition, &query).await;
                Response::Page(id, query, page)
            }),
            Command::PostEvent(id, attempt) => self.spawn(async move {
                let result = transport.post_event(Arc::clone(&attempt.event)).await;
                Response::EventPosted(id, attempt, driver.count(result))
            }),
            Command::PostAlerts(updates) => {
                self.spawn(async move { Response::AlertsPosted(driver.count(transport.post_alerts(updates).await)) })
            }
            Command::Probe => self.spawn(async move { Response::Probed(driver.count(transport.probe().await)) }),
            Command::List(id, selector) => self.spawn(async move {
                let result = transport.list_alerts(selector).await;
                if let Err(failure) = &result {
                    tracing::info!(receiver = name, error = failure.text, "cannot resolve stale alerts");
                }
                Response::Listed(id, result)
            }),
            Command::Close(id) => drop(self.feeds.remove(&id)),
            Command::CountDelivered(events) => monitor.count_delivered(events),
            Command::CountRefused(what) => monitor.count_dropped("refused", what),
        }
    }

    /// Waits for the first response, and adds those that are ready too.
    async fn wait(&mut self, timeout: Duration) -> Vec<Response> {
        let mut next = tokio::select! {
            biased;
            Some(completion) = self.running.next() => Some(completion),
            () = tokio::time::sleep(timeout) => None,
        };
        let mut responses = Vec::new();
        while let Some((response, reader)) = next {
            if let (Response::Feed(id, response), Some(reader)) = (&response, reader)
                && let Some(feed) = self.feeds.get_mut(id)
            {
                let records = if let FeedResponse::Read(batch) = response { &batch.records[..] } else { &[] };
                feed.epochs.extend(&reader, records);
                feed.reader = Some(reader);
            }
            responses.push(response);
            next = self.running.next().now_or_never().flatten();
        }
        // The couriers of other receivers share the thread.
        tokio::task::coop::consume_budget().await;
        responses
    }
}
