use super::*;

#[test]
fn all_partitions_of_a_dead_node_are_ordered_in_one_plan_with_higher_epochs() {
    let mut world = World::settled(3, 12, 1);
    world.die(2, Cause::ProcessDead);
    let plan = world.plan();
    let given = orders(&plan);
    assert_eq!(given.len(), 4);
    for order in &given {
        let entry = &world.state.partitions[&order.partition];
        assert_eq!((entry.active, order.reason), (Some(NodeId(2)), Reason::ProcessDead));
        assert!(order.epoch > entry.epoch && entry.standbys.contains(&order.target));
        assert!(order.standbys.contains(&NodeId(2)), "it stands by again when it returns");
        assert!((order.phases_ms.detect - 2.0).abs() < 0.001);
    }
    world.commit(plan);
    world.settle();
    assert_eq!(world.loads()[1], 0);
}

#[test]
fn the_furthest_standby_is_promoted_and_the_others_are_named_with_their_reason() {
    let mut world = World::settled(5, 1, 4);
    let active = world.active(0);
    let others: Vec<u64> = (1..=5).filter(|id| *id != active).collect();
    for (id, applied) in others.iter().zip([90, 99, 50, 98]) {
        world.replica(*id, 0).applied = Offset(applied);
    }
    world.die(active, Cause::ProcessDead);
    let plan = world.plan();
    assert_eq!(orders(&plan)[0].target, NodeId(others[1]));
    let passed = &orders(&plan)[0].passed_over;
    let behind = |id, applied| RejectedCandidate {
        slot: Slot(format!("n{id}")),
        node_id: NodeId(id),
        reason: CandidateReason::Behind { applied, best: 99 },
    };
    for (id, applied) in [(others[0], 90), (others[2], 50), (others[3], 98)] {
        assert!(passed.contains(&behind(id, applied)), "{passed:?}");
    }
}

#[test]
fn the_partitions_of_a_dead_node_are_shared_unless_a_standby_is_far_behind() {
    for (commits_behind, loads) in [(1, [0, 18, 18]), (50, [0, 24, 12])] {
        let mut world = World::settled(3, 36, 2);
        for partition in 0..36 {
            for (id, commit) in [(2, 100_u64), (3, 100 - commits_behind)] {
                let replica = world.replica(id, partition);
                (replica.commit, replica.applied) = (commit, Offset(10 * commit.cast_signed()));
            }
        }
        world.die(1, Cause::ProcessDead);
        let plan = world.plan();
        world.commit(plan);
        assert_eq!(world.loads(), loads);
    }
}

#[test]
fn each_reason_keeps_a_candidate_out() {
    type Spoil = fn(&mut World, u64);
    let table: [(&str, Spoil); 9] = [
        ("dead", |w, id| w.die(id, Cause::ProcessDead)),
        ("suspect", |w, id| w.nodes.get_mut(&NodeId(id)).unwrap().liveness = Liveness::Suspect),
        ("restoring", |w, id| w.replica(id, 0).role = Role::Restoring),
        ("divergent", |w, id| w.replica(id, 0).digest_equal = Some(false)),
        ("draining", |w, id| drain(w, id)),
        ("stopping", |w, id| w.nodes.get_mut(&NodeId(id)).unwrap().report.stopping = true),
        ("nofailover", |w, id| w.nodes.get_mut(&NodeId(id)).unwrap().nofailover = true),
        ("no_replica", |w, id| w.nodes.get_mut(&NodeId(id)).unwrap().report.replicas.clear()),
        ("overtaken", |w, id| w.replica(id, 0).role = Role::Active),
    ];
    for (reason, spoil) in table {
        let mut world = World::settled(2, 1, 1);
        let active = world.active(0);
        let other = 3 - active;
        world.die(active, Cause::ProcessDead);
        spoil(&mut world, other);
        let plan = world.plan();
        assert!(orders(&plan).is_empty(), "{reason}");
        assert_eq!(plan.withheld.len(), 1, "{reason}");
        assert_eq!(plan.withheld[0].reason.as_ref(), "no_candidate");
        assert!(reasons(&plan.withheld[0].candidates).contains(&(other, reason)), "{reason}: {:?}", plan.withheld);
    }
}

