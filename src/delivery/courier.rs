//! Carries the events of one partition to one receiver.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use hotspare_kafka::{Event as Fetched, KafkaLog, Log as _, LogError, OffsetSpec, Reader, Topic, Topics as _};
use hotspare_system::wall_clock_ms;
use hotspare_types::{Offset, PartitionId};
use tokio::time::sleep;

use crate::alertmanager::Source;
use crate::event::Event;
use crate::history::History;
use crate::monitor::Monitor;
use crate::position::{Position, look_up};
use crate::queue::{Batch, Failure, Origin, Queue};
use crate::receiver::{ALERTS_PER_REQUEST, Kind, Receiver};
use crate::replicas::Replicas;
use crate::resend::Resend;

const WEBHOOKS_IN_FLIGHT_MAX: usize = 8;
/// How long the loop sleeps while events wait, and otherwise.
const BUSY_TICK: Duration = Duration::from_millis(50);
const IDLE_TICK: Duration = Duration::from_millis(500);
const STORE_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Kafka deletes offsets that are not committed again.
const STORE_INTERVAL_MAX: Duration = Duration::from_mins(1);
const REOPEN_DELAY: Duration = Duration::from_millis(250);
/// Without rules, the topic exists only if there have been some.
const REOPEN_DELAY_WITHOUT_RULES: Duration = Duration::from_secs(5);

/// What the couriers of one receiver share.
pub(crate) struct Route {
    pub(crate) receiver: Arc<Receiver>,
    pub(crate) log: KafkaLog,
    pub(crate) monitor: Monitor,
    pub(crate) replicas: Arc<dyn Replicas>,
    pub(crate) resend_interval: Duration,
    /// When the node started.
    pub(crate) started_ms: i64,
}

pub(crate) async fn run(route: Arc<Route>, partition: PartitionId) -> Infallible {
    let mut position = None;
    loop {
        let delay = match Courier::open(&route, partition, position).await {
            Ok(courier) => {
                position = Some(courier.run().await);
                REOPEN_DELAY
            }
            Err(error) => {
                let has_rules = route.replicas.has_rules(partition);
                route.monitor.update(partition, None, has_rules.then(|| error.to_string()));
                if has_rules { REOPEN_DELAY } else { REOPEN_DELAY_WITHOUT_RULES }
            }
        };
        sleep(delay).await;
    }
}

enum Completion {
    Sent(Batch, Result<(), Failure>),
    Stored(Result<Position, LogError>),
    /// The offset by which the history has ended, if it has.
    HistoryEnd(Option<Offset>),
}

struct Courier<'a> {
    route: &'a Route,
    partition: PartitionId,
    source: Arc<Source>,
    reader: Box<dyn Reader>,
    /// The position of the reader.
    read: Position,
    is_at_end: bool,
    read_error: Option<LogError>,
    history: History,
    history_end: Option<Offset>,
    is_checking_history: bool,
    queue: Queue,
    resend: Resend,
    requests: FuturesUnordered<BoxFuture<'a, Completion>>,
    sending: usize,
    /// When the position is stored next. `None` while that is under way.
    store_at: Option<Instant>,
    store_error: Option<LogError>,
}

