//! Faults that no failover can end, or that only look like an outage. They last until `outage_reports` has judged the nodes.

use std::time::Duration;

use hotspare_api::status::ongoing_outage;
use hotspare_cluster_core::operation::OperationKind;
use hotspare_os::simulation::faults::{Dice, Fault};
use hotspare_os::simulation::{Crash, Cut, HostId};
use hotspare_types::WallTime;

use super::{NAMES, STORM_BEGIN, Shape, Trial, World};

const LASTS: Duration = Duration::from_secs(22);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoFailover {
    FrozenMajority,
    KilledMajority,
    /// Two of three nodes return without their data folders.
    EmptyDisks,
    OnlyOneReturns,
    KillInPause,
    /// An active that is cut off from its peers keeps its partitions.
    CutInPause,
    /// One node is cut off from its peers, and does not learn who has succeeded it.
    CutOff,
    /// The same, while the input ends with an aborted transaction.
    CutOffAndIdle,
    /// Two of five nodes hear only each other, and agree that the others are dead.
    Minority,
}

impl NoFailover {
    const ALL: [Self; 9] = [
        Self::FrozenMajority,
        Self::KilledMajority,
        Self::EmptyDisks,
        Self::OnlyOneReturns,
        Self::KillInPause,
        Self::CutInPause,
        Self::CutOff,
        Self::CutOffAndIdle,
        Self::Minority,
    ];

    /// Consecutive seeds take the kinds in turn.
    pub fn of_seed(seed: u64) -> Self {
        Self::ALL[usize::try_from(seed).expect("a 64-bit host") % Self::ALL.len()]
    }

    pub fn shape(self) -> Shape {
        let nodes = if self == Self::Minority { 5 } else { 3 };
        Shape { nodes, voters: nodes, partitions: 6, trial: Trial::NoFailover }
    }

    fn stops_partitions(self) -> bool {
        !matches!(self, Self::CutInPause | Self::CutOff | Self::CutOffAndIdle | Self::Minority)
    }
}

impl World {
    pub(super) fn check_no_failover(&mut self) {
        let kind = NoFailover::of_seed(self.seed);
        let mut hosts: Vec<_> = self.shape.hosts().collect();
        hosts.rotate_left(Dice::new(self.seed, 104).pick(&[0, 1, 2]));
        self.producers.end_at = Duration::MAX;
        self.run_until(2 * STORM_BEGIN);
        if matches!(kind, NoFailover::KillInPause | NoFailover::CutInPause) {
            self.ask(hosts[0], OperationKind::Pause { partition: None, for_ms: 600_000 });
            self.run_for(Duration::from_secs(1));
        }
        let repairs = self.begin_fault(kind, &hosts);
        self.run_for(LASTS);
        if self.checks.failures.is_empty() {
            let result = self.judge_reports(kind);
            self.checks.failures.extend(result.err());
        }
        self.checks.failures.iter_mut().for_each(|failure| *failure = format!("{kind:?} of {hosts:?}: {failure}"));
        if kind == NoFailover::EmptyDisks {
            hosts[..2].iter().for_each(|host| self.put_back(*host));
        }
        repairs.into_iter().for_each(|repair| self.befall(repair));
        self.producers.end_at = self.simulation.now();
    }

    /// Returns the repairs, apart from the starts of processes.
    fn begin_fault(&mut self, kind: NoFailover, hosts: &[HostId]) -> Vec<Fault> {
        let count = match kind {
            NoFailover::OnlyOneReturns => 3,
            NoFailover::FrozenMajority | NoFailover::KilledMajority | NoFailover::EmptyDisks | NoFailover::Minority => {
                2
            }
            NoFailover::KillInPause | NoFailover::CutInPause | NoFailover::CutOff | NoFailover::CutOffAndIdle => 1,
        };
        let (victims, others) = hosts.split_at(count);
        let mut repairs = Vec::new();
        for &host in victims {
            if kind == NoFailover::FrozenMajority {
                self.befall(Fault::Frozen(host, true));
                repairs.push(Fault::Frozen(host, false));
            } else if kind.stops_partitions() {
                self.befall(Fault::Crash(host, Crash::Process));
            } else {
                for cut in
                    others.iter().flat_map(|&other| [Cut { from: host, to: other }, Cut { from: other, to: host }])
                {
                    self.befall(Fault::Cut(cut, true));
                    repairs.push(Fault::Cut(cut, false));
                }
            }
        }
        self.run_for(Duration::from_secs(2));
        match kind {
            NoFailover::OnlyOneReturns => self.befall(Fault::Start { host: hosts[0], without_disk: false }),
            NoFailover::EmptyDisks => {
                for &host in victims {
                    std::fs::rename(self.disk(host), self.disk(host).with_extension("copy")).expect("it is ours");
                    self.befall(Fault::Start { host, without_disk: true });
                }
            }
            NoFailover::CutOffAndIdle => {
                self.producers.end_at = self.simulation.now();
                self.run_for(Duration::from_secs(4));
                self.producers.abort_in_each_partition(&mut self.kafka.lock());
            }
            _ => {}
        }
        repairs
    }

    fn judge_reports(&self, kind: NoFailover) -> Result<(), String> {
        if kind.stops_partitions() {
            let has_judged = self.checks.outage_reports.due_reports > 0;
            return if has_judged { Ok(()) } else { Err("no node had to report an outage".to_owned()) };
        }
        for (host, node) in self.running() {
            if let Some(outage) = ongoing_outage(&node.cluster.view(), WallTime(0)) {
                return Err(format!("{} reports an outage of {:?}", NAMES[host.0], outage.partitions));
            }
        }
        Ok(())
    }

    fn run_for(&mut self, time: Duration) {
        self.run_until(self.simulation.now() + time);
    }
}