#[test]
fn a_suspect_active_is_left_alone() {
    let mut world = World::settled(3, 3, 1);
    world.nodes.get_mut(&NodeId(2)).unwrap().liveness = Liveness::Suspect;
    assert!(world.plan().commands.is_empty());
}

#[test]
fn a_new_process_never_resumes_as_active() {
    let mut world = World::settled(3, 3, 1);
    world.restart(2);
    let plan = world.plan();
    let given = orders(&plan);
    assert_eq!(given.len(), 1);
    assert_ne!(given[0].target, NodeId(2));
    assert_eq!(given[0].reason, Reason::ProcessDead);
    assert!(given[0].standbys.contains(&NodeId(2)));
    assert!(plan.commands.iter().any(|c| matches!(c, Command::NodeUp { node: NodeId(2), incarnation: 1012, .. })));
}

#[test]
fn a_lonely_node_is_ordered_again_when_its_replica_is_restored() {
    let mut world = World::settled(1, 1, 0);
    world.restart(1);
    assert_eq!(world.plan().withheld[0].reason.as_ref(), "no_candidate");
    world.replica(1, 0).role = Role::Standby;
    let plan = world.plan();
    assert_eq!((orders(&plan)[0].target, orders(&plan)[0].target_incarnation), (NodeId(1), 1011));
}

#[test]
fn a_partition_whose_actives_die_before_their_first_commit_is_held_and_its_offset_named() {
    let mut world = World::settled(5, 1, 4);
    for id in 1..=5 {
        world.replica(id, 0).next_input = Some(Offset(4711));
    }
    for _ in 0..3 {
        let active = world.active(0);
        world.die(active, Cause::ProcessDead);
        // Forget the earlier failovers, so that the backoff between failovers does not delay the next one.
        world.state.partitions.get_mut(&PartitionId(0)).unwrap().failovers.clear();
        let plan = world.plan();
        assert_eq!(orders(&plan).len(), 1);
        world.commit(plan);
    }
    let active = world.active(0);
    world.die(active, Cause::ProcessDead);
    let plan = world.plan();
    assert!(orders(&plan).is_empty());
    assert_eq!((plan.withheld[0].reason.as_ref(), plan.withheld[0].input_offset), ("same_offset", Some(Offset(4711))));
    world.pass(world.tuning.antiflap_max);
    assert_eq!(orders(&world.plan()).len(), 1, "one try after the longest pause");
}

#[test]
fn failovers_that_repeat_are_held_back_longer_and_longer() {
    // Columns: earlier failovers, whether the death is proven, expected backoff in seconds.
    let table = [
        (0, true, 0),
        (1, true, 0),
        (2, true, 1),
        (3, true, 2),
        (4, true, 4),
        (9, true, 60),
        (0, false, 0),
        (1, false, 1),
        (2, false, 2),
    ];
    for (before, proved, pause_s) in table {
        let mut world = World::settled(3, 1, 2);
        let wall = world.wall;
        world.state.partitions.get_mut(&PartitionId(0)).unwrap().failovers = vec![wall; before];
        let active = world.active(0);
        world.die(active, if proved { Cause::ProcessDead } else { Cause::Silent });
        let case = format!("{before} before, proved {proved}");
        if pause_s > 0 {
            world.pass(Duration::from_millis(pause_s * 1000 - 1));
            let plan = world.plan();
            assert!(orders(&plan).is_empty(), "{case}");
            assert_eq!(plan.withheld[0].reason.as_ref(), "antiflap", "{case}");
            assert_eq!(plan.withheld[0].remaining, Some(Duration::from_millis(1)), "{case}");
            world.pass(Duration::from_millis(1));
        }
        assert_eq!(orders(&world.plan()).len(), 1, "{case}");
    }
    let mut world = World::settled(3, 1, 2);
    let wall = world.wall;
    world.state.partitions.get_mut(&PartitionId(0)).unwrap().failovers = vec![wall; 9];
    world.pass(world.tuning.antiflap_window);
    let active = world.active(0);
    world.die(active, Cause::ProcessDead);
    assert_eq!(orders(&world.plan()).len(), 1, "old ones are forgotten");
}

