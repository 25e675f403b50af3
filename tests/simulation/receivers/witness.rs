//! Judges what the receivers have got, and from whom.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use hotspare_kafka::Topic;
use hotspare_kafka::model::{Isolation, Kafka};
use hotspare_os::simulation::HostId;
use hotspare_types::Epoch;
use serde_json::Value;

use crate::world::Nodes;

/// The lease, and what a slow Kafka adds to it in a storm.
const REPLACED_FOR_MAX: Duration = Duration::from_millis(1_500);

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// An alarm's id, and the state of its event.
fn identity(event: &Value) -> (&str, &str) {
    (text(&event["id"]), text(&event["state"]))
}

fn subject(event: &Value) -> (Option<u64>, [&str; 4]) {
    (event["partition"].as_u64(), ["topic", "alarm", "device", "metric"].map(|field| text(&event[field])))
}

pub(super) struct Published {
    partition: u32,
    offset: i64,
    pub(super) event: Value,
}

pub(super) fn read_topic(kafka: &Kafka, topic: &str) -> Vec<Published> {
    let mut all = Vec::new();
    for partition in 0..kafka.describe(topic).map_or(0, |(_, partitions)| partitions) {
        let (entries, _) =
            kafka.fetch(topic, partition, 0, Isolation::Committed, usize::MAX).expect("the topic is whole");
        for entry in entries {
            let Some(value) = entry.data().and_then(|data| data.value.as_deref()) else { continue };
            all.push(Published {
                partition,
                offset: entry.offset,
                event: serde_json::from_slice(value).expect("JSON"),
            });
        }
    }
    all
}

/// The alarms that are open for a reader which matches events by `id`.
pub(super) fn open_ids<'a>(events: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    let last_states: BTreeMap<_, _> = events.map(identity).collect();
    last_states.into_iter().filter(|(_, state)| *state == "raised").map(|(id, _)| id.to_owned()).collect()
}

pub(super) fn compare(receiver: &str, found: &BTreeSet<String>, open: &BTreeSet<String>) -> Result<(), String> {
    if found == open {
        return Ok(());
    }
    Err(format!("{receiver} lacks the open alarms {:?}, and has the ghosts {:?}", open - found, found - open))
}

/// The last event that the webhook has of each subject is the newest.
pub(super) fn check_newest(published: &[Published], received: &[Value]) -> Result<(), String> {
    let newest: BTreeMap<_, _> = published.iter().map(|it| (subject(&it.event), &it.event)).collect();
    let last: BTreeMap<_, _> = received.iter().map(|event| (subject(event), event)).collect();
    match last.iter().find(|(subject, event)| newest.get(*subject).map(|it| identity(it)) != Some(identity(event))) {
        Some((_, event)) => Err(format!("the webhook's last event of a subject is not the newest: {event}")),
        None => Ok(()),
    }
}

/// From a subject's first `raised` event at the webhook on, the webhook has all its events, in order.
pub(super) fn check_log(published: &[Published], received: &[Value]) -> Result<(), String> {
    let first_arrivals: BTreeMap<_, _> =
        received.iter().enumerate().rev().map(|(index, event)| (identity(event), index)).collect();
    let mut latest = BTreeMap::new();
    for Published { event, .. } in published {
        let subject = subject(event);
        match (latest.get(&subject), first_arrivals.get(&identity(event))) {
            (Some(_), None) => return Err(format!("the webhook lacks {event}")),
            (Some(before), Some(index)) if index < before => return Err(format!("the webhook got {event} too early")),
            (Some(_), Some(index)) => drop(latest.insert(subject, *index)),
            (None, Some(index)) if event["state"] == "raised" => drop(latest.insert(subject, *index)),
            (None, _) => {}
        }
    }
    Ok(())
}

/// The first time that a tenure was seen with a commit.
struct Takeover {
    host: HostId,
    at: Instant,
    alarms_end: i64,
}

struct Request {
    host: HostId,
    at: Instant,
    id: String,
    state: String,
}

pub(super) struct Witness {
    nodes: Nodes,
    takeovers: BTreeMap<u32, BTreeMap<Epoch, Takeover>>,
    requests: Vec<Request>,
    labels: BTreeMap<String, BTreeSet<String>>,
}

impl Witness {
    pub(super) fn new(nodes: Nodes) -> Self {
        Self { nodes, takeovers: BTreeMap::new(), requests: Vec::new(), labels: BTreeMap::new() }
    }

    pub(super) fn observe_tenures(&mut self) {
        for (host, node) in self.nodes.iter().enumerate() {
            let Some(seen) = &*node.lock() else { continue };
            seen.statuses.for_each(|partition, status| {
                let Some(commit) = &status.own_commit else { return };
                let alarms_end =
                    commit.ends.iter().find(|(topic, _)| *topic == Topic::Alarms).map_or(i64::MAX, |(_, end)| end.0);
                let takeover = Takeover { host: HostId(host), at: Instant::now(), alarms_end };
                self.takeovers.entry(partition.0).or_default().entry(status.epoch).or_insert(takeover);
            });
        }
    }

    pub(super) fn note_event(&mut self, host: HostId, id: &str, state: &str) {
        self.requests.push(Request { host, at: Instant::now(), id: id.to_owned(), state: state.to_owned() });
    }

    pub(super) fn note_alert(&mut self, host: HostId, labels: &Value, is_firing: bool) {
        let id = text(&labels["id"]);
        self.labels.entry(id.to_owned()).or_default().insert(labels.to_string());
        self.note_event(host, id, if is_firing { "raised" } else { "cleared" });
    }

    pub(super) fn check(&self, published: &[Published], open: &BTreeSet<String>) -> Result<(), String> {
        if let Some(labels) = self.labels.values().find(|labels| labels.len() > 1) {
            return Err(format!("one alarm has become several alerts: {labels:?}"));
        }
        let by_identity: BTreeMap<_, _> = published.iter().map(|it| (identity(&it.event), it)).collect();
        for Request { host, at, id, state } in &self.requests {
            let Some(Published { partition, offset, event }) = by_identity.get(&(id, state)) else {
                return Err(format!(
                    "{host:?} has sent {id} as {state}, which the topic lacks; open: {}",
                    open.contains(id)
                ));
            };
            let earlier = self.takeovers[partition].values().filter(|takeover| takeover.at <= *at);
            let Some(successor) = earlier.rev().take_while(|takeover| takeover.host != *host).last() else { continue };
            let replaced_for = *at - successor.at;
            if *offset >= successor.alarms_end || replaced_for > REPLACED_FOR_MAX {
                return Err(format!("{host:?} was replaced {replaced_for:?} before it sent {event}"));
            }
        }
        Ok(())
    }
}
