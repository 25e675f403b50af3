//! A node's whole delivery on a paused clock, with one partition, a webhook and an Alertmanager. Any of its calls can fail or hang.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_config::Sections;
use hotspare_kafka::{Event as Fetched, FetchStatus, GroupOffset, LogError, OffsetSpec, Reader, Record, Sink};
use hotspare_os::sync::Mutex;
use hotspare_os::wall_clock_ms;
use hotspare_types::metrics::Meters;
use hotspare_types::sensors::delivery::DeliveryReport;
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::ImportSource;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::ports::{AlarmTopic, Kind, NoPage, OpenAlarms, PageQuery, Positions, Replicas, Route, Tenure, Transport};
use crate::{Delivery, Event, Failure, Labels, Listed, Routes, Update, now};

pub(super) const KINDS: [Kind; 2] = [Kind::Alertmanager, Kind::Webhook];
const PARTITION: PartitionId = PartitionId(0);
const TICK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Files,
    Range,
    Offset,
    ClusterId,
    Fetch,
    LoadPosition,
    StorePosition,
    FirstUse,
    Status,
    Listing,
    Post,
    Confirmation,
    Page,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    /// `None` for the calls to the replica, which all couriers share.
    pub(super) kind: Option<Kind>,
    pub(super) call: Call,
    pub(super) hangs: bool,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) fault: Option<Fault>,
    pub(super) is_in_history: bool,
    topic: Vec<String>,
    committed_at: Option<Instant>,
    /// The `raised` events, by device.
    open: BTreeMap<String, Value>,
    positions: [Option<GroupOffset>; 2],
    /// For each receiver, whether it last heard that a device's alarm is open.
    heard: [BTreeMap<String, bool>; 2],
}

#[derive(Clone)]
struct Link {
    kind: Option<Kind>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct Rig {
    pub(super) state: Arc<Mutex<State>>,
    delivery: Option<Delivery>,
}

impl Rig {
    pub(super) fn start(&mut self, config: &Sections, runtime: &Handle) {
        let link = |kind| Arc::new(Link { kind, state: Arc::clone(&self.state) });
        let routes = KINDS.map(|kind| {
            let link = link(Some(kind));
            let name = format!("{kind:?}");
            (Route { name, kind, transport: link.clone(), topic: link.clone(), positions: link }, runtime.clone())
        });
        self.delivery = Some(Delivery::start(config, Routes(routes.into()), None, link(None), &Meters::default()));
    }

    /// Raises or clears an alarm.
    pub(super) fn toggle(&self, device: &str) {
        let mut state = self.state.lock();
        let mut event = Event::sample("warm", device, &state.topic.len().to_string(), "raised");
        if let Some(raised) = state.open.remove(device) {
            event = raised;
            event["state"] = "cleared".into();
        } else {
            state.open.insert(device.to_owned(), event.clone());
        }
        event["history"] = state.is_in_history.into();
        state.topic.push(event.to_string());
        state.committed_at = Some(now());
    }

    /// Like a node's heartbeats, it asks for reports all the time.
    pub(super) async fn run(&self, seconds: u32) {
        for _ in 0..10 * seconds {
            self.report(Kind::Webhook);
            sleep(TICK).await;
        }
    }

    pub(super) fn report(&self, kind: Kind) -> DeliveryReport {
        self.delivery.as_ref().unwrap().reports().remove(kind as usize)
    }

    pub(super) fn heard(&self, kind: Kind, device: &str) -> Option<bool> {
        self.state.lock().heard[kind as usize].get(device).copied()
    }

    /// Whether the receiver has exactly the open alarms.
    pub(super) fn has_converged(&self, kind: Kind) -> bool {
        let state = self.state.lock();
        let open = state.heard[kind as usize].iter().filter(|(_, is_open)| **is_open);
        open.map(|(device, _)| device).eq(state.open.keys())
    }
}

impl Link {
    fn index(&self) -> usize {
        self.kind.unwrap() as usize
    }

    fn fault(&self, call: Call) -> Option<Fault> {
        self.state.lock().fault.filter(|fault| fault.kind == self.kind && fault.call == call)
    }

    /// A read of a file stays blocked even after the repair.
    async fn call(&self, call: Call) -> Result<(), String> {
        while let Some(fault) = self.fault(call) {
            sleep(if call == Call::Files && fault.hangs { Duration::from_hours(24) } else { TICK }).await;
            if !fault.hangs {
                return Err(format!("{call:?} has failed"));
            }
        }
        Ok(())
    }

    async fn call_kafka(&self, call: Call) -> Result<Offset, LogError> {
        self.call(call).await.map_err(LogError::unavailable)?;
        Ok(Offset(self.state.lock().topic.len() as i64))
    }

    fn hear(&self, device: &Value, is_open: bool) {
        self.state.lock().heard[self.index()].insert(device.as_str().unwrap().to_owned(), is_open);
    }
}

#[async_trait]
impl Replicas for Link {
    fn tenures(&self) -> BTreeMap<PartitionId, Tenure> {
        let state = self.state.lock();
        let alarms_end = Some(Offset(state.topic.len() as i64));
        [(PARTITION, Tenure { epoch: Epoch(1), has_rules: true, commit_began_at: state.committed_at, alarms_end })]
            .into()
    }

