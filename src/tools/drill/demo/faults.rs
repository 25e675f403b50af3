//! The demo's faults: a real SIGKILL to a node process, and a restart of the broker.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use hotspare_types::{PartitionId, Slot};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;

use super::cluster::DemoCluster;
use super::report::{BrokerRestart, Kill};
use crate::drill::engine::{Drill, Victim};
use crate::drill::{DrillError, ms};

const OUTPUT_TIMEOUT: Duration = Duration::from_secs(60);
const BROKER_TIMEOUT: Duration = Duration::from_secs(180);

impl Drill<'_, DemoCluster<'_>> {
    /// Waits for a new output from every partition.
    pub(super) fn expect_outputs(&mut self) -> Result<(), DrillError> {
        let partitions = (0..self.reader.partitions).map(PartitionId);
        let mut silent: Vec<_> = partitions.map(|id| (id, self.reader.tracker().arrivals(id))).collect();
        self.wait(OUTPUT_TIMEOUT, |drill| {
            silent.retain(|(id, count)| drill.reader.tracker().arrivals(*id) == *count);
            Ok(silent.is_empty())
        })?;
        let Some((partition, _)) = silent.first() else { return Ok(()) };
        Err(DrillError::Failed(format!("partition {partition} produced no output within {OUTPUT_TIMEOUT:?}")))
    }

    pub(super) fn kill_nodes(&mut self) -> Result<Vec<Kill>, DrillError> {
        let options = self.target.options;
        let (mut random, mut killed_at, mut kills) =
            (ChaCha8Rng::seed_from_u64(options.seed), Instant::now(), Vec::new());
        for turn in 0..options.kills {
            self.pause(options.kill_every.saturating_sub(killed_at.elapsed()))?;
            self.wait_recovered()?;
            let nodes = self.target.local.nodes.iter();
            let nodes: Vec<_> = nodes.map(|node| Victim::new(&self.status, Slot(node.slot.clone()))).collect();
            let leader =
                self.status.leader.as_ref().and_then(|leader| nodes.iter().position(|node| node.slot == leader.slot));
            let is_active: Vec<_> = nodes.iter().map(|node| !node.epochs.is_empty()).collect();
            let (index, role) = choose_victim(turn, leader.unwrap_or(0), &is_active, random.random());
            killed_at = Instant::now();
            let kill = self.kill(index, &nodes[index], role)?;
            self.target.screen.killed(&kill);
            kills.push(kill);
        }
        Ok(kills)
    }

    /// Kills a node, measures the outage and restarts the node.
    fn kill(&mut self, index: usize, victim: &Victim, role: &'static str) -> Result<Kill, DrillError> {
        let (slot, mut gap_max) = (&victim.slot, Duration::ZERO);
        let (sample, recovery) = self.sample(victim, |drill| {
            drill.reader.tracker().begin(Instant::now());
            drill.target.local.nodes[index].signal(Signal::KILL);
            let partitions: Vec<u32> = victim.epochs.keys().map(|partition| partition.0).collect();
            drill.target.screen.event(format!("SIGKILL to {slot} ({role}), active of {partitions:?}"));
            let outages = drill.measure_outages(victim, OUTPUT_TIMEOUT)?;
            gap_max = drill.reader.tracker().silences(Instant::now()).into_values().max().unwrap_or_default();
            if outages.len() < partitions.len()
                || !drill.wait_for_status(OUTPUT_TIMEOUT, |status| victim.orphaned_partition(status).is_none())?
            {
                return Err(DrillError::Failed(format!("the failover from {slot} took more than {OUTPUT_TIMEOUT:?}")));
            }
            let restart = drill.target.local.nodes[index].spawn();
            restart.map_err(|error| DrillError::Inconclusive(format!("cannot restart {slot}: {error}")))?;
            Ok(outages)
        })?;
        recovery.map(|()| Kill::new(sample, role, ms(gap_max)))
    }

    /// Runs the restart command under load, and waits until the cluster has recovered.
    pub(super) fn restart_broker(&mut self, command: &str) -> Result<BrokerRestart, DrillError> {
        self.target.screen.event("restarting the broker");
        let failed = |reason: &dyn std::fmt::Display| {
            DrillError::Inconclusive(format!(
                "the broker restart `{command}` failed ({reason}). Repair: fix the command, or use --broker-restarts 0"
            ))
        };
        let start = Instant::now();
        let child = Command::new("sh").args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        let mut child = child.map_err(|error| failed(&error))?;
        let has_exited = self.wait(BROKER_TIMEOUT, |drill| {
            drill.refresh();
            Ok(!matches!(child.try_wait(), Ok(None)))
        });
        // Kill the restart command in case the wait timed out or was interrupted.
        let _ = child.kill();
        let status = child.wait().map_err(|error| failed(&error))?;
        if !has_exited? {
            return Err(failed(&format!("timeout after {BROKER_TIMEOUT:?}")));
        } else if !status.success() {
            return Err(failed(&status));
        }
        let broker_back_ms = ms(start.elapsed());
        self.expect_outputs()?;
        self.wait_recovered()?;
        self.target.screen.event("the broker is back, all partitions have outputs and warm standbys");
        Ok(BrokerRestart { broker_back_ms, healthy_ms: ms(start.elapsed()) })
    }
}

/// Returns the index and role of the next node to kill. Of every three turns, the first picks a Raft follower with an active
/// partition, the second picks the leader if it has one, and the third always picks the leader.
fn choose_victim(turn: u32, leader: usize, is_active: &[bool], random: u64) -> (usize, &'static str) {
    let followers: Vec<usize> = (0..is_active.len()).filter(|node| is_active[*node] && *node != leader).collect();
    if followers.is_empty() || turn % 3 == 2 || (turn % 3 == 1 && is_active[leader]) {
        (leader, if is_active[leader] { "both" } else { "leader" })
    } else {
        (followers[(random % followers.len() as u64) as usize], "active")
    }
}

#[cfg(test)]
mod tests {
    use super::choose_victim;

    #[test]
    fn victims_rotate_through_the_available_roles() {
        let round = |is_active: [bool; 3], random| [0, 1, 2].map(|turn| choose_victim(turn, 0, &is_active, random));
        assert_eq!(round([true, true, true], 0), [(1, "active"), (0, "both"), (0, "both")]);
        assert_eq!(round([false, true, true], 1), [(2, "active"), (2, "active"), (0, "leader")]);
        assert_eq!(round([true, false, false], 0), [(0, "both"); 3]);
    }
}