#[test]
fn false_failovers_do_not_delay_the_response_to_a_proven_death() {
    let mut world = World::settled(3, 1, 2);
    for _ in 0..6 {
        let paused = NodeId(world.active(0));
        let before = world.nodes[&paused].clone();
        world.pass(world.tuning.antiflap_max);
        world.die(paused.0, Cause::Silent);
        world.settle();
        world.nodes.insert(paused, before);
        world.follow();
    }
    world.die(world.active(0), Cause::Silent);
    assert_eq!(world.plan().withheld[0].reason, WithheldReason::Antiflap);
    world.die(world.active(0), Cause::ProcessDead);
    assert_eq!(orders(&world.plan()).len(), 1);
}

#[test]
fn the_timeout_of_a_promotion_runs_to_its_first_commit() {
    let mut world = World::settled(3, 1, 2);
    world.die(world.active(0), Cause::ProcessDead);
    world.commit(world.plan());
    world.pass(world.tuning.promote_timeout);
    assert!(orders(&world.plan()).is_empty(), "only the outcome is late");
    world.replica(world.active(0), 0).awaits_first_commit = true;
    assert_eq!(orders(&world.plan())[0].reason, Reason::PromotionFailed);
}

/// Found by the simulation: a leader whose clock was an hour ahead had ordered the earlier failovers.
#[test]
fn future_timestamps_do_not_extend_the_backoff() {
    let hour_ms = 3_600_000;
    let mut world = World::settled(3, 1, 2);
    let later = WallTime(world.wall.0 + hour_ms);
    world.state.partitions.get_mut(&PartitionId(0)).unwrap().failovers = vec![later; 2];
    world.die(world.active(0), Cause::ProcessDead);
    assert_eq!(world.plan().withheld[0].remaining, Some(world.tuning.antiflap_base));
    world.withheld_since.insert(PartitionId(0), world.now);
    world.pass(world.tuning.antiflap_base - Duration::from_millis(1));
    assert_eq!(world.plan().withheld[0].remaining, Some(Duration::from_millis(1)));
    world.pass(Duration::from_millis(1));
    assert_eq!(orders(&world.plan()).len(), 1);
    // A future timestamp must not extend the delay before a failed promotion is retried on the only node either.
    let mut world = World::settled(1, 1, 0);
    let later = WallTime(world.wall.0 + hour_ms);
    world.state.partitions.get_mut(&PartitionId(0)).unwrap().stage = Stage::Failed { at: later };
    assert!(orders(&world.plan()).is_empty());
    world.withheld_since.insert(PartitionId(0), world.now);
    world.pass(world.tuning.promote_retry_after);
    assert_eq!(orders(&world.plan()).len(), 1);
}

#[test]
fn a_failed_promotion_goes_to_the_next_candidate_and_only_then_to_the_same_after_a_pause() {
    let mut world = World::settled(3, 1, 2);
    let (first, epoch) = (world.active(0), world.entry(0).epoch);
    world.state.partitions.get_mut(&PartitionId(0)).unwrap().stage = Stage::Ordered;
    world.outcome(PartitionId(0), epoch, PromotionResult::Failed { error: "no broker".into() });
    let mut plan = world.plan();
    assert!(orders(&plan).is_empty() || orders(&plan)[0].target != NodeId(first));
    world.state.partitions.get_mut(&PartitionId(0)).unwrap().stage = Stage::Failed { at: world.wall };
    plan = world.plan();
    assert_ne!(orders(&plan)[0].target, NodeId(first));
    assert_eq!(orders(&plan)[0].reason, Reason::PromotionFailed);
    assert!(reasons(&orders(&plan)[0].passed_over).contains(&(first, "promotion_failed")));
    for id in (1..=3).filter(|id| *id != first) {
        world.replica(id, 0).role = Role::Restoring;
    }
    assert!(orders(&world.plan()).is_empty());
    world.pass(world.tuning.promote_retry_after);
    assert_eq!(orders(&world.plan())[0].target, NodeId(first));
}

