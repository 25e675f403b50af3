//! The invariants checked during a simulation, and the checks at its end.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_api::document::{HealthState, StatusDoc};
use hotspare_api::status::{Snapshot, status};
use hotspare_cluster_agent::Cluster;
use hotspare_cluster_core::history::EventResult;
use hotspare_config::Config;
use hotspare_kafka::Log;
use hotspare_kafka::model::{Isolation, Kafka};
use hotspare_os::simulation::faults::Fault;
use hotspare_types::metrics::catalogue::{CHECKPOINT_FAILURES, CHECKPOINTS_DISCARDED, INCIDENTS};
use hotspare_types::{Epoch, IncidentKind, NodeId, PartitionId, Role};
use hotspare_verify::verify;
use hotspare_windows::changelog::Progress;

use crate::accidents::Scenario;
use crate::observer::{Observer, Sample};
use crate::outage_reports::OutageReports;
use crate::topics::Inputs;
use crate::world::{Nodes, Seen, Shape, Trial};

/// The status must not be OK when the cluster has been unable to read or publish for this long.
const OUTAGE_SHOWN_WITHIN: Duration = Duration::from_secs(10);

pub struct Checks {
    shape: Shape,
    scenario: Option<Scenario>,
    inputs: Inputs,
    /// By process, whether Kafka had lost a marker before the process started.
    started_after_loss: BTreeMap<u64, bool>,
    /// The failed checks.
    pub failures: Vec<String>,
    /// Why the replicas have not converged yet.
    pub missing: String,
    /// The active node of each partition and epoch.
    actives: BTreeMap<(PartitionId, Epoch), NodeId>,
    /// The newest epoch that a process knows under one node id. After `join --yes` it reads the Raft log from its start.
    newest: BTreeMap<(u64, NodeId, PartitionId), Epoch>,
    /// The history event first seen under each sequence number.
    history: BTreeMap<u64, (PartitionId, Epoch, NodeId)>,
    /// For each partition: the changelog offset checked so far, and the epoch and number of the last commit.
    commits: BTreeMap<u32, (i64, Epoch, u64)>,
    /// For each partition, the next input offset of the last commit.
    pub consumed: BTreeMap<u32, i64>,
    /// The fault that keeps the cluster from working, and its start. Any other event clears it, because a new active needs time to
    /// notice the fault.
    pub outage: Option<(Fault, Duration)>,
    pub observer: Observer,
    pub outage_reports: OutageReports,
}

fn running(nodes: &Nodes) -> Vec<Seen> {
    nodes.iter().filter_map(|node| node.lock().clone()).collect()
}

pub fn status_of(node: &Seen, config: &Config) -> StatusDoc {
    let mut snapshot = Snapshot { view: node.cluster.view(), ..Snapshot::default() };
    snapshot.settings.standbys = config.replication.standbys;
    status(&snapshot)
}

impl Checks {
    pub fn new(shape: Shape, scenario: Option<Scenario>, inputs: Inputs) -> Self {
        let (failures, missing, actives, newest, history, commits) = Default::default();
        Self {
            shape,
            scenario,
            inputs,
            started_after_loss: BTreeMap::new(),
            failures,
            missing,
            actives,
            newest,
            history,
            commits,
            consumed: BTreeMap::new(),
            outage: None,
            observer: Observer::default(),
            outage_reports: OutageReports::default(),
        }
    }

    /// Checks the invariants that must always hold.
    pub fn look(&mut self, nodes: &Nodes, kafka: &Kafka, config: &Config, now: Duration) {
        // A replica that is restored from a damaged changelog is divergent until the reseed.
        let may_lack_entries = self.scenario.is_some_and(Scenario::destroys_records);
        for node in running(nodes) {
            self.look_at_epochs(&node.cluster);
            // The node's checkpoint may hold a commit that Kafka aborted later. The digest reveals that, and the
            // replica is rebuilt.
            let may_be_stale =
                *self.started_after_loss.entry(node.cluster.incarnation()).or_insert(kafka.markers_lost() > 0);
            for (partition, status) in node.statuses.all() {
                if (status.checks.different > 0 || status.role == Role::Divergent) && !may_lack_entries && !may_be_stale
                {
                    let slot = node.cluster.identity().slot;
                    self.failures.push(format!("replica of {partition} on {slot} differs: {:?}", status.problem));
                }
            }
        }
        for partition in 0..self.shape.partitions {
            self.look_at_commits(partition, kafka, config);
            if let Some((epoch, &next_input)) =
                self.committed_epoch(PartitionId(partition)).zip(self.consumed.get(&partition))
            {
                // When Kafka loses a marker, it has confirmed a commit that it never shows. The active waits for nothing.
                let has_input = kafka.markers_lost() == 0
                    && (self.observer.is_waiting(PartitionId(partition), next_input)
                        || self.has_input(kafka, partition, next_input));
                self.outage_reports.record(PartitionId(partition), next_input, has_input, now);
                self.observer.record(
                    PartitionId(partition),
                    Sample {
                        epoch,
                        next_input,
                        has_input,
                        awaits_marker: kafka.awaits_commit_marker(config.topics.changelog(), partition),
                    },
                    now.as_millis().try_into().expect("a short simulation"),
                );
            }
        }
    }

