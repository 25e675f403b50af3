//! Finds the devices that have moved to another partition of a grown topic, and has their old partitions release them.
//!
//! No node needs to hold both partitions, so the Raft leader compares the holdings of all actives.

mod plan;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_cluster_agent::{Cluster, PeerQuery};
use hotspare_cluster_core::operation::{OperationKind, OperationRequest};
use hotspare_cluster_core::view::{NodeView, View};
use hotspare_os::sync::Mutex;
use hotspare_os::wall_clock_ms;
use hotspare_types::{PartitionId, ReplicaReport};

use hotspare_windows::store::{HoldingsPage, Store};
use tokio::time::{sleep, timeout};

use crate::replication::Statuses;
use plan::{Held, KeyVersions, Planner};

const SCAN_INTERVAL_MIN: Duration = Duration::from_secs(2);
const SCAN_INTERVAL_MAX: Duration = Duration::from_mins(2);
/// The pause grows with the size of the topics, which bounds the share of the processor that scans take.
const PAUSE_PER_HOLDING: Duration = Duration::from_micros(200);
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const OPERATION_POLL: Duration = Duration::from_millis(100);
/// Bounds the size of a Raft entry.
const MOVES_PER_OPERATION: usize = 2_000;
const QUERY_PREFIX: &str = "holdings?from=";

/// The value of [`NodeReport::settled_partitions`](hotspare_cluster_core::report::NodeReport::settled_partitions).
pub(crate) type SettledPartitions = Arc<Mutex<Option<u32>>>;

pub(crate) async fn run(cluster: Cluster, statuses: Statuses, settled: SettledPartitions) -> Infallible {
    let mut planners = BTreeMap::<String, Planner>::new();
    let mut first_ends = BTreeMap::new();
    let mut pause = Duration::ZERO;
    loop {
        sleep(std::mem::take(&mut pause).clamp(SCAN_INTERVAL_MIN, SCAN_INTERVAL_MAX)).await;
        let count = cluster.assignments().borrow().by_partition.len();
        let mut is_settled = true;
        for (topic, partitions) in grown_topics(&cluster) {
            let view = cluster.view();
            if !view.is_leader {
                planners.clear();
                is_settled = false;
                break;
            }
            for partition in &partitions {
                is_settled &= has_read_first_records(&view, *partition, &mut first_ends);
            }
            let mut planner = planners.remove(&topic).unwrap_or_default();
            let mut versions = key_versions(&view, &partitions);
            if planner.is_settled(versions.as_ref()) {
                planners.insert(topic, planner);
                continue;
            }
            let mut held = Vec::new();
            // A partition that does not respond is left out, which can only postpone a release.
            for partition in partitions {
                if read_holdings(&cluster, &statuses, &view, partition, &mut held).await.is_none() {
                    versions = None;
                }
            }
            pause += PAUSE_PER_HOLDING.saturating_mul(held.len().try_into().unwrap_or(u32::MAX));
            is_settled &= versions.is_some();
            planner.begin_scan(versions);
            let plan = move || (planner.plan(held, wall_clock_ms(), Instant::now()), planner);
            let Ok((moves, planner)) = tokio::task::spawn_blocking(plan).await else {
                is_settled = false;
                continue;
            };
            planners.insert(topic, planner);
            is_settled &= moves.is_empty();
            for moves in moves.chunks(MOVES_PER_OPERATION) {
                let kind = OperationKind::ReleaseDevices { moves: moves.to_vec() };
                if timeout(RELEASE_TIMEOUT, release(&cluster, &view, kind)).await.is_err() {
                    break;
                }
            }
        }
        if is_settled {
            *settled.lock() = count.try_into().ok();
        }
    }
}

/// Whether the active has read the input that the partition had when this node first looked. `first_ends` remembers that.
fn has_read_first_records(view: &View, partition: PartitionId, first_ends: &mut BTreeMap<PartitionId, i64>) -> bool {
    let position = active_report(view, partition).and_then(|it| it.next_input.zip(it.input_lag_records));
    position.is_some_and(|(next, lag)| lag == 0 || next.0 >= *first_ends.entry(partition).or_insert(next.0 + lag))
}