/// Regression: two clusters fencing each other, or a missing ACL, used 187 epochs in 15 s.
#[test]
fn failed_promotions_back_off_unless_kafka_was_down() {
    let mut world = World::settled(5, 1, 4);
    for sim in world.nodes.values_mut() {
        sim.report.kafka_heard_ms = 10_000_000;
    }
    world.state.partitions.get_mut(&PartitionId(0)).unwrap().stage = Stage::Failed { at: world.wall };
    let mut orders_given = 0;
    for _ in 0..6_000 {
        let epoch = world.entry(0).epoch;
        world.outcome(PartitionId(0), epoch, PromotionResult::Failed { error: "refused".into() });
        let plan = world.plan();
        orders_given += orders(&plan).len();
        world.commit(plan);
        world.pass(Duration::from_millis(100));
    }
    assert!((6..=14).contains(&orders_given), "{orders_given} in ten minutes");
    let events = world.state.history.events.len();
    assert!(events <= 20, "{events} events");
    // After a Kafka outage, the next attempt is immediate.
    let epoch = world.entry(0).epoch;
    world.outcome(PartitionId(0), epoch, PromotionResult::Failed { error: "refused".into() });
    world.pass(Duration::from_secs(2));
    assert!(orders(&world.plan()).is_empty());
    world.nodes.values_mut().for_each(|sim| sim.report.kafka_heard_ms = 1_000);
    assert_eq!(orders(&world.plan()).len(), 1);
}

#[test]
fn a_barred_replica_is_not_promoted() {
    let mut world = World::settled(3, 1, 2);
    for id in 1..=3 {
        let replica = world.replica(id, 0);
        (replica.role, replica.barred) = (Role::Standby, true);
    }
    world.state.partitions.get_mut(&PartitionId(0)).unwrap().stage = Stage::Failed { at: world.wall };
    world.pass(Duration::from_secs(600));
    let plan = world.plan();
    assert!(orders(&plan).is_empty() && plan.withheld[0].reason.as_ref() == "no_candidate", "{plan:?}");
    (1..=3).for_each(|id| world.replica(id, 0).barred = false);
    assert_eq!(orders(&world.plan()).len(), 1);
}

#[test]
fn a_promotion_without_outcome_is_given_to_the_next_after_the_timeout() {
    let mut world = World::settled(3, 1, 1);
    let active = world.active(0);
    world.die(active, Cause::ProcessDead);
    let plan = world.plan();
    world.commit(plan);
    let second = world.active(0);
    world.replica(second, 0).role = Role::Promoting;
    world.restart(active);
    world.replica(active, 0).role = Role::Standby;
    world.pass(world.tuning.promote_timeout - Duration::from_millis(1));
    assert!(orders(&world.plan()).is_empty());
    world.pass(Duration::from_millis(1));
    let plan = world.plan();
    assert_eq!(orders(&plan)[0].target, NodeId(active));
    world.commit(plan);
    let ended = world.state.history.events.iter().find(|e| e.to.node_id == NodeId(second));
    assert_eq!(ended.map(|e| e.result), Some(EventResult::Failed));
}

#[test]
fn an_epoch_in_the_changelog_is_jumped_over_by_the_same_node() {
    let mut world = World::settled(3, 1, 1);
    let active = world.active(0);
    let _ = world.state.apply(99, Command::EpochSeen { partition: PartitionId(0), seen: Epoch(41) }, 100);
    let plan = world.plan();
    assert_eq!((orders(&plan)[0].target, orders(&plan)[0].epoch), (NodeId(active), Epoch(42)));
    world.commit(plan);
    world.confirm_all();
    assert_eq!(world.plan().commands, [Command::Protected { at: world.wall }]);
    let other = world.entry(0).standbys[0].0;
    world.replica(other, 0).epoch = Epoch(77);
    world.die(active, Cause::ProcessDead);
    assert_eq!(orders(&world.plan())[0].epoch, Epoch(78), "also over what a replica has seen");
}