impl<'a> Courier<'a> {
    /// Starts at `position`, or else at the stored one.
    async fn open(route: &'a Route, partition: PartitionId, position: Option<Position>) -> Result<Self, LogError> {
        let log = &route.log;
        let (start, _) = log.range(Topic::Alarms, partition).await?;
        let known = if position.is_some() { position } else { Position::load(log, partition).await? };
        let mut read = match known {
            Some(position) => position,
            // Without it, a successor that started later would withhold the end of an alarm that this node has announced.
            None => Position::first(log, partition, route.started_ms).await?.store(log, partition).await?,
        };
        let source = Arc::new(Source {
            cluster: route.receiver.cluster.clone(),
            partition: Some(partition),
            kafka_cluster_id: log.identity().await?.kafka_cluster_id,
        });
        if read.next < start {
            let what = format!(
                "the events at offsets {} to {start} of partition {partition}, which Kafka has deleted. Repair: raise retention.ms of the alarm topic",
                read.next
            );
            route.monitor.count_dropped("expired", what);
            read = Position { next: start, leader_epoch: None, lacks_open_alarms: true, ..read };
        } else if position.is_some() && read.next > look_up(log, partition, OffsetSpec::End).await? {
            // The topic has lost its tail, and no leader epoch says from where.
            read = Position::first(log, partition, route.started_ms).await?;
        }
        let mut reader = log.reader(Topic::Alarms, "delivery")?;
        reader.resume(partition, read.next, read.leader_epoch)?;
        Ok(Self {
            route,
            partition,
            resend: Resend::new(Arc::clone(&route.receiver), Arc::clone(&source), route.resend_interval),
            source,
            reader,
            read,
            is_at_end: false,
            read_error: None,
            history: History::default(),
            history_end: None,
            is_checking_history: false,
            queue: Queue::default(),
            requests: FuturesUnordered::new(),
            sending: 0,
            store_at: Some(Instant::now()),
            store_error: None,
        })
    }

    /// Delivers until the reader has lost its position. Returns where to start again.
    async fn run(mut self) -> Position {
        loop {
            self.check_history();
            self.resend().await;
            self.send();
            self.store();
            self.report();
            self.wait().await;
            let position = self.position();
            let rewound = |to: Offset| Position {
                next: position.next.min(to),
                live_from: position.live_from.min(to),
                leader_epoch: None,
                lacks_open_alarms: true,
            };
            match self.read_error {
                Some(LogError::Truncated { offset }) => return rewound(Offset(offset)),
                Some(LogError::TopicRecreated { .. }) => return rewound(Offset(0)),
                Some(LogError::OffsetOutOfRange { .. }) => return position,
                _ => {}
            }
        }
    }

    /// Where a successor has to start.
    fn position(&self) -> Position {
        let next = self.queue.oldest().map(|origin| origin.offset).or(self.history.from()).unwrap_or(self.read.next);
        Position { next, leader_epoch: self.reader.leader_epoch(self.partition, next), ..self.read }
    }