/// All partitions of the topics that have grown while they were being read.
fn grown_topics(cluster: &Cluster) -> BTreeMap<String, Vec<PartitionId>> {
    let view = cluster.view();
    let assignments = cluster.assignments();
    let assignments = &assignments.borrow().by_partition;
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (partition, assignment) in assignments {
        topics.entry(assignment.input.as_ref().map_or("", |input| &input.topic)).or_default().push(*partition);
    }
    // After an import or the loss of all disks, the Raft log no longer shows the growth, but the releases in the state do.
    let shows_growth = |partition: &PartitionId| {
        assignments[partition].extends_topic() || active_report(&view, *partition).is_some_and(|it| it.has_moved_keys)
    };
    topics.retain(|_, partitions| partitions.iter().any(shows_growth));
    topics.into_iter().map(|(topic, partitions)| (topic.to_owned(), partitions)).collect()
}

fn active_node(view: &View, partition: PartitionId) -> Option<&NodeView> {
    view.node(view.partitions.iter().find(|entry| entry.partition == partition)?.active?)
}

fn active_report(view: &View, partition: PartitionId) -> Option<&ReplicaReport> {
    active_node(view, partition)?.report.as_ref()?.replica(partition)
}

fn key_versions(view: &View, partitions: &[PartitionId]) -> Option<KeyVersions> {
    let version = |partition: &PartitionId| {
        let replica = active_report(view, *partition)?;
        Some((replica.epoch, replica.keys_added?))
    };
    partitions.iter().map(version).collect()
}

fn is_releasing(cluster: &Cluster) -> bool {
    cluster.tasks().values().any(|task| matches!(task.kind, OperationKind::ReleaseDevices { .. }))
}

async fn read_holdings(
    cluster: &Cluster,
    statuses: &Statuses,
    view: &View,
    partition: PartitionId,
    held: &mut Vec<Held>,
) -> Option<()> {
    let active = active_node(view, partition)?;
    let mut next = Some(0);
    while let Some(from) = next {
        let page: HoldingsPage = if active.node_id == view.node_id {
            local_page(statuses, partition, from).await?
        } else {
            let query = PeerQuery { target: format!("{QUERY_PREFIX}{from}"), partitions: vec![partition], token: None };
            serde_json::from_str(&timeout(PAGE_TIMEOUT, cluster.query(&active.slot, query)).await.ok()?.ok()?).ok()?
        };
        held.extend(page.holdings.into_iter().map(|(name, holding)| Held { name, partition, holding }));
        next = page.next;
    }
    Some(())
}

/// The partition and the cursor, if a peer asks for holdings.
pub(crate) fn parse_query(query: &PeerQuery) -> Option<(PartitionId, u32)> {
    Some((*query.partitions.first()?, query.target.strip_prefix(QUERY_PREFIX)?.parse().ok()?))
}

/// A stale page is harmless, because the active checks each move against its state.
pub(crate) async fn local_page(statuses: &Statuses, partition: PartitionId, from: u32) -> Option<HoldingsPage> {
    let read = move |store: &Store| Ok(store.holdings(from));
    statuses.query(None, partition, read, Duration::MAX).await.ok().map(|response| response.found)
}

/// Returns once no release is running. A later scan repeats one that has failed.
async fn release(cluster: &Cluster, view: &View, kind: OperationKind) {
    let reason = "the topic has grown".to_owned();
    let request =
        OperationRequest { kind, by: view.slot.clone(), reason, request_id: None, dry_run: false, changes: Vec::new() };
    let result = cluster.submit(request, None).await;
    tracing::info!(?result, "releasing devices that have moved");
    while is_releasing(cluster) {
        sleep(OPERATION_POLL).await;
    }
}
