//! A webhook and an Alertmanager that are slow, limited, restarting and wrong for a while, and the groups with their positions.

mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_delivery::ports::{Kind, Positions, Route, Transport};
use hotspare_delivery::{Event, Failure, Labels, Listed, Update};
use hotspare_kafka::model::Kafka;
use hotspare_kafka::{GroupOffset, Log, LogError};
use hotspare_os::simulation::HostId;
use hotspare_os::simulation::faults::Dice;
use hotspare_os::sync::Mutex;
use hotspare_os::task::sleep;
use hotspare_os::wall_clock_ms;
use hotspare_types::PartitionId;
use serde_json::Value;
use witness::{Witness, text};

use crate::kafka::BEGIN_MS;
use crate::world::{Nodes, STORM_BEGIN, STORM_END};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// Alertmanager also forgets its alerts.
    Restart,
    Status(u16),
    /// Refuses the alarms whose id begins with a letter.
    Picky,
    OneWorker,
    RateLimit,
    LostResponses,
    LostPositions,
    /// The webhook is replaced by an empty one, for good.
    NewAddress,
    HangingFiles,
    /// Alertmanager's status and listings get no response.
    HangingQueries,
}

const TROUBLES: [Trouble; 11] = [
    Trouble::HangingFiles,
    Trouble::HangingQueries,
    Trouble::Restart,
    Trouble::Status(422),
    Trouble::Status(503),
    Trouble::Picky,
    Trouble::OneWorker,
    Trouble::RateLimit,
    Trouble::LostResponses,
    Trouble::LostPositions,
    Trouble::NewAddress,
];

struct State {
    dice: Dice,
    troubles: Vec<(Range<Instant>, Trouble)>,
    busy_until: Instant,
    /// By the number of losses so far, the receiver and the partition.
    positions: BTreeMap<(u32, &'static str, PartitionId), GroupOffset>,
    /// The accepted events of each address, without those whose `webhook-id` it had seen.
    events: BTreeMap<u32, Vec<Value>>,
    webhook_ids: BTreeSet<(u32, String)>,
    /// How many replicas of Alertmanager, each with its own start time, share the address.
    replicas: u64,
    /// The firing alerts of each run of Alertmanager, by their labels.
    firing: BTreeMap<u32, BTreeMap<String, Value>>,
    witness: Witness,
}

/// What becomes of a request.
struct Fate {
    delay: Duration,
    is_applied: bool,
    result: Result<(), Failure>,
}

impl State {
    /// How many troubles of this kind have begun.
    fn count(&self, trouble: Trouble) -> u32 {
        self.troubles.iter().map(|(span, own)| u32::from(*own == trouble && span.start <= Instant::now())).sum()
    }

    fn events(&mut self) -> &mut Vec<Value> {
        self.events.entry(self.count(Trouble::NewAddress)).or_default()
    }

    fn firing(&mut self) -> &mut BTreeMap<String, Value> {
        self.firing.entry(self.count(Trouble::Restart)).or_default()
    }

    fn decide(&mut self, ids: &[&str]) -> Fate {
        self.witness.observe_tenures();
        let now = Instant::now();
        let mut delay = self.dice.time(Duration::from_millis(1), Duration::from_millis(5));
        let trouble = self.troubles.iter().find(|(span, _)| span.contains(&now)).map(|(_, trouble)| *trouble);
        let fail = |status| Err(Failure { status, retry_after: None, text: format!("{trouble:?}") });
        let result = match trouble {
            Some(Trouble::Restart | Trouble::LostResponses) => fail(None),
            Some(Trouble::Status(status)) => fail(Some(status)),
            Some(Trouble::Picky) if ids.iter().any(|id| id.starts_with(char::is_alphabetic)) => fail(Some(400)),
            Some(Trouble::RateLimit) if now < self.busy_until => fail(Some(429)),
            Some(Trouble::RateLimit | Trouble::OneWorker) => {
                self.busy_until = self.busy_until.max(now) + Duration::from_millis(100);
                delay = self.busy_until - now;
                Ok(())
            }
            _ => Ok(()),
        };
        Fate { delay, is_applied: result.is_ok() || trouble == Some(Trouble::LostResponses), result }
    }
}

#[derive(Clone)]
pub struct Receivers(Arc<Mutex<State>>);

impl Receivers {
    pub fn new(seed: u64, nodes: &Nodes) -> Self {
        let mut dice = Dice::new(seed, 96);
        let begin = Instant::now();
        let mut troubles = Vec::new();
        for _ in 0..dice.below(5) {
            let from = dice.time(STORM_BEGIN, STORM_END);
            let until = STORM_END.min(from + dice.time(Duration::from_millis(50), Duration::from_secs(4)));
            let trouble = dice.pick(&TROUBLES);
            tracing::info!(?from, ?until, ?trouble, "receivers");
            troubles.push((begin + from..begin + until, trouble));
        }
        Self(Arc::new(Mutex::new(State {
            replicas: dice.pick(&[1, 1, 3]),
            webhook_ids: BTreeSet::new(),
            dice,
            troubles,
            busy_until: begin,
            positions: BTreeMap::new(),
            events: BTreeMap::new(),
            firing: BTreeMap::new(),
            witness: Witness::new(nodes.clone()),
        })))
    }

    pub fn routes(&self, host: HostId, log: &Arc<dyn Log>) -> [Route; 2] {
        [("alertmanager", Kind::Alertmanager), ("webhook", Kind::Webhook)].map(|(name, kind)| {
            let link = Arc::new(Link { host, name, state: Arc::clone(&self.0) });
            let topic = Arc::new(Arc::clone(log));
            Route { name: name.to_owned(), kind, transport: link.clone(), topic, positions: link }
        })
    }

