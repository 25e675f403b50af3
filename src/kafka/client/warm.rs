//! Keeps connections open for a fast promotion.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;
use hotspare_types::PartitionId;

use super::factory::ClientFactory;
use crate::consumer::fetcher::Fetcher;
use crate::error::LogError;
use crate::producer::connections::ProducerConnections;

const PARALLEL_CONNECTS: usize = 8;
/// Connections are reopened at this age, because brokers close idle connections, and coordinators and leaders move.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60);
/// The grace period before unwanted connections are closed. A promotion removes the node from the standbys at the very
/// moment when the new active needs the connections.
const UNWANTED_KEPT: Duration = Duration::from_secs(10);

/// The connections for a partition that this node may have to take over.
#[derive(Default)]
pub(crate) struct WarmConnections {
    pub(crate) connections: Option<ProducerConnections>,
    pub(crate) input: Option<Fetcher>,
    pub(crate) unwanted_since: Option<Instant>,
}

impl WarmConnections {
    fn is_complete(&self) -> bool {
        self.connections.is_some() && self.input.is_some()
    }

    fn is_empty(&self) -> bool {
        self.connections.is_none() && self.input.is_none()
    }
}

pub(crate) type Pool = Mutex<BTreeMap<PartitionId, WarmConnections>>;

#[derive(Default)]
struct PoolChanges {
    /// The entries removed from the pool. Dropping them closes their connections, which is slow.
    dropped: Vec<WarmConnections>,
    missing: Vec<PartitionId>,
    /// The partitions whose connections must be reopened.
    aged: Vec<PartitionId>,
}

fn plan_changes(
    pool: &mut BTreeMap<PartitionId, WarmConnections>,
    wanted: &[PartitionId],
    now: Instant,
) -> PoolChanges {
    let mut sorted = PoolChanges::default();
    let is_over = |(partition, warm): (&PartitionId, &mut WarmConnections)| {
        let over = if wanted.contains(partition) {
            warm.unwanted_since = None;
            !warm.is_complete()
        } else {
            let since = *warm.unwanted_since.get_or_insert(now);
            warm.is_empty() || now.saturating_duration_since(since) >= UNWANTED_KEPT
        };
        over.then_some(*partition)
    };
    let over: Vec<_> = pool.iter_mut().filter_map(is_over).collect();
    sorted.dropped.extend(over.iter().filter_map(|partition| pool.remove(partition)));
    sorted.missing.extend(wanted.iter().copied().filter(|partition| !pool.contains_key(partition)));
    let is_aged = |warm: &WarmConnections| {
        warm.connections.as_ref().is_some_and(|connections| connections.opened().elapsed() > CONNECTION_AGE_MAX)
    };
    let aged = pool.iter().filter(|(partition, warm)| wanted.contains(partition) && is_aged(warm));
    sorted.aged.extend(aged.map(|(partition, _)| *partition));
    sorted
}

/// Opens missing connections and closes unwanted ones. Blocks.
pub(crate) fn maintain(clients: &ClientFactory, pool: &Pool, wanted: &[PartitionId]) {
    let sorted = plan_changes(&mut pool.lock(), wanted, Instant::now());
    drop(sorted.dropped);
    for_each(&sorted.missing, |partition| {
        let warm = warm_up(clients, partition)?;
        drop(pool.lock().insert(partition, warm));
        Ok(())
    });
    for_each(&sorted.aged, |partition| {
        let reopened = warm_up(clients, partition)?;
        let mut pool = pool.lock();
        // Do not replace connections that a promotion has taken in the meantime.
        let aged =
            pool.get_mut(&partition).filter(|warm| warm.is_complete()).map(|warm| std::mem::replace(warm, reopened));
        // Unlock before closing, which is slow, because a promotion may need the pool.
        drop(pool);
        drop(aged);
        Ok(())
    });
}

