use super::*;
use crate::raft_status::RaftStatus;

fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn slot(id: u64) -> Slot {
    Slot(format!("n{id}"))
}

/// Applies membership changes to a simulated Raft group until none is left, and returns them.
fn changes(world: &mut World, voters: &[u64], members: &[u64], wanted: usize, unfit: &[u64]) -> Vec<MembershipChange> {
    let mut status = RaftStatus { voters: ids(voters), members: ids(members), ..RaftStatus::default() };
    let mut done = Vec::new();
    let mut me = NodeId(1);
    while let Some(change) = next_change(&world.state, &status, me, wanted, |id| !unfit.contains(&id.0)) {
        assert!(done.len() < 20, "it never ends: {done:?}");
        match &change {
            MembershipChange::Learn(id, _) => drop(status.members.insert(*id)),
            MembershipChange::Swap { old, new } => {
                status.voters.remove(old);
                status.members.remove(old);
                status.voters.insert(*new);
            }
            MembershipChange::SetVoters(voters) => status.voters.clone_from(voters),
            MembershipChange::Promote(new) => status.voters.extend(new.iter().copied()),
            MembershipChange::Retire(id) => {
                status.voters.remove(id);
                status.members.remove(id);
            }
            MembershipChange::Forget(id) => drop(status.members.remove(id)),
            MembershipChange::Tombstone(node) => world.apply(Command::Tombstone { node: *node, at: world.wall }),
            MembershipChange::GiveWay => me = NodeId(2),
        }
        done.push(change);
    }
    done
}

fn begin(world: &mut World, kind: OperationKind) -> Result<(), String> {
    let refused = |error: OperationError| match error {
        OperationError::Refused(preflight) => preflight.detail,
        other => other.to_string(),
    };
    let request = OperationRequest {
        kind,
        by: "alice".into(),
        reason: String::new(),
        request_id: None,
        dry_run: false,
        changes: Vec::new(),
    };
    world.submit(request).map(drop).map_err(refused)
}

fn remove(world: &mut World, id: u64) -> Result<(), String> {
    begin(world, OperationKind::Remove { slot: slot(id) })
}

fn kill(world: &mut World, id: u64) {
    world.nodes.get_mut(&NodeId(id)).unwrap().liveness = Liveness::Dead;
}

#[test]
fn a_removed_voters_place_goes_to_a_learner_in_the_same_change_and_its_id_never_comes_back() {
    let mut world = World::settled(5, 4, 1);
    world.voters = Some(ids(&[1, 2, 3]));
    kill(&mut world, 3);
    world.settle();
    remove(&mut world, 3).unwrap();
    let done = changes(&mut world, &[1, 2, 3], &[1, 2, 3, 4, 5], 3, &[]);
    assert_eq!(
        done,
        [MembershipChange::Swap { old: NodeId(3), new: NodeId(4) }, MembershipChange::Tombstone(NodeId(3))]
    );
    assert!(world.state.tombstones.contains_key(&NodeId(3)));
    let operation = world.state.operations.iter().next_back().unwrap();
    assert_eq!((operation.state, operation.kind.name()), (OperationState::Done, "remove"));
    assert!(world.state.partitions.values().all(|p| p.active != Some(NodeId(3)) && !p.standbys.contains(&NodeId(3))));
}

#[test]
fn removing_the_leader_transfers_leadership_first() {
    let mut world = World::settled(5, 0, 1);
    world.voters = Some(ids(&[1, 2, 3]));
    world.nodes.get_mut(&NodeId(1)).unwrap().witness = true;
    world.nodes.get_mut(&NodeId(5)).unwrap().witness = true;
    remove(&mut world, 1).unwrap();
    let done = changes(&mut world, &[1, 2, 3], &[1, 2, 3, 4, 5], 3, &[]);
    let swap = MembershipChange::Swap { old: NodeId(1), new: NodeId(4) };
    assert_eq!(done, [MembershipChange::GiveWay, swap, MembershipChange::Tombstone(NodeId(1))]);
    world.voters = Some(ids(&[2, 3, 4]));
    remove(&mut world, 5).unwrap();
    let done = changes(&mut world, &[2, 3, 4], &[2, 3, 4, 5], 3, &[]);
    assert_eq!(done, [MembershipChange::Forget(NodeId(5)), MembershipChange::Tombstone(NodeId(5))]);
}