    /// Waits for events, a response or the next tick.
    async fn wait(&mut self) {
        let has_work = !self.queue.is_empty() || self.store_at.is_some_and(|at| at < Instant::now() + IDLE_TICK);
        let has_room = self.queue.has_room();
        let pause = AtomicBool::new(false);
        let mut sink = |fetched: Fetched<'_>| match fetched {
            Fetched::Record(_, record) => {
                self.read.next = Offset(record.offset.0 + 1);
                self.is_at_end = false;
                let origin = Origin { offset: record.offset, timestamp_ms: record.timestamp_ms };
                match record.value.and_then(Event::parse) {
                    Some(event) => self.history.read(event, origin, self.read.live_from, &mut self.queue),
                    None => {
                        tracing::warn!(partition = %self.partition, offset = %record.offset, "a record of the alarm topic is no event")
                    }
                }
            }
            Fetched::End(_, end) => {
                self.read.next = self.read.next.max(end);
                self.is_at_end = true;
            }
            Fetched::Undecided(..) => {}
            Fetched::Error(_, error) => self.read_error = Some(error),
        };
        tokio::select! {
            Some(completion) = self.requests.next() => self.complete(completion),
            () = self.reader.recv(STORE_INTERVAL_MAX, &pause, &mut sink), if has_room => {}
            () = sleep(if has_work { BUSY_TICK } else { IDLE_TICK }) => {}
        }
    }

    fn complete(&mut self, completion: Completion) {
        let Route { monitor, receiver, .. } = self.route;
        let now = Instant::now();
        match completion {
            Completion::Sent(batch, Ok(())) => {
                self.sending -= 1;
                monitor.count_delivered(self.queue.succeed(&batch));
                self.store_soon();
            }
            Completion::Sent(batch, Err(failure)) => {
                self.sending -= 1;
                monitor.count_failure();
                if let Some(event) = self.queue.fail(&batch, &failure, receiver.accepted(), now) {
                    let fields = &event.fields;
                    let what = format!(
                        "the event {} {} of {:?} (id {})",
                        fields.alarm, fields.state, fields.device, fields.id
                    );
                    monitor.count_dropped("refused", format!("{what}, which it always refuses with {}", failure.text));
                    self.store_soon();
                }
            }
            Completion::Stored(result) => {
                let delay = match &result {
                    Ok(stored) if *stored == self.position() => STORE_INTERVAL_MAX,
                    Ok(_) => STORE_INTERVAL_MIN,
                    Err(_) => IDLE_TICK,
                };
                self.store_at = Some(now + delay);
                self.store_error = result.err();
            }
            Completion::HistoryEnd(end) => {
                self.is_checking_history = false;
                self.history_end = end;
            }
        }
    }

    fn send(&mut self) {
        let receiver = &self.route.receiver;
        let (requests_max, events_max) = match receiver.kind {
            Kind::Alertmanager => (1, ALERTS_PER_REQUEST),
            Kind::Webhook => (WEBHOOKS_IN_FLIGHT_MAX, 1),
        };
        while self.sending < requests_max
            && let Some(batch) = self.queue.take(events_max, Instant::now())
        {
            self.sending += 1;
            let source = Arc::clone(&self.source);
            self.requests.push(Box::pin(receiver.call(move |receiver| {
                let result = receiver.send(&source, &batch.events);
                Completion::Sent(batch, result)
            })));
        }
    }

    fn store_soon(&mut self) {
        self.store_at = self.store_at.min(Some(Instant::now() + STORE_INTERVAL_MIN));
    }

    fn store(&mut self) {
        if self.store_at.take_if(|at| *at <= Instant::now()).is_some() {
            let stored = self.position().store(&self.route.log, self.partition);
            self.requests.push(Box::pin(async { Completion::Stored(stored.await) }));
        }
    }

    /// Polls the replica for the end of the history, in case no live event arrives to mark it.
    fn check_history(&mut self) {
        if self.history_end.take_if(|end| *end <= self.read.next).is_some() {
            self.history.end(wall_clock_ms(), &mut self.queue);
        }
        if self.history.from().is_none()
            || self.history_end.is_some()
            || std::mem::replace(&mut self.is_checking_history, true)
        {
            return;
        }
        let Self { route, partition, .. } = *self;
        let end = async move {
            sleep(IDLE_TICK).await;
            route.replicas.open_alarms(partition, None, 0).await.filter(|page| !page.is_history)?;
            look_up(&route.log, partition, OffsetSpec::End).await.ok()
        };
        self.requests.push(Box::pin(async { Completion::HistoryEnd(end.await) }));
    }

    /// Open alarms wait until the events of the topic are delivered.
    async fn resend(&mut self) {
        let repeats = self.route.receiver.kind == Kind::Alertmanager;
        if !(repeats || self.read.lacks_open_alarms)
            || !self.is_at_end
            || self.history.from().is_some()
            || !self.queue.is_idle()
        {
            return;
        }
        self.read.lacks_open_alarms &= !(self.resend.has_completed_round() && self.queue.is_empty());
        if repeats || !self.resend.has_completed_round() {
            self.resend.step(&*self.route.replicas, self.partition, &mut self.queue).await;
        }
    }

    fn report(&mut self) {
        let is_fetching = self.reader.fetch_status(self.partition).is_some_and(|it| it.next_due_at >= Instant::now());
        self.read_error.take_if(|_| is_fetching);
        let kafka_error = self.read_error.as_ref().or(self.store_error.as_ref()).map(ToString::to_string);
        let failure = self.queue.failure().cloned().or(kafka_error);
        self.route.monitor.update(self.partition, self.queue.oldest().map(|origin| origin.timestamp_ms), failure);
    }
}
