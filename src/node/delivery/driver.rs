//! Executes the commands of a courier.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use hotspare_kafka::LogError;
use hotspare_os::sync::Mutex;
use hotspare_types::PartitionId;
use tokio::time::{sleep, timeout};

use crate::courier::{Courier, Health};
use crate::failure::Failure;
use crate::feed::RETRY_DELAY;
use crate::files::{self, Address, Files};
use crate::messages::{Command, FeedId, FeedResponse, Opened, Response};
use crate::monitor::{Monitor, UPDATE_INTERVAL};
use crate::now;
use crate::ports::{Kind, Replicas, Route};
use crate::position::Position;
use crate::topic::{self, EventReader, LeaderEpochs, Start};

/// Alerts wait at most this long for Alertmanager's status. The status is needed only to detect a restart.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_READ_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct Driver {
    pub(crate) route: Route,
    pub(crate) replicas: Arc<dyn Replicas>,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) node_started_ms: i64,
}

#[derive(Default)]
struct OpenFeed {
    /// `None` while a running read owns the reader.
    reader: Option<EventReader>,
    epochs: LeaderEpochs,
}

/// A response, and the reader that the request hands back to its feed.
type Completion = (Response, Option<EventReader>);

struct Requests<'a> {
    driver: &'a Driver,
    /// The receiver's URL when the feeds were opened. Positions depend on the URL, so a new URL reopens all feeds.
    address: Address,
    feeds: BTreeMap<FeedId, OpenFeed>,
    running: FuturesUnordered<BoxFuture<'a, Completion>>,
}

impl Driver {
    pub(crate) async fn run(self, courier: Courier) -> Infallible {
        let files = Mutex::default();
        tokio::select! {
            biased;
            never = files::watch(&*self.route.transport, &files, self.node_started_ms) => never,
            never = self.deliver(courier, &files) => never,
        }
    }

    async fn deliver(&self, mut courier: Courier, files: &Mutex<Files>) -> Infallible {
        let address = self.first_address(files).await;
        let mut requests = Requests { driver: self, address, feeds: BTreeMap::new(), running: FuturesUnordered::new() };
        let mut reported_at = now();
        let mut responses = Vec::new();
        loop {
            courier.follow(self.replicas.tenures(), now());
            for response in responses {
                courier.handle(response, now());
            }
            if let Some(address) = files.lock().address.filter(|address| *address != requests.address) {
                requests.address = address;
                courier.reopen_all(now());
            }
            for command in courier.poll(now()) {
                requests.start(command);
            }
            if now() - reported_at >= UPDATE_INTERVAL {
                reported_at = now();
                self.report(courier.health(reported_at), files);
            }
            responses = requests.wait(courier.poll_interval(now())).await;
        }
    }

    async fn first_address(&self, files: &Mutex<Files>) -> Address {
        loop {
            if let Some(address) = files.lock().address {
                return address;
            }
            self.report(Health::default(), files);
            sleep(FIRST_READ_INTERVAL).await;
        }
    }

    fn report(&self, health: Health, files: &Mutex<Files>) {
        self.monitor.update(Health { failure: files.lock().failure.clone().or(health.failure), ..health });
    }

    async fn open(&self, id: FeedId, known: Option<Position>, address: Address) -> Completion {
        match self.open_reader(id.partition, known, address).await {
            Ok((opened, reader)) => (Response::Feed(id, FeedResponse::Opened(Ok(opened))), Some(reader)),
            Err(error) => (Response::Feed(id, FeedResponse::Opened(Err(error.to_string()))), None),
        }
    }

    async fn open_reader(
        &self,
        partition: PartitionId,
        known: Option<Position>,
        Address { hash, since_ms }: Address,
    ) -> Result<(Opened, EventReader), LogError> {
        let Self { route, monitor, .. } = self;
        let address = if route.kind == Kind::Webhook { Some(hash) } else { None };
        let position = Start { route, monitor, partition, address, live_since_ms: since_ms }.position(known).await?;
        let kafka_cluster_id = route.topic.kafka_cluster_id().await?;
        let from = position.read_from();
        let leader_epoch = if from == position.next { position.leader_epoch } else { None };
        let reader = EventReader::new(&*route.topic, partition, from, leader_epoch)?;
        Ok((Opened { position, kafka_cluster_id, imported_from: self.replicas.imported_from(partition) }, reader))
    }

    /// Checks that Alertmanager accepts alerts. Returns Alertmanager's start time, if its status is available.
    async fn probe(&self) -> Result<Option<String>, Failure> {
        self.count(self.route.transport.post_alerts(Vec::new()).await)?;
        Ok(timeout(STATUS_TIMEOUT, self.route.transport.start_time()).await.unwrap_or(None))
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
        let Self { driver, address, .. } = *self;
        let Driver { route: Route { name, transport, topic, positions, .. }, replicas, monitor, .. } = driver;
        match command {
            Command::Open(id, position) => {
                self.feeds.entry(id).or_default();
                self.running.push(driver.open(id, position, address).boxed());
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
                let batch = topic::load(&**topic, id.partition, &load).await;
                if batch.error.is_some() {
                    sleep(RETRY_DELAY).await;
                }
                Response::Loaded(id, load, batch)
            }),
            Command::Page(id, query) => self.spawn(async move {
                let page = replicas.open_alarms(id.partition, &query).await;
                Response::Page(id, query, page)
            }),
            Command::PostEvent(id, attempt) => self.spawn(async move {
                let webhook_id = attempt.event.webhook_id(attempt.repeat.as_deref());
                let result = transport.post_event(Arc::clone(&attempt.event), webhook_id, address.hash).await;
                Response::EventPosted(id, attempt, driver.count(result))
            }),
            Command::PostAlerts(updates) => {
                self.spawn(async move { Response::AlertsPosted(driver.count(transport.post_alerts(updates).await)) })
            }
            Command::Probe => self.spawn(async move { Response::Probed(driver.probe().await) }),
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

    /// Waits up to `timeout` for one response, and returns all responses that are ready by then.
    async fn wait(&mut self, timeout: Duration) -> Vec<Response> {
        let mut next = tokio::select! {
            biased;
            Some(completion) = self.running.next() => Some(completion),
            () = sleep(timeout) => None,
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
        // Yield, so that timers and `files::watch` still run when responses arrive without a pause.
        tokio::task::coop::consume_budget().await;
        responses
    }
}
