//! The scenarios that fail all nodes of a zone together.

use std::time::{Duration, Instant};

use hotspare_api::operations::{Inject, InjectResponse};
use hotspare_cluster_core::drill::Fault;
use hotspare_types::Slot;

use super::DrillError;
use super::engine::{Drill, Times, Victim};
use super::preflight::zone_objections;
use super::remote::RemoteCluster;
use super::report::Sample;
use crate::durations::duration;

impl Drill<'_, RemoteCluster<'_>> {
    fn zone_of(&self, slot: &Slot) -> &str {
        self.status.nodes.iter().find(|node| node.slot == *slot).map_or("", |node| &node.zone)
    }

    /// Names the zone of a node as the target, once the cluster would survive its loss. After an earlier fault, copies may have to move.
    pub(super) fn target_zone(&mut self, slot: Slot) -> Result<Victim, DrillError> {
        if !zone_objections(&self.status).is_empty() {
            self.name_targets(Vec::new())?;
            self.wait_for_status(self.target.options.back_within, |status| zone_objections(status).is_empty())?;
        }
        if let Some(objection) = zone_objections(&self.status).into_iter().next() {
            return Err(DrillError::Inconclusive(objection));
        }
        let zone = self.zone_of(&slot);
        let neighbours = self.status.nodes.iter().filter(|node| node.zone == zone && node.slot != slot);
        let neighbours = neighbours.map(|node| node.slot.clone()).collect();
        let victim = Victim::with_neighbours(&self.status, slot, neighbours);
        self.name_targets(victim.slots())?;
        Ok(victim)
    }

    pub(super) fn fail_zone(&mut self, victim: &Victim, fault: &Fault, timeout: Duration) -> Result<Times, DrillError> {
        let drill = self.target.lease.drill;
        let requests =
            Vec::from_iter(victim.slots().into_iter().map(|slot| Inject { drill, slot, fault: fault.clone() }));
        // A victim could fail before it has relayed all responses.
        let survivors =
            self.status.nodes.iter().filter(|node| requests.iter().all(|request| request.slot != node.slot));
        self.target.operations.prefer(&Vec::from_iter(survivors.filter_map(|node| node.http_address.as_ref())));
        let start = Instant::now();
        self.reader.tracker().begin(start);
        let responses: Vec<InjectResponse> = self.target.operations.post_together(Inject::PATH, &requests)?;
        let in_ms = responses.iter().map(|response| response.in_ms).min().unwrap_or(0);
        self.reader.tracker().set_fault_time(start + Duration::from_millis(in_ms));
        self.measure_outages(victim, timeout)
    }

    pub(super) fn describe_zone(&self, victim: &Victim, sample: &Sample) -> String {
        let mut text = format!("zone {}", self.zone_of(&victim.slot));
        let slowest = sample.times_ms.iter().max_by(|a, b| a.1.total_cmp(b.1));
        text.extend(slowest.map(|(partition, _)| format!(", partition {partition} was the slowest")));
        text.extend(sample.protected_ms.map(|ms| format!(", protected again after {}", duration(ms))));
        text
    }
}
