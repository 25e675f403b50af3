use hotspare_kafka::{Message, Topic};

use super::*;

/// The progress record of an empty state.
fn progress(semantics: &Semantics, epoch: u64, commit: u64, next_input: i64) -> Progress {
    Progress {
        format: hotspare_windows::changelog::VERSION,
        epoch: Epoch(epoch),
        commit,
        next_input_offset: Offset(next_input),
        log_time_ms: 0,
        counters: hotspare_windows::changelog::Counters::default(),
        digest: 0,
        entries: 0,
        semantics_hash: semantics.hash(),
    }
}

/// A replica that has applied one progress record for each (epoch, commit, input offset).
fn follows(records: &[(u64, u64, i64)]) -> Replica {
    let semantics = Arc::new(Semantics::from_toml("[input]\ntopic = \"iot\"\n[window]\nsize = \"10s\"\n").unwrap());
    let mut replica = Replica::from_store(Store::new(Arc::clone(&semantics), PartitionId(0)), Offset(0));
    for (offset, (epoch, commit, next_input)) in (0..).zip(records) {
        let value = progress(&semantics, *epoch, *commit, *next_input).encode();
        assert!(replica.follow(Offset(offset), Some(Progress::key()), Some(&value)).unwrap());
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
    let _ = replica.follow(Offset(1), Some(Progress::key()), None);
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
    assert_eq!(replica.may_begin(Epoch(6), false), Eligibility::Yes);
    assert_eq!(replica.may_begin(Epoch(5), true), Eligibility::Yes);
    for (epoch, renewed) in [(5, false), (4, false), (4, true)] {
        assert_eq!(replica.may_begin(Epoch(epoch), renewed), Eligibility::Overtaken(Epoch(5)));
    }
}

const PLAIN: &str = "[input]\ntopic = \"iot\"\n[window]\nsize = \"10s\"\n";

fn semantics(more: &str) -> Arc<Semantics> {
    Arc::new(Semantics::from_toml(&format!("{PLAIN}{more}")).unwrap())
}

fn replica() -> Replica {
    Replica::from_store(Store::new(semantics(""), PartitionId(0)), Offset(0))
}

fn read(active: &mut Replica, offset: i64, second: i64) {
    let value = format!("{{\"device_id\":\"a\",\"ts\":{},\"value\":1}}", 1_700_000_000 + second);
    let record = InputRecord {
        offset: Offset(offset),
        timestamp_ms: (1_700_000_000 + second) * 1000,
        key: None,
        value: Some(value.as_bytes()),
        headers: Vec::new(),
    };
    active.apply(&record, Offset(offset)).unwrap();
}

/// Applies the changelog records of a transaction to a standby, skipping the first `from` records.
fn follow(standby: &mut Replica, transaction: &Transaction, from: usize) -> Result<bool, SettingsMismatch> {
    let mut is_commit = Ok(false);
    for Message { key, value, headers, .. } in
        transaction.messages().into_iter().filter(|message| message.topic == Topic::Changelog).skip(from)
    {
        if !headers.is_empty() {
            let headers: Vec<_> = headers.iter().map(|(name, value)| (name.into(), value.as_deref())).collect();
            standby.set_origin(Origin::from_headers(&headers));
        }
        is_commit = standby.follow(standby.next(), key, value);
    }
    is_commit
}

/// Commits the open batch and returns the transaction.
fn commit(active: &mut Replica, next_input: i64) -> Transaction {
    let transaction = active.transaction(Epoch(1), Offset(next_input));
    active.committed(&transaction, CommitResult { changelog_next: Offset(active.next().0 + 10) });
    transaction
}

fn change(active: &mut Replica, more: &str, offset: i64) {
    let next = active.store().plan_reconfiguration(&semantics(more), Offset(offset)).unwrap();
    active.change_settings(next);
}

#[test]
fn standbys_adopt_new_settings_and_an_uncommitted_change_is_rolled_back() {
    let (mut active, mut standby) = (replica(), replica());
    active.set_tenure_origin(Origin::default());
    read(&mut active, 0, 1);
    assert_eq!(follow(&mut standby, &commit(&mut active, 1), 0), Ok(true));
    change(&mut active, "idle_close = \"5s\"\n", 1);
    assert_eq!(follow(&mut standby, &commit(&mut active, 1), 0), Ok(true));
    assert_eq!(standby.semantics().hash(), active.semantics().hash());
    read(&mut active, 1, 30);
    assert_eq!(follow(&mut standby, &commit(&mut active, 2), 0), Ok(true));
    assert_eq!((standby.digest_equal(), standby.checks().equal), (Some(true), 3));
    let before = (active.semantics().hash(), active.store().recompute_digest());
    change(&mut active, "", 2);
    let _refused = active.transaction(Epoch(1), Offset(2));
    active.stand_by();
    assert_eq!((active.semantics().hash(), active.store().recompute_digest()), before);
}

#[test]
fn records_that_precede_their_settings_force_a_rebuild() {
    let (mut active, mut standby) = (replica(), replica());
    active.set_tenure_origin(Origin::default());
    read(&mut active, 0, 1);
    assert_eq!(follow(&mut standby, &commit(&mut active, 1), 0), Ok(true));
    change(&mut active, "idle_close = \"5s\"\n", 1);
    // Compaction has removed the commit that changed the settings.
    let _gone = commit(&mut active, 1);
    read(&mut active, 1, 2);
    let next = commit(&mut active, 2);
    assert!(follow(&mut standby, &next, 0).is_err());
}

#[test]
fn a_replica_that_has_read_half_of_a_later_commit_is_not_handed_over() {
    let (mut active, mut standby) = (replica(), replica());
    read(&mut active, 0, 1);
    assert_eq!(follow(&mut standby, &commit(&mut active, 1), 0), Ok(true));
    let until = standby.next();
    assert!(standby.has_applied(until));
    read(&mut active, 1, 2);
    let next = commit(&mut active, 2);
    let entry = next.messages().into_iter().find(|message| message.topic == Topic::Changelog).unwrap();
    assert_eq!(standby.follow(until, entry.key, entry.value), Ok(false));
    assert!(!standby.has_applied(until), "its digest is that of no commit");
    assert_eq!(follow(&mut standby, &next, 1), Ok(true));
    assert!(standby.has_applied(until));
}
