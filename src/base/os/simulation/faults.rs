//! Generates a fault schedule from a seed.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore as _, SeedableRng as _};

use super::{Crash, Cut, HostId};

/// The start or end of a fault. A `bool` is true at the start and false at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Crash(HostId, Crash),
    /// Restarts a crashed process.
    Start {
        host: HostId,
        without_disk: bool,
    },
    /// The task that runs after this many polls panics.
    Panic(HostId, u64),
    /// SIGSTOP and SIGCONT.
    Frozen(HostId, bool),
    /// Drops all messages in one direction between two hosts.
    Cut(Cut, bool),
    /// Sets the fixed delay of one direction between two hosts.
    SlowLink(Cut, Duration),
    /// One host dials an old address of another.
    StaleAddress(Cut, bool),
    /// Sets or clears the other host to which the name of a host leads.
    WrongAddress(HostId, Option<HostId>),
    /// Sets or clears the fault on a host's path to Kafka.
    KafkaPath(HostId, Option<PathFault>),
    /// Sets or clears the fault of the broker with this number, for all hosts.
    Broker(u32, Option<BrokerFault>),
    /// Sets the time that a broker needs for each request. Other requests queue meanwhile.
    ServiceTime(Duration),
    /// Sets the pause that a quota imposes on a host for each produce request.
    Quota(Duration),
    /// Sets the maximum network delay.
    Delay(Duration),
    /// Sets the offset of a wall clock, in milliseconds.
    Clock(HostId, i64),
    KafkaCut(HostId, bool),
    /// Stalls only the connection over which a host's standbys read the changelog.
    KafkaStall(HostId, bool),
    /// Kafka responds to no host.
    KafkaSilent(bool),
    /// Sets how many of 1,000 random choices of the in-memory Kafka inject a fault.
    KafkaTrouble(u32),
    /// A request that seems lost may arrive late, after the client has repeated it.
    LateRequests(bool),
    /// A producer keeps a transaction open in the input topic.
    InputHeld(bool),
    /// Kafka expires all idle transactional ids.
    IdsExpired,
    /// Sets the duration of each disk sync on a host. With `Duration::MAX`, the disk hangs.
    SlowDisk(HostId, Duration),
    /// One topic fails for all hosts, while the rest of Kafka works.
    Topic(TopicFault, bool),
    /// A device whose clock is wrong by `offset_ms` sends records.
    DeviceClock {
        offset_ms: i64,
        records: u32,
    },
}

impl Fault {
    /// One record or hundreds, from a clock that is ahead or behind. A topic with default settings accepts all of them.
    pub fn wrong_device_clock(dice: &mut Dice) -> Self {
        let offset_ms = dice.pick(&[-86_400_000, -20_000, 3_000, 20_000, 3_300_000, 3_300_000]);
        Self::DeviceClock { offset_ms, records: dice.pick(&[1, 1, 200]) }
    }
}

/// Which requests of one host are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathFault {
    /// All requests to the broker with this number.
    Broker(u32),
    /// Requests that exceed one packet, as with a wrong MTU.
    LargeRequests,
    /// Only produce requests, so that no probe finds the fault.
    Produce,
    Fetch,
    /// No request is lost, but the host's credentials may not write.
    Credentials,
}

/// What clients see of the ordinary events in a Kafka cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerFault {
    /// The broker is dead or paused, and still the leader of its partitions.
    Silent,
    /// Its partitions and coordinators move, and refuse requests meanwhile.
    LeaderChange,
    /// A follower of its partitions is dead or paused, so produce requests time out.
    FollowerLost,
    /// A follower of its transaction log is dead or paused, so the coordinator does not respond.
    CoordinatorWaits,
    /// Records are refused, and transaction markers wait.
    TooFewReplicas,
}

impl BrokerFault {
    pub const ALL: [Self; 5] =
        [Self::Silent, Self::LeaderChange, Self::FollowerLost, Self::CoordinatorWaits, Self::TooFewReplicas];
}

impl PathFault {
    pub const ALL: [Self; 6] =
        [Self::Broker(0), Self::Broker(1), Self::Broker(2), Self::LargeRequests, Self::Produce, Self::Fetch];
}

/// How a topic fails. Fetches of a *denied* topic get an error, and those of a *silent* topic get nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicFault {
    InputDenied,
    InputSilent,
    ChangelogDenied,
    ChangelogSilent,
    ChangelogUnwritable,
    OutputUnwritable,
}

