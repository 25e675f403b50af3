//! Liveness: from any state, some node becomes active and commits once the faults stop.
//!
//! The search visits states rather than infinite paths, so it cannot check liveness directly. Instead, round-robin
//! schedulers run each visited state forward without faults.

use crate::steps::{Action, Rules};
use crate::world::{Faults, NODES, Process, World};

/// A scheduler gives up after this many rounds. The longest recovery needs fewer than half of them.
const ROUNDS_MAX: usize = 24;

/// Whether every scheduler reaches a state in which an active commits.
pub(crate) fn recovers(rules: &Rules, world: &World) -> bool {
    // Lift the search bounds, which would otherwise block the recovery.
    let rules = Rules { orders_max: usize::MAX, commits_max: usize::MAX, ..*rules };
    let forward: [usize; NODES] = std::array::from_fn(|node| node);
    let backward: [usize; NODES] = std::array::from_fn(|node| NODES - 1 - node);
    [forward, backward].iter().all(|order| {
        let lost = world.nodes.iter().filter(|node| node.process != Process::Up).count();
        // Check with failed nodes returning, and also with a failed node staying down if Raft keeps its quorum.
        runs(&rules, world, order, true) && (lost == 0 || lost > 1 || runs(&rules, world, order, false))
    })
}

fn runs(rules: &Rules, world: &World, order: &[usize; NODES], is_back: bool) -> bool {
    let mut world = World { faults: Faults::NONE, ..world.clone() };
    for turn in 0..ROUNDS_MAX {
        for node in order {
            if is_back {
                apply_enabled(rules, &mut world, [Action::Thaw(*node), Action::Restart(*node)]);
            }
            let newest = u8::try_from(world.raft.orders.len()).expect("a bounded number of orders");
            apply_enabled(
                rules,
                &mut world,
                [Action::Report(*node), Action::Order(*node), Action::Deliver(*node, newest)],
            );
            if turn == 0 {
                // Deliver stale copies of all earlier orders after the newest one.
                let late: Vec<_> = (1..newest).map(|number| Action::Deliver(*node, number)).collect();
                apply_enabled(rules, &mut world, late);
            }
            apply_enabled(rules, &mut world, [Action::Decide(*node), Action::MakeVisible(*node)]);
            while let Some(applied) = rules.step(&world, Action::Apply(*node)) {
                world = applied;
            }
            let before = world.broker.log.len();
            apply_enabled(
                rules,
                &mut world,
                [
                    Action::Refused(*node),
                    Action::StopTenure(*node),
                    Action::Begin(*node),
                    Action::Fence(*node),
                    Action::Settle(*node),
                    Action::Apply(*node),
                    Action::CaughtUp(*node),
                    Action::Write(*node),
                    Action::AskCommit(*node),
                    Action::Decide(*node),
                    Action::MakeVisible(*node),
                    Action::Answered(*node),
                ],
            );
            let has_committed = world.broker.log.len() > before;
            if has_committed && world.broker.owners[*node] && world.has_active() {
                return true;
            }
        }
    }
    false
}

fn apply_enabled(rules: &Rules, world: &mut World, actions: impl IntoIterator<Item = Action>) {
    for action in actions {
        if let Some(next) = rules.step(world, action) {
            *world = next;
        }
    }
}