    /// Whether there is input from this offset on. Aborted records and control records need no commit.
    fn has_input(&self, kafka: &Kafka, partition: u32, from: i64) -> bool {
        let (topic, number) = self.inputs.of(partition);
        let fetched = kafka.fetch(topic, number, from, Isolation::Committed, usize::MAX);
        !self.inputs.retires(partition)
            && fetched.is_ok_and(|(found, _)| found.iter().any(|entry| entry.data().is_some()))
    }

    /// Checks that no node calls the cluster healthy during a long outage.
    pub fn look_at_status(&mut self, nodes: &Nodes, config: &Config, now: Duration) {
        let Some((fault, since)) = self.outage.filter(|(_, since)| now >= *since + OUTAGE_SHOWN_WITHIN) else { return };
        for node in running(nodes) {
            let status = status_of(&node, config);
            if status.health == HealthState::Ok {
                let (slot, lasted, summary) = (status.this.slot, now - since, status.summary);
                self.failures.push(format!("the status of {slot} is OK after {lasted:?} of {fault:?}: {summary}"));
            }
        }
    }

    fn look_at_epochs(&mut self, cluster: &Cluster) {
        let (known, me) = (cluster.assignments().borrow().clone(), cluster.identity().node_id);
        for (partition, assignment) in &known.by_partition {
            let epoch = assignment.epoch;
            // The active is `None` if the order named an earlier process of this node.
            if let Some(active) = assignment.active {
                let first = *self.actives.entry((*partition, epoch)).or_insert(active);
                if first != active {
                    self.failures.push(format!("two actives of {partition} {epoch}: {first} and {active}"));
                }
            }
            let newest = self.newest.entry((cluster.incarnation(), me, *partition)).or_default();
            if epoch < *newest {
                self.failures.push(format!("epoch of {partition} fell from {newest} to {epoch}"));
            }
            *newest = epoch;
        }
    }

    /// The epoch of a partition's last commit in Kafka.
    pub fn committed_epoch(&self, partition: PartitionId) -> Option<Epoch> {
        self.commits.get(&partition.0).map(|(_, epoch, _)| *epoch)
    }

    /// Checks the changelog from its start again, because it may have lost records.
    pub fn reread_changelog(&mut self) {
        self.commits.clear();
    }

    /// Checks that epochs in the changelog never decrease and that commit numbers increase.
    fn look_at_commits(&mut self, partition: u32, kafka: &Kafka, config: &Config) {
        let start = kafka.bounds(config.topics.changelog(), partition).map_or(0, |bounds| bounds.start);
        let (from, epoch, commit) = self.commits.entry(partition).or_insert((start, Epoch(0), 0));
        let Ok((found, next)) =
            kafka.fetch(config.topics.changelog(), partition, *from, Isolation::Committed, usize::MAX)
        else {
            return;
        };
        *from = next;
        for entry in found {
            let Some(value) = entry.data().filter(|data| data.key.as_deref() == Some(Progress::key())) else {
                continue;
            };
            let Some(Ok(progress)) = value.value.as_deref().map(Progress::decode) else {
                self.failures.push(format!("progress record at {} cannot be read", entry.offset));
                continue;
            };
            if progress.epoch < *epoch || progress.commit <= *commit {
                self.failures.push(format!(
                    "partition {partition}: commit {} of epoch {} after commit {commit} of epoch {epoch}",
                    progress.commit, progress.epoch
                ));
            }
            (*epoch, *commit) = (progress.epoch, progress.commit);
            self.consumed.insert(partition, progress.next_input_offset.0);
        }
    }

    /// Whether all input is consumed and all replicas are at the same commit with the same digest.
    pub fn is_level(&mut self, nodes: &Nodes, kafka: &Kafka, config: &Config) -> bool {
        self.missing = self.what_is_missing(nodes, kafka, config).err().unwrap_or_default();
        self.missing.is_empty()
    }