#[test]
fn a_stopping_node_hands_all_its_actives_over_at_once() {
    let mut world = World::settled(3, 12, 1);
    world.nodes.get_mut(&NodeId(3)).unwrap().report.stopping = true;
    let plan = world.plan();
    assert_eq!(orders(&plan).len(), 4);
    let planned = |o: &&OrderCommand| o.kind == EventKind::Switchover && o.reason == Reason::Shutdown;
    assert!(orders(&plan).iter().all(planned));
    world.commit(plan);
    assert_eq!(world.loads()[2], 0);
}

#[test]
fn a_rollout_from_the_highest_ordinal_down_moves_each_partition_at_most_twice() {
    for version in ["", "0.2.0"] {
        let mut world = World::settled(3, 12, 2);
        let mut moves: BTreeMap<PartitionId, u32> = BTreeMap::new();
        for id in [3, 2, 1] {
            world.nodes.get_mut(&NodeId(id)).unwrap().report.stopping = true;
            let plan = world.plan();
            orders(&plan).iter().for_each(|order| *moves.entry(order.partition).or_default() += 1);
            world.commit(plan);
            world.confirm_all();
            assert_eq!(world.loads()[id as usize - 1], 0, "{version}: {id} ends without an active");
            let node = world.nodes.get_mut(&NodeId(id)).unwrap();
            (node.incarnation, node.report.stopping, node.version) =
                (node.incarnation + 1000, false, version.to_owned());
            world.settle();
        }
        assert_eq!(moves.len(), 12);
        assert!(moves.values().all(|count| *count <= 2), "{version}: {moves:?}");
        // Node 2's partitions moved only once, to the already upgraded node 3.
        assert_eq!(moves.values().filter(|count| **count == 1).count(), if version.is_empty() { 4 } else { 8 });
    }
}

/// A seeded random number generator, so that failures are reproducible.
struct Rng(u64);

impl Rng {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}

#[test]
fn whatever_dies_and_returns_orders_go_to_live_standbys_with_growing_epochs() {
    for seed in 0..200 {
        let mut rng = Rng(seed);
        let nodes = 2 + rng.roll(6);
        let mut world = World::settled(nodes, 1 + rng.roll(20) as u32, rng.roll(3) as u32);
        for step in 0..40 {
            let case = format!("seed {seed}, step {step}");
            let id = 1 + rng.roll(nodes);
            match rng.roll(4) {
                0 if id != 1 => world.die(id, if rng.roll(2) == 0 { Cause::Silent } else { Cause::ProcessDead }),
                1 if id != 1 => world.restart(id),
                2 => world.nodes.values_mut().flat_map(|n| &mut n.report.replicas).for_each(|r| {
                    if r.role == Role::Restoring {
                        r.role = Role::Standby;
                    }
                }),
                _ => world.confirm_all(),
            }
            let plan = world.plan();
            for order in orders(&plan) {
                let entry = &world.state.partitions[&order.partition];
                let target = &world.nodes[&order.target];
                assert!(order.epoch > entry.epoch, "{case}");
                assert_eq!(target.liveness, Liveness::Live, "{case}");
                let again = entry.active == Some(order.target);
                assert!(again || entry.standbys.contains(&order.target), "{case}");
                assert!(!order.standbys.contains(&order.target), "{case}");
                let role = target.report.replica(order.partition).map(|r| r.role);
                assert!(again || role == Some(Role::Standby), "{case}: {role:?}");
            }
            world.commit(plan);
            world.pass(Duration::from_millis(rng.roll(100_000)));
        }
    }
}

#[test]
fn a_drained_node_hands_over_a_few_at_a_time() {
    let mut world = World::settled(3, 12, 1);
    drain(&mut world, 3);
    let mut rounds = 0;
    while world.loads()[2] > 0 {
        let plan = world.plan();
        assert_eq!(orders(&plan).len(), world.tuning.moves_max);
        assert!(orders(&plan).iter().all(|o| o.reason == Reason::Drain));
        world.commit(plan);
        world.state.partitions.values_mut().for_each(|p| {
            if p.order.as_ref().is_some_and(|o| o.reason == Reason::Drain) {
                p.stage = Stage::Ordered;
            }
        });
        assert!(orders(&world.plan()).is_empty(), "not before these are done");
        world.confirm_all();
        for entry in world.state.partitions.values_mut() {
            entry.stage = Stage::Confirmed;
        }
        rounds += 1;
    }
    assert_eq!(rounds, 2);
}