impl TopicFault {
    pub const ALL: [Self; 6] = [
        Self::InputDenied,
        Self::InputSilent,
        Self::ChangelogDenied,
        Self::ChangelogSilent,
        Self::ChangelogUnwritable,
        Self::OutputUnwritable,
    ];
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Crash,
    Panic,
    Freeze,
    FreezeAll,
    CutOneWay,
    Cut,
    Isolate,
    Delay,
    Clock,
    SlowDisk,
    SlowLink,
    StaleAddress,
    WrongAddress,
    KafkaPath,
    KafkaLoad,
    KafkaCut,
    KafkaSilent,
    KafkaStall,
    KafkaTrouble,
    LateRequests,
    InputHeld,
    IdsExpired,
    Topic,
    DeviceClock,
}

/// Each kind of fault, and its weight.
const KINDS: [(Kind, usize); 24] = [
    (Kind::Crash, 5),
    (Kind::Panic, 1),
    (Kind::Freeze, 2),
    (Kind::FreezeAll, 1),
    (Kind::CutOneWay, 1),
    (Kind::Cut, 1),
    (Kind::Isolate, 1),
    (Kind::Delay, 1),
    (Kind::Clock, 1),
    (Kind::SlowDisk, 1),
    (Kind::SlowLink, 1),
    (Kind::StaleAddress, 1),
    (Kind::WrongAddress, 1),
    (Kind::KafkaPath, 1),
    (Kind::KafkaLoad, 1),
    (Kind::KafkaCut, 2),
    (Kind::KafkaSilent, 1),
    (Kind::KafkaStall, 2),
    (Kind::KafkaTrouble, 1),
    (Kind::LateRequests, 2),
    (Kind::InputHeld, 1),
    (Kind::IdsExpired, 1),
    (Kind::Topic, 2),
    (Kind::DeviceClock, 1),
];

/// Random numbers for scenarios.
#[derive(Debug, Clone)]
pub struct Dice(ChaCha8Rng);

impl Dice {
    /// Creates a random number generator. Each value of `purpose` selects an independent stream from the same seed.
    #[must_use]
    pub fn new(seed: u64, purpose: u64) -> Self {
        let mut dice = ChaCha8Rng::seed_from_u64(seed);
        dice.set_stream(purpose);
        Self(dice)
    }

    /// A random number below `bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64().checked_rem(bound).unwrap_or(0)
    }

    /// Returns true with a probability of `permille` / 1000.
    pub fn chance(&mut self, permille: u64) -> bool {
        self.below(1000) < permille
    }

    /// A random duration in `min..max`.
    pub fn time(&mut self, min: Duration, max: Duration) -> Duration {
        let range_ms = u64::try_from(max.saturating_sub(min).as_millis()).unwrap_or(u64::MAX);
        min + Duration::from_millis(self.below(range_ms))
    }

    /// Picks a random element. Panics if `items` is empty.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        let index = usize::try_from(self.below(items.len() as u64)).unwrap_or(0);
        *items.get(index).expect("something to pick from")
    }
}

/// The parameters of a fault schedule.
#[derive(Debug, Clone, Copy)]
pub struct FaultSchedule {
    pub hosts: usize,
    pub begin: Duration,
    /// All faults have ended by this time.
    pub end: Duration,
    pub faults: usize,
}

impl FaultSchedule {
    /// The start and end of each fault, in chronological order. Each seed uses a random subset of the kinds of fault, because
    /// one kind can hide what another would reveal.
    #[must_use]
    pub fn draw(&self, seed: u64) -> Vec<(Duration, Fault)> {
        let mut dice = Dice::new(seed, 1);
        let mut drawn = Vec::new();
        let mut disk_lost = false;
        let mut kinds = Vec::new();
        while kinds.is_empty() {
            let chosen = KINDS.into_iter().filter(|_| dice.chance(600));
            kinds.extend(chosen.flat_map(|(kind, weight)| std::iter::repeat_n(kind, weight)));
        }
        for _ in 0..self.faults {
            let at = dice.time(self.begin, self.end);
            let lasts = dice.time(Duration::from_millis(20), Duration::from_secs(4));
            let until = (at + lasts).min(self.end);
            let host = HostId(usize::try_from(dice.below(self.hosts as u64)).unwrap_or(0));
            let kind = dice.pick(&kinds);
            let (fault, end) = self.one(kind, &mut dice, host, &mut disk_lost);
            drawn.extend(fault.into_iter().map(|fault| (at, fault)));
            drawn.extend(end.into_iter().map(|fault| (until, fault)));
        }
        drawn.sort_by_key(|(at, _)| *at);
        drawn
    }

