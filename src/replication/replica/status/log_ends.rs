//! Looks up the leaders' log ends of the input, for the actives whose timers need them. Each broker has lookups of its own, so a
//! dead one delays no other.
//!
//! A fetch that finds nothing does not prove silence. When a follower dies, Kafka holds the high watermark until that follower has
//! left the in-sync replicas, which takes 9 to 30 s by default. The leader has the records, but shows none. It also holds each
//! produce request that waits for them, and serves no later request of that connection. So one partition *blocks* the producers of
//! all partitions of its broker, whichever node reads them.

mod evidence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

#[cfg(test)]
pub(crate) use evidence::Blockage;
pub(crate) use evidence::{Demand, Evidence, URGENT_PAUSE};
use evidence::{Finding, Inputs, Round};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hotspare_kafka::{Log, OffsetSpec, Replication, Topic};
use hotspare_machine::state_machine::StateMachine;
use hotspare_os::sync::Mutex;
use hotspare_os::task;
use hotspare_types::{Offset, PartitionId};
use tokio::sync::Notify;

use super::offset_watch::look_up;
use super::{Published, Statuses};

/// How soon the watch notices a new leader, or the end of its log.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// What an active and the watch tell each other.
#[derive(Default)]
pub(crate) struct Exchange {
    demand: Mutex<Option<Demand>>,
    evidence: Mutex<Evidence>,
    /// Wakes an active whose due timer waits for the evidence.
    pub(crate) answered: Notify,
}

impl<M: StateMachine> Published<M> {
    pub(crate) fn demand_log_end(&self, demand: Option<Demand>) {
        if std::mem::replace(&mut *self.log_end.demand.lock(), demand) != demand {
            self.node.0.log_end_demanded.notify_one();
        }
    }

    pub(crate) fn demands_log_end(&self) -> bool {
        self.log_end.demand.lock().is_some()
    }

    pub(crate) fn log_end_evidence(&self) -> Evidence {
        *self.log_end.evidence.lock()
    }
}

#[derive(Default)]
struct Watch {
    inputs: Inputs,
    /// The brokers with a round in flight.
    busy: BTreeSet<String>,
}

/// The input partitions of one broker, each with its last known high watermark.
type Led = Vec<(PartitionId, Replication, Offset)>;

impl Watch {
    /// Returns the rounds that begin now, by leader, and when the next one is due.
    fn plan(&mut self, log: &dyn Log, demands: &BTreeMap<PartitionId, Demand>) -> (Vec<(String, Led)>, Instant) {
        let now = Instant::now();
        let mut replication = if demands.is_empty() { BTreeMap::new() } else { log.input_replication() };
        let mut due_at = BTreeMap::<String, Option<Instant>>::new();
        for (partition, demand) in demands {
            // The lookups of a partition without a leader fail, which limits the wait of its timers.
            let leader = &replication.entry(*partition).or_default().leader;
            let earliest = due_at.entry(leader.clone()).or_default();
            *earliest = earliest.iter().copied().chain(self.inputs.next_round_at(*partition, *demand, now)).min();
        }
        replication.retain(|_, replication| due_at.contains_key(&replication.leader));
        self.inputs.retain(|partition| replication.contains_key(&partition));
        let mut rounds = Vec::new();
        let mut wake_at = now + SLEEP_MAX;
        for (leader, due_at) in due_at {
            let Some(due_at) = due_at else { continue };
            if due_at > now {
                wake_at = wake_at.min(due_at);
            } else if self.busy.insert(leader.clone()) {
                let led = replication.extract_if(.., |_, replication| replication.leader == leader);
                let led =
                    led.map(|(partition, replication)| (partition, replication, self.inputs.begin(partition, now)));
                let led = led.collect();
                rounds.push((leader, led));
            }
        }
        (rounds, wake_at)
    }
}

pub(crate) async fn run<M: StateMachine>(log: Weak<dyn Log>, statuses: Statuses<M>) {
    let mut watch = Watch::default();
    let mut running = FuturesUnordered::new();
    while let Some(log) = log.upgrade() {
        let replicas: Vec<_> = statuses.0.replicas.lock().values().cloned().collect();
        let demands =
            replicas.iter().filter_map(|replica| Some((replica.partition, (*replica.log_end.demand.lock())?)));
        let demands = BTreeMap::from_iter(demands);
        let (rounds, wake_at) = watch.plan(&*log, &demands);
        running.extend(rounds.into_iter().map(|(leader, led)| examine(Arc::clone(&log), leader, led)));
        for replica in replicas {
            let evidence = watch.inputs.evidence(replica.partition);
            let before = std::mem::replace(&mut *replica.log_end.evidence.lock(), evidence);
            if evidence.proof != before.proof && demands.get(&replica.partition).is_some_and(|demand| demand.is_urgent)
            {
                replica.log_end.answered.notify_one();
            }
        }
        drop(log);
        tokio::select! {
            biased;
            Some((leader, round)) = running.next() => {
                watch.busy.remove(&leader);
                watch.inputs.record(&round);
            }
            () = statuses.0.log_end_demanded.notified() => {}
            () = task::sleep(wake_at.saturating_duration_since(Instant::now())) => {}
        }
    }
}

/// Looks up the log ends, and then the high watermarks that may be below them. An idle broker thus gets one request.
async fn examine(log: Arc<dyn Log>, leader: String, led: Led) -> (String, Round) {
    let sent_at = Instant::now();
    let all = led.iter().map(|(partition, ..)| (Topic::Input, *partition));
    let ends = look_up(&*log, all.collect(), OffsetSpec::LogEnd).await;
    let mut grown = Vec::new();
    for (partition, _, known) in &led {
        if ends.get(&(Topic::Input, *partition)).is_some_and(|end| end > known) {
            grown.push((Topic::Input, *partition));
        }
    }
    let high_watermarks = look_up(&*log, grown, OffsetSpec::End).await;
    let mut findings = BTreeMap::new();
    for (partition, replication, known) in led {
        let key = (Topic::Input, partition);
        let finding = ends.get(&key).map(|&log_end| {
            // A new leader refuses the lookup until its high watermark has caught up.
            let high_watermark = high_watermarks.get(&key).copied().unwrap_or(known.min(log_end));
            Finding { log_end, high_watermark, replication }
        });
        findings.insert(partition, finding);
    }
    (leader, Round { sent_at, ended_at: Instant::now(), findings })
}
