//! The actions of the model and their state transitions.

use crate::world::{Entry, NODES, Node, OpenTransaction, Order, Phase, Process, Replica, Step, Tenure, World};

/// A deliberate protocol bug that the model checker must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutation {
    /// A new producer does not fence the earlier ones.
    NoFencing,
    /// A promoted replica does not apply the changelog to the last stable offset.
    NoCatchUp,
    /// The last stable offset is read before the fence.
    StableOffsetBeforeFence,
    /// Fence and reading of the last stable offset do not wait for a decided transaction to become visible.
    NoWaitForMarkers,
    /// A fenced producer's open transaction is not aborted.
    LeftoversStay,
    /// A tenure starts even if the changelog contains a higher epoch.
    LowerEpochAccepted,
    /// Uncommitted changes are not rolled back.
    StateBeforeChangelog,
    /// A commit without a response is treated as failed and written again.
    LostAnswerMeansFailure,
    /// A commit without a response is treated as successful.
    LostAnswerMeansSuccess,
    /// A node that was fenced waits for another order.
    NoRenewal,
    /// A node does not report that its epoch was superseded.
    OvertakenInSilence,
    /// A node follows the last order it received, even a stale one.
    LateOrdersFollowed,
    /// An outdated promotion's report of the current epoch deposes the current active.
    StaleReportsCount,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    // Control plane.
    Order(usize),
    /// The node receives the order with this number.
    Deliver(usize, u8),
    Report(usize),
    // Node actions.
    Apply(usize),
    Begin(usize),
    StopTenure(usize),
    Fence(usize),
    Settle(usize),
    CaughtUp(usize),
    Write(usize),
    AskCommit(usize),
    Answered(usize),
    Refused(usize),
    // Broker actions on a node's transaction.
    Decide(usize),
    MakeVisible(usize),
    // Faults.
    Crash(usize),
    Restart(usize),
    Freeze(usize),
    Thaw(usize),
    Suspect(usize),
    TimeOut,
    LoseAnswer(usize),
    FenceWithoutMarker(usize),
}

/// The bounds of the search, and an optional protocol bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    pub orders_max: usize,
    pub commits_max: usize,
    pub mutation: Option<Mutation>,
}

impl Rules {
    fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    /// Lists the actions that might be enabled. [`Rules::step`] checks their preconditions.
    pub fn candidate_actions(&self, world: &World, out: &mut Vec<Action>) {
        for (index, node) in world.nodes.iter().enumerate() {
            if node.process == Process::Up {
                out.extend([Action::Order(index), Action::Report(index), Action::Apply(index)]);
                out.extend([Action::Suspect(index), Action::Freeze(index)]);
                let orders = u8::try_from(world.raft.orders.len()).expect("a bounded number of orders");
                out.extend((1..=orders).map(|number| Action::Deliver(index, number)));
                out.extend(next_of_tenure(node.tenure.map(|tenure| tenure.step)).iter().map(|action| action(index)));
            } else {
                out.extend([Action::Restart(index), Action::Thaw(index)]);
            }
            out.push(Action::Crash(index));
            if world.broker.open[index].is_some() {
                out.extend([Action::Decide(index), Action::MakeVisible(index)]);
            }
        }
        out.push(Action::TimeOut);
    }

    /// Applies an action. Returns `None` if it is not enabled or changes nothing.
    pub fn step(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        self.apply_action(&mut next, action).filter(|()| next != *world).map(|()| next)
    }

