//! Turns the cluster's assignments into directives for the tasks of this node's partitions.

mod events;
mod handover;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_cluster_agent::Cluster;
use hotspare_cluster_core::assignment::{Assignment, Assignments};
use hotspare_cluster_core::condition::of_view::needs_witness;
use hotspare_cluster_core::history::EventKind;
use hotspare_cluster_core::operation::OperationKind;
use hotspare_cluster_core::view::{Liveness, View};
use hotspare_replica::context::Context;
use hotspare_replica::control::{Duty, Order, PartitionEvent, StartPosition, Task, TaskKind};
use hotspare_replica::partition::PartitionHandle;
use hotspare_types::sensors::release::ReleaseRequest;
use hotspare_types::{Epoch, NodeId, PartitionId};
use hotspare_windows::settings::{DeviceReset, RULES_FORMAT_LEVEL, supported_rules_version};
use hotspare_windows::store::{Operation, SettingsRequest, Store};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::device_table::NodeTable;
use crate::devices::Devices;
use handover::OutgoingHandover;

/// How often to retry opening the Kafka connections that standbys keep ready for a fast promotion.
const WARM_EVERY: Duration = Duration::from_secs(5);
/// A tick takes time in proportion to the partitions, so the pause grows by one `TICK` for this many, up to the maximum.
const TICK: Duration = Duration::from_millis(200);
const PARTITIONS_PER_TICK: usize = 64;
const TICK_MAX: Duration = Duration::from_secs(1);

pub(super) struct SupervisorOptions {
    pub(super) cluster: Cluster,
    pub(super) context: Context<Store>,
    /// What the partitions report through the context.
    pub(super) events: UnboundedReceiver<(PartitionId, PartitionEvent)>,
    pub(super) input_start: StartPosition,
    pub(super) devices: Devices,
    pub(super) table: Arc<NodeTable>,
    /// How long a shutdown waits for the successors of this node's actives.
    pub(super) handover_timeout: Duration,
}

/// The supervisor's record of one partition's task. It ends with that task, so a partition never has two replicas on one node.
struct Supervised {
    handle: PartitionHandle<Store>,
    /// The epoch of the running tenure.
    tenure: Option<Epoch>,
    /// The last epoch whose promotion has succeeded here.
    promoted: Option<Epoch>,
    /// The switchover in which this node gives up the active role, if any.
    leaving: Option<OutgoingHandover>,
}

/// What the directives need from a view of the cluster. A view copies all reports, so it is taken only once a tick.
#[derive(Default)]
struct Outlook {
    dead: BTreeSet<NodeId>,
    /// The promotions that have succeeded.
    confirmed: BTreeSet<(PartitionId, Epoch)>,
    allows_new_rules: bool,
}

pub(super) struct Supervisor {
    cluster: Cluster,
    context: Arc<Context<Store>>,
    input_start: StartPosition,
    handover_timeout: Duration,
    me: NodeId,
    outlook: Outlook,
    partitions: BTreeMap<PartitionId, Supervised>,
    events: UnboundedReceiver<(PartitionId, PartitionEvent)>,
    warm: Vec<PartitionId>,
    warmed_at: Instant,
}

impl Supervisor {
    pub(super) fn new(options: SupervisorOptions) -> Self {
        let SupervisorOptions { cluster, context, events, input_start, handover_timeout, .. } = options;
        Self {
            me: cluster.identity().node_id,
            cluster,
            context: context.start(),
            input_start,
            handover_timeout,
            outlook: Outlook::default(),
            partitions: BTreeMap::new(),
            events,
            warm: Vec::new(),
            warmed_at: Instant::now(),
        }
    }

    /// Runs until `stop` resolves, then ends all partitions. Actives first commit the input that they have read.
    pub(super) async fn run(mut self, stop: impl Future<Output = ()>) {
        tokio::pin!(stop);
        let mut assignments = self.cluster.assignments();
        let mut tick = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        let mut messages = self.cluster.handovers();
        let mut stopping: Option<Instant> = None;
        while stopping.is_none_or(|since| self.is_handing_over() && since.elapsed() < self.handover_timeout) {
            tokio::select! {
                () = &mut stop, if stopping.is_none() => stopping = Some(Instant::now()),
                Ok((from, message)) = messages.recv() => {
                    self.on_handover_message(from, &message);
                    continue;
                }
                Some((partition, event)) = self.events.recv() => {
                    self.on_event(partition, event);
                    continue;
                }
                changed = assignments.changed() => if changed.is_err() { break },
                () = &mut tick => {
                    let ticks = u32::try_from(1 + self.partitions.len() / PARTITIONS_PER_TICK).unwrap_or(u32::MAX);
                    tick.set(tokio::time::sleep(TICK.saturating_mul(ticks).min(TICK_MAX)));
                    self.look_out();
                }
            }
            let now = assignments.borrow_and_update().clone();
            self.reconcile(&now);
        }
        for supervised in self.partitions.values() {
            supervised.handle.direct(|directive| directive.duty = Duty::ShutDown);
        }
        while self.partitions.values().any(|supervised| supervised.tenure.is_some()) {
            let Some((partition, event)) = self.events.recv().await else { break };
            self.on_event(partition, event);
        }
    }