#[test]
fn a_removal_that_would_break_the_quorum_or_takes_a_node_in_use_is_refused_with_numbers() {
    let mut world = World::settled(3, 2, 1);
    let live = remove(&mut world, 3).unwrap_err();
    assert!(live.contains("is live and holds partitions") && live.contains("--evacuate"), "{live}");
    kill(&mut world, 3);
    world.nodes.get_mut(&NodeId(2)).unwrap().liveness = Liveness::Suspect;
    let quorum = remove(&mut world, 3).unwrap_err();
    assert!(quorum.contains("1 of 2 voters would be live, and a quorum needs 2"), "{quorum}");
    let unsure = remove(&mut world, 2).unwrap_err();
    assert!(unsure.contains("not certain") && unsure.contains("5 ms ago"), "{unsure}");
    world.nodes.get_mut(&NodeId(2)).unwrap().liveness = Liveness::Live;
    remove(&mut world, 3).unwrap();
    let twice = remove(&mut world, 3).unwrap_err();
    assert!(twice.contains("being removed by op-1"), "{twice}");
    assert!(matches!(remove(&mut world, 9), Err(e) if e.contains("no node n9")));
}

#[test]
fn the_format_level_is_raised_only_when_every_node_lives_and_knows_it() {
    let mut world = World::settled(3, 2, 1);
    world.state.format_level = 2;
    let finalize = |world: &mut World, level| begin(world, OperationKind::Finalize { level });
    world.nodes.values_mut().for_each(|sim| sim.version = "1.4.0".into());
    let before = world.nodes.get_mut(&NodeId(2)).unwrap();
    (before.format_level, before.version) = (Some(2), "1.3.7".into());
    let old = finalize(&mut world, 3).unwrap_err();
    assert!(
        old.contains(&format!("n1 (version 1.4.0) knows level {FORMAT_LEVEL}, n2 (version 1.3.7) knows level 2")),
        "{old}"
    );
    world.nodes.get_mut(&NodeId(2)).unwrap().format_level = None;
    kill(&mut world, 3);
    let dead = finalize(&mut world, 3).unwrap_err();
    assert!(dead.contains("n3 is dead") && dead.contains("hotspare remove"), "{dead}");
    world.nodes.get_mut(&NodeId(3)).unwrap().liveness = Liveness::Live;
    let unknown = finalize(&mut world, FORMAT_LEVEL + 1).unwrap_err();
    assert!(unknown.contains(&format!("format level {} requires", FORMAT_LEVEL + 1)), "{unknown}");
    assert_eq!(world.state.format_level, 2, "refusals change nothing");
    finalize(&mut world, 3).unwrap();
    assert_eq!(world.state.format_level, 3);
    let again = finalize(&mut world, 3).unwrap_err();
    assert!(again.contains("level 3 already"), "{again}");
}

/// Restarts all nodes with another version.
fn upgrade(world: &mut World, version: &str) {
    world.nodes.values_mut().for_each(|sim| sim.version = version.into());
    world.settle();
}

#[test]
fn versions_are_recorded_from_level_10_on_and_an_upgrade_names_both() {
    let mut world = World::settled(2, 1, 1);
    world.state.format_level = 9;
    let at_level_9 = world.state.clone();
    upgrade(&mut world, "0.7.0");
    assert_eq!(world.state, at_level_9);
    assert_eq!(world.state.describe_upgrade("0.7.0"), "version 0.6.0 → 0.7.0");
    begin(&mut world, OperationKind::Finalize { level: 10 }).unwrap();
    world.settle();
    assert_eq!(world.state.describe_upgrade("0.7.0"), "version 0.7.0");
    upgrade(&mut world, "0.8.0");
    upgrade(&mut world, "0.8.1");
    assert_eq!(
        Vec::from_iter(world.state.operations.iter().map(crate::operation::Operation::summary)),
        [
            "finalize the upgrade: format level 9 → 10",
            "change n1 from version 0.7.0 to 0.8.0",
            "change n2 from version 0.7.0 to 0.8.0",
            "change n1 from version 0.8.0 to 0.8.1",
            "change n2 from version 0.8.0 to 0.8.1",
        ]
    );
    assert_eq!(world.state.describe_upgrade("0.8.1"), "version 0.7.0 → 0.8.1");
}