    fn apply_action(&self, world: &mut World, action: Action) -> Option<()> {
        match action {
            Action::Order(node) => {
                let is_needed = self.is_order_needed(world, node);
                is_needed.then(|| order(world, node))
            }
            Action::Suspect(node) => {
                // A false suspicion promotes any live node other than the current active.
                let newest = world.raft.newest()?;
                let is_other = usize::from(newest.node) != node && world.raft.orders.len() < self.orders_max;
                (is_other && world.nodes[node].is_up()).then_some(())?;
                spend(&mut world.faults.suspicions)?;
                order(world, node);
                Some(())
            }
            Action::Deliver(node, number) => {
                let known = &mut world.nodes[node];
                (known.is_up() && (number > known.latest_order || self.has(Mutation::LateOrdersFollowed)))
                    .then_some(())?;
                known.latest_order = number;
                Some(())
            }
            Action::Report(node) => self.report(world, node),
            Action::Decide(node) => decide(world, node),
            Action::MakeVisible(node) => make_visible(world, node),
            Action::Crash(_)
            | Action::Restart(_)
            | Action::Freeze(_)
            | Action::Thaw(_)
            | Action::TimeOut
            | Action::LoseAnswer(_)
            | Action::FenceWithoutMarker(_) => self.fail(world, action),
            Action::Apply(node) => up(world, node).and_then(|()| apply(world, node)),
            Action::Begin(node) => up(world, node).and_then(|()| self.begin(world, node)),
            Action::StopTenure(node) => up(world, node).and_then(|()| self.stop(world, node)),
            Action::Fence(node) => up(world, node).and_then(|()| self.fence(world, node, false)),
            Action::Settle(node) => up(world, node).and_then(|()| self.settle(world, node)),
            Action::CaughtUp(node) => up(world, node).and_then(|()| self.caught_up(world, node)),
            Action::Write(node) => up(world, node).and_then(|()| self.write(world, node)),
            Action::AskCommit(node) => up(world, node).and_then(|()| ask_commit(world, node)),
            Action::Answered(node) => up(world, node).and_then(|()| answered(world, node)),
            Action::Refused(node) => up(world, node).and_then(|()| self.refused(world, node)),
        }
    }

    // --- control plane

    /// Models the planner. Any live replica may be chosen, because real reports can be stale.
    fn is_order_needed(&self, world: &World, target: usize) -> bool {
        if !world.nodes[target].is_up() || world.raft.orders.len() >= self.orders_max {
            return false;
        }
        let Some(newest) = world.raft.newest() else { return true };
        let index = usize::from(newest.node);
        if world.nodes[index].process != Process::Up || !world.is_for(newest, index) {
            return true;
        }
        world.raft.needs_jump() && target == index
    }

    /// Models `Command::Outcome`, `Command::EpochSeen` and `Command::Fenced`.
    fn report(&self, world: &mut World, index: usize) -> Option<()> {
        up(world, index)?;
        let newest = world.raft.newest()?;
        let is_newest = |epoch| newest.epoch == epoch && world.is_for(newest, index);
        let node = &world.nodes[index];
        if let Some((ordered, seen)) = node.pending_report {
            let is_own = is_newest(ordered);
            world.nodes[index].pending_report = None;
            world.raft.superseded |= is_own;
            if is_own || seen > newest.epoch || self.has(Mutation::StaleReportsCount) {
                world.raft.floor = world.raft.floor.max(seen);
            }
            return Some(());
        }
        // A node keeps reporting that it was fenced until it is active again.
        (node.renew && is_newest(node.tried)).then_some(())?;
        world.raft.superseded = true;
        Some(())
    }

    // --- a node: supervisor

    /// Starts a tenure for a new order, or retries the current order after being fenced.
    fn begin(&self, world: &mut World, index: usize) -> Option<()> {
        let order = world.seen_by(&world.nodes[index]).filter(|order| world.is_for(*order, index))?;
        let node = &mut world.nodes[index];
        let is_new = order.epoch > node.tried;
        (node.tenure.is_none() && (is_new || node.renew)).then_some(())?;
        let first = if self.has(Mutation::StableOffsetBeforeFence) { Step::Settling } else { Step::Fencing(None) };
        node.tenure = Some(Tenure { epoch: order.epoch, renewed: !is_new, step: first });
        (node.tried, node.renew) = (order.epoch, false);
        Some(())
    }

