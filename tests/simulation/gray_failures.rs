//! Lasting faults under which a node, a link or Kafka half works, and what each may cost.

use std::time::Duration;

use hotspare_os::simulation::faults::{Dice, Fault, PathFault, TopicFault};
use hotspare_os::simulation::{Crash, Cut, HostId};

use crate::world::Shape;

/// P16: a partition with a healthy replica and a quorum commits within this time.
pub const STALL_MAX: Duration = Duration::from_secs(15);
/// The cost of one node's bad path to Kafka.
const PATH_STALL_MAX: Duration = Duration::from_secs(6);
/// P4: the time from a kill to the successor's first commit.
const KILL_MAX: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy)]
enum Kind {
    Healthy,
    HungDisk,
    SlowDisks,
    FarPeers,
    OneWayLink,
    StaleAddress,
    Pauses,
    OneBroker,
    Path(PathFault),
    BusyBrokers,
    Quota,
    SilentInput,
    Panic,
}

/// Consecutive seeds take these in turn.
const KINDS: &[Kind] = &[
    Kind::Healthy,
    Kind::HungDisk,
    Kind::SlowDisks,
    Kind::FarPeers,
    Kind::OneWayLink,
    Kind::StaleAddress,
    Kind::Pauses,
    Kind::OneBroker,
    Kind::Path(PathFault::LargeRequests),
    Kind::Path(PathFault::Produce),
    Kind::Path(PathFault::Fetch),
    Kind::BusyBrokers,
    Kind::Quota,
    Kind::SilentInput,
    Kind::Panic,
    Kind::Path(PathFault::Credentials),
];

pub struct GrayFailure {
    pub name: String,
    /// The faults, each with the time that passes after it.
    pub steps: Vec<(Fault, Duration)>,
    pub repairs: Vec<Fault>,
    /// Whether the fault outlasts its steps, so that the cluster needs time to notice it.
    pub is_lasting: bool,
    /// The longest time without a commit of input. `Duration::MAX` if no replica is healthy.
    pub stall_max: Duration,
    /// The failovers of each partition for the fault, and for a later kill.
    pub failovers_max: usize,
    pub kill_failovers_max: usize,
    /// The failover time after a kill, and whether the cluster must claim that it can spare a node.
    pub kill_max: Duration,
    pub is_redundant: bool,
}

impl GrayFailure {
    pub fn of_seed(seed: u64) -> Self {
        let (mut dice, ms) = (Dice::new(seed, 75), Duration::from_millis);
        let kind = KINDS[usize::try_from(seed).expect("a 64-bit host") % KINDS.len()];
        let hosts: Vec<_> = (0..Shape::EVEN.nodes).map(HostId).collect();
        let pairs = hosts.iter().flat_map(|from| hosts.iter().map(|to| Cut { from: *from, to: *to }));
        let links: Vec<_> = pairs.filter(|link| link.from != link.to).collect();
        let link = dice.pick(&links);
        let host = link.to;
        let mut this = Self {
            name: format!("{kind:?} at host {}", host.0),
            steps: Vec::new(),
            repairs: Vec::new(),
            is_lasting: false,
            stall_max: STALL_MAX,
            failovers_max: 0,
            kill_failovers_max: 1,
            kill_max: STALL_MAX,
            is_redundant: true,
        };
        match kind {
            Kind::Healthy => this.kill_max = KILL_MAX,
            Kind::HungDisk => this.add(|delay| Fault::SlowDisk(host, delay), Duration::MAX),
            Kind::SlowDisks => {
                let fsync = ms(dice.pick(&[110, 150, 400]));
                for host in hosts.iter().filter(|it| **it == host || dice.chance(700)) {
                    this.add(|delay| Fault::SlowDisk(*host, delay), fsync);
                }
            }
            Kind::FarPeers => {
                let round_trip = ms(dice.pick(&[36, 60, 100]));
                links.iter().for_each(|link| this.add(|latency| Fault::SlowLink(*link, latency), round_trip / 2));
                if dice.chance(300) {
                    hosts.iter().for_each(|host| this.add(|delay| Fault::SlowDisk(*host, delay), ms(150)));
                }
            }
            Kind::OneWayLink => this.add(|is_cut| Fault::Cut(link, is_cut), true),
            Kind::StaleAddress => {
                for link in links.iter().filter(|it| **it == link || (it.to == host && dice.chance(500))) {
                    this.add(|is_stale| Fault::StaleAddress(*link, is_stale), true);
                }
                this.steps.push((Fault::Crash(host, Crash::Process), ms(500)));
                this.steps.push((Fault::Start { host, without_disk: false }, ms(1)));
                this.failovers_max = 1;
            }
            Kind::Pauses => {
                // Each pause is too long for the timeout to adapt to it.
                for host in hosts.iter().cycle().take(6) {
                    this.steps
                        .extend([(Fault::Frozen(*host, true), ms(2_100)), (Fault::Frozen(*host, false), ms(900))]);
                }
                this.failovers_max = 6;
                this.kill_max = KILL_MAX;
            }
            Kind::Panic => {
                this.steps.push((Fault::Panic(host, dice.below(100)), ms(4_000)));
                this.failovers_max = 1;
                this.kill_max = KILL_MAX;
            }
            Kind::OneBroker => this.add_path(host, PathFault::Broker(dice.pick(&[0, 1, 2]))),
            Kind::Path(PathFault::Produce) => {
                // No probe finds this fault, so the node counts as a spare and may be tried first after a kill.
                this.add_path(host, PathFault::Produce);
                this.stall_max = STALL_MAX;
                this.kill_failovers_max = 2;
            }
            Kind::Path(fault) => this.add_path(host, fault),
            Kind::BusyBrokers => this.add(Fault::ServiceTime, dice.time(ms(5), ms(60))),
            Kind::Quota => this.add(Fault::Quota, dice.time(ms(300), ms(1_500))),
            Kind::SilentInput => {
                this.add(|is_on| Fault::Topic(TopicFault::InputSilent, is_on), true);
                this.stall_max = Duration::MAX;
                this.is_redundant = false;
            }
        }
        this
    }

    /// Adds a fault that the default value of its parameter ends.
    fn add<T: Default>(&mut self, fault: impl Fn(T) -> Fault, value: T) {
        self.steps.push((fault(value), Duration::ZERO));
        self.repairs.push(fault(T::default()));
        self.is_lasting = true;
    }

    fn add_path(&mut self, host: HostId, fault: PathFault) {
        self.add(|fault| Fault::KafkaPath(host, fault), Some(fault));
        self.stall_max = PATH_STALL_MAX;
        self.failovers_max = 1;
    }
}
