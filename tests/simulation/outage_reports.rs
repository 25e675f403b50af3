//! Checks that nodes report an outage when Kafka shows one, and none while all partitions work (P9).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hotspare_api::status::ongoing_outage;
use hotspare_os::simulation::HostId;
use hotspare_os::simulation::faults::Fault;
use hotspare_types::{PartitionId, WallTime};

use crate::world::{NAMES, Seen};

/// A node must report input that has waited this long beyond the commit interval.
const REPORTED_WITHIN: Duration = Duration::from_secs(15);
/// A partition works while it commits input this soon after the commit interval.
const LATE_MAX: Duration = Duration::from_secs(1);
/// A node must report no outage once all partitions have worked for this long.
const CLEARED_WITHIN: Duration = Duration::from_secs(8);

struct Timeline {
    next_input: i64,
    advanced_at: Duration,
    waiting_since: Option<Duration>,
}

#[derive(Default)]
pub struct OutageReports {
    partitions: BTreeMap<PartitionId, Timeline>,
    /// When some partition was last seen not to work.
    troubled_at: Duration,
    /// What keeps a host from running or from reaching Kafka. `None` stands for all hosts.
    handicaps: BTreeSet<(Option<HostId>, &'static str)>,
    /// Since when a host has held a replica, without any handicap.
    able_since: BTreeMap<(HostId, PartitionId), Duration>,
    /// Since when a host has reported an outage at each check.
    reporting_since: BTreeMap<HostId, Duration>,
    /// When a host last reported the outage of a partition.
    reported_at: BTreeMap<(HostId, PartitionId), Duration>,
    /// How often a node had to report an outage.
    pub due_reports: u64,
}

impl OutageReports {
    pub fn record(&mut self, partition: PartitionId, next_input: i64, has_input: bool, now: Duration) {
        let new = || Timeline { next_input, advanced_at: now, waiting_since: None };
        let timeline = self.partitions.entry(partition).or_insert_with(new);
        if timeline.next_input != next_input {
            *timeline = new();
        }
        timeline.waiting_since = has_input.then(|| timeline.waiting_since.unwrap_or(now));
    }

    pub fn note(&mut self, fault: Fault) {
        let (host, handicap, is_on) = match fault {
            Fault::Crash(host, _) => (Some(host), "down", true),
            Fault::Frozen(host, is_on) => (Some(host), "frozen", is_on),
            Fault::KafkaCut(host, is_on) => (Some(host), "cut", is_on),
            Fault::KafkaStall(host, is_on) => (Some(host), "stall", is_on),
            Fault::KafkaPath(host, path) => (Some(host), "path", path.is_some()),
            Fault::KafkaSilent(is_on) => (None, "silent", is_on),
            _ => return,
        };
        self.able_since.retain(|(able, _), _| host.is_some_and(|host| host != *able));
        // A host that is down runs no node to check.
        if is_on && handicap != "down" {
            self.handicaps.insert((host, handicap));
        } else {
            self.handicaps.remove(&(host, handicap));
        }
    }

    /// A partition that a node knows, and that has never committed, does not work.
    fn lacks_commits(&self, nodes: &[(HostId, Seen)]) -> bool {
        let mut known = nodes.iter().flat_map(|(_, node)| node.cluster.view().partitions);
        self.partitions.is_empty() || known.any(|it| !self.partitions.contains_key(&it.partition))
    }

    /// An active may let input wait for `interval`.
    pub fn check(&mut self, nodes: &[(HostId, Seen)], interval: Duration, now: Duration) -> Result<(), String> {
        if self.lacks_commits(nodes) || self.partitions.values().any(|it| now > it.advanced_at + interval + LATE_MAX) {
            self.troubled_at = now;
        }
        let reporting_before = std::mem::take(&mut self.reporting_since);
        for (host, node) in nodes {
            if self.handicaps.iter().any(|(of, _)| of.is_none_or(|of| of == *host)) {
                continue;
            }
            let reported =
                ongoing_outage(&node.cluster.view(), WallTime(0)).map(|it| it.partitions).unwrap_or_default();
            let reporting_since = reporting_before.get(host).copied().unwrap_or(now);
            if !reported.is_empty() {
                self.reporting_since.insert(*host, reporting_since);
            }
            self.reported_at.extend(reported.iter().map(|partition| ((*host, *partition), now)));
            // A failover is a true outage, even if it is too short for the commits to show it.
            let is_lasting = !reported.is_empty() && now > reporting_since + interval + LATE_MAX;
            let name = NAMES[host.0];
            for (partition, timeline) in &self.partitions {
                if node.statuses.get(*partition).is_none() {
                    self.able_since.remove(&(*host, *partition));
                    continue;
                }
                let able_since = *self.able_since.entry((*host, *partition)).or_insert(now);
                let has_lasted = |since: Duration, time| now >= since.max(able_since) + interval + time;
                if let Some(since) = timeline.waiting_since.filter(|since| has_lasted(*since, REPORTED_WITHIN)) {
                    self.due_reports += 1;
                    // An active knows that its input is back before Kafka shows its commit.
                    let reported_at = self.reported_at.get(&(*host, *partition));
                    if reported_at.is_none_or(|at| now > *at + LATE_MAX) {
                        return Err(format!(
                            "input of {partition} has waited for {:?}, and {name} reports no outage",
                            now - since
                        ));
                    }
                } else if has_lasted(self.troubled_at, CLEARED_WITHIN) && is_lasting {
                    return Err(format!("all partitions work, and {name} reports an outage of {reported:?}"));
                }
            }
        }
        Ok(())
    }
}
