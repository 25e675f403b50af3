//! What `hotspare-2` says of partition 0, of which it holds the standby, when it does not hear the active on `hotspare-0`.

use hotspare_cluster_core::condition::of_view::needs_witness;
use hotspare_cluster_core::operation::Pause;
use hotspare_cluster_core::view::{Death, Liveness};
use hotspare_types::{Epoch, PartitionId, Problem, Role, WitnessReport};

use super::{reported, role, status_after};
use crate::document::{HealthState, PartitionState, StatusDoc};
use crate::fixture::NOW;
use crate::status::Snapshot;

fn lose(snapshot: &mut Snapshot, node: usize, death: Option<Death>) {
    let node = &mut snapshot.view.nodes[node];
    node.state = if death.is_some() { Liveness::Dead } else { Liveness::Suspect };
    (node.death, node.last_heard_ms) = (death, Some(30_000));
}

fn witness(snapshot: &mut Snapshot, advanced_ms: Option<u64>, overdue_ms: u64) {
    reported(snapshot, 2, 0).witness = Some(WitnessReport { advanced_ms, overdue_ms });
}

fn verdict(status: &StatusDoc) -> (PartitionState, Option<u64>) {
    (status.partitions[0].state, status.ongoing_outage.as_ref().map(|outage| outage.duration_ms))
}

fn pause() -> Option<Pause> {
    Some(Pause { by: "alice".to_owned(), reason: "test".to_owned(), at: NOW, until: NOW.after(60_000) })
}

#[test]
fn the_standby_allows_the_commit_interval_that_the_silent_active_has_reported() {
    status_after(|s| {
        reported(s, 0, 0).long_interval_ms = 30_000;
        assert_eq!(needs_witness(&s.view, PartitionId(0)), None);
        lose(s, 0, None);
        assert_eq!(needs_witness(&s.view, PartitionId(0)), Some(std::time::Duration::from_secs(30)));
    });
}

#[test]
fn without_a_quorum_the_standby_judges_by_the_commits() {
    for death in [None, Some(Death::Silence)] {
        let seen = |advanced_ms, overdue_ms| {
            verdict(&status_after(|s| {
                (0..2).for_each(|node| lose(s, node, death));
                witness(s, advanced_ms, overdue_ms);
            }))
        };
        assert_eq!(seen(None, 9_999), (PartitionState::Unknown, None));
        assert_eq!(seen(None, 10_000), (PartitionState::NoActive, Some(30_000)));
        assert_eq!(seen(Some(14_000), 11_000), (PartitionState::NoActive, Some(14_000)), "it had worked for a while");
        assert_eq!(seen(Some(3_000), 0), (PartitionState::Active, None));
        assert_eq!(seen(Some(6_000), 2_000), (PartitionState::Unknown, None));
        assert_eq!(seen(Some(20_000), 0), (PartitionState::Unknown, None), "no input shows whether it works");
    }
}

#[test]
fn only_a_commit_after_the_silence_began_disproves_a_death_by_silence() {
    let seen = |death, advanced_ms| {
        status_after(|s| {
            lose(s, 0, Some(death));
            witness(s, Some(advanced_ms), 0);
        })
    };
    let cut_off = seen(Death::Silence, 100);
    assert_eq!((verdict(&cut_off), cut_off.health), ((PartitionState::Active, None), HealthState::Degraded));
    assert_eq!(seen(Death::Silence, 29_900).partitions[0].state, PartitionState::NoActive);
    assert_eq!(seen(Death::Exit, 100).partitions[0].state, PartitionState::NoActive);
}

#[test]
fn the_causes_come_before_their_effects() {
    let status = status_after(|s| {
        (0..2).for_each(|node| lose(s, node, Some(Death::Replaced)));
        s.view.nodes[1].report = None;
    });
    let codes: Vec<_> = status.findings.iter().filter_map(|finding| finding.code).take(3).collect();
    assert_eq!(codes, [Problem::NoQuorum, Problem::NodeDown, Problem::NoActive]);
    assert_eq!((status.health, status.predicted_ms), (HealthState::Outage, None));
    assert_eq!(status.problems[0], "no quorum, so no failover is possible: hotspare-0 is dead, hotspare-1 is dead");
    assert!(status.problems[1].ends_with("a new process has its slot, but not its data folder"));
}

#[test]
fn a_leader_counts_only_with_its_report() {
    assert!(!status_after(|s| s.view.nodes[1].report = None).has_quorum);
}

#[test]
fn a_new_process_is_not_being_promoted_by_the_order_of_the_old_one() {
    let status = status_after(|s| {
        s.view.nodes[0].incarnation = Some(1);
        role(s, 0, 0, Role::Standby);
    });
    assert_eq!(status.partitions[0].state, PartitionState::NoActive);
}

#[test]
fn a_node_in_a_minority_believes_a_newer_epoch_in_the_changelog() {
    let status = status_after(|s| {
        lose(s, 0, Some(Death::Exit));
        lose(s, 1, None);
        reported(s, 2, 0).epoch = Epoch(43);
        witness(s, Some(100), 0);
    });
    assert_eq!(verdict(&status), (PartitionState::Active, None));
}

#[test]
fn a_pause_and_observe_only_change_the_words_but_not_the_tolerance() {
    fn observe(snapshot: &mut Snapshot, node: usize) {
        snapshot.view.nodes[node].report.as_mut().unwrap().observe_only = true;
    }
    let cases: [(super::Change, &str); 4] = [
        (|s| s.view.pause = pause(), "run hotspare resume; no failover would follow a failure during the pause"),
        (
            |s| s.view.partitions[1].pause = pause(),
            "run hotspare resume --partition 1; no failover of 1 would follow a failure during the pause",
        ),
        (
            |s| (0..3).for_each(|node| observe(s, node)),
            "all active; no failover would follow a failure, because failover.observe_only is set",
        ),
        (|s| observe(s, 0), "a failure while hotspare-0 leads, because failover.observe_only is set"),
    ];
    for (change, end) in cases {
        let status = status_after(change);
        assert!(status.summary.ends_with(end), "{}", status.summary);
        assert_eq!(status.tolerance, Some(1));
    }
}

#[test]
fn the_leader_says_why_a_stalled_partition_stays() {
    let notes = |waiting_ms| {
        let status = status_after(|s| {
            reported(s, 0, 0).waiting_ms = waiting_ms;
            s.view.kept_actives.insert(PartitionId(0), "every node would have the same wait");
        });
        status.notes.into_iter().map(|note| note.text).collect::<Vec<_>>()
    };
    assert_eq!(notes(12_000), ["no failover of 0 is tried: every node would have the same wait"]);
    assert!(notes(7_000).is_empty());
}