    fn what_is_missing(&self, nodes: &Nodes, kafka: &Kafka, config: &Config) -> Result<(), String> {
        let nodes = running(nodes);
        if nodes.len() < self.shape.nodes {
            return Err("a node does not run".into());
        }
        if nodes.iter().any(|node| self.inputs.awaits_retirement(node, kafka, config.topics.changelog())) {
            return Err("the topic is not retired".into());
        }
        let views: Vec<_> = nodes.iter().map(|node| node.cluster.view()).collect();
        for view in &views {
            if view.leader.is_none() || view.voters.len() != self.shape.voters || view.partitions != views[0].partitions
            {
                return Err(format!("{} knows leader {:?}, voters {:?}", view.slot, view.leader, view.voters));
            }
            if view.partitions.len() != self.shape.partitions as usize {
                return Err(format!("{} knows {} partitions", view.slot, view.partitions.len()));
            }
            // An absence has its own check, because a witness or a memory limit may allow fewer standbys.
            let standbys = if self.shape.trial == Trial::Absence { 0 } else { config.replication.standbys as usize };
            if let Some(partition) = view.partitions.iter().find(|p| !p.confirmed || p.standbys.len() < standbys) {
                return Err(format!("{partition:?}"));
            }
            if let Some(operation) = view.operations.iter().find(|operation| operation.is_running()) {
                return Err(format!("{operation:?}"));
            }
        }
        let all: Vec<_> = nodes.iter().map(|node| node.statuses.all()).collect();
        for number in 0..self.shape.partitions {
            let partition = PartitionId(number);
            let (input, input_number) = self.inputs.of(number);
            let end = kafka.bounds(input, input_number).map_err(|code| code.to_string())?.end;
            for topic in
                [config.topics.changelog(), config.topics.output(), config.topics.dead_letters(), &config.topics.alarms]
            {
                if kafka.bounds(topic, number).is_ok_and(|bounds| bounds.stable < bounds.end) {
                    return Err(format!("a transaction in {topic}/{number} has no marker"));
                }
            }
            let has_records = |from| self.has_input(kafka, number, from);
            let replicas: Vec<_> = all.iter().filter_map(|all| all.get(&partition)).collect();
            let shown = || {
                let replicas =
                    replicas.iter().map(|r| (r.role, r.progress.as_ref().map(|p| (p.commit, p.next_input_offset))));
                format!("partition {number}, input end {end}: {:?}", replicas.collect::<Vec<_>>())
            };
            let actives = replicas.iter().filter(|replica| replica.role == Role::Active).count();
            let level = replicas.iter().all(|replica| {
                matches!(replica.role, Role::Active | Role::Standby)
                    && replica.digest_equal == Some(true)
                    && replica.progress == replicas[0].progress
                    && replica.progress.as_ref().is_some_and(|progress| !has_records(progress.next_input_offset.0))
            });
            // A partition has an extra replica while it is being moved.
            let copies =
                views[0].partitions.iter().find(|p| p.partition == partition).map_or(0, |p| p.standbys.len() + 1);
            if actives != 1 || replicas.len() != copies || !level {
                return Err(shown());
            }
        }
        Ok(())
    }

    /// Checks that no checkpoint failed verification (simulated disks never corrupt one) and that no incident was a
    /// false alarm.
    pub fn counters(&mut self, node: &Seen) {
        let slot = node.cluster.identity().slot;
        let counted = |metric| Vec::from_iter(node.statuses.meters().counted(metric).into_keys().flatten());
        if counted(&CHECKPOINTS_DISCARDED).iter().any(|reason| reason == "checksum") {
            self.failures.push(format!("a checkpoint on {slot} does not hold the state that it names"));
        }
        for kind in counted(&INCIDENTS) {
            let is_restored = self.shape.trial == Trial::Restore && kind == IncidentKind::OutputsAhead.name();
            let is_expected = self.scenario.is_some() || is_restored || kind == IncidentKind::DeviceReset.name();
            if !is_expected || kind == IncidentKind::OutputsLost.name() {
                self.failures.push(format!("{slot} has reported the incident {kind}"));
            }
        }
        for stage in counted(&CHECKPOINT_FAILURES) {
            self.failures.push(format!("a checkpoint on {slot} failed: {stage}"));
        }
    }

    /// Checks that outputs, dead letters and state match an uninterrupted run over the whole input.
    pub fn verify(&mut self, config: &Config, log: &dyn Log) {
        match verify::run_on(config, log, &verify::Options::default()) {
            Ok(report) if report.is_clean() => {}
            Ok(report) => self.failures.push(format!(
                "lost {}, duplicated {}, wrong {}: {:?}",
                report.lost, report.duplicated, report.wrong, report.examples
            )),
            Err(error) => self.failures.push(error.to_string()),
        }
    }

    /// Checks that all nodes have the same history, without gaps and with increasing epochs.
    pub fn history(&mut self, nodes: &Nodes) {
        for node in running(nodes) {
            let history = node.cluster.history();
            let mut epochs: BTreeMap<PartitionId, Epoch> = BTreeMap::new();
            for (before, event) in [None].into_iter().chain(history.iter().map(Some)).zip(&history) {
                if before.is_some_and(|before| before.seq + 1 != event.seq) {
                    self.failures.push(format!("a gap in the history before {}", event.seq));
                }
                let what = (event.partition, event.epoch, event.to.node_id);
                let known = *self.history.entry(event.seq).or_insert(what);
                if known != what {
                    self.failures.push(format!("event {} is {known:?} and {what:?}", event.seq));
                }
                if let Err(violation) = event.respects_pause() {
                    self.failures.push(violation.to_string());
                }
                if event.result == EventResult::Withheld {
                    // A withheld event names an epoch that has not been ordered yet.
                    continue;
                }
                let last = epochs.entry(event.partition).or_default();
                if event.epoch <= *last {
                    self.failures.push(format!("{} is not above {last} in the history", event.epoch));
                }
                *last = event.epoch;
            }
        }
    }
}
