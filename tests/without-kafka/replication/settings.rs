//! Replicas of the window store follow changes of settings.

use std::sync::Arc;

use hotspare_kafka::{CommitResult, Message, Topic};
use hotspare_machine::changelog::{Origin, SETTINGS_KEY};
use hotspare_machine::record::InputRecord;
use hotspare_replica::machine::{FollowError, Replica};
use hotspare_replica::transaction::Transaction;
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::EntryKey;
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;

const PLAIN: &str = "[input]\ntopic = \"iot\"\n[window]\nsize = \"10s\"\n";

fn settings(more: &str) -> Arc<Settings> {
    Arc::new(Settings::from_toml(&format!("{PLAIN}{more}")).unwrap()).without_window_defaults()
}

fn replica() -> Replica<Store> {
    Replica::new(Store::new(settings(""), PartitionId(0)), Offset(0))
}

fn read(active: &mut Replica<Store>, offset: i64, second: i64) {
    let value = format!("{{\"device_id\":\"a\",\"ts\":{},\"value\":1}}", 1_700_000_000 + second);
    let record = InputRecord {
        offset: Offset(offset),
        timestamp_ms: (1_700_000_000 + second) * 1000,
        key: None,
        value: Some(value.as_bytes()),
        headers: Vec::new(),
    };
    active.apply(&record).unwrap();
}

/// Applies the changelog records of a transaction to a standby, skipping the first `from` records.
fn follow(standby: &mut Replica<Store>, transaction: &Transaction, from: usize) -> Result<bool, FollowError> {
    let mut is_commit = Ok(false);
    for Message { key, value, headers, .. } in
        transaction.messages().into_iter().filter(|message| message.topic == Topic::Changelog).skip(from)
    {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.into(), value.as_deref())).collect();
        is_commit = standby.follow(standby.next(), key, value, || Origin::from_headers(&headers));
    }
    is_commit
}

/// Commits the open batch and returns the transaction.
fn commit(active: &mut Replica<Store>, next_input: i64) -> Transaction {
    let transaction = active.transaction(Epoch(1), Offset(next_input));
    active.committed(&transaction, CommitResult { changelog_next: Offset(active.next().0 + 10) });
    transaction
}

fn change(active: &mut Replica<Store>, more: &str, offset: i64) {
    let next = active.state().plan_reconfiguration(&settings(more), Offset(offset)).unwrap();
    active.change_settings(next);
}

#[test]
fn standbys_adopt_new_settings_and_an_uncommitted_change_is_rolled_back() {
    let (mut active, mut standby) = (replica(), replica());
    read(&mut active, 0, 1);
    assert_eq!(follow(&mut standby, &commit(&mut active, 1), 0), Ok(true));
    change(&mut active, "idle_close = \"5s\"\n", 1);
    assert_eq!(follow(&mut standby, &commit(&mut active, 1), 0), Ok(true));
    assert_eq!(standby.settings().hash(), active.settings().hash());
    read(&mut active, 1, 30);
    assert_eq!(follow(&mut standby, &commit(&mut active, 2), 0), Ok(true));
    assert_eq!((standby.digest_equal(), standby.checks().equal), (Some(true), 3));
    let before = (active.settings().hash(), active.state().recompute_digest());
    change(&mut active, "", 2);
    let _refused = active.transaction(Epoch(1), Offset(2));
    active.stand_by();
    assert_eq!((active.settings().hash(), active.state().recompute_digest()), before);
}

#[test]
fn records_that_precede_their_settings_force_a_rebuild_if_any_was_skipped() {
    // The standby's settings keep a series entry, but skip a deduplication key.
    for (has_identity, expected) in [(false, Ok(Some(true))), (true, Err(FollowError::OutdatedSettings))] {
        let (mut active, mut standby) = (replica(), replica());
        read(&mut active, 0, 1);
        assert_eq!(follow(&mut standby, &commit(&mut active, 1), 0), Ok(true));
        change(&mut active, "idle_close = \"5s\"\n", 1);
        // Compaction has removed the progress record of the change.
        let changed = commit(&mut active, 1);
        let Message { key, value, .. } = changed.messages()[0];
        assert_eq!(standby.follow(standby.next(), key, value, || None), Ok(false));
        read(&mut active, 1, 2);
        let next = commit(&mut active, 2);
        if has_identity {
            let key = [&[4, 1, b'a', 1, b'm'][..], &[0; 16]].concat();
            assert!(matches!(EntryKey::decode(&key), Some(EntryKey::Identity(..))));
            assert_eq!(standby.follow(standby.next(), Some(&key), None, || None), Ok(false));
        }
        let is_equal = follow(&mut standby, &next, 0).map(|_| standby.digest_equal());
        assert_eq!(is_equal, expected);
    }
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
    assert_eq!(standby.follow(until, entry.key, entry.value, || None), Ok(false));
    assert!(!standby.has_applied(until), "its digest is that of no commit");
    assert_eq!(follow(&mut standby, &next, 1), Ok(true));
    assert!(standby.has_applied(until));
}

fn writes_settings(transaction: &Transaction) -> bool {
    transaction.messages().iter().any(|message| message.key == Some(SETTINGS_KEY))
}

#[test]
fn a_commit_is_as_small_after_500_changes_and_a_new_standby_follows_them_all() {
    let mut active = replica();
    let mut log = vec![commit(&mut active, 0), commit(&mut active, 0)];
    for seconds in 1..=500 {
        change(&mut active, &format!("grace = '{seconds}s'"), 0);
        log.extend([commit(&mut active, 0), commit(&mut active, 0)]);
    }
    assert!(log.chunks(2).all(|pair| writes_settings(&pair[0]) && !writes_settings(&pair[1])));
    let bytes = |transaction: &Transaction| transaction.messages().iter().map(Message::bytes).sum::<usize>();
    assert!(bytes(&log[1001]) <= bytes(&log[1]) + 8, "only two numbers have grown");
    let mut standby = Replica::new(Store::new(Arc::clone(active.settings()), PartitionId(0)), Offset(0));
    for transaction in &log {
        assert_eq!(follow(&mut standby, transaction, 0), Ok(true));
    }
    assert!(!writes_settings(&commit(&mut standby, 0)));
}

#[test]
fn a_standby_that_misses_the_settings_rebuilds_and_one_that_sees_them_deleted_writes_them_again() {
    let [mut active, mut standby, mut late] = [replica(), replica(), replica()];
    change(&mut active, "grace = '1s'", 0);
    let first = commit(&mut active, 0);
    assert_eq!(follow(&mut late, &first, 1), Err(FollowError::OutdatedSettings));
    assert_eq!(follow(&mut standby, &first, 0), Ok(true));
    assert_eq!(standby.follow(standby.next(), Some(SETTINGS_KEY), None, || None), Ok(false));
    assert!(writes_settings(&commit(&mut standby, 0)) && !writes_settings(&commit(&mut standby, 0)));
}