    /// If Kafka has lost records, only the open alarms are compared.
    pub fn check(&self, kafka: &Kafka, topic: &str, has_lost_records: bool) -> Result<(), String> {
        let mut state = self.0.lock();
        let published = witness::read_topic(kafka, topic);
        let open = witness::open_ids(published.iter().map(|it| &it.event));
        witness::compare("the webhook", &witness::open_ids(state.events().iter()), &open)?;
        let firing = state.firing().values().map(|alert| text(&alert["labels"]["id"]).to_owned());
        witness::compare("Alertmanager", &firing.collect(), &open)?;
        if has_lost_records {
            return Ok(());
        }
        witness::check_newest(&published, state.events())?;
        if state.count(Trouble::NewAddress) + state.count(Trouble::LostPositions) == 0 {
            witness::check_log(&published, state.events())?;
        }
        state.witness.check(&published, &open)
    }
}

/// One node's connections for one receiver.
struct Link {
    host: HostId,
    name: &'static str,
    state: Arc<Mutex<State>>,
}

impl Link {
    async fn hang_during(&self, trouble: Trouble) {
        let is_current = |(span, own): &&(Range<Instant>, Trouble)| *own == trouble && span.contains(&Instant::now());
        let end = self.state.lock().troubles.iter().find(is_current).map(|(span, _)| span.end);
        if let Some(end) = end {
            sleep(end - Instant::now()).await;
        }
    }

    /// A request takes effect when it is sent, and only its response is delayed.
    async fn request<T>(&self, ids: &[&str], apply: impl FnOnce(&mut State) -> T) -> Result<T, Failure> {
        let fate = self.state.lock().decide(ids);
        let value = fate.is_applied.then(|| apply(&mut self.state.lock()));
        sleep(fate.delay).await;
        fate.result.map(|()| value.expect("a successful request is applied"))
    }
}

#[async_trait]
impl Transport for Link {
    async fn read_files(&self) -> Result<u32, String> {
        self.hang_during(Trouble::HangingFiles).await;
        Ok(if self.name == "webhook" { self.state.lock().count(Trouble::NewAddress) } else { 0 })
    }

    async fn post_event(&self, event: Arc<Event>, webhook_id: String, address: u32) -> Result<(), Failure> {
        if address != self.state.lock().count(Trouble::NewAddress) {
            return Err("the old webhook is gone".to_owned().into());
        }
        let event: Value = event.text.parse().expect("JSON");
        let apply = |state: &mut State| {
            tracing::debug!(host = self.host.0, %event, "webhook");
            state.witness.note_event(self.host, text(&event["id"]), text(&event["state"]));
            if state.webhook_ids.insert((address, webhook_id)) {
                state.events().push(event.clone());
            }
        };
        self.request(&[text(&event["id"])], apply).await
    }

    async fn post_alerts(&self, updates: Vec<Update>) -> Result<(), Failure> {
        let alerts: Vec<Value> = serde_json::from_str(&Update::body(&updates, Instant::now(), BEGIN_MS)).expect("JSON");
        let apply = |state: &mut State| {
            for alert in &alerts {
                let end: jiff::Timestamp = text(&alert["endsAt"]).parse().expect("a time");
                let is_firing = end.as_millisecond() > BEGIN_MS;
                let labels = &alert["labels"];
                tracing::debug!(host = self.host.0, %labels, is_firing, "alert");
                state.witness.note_alert(self.host, labels, is_firing);
                if is_firing {
                    state.firing().insert(labels.to_string(), alert.clone());
                } else {
                    state.firing().remove(&labels.to_string());
                }
            }
        };
        self.request(&Vec::from_iter(alerts.iter().map(|alert| text(&alert["labels"]["id"]))), apply).await
    }

    async fn start_time(&self) -> Option<String> {
        self.hang_during(Trouble::HangingQueries).await;
        let start_time =
            |state: &mut State| format!("{} {}", state.count(Trouble::Restart), state.dice.below(state.replicas));
        self.request(&[], start_time).await.ok()
    }

    async fn list_alerts(&self, _: Labels) -> Result<Vec<Listed>, Failure> {
        self.hang_during(Trouble::HangingQueries).await;
        self.request(&[], |state| serde_json::from_value(state.firing().values().cloned().collect()).expect("alerts"))
            .await
    }
}

#[async_trait]
impl Positions for Link {
    async fn load(&self, partition: PartitionId) -> Result<Option<GroupOffset>, LogError> {
        let state = self.state.lock();
        Ok(state.positions.get(&(state.count(Trouble::LostPositions), self.name, partition)).cloned())
    }

    async fn store(&self, partition: PartitionId, position: GroupOffset) -> Result<(), LogError> {
        sleep(Duration::from_millis(2)).await;
        let mut state = self.state.lock();
        let key = (state.count(Trouble::LostPositions), self.name, partition);
        state.positions.insert(key, position);
        Ok(())
    }

    async fn first_use_ms(&self, _: u32) -> Option<i64> {
        let state = self.state.lock();
        let changes = state.troubles.iter().filter(|(_, trouble)| *trouble == Trouble::NewAddress);
        let changed_at = changes.map(|(span, _)| span.start).filter(|at| *at <= Instant::now()).max();
        Some(changed_at.map_or(0, |at| wall_clock_ms() - i64::try_from(at.elapsed().as_millis()).expect("a short run")))
    }
}
