//! One partition with its topic and state, a courier, and a receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_config::sections::DeliverySection;
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::ImportSource;
use serde_json::Value;

use crate::alert::{Source, Update};
use crate::alertmanager::AlertmanagerOutbox;
use crate::courier::Courier;
use crate::event::{Event, Record, after};
use crate::failure::Failure;
use crate::messages::{Attempt, Batch, Command, FeedId, FeedResponse, Load, Opened, Response, Stream};
use crate::ports::{Kind, NoPage, OpenAlarms, PageQuery, Tenure};
use crate::position::Position;
use crate::webhook::WebhookOutbox;

const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct World {
    pub(super) courier: Courier,
    pub(super) now: Instant,
    pub(super) tenure: Tenure,
    /// Events are then published by a successor.
    pub(super) is_replaced: bool,
    /// The replica of a replaced node answers for a moment as if it were current.
    pub(super) has_stale_pages: bool,
    pub(super) is_restored: bool,
    pub(super) is_history: bool,
    pub(super) imported_from: Option<ImportSource>,
    topic: Vec<(String, Instant)>,
    /// An offset that compaction has removed.
    pub(super) removed: Option<i64>,
    /// The `raised` events, by rule and device.
    pub(super) open: BTreeMap<(String, String), Value>,
    pub(super) position: Position,
    pub(super) address: u32,
    /// They all have the same topic.
    pub(super) partitions: u32,
    read: BTreeMap<FeedId, usize>,
    responses: Vec<(Instant, Response)>,
    /// The HTTP status for an event or the labels of an alert. A probe has null.
    pub(super) status: Box<dyn FnMut(&Value) -> u16>,
    /// The receiver has one worker, which takes this long for a request.
    pub(super) service_time: Duration,
    pub(super) retry_after: Option<Duration>,
    busy_until: Instant,
    pub(super) requests: usize,
    pub(super) in_flight_max: usize,
    /// The device and the state of each accepted event or alert.
    pub(super) accepted: Vec<String>,
    /// Without the events whose `webhook-id` had come before.
    pub(super) processed: Vec<String>,
    webhook_ids: BTreeSet<(u32, String)>,
    /// The text of each device's last processed event, and of all.
    pub(super) last_processed: BTreeMap<String, String>,
    pub(super) distinct: BTreeSet<String>,
    pub(super) given_up: Vec<String>,
    /// Alertmanager's alerts, by their labels.
    pub(super) firing: BTreeMap<String, Value>,
    pub(super) start_time: Box<dyn FnMut() -> Option<u32>>,
    pub(super) listing_time: Duration,
    pub(super) probe_time: Duration,
    pub(super) fetch_time: Duration,
    pub(super) page_time: Duration,
    /// A position is lost if the node is replaced within this time.
    pub(super) store_time: Duration,
    storing: Option<(FeedId, Position)>,
    /// For the loads of first attempts.
    pub(super) first_load_time: Duration,
    /// Every event that the courier has been given.
    copies: Vec<std::sync::Weak<Event>>,
}

fn label(event: &Value, state: &str) -> String {
    format!("{} {state}", event["device"].as_str().unwrap())
}

impl World {
    pub(super) fn new(kind: Kind) -> Self {
        let now = Instant::now();
        let source = Source { cluster: "plant".into(), ..Source::default() };
        let courier = match kind {
            Kind::Webhook => Courier::new(Box::new(WebhookOutbox::new(TIMEOUT, now))),
            Kind::Alertmanager => {
                Courier::new(Box::new(AlertmanagerOutbox::new(source, &DeliverySection::default(), now)))
            }
        };
        let mut world = Self {
            courier,
            now,
            tenure: Tenure {
                epoch: Epoch(1),
                has_rules: true,
                commit_began_at: Some(now),
                alarms_end: Some(Offset(0)),
            },
            is_replaced: false,
            has_stale_pages: false,
            is_restored: false,
            is_history: false,
            imported_from: None,
            topic: Vec::new(),
            removed: None,
            open: BTreeMap::new(),
            position: Position::default(),
            address: 0,
            partitions: 1,
            read: BTreeMap::new(),
            responses: Vec::new(),
            status: Box::new(|_| 200),
            service_time: Duration::ZERO,
            retry_after: None,
            busy_until: now,
            requests: 0,
            in_flight_max: 0,
            accepted: Vec::new(),
            processed: Vec::new(),
            webhook_ids: BTreeSet::new(),
            last_processed: BTreeMap::new(),
            distinct: BTreeSet::new(),
            given_up: Vec::new(),
            firing: BTreeMap::new(),
            start_time: Box::new(|| Some(0)),
            listing_time: Duration::ZERO,
            probe_time: Duration::ZERO,
            fetch_time: Duration::from_millis(1),
            page_time: Duration::ZERO,
            store_time: Duration::ZERO,
            storing: None,
            first_load_time: Duration::ZERO,
            copies: Vec::new(),
        };
        world.run(30);
        world
    }