    /// Ends a tenure between two transactions if a newer order has replaced it.
    fn stop(&self, world: &mut World, index: usize) -> Option<()> {
        let tenure = world.nodes[index].tenure?;
        let order = world.seen_by(&world.nodes[index])?;
        let is_over = !world.is_for(order, index) || order.epoch > tenure.epoch;
        let can = matches!(tenure.step, Step::Idle | Step::CatchingUp(_));
        (is_over && can).then(|| self.stand_by(&mut world.nodes[index], false))
    }

    /// Demotes a node to standby. It rolls back to its last known commit and reads the changelog from there.
    fn stand_by(&self, node: &mut Node, was_fenced: bool) {
        let wrote = node.tenure.is_some_and(|tenure| matches!(tenure.step, Step::Written | Step::Asked(_)));
        if wrote && self.has(Mutation::StateBeforeChangelog) {
            node.replica.counted += 1;
        }
        node.tenure = None;
        node.renew = was_fenced && !self.has(Mutation::NoRenewal);
    }

    // --- a node: promotion

    /// Models `InitProducerId`: waits for a decided transaction, aborts an open one, and fences all earlier producers.
    fn fence(&self, world: &mut World, index: usize, without_marker: bool) -> Option<()> {
        let tenure = world.nodes[index].tenure?;
        let Step::Fencing(stable) = tenure.step else { return None };
        let broker = &mut world.broker;
        let is_decided = |open: &Option<OpenTransaction>| open.is_some_and(|open| open.phase == Phase::Decided);
        if broker.open.iter().any(is_decided) && !self.has(Mutation::NoWaitForMarkers) {
            return None;
        }
        if without_marker {
            let open = broker.open.iter().flatten().next()?;
            broker.leftover = Some(open.entry);
        }
        if !self.has(Mutation::NoFencing) {
            for open in broker.open.iter_mut().filter(|open| !is_decided(open)) {
                *open = None;
            }
            broker.owners = [false; NODES];
        }
        broker.owners[index] = true;
        let step = stable.map_or(Step::Settling, Step::CatchingUp);
        world.nodes[index].tenure = Some(Tenure { step, ..tenure });
        Some(())
    }

    /// Aborts any leftover transaction, then reads the last stable offset. Fences again if another node has fenced in
    /// the meantime.
    fn settle(&self, world: &mut World, index: usize) -> Option<()> {
        let tenure = world.nodes[index].tenure.filter(|tenure| tenure.step == Step::Settling)?;
        let end = world.log_end();
        let broker = &mut world.broker;
        let is_undecided = broker.open.iter().any(Option::is_some);
        let step = if self.has(Mutation::StableOffsetBeforeFence) {
            Step::Fencing(Some(end))
        } else if self.has(Mutation::NoFencing) || self.has(Mutation::NoWaitForMarkers) {
            Step::CatchingUp(end)
        } else if is_undecided || (broker.leftover.is_some() && !broker.owners[index]) {
            Step::Fencing(None)
        } else {
            if !self.has(Mutation::LeftoversStay) {
                broker.leftover = None;
            }
            Step::CatchingUp(end)
        };
        world.nodes[index].tenure = Some(Tenure { step, ..tenure });
        Some(())
    }

    /// Completes a promotion after the catch-up, unless the changelog shows that its epoch is superseded.
    fn caught_up(&self, world: &mut World, index: usize) -> Option<()> {
        let node = &mut world.nodes[index];
        let tenure = node.tenure?;
        let Step::CatchingUp(stable) = tenure.step else { return None };
        (node.replica.next >= stable || self.has(Mutation::NoCatchUp)).then_some(())?;
        let seen = node.replica.epoch_seen;
        let may_begin = seen < tenure.epoch || (tenure.renewed && seen == tenure.epoch);
        if may_begin || self.has(Mutation::LowerEpochAccepted) {
            node.tenure = Some(Tenure { step: Step::Idle, ..tenure });
        } else {
            node.tenure = None;
            node.pending_report = Some((tenure.epoch, seen)).filter(|_| !self.has(Mutation::OvertakenInSilence));
        }
        Some(())
    }

