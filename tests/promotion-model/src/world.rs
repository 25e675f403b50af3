//! The state of the model, kept small so that it is cheap to compare and hash.

use hotspare_types::invariants::Commit;
use hotspare_types::{Epoch, Offset};

/// With three nodes, Raft keeps its quorum when one is lost.
pub const NODES: usize = 3;

/// One state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    pub raft: Raft,
    pub nodes: [Node; NODES],
    pub broker: Broker,
    /// The remaining fault budget.
    pub faults: Faults,
}

/// Raft as a log that cannot fork. [`Node::latest_order`] is each node's position in it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Raft {
    pub orders: Vec<Order>,
    /// The highest epoch that any node has reported from the changelog.
    pub floor: u8,
    /// Whether the latest order's node has reported that its epoch is superseded.
    pub superseded: bool,
}

/// A committed promotion order. A node may receive it late, twice or never.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Order {
    pub epoch: u8,
    pub node: u8,
    pub incarnation: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Process {
    Up,
    /// The process looks dead to its peers, as after SIGSTOP, a VM pause or a network partition.
    Frozen,
    Down,
}

/// A node. All but the incarnation is lost when the process dies.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Node {
    pub process: Process,
    pub incarnation: u8,
    /// The 1-based number of the latest order received, or 0 for none.
    pub latest_order: u8,
    /// Epoch of the last tenure that this process began.
    pub tried: u8,
    /// Whether the node was fenced, possibly by a timeout, and may retry its tenure.
    pub renew: bool,
    pub replica: Replica,
    pub tenure: Option<Tenure>,
    /// The node's ordered epoch and the epoch that superseded it, until they are reported.
    pub pending_report: Option<(u8, u8)>,
}

/// A replica's state, as of the last commit that it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default, PartialOrd, Ord)]
pub struct Replica {
    /// Changelog records applied.
    pub next: u8,
    pub commit: u8,
    pub next_input: u8,
    /// Input records that are counted in the state.
    pub counted: u8,
    pub epoch_seen: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Tenure {
    pub epoch: u8,
    pub renewed: bool,
    pub step: Step,
}

/// The progress of a tenure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Step {
    /// About to fence. Holds the last stable offset if a mutation read it too early.
    Fencing(Option<u8>),
    /// Fenced, and about to abort leftovers and read the last stable offset.
    Settling,
    /// Waits for the standby thread to apply everything before this offset.
    CatchingUp(u8),
    /// Active, nothing written.
    Idle,
    /// Active, a transaction is written and not committed.
    Written,
    /// Active and waiting for a commit response.
    Asked(Entry),
}

impl Step {
    pub fn is_active(self) -> bool {
        matches!(self, Self::Idle | Self::Written | Self::Asked(_))
    }
}

/// A changelog transaction that consumes one input record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Entry {
    pub epoch: u8,
    pub commit: u8,
    pub next_input: u8,
    pub counted: u8,
}

impl Entry {
    pub fn as_commit(self) -> Commit {
        Commit {
            epoch: Epoch(self.epoch.into()),
            number: self.commit.into(),
            next_input: Offset(self.next_input.into()),
            log_time_ms: 0,
            semantics_hash: 0,
        }
    }
}

/// One changelog partition and the coordinator of its transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Broker {
    /// Committed transactions, which is what `read_committed` readers see.
    pub log: Vec<Entry>,
    /// The nodes that may write. More than one is possible only if fencing is broken.
    pub owners: [bool; NODES],
    /// The transaction of each node that is not decided, or decided and not yet visible. It outlives the process.
    pub open: [Option<OpenTransaction>; NODES],
    /// A transaction of a fenced owner without an abort marker. The successor writes under the same producer id, so that
    /// its next commit marker would commit this one too.
    pub leftover: Option<Entry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OpenTransaction {
    pub entry: Entry,
    pub phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Phase {
    Written,
    /// The commit request is in flight.
    Asked,
    /// The coordinator has decided to commit; the marker is not in the log yet.
    Decided,
}

/// How many more faults of each kind may occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Faults {
    pub crashes: u8,
    pub freezes: u8,
    /// False suspicions of a healthy active or promotion.
    pub suspicions: u8,
    /// Transaction timeouts, which also fence the producer.
    pub timeouts: u8,
    /// Lost commit responses.
    pub lost_answers: u8,
    /// A fence completes without the abort marker.
    pub missing_markers: u8,
}

