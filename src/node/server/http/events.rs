//! `GET /v1/events`: cluster changes as server-sent events. One polling task serves all subscribers.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{Stream, StreamExt as _, stream};
use hotspare_api::document::StatusDoc;
use hotspare_api::openapi;
use hotspare_api::responses::HistoryEntry;
use hotspare_cluster_core::history::{EventResult, HistoryEvent, Phases, phases_by_name};
use hotspare_cluster_core::operation::Operation;
use hotspare_os::sync::Mutex;
use hotspare_types::{Epoch, OperationId, PartitionId};
use serde::Serialize;
use tokio::sync::{broadcast, watch};

use super::Shared;
use super::error::HttpError;
use super::query::Parameters;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The status is resent at least this often, to keep ages and lags current.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// Only this many of the newest history events are watched for changes.
const EVENTS_TRACKED: usize = 100;
/// A subscriber that lags by this many events is disconnected. It gets the current status when it reconnects.
const BEHIND_MAX: usize = 64;

pub(super) struct Events {
    subscribers: broadcast::Sender<Bytes>,
    tracker: Mutex<ChangeTracker>,
    /// Becomes true when the server shuts down.
    ended: watch::Receiver<bool>,
}

impl Events {
    pub(super) fn new(ended: watch::Receiver<bool>) -> Self {
        Self { subscribers: broadcast::Sender::new(BEHIND_MAX), tracker: Mutex::default(), ended }
    }
}

/// Polls the cluster and broadcasts changes for as long as the server runs.
pub(super) async fn publish(shared: &Shared) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let events = &shared.events;
        if events.subscribers.receiver_count() == 0 {
            continue;
        }
        let status = shared.status();
        let mut tracker = events.tracker.lock();
        let encoded = tracker.changes(&status, || ReplicatedLog::read(shared), Instant::now());
        for event in encoded {
            // Sending fails only if the last subscriber has just disconnected.
            events.subscribers.send(event).ok();
        }
    }
}

/// Streams the current status, then the history events after `Last-Event-ID`, then live changes.
pub(super) async fn events(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, HttpError> {
    let is_compressed = Parameters::of(&uri)?.only(openapi::EVENTS)?.flag("gzip");
    let last = headers.get("last-event-id").map(|id| {
        let id = id.to_str().ok().and_then(|id| id.trim().parse::<u64>().ok());
        id.ok_or_else(|| HttpError::bad_request("Last-Event-ID must be the number of a history event, such as 118"))
    });
    let last = last.transpose()?;
    let (first, rest) = {
        let mut tracker = shared.events.tracker.lock();
        let status = shared.status();
        if shared.events.subscribers.receiver_count() == 0 {
            *tracker = ChangeTracker::default();
            tracker.changes(&status, || ReplicatedLog::read(&shared), Instant::now());
        }
        // The next poll may repeat changes that this snapshot already includes.
        let mut first = vec![encode("status", Some(tracker.ended_up_to), &status)];
        if let Some(last) = last {
            first.extend(ReplicatedLog::read(&shared).since(last));
        }
        (first, shared.events.subscribers.subscribe())
    };
    let ended = shared.events.ended.clone();
    let rest = stream::unfold((rest, ended), |(mut rest, mut ended)| async move {
        let next = tokio::select! {
            event = rest.recv() => event.ok(),
            _ = ended.wait_for(|ended| *ended) => None,
        };
        next.map(|event| (event, (rest, ended)))
    });
    let events = stream::iter(first).chain(rest);
    if is_compressed {
        let headers = [(header::CONTENT_TYPE, "text/event-stream"), (header::CONTENT_ENCODING, "gzip")];
        return Ok((headers, Body::from_stream(compressed(events))).into_response());
    }
    let body = Body::from_stream(events.map(Ok::<_, std::convert::Infallible>));
    Ok(([(header::CONTENT_TYPE, "text/event-stream")], body).into_response())
}

/// Flushes each event. A status is much like the one before, so it shrinks to a fraction.
fn compressed(events: impl Stream<Item = Bytes>) -> impl Stream<Item = io::Result<Vec<u8>>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    events.map(Some).chain(stream::iter([None])).map(move |event| {
        match event {
            Some(event) => encoder.write_all(&event).and_then(|()| encoder.flush())?,
            None => encoder.try_finish()?,
        }
        Ok(std::mem::take(encoder.get_mut()))
    })
}

struct ReplicatedLog {
    history: Vec<HistoryEvent>,
    operations: Vec<Operation>,
}

impl ReplicatedLog {
    fn read(shared: &Shared) -> Self {
        Self { history: shared.source.history(), operations: shared.source.operations() }
    }

    /// The sequence number up to which all history events have finished. A subscriber that resumes there misses no update.
    fn ended_up_to(&self) -> u64 {
        let pending = self.history.iter().find(|event| event.result == EventResult::Pending);
        pending.map_or_else(|| self.history.last().map_or(0, |event| event.seq), |event| event.seq.saturating_sub(1))
    }

    /// Encodes the history events after sequence number `last`.
    fn since(&self, last: u64) -> Vec<Bytes> {
        let begin = self.history.partition_point(|event| event.seq <= last);
        let missed = self.history.get(begin..).unwrap_or_default().iter();
        let id = self.ended_up_to();
        missed.map(|event| encode("history", Some(id), &HistoryEntry::from(event.clone()))).collect()
    }
}

