//! The properties of the model: invariants of every reachable state, and states that the search must reach.

use hotspare_types::invariants::{CommitGap, Violation};
use hotspare_types::{Epoch, NodeId, Offset, PartitionId, invariants};
use stateright::{Model, Property};

use crate::recovery::recovers;
use crate::steps::{Action, Rules};
use crate::world::{NODES, Phase, Step, World};

// Safety and liveness properties.

/// Epochs and input offsets never decrease, and commit numbers increase by one.
pub const LOG_SOUND: &str = "the log is that of one writer after the other";
/// Neither the log nor a replica counts an input record twice or leaves one out.
pub const EXACT: &str = "every input record is counted once";
/// An idle active that can write has applied every committed record.
pub const COMPLETE: &str = "a promoted replica has every committed record";
/// At most one active is not fenced.
pub const ONE_WRITER: &str = "one writer can commit";
/// At most one node believes that it is active in an epoch.
pub const ONE_ACTIVE: &str = "one active an epoch";
/// The epoch floor never reaches the epoch of a current active that can write.
pub const NOT_DEPOSED: &str = "an active that works is not deposed by an old report";
/// From every reachable state, some replica becomes active and commits once the faults stop.
pub const RECOVERS: &str = "without faults somebody becomes active and commits";

// Coverage properties.

/// A delayed promotion fences the active of a newer epoch.
pub const OUTDATED_FENCES: &str = "an outdated promotion fences its successor";
/// A deposed node is running and still believes that it is active.
pub const ZOMBIE_WAKES: &str = "a frozen active wakes up when its successor has committed";
/// A node gives up waiting for a commit response, but the commit is in the changelog.
pub const UNANSWERED_STANDS: &str = "a commit without an answer stands";
/// The commit request was in flight when the active died.
pub const COMMITTED_AFTER_DEATH: &str = "a dead active's transaction is committed after its death";
/// A fenced active resumes in the same epoch.
pub const RENEWED: &str = "a tenure goes on after it was fenced";
/// The first ordered epoch was not above those in the existing changelog.
pub const JUMPED: &str = "an order jumps above the changelog of an earlier control plane";
/// A fence leaves a transaction open, so the successor must abort it.
pub const LEFT_OPEN: &str = "a fence without the abort marker";

/// The model's rules and initial states.
#[derive(Clone, Debug)]
pub struct Protocol {
    pub rules: Rules,
    pub begin: Vec<World>,
    /// Disables symmetry reduction, so that node numbers stay stable in a printed trace.
    pub names_matter: bool,
}

impl Model for Protocol {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        self.begin.clone()
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        self.rules.candidate_actions(world, actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let next = self.rules.step(world, action)?;
        Some(if self.names_matter { next } else { next.canonical() })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::always(LOG_SOUND, |_, world: &World| is_log_sound(world).is_ok()),
            Property::always(EXACT, |_, world: &World| is_exact(world)),
            Property::always(COMPLETE, |_, world: &World| is_promoted_complete(world).is_ok()),
            Property::always(ONE_WRITER, |_, world: &World| writers(world) <= 1),
            Property::always(ONE_ACTIVE, |_, world: &World| is_one_active(world).is_ok()),
            Property::always(NOT_DEPOSED, |_, world: &World| {
                !(world.raft.newest().is_some() && world.raft.floor >= world.raft.epoch() && world.has_active())
            }),
            Property::always(RECOVERS, |model: &Self, world: &World| recovers(&model.rules, world)),
        ];
        all.extend(coverage());
        all
    }
}

/// States that the search must reach. Missing one means that the model is too small or wrong.
#[must_use]
pub fn coverage() -> Vec<Property<Protocol>> {
    vec![
        Property::sometimes(OUTDATED_FENCES, |_, world: &World| {
            let epoch = |node: usize| world.nodes[node].tenure.map_or(0, |tenure| tenure.epoch);
            let is_active = |node: usize| world.nodes[node].active_step().is_some();
            (0..NODES).any(|old| {
                world.broker.owners[old]
                    && (0..NODES).any(|new| is_active(new) && epoch(new) > epoch(old) && epoch(old) > 0)
            })
        }),
        Property::sometimes(ZOMBIE_WAKES, |_, world: &World| {
            let newest = world.broker.log.last().map_or(0, |entry| entry.epoch);
            world.nodes.iter().any(|node| {
                let is_zombie = node.tenure.is_some_and(|tenure| tenure.epoch < newest && tenure.step == Step::Idle);
                is_zombie && node.is_up()
            })
        }),
        Property::sometimes(UNANSWERED_STANDS, |_, world: &World| {
            let stands = |node: &crate::world::Node| {
                let behind = world.broker.log.get(usize::from(node.replica.next));
                node.renew && behind.is_some_and(|entry| entry.epoch == node.tried)
            };
            world.nodes.iter().any(stands)
        }),
        Property::sometimes(COMMITTED_AFTER_DEATH, |_, world: &World| {
            (0..NODES).any(|node| {
                let open = world.broker.open[node];
                !world.nodes[node].is_up() && open.is_some_and(|open| open.phase == Phase::Decided)
            })
        }),
        Property::sometimes(RENEWED, |_, world: &World| {
            let resumes = |node: &crate::world::Node| {
                node.tenure.is_some_and(|tenure| tenure.renewed && tenure.epoch == node.replica.epoch_seen)
            };
            world.nodes.iter().any(|node| resumes(node) && node.active_step().is_some())
        }),
        Property::sometimes(JUMPED, |_, world: &World| {
            world.raft.orders.len() == 2 && world.raft.epoch() > 2 && world.has_active()
        }),
        Property::sometimes(LEFT_OPEN, |_, world: &World| world.broker.leftover.is_some()),
    ]
}

/// Checks the changelog with the product's own commit invariants.
pub fn is_log_sound(world: &World) -> Result<(), Violation> {
    let log = &world.broker.log;
    if let Some(first) = log.first() {
        invariants::commit_by_one(0, first.commit.into(), CommitGap::None)?;
    }
    log.windows(2).try_for_each(|pair| {
        let [before, after] = pair else { return Ok(()) };
        invariants::succession(&before.as_commit(), &after.as_commit(), CommitGap::None)
    })
}

/// Whether the log and every replica count each input record exactly once.
fn is_exact(world: &World) -> bool {
    world.broker.log.iter().all(|entry| entry.counted == entry.next_input)
        && world.nodes.iter().all(|node| node.replica.counted == node.replica.next_input)
}

fn is_promoted_complete(world: &World) -> Result<(), Violation> {
    let end = Offset(world.log_end().into());
    (0..NODES).filter(|index| world.broker.owners[*index]).try_for_each(|index| {
        let node = &world.nodes[index];
        let is_idle = node.active_step() == Some(Step::Idle);
        let checked = invariants::promoted_at_log_end(Offset(node.replica.next.into()), end);
        if is_idle { checked } else { Ok(()) }
    })
}

fn writers(world: &World) -> usize {
    (0..NODES).filter(|index| world.broker.owners[*index] && world.nodes[*index].active_step().is_some()).count()
}

fn is_one_active(world: &World) -> Result<(), Violation> {
    let claims = (1..).zip(&world.nodes).filter_map(|(id, node)| {
        let tenure = node.tenure.filter(|tenure| tenure.step.is_active())?;
        Some((PartitionId(0), Epoch(tenure.epoch.into()), NodeId(id)))
    });
    invariants::one_active_per_epoch(claims)
}
