//! `--kind` and `--partition`. They narrow the lists of a report. Its verdicts always cover the whole history, because a
//! selection would look better than the cluster was.

use hotspare_cluster_core::history::{HistoryEvent, Incident, Outage};
use hotspare_types::PartitionId;

use super::Period;

#[derive(Clone, Copy, Default)]
pub struct Filter<'a> {
    /// A value of `--kind`.
    pub kind: Option<&'a str>,
    pub partition: Option<PartitionId>,
}

impl Filter<'_> {
    /// The flags as they were typed, or `None` if nothing is filtered.
    #[must_use]
    pub fn flags(&self) -> Option<String> {
        let kind = self.kind.map(|kind| format!("--kind {kind}"));
        let partition = self.partition.map(|partition| format!("--partition {partition}"));
        kind.into_iter().chain(partition).reduce(|first, second| format!("{first} {second}"))
    }

    pub(crate) fn has_kind(&self, name: &str) -> bool {
        self.kind.is_none_or(|kind| kind == name)
    }

    pub(crate) fn has_partition(&self, partition: PartitionId) -> bool {
        self.partition.is_none_or(|wanted| wanted == partition)
    }

    pub(crate) fn has_outages(&self) -> bool {
        ["outage", "failover", "switchover", "standstill"].into_iter().any(|kind| self.has_kind(kind))
    }

    pub(crate) fn has_outage(&self, outage: &Outage) -> bool {
        (self.has_kind("outage") || self.has_kind(outage.kind.name()))
            && outage.partitions.iter().any(|partition| self.has_partition(*partition))
    }

    pub(crate) fn has_incident(&self, incident: &Incident) -> bool {
        self.has_kind("incident") && self.has_partition(incident.partition)
    }

    /// The number of the period's events that match.
    #[must_use]
    pub fn count_events(&self, period: &Period) -> usize {
        let matches = |event: &&HistoryEvent| {
            period.contains(event.at) && self.has_kind(event.kind.name()) && self.has_partition(event.partition)
        };
        period.history.events.iter().filter(matches).count()
    }
}