    fn look_out(&mut self) {
        let view = self.cluster.view();
        let dead = view.nodes.iter().filter(|node| node.state != Liveness::Live).map(|node| node.node_id).collect();
        let confirmed = view.partitions.iter().filter(|it| it.confirmed).map(|it| (it.partition, it.epoch)).collect();
        self.outlook = Outlook { dead, confirmed, allows_new_rules: all_nodes_know_rules(&view) };
        let mut last_records_s = BTreeMap::new();
        for replica in view.live_replicas() {
            let Some(time_s) = replica.last_record_s else { continue };
            let newest_s = last_records_s.entry(view.topic_of(replica.partition)).or_insert(time_s);
            *newest_s = time_s.max(*newest_s);
        }
        let of_topic = |partition| last_records_s.get(view.topic_of(partition))?.checked_mul(1000);
        self.context.statuses.set_last_records(of_topic);
        self.context.watch_partitions(|partition| needs_witness(&view, partition));
        if let Some(clocks_ms) = wall_clocks_ms(&view, self.me) {
            self.context.statuses.observe_clocks(clocks_ms);
        }
    }

    /// Gives each partition the directive that its assignment calls for.
    fn reconcile(&mut self, assignments: &Assignments) {
        self.me = self.cluster.identity().node_id;
        if self.me == NodeId(0) {
            return;
        }
        let mut tasks = self.cluster.tasks();
        if !tasks.is_empty() {
            // A task may need the rules that an upgrade has just allowed.
            self.look_out();
        }
        for (partition, supervised) in &self.partitions {
            if !assignments.by_partition.get(partition).is_some_and(|assignment| self.is_mine(assignment)) {
                supervised.handle.direct(|directive| directive.duty = Duty::Release);
            }
        }
        // The node also watches the inputs of other nodes' partitions. A running replica knows its input from the changelog.
        for (partition, assignment) in &assignments.by_partition {
            if let Some(input) = &assignment.input
                && !self.partitions.contains_key(partition)
            {
                self.context.log.inputs().set(*partition, input.clone());
            }
        }
        let mut mine: Vec<_> =
            assignments.by_partition.iter().filter(|(_, assignment)| self.is_mine(assignment)).collect();
        self.sort_by_urgency(&mut mine);
        // An empty partition chooses its rules by the format level, which may be as new as the assignment.
        self.context.statuses.set_format_level(self.cluster.format_level());
        let cluster_id = Arc::from(self.cluster.identity().cluster_id);
        for (partition, assignment) in mine {
            let duty = self.duty(*partition, assignment, &cluster_id);
            let is_active = matches!(duty, Duty::Lead(_));
            let start = || Supervised {
                handle: PartitionHandle::start(&self.context, *partition),
                tenure: None,
                promoted: None,
                leaving: None,
            };
            self.partitions.entry(*partition).or_insert_with(start).handle.direct(|directive| {
                directive.duty = duty;
                directive.takes_checkpoints =
                    is_active && assignment.standbys.iter().all(|standby| self.outlook.dead.contains(standby));
                directive.allows_new_rules = is_active && self.outlook.allows_new_rules;
                let task = match tasks.remove(partition) {
                    Some(task) if is_active => replica_task(task).map(Arc::new),
                    _ => None,
                };
                // The first copy of a task counts, because it may hold the time.
                if directive.task != task {
                    directive.task = task;
                }
            });
        }
        self.keep_warm(assignments);
    }

    fn is_mine(&self, assignment: &Assignment) -> bool {
        assignment.active == Some(self.me) || assignment.standbys.contains(&self.me)
    }

    /// Tasks run in the order in which they are woken. Actives go first, and among the promotions those that have had input last.
    fn sort_by_urgency(&self, partitions: &mut [(&PartitionId, &Assignment)]) {
        let mut consumed_at = BTreeMap::new();
        self.context.statuses.for_each(|partition, status| _ = consumed_at.insert(partition, status.consumed_at));
        partitions.sort_by_cached_key(|(partition, assignment)| {
            Reverse((assignment.active == Some(self.me), consumed_at.get(partition)))
        });
    }

