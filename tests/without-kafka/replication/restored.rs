//! The topics are far ahead of the state, as after a restore from a backup.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hotspare_kafka::model::Kafka;
use hotspare_machine::changelog::Receipt;
use hotspare_os::sync::Mutex;

use super::{Node, P0, broker, calm_run, committed, feed, finish, start_node, wait_known};

const BACKUP: i64 = 100;
const LOST: i64 = 2_000;
const TOTAL: i64 = 2_200;

fn end_of(kafka: &Mutex<Kafka>, topic: &str) -> i64 {
    kafka.lock().bounds(topic, 0).expect("the topic exists").end
}

fn consume(node: &Node, epoch: u64, until: i64) {
    let running = node.promote(epoch);
    node.wait_consumed(epoch, until, &running);
    finish(running);
}

/// A broker whose changelog ends at the backup.
fn restored() -> Arc<Mutex<Kafka>> {
    let kafka = broker();
    let node = start_node(&kafka, 0, 0);
    feed(&kafka, 0..BACKUP);
    consume(&node, 1, BACKUP);
    kafka.lock().write_markers();
    let backup: Vec<_> = kafka
        .lock()
        .entries("changelog", 0)
        .expect("it exists")
        .iter()
        .filter_map(|entry| entry.data())
        .cloned()
        .collect();
    feed(&kafka, BACKUP..LOST);
    consume(&node, 2, LOST);
    node.release();
    let mut broker = kafka.lock();
    broker.write_markers();
    broker.recreate_topic("changelog").expect("it exists");
    broker.append("changelog", 0, &backup).expect("it is empty");
    drop(broker);
    kafka
}

/// Promotes a node that loses Kafka when its last commit has such a receipt of the outputs.
fn die_when(kafka: &Arc<Mutex<Kafka>>, level: u32, is_time: impl Fn(u64, &Receipt) -> bool + Send + Sync + 'static) {
    let node = start_node(kafka, 1, 0);
    node.statuses.set_format_level(level);
    wait_known(&node, "the backup", |status| status.digest_equal == Some(true) && status.caught_up_at.is_some());
    let statuses = node.statuses.clone();
    let last_commit = move || {
        statuses.get(P0).and_then(|status| Some((status.progress?.commit, status.origin?.receipts.output.clone()?)))
    };
    let (first, _) = last_commit().expect("a commit");
    let condition = move || last_commit().is_some_and(|(commit, receipt)| is_time(commit - first, &receipt));
    assert!(node.world.dies_when.set(Box::new(condition)).is_ok());
    let running = node.promote(3);
    wait_known(&node, "its death", |_| node.world.is_cut_off.load(Ordering::Relaxed));
    running.stop();
}

/// Lets a new node consume the rest. Returns the windows and the dead letters.
fn take_over(kafka: &Arc<Mutex<Kafka>>) -> (Vec<String>, Vec<String>) {
    let node = start_node(kafka, 2, 0);
    feed(kafka, LOST..TOTAL);
    consume(&node, 4, TOTAL);
    let status = node.statuses.get(P0).expect("a replica");
    assert_eq!(status.origin.and_then(|origin| origin.receipts.output.as_ref()?.ahead_from), None);
    assert_eq!(status.progress.expect("a commit").entries, 5, "one window of each device, and no note");
    (committed(kafka, "windows"), committed(kafka, "dead-letters"))
}

fn is_noted(_: u64, receipt: &Receipt) -> bool {
    receipt.unnoted.as_ref().is_some_and(|unnoted| unnoted.offsets.is_empty())
}

#[test]
fn a_successor_continues_at_any_commit_of_a_restore_also_after_an_upgrade() {
    let expected = calm_run(TOTAL);
    for level in [7, 8] {
        for commits in 1..=5 {
            let kafka = restored();
            die_when(&kafka, level, move |count, _| count >= commits);
            assert_eq!(take_over(&kafka), expected, "level {level}, {commits} commits");
        }
    }
}

#[test]
fn a_successor_does_not_read_the_outputs_since_the_backup() {
    let kafka = restored();
    let earlier = committed(&kafka, "windows");
    die_when(&kafka, 8, is_noted);
    let end = end_of(&kafka, "windows");
    kafka.lock().write_markers();
    kafka.lock().delete_before("windows", 0, end).expect("the offset is in the log");
    assert_eq!([earlier, take_over(&kafka).0].concat(), calm_run(TOTAL).0);
}

#[test]
fn outputs_that_kafka_loses_after_they_were_noted_are_published_again() {
    let kafka = restored();
    die_when(&kafka, 8, is_noted);
    let end = end_of(&kafka, "windows");
    kafka.lock().truncate("windows", 0, end / 2).expect("the topic exists");
    assert_eq!(take_over(&kafka), calm_run(TOTAL));
}
