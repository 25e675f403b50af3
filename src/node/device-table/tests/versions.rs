//! Nodes that share the topic of a table.

use std::sync::Arc;
use std::time::Duration;

use hotspare_kafka::model::{Kafka, ModelLog, ModelOptions, SeededWorld, TopicConfig};
use hotspare_os::sync::Mutex;
use hotspare_os::wall_clock_ms;
use tempfile::TempDir;

use super::schema;
use crate::follower::Follower;
use crate::{ChangeError, ChangeRequest, Demand, Edit, TableReader, TableTopic, to_csv};

const DAY_MS: i64 = 86_400_000;
pub(super) const DEMAND: Demand = Demand { in_force: Vec::new(), restores_first: true };

pub(super) struct Plant {
    kafka: Arc<Mutex<Kafka>>,
    log: Arc<ModelLog>,
    disks: TempDir,
}

impl Plant {
    pub(super) fn new() -> Self {
        Self::with_broker_clock(wall_clock_ms())
    }

    fn with_broker_clock(now_ms: i64) -> Self {
        let kafka = Arc::new(Mutex::new(Kafka::default()));
        let config =
            TopicConfig { compact: true, log_append_time: true, segment_records_max: 1, ..TopicConfig::default() };
        kafka.lock().create_topic("devices", 1, config).unwrap();
        let options = ModelOptions::sample(Duration::from_secs(1), Duration::from_secs(1));
        let log = ModelLog::new(Arc::clone(&kafka), Arc::new(SeededWorld::new(1, 0, now_ms)), options);
        Self { kafka, log: Arc::new(log), disks: TempDir::new().unwrap() }
    }

    pub(super) fn node(&self, name: &str) -> Follower {
        Follower::new(self.log.clone(), self.disks.path().join(name))
    }

    /// The rows of a version in the topic, or of the newest.
    pub(super) fn rows(&self, version: Option<u64>) -> Option<String> {
        let table = TableReader::new(&*self.log).version(version).unwrap()?;
        Some(to_csv(&table, &schema()).split_once('\n')?.1.replace(",,\n", " "))
    }
}

pub(super) fn request() -> ChangeRequest {
    ChangeRequest {
        schema: schema(),
        by: "alice".to_owned(),
        reason: String::new(),
        is_dry_run: false,
        is_immediate: false,
        in_force: Vec::new(),
        newest_copy: 0,
        rules: None,
        fleet: None,
        is_strict: false,
    }
}

fn file(rows: &str) -> Edit {
    Edit::File { bytes: format!("serial,limit\n{rows}\n").into(), remove: None }
}

pub(super) fn apply(node: &mut Follower, rows: &str) -> u64 {
    node.change(&request(), file(rows), &DEMAND).unwrap().change.version
}

#[test]
fn changes_through_different_nodes_add_up_and_a_repeated_or_dry_one_writes_nothing() {
    let plant = Plant::new();
    let [mut a, mut b] = ["a", "b"].map(|name| plant.node(name));
    assert_eq!([apply(&mut a, "x,1"), apply(&mut b, "y,2"), apply(&mut a, "y,2")], [1, 2, 2]);
    a.change(&ChangeRequest { is_dry_run: true, ..request() }, file("z,3"), &DEMAND).unwrap();
    assert_eq!(plant.rows(None).unwrap(), "x,1 y,2 ");
    assert_eq!(plant.rows(Some(1)).unwrap(), "x,1 ");
}

#[test]
fn of_two_writers_of_a_version_the_first_counts_also_after_compaction() {
    let [plant, elsewhere] = [Plant::new(), Plant::new()];
    let mut slow = elsewhere.node("slow");
    apply(&mut slow, "x,2");
    apply(&mut plant.node("quick"), "x,1");
    assert!(!TableTopic::default().write(&*plant.log, slow.catalog.newest().unwrap()).unwrap());
    apply(&mut plant.node("quick"), "y,1");
    plant.kafka.lock().compact("devices", 0).unwrap();
    assert_eq!(plant.rows(Some(1)).unwrap(), "x,1 ");
}

#[test]
fn a_version_of_several_chunks_is_seen_whole_or_not_at_all() {
    let plant = Plant::new();
    apply(&mut plant.node("a"), "x,1");
    apply(&mut plant.node("a"), &(0..30_000).map(|number| format!("d{number},2\n")).collect::<String>());
    assert_eq!(plant.rows(None).unwrap().matches(",2 ").count(), 30_000);
    let end = plant.kafka.lock().entries("devices", 0).unwrap().len() as i64;
    assert!(end > 4);
    for offset in (2..end).rev() {
        plant.kafka.lock().truncate("devices", 0, offset).unwrap();
        assert_eq!(plant.rows(None).unwrap(), "x,1 ");
    }
}

#[test]
fn a_lost_topic_is_written_again_from_a_disk() {
    let plant = Plant::new();
    let mut node = plant.node("a");
    apply(&mut node, "x,1");
    apply(&mut node, "y,2");
    node.save().unwrap();
    plant.kafka.lock().recreate_topic("devices").unwrap();
    let early = plant.node("new").change(&ChangeRequest { newest_copy: 2, ..request() }, file("z,3"), &DEMAND);
    assert!(matches!(early, Err(ChangeError::Unavailable(_))), "{early:?}");
    plant.node("a").follow(&DEMAND).unwrap();
    assert_eq!(apply(&mut plant.node("new"), "z,3"), 3);
    assert_eq!(plant.rows(None).unwrap(), "x,1 y,2 z,3 ");
}

#[test]
fn without_any_copy_only_a_file_replaces_a_lost_table() {
    let plant = Plant::new();
    let request = ChangeRequest { in_force: vec![Some(7)], ..request() };
    let cells = Edit::Cells { device: "x".to_owned(), cells: [("limit".to_owned(), "1".to_owned())].into() };
    let mut node = plant.node("a");
    assert!(
        node.change(&request, cells, &DEMAND)
            .unwrap_err()
            .to_string()
            .contains("version 7 of the device table is lost")
    );
    assert_eq!(node.change(&request, file("x,1"), &DEMAND).unwrap().change.version, 8);
}

#[test]
fn old_rows_are_deleted_unless_a_partition_still_uses_them() {
    let plant = Plant::new();
    for limit in 1..=3 {
        apply(&mut plant.node("a"), &format!("x,{limit}"));
    }
    for (days, oldest_in_force, kept) in [(7, 3, [true; 3]), (9, 2, [false, true, true]), (9, 3, [false, false, true])]
    {
        let topic = TableTopic::open(&*plant.log).unwrap();
        topic.delete_old(&*plant.log, wall_clock_ms() + days * DAY_MS, oldest_in_force).unwrap();
        assert_eq!([1, 2, 3].map(|version| plant.rows(Some(version)).is_some()), kept);
    }
}

#[test]
fn a_clock_that_is_behind_does_not_age_a_replaced_version() {
    for broker_ahead_ms in [-30 * DAY_MS, 30 * DAY_MS] {
        let plant = Plant::with_broker_clock(wall_clock_ms() + broker_ahead_ms);
        apply(&mut plant.node("a"), "x,1");
        apply(&mut plant.node("a"), "x,2");
        let now_ms = wall_clock_ms() + broker_ahead_ms.max(0);
        for (days, is_kept) in [(7, true), (9, false)] {
            TableTopic::open(&*plant.log).unwrap().delete_old(&*plant.log, now_ms + days * DAY_MS, 2).unwrap();
            assert_eq!(plant.rows(Some(1)).is_some(), is_kept);
        }
    }
}