    // --- a node: the active's loop

    fn write(&self, world: &mut World, index: usize) -> Option<()> {
        let (node, broker) = (&mut world.nodes[index], &mut world.broker);
        let tenure = node.tenure.filter(|tenure| tenure.step == Step::Idle)?;
        if !broker.owners[index] {
            self.stand_by(node, true);
            return Some(());
        }
        // The coordinator waits for the previous transaction's marker.
        (broker.log.len() < self.commits_max && broker.open[index].is_none()).then_some(())?;
        let Replica { commit, next_input, counted, .. } = node.replica;
        let entry = Entry { epoch: tenure.epoch, commit: commit + 1, next_input: next_input + 1, counted: counted + 1 };
        broker.open[index] = Some(OpenTransaction { entry, phase: Phase::Written });
        node.tenure = Some(Tenure { step: Step::Written, ..tenure });
        Some(())
    }

    fn refused(&self, world: &mut World, index: usize) -> Option<()> {
        let node = &mut world.nodes[index];
        let step = node.tenure?.step;
        let is_waiting = matches!(step, Step::Written | Step::Asked(_));
        (is_waiting && !world.broker.owners[index]).then(|| self.stand_by(node, true))
    }

    // --- faults

    fn fail(&self, world: &mut World, action: Action) -> Option<()> {
        match action {
            Action::Crash(index) => {
                let node = &mut world.nodes[index];
                (node.process != Process::Down).then_some(())?;
                spend(&mut world.faults.crashes)?;
                *node = Node { process: Process::Down, ..Node::new(node.incarnation) };
            }
            Action::Restart(index) => {
                let node = &mut world.nodes[index];
                (node.process == Process::Down).then_some(())?;
                *node = Node::new(node.incarnation + 1);
            }
            Action::Freeze(index) => {
                up(world, index)?;
                spend(&mut world.faults.freezes)?;
                world.nodes[index].process = Process::Frozen;
            }
            Action::Thaw(index) => {
                (world.nodes[index].process == Process::Frozen).then_some(())?;
                world.nodes[index].process = Process::Up;
            }
            Action::TimeOut => {
                let broker = &mut world.broker;
                let undecided =
                    |open: &&mut Option<OpenTransaction>| open.is_some_and(|open| open.phase != Phase::Decided);
                let open = broker.open.iter_mut().find(undecided)?;
                spend(&mut world.faults.timeouts)?;
                *open = None;
                broker.owners = [false; NODES];
            }
            Action::LoseAnswer(index) => {
                up(world, index)?;
                return self.lose_answer(world, index);
            }
            Action::FenceWithoutMarker(index) => {
                up(world, index)?;
                spend(&mut world.faults.missing_markers)?;
                return self.fence(world, index, true);
            }
            _ => return None,
        }
        Some(())
    }

    /// The writer gives up waiting for a commit response, and later learns the result from the changelog.
    fn lose_answer(&self, world: &mut World, index: usize) -> Option<()> {
        let tenure = world.nodes[index].tenure?;
        let Step::Asked(entry) = tenure.step else { return None };
        spend(&mut world.faults.lost_answers)?;
        let next = world.log_end() + 1;
        let node = &mut world.nodes[index];
        if self.has(Mutation::LostAnswerMeansFailure) {
            node.tenure = Some(Tenure { step: Step::Idle, ..tenure });
        } else if self.has(Mutation::LostAnswerMeansSuccess) {
            node.replica = applied(entry, next, node.replica);
            node.tenure = Some(Tenure { step: Step::Idle, ..tenure });
            // The request itself may have been lost, not only its answer.
            world.broker.open[index] = world.broker.open[index].filter(|open| open.phase == Phase::Decided);
        } else {
            self.stand_by(node, true);
        }
        Some(())
    }
}