fn warm_up(clients: &ClientFactory, partition: PartitionId) -> Result<WarmConnections, LogError> {
    let (mut connections, input) = (clients.connections(partition), clients.input_reader(partition)?);
    connections.warm_up()?;
    Ok(WarmConnections { connections: Some(connections), input: Some(input), unwanted_since: None })
}

/// Warms up several partitions in parallel, because each mostly waits for responses.
fn for_each(partitions: &[PartitionId], warm_up: impl Fn(PartitionId) -> Result<(), LogError> + Sync) {
    for partitions in partitions.chunks(PARALLEL_CONNECTS) {
        std::thread::scope(|scope| {
            for &partition in partitions {
                let warm_up = &warm_up;
                scope.spawn(move || {
                    if let Err(error) = warm_up(partition) {
                        tracing::debug!(%partition, %error, "not warm yet");
                    }
                });
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::client::options::KafkaOptions;
    use crate::properties::Properties;
    use crate::record::{Topic, TopicNames};

    const P0: PartitionId = PartitionId(0);

    /// A pool entry whose reader and producer have not connected yet.
    fn handles() -> WarmConnections {
        let properties = Properties::from([("bootstrap.servers".to_owned(), "127.0.0.1:1".to_owned())]);
        let options = KafkaOptions {
            clients: Arc::new(move |_| Ok(properties.clone())),
            group_id: "test".to_owned(),
            cluster: "test".to_owned(),
            topics: TopicNames {
                input: "readings".to_owned(),
                changelog: "changelog".to_owned(),
                output: "windows".to_owned(),
                dead_letters: "dead-letters".to_owned(),
            },
            transaction_timeout: Duration::from_secs(1),
            operation_timeout: Duration::from_secs(1),
            warm_handles_max: 1,
            statistics_interval: Duration::ZERO,
            changelog_bytes_max: 1 << 20,
            input_bytes_max: 1 << 20,
            input_partitions: Arc::default(),
        };
        let clients = ClientFactory::new(options).unwrap();
        WarmConnections {
            connections: Some(clients.connections(P0)),
            input: Some(clients.reader(Topic::Input).unwrap()),
            ..WarmConnections::default()
        }
    }

    #[test]
    fn connections_survive_until_the_promotion_takes_them() {
        let begin = Instant::now();
        let mut pool = BTreeMap::from([(P0, handles())]);
        // A promotion: the node is no longer a standby, and the new active takes the reader and the producer connections one by
        // one.
        assert!(plan_changes(&mut pool, &[], begin).dropped.is_empty());
        assert!(pool.get_mut(&P0).unwrap().input.take().is_some());
        let sorted = plan_changes(&mut pool, &[], begin);
        assert!(sorted.dropped.is_empty() && sorted.missing.is_empty());
        assert!(pool.get_mut(&P0).unwrap().connections.take().is_some());
        // The pool entry is removed once all its connections are taken.
        assert_eq!(plan_changes(&mut pool, &[], begin).dropped.len(), 1);
        assert!(pool.is_empty());
    }

    #[test]
    fn partly_taken_connections_are_reopened_for_a_standby() {
        let mut pool = BTreeMap::from([(P0, WarmConnections { input: None, ..handles() })]);
        let sorted = plan_changes(&mut pool, &[P0], Instant::now());
        assert_eq!((sorted.dropped.len(), sorted.missing), (1, vec![P0]));
    }

    #[test]
    fn unwanted_connections_are_closed_after_the_grace_period() {
        let begin = Instant::now();
        let mut pool = BTreeMap::from([(P0, handles())]);
        assert!(plan_changes(&mut pool, &[], begin).dropped.is_empty());
        let sorted = plan_changes(&mut pool, &[P0], begin + UNWANTED_KEPT);
        assert!(sorted.dropped.is_empty() && sorted.missing.is_empty());
        assert!(plan_changes(&mut pool, &[], begin + UNWANTED_KEPT).dropped.is_empty());
        assert_eq!(plan_changes(&mut pool, &[], begin + 2 * UNWANTED_KEPT).dropped.len(), 1);
    }
}