#[test]
fn an_upgrade_of_migrated_data_claims_no_earlier_version() {
    let mut world = World::settled(2, 1, 1);
    world.state.format_level = 7;
    upgrade(&mut world, "0.7.0");
    assert_eq!((world.state.format_level, world.state.describe_upgrade("0.7.0").as_str()), (9, "version 0.7.0"));
}

#[test]
fn learners_become_voters_until_there_are_as_many_as_wanted_and_their_number_stays_odd() {
    let mut world = World::settled(5, 0, 1);
    let all = &[1, 2, 3, 4, 5];
    assert_eq!(changes(&mut world, &[1, 2, 3], all, 5, &[]), [MembershipChange::Promote(ids(&[4, 5]))]);
    assert_eq!(changes(&mut world, &[1, 2, 3], all, 5, &[4]), [], "four survive no more deaths than three");
    assert_eq!(changes(&mut world, &[1, 2], all, 3, &[3]), [MembershipChange::Promote(ids(&[4]))]);
    assert_eq!(changes(&mut world, &[1, 2, 3], all, 3, &[]), []);
}

#[test]
fn the_next_leader_ends_a_joint_change() {
    let world = World::settled(4, 0, 1);
    let all = ids(&[1, 2, 3, 4]);
    let goal = ids(&[2, 3, 4]);
    let status =
        RaftStatus { voters: all.clone(), members: all, joint_goal: Some(goal.clone()), ..RaftStatus::default() };
    let change = |me| next_change(&world.state, &status, NodeId(me), 3, |_| true);
    assert_eq!(change(1), Some(MembershipChange::GiveWay));
    assert_eq!(change(2), Some(MembershipChange::SetVoters(goal)));
}

#[test]
fn a_disk_declared_lost_is_replaced_at_once_and_one_that_answers_is_not() {
    let mut world = World::settled(3, 2, 1);
    let answers = begin(&mut world, OperationKind::Replace { slot: slot(3) }).unwrap_err();
    assert!(answers.contains("node id 3 of n3 responds"), "{answers}");
    kill(&mut world, 3);
    begin(&mut world, OperationKind::Replace { slot: slot(3) }).unwrap();
    assert!(world.state.nodes[&NodeId(3)].lost);
    // The node returns with the disk that was declared lost.
    world.nodes.get_mut(&NodeId(3)).unwrap().liveness = Liveness::Live;
    world.nodes.get_mut(&NodeId(3)).unwrap().incarnation += 1000;
    world.settle();
    assert!(!world.state.nodes[&NodeId(3)].lost);
}

#[test]
fn a_slot_whose_new_disk_is_lost_too_before_it_voted_ends_with_one_holder() {
    let mut world = World::settled(3, 2, 1);
    let disk = |name: &str| NewNode {
        node_id: NodeId(0),
        slot: slot(3),
        address: "n3:1".into(),
        zone: String::new(),
        store_uuid: name.into(),
    };
    kill(&mut world, 3);
    world.index = 50;
    world.apply(Command::Allot { node: disk("second"), replaces: Some(NodeId(3)) });
    let second = world.state.holder(&slot(3)).unwrap();
    world.apply(Command::Allot { node: disk("third"), replaces: Some(second) });
    let third = world.state.holder(&slot(3)).unwrap();
    assert!(second != third && second != NodeId(3));
    let done = changes(&mut world, &[1, 2, 3], &[1, 2, 3, second.0], 3, &[second.0]);
    let expected = MembershipChange::Swap { old: NodeId(3), new: third };
    assert!(done.contains(&expected), "{done:?}");
    assert_eq!(world.state.nodes.keys().copied().collect::<Vec<_>>(), [NodeId(1), NodeId(2), third]);
    assert_eq!(world.state.tombstones.len(), 2);
}

#[test]
fn a_restart_that_the_leader_did_not_witness_is_recorded_with_evidence() {
    let mut world = World::settled(3, 1, 2);
    world.restart(world.active(0));
    let plan = world.plan();
    let evidence: Vec<_> = orders(&plan)[0].evidence.iter().map(|seen| seen.what.as_str()).collect();
    assert_eq!(evidence, ["new_incarnation"]);
}
