//! The input and the result of [`Log::probe`](super::Log::probe).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hotspare_types::PartitionId;

#[derive(Debug, Clone, Copy)]
pub struct ProbeTarget {
    pub partition: PartitionId,
    pub has_input: bool,
    pub has_alarms: bool,
}

/// Why a probe has failed, ordered by how much that says about this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeFault {
    /// The broker with this id has responded with an error, or Kafka names no broker for the partition.
    Refused(Option<i32>),
    /// This client's credentials lack a permission.
    Denied,
    /// The broker with this id has not responded, or has not accepted the connection.
    Silent(i32),
}

/// How a broker has responded, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerResponse {
    Prompt,
    /// So late that another node may just have missed the timeout.
    Slow,
    Missing,
}

impl BrokerResponse {
    pub(crate) fn after(took: Duration, timeout: Duration) -> Self {
        if took < timeout / 2 { Self::Prompt } else { Self::Slow }
    }
}

#[derive(Debug)]
pub struct ProbeFailure {
    pub fault: ProbeFault,
    pub text: String,
    /// Whether `text` tells the operator what to do.
    pub has_repair: bool,
}

/// The results of one round of probes.
#[derive(Debug, Default)]
pub struct ProbeRound {
    pub partitions: BTreeSet<PartitionId>,
    pub failures: BTreeMap<PartitionId, ProbeFailure>,
    /// The worst response of each probed broker, by id.
    pub brokers: BTreeMap<i32, BrokerResponse>,
}

impl ProbeRound {
    pub(crate) fn new(targets: &[ProbeTarget]) -> Self {
        Self { partitions: targets.iter().map(|target| target.partition).collect(), ..Self::default() }
    }

    pub(crate) fn add_response(&mut self, broker: i32, response: BrokerResponse) {
        let worst = self.brokers.entry(broker).or_insert(response);
        *worst = response.max(*worst);
    }

    pub fn add_failure(&mut self, partition: PartitionId, failure: ProbeFailure) {
        if let ProbeFault::Silent(broker) = failure.fault {
            self.add_response(broker, BrokerResponse::Missing);
        }
        if self.failures.get(&partition).is_none_or(|known| known.fault < failure.fault) {
            self.failures.insert(partition, failure);
        }
    }
}
