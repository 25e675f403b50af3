use hotspare_machine::changelog::PROGRESS_KEY;

use super::*;
use crate::counter::{Counter, empty_progress};

/// A replica that has applied one progress record for each (epoch, commit, input offset).
fn follows(records: &[(u64, u64, i64)]) -> Replica<Counter> {
    let mut replica = Replica::new(Counter::default(), Offset(0));
    for (offset, (epoch, commit, next_input)) in (0..).zip(records) {
        let value =
            Progress { epoch: Epoch(*epoch), next_input_offset: Offset(*next_input), ..empty_progress(*commit) }
                .encode();
        assert!(replica.follow(Offset(offset), Some(PROGRESS_KEY), Some(&value), || None).unwrap());
    }
    replica
}

#[test]
fn a_replica_follows_one_tenure_after_the_other_also_where_compaction_left_gaps() {
    let replica = follows(&[(1, 1, 10), (1, 2, 20), (4, 9, 20), (4, 10, 90)]);
    assert_eq!((replica.epoch_seen(), replica.next()), (Epoch(4), Offset(4)));
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "invariant epoch_never_falls (P5) is violated: 1 after 2 (commit 3 of epoch 1)")]
fn a_record_of_a_deposed_active_behind_its_successors_is_noticed() {
    follows(&[(1, 1, 10), (2, 2, 20), (1, 3, 30)]);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "invariant input_offset_never_falls (P1) is violated: 19 after 20")]
fn input_that_is_counted_again_is_noticed() {
    follows(&[(1, 1, 10), (2, 2, 20), (2, 3, 19)]);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "invariant changelog_in_order (P1) is violated: offset 1 where 2 is the next")]
fn a_changelog_record_that_comes_twice_is_noticed() {
    let mut replica = follows(&[(1, 1, 10), (1, 2, 20)]);
    let _ = replica.follow(Offset(1), Some(PROGRESS_KEY), None, || None);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "invariant epoch_never_falls (P5) is violated: 1 after 2")]
fn a_tenure_below_the_changelog_is_noticed_before_it_writes() {
    let _ = follows(&[(2, 1, 10)]).transaction(Epoch(1), Offset(10));
}

#[test]
fn a_tenure_begins_above_the_changelog_or_is_a_renewed_one() {
    let replica = follows(&[(1, 1, 10), (5, 2, 20)]);
    let may_begin = |renewed| [4, 5, 6].map(|epoch| replica.may_begin(Epoch(epoch), renewed));
    assert_eq!([false, true].map(may_begin), [[false, false, true], [false, true, true]]);
    assert_eq!(replica.epoch_seen(), Epoch(5));
}
