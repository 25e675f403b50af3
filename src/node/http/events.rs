//! `GET /v1/events`: what changes, as server-sent events. One look at the cluster serves all readers.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hotspare_api::document::StatusDoc;
use hotspare_cluster::{EventResult, HistoryEvent, Operation, Phases, phases_by_name};
use hotspare_system::sync::Mutex;
use hotspare_types::{Epoch, OperationId, PartitionId};
use serde::Serialize;
use tokio::sync::{broadcast, watch};

use super::Shared;
use super::history::HistoryEntry;
use super::problem::Problem;
use super::query::Parameters;
use super::routes::document;

/// How often the cluster is looked at while somebody reads.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The status is sent at least this often, for ages and lags.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// Of so many events of the history it is noticed that they changed.
const EVENTS_KNOWN: usize = 100;
/// A reader that is so many events behind is closed: it comes back and gets the present status.
const BEHIND_MAX: usize = 64;

/// Who reads events, and what they were told.
pub(super) struct Events {
    readers: broadcast::Sender<Bytes>,
    teller: Mutex<Teller>,
    /// True when the server ends.
    ended: watch::Receiver<bool>,
}

impl Events {
    pub(super) fn new(ended: watch::Receiver<bool>) -> Self {
        Self { readers: broadcast::Sender::new(BEHIND_MAX), teller: Mutex::default(), ended }
    }
}

/// Looks at the cluster as long as the server runs, and tells the readers what changed.
pub(super) async fn tell(shared: &Shared) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let events = &shared.events;
        if events.readers.receiver_count() == 0 {
            continue;
        }
        let status = document(shared);
        let mut teller = events.teller.lock();
        let told = teller.tell(&status, || Replicated::at(shared), Instant::now());
        for event in told {
            // The last reader may have gone.
            events.readers.send(event).ok();
        }
    }
}

/// `GET /v1/events`: the present status, what the history got since `Last-Event-ID`, then what changes.
pub(super) async fn events(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, Problem> {
    Parameters::of(&uri)?.only(&[])?;
    let last = headers.get("last-event-id").map(|id| {
        let id = id.to_str().ok().and_then(|id| id.trim().parse::<u64>().ok());
        id.ok_or_else(|| Problem::bad_request("Last-Event-ID is the number of an event of the history, such as 118"))
    });
    let last = last.transpose()?;
    let (first, rest) = {
        let mut teller = shared.events.teller.lock();
        let status = document(&shared);
        if shared.events.readers.receiver_count() == 0 {
            *teller = Teller::default();
            teller.tell(&status, || Replicated::at(&shared), Instant::now());
        }
        // What changed since the last look is told again by the next one.
        let mut first = vec![write("status", Some(teller.ended_up_to), &status)];
        first.extend(last.map(|last| Replicated::at(&shared).since(last)).unwrap_or_default());
        (first, shared.events.readers.subscribe())
    };
    let ended = shared.events.ended.clone();
    let rest = stream::unfold((rest, ended), |(mut rest, mut ended)| async move {
        let next = tokio::select! {
            event = rest.recv() => event.ok(),
            _ = ended.wait_for(|ended| *ended) => None,
        };
        next.map(|event| (event, (rest, ended)))
    });
    let body = Body::from_stream(stream::iter(first).chain(rest).map(Ok::<_, std::convert::Infallible>));
    Ok(([(header::CONTENT_TYPE, "text/event-stream")], body).into_response())
}

/// What Raft replicates, and readers are told of.
struct Replicated {
    history: Vec<HistoryEvent>,
    operations: Vec<Operation>,
}

impl Replicated {
    fn at(shared: &Shared) -> Self {
        Self { history: shared.source.history(), operations: shared.source.operations() }
    }

    /// All events of the history up to this one have ended, so that who resumes there misses nothing.
    fn ended_up_to(&self) -> u64 {
        let pending = self.history.iter().find(|event| event.result == EventResult::Pending);
        pending.map_or_else(|| self.history.last().map_or(0, |event| event.seq), |event| event.seq.saturating_sub(1))
    }

    /// What a new reader has missed since this event.
    fn since(&self, last: u64) -> Vec<Bytes> {
        let begin = self.history.partition_point(|event| event.seq <= last);
        let missed = self.history.get(begin..).unwrap_or_default().iter();
        let id = self.ended_up_to();
        missed.map(|event| write("history", Some(id), &HistoryEntry::from(event.clone()))).collect()
    }
}

/// What the readers know. Decides what they are told.
#[derive(Default)]
struct Teller {
    /// The status that was sent last: when, and what people act on.
    status: Option<(Instant, String)>,
    /// Without their numbers, which count on.
    problems: BTreeMap<String, String>,
    /// The newest entry of the Raft log of which they know.
    applied_index: Option<u64>,
    /// See [`Replicated::ended_up_to`].
    ended_up_to: u64,
    /// The newest events of the history.
    events: BTreeMap<u64, HistoryEvent>,
    drills: BTreeMap<OperationId, Operation>,
}

/// A phase of a failover or switchover that has ended.
#[derive(Serialize)]
struct Phase {
    seq: u64,
    partition: PartitionId,
    epoch: Epoch,
    phase: &'static str,
    ms: f64,
}

/// What is wrong since the last event, and what is not any more.
#[derive(Serialize)]
struct ProblemChange<'a> {
    began: Vec<&'a String>,
    ended: Vec<&'a String>,
}