/// Supersedes a promotion before it finishes. Returns the simulated cluster, the outdated epoch, the current active and its
/// epoch.
fn replaced() -> (World, Epoch, u64, Epoch) {
    let mut world = World::settled(3, 1, 2);
    let mut outdated = Epoch(0);
    for _ in 0..2 {
        outdated = world.entry(0).epoch;
        world.die(world.active(0), Cause::ProcessDead);
        let plan = world.plan();
        world.commit(plan);
    }
    world.confirm_all();
    let (active, newest) = (world.active(0), world.entry(0).epoch);
    assert!(newest > outdated && outdated > Epoch(1));
    (world, outdated, active, newest)
}

/// Found by model checking: a slow promotion reported its successor's epoch from the changelog, and the planner deposed the
/// healthy successor.
#[test]
fn an_outdated_promotion_does_not_depose_the_current_active() {
    let (mut world, outdated, _, newest) = replaced();
    world.outcome(PartitionId(0), outdated, PromotionResult::Superseded { seen: newest });
    world.index += 1;
    let seen = Command::EpochSeen { partition: PartitionId(0), seen: newest };
    let _ = world.state.apply(world.index, seen, 10_000);
    assert!(orders(&world.plan()).is_empty());
    // The current active cannot have written an epoch above its own, so seeing one must trigger a new promotion.
    world.outcome(PartitionId(0), outdated, PromotionResult::Superseded { seen: Epoch(newest.0 + 5) });
    assert_eq!(orders(&world.plan())[0].epoch, Epoch(newest.0 + 6));
}

/// A delayed promotion can fence a newer active, which cannot tell who fenced it.
#[test]
fn an_active_that_was_fenced_is_ordered_again_unless_another_was() {
    let (mut world, outdated, active, newest) = replaced();
    let fenced = |world: &mut World, node, epoch| {
        world.index += 1;
        let fenced = Command::Fenced { partition: PartitionId(0), node: NodeId(node), epoch };
        let _ = world.state.apply(world.index, fenced, 10_000);
    };
    fenced(&mut world, 1 + active % 3, newest);
    fenced(&mut world, active, outdated);
    assert!(orders(&world.plan()).is_empty());
    fenced(&mut world, active, newest);
    let plan = world.plan();
    let again = orders(&plan)[0];
    assert_eq!((again.target, again.epoch, again.reason), (NodeId(active), Epoch(newest.0 + 1), Reason::EpochJump));
    world.commit(plan);
    world.confirm_all();
    fenced(&mut world, active, newest);
    assert!(orders(&world.plan()).is_empty());
}

#[test]
fn an_active_cut_off_from_kafka_is_replaced_by_a_connected_standby() {
    let silent = |world: &mut World, id: u64, age_ms| {
        let report = &mut world.nodes.get_mut(&NodeId(id)).unwrap().report;
        (report.kafka_age_ms, report.kafka_heard_ms) = (age_ms, 1_000);
    };
    let mut world = World::settled(3, 1, 2);
    let active = world.active(0);
    let others: Vec<u64> = (1..=3).filter(|id| *id != active).collect();
    silent(&mut world, active, 999);
    assert!(world.plan().commands.is_empty());
    // If no other node reaches Kafka either, a failover would not help.
    silent(&mut world, active, 1_000);
    others.iter().for_each(|id| silent(&mut world, *id, 501));
    assert!(world.plan().commands.is_empty() && world.plan().withheld.is_empty());
    silent(&mut world, others[1], 500);
    // Kafka has only just recovered, so the active may reconnect shortly.
    world.nodes.get_mut(&NodeId(others[1])).unwrap().report.kafka_heard_ms = 999;
    assert!(world.plan().commands.is_empty());
    silent(&mut world, others[1], 500);
    let plan = world.plan();
    let [order] = orders(&plan)[..] else { panic!("{plan:?}") };
    assert_eq!((order.target, order.reason), (NodeId(others[1]), Reason::Stalled));
    // The process being replaced is not a candidate.
    assert_eq!(reasons(&order.passed_over), [(others[0], "kafka_unreachable")]);
}