    fn one(&self, kind: Kind, dice: &mut Dice, host: HostId, disk_lost: &mut bool) -> (Vec<Fault>, Vec<Fault>) {
        let other = HostId((host.0 + 1 + usize::try_from(dice.below(self.hosts as u64 - 1)).unwrap_or(0)) % self.hosts);
        let (there, back) = (Cut { from: host, to: other }, Cut { from: other, to: host });
        let pair = |fault: fn(HostId, bool) -> Fault| (vec![fault(host, true)], vec![fault(host, false)]);
        match kind {
            Kind::Crash => {
                let how = dice.pick(&[Crash::Process, Crash::Process, Crash::Power]);
                // Lose at most one disk: a second loss could destroy the Raft majority, which is outside the
                // guarantees.
                let without_disk = !*disk_lost && dice.chance(150);
                *disk_lost |= without_disk;
                (vec![Fault::Crash(host, how)], vec![Fault::Start { host, without_disk }])
            }
            Kind::Panic => (vec![Fault::Panic(host, dice.below(100))], Vec::new()),
            Kind::Freeze => pair(Fault::Frozen),
            Kind::FreezeAll => {
                let all = |is_frozen| (0..self.hosts).map(|host| Fault::Frozen(HostId(host), is_frozen)).collect();
                (all(true), all(false))
            }
            Kind::CutOneWay => (vec![Fault::Cut(there, true)], vec![Fault::Cut(there, false)]),
            Kind::Cut => (
                vec![Fault::Cut(there, true), Fault::Cut(back, true)],
                vec![Fault::Cut(there, false), Fault::Cut(back, false)],
            ),
            Kind::Isolate => self.isolate(host),
            Kind::Delay => {
                let delay = dice.time(Duration::from_millis(2), Duration::from_millis(120));
                (vec![Fault::Delay(delay)], vec![Fault::Delay(Duration::from_millis(1))])
            }
            Kind::Clock => {
                let hours = dice.pick(&[-30 * 24, -1, 1, 24]);
                (vec![Fault::Clock(host, hours * 3_600_000)], vec![Fault::Clock(host, 0)])
            }
            Kind::SlowDisk => {
                let slow = dice.time(Duration::from_millis(2), Duration::from_millis(400));
                (
                    vec![Fault::SlowDisk(host, dice.pick(&[slow, slow, Duration::MAX]))],
                    vec![Fault::SlowDisk(host, Duration::ZERO)],
                )
            }
            Kind::SlowLink => {
                let latency = dice.time(Duration::from_millis(10), Duration::from_millis(300));
                (vec![Fault::SlowLink(there, latency)], vec![Fault::SlowLink(there, Duration::ZERO)])
            }
            Kind::StaleAddress => (vec![Fault::StaleAddress(there, true)], vec![Fault::StaleAddress(there, false)]),
            // The crash makes the peers dial the name again.
            Kind::WrongAddress => (
                vec![Fault::WrongAddress(host, Some(other)), Fault::Crash(host, Crash::Process)],
                vec![Fault::WrongAddress(host, None), Fault::Start { host, without_disk: false }],
            ),
            Kind::KafkaPath => {
                (vec![Fault::KafkaPath(host, Some(dice.pick(&PathFault::ALL)))], vec![Fault::KafkaPath(host, None)])
            }
            Kind::KafkaLoad => {
                let time = dice.time(Duration::from_millis(1), Duration::from_millis(20));
                let ends = vec![Fault::ServiceTime(Duration::ZERO), Fault::Quota(Duration::ZERO)];
                (vec![dice.pick(&[Fault::ServiceTime(time), Fault::Quota(10 * time)])], ends)
            }
            Kind::KafkaCut => pair(Fault::KafkaCut),
            Kind::KafkaStall => pair(Fault::KafkaStall),
            Kind::KafkaSilent => (vec![Fault::KafkaSilent(true)], vec![Fault::KafkaSilent(false)]),
            Kind::InputHeld => (vec![Fault::InputHeld(true)], vec![Fault::InputHeld(false)]),
            Kind::IdsExpired => (vec![Fault::IdsExpired], Vec::new()),
            Kind::Topic => {
                let fault = dice.pick(&TopicFault::ALL);
                (vec![Fault::Topic(fault, true)], vec![Fault::Topic(fault, false)])
            }
            Kind::DeviceClock => (vec![Fault::wrong_device_clock(dice)], Vec::new()),
            Kind::LateRequests => (
                vec![Fault::LateRequests(true), Fault::KafkaTrouble(dice.pick(&[50, 200]))],
                vec![Fault::LateRequests(false), Fault::KafkaTrouble(0)],
            ),
            Kind::KafkaTrouble => {
                let permille = dice.pick(&[10, 50, 200]);
                (vec![Fault::KafkaTrouble(permille)], vec![Fault::KafkaTrouble(0)])
            }
        }
    }

    fn isolate(&self, host: HostId) -> (Vec<Fault>, Vec<Fault>) {
        let others = (0..self.hosts).map(HostId).filter(|other| *other != host);
        let cuts: Vec<_> =
            others.flat_map(|other| [Cut { from: host, to: other }, Cut { from: other, to: host }]).collect();
        let all = |is_cut| cuts.iter().map(|cut| Fault::Cut(*cut, is_cut)).collect();
        (all(true), all(false))
    }
}