impl Teller {
    /// `replicated` is asked for only if it may have changed.
    fn tell(&mut self, status: &StatusDoc, replicated: impl FnOnce() -> Replicated, now: Instant) -> Vec<Bytes> {
        let mut told = Vec::new();
        if self.applied_index != status.applied_index || status.applied_index.is_none() {
            let replicated = replicated();
            self.ended_up_to = replicated.ended_up_to();
            self.tell_history(replicated.history, &mut told);
            self.tell_drills(replicated.operations, &mut told);
            self.applied_index = status.applied_index;
        }
        self.tell_problems(status, &mut told);
        let gist = gist(status);
        let is_due = |(at, before): &(Instant, String)| now.duration_since(*at) >= STATUS_EVERY || *before != gist;
        if self.status.as_ref().is_none_or(is_due) {
            told.push(write("status", Some(self.ended_up_to), status));
            self.status = Some((now, gist));
        }
        told
    }

    fn tell_history(&mut self, history: Vec<HistoryEvent>, told: &mut Vec<Bytes>) {
        let newest = history.len().saturating_sub(EVENTS_KNOWN);
        let mut known = BTreeMap::new();
        for event in history.into_iter().skip(newest) {
            let before = self.events.get(&event.seq);
            if before != Some(&event) {
                let phases_before = before.map_or_else(Phases::default, |before| before.phases_ms);
                for ((phase, ms), (_, before)) in
                    phases_by_name(&event.phases_ms).into_iter().zip(phases_by_name(&phases_before))
                {
                    if ms > 0.0 && ms.to_bits() != before.to_bits() {
                        let HistoryEvent { seq, partition, epoch, .. } = event;
                        told.push(write("phase", None, &Phase { seq, partition, epoch, phase, ms }));
                    }
                }
                told.push(write("history", Some(self.ended_up_to), &HistoryEntry::from(event.clone())));
            }
            known.insert(event.seq, event);
        }
        self.events = known;
    }

    fn tell_drills(&mut self, operations: Vec<Operation>, told: &mut Vec<Bytes>) {
        let drills = operations.into_iter().filter(|operation| operation.act.name() == "drill");
        let drills: BTreeMap<_, _> = drills.map(|drill| (drill.id, drill)).collect();
        let changed = drills.iter().filter(|(id, drill)| self.drills.get(id) != Some(drill));
        told.extend(changed.map(|(_, drill)| write("drill", None, drill)));
        self.drills = drills;
    }

    fn tell_problems(&mut self, status: &StatusDoc, events: &mut Vec<Bytes>) {
        let now: BTreeMap<_, _> = status.problems.iter().map(|text| (without_digits(text), text.clone())).collect();
        let missing = |from: &BTreeMap<String, String>, key: &&String| !from.contains_key(*key);
        let began: Vec<_> = now.keys().filter(|key| missing(&self.problems, key)).map(|key| &now[key]).collect();
        let ended: Vec<_> =
            self.problems.keys().filter(|key| missing(&now, key)).map(|key| &self.problems[key]).collect();
        if !(began.is_empty() && ended.is_empty()) {
            events.push(write("problem", None, &ProblemChange { began, ended }));
        }
        self.problems = now;
    }
}

fn without_digits(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_ascii_digit()).collect()
}

/// What people act on: all but ages and lags.
fn gist(status: &StatusDoc) -> String {
    let mut gist = format!("{:?} {:?} {:?} {:?}", status.health, status.tolerance, status.leader, status.operations);
    for node in &status.nodes {
        write!(gist, " {} {:?} {} {} {:?}", node.node_id, node.state, node.draining, node.stopping, node.kafka_ok).ok();
    }
    for partition in &status.partitions {
        let active = partition.active.as_ref().map(|active| active.node_id);
        write!(gist, " {} {:?} {active:?} {}", partition.epoch, partition.state, partition.promotable).ok();
    }
    gist
}

/// One event as it is sent. JSON has no line breaks.
fn write(name: &str, id: Option<u64>, data: &impl Serialize) -> Bytes {
    let data = serde_json::to_string(data).unwrap_or_default();
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    Bytes::from(format!("event: {name}\n{id}data: {data}\n\n"))
}