/// Remembers what subscribers have received, so that only changes are sent.
#[derive(Default)]
struct ChangeTracker {
    /// The time and fingerprint of the last status that was sent.
    status: Option<(Instant, String)>,
    /// Problem texts, keyed by the text without digits so that a growing age is not a new problem.
    problems: BTreeMap<String, String>,
    /// The applied Raft index at the last poll.
    applied_index: Option<u64>,
    /// The event id for subscribers to resume from; see [`ReplicatedLog::ended_up_to`].
    ended_up_to: u64,
    /// The newest events of the history.
    events: BTreeMap<u64, HistoryEvent>,
    drills: BTreeMap<OperationId, Operation>,
}

/// A completed phase of a failover or switchover.
#[derive(Serialize)]
struct Phase {
    seq: u64,
    partition: PartitionId,
    epoch: Epoch,
    phase: &'static str,
    ms: f64,
}

/// The problems that appeared and disappeared since the last poll.
#[derive(Serialize)]
struct ProblemChange<'a> {
    began: Vec<&'a String>,
    ended: Vec<&'a String>,
}

impl ChangeTracker {
    /// Returns the server-sent events for the changes since the last poll. Fetches the history through `replicated` only if the
    /// applied Raft index has changed or is unknown.
    fn changes(&mut self, status: &StatusDoc, replicated: impl FnOnce() -> ReplicatedLog, now: Instant) -> Vec<Bytes> {
        let mut encoded = Vec::new();
        if self.applied_index != status.applied_index || status.applied_index.is_none() {
            let replicated = replicated();
            self.ended_up_to = replicated.ended_up_to();
            self.history_changes(replicated.history, &mut encoded);
            self.drill_changes(replicated.operations, &mut encoded);
            self.applied_index = status.applied_index;
        }
        self.problem_changes(status, &mut encoded);
        let summary = fingerprint(status);
        let is_due = |(at, before): &(Instant, String)| now.duration_since(*at) >= STATUS_EVERY || *before != summary;
        if self.status.as_ref().is_none_or(is_due) {
            encoded.push(encode("status", Some(self.ended_up_to), status));
            self.status = Some((now, summary));
        }
        encoded
    }

    fn history_changes(&mut self, history: Vec<HistoryEvent>, encoded: &mut Vec<Bytes>) {
        let newest = history.len().saturating_sub(EVENTS_TRACKED);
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
                        encoded.push(encode("phase", None, &Phase { seq, partition, epoch, phase, ms }));
                    }
                }
                encoded.push(encode("history", Some(self.ended_up_to), &HistoryEntry::from(event.clone())));
            }
            known.insert(event.seq, event);
        }
        self.events = known;
    }

    fn drill_changes(&mut self, operations: Vec<Operation>, encoded: &mut Vec<Bytes>) {
        let drills = operations.into_iter().filter(|operation| operation.kind.name() == "drill");
        let drills: BTreeMap<_, _> = drills.map(|drill| (drill.id, drill)).collect();
        let changed = drills.iter().filter(|(id, drill)| self.drills.get(id) != Some(drill));
        encoded.extend(changed.map(|(_, drill)| encode("drill", None, drill)));
        self.drills = drills;
    }

    fn problem_changes(&mut self, status: &StatusDoc, events: &mut Vec<Bytes>) {
        let now: BTreeMap<_, _> = status.problems.iter().map(|text| (without_digits(text), text.clone())).collect();
        let missing = |from: &BTreeMap<String, String>, key: &&String| !from.contains_key(*key);
        let began: Vec<_> = now.keys().filter(|key| missing(&self.problems, key)).map(|key| &now[key]).collect();
        let ended: Vec<_> =
            self.problems.keys().filter(|key| missing(&now, key)).map(|key| &self.problems[key]).collect();
        if !(began.is_empty() && ended.is_empty()) {
            events.push(encode("problem", None, &ProblemChange { began, ended }));
        }
        self.problems = now;
    }
}

fn without_digits(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_ascii_digit()).collect()
}

/// Summarizes the status without ages and lags. A change in this summary is sent immediately.
fn fingerprint(status: &StatusDoc) -> String {
    let mut summary = format!("{:?} {:?} {:?} {:?}", status.health, status.tolerance, status.leader, status.operations);
    for node in &status.nodes {
        write!(summary, " {} {:?} {} {} {:?}", node.node_id, node.state, node.draining, node.stopping, node.kafka_ok)
            .ok();
    }
    for partition in &status.partitions {
        let active = partition.active.as_ref().map(|active| active.node_id);
        write!(summary, " {} {:?} {active:?} {}", partition.epoch, partition.state, partition.promotable).ok();
    }
    summary
}

/// Encodes a server-sent event. Compact JSON has no line breaks, so one `data` line is enough.
fn encode(name: &str, id: Option<u64>, data: &impl Serialize) -> Bytes {
    let data = serde_json::to_string(data).unwrap_or_default();
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    Bytes::from(format!("event: {name}\n{id}data: {data}\n\n"))
}
