//! Replicas of the window store with unreadable or forged changelog records.

use std::sync::Arc;

use hotspare_kafka::{CommitResult, Topic};
use hotspare_machine::changelog::SETTINGS_KEY;
use hotspare_readings::InputRecord;
use hotspare_replica::machine::{FollowError, Replica, SyncState};
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::Progress;
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;

const BASE_MS: i64 = 1_704_067_200_000;

fn replica() -> Replica<Store> {
    let rules = "[input]\ntopic = \"iot\"\n[[input.value]]\nname = \"a\"\npointer = \"/a\"\n";
    let rules = Arc::new(Settings::from_toml(rules).expect("a configuration")).without_window_defaults();
    Replica::new(Store::new(Arc::clone(&rules), PartitionId(0)), Offset(0))
}

/// Key and value.
type Record = (Vec<u8>, Option<Vec<u8>>);

/// An active, its changelog, and a standby that follows it.
struct Pair {
    active: Replica<Store>,
    standby: Replica<Store>,
    log: Vec<Record>,
    inputs: i64,
}

impl Pair {
    fn new() -> Self {
        Self { active: replica(), standby: replica(), log: Vec::new(), inputs: 0 }
    }

    /// Commits one reading per device and returns the changelog records, without the settings.
    fn commit(&mut self, devices: &[&str]) -> Vec<Record> {
        for device in devices {
            let value = format!("{{\"device_id\":\"{device}\",\"ts\":{BASE_MS},\"a\":{}}}", self.inputs);
            let record = InputRecord {
                offset: Offset(self.inputs),
                timestamp_ms: BASE_MS,
                key: Some(device.as_bytes()),
                value: Some(value.as_bytes()),
                headers: Vec::new(),
            };
            self.active.apply(&record).expect("no panic");
            self.inputs += 1;
        }
        let transaction = self.active.transaction(Epoch(1), Offset(self.inputs));
        let messages = transaction.messages().into_iter().filter(|message| message.topic == Topic::Changelog);
        let records = messages.map(|message| (message.key.unwrap().to_vec(), message.value.map(<[u8]>::to_vec)));
        let records: Vec<Record> = records.filter(|(key, _)| key != SETTINGS_KEY).collect();
        self.log.extend_from_slice(&records);
        let changelog_next = Offset(i64::try_from(self.log.len()).unwrap());
        self.active.committed(&transaction, CommitResult { changelog_next });
        records
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.log.push((key.to_vec(), value.map(<[u8]>::to_vec)));
    }

    /// Lets the standby apply the rest of the changelog.
    fn follow(&mut self) -> SyncState {
        follow(&mut self.standby, &self.log)
    }

    /// Restores a new replica from the fully compacted changelog.
    fn restored(&self) -> (Replica<Store>, SyncState) {
        let newest = |offset: usize| self.log[offset + 1..].iter().all(|(key, _)| *key != self.log[offset].0);
        let compacted: Vec<_> = (0..self.log.len()).filter(|offset| newest(*offset)).collect();
        let mut replica = replica();
        for offset in compacted {
            let (key, value) = &self.log[offset];
            replica
                .follow(Offset(i64::try_from(offset).unwrap()), Some(key), value.as_deref(), || None)
                .expect("same rules");
        }
        let sync_state = replica.reached_end(Offset(i64::try_from(self.log.len()).unwrap()));
        (replica, sync_state)
    }
}

fn follow(replica: &mut Replica<Store>, log: &[Record]) -> SyncState {
    let from = usize::try_from(replica.next().0).unwrap();
    for (offset, (key, value)) in log.iter().enumerate().skip(from) {
        replica
            .follow(Offset(i64::try_from(offset).unwrap()), Some(key), value.as_deref(), || None)
            .expect("same rules");
    }
    replica.reached_end(Offset(i64::try_from(log.len()).unwrap()))
}

fn expect_incomplete(sync_state: &SyncState) -> &str {
    match sync_state {
        SyncState::Incomplete(problem) => problem,
        other => panic!("not lacking: {other:?}"),
    }
}

#[test]
fn an_unreadable_record_affects_only_replicas_without_the_previous_value() {
    let mut pair = Pair::new();
    let records = pair.commit(&["d1", "d2"]);
    assert_eq!(pair.follow(), SyncState::InSync);
    let key = records[0].0.clone();
    pair.write(&key, Some(b"\x07garbage"));
    // The standby still has the previous value, but a replica restored after compaction does not.
    assert_eq!(pair.follow(), SyncState::InSync);
    let warning = pair.standby.warning().expect("a warning");
    let (restored, sync_state) = pair.restored();
    for message in [&warning, expect_incomplete(&sync_state)] {
        for part in ["offset 3", "version 7", "device \"d1\", metric \"a\"", "Repair: "] {
            assert!(message.contains(part), "{part}: {message}");
        }
    }
    assert!(!restored.is_following() && restored.unreadable_records() == 1);
    pair.commit(&["d2"]);
    assert!(pair.standby.warning().is_some());
    expect_incomplete(&pair.restored().1);
    // The next record with this key repairs both replicas.
    pair.commit(&["d1"]);
    assert_eq!((pair.follow(), pair.standby.warning()), (SyncState::InSync, None));
    assert_eq!(pair.restored().1, SyncState::InSync);
}

#[test]
fn a_new_active_rewrites_the_keys_of_unreadable_records() {
    let mut pair = Pair::new();
    let records = pair.commit(&["d1", "d2"]);
    let key = records[0].0.clone();
    pair.write(&key, Some(b""));
    pair.write(b"\x01 no key of a window", Some(b"garbage"));
    assert_eq!(pair.follow(), SyncState::InSync);
    std::mem::swap(&mut pair.active, &mut pair.standby);
    let written = pair.commit(&[]);
    let of = |key: &[u8]| written.iter().find(|record| record.0 == key).map(|record| record.1.clone());
    assert_eq!(of(&key), Some(records[0].1.clone()), "what the active had");
    assert_eq!(of(b"\x01 no key of a window"), Some(None), "a tombstone for what is none of ours");
    assert_eq!((pair.active.warning(), pair.restored().1), (None, SyncState::InSync));
    assert_eq!(pair.commit(&["d2"]).len(), 2, "once is enough");
}

#[test]
fn an_unreadable_progress_record_prevents_promotion() {
    let mut pair = Pair::new();
    pair.commit(&["d1"]);
    assert_eq!(pair.follow(), SyncState::InSync);
    pair.write(Progress::key(), Some(b"\x01garbage"));
    let sync_state = pair.follow();
    assert!(expect_incomplete(&sync_state).contains("progress record"), "{sync_state:?}");
    assert_eq!(pair.standby.digest_equal(), Some(true), "the digest tells nothing of it");
    pair.commit(&["d2"]);
    assert_eq!(pair.follow(), SyncState::InSync);
}

#[test]
fn a_record_that_no_active_wrote_is_seen_even_after_the_last_commit() {
    let mut pair = Pair::new();
    let records = pair.commit(&["d1", "d2"]);
    assert_eq!(pair.follow(), SyncState::InSync);
    pair.write(&records[0].0, None);
    assert!(
        matches!(pair.follow(), SyncState::Failed(FollowError::Diverged { is_sound: true, .. })),
        "an entry is gone"
    );
}