    /// Raises or clears an alarm. Returns what the receiver notes for it.
    pub(super) fn toggle(&mut self, rule: &str, device: &str) -> String {
        let key = (rule.to_owned(), device.to_owned());
        let mut event = if let Some(mut event) = self.open.remove(&key) {
            event["state"] = "cleared".into();
            event
        } else {
            self.open.entry(key).or_insert(Event::sample(rule, device, &self.topic.len().to_string(), "raised")).clone()
        };
        if self.is_history {
            event["history"] = true.into();
        }
        self.topic.push((event.to_string(), self.now));
        if !self.is_replaced {
            self.tenure.commit_began_at = Some(self.now);
            self.tenure.alarms_end = Some(self.end());
        }
        label(&event, event["state"].as_str().unwrap())
    }

    pub(super) fn toggle_many(&mut self, rule: &str, prefix: &str, count: usize) {
        (0..count).for_each(|number| drop(self.toggle(rule, &format!("{prefix}{number}"))));
    }

    pub(super) fn end(&self) -> Offset {
        Offset(self.topic.len() as i64)
    }

    pub(super) fn newest(&self) -> String {
        self.topic.last().unwrap().0.clone()
    }

    pub(super) fn fail_over(&mut self) {
        self.tenure.epoch.0 += 1;
        self.storing = None;
    }

    pub(super) fn events_in_memory(&self) -> usize {
        self.copies.iter().filter(|event| event.strong_count() > 0).count()
    }

