//! The steps of every drill: wait for a healthy cluster, apply a fault, measure the outage and wait for recovery.
//!
//! `hotspare drill` runs them on a remote cluster, and `hotspare demo` on its own child processes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_api::document::{Member, PartitionDoc, StatusDoc};
use hotspare_api::responses::HistoryDoc;
use hotspare_cluster_core::history::{Outage, Reason};
use hotspare_os::wall_clock_ms;
use hotspare_types::{Epoch, PartitionId, Slot, WallTime};

use super::client::ClusterClient;
use super::report::Sample;
use super::{DrillError, ms};
use crate::outage::OutageReader;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A drill reports what it waits for after this long.
pub(super) const QUIET_WAIT: Duration = Duration::from_secs(3);
const STATUS_INTERVAL: Duration = Duration::from_millis(200);

/// The outage or longest silence of each partition, in milliseconds.
pub(crate) type Times = BTreeMap<PartitionId, f64>;

/// The cluster under test.
pub(crate) trait Target {
    /// How long the cluster must stay healthy to count as recovered.
    const STABLE_FOR: Duration;

    /// A hook that is called on each poll while the drill waits. An error aborts the drill.
    fn tick(&mut self, status: &StatusDoc) -> Result<(), DrillError>;

    fn recovery_timeout(&self) -> Duration;

    /// Reports what the drill has been waiting for, if that takes long.
    fn waiting(&mut self, _what: &str) {}

    /// Describes what the cluster still lacks, or returns `None` if it is healthy. Fails if further waiting is pointless.
    fn missing(&mut self, status: &StatusDoc, waited: Duration) -> Result<Option<String>, DrillError>;

    /// Checks a status during a failover against the status before the fault. An error aborts the drill.
    fn check_failover(&self, _victim: &Victim, _before: &StatusDoc, _now: &StatusDoc) -> Result<(), DrillError> {
        Ok(())
    }
}

/// The node that receives a fault.
pub(crate) struct Victim {
    pub(crate) slot: Slot,
    /// The other nodes of its zone, if they fail with it.
    pub(super) neighbours: Vec<Slot>,
    /// The partitions that were active on these nodes before the fault, with their epochs.
    pub(crate) epochs: BTreeMap<PartitionId, Epoch>,
}

impl Victim {
    pub(crate) fn new(status: &StatusDoc, slot: Slot) -> Self {
        Self::with_neighbours(status, slot, Vec::new())
    }

    pub(super) fn with_neighbours(status: &StatusDoc, slot: Slot, neighbours: Vec<Slot>) -> Self {
        let is_hit = |node: &Member| node.slot == slot || neighbours.contains(&node.slot);
        let actives = status.partitions.iter().filter(|part| part.active.as_ref().is_some_and(is_hit));
        Self { epochs: actives.map(|part| (part.partition, part.epoch)).collect(), slot, neighbours }
    }

    pub(super) fn slots(&self) -> Vec<Slot> {
        [std::slice::from_ref(&self.slot), &self.neighbours].concat()
    }

    fn names(&self) -> String {
        self.slots().iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }

    /// Returns a partition of the victim that no successor has taken over yet.
    pub(crate) fn orphaned_partition(&self, status: &StatusDoc) -> Option<PartitionId> {
        let orphan = self.epochs.iter().find(|(partition, epoch)| !is_active_after(status, **partition, **epoch));
        orphan.map(|(partition, _)| *partition)
    }

    pub(super) fn not_replaced(&self, partition: PartitionId, timeout: Duration) -> DrillError {
        let (slot, seconds) = (self.names(), timeout.as_secs());
        DrillError::Failed(format!("no successor took over partition {partition} from {slot} within {seconds} s"))
    }
}

pub(super) fn partition_of(status: &StatusDoc, partition: PartitionId) -> Option<&PartitionDoc> {
    status.partitions.iter().find(|part| part.partition == partition)
}

/// Whether the partition has a confirmed active with a higher epoch than `epoch`.
pub(super) fn is_active_after(status: &StatusDoc, partition: PartitionId, epoch: Epoch) -> bool {
    partition_of(status, partition).is_some_and(|part| part.confirmed && part.epoch > epoch)
}

/// Polls `is_done` until it returns true, `timeout` expires or `stop` is set. Returns false on timeout.
pub(crate) fn poll(
    stop: &AtomicBool,
    timeout: Duration,
    mut is_done: impl FnMut() -> Result<bool, DrillError>,
) -> Result<bool, DrillError> {
    let start = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        let is_done = is_done()?;
        if is_done || start.elapsed() >= timeout {
            return Ok(is_done);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(DrillError::Interrupted)
}

pub(crate) struct Drill<'a, T> {
    pub(crate) target: &'a mut T,
    pub(crate) reader: OutageReader,
    /// The newest status that any node returned.
    pub(crate) status: StatusDoc,
    pub(super) client: ClusterClient,
    refreshed_at: Instant,
    responded_at: Instant,
    stop: &'a AtomicBool,
}

impl<'a, T: Target> Drill<'a, T> {
    pub(crate) fn new(
        target: &'a mut T,
        client: ClusterClient,
        reader: OutageReader,
        status: StatusDoc,
        stop: &'a AtomicBool,
    ) -> Self {
        Self { target, reader, status, client, refreshed_at: Instant::now(), responded_at: Instant::now(), stop }
    }

    /// Like [`poll`], but also calls `Target::tick` in each iteration.
    pub(crate) fn wait(
        &mut self,
        timeout: Duration,
        mut is_done: impl FnMut(&mut Self) -> Result<bool, DrillError>,
    ) -> Result<bool, DrillError> {
        poll(self.stop, timeout, || {
            self.target.tick(&self.status)?;
            is_done(self)
        })
    }

