//! Generates the fault schedule from a seed.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A node is killed and started again.
    Kill,
    /// A node gets SIGSTOP and later SIGCONT.
    Freeze,
    /// All nodes get SIGSTOP and later SIGCONT.
    FreezeAll,
    /// A node and the other nodes do not reach each other.
    CutPeers,
    /// Packets between a node and its peers are dropped in one direction.
    CutPeersOneWay,
    /// A node and Kafka do not reach each other.
    CutKafka,
    /// Packets between a node and Kafka are dropped in one direction.
    CutKafkaOneWay,
    /// No node reaches Kafka.
    CutKafkaAll,
    /// An ACL denies reading the input.
    UnreadableInput,
    /// Devices with wrong clocks send, live or into a backlog.
    WrongClock,
    /// A node's packets are delayed and some are lost.
    Slow,
    /// A broker is killed and started again: the one that leads the partition of the changelog.
    KillBroker,
    /// The same broker is stopped cleanly and started again.
    RestartBroker,
    /// All brokers are killed, and a partition of the changelog or the output loses the marker at its end.
    LostMarker,
    /// All brokers are killed, and a partition of the changelog loses its newest commits.
    LostTail,
    /// The changelog topic is deleted.
    DeletedChangelog,
    /// A node is killed, and its data are gone when it starts again.
    LostVolume,
    /// A producer's transaction holds the input back while a node is killed.
    HeldInput,
    /// A node's disk is full.
    FullDisk,
    /// A node's disk can only be read.
    ReadOnlyDisk,
}

pub const KINDS: [Kind; 20] = [
    Kind::Kill,
    Kind::Freeze,
    Kind::FreezeAll,
    Kind::CutPeers,
    Kind::CutPeersOneWay,
    Kind::CutKafka,
    Kind::CutKafkaOneWay,
    Kind::CutKafkaAll,
    Kind::UnreadableInput,
    Kind::WrongClock,
    Kind::Slow,
    Kind::KillBroker,
    Kind::RestartBroker,
    Kind::LostMarker,
    Kind::LostTail,
    Kind::DeletedChangelog,
    Kind::LostVolume,
    Kind::HeldInput,
    Kind::FullDisk,
    Kind::ReadOnlyDisk,
];

impl fmt::Display for Kind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Kind::Kill => "kill",
            Kind::Freeze => "freeze",
            Kind::FreezeAll => "freeze-all",
            Kind::CutPeers => "cut-peers",
            Kind::CutPeersOneWay => "cut-peers-one-way",
            Kind::CutKafka => "cut-kafka",
            Kind::CutKafkaOneWay => "cut-kafka-one-way",
            Kind::CutKafkaAll => "cut-kafka-all",
            Kind::UnreadableInput => "unreadable-input",
            Kind::WrongClock => "wrong-clock",
            Kind::Slow => "slow",
            Kind::KillBroker => "kill-broker",
            Kind::RestartBroker => "restart-broker",
            Kind::LostMarker => "lost-marker",
            Kind::LostTail => "lost-tail",
            Kind::DeletedChangelog => "deleted-changelog",
            Kind::LostVolume => "lost-volume",
            Kind::HeldInput => "held-input",
            Kind::FullDisk => "full-disk",
            Kind::ReadOnlyDisk => "read-only-disk",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The active of a partition.
    Active(u32),
    Leader,
    Node(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The position in the schedule, from 1.
    pub number: usize,
    pub kind: Kind,
    pub victim: Victim,
    /// For one-way cuts: whether the victim's outgoing packets are dropped. Other faults use the flag to choose a
    /// variant.
    pub unheard: bool,
    /// The duration of the fault.
    pub hold: Duration,
    /// The fault-free time before this step.
    pub calm: Duration,
}

impl Step {
    /// The partition that a fault of Kafka hits.
    pub fn partition(&self) -> u16 {
        match self.victim {
            Victim::Active(partition) => u16::try_from(partition).expect("few partitions"),
            _ => 0,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Step { number, kind, victim, unheard, hold, calm } = self;
        let way = match kind {
            Kind::CutPeersOneWay | Kind::CutKafkaOneWay if *unheard => ", not heard",
            Kind::CutPeersOneWay | Kind::CutKafkaOneWay => ", does not hear",
            _ => "",
        };
        write!(out, "{number}. after {} ms {kind} of {victim:?}{way}, for {} ms", calm.as_millis(), hold.as_millis())
    }
}

/// An endless sequence of rounds, each with every kind of fault once.
#[derive(Debug)]
pub struct Schedule {
    random: ChaCha8Rng,
    partitions: u32,
    nodes: usize,
    round: VecDeque<Kind>,
    number: usize,
}

impl Schedule {
    pub fn new(seed: u64, partitions: u32, nodes: usize) -> Self {
        Self { random: ChaCha8Rng::seed_from_u64(seed), partitions, nodes, round: VecDeque::new(), number: 0 }
    }
}

impl Iterator for Schedule {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        if self.round.is_empty() {
            let mut round = KINDS;
            round.shuffle(&mut self.random);
            self.round.extend(round);
        }
        self.number += 1;
        let random = &mut self.random;
        let victim = match random.random_range(0..10) {
            0..6 => Victim::Active(random.random_range(0..self.partitions)),
            6..8 => Victim::Leader,
            _ => Victim::Node(random.random_range(0..self.nodes)),
        };
        Some(Step {
            number: self.number,
            kind: self.round.pop_front()?,
            victim,
            unheard: random.random(),
            hold: Duration::from_millis(random.random_range(300..6_000)),
            calm: Duration::from_millis(random.random_range(300..2_000)),
        })
    }
}

#[test]
fn the_same_seed_gives_the_same_schedule_and_each_round_has_each_kind() {
    let of = |seed| Schedule::new(seed, 2, 3).take(3 * KINDS.len()).collect::<Vec<_>>();
    assert_eq!(of(7), of(7));
    assert_ne!(of(7), of(8));
    for round in of(7).chunks(KINDS.len()) {
        let mut kinds: Vec<Kind> = round.iter().map(|step| step.kind).collect();
        kinds.sort_unstable();
        assert_eq!(kinds, KINDS);
    }
}