    /// Returns what the receiver accepts meanwhile.
    pub(super) fn run(&mut self, seconds: u64) -> Vec<String> {
        let before = self.accepted.len();
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.step();
        }
        self.accepted[before..].to_vec()
    }

    pub(super) fn step(&mut self) {
        self.courier.follow((0..self.partitions).map(|it| (PartitionId(it), self.tenure)).collect(), self.now);
        for (_, response) in self.responses.extract_if(.., |(at, _)| *at <= self.now) {
            if let Response::Feed(id, FeedResponse::Stored(_)) = &response
                && let Some((_, position)) = self.storing.take_if(|(own, _)| own == id)
            {
                self.position = position;
            }
            self.courier.handle(response, self.now);
        }
        for command in self.courier.poll(self.now) {
            let is_post = matches!(command, Command::PostEvent(..) | Command::PostAlerts(_));
            let delay = match command {
                Command::List(..) => self.listing_time,
                Command::Probe => self.probe_time,
                Command::Page(..) => self.page_time,
                Command::Store(..) => self.store_time,
                Command::Load(_, Load { stream: Stream::New, .. }) => self.first_load_time,
                _ => Duration::ZERO,
            };
            if let Some(response) = self.execute(command) {
                let at = if is_post { self.busy_until.min(self.now + TIMEOUT) } else { self.now + delay };
                self.responses.push((at + Duration::from_millis(1), response));
            }
        }
        let posts = self.responses.iter().filter(|(_, response)| matches!(response, Response::EventPosted(..)));
        self.in_flight_max = self.in_flight_max.max(posts.count());
        let next = self.responses.iter().map(|(at, _)| *at).fold(self.now + Duration::from_millis(25), Instant::min);
        self.now = next;
    }

    fn record(&mut self, index: usize) -> Record {
        let (text, committed_at) = &self.topic[index];
        let event = Event::parse(text.as_bytes()).unwrap();
        self.copies.push(Arc::downgrade(&event));
        Record { event, offset: Offset(index as i64), timestamp_ms: 0, committed_at: *committed_at }
    }

    fn fetch(&mut self, id: FeedId) -> Batch {
        let end = self.topic.len().min(self.read[&id] + 1_024);
        let records = (self.read[&id]..end).map(|index| self.record(index)).collect();
        self.read.insert(id, end);
        Batch { records, next: Offset(end as i64), is_at_end: end == self.topic.len(), error: None }
    }

    fn load(&mut self, load: &Load) -> Batch {
        let removed = self.removed;
        let offsets = (load.offsets.start.0..load.offsets.end.0).filter(|offset| Some(*offset) != removed);
        let all = offsets.map(|offset| self.record(offset as usize));
        let records: Vec<_> = all.filter(|record| record.event.rule == load.rule).take(load.count).collect();
        let next = records.last().map_or(load.offsets.end, |record| after(record.offset));
        Batch { records, next, ..Batch::default() }
    }

    fn page(&self, query: &PageQuery) -> OpenAlarms {
        let all = self.open.iter().filter(|((rule, _), _)| query.rule.as_deref().is_none_or(|wanted| wanted == rule));
        let from = query.from.map_or(0, |cursor| cursor.series as usize);
        let events: Vec<_> = all.skip(from).take(query.count).map(|(_, event)| event.to_string()).collect();
        let next = hotspare_windows::store::Cursor { state: 0, series: (from + events.len()) as u32 };
        let rules = self.open.keys().map(|(rule, _)| rule.as_str().into()).collect();
        OpenAlarms { next: (!events.is_empty()).then_some(next), events, rules, is_partial: self.is_restored }
    }

    /// The worker also handles a request whose client has timed out.
    fn post(&mut self, contents: &[&Value], accept: impl FnOnce(&mut Self)) -> Result<(), Failure> {
        self.requests += 1;
        self.busy_until = self.busy_until.max(self.now) + self.service_time;
        let status = contents.iter().map(|content| (self.status)(content)).max();
        // A gateway has timed out, but the request has arrived.
        if status == Some(504) {
            accept(self);
            return Err(Failure { status, retry_after: None, text: "504".into() });
        }
        if status != Some(200) {
            return Err(Failure { status, retry_after: self.retry_after, text: format!("{status:?}") });
        }
        accept(self);
        if self.busy_until > self.now + TIMEOUT { Err("timeout".to_owned().into()) } else { Ok(()) }
    }

    fn post_event(&mut self, attempt: &Attempt) -> Result<(), Failure> {
        let event: Value = attempt.event.text.parse().unwrap();
        let label = label(&event, event["state"].as_str().unwrap());
        self.post(&[&event], |world| {
            if world.webhook_ids.insert((world.address, attempt.event.webhook_id(attempt.repeat.as_deref()))) {
                world.processed.push(label.clone());
                world.last_processed.insert(attempt.event.fields().device, event.to_string());
                world.distinct.insert(event.to_string());
            }
            world.accepted.push(label);
        })
    }

    fn post_alerts(&mut self, updates: &[Update]) -> Result<(), Failure> {
        let alerts: Vec<Value> = serde_json::from_str(&Update::body(updates, self.now, 0)).unwrap();
        self.post(&Vec::from_iter(alerts.iter().map(|alert| &alert["labels"])), |world| {
            for (alert, update) in alerts.iter().zip(updates) {
                let labels = &alert["labels"];
                if update.ends_at > world.now {
                    world.firing.insert(labels.to_string(), alert.clone());
                    world.accepted.push(label(labels, "firing"));
                } else {
                    world.firing.remove(&labels.to_string());
                    world.accepted.push(label(labels, "resolved"));
                }
            }
        })
    }

    fn execute(&mut self, command: Command) -> Option<Response> {
        Some(match command {
            Command::Open(id, known) => {
                let mut position = known.unwrap_or_else(|| Position::decode(&self.position.encode()));
                position.set_address(self.address, Offset(0));
                self.read.insert(id, position.read_from().0 as usize);
                self.position = position.clone();
                let opened =
                    Opened { position, kafka_cluster_id: "k".into(), imported_from: self.imported_from.clone() };
                Response::Feed(id, FeedResponse::Opened(Ok(opened)))
            }
            Command::Read(id) => {
                let batch = self.fetch(id);
                let wait = if batch.records.is_empty() { Duration::from_millis(25) } else { self.fetch_time };
                self.responses.push((self.now + wait, Response::Feed(id, FeedResponse::Read(batch))));
                return None;
            }
            Command::Confirm(id) => Response::Feed(id, FeedResponse::Confirmed(!self.is_replaced)),
            Command::Store(id, position) => {
                self.storing = Some((id, position));
                Response::Feed(id, FeedResponse::Stored(Ok(())))
            }
            Command::Load(id, load) => {
                let batch = self.load(&load);
                Response::Loaded(id, load, batch)
            }
            Command::Page(id, query) => {
                let is_available = !self.is_replaced || self.has_stale_pages;
                let page = if is_available { Ok(self.page(&query)) } else { Err(NoPage::Unavailable) };
                Response::Page(id, query, page)
            }
            Command::PostEvent(id, attempt) => {
                let result = self.post_event(&attempt);
                Response::EventPosted(id, attempt, result)
            }
            Command::PostAlerts(updates) => Response::AlertsPosted(self.post_alerts(&updates)),
            Command::Probe => Response::Probed(
                self.post(&[&Value::Null], |_| ()).map(|()| (self.start_time)().map(|time| time.to_string())),
            ),
            Command::List(id, selector) => {
                let is_selected = |alert: &&Value| selector.iter().all(|(name, value)| alert["labels"][name] == *value);
                let listed = self.firing.values().filter(is_selected).cloned().collect();
                Response::Listed(id, Ok(serde_json::from_value(listed).unwrap()))
            }
            Command::CountRefused(what) => {
                self.given_up.push(what);
                return None;
            }
            Command::Close(_) | Command::CountDelivered(_) => return None,
        })
    }
}