    /// Waits for a new status that satisfies `condition`. Returns false on timeout.
    pub(crate) fn wait_for_status(
        &mut self,
        timeout: Duration,
        condition: impl Fn(&StatusDoc) -> bool,
    ) -> Result<bool, DrillError> {
        self.wait(timeout, |drill| Ok(drill.refresh() && condition(&drill.status)))
    }

    /// Waits for `duration` and keeps polling the cluster status meanwhile.
    pub(crate) fn pause(&mut self, duration: Duration) -> Result<(), DrillError> {
        self.wait_for_status(duration, |_| false).map(drop)
    }

    /// Fetches the status unless the last request was too recent. Returns whether a new status arrived.
    pub(crate) fn refresh(&mut self) -> bool {
        if self.refreshed_at.elapsed() < STATUS_INTERVAL {
            return false;
        }
        let response = self.client.status();
        self.refreshed_at = Instant::now();
        let Ok(status) = response else { return false };
        self.status = status;
        self.responded_at = self.refreshed_at;
        true
    }

    /// Waits until the cluster has been healthy for [`Target::STABLE_FOR`].
    pub(crate) fn wait_recovered(&mut self) -> Result<(), DrillError> {
        let (start, mut healthy_since) = (Instant::now(), None);
        let is_recovered = self.wait(self.target.recovery_timeout(), |drill| {
            if !drill.refresh() {
                if drill.responded_at.elapsed() >= QUIET_WAIT {
                    drill.target.waiting("no node responds");
                }
                return Ok(false);
            }
            let missing = drill.target.missing(&drill.status, start.elapsed())?;
            let is_healthy = missing.is_none();
            if let Some(missing) = missing.filter(|_| start.elapsed() >= QUIET_WAIT) {
                drill.target.waiting(&missing);
            }
            healthy_since = is_healthy.then(|| healthy_since.unwrap_or_else(Instant::now));
            Ok(healthy_since.is_some_and(|since| since.elapsed() >= T::STABLE_FOR))
        })?;
        if is_recovered {
            return Ok(());
        }
        let missing =
            self.target.missing(&self.status, start.elapsed())?.unwrap_or_else(|| "no node responds".to_owned());
        Err(DrillError::Inconclusive(format!(
            "the cluster did not recover within {} s: {missing}",
            start.elapsed().as_secs()
        )))
    }

    /// Runs `fault` and waits for recovery. Returns the measurements and the result of the recovery separately, so that a failed
    /// recovery does not discard the measurements.
    pub(crate) fn sample(
        &mut self,
        victim: &Victim,
        fault: impl FnOnce(&mut Self) -> Result<Times, DrillError>,
    ) -> Result<(Sample, Result<(), DrillError>), DrillError> {
        let last_seq = self.history(1)?.events.first().map_or(0, |event| event.seq);
        let (at, start) = (WallTime(wall_clock_ms()), Instant::now());
        let times_ms = fault(self)?;
        let recovery = self.wait_recovered();
        let is_complete = victim.epochs.keys().all(|partition| times_ms.contains_key(partition));
        let HistoryDoc { mut events, mut standstills, .. } = self.history(1000)?;
        events.retain(|event| event.seq > last_seq);
        standstills.retain(|standstill| events.last().is_some_and(|first| standstill.until >= first.at));
        let mut outages = Outage::all(&events, &standstills);
        outages.retain(|it| it.reason != Some(Reason::Rebalance));
        let observed_ms = times_ms.values().copied().max_by(f64::total_cmp).filter(|_| is_complete);
        let sample = Sample {
            slot: victim.names(),
            detail: String::new(),
            at,
            time_ms: observed_ms,
            observed_ms,
            outage_ms: outages.iter().map(|outage| outage.duration_ms).max_by(f64::total_cmp),
            caught_up_ms: outages.iter().filter_map(|outage| outage.caught_up_ms).max_by(f64::total_cmp),
            protected_ms: outages.iter().filter_map(|outage| outage.protected_ms).max_by(f64::total_cmp),
            times_ms,
            whole_ms: recovery.is_ok().then(|| ms(start.elapsed().saturating_sub(T::STABLE_FOR))),
            events,
        };
        Ok((sample, recovery))
    }

    pub(super) fn history(&mut self, limit: u32) -> Result<HistoryDoc, DrillError> {
        Ok(self.client.get(&format!("/v1/history?limit={limit}"))?)
    }

    /// Measures the outage of each of the victim's partitions: the time from the fault to the successor's first commit or output.
    ///
    /// After `timeout`, a partition without a successor fails the drill. A partition whose successor the reader did not see is
    /// omitted.
    pub(crate) fn measure_outages(&mut self, victim: &Victim, timeout: Duration) -> Result<Times, DrillError> {
        let (start, before, mut times) = (Instant::now(), self.status.clone(), Times::new());
        let is_done = self.wait(timeout + STATUS_INTERVAL * 5, |drill| {
            let outage = |id: &PartitionId| Some((*id, ms(drill.reader.tracker().outage(*id)?)));
            times = victim.epochs.keys().filter_map(outage).collect();
            if times.len() == victim.epochs.len() {
                return Ok(true);
            }
            if !drill.refresh() {
                return Ok(false);
            }
            drill.target.check_failover(victim, &before, &drill.status)?;
            match (start.elapsed() >= timeout, victim.orphaned_partition(&drill.status)) {
                (true, Some(partition)) => Err(victim.not_replaced(partition, timeout)),
                (is_late, _) => Ok(is_late),
            }
        })?;
        is_done.then_some(times).ok_or_else(|| DrillError::Inconclusive("no node responds".to_owned()))
    }
}