    fn imported_from(&self, _: PartitionId) -> Option<ImportSource> {
        None
    }

    async fn confirm_tenure(&self, _: PartitionId) -> bool {
        self.call(Call::Confirmation).await.is_ok()
    }

    async fn open_alarms(&self, _: PartitionId, _: &PageQuery) -> Result<OpenAlarms, NoPage> {
        self.call(Call::Page).await.map_err(|_| NoPage::Unavailable)?;
        if self.state.lock().is_in_history {
            return Err(NoPage::NotDue);
        }
        let events = self.state.lock().open.values().map(Value::to_string).collect();
        Ok(OpenAlarms { events, next: None, rules: vec!["warm".into()], is_partial: false })
    }
}

#[async_trait]
impl AlarmTopic for Link {
    async fn range(&self, _: PartitionId) -> Result<(Offset, Offset), LogError> {
        Ok((Offset(0), self.call_kafka(Call::Range).await?))
    }

    /// All events are newer than the node.
    async fn offset(&self, _: PartitionId, spec: OffsetSpec) -> Result<Offset, LogError> {
        let end = self.call_kafka(Call::Offset).await?;
        Ok(if spec == OffsetSpec::End { end } else { Offset(0) })
    }

    async fn kafka_cluster_id(&self) -> Result<String, LogError> {
        self.call_kafka(Call::ClusterId).await.map(|_| "k".to_owned())
    }

    fn reader(&self) -> Result<Box<dyn Reader>, LogError> {
        Ok(Box::new(TopicReader { link: self.clone(), next: 0 }))
    }
}

#[async_trait]
impl Positions for Link {
    async fn load(&self, _: PartitionId) -> Result<Option<GroupOffset>, LogError> {
        self.call_kafka(Call::LoadPosition).await?;
        Ok(self.state.lock().positions[self.index()].clone())
    }

    async fn store(&self, _: PartitionId, position: GroupOffset) -> Result<(), LogError> {
        self.call_kafka(Call::StorePosition).await?;
        self.state.lock().positions[self.index()] = Some(position);
        Ok(())
    }

    async fn first_use_ms(&self, _: u32) -> Option<i64> {
        self.call(Call::FirstUse).await.ok().map(|()| 0)
    }
}

#[async_trait]
impl Transport for Link {
    async fn read_files(&self) -> Result<u32, String> {
        self.call(Call::Files).await.map(|()| 0)
    }

    async fn post_event(&self, event: Arc<Event>, _: String, _: u32) -> Result<(), Failure> {
        self.call(Call::Post).await?;
        self.hear(&event.fields().device.into(), event.is_raised);
        Ok(())
    }

    async fn post_alerts(&self, updates: Vec<Update>) -> Result<(), Failure> {
        self.call(Call::Post).await?;
        for update in updates {
            self.hear(&update.alert.labels.get().parse::<Value>().unwrap()["device"], update.ends_at > now());
        }
        Ok(())
    }

    async fn start_time(&self) -> Option<String> {
        self.call(Call::Status).await.ok().map(|()| "start".to_owned())
    }

    async fn list_alerts(&self, _: Labels) -> Result<Vec<Listed>, Failure> {
        self.call(Call::Listing).await?;
        Ok(Vec::new())
    }
}

struct TopicReader {
    link: Link,
    next: i64,
}

#[async_trait]
impl Reader for TopicReader {
    fn assign(&mut self, _: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.next = offset.0;
        Ok(())
    }

    async fn recv(&mut self, _: Duration, _: &AtomicBool, sink: &mut Sink<'_>) {
        sleep(TICK).await;
        match self.link.call_kafka(Call::Fetch).await {
            Ok(_) => self.poll(TICK, sink),
            Err(error) => sink(Fetched::Error(PARTITION, error)),
        }
    }

    fn poll(&mut self, _: Duration, sink: &mut dyn FnMut(Fetched<'_>)) {
        for text in &self.link.state.lock().topic[self.next as usize..] {
            let (offset, value) = (Offset(self.next), Some(text.as_bytes()));
            sink(Fetched::Record(PARTITION, Record::observed(offset, (wall_clock_ms(), false), None, value, &[])));
            self.next += 1;
        }
        sink(Fetched::End(PARTITION, Offset(self.next)));
    }

    fn fetch_status(&self, _: PartitionId) -> Option<FetchStatus> {
        self.link.fault(Call::Fetch).is_none().then(|| FetchStatus { next_due_at: now() + TICK, observed: None })
    }

    fn unassign(&mut self, _: PartitionId) -> Result<(), LogError> {
        Ok(())
    }

    fn bounds(&mut self, _: PartitionId) -> Result<(Offset, Offset), LogError> {
        unreachable!("a courier makes no blocking call")
    }

    fn note_progress(&mut self, _: PartitionId, _: Offset) {}
}
