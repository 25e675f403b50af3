//! Prepares a fast promotion: looks up coordinators and leaders, and keeps connections to them open.

use std::collections::BTreeSet;
use std::time::Duration;

use hotspare_types::PartitionId;

use super::factory::ClientFactory;
use crate::error::RequestError;
use crate::record::Topic;
use crate::wire::brokers::{Brokers, CoordinatorType};
use crate::wire::partition_index;
use crate::wire::pool::Lane;

/// Coordinators are looked up again at this age, because they move when brokers restart.
const COORDINATOR_AGE_MAX: Duration = Duration::from_secs(60);

type Lanes = BTreeSet<(String, Lane)>;

/// Opens the connections that a promotion of this partition needs.
pub(super) async fn connect(clients: &ClientFactory, partition: PartitionId) -> Result<(), RequestError> {
    let [writes, reads] = needed_lanes(clients, &[partition], false).await?;
    for (brokers, lanes) in [(&clients.writing, writes), (&clients.reading, reads)] {
        for (address, lane) in lanes {
            brokers.connection(&address, lane).await?;
        }
    }
    Ok(())
}

/// Keeps all connections alive. Opens what a promotion of these partitions needs, and spare connections for the lanes in use.
pub(super) async fn maintain(clients: &ClientFactory, partitions: &[PartitionId], has_alarms: bool) {
    let ClientFactory { options, reading, writing, .. } = clients;
    let written = options.topics.written(has_alarms);
    for brokers in [reading, writing] {
        brokers.pool.keep_alive(2 * options.transaction_timeout.max(options.operation_timeout));
    }
    let lanes = async {
        let inputs: BTreeSet<_> =
            partitions.iter().map(|partition| options.topics.locate(Topic::Input, *partition).0).collect();
        let inputs = inputs.iter().map(AsRef::as_ref).filter(|topic: &&str| !topic.is_empty());
        reading.metadata(&Vec::from_iter(written.iter().copied().chain(inputs))).await?;
        writing.metadata(&written).await?;
        needed_lanes(clients, partitions, has_alarms).await
    };
    let [mut writes, mut reads] = match lanes.await {
        Ok(lanes) => lanes,
        Err(error) => return tracing::debug!(%error, "not warm yet"),
    };
    writes.extend(writing.pool.lanes_in_use());
    reads.extend(reading.pool.lanes_in_use());
    let mut failed = BTreeSet::new();
    // Every lane gets its first connection before any gets a second.
    for count in 1..=options.connections_per_lane() {
        for (brokers, lanes) in [(writing, &writes), (reading, &reads)] {
            for (address, lane) in lanes {
                let is_single = matches!(lane, Lane::Group | Lane::Probe | Lane::Fetch(_) | Lane::LongPoll(_));
                let wanted = if is_single { 1 } else { count };
                if !failed.contains(address)
                    && let Err(error) = brokers.pool.open_spare(address, *lane, wanted).await
                {
                    tracing::debug!(%error, "not warm yet");
                    failed.insert(address);
                }
            }
        }
    }
}

/// The lanes of the writing and of the reading client that a promotion of these partitions uses, by the cached leaders.
async fn needed_lanes(
    clients: &ClientFactory,
    partitions: &[PartitionId],
    has_alarms: bool,
) -> Result<[Lanes; 2], RequestError> {
    let ClientFactory { options, reading, writing, .. } = clients;
    let written = options.topics.written(has_alarms);
    let lanes_of = |brokers: &Brokers, topics: &[&str], lanes: &[Lane]| {
        let mut wanted = Lanes::new();
        for metadata in topics.iter().map(|topic| brokers.cached(topic)) {
            let leaders = partitions.iter().filter_map(|partition| metadata.leader(partition_index(*partition)));
            wanted.extend(leaders.flat_map(|leader| lanes.iter().map(|lane| (leader.to_owned(), *lane))));
        }
        wanted
    };
    let mut writes = lanes_of(writing, &written, &[Lane::Control, Lane::Produce]);
    let mut reads = lanes_of(reading, &written, &[Lane::Control]);
    for partition in partitions {
        let (topic, number) = options.topics.locate(Topic::Input, *partition);
        if let Some(leader) = reading.cached(&topic).leader(partition_index(number)) {
            let lanes = [Lane::Control, Lane::Fetch(Topic::Input), Lane::LongPoll(Topic::Input)];
            reads.extend(lanes.map(|lane| (leader.to_owned(), lane)));
        }
        let id = options.transactional_id(*partition);
        let found = writing.coordinator(CoordinatorType::Transactions, &id, COORDINATOR_AGE_MAX).await?;
        if let Ok(address) = found {
            writes.insert((address, Lane::Coordinator));
        }
    }
    Ok([writes, reads])
}