/// What a node may do next at this step of a tenure.
fn next_of_tenure(step: Option<Step>) -> &'static [fn(usize) -> Action] {
    match step {
        None => &[Action::Begin],
        Some(Step::Fencing(_)) => &[Action::Fence, Action::FenceWithoutMarker],
        Some(Step::Settling) => &[Action::Settle],
        Some(Step::CatchingUp(_)) => &[Action::CaughtUp, Action::StopTenure],
        Some(Step::Idle) => &[Action::Write, Action::StopTenure],
        Some(Step::Written) => &[Action::AskCommit, Action::Refused],
        Some(Step::Asked(_)) => &[Action::Answered, Action::Refused, Action::LoseAnswer],
    }
}

fn up(world: &World, index: usize) -> Option<()> {
    world.nodes[index].is_up().then_some(())
}

fn spend(budget: &mut u8) -> Option<()> {
    *budget = budget.checked_sub(1)?;
    Some(())
}

/// Orders an epoch above all earlier orders, the epoch floor and the epochs that live replicas report.
fn order(world: &mut World, target: usize) {
    let reported = world.nodes.iter().filter(|node| node.is_up());
    let reported = reported.map(|node| node.replica.epoch_seen.max(node.tenure.map_or(0, |tenure| tenure.epoch)));
    let epoch = reported.chain([world.raft.floor, world.raft.epoch()]).max().unwrap_or(0) + 1;
    let node = u8::try_from(target).expect("few nodes");
    world.raft.orders.push(Order { epoch, node, incarnation: world.nodes[target].incarnation });
    world.raft.superseded = false;
}

fn applied(entry: Entry, next: u8, before: Replica) -> Replica {
    let Entry { epoch, commit, next_input, counted } = entry;
    Replica { next, commit, next_input, counted, epoch_seen: before.epoch_seen.max(epoch) }
}

/// Models the standby thread applying one changelog record.
fn apply(world: &mut World, index: usize) -> Option<()> {
    let node = &mut world.nodes[index];
    node.active_step().is_none().then_some(())?;
    let entry = world.broker.log.get(usize::from(node.replica.next))?;
    node.replica = applied(*entry, node.replica.next + 1, node.replica);
    Some(())
}

fn ask_commit(world: &mut World, index: usize) -> Option<()> {
    let tenure = world.nodes[index].tenure.filter(|tenure| tenure.step == Step::Written)?;
    let open = world.broker.open[index].as_mut()?;
    open.phase = Phase::Asked;
    world.nodes[index].tenure = Some(Tenure { step: Step::Asked(open.entry), ..tenure });
    Some(())
}

fn decide(world: &mut World, index: usize) -> Option<()> {
    let broker = &mut world.broker;
    let open = broker.open[index].as_mut().filter(|open| open.phase == Phase::Asked)?;
    open.phase = Phase::Decided;
    Some(())
}

fn make_visible(world: &mut World, index: usize) -> Option<()> {
    let broker = &mut world.broker;
    let open = broker.open[index].filter(|open| open.phase == Phase::Decided)?;
    // One marker commits everything that is open under the producer id.
    broker.log.extend(broker.leftover.take());
    broker.log.push(open.entry);
    broker.open[index] = None;
    Some(())
}

/// The commit response arrives once the coordinator has decided, possibly before the marker is in the log.
fn answered(world: &mut World, index: usize) -> Option<()> {
    let tenure = world.nodes[index].tenure?;
    let Step::Asked(entry) = tenure.step else { return None };
    let is_decided = world.broker.open[index].is_some_and(|open| open.phase == Phase::Decided && open.entry == entry);
    let position = world.broker.log.iter().rposition(|logged| *logged == entry);
    let next = match position {
        Some(position) => u8::try_from(position + 1).expect("a bounded log"),
        None if is_decided => world.log_end() + 1,
        None => return None,
    };
    // A fenced producer gets an error instead.
    world.broker.owners[index].then_some(())?;
    let node = &mut world.nodes[index];
    node.replica = applied(entry, next, node.replica);
    node.tenure = Some(Tenure { step: Step::Idle, ..tenure });
    Some(())
}