    fn duty(&self, partition: PartitionId, assignment: &Assignment, cluster_id: &Arc<str>) -> Duty {
        let from = old_active(assignment);
        if assignment.active != Some(self.me) {
            // A successor may fence without a handover. An idle active would notice that only at its next commit.
            let is_replaced = self.outlook.confirmed.contains(&(partition, assignment.epoch));
            return if from == Some(self.me) && !is_replaced { Duty::HandOver } else { Duty::Follow };
        }
        Duty::Lead(Order {
            epoch: assignment.epoch,
            cluster_id: Arc::clone(cluster_id),
            had_state: assignment.had_state,
            input_start: if assignment.adopted { StartPosition::Earliest } else { self.input_start },
            extends_topic: assignment.extends_topic(),
            has_predecessor: from.is_some_and(|from| from != self.me),
            stalled_for: Duration::from_millis(
                assignment.order.as_ref().and_then(|order| order.waited_ms).unwrap_or(0),
            ),
        })
    }

    fn keep_warm(&mut self, assignments: &Assignments) {
        let standbys = assignments.by_partition.iter().filter(|(_, assignment)| assignment.standbys.contains(&self.me));
        let wanted: Vec<_> = standbys.map(|(partition, _)| *partition).collect();
        // Partitions that leave need nothing new, and a warm-up would compete with their promotions.
        let has_new = wanted.iter().any(|partition| self.warm.binary_search(partition).is_err());
        if has_new || self.warmed_at.elapsed() > WARM_EVERY {
            let mut has_alarms = false;
            self.context.statuses.for_each(|_, status| has_alarms |= !status.stats.alarms.is_empty());
            self.context.log.keep_warm(&wanted, has_alarms);
            self.warm = wanted;
            self.warmed_at = Instant::now();
        }
    }
}

/// What the wall clocks of the live nodes show now. `None` while a node that has peers hears none of them.
fn wall_clocks_ms(view: &View, me: NodeId) -> Option<Vec<i64>> {
    let median_ms = hotspare_os::wall_clock_ms().saturating_sub(view.node(me)?.clock_ahead_ms?);
    let offsets_ms = view.live_nodes().filter_map(|node| node.clock_ahead_ms);
    let clocks_ms: Vec<_> = offsets_ms.map(|ahead_ms| median_ms.saturating_add(ahead_ms)).collect();
    if clocks_ms.len() < 2 && view.nodes.len() > 1 { None } else { Some(clocks_ms) }
}

/// The node that hands the partition over, if the assignment is a switchover.
fn old_active(assignment: &Assignment) -> Option<NodeId> {
    let order = assignment.order.as_ref()?;
    if order.kind == EventKind::Switchover { order.from } else { None }
}

/// Whether actives may switch to this binary's version of the aggregation rules: the cluster's format level permits it, and every
/// node is live and reports the same version.
fn all_nodes_know_rules(view: &View) -> bool {
    let rules = supported_rules_version();
    view.format_level >= RULES_FORMAT_LEVEL
        && view.nodes.iter().all(|node| {
            node.state == Liveness::Live && node.report.as_ref().is_some_and(|report| report.rules == rules)
        })
}

fn replica_task(
    hotspare_cluster_core::operation::Task { operation, by, kind }: hotspare_cluster_core::operation::Task,
) -> Option<Task<Operation>> {
    let request = match kind {
        OperationKind::Configure { settings, before } => {
            Operation::Configure(SettingsRequest { settings, expected_hash: before })
        }
        OperationKind::RestartInput { from, .. } => {
            return Some(Task { operation, by, kind: TaskKind::RestartInput(from) });
        }
        OperationKind::ResetDevice { device, time } => {
            let to_ms = time.map_or_else(hotspare_os::wall_clock_ms, |time| time.0);
            Operation::ResetDevice(DeviceReset { operation, device, to_ms })
        }
        OperationKind::ResetLogTime => Operation::ResetLogTime,
        OperationKind::ForgetDevice { .. } => Operation::Release(ReleaseRequest::Devices(kind.forgotten_devices())),
        OperationKind::ReleaseDevices { moves } => Operation::Release(ReleaseRequest::Moves(moves)),
        // The active has no part in other operations.
        _ => return None,
    };
    Some(Task { operation, by, kind: TaskKind::Machine(request) })
}