impl Faults {
    pub const NONE: Self =
        Self { crashes: 0, freezes: 0, suspicions: 0, timeouts: 0, lost_answers: 0, missing_markers: 0 };
}

impl Node {
    pub fn new(incarnation: u8) -> Self {
        Self {
            process: Process::Up,
            incarnation,
            latest_order: 0,
            tried: 0,
            renew: false,
            replica: Replica::default(),
            tenure: None,
            pending_report: None,
        }
    }

    pub fn is_up(&self) -> bool {
        self.process == Process::Up
    }

    /// The node's current step, if it is active.
    pub fn active_step(&self) -> Option<Step> {
        self.tenure.map(|tenure| tenure.step).filter(|step| step.is_active())
    }
}

impl Raft {
    pub fn newest(&self) -> Option<Order> {
        self.orders.last().copied()
    }

    pub fn epoch(&self) -> u8 {
        self.newest().map_or(0, |order| order.epoch)
    }

    /// Whether the latest order's epoch is too low for the changelog.
    pub fn needs_jump(&self) -> bool {
        self.newest().is_some() && (self.superseded || self.floor >= self.epoch())
    }
}

impl World {
    /// The initial state: all nodes up and no orders. With `old_epoch`, the changelog has a commit from an earlier
    /// control plane.
    pub fn new(faults: Faults, old_epoch: Option<u8>) -> Self {
        let old = |epoch| Entry { epoch, commit: 1, next_input: 1, counted: 1 };
        Self {
            raft: Raft::default(),
            nodes: [(); NODES].map(|()| Node::new(1)),
            broker: Broker { log: old_epoch.map(old).into_iter().collect(), ..Broker::default() },
            faults,
        }
    }

    /// The order that a node sees as the newest.
    pub fn seen_by(&self, node: &Node) -> Option<Order> {
        usize::from(node.latest_order).checked_sub(1).and_then(|index| self.raft.orders.get(index)).copied()
    }

    /// Whether an order names the node's current process.
    pub fn is_for(&self, order: Order, node: usize) -> bool {
        usize::from(order.node) == node && self.nodes[node].incarnation == order.incarnation
    }

    /// The end of the log for `read_committed` readers.
    pub fn log_end(&self) -> u8 {
        u8::try_from(self.broker.log.len()).expect("a bounded log")
    }

    /// Whether some node is active by the newest order and can write.
    pub fn has_active(&self) -> bool {
        (0..NODES).any(|node| {
            let tenure = self.nodes[node].tenure;
            let is_newest = tenure.is_some_and(|tenure| tenure.epoch == self.raft.epoch() && tenure.step.is_active());
            is_newest && self.nodes[node].is_up() && self.broker.owners[node]
        })
    }

    /// Symmetry reduction: sorts the nodes, so that states that differ only in node numbering are visited once.
    #[must_use]
    pub fn canonical(&self) -> Self {
        let named = |index: usize| self.raft.orders.iter().map(move |order| usize::from(order.node) == index);
        let key = |index: usize| {
            let Broker { owners, open, .. } = &self.broker;
            (&self.nodes[index], owners[index], open[index], named(index).collect::<Vec<_>>())
        };
        let mut indexes: [usize; NODES] = std::array::from_fn(|index| index);
        indexes.sort_by_cached_key(|index| key(*index));
        let mut world = self.clone();
        for (to, from) in indexes.into_iter().enumerate() {
            world.nodes[to] = self.nodes[from].clone();
            (world.broker.owners[to], world.broker.open[to]) = (self.broker.owners[from], self.broker.open[from]);
            for (order, before) in world.raft.orders.iter_mut().zip(&self.raft.orders) {
                if usize::from(before.node) == from {
                    order.node = u8::try_from(to).expect("few nodes");
                }
            }
        }
        world
    }
}
