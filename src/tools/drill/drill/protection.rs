//! Times, from the status, how long each partition lacks its standbys while a node is away. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use hotspare_api::document::{NodeDoc, PartitionDoc, StatusDoc};
use hotspare_types::{PartitionId, Slot};

use super::engine::Times;
use super::ms;

/// A switchover or a burst of input leaves a standby cold for a moment. Relapses count once they add up to more than this.
const RELAPSES_MAX: Duration = Duration::from_secs(2);

/// All times count from the fault.
#[derive(Default)]
struct Timeline {
    protected_at: Option<Duration>,
    relapses: Duration,
}

pub(super) struct ProtectionWatch {
    victim: Slot,
    /// The configured standbys, or as many as the other nodes allow.
    standbys: usize,
    partitions: BTreeMap<PartitionId, Timeline>,
    observed_at: Duration,
}

impl ProtectionWatch {
    pub(super) fn new(before: &StatusDoc, victim: Slot) -> Self {
        let is_other_holder =
            |node: &&NodeDoc| node.slot != victim && !node.nofailover && node.actives + node.standbys > 0;
        let possible = before.nodes.iter().filter(is_other_holder).count().saturating_sub(1);
        Self {
            victim,
            standbys: possible.min(before.settings.standbys as usize).max(1),
            partitions: before.partitions.iter().map(|part| (part.partition, Timeline::default())).collect(),
            observed_at: Duration::ZERO,
        }
    }

    pub(super) fn observe(&mut self, status: &StatusDoc, at: Duration) {
        for part in &status.partitions {
            let is_protected = self.is_protected(part);
            let timeline = self.partitions.entry(part.partition).or_default();
            if is_protected {
                timeline.protected_at.get_or_insert(at);
            } else if timeline.protected_at.is_some() {
                timeline.relapses += at.saturating_sub(self.observed_at);
                if timeline.relapses > RELAPSES_MAX {
                    timeline.protected_at = None;
                }
            }
        }
        self.observed_at = at;
    }

    fn is_protected(&self, part: &PartitionDoc) -> bool {
        let warm = part.standbys.iter().filter(|standby| standby.promotable && standby.slot != self.victim);
        part.active.as_ref().is_some_and(|active| active.slot != self.victim) && warm.count() >= self.standbys
    }

    /// Since when each partition has been protected, or else a partition that is not.
    pub(super) fn times(&self) -> Result<Times, PartitionId> {
        self.partitions.iter().map(|(id, timeline)| Ok((*id, ms(timeline.protected_at.ok_or(*id)?)))).collect()
    }
}

#[cfg(test)]
mod tests {
    use hotspare_api::fixture;
    use hotspare_api::status::status;

    use super::*;

    /// One status a second, in which `+` means that partition 0 has its standbys.
    fn protected_ms(seconds: &str) -> Result<f64, PartitionId> {
        let mut status = status(&fixture::snapshot(fixture::healthy_view()));
        status.settings.standbys = 1;
        let mut watch = ProtectionWatch::new(&status, Slot("away".into()));
        for (second, sign) in (1..).zip(seconds.chars()) {
            status.partitions[0].standbys.iter_mut().for_each(|standby| standby.promotable = sign == '+');
            watch.observe(&status, Duration::from_secs(second));
        }
        Ok(watch.times()?[&PartitionId(0)])
    }

    #[test]
    fn a_standby_counts_once_it_stays() {
        assert_eq!(protected_ms("--++-+++"), Ok(3_000.0));
        assert_eq!(protected_ms("-+-+-+-+"), Ok(8_000.0));
        assert_eq!(protected_ms("-++++---"), Err(PartitionId(0)));
        assert_eq!(protected_ms("--------"), Err(PartitionId(0)));
    }
}
