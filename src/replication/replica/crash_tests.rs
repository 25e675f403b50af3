//! Crashes replicas of the counter machine and compares the result with a clean run.
//!
//! A seed fixes the sequence of Kafka faults and the crash point, but not the scheduling of threads.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hotspare_kafka::model::{Kafka, NewRecord};
use hotspare_os::sync::Mutex;

use crate::checkpoint::Directory;
use crate::control::TenureEnd;
use crate::counter::{Counter, NoSettings};
use crate::options::ActiveOptions;
use crate::testing::{BEGIN_MS, Node, OPTIONS, P0, Running, broker, broker_with, committed, finish, wait_known};

/// More records than one poll returns, so that an active reads while a commit is in flight.
const ROUND: i64 = 1_100;
const TOTAL: i64 = 3 * ROUND;
const FAULTS_PERMILLE: u32 = 100;

/// The outputs, the digest and the record count.
type Outcome = (Vec<String>, u128, u64);

static CLEAN_RUN: LazyLock<Outcome> = LazyLock::new(|| {
    let kafka = broker();
    (0..2).for_each(|round| feed(&kafka, round));
    let outcome = run_last_round(&kafka, &Node::start(&kafka, NoSettings, 0, 0), 1);
    assert!(outcome.0.len() > 100 && outcome.2 == TOTAL as u64, "{outcome:?}");
    outcome
});

/// Appends one round of input. The last round has a record on which the counter panics.
fn feed(kafka: &Mutex<Kafka>, round: i64) {
    let record = |number: i64| NewRecord {
        timestamp_ms: BEGIN_MS,
        key: Some(format!("key-{}", number % 7).into()),
        value: (number != TOTAL - 10).then(|| vec![(number % 13) as u8].into()),
        ..NewRecord::default()
    };
    let records: Vec<_> = (round * ROUND..(round + 1) * ROUND).map(record).collect();
    kafka.lock().append("readings", 0, &records).unwrap();
}

fn run_first_round(kafka: &Arc<Mutex<Kafka>>, seed: u64, faults_permille: u32) -> ([Node<Counter>; 2], Running) {
    let nodes = [seed, !seed].map(|seed| Node::start(kafka, NoSettings, seed, faults_permille));
    feed(kafka, 0);
    let running = nodes[0].promote(1);
    nodes[0].wait_consumed(1, ROUND, &running);
    (nodes, running)
}

fn run_last_round(kafka: &Mutex<Kafka>, node: &Node<Counter>, epoch: u64) -> Outcome {
    feed(kafka, 2);
    let running = node.promote(epoch);
    node.wait_consumed(epoch, TOTAL, &running);
    finish_last_round(kafka, node, running)
}

fn finish_last_round(kafka: &Mutex<Kafka>, node: &Node<Counter>, running: Running) -> Outcome {
    assert!(matches!(finish(running), TenureEnd::Stopped));
    assert_eq!(*node.troubles.lock(), [""; 0]);
    let progress = node.statuses.get(P0).unwrap().progress.unwrap();
    (committed(kafka, "windows"), progress.digest, progress.counters.0)
}

/// Appends the second round of input, and disconnects the active from Kafka after `steps` more requests and responses.
fn crash_in_second_round(kafka: &Mutex<Kafka>, active: &Node<Counter>, steps: u64) {
    let count = AtomicU64::new(0);
    feed(kafka, 1);
    assert!(active.world.dies_when.set(Box::new(move || count.fetch_add(1, Ordering::Relaxed) == steps)).is_ok());
    wait_known(active, "the crash", |_| active.world.is_cut_off.load(Ordering::Relaxed));
}

fn reconnect_and_stop(node: &Node<Counter>, running: Running) {
    node.world.is_cut_off.store(false, Ordering::Relaxed);
    let end = finish(running);
    assert!(matches!(end, TenureEnd::Stopped | TenureEnd::Fenced { .. }), "{end:?}");
}

#[test]
fn failover_and_failback_around_a_commit_change_no_result() {
    for (seed, faults) in (0..24).flat_map(|seed| [(seed, 0), (seed, FAULTS_PERMILLE)]) {
        let kafka = broker();
        let ([first, second], deposed) = run_first_round(&kafka, seed, faults);
        crash_in_second_round(&kafka, &first, seed);
        let successor = second.promote(2);
        second.wait_consumed(2, 2 * ROUND, &successor);
        reconnect_and_stop(&first, deposed);
        // The second node is not told of the failback, and competes for the last round until it is fenced.
        feed(&kafka, 2);
        let running = (3..10).find_map(|epoch| {
            let running = first.promote(epoch);
            match first.try_consume(epoch, TOTAL, &running) {
                Ok(()) => Some(running),
                // After a fault, the second node can renew its tenure, which fences the first. A leader then orders the next epoch.
                Err(TenureEnd::Fenced { .. }) if faults > 0 => None,
                Err(end) => panic!("seed {seed}: the tenure of epoch {epoch} is over: {end:?}"),
            }
        });
        let running = running.expect("a tenure that is not fenced");
        assert_eq!(finish_last_round(&kafka, &first, running), *CLEAN_RUN, "seed {seed}");
        reconnect_and_stop(&second, successor);
        assert_eq!(committed(&kafka, "windows"), CLEAN_RUN.0, "seed {seed}");
        // A rebuild would hide a faulty rollback. Only compaction, which is one of the faults, justifies a rebuild.
        assert!(faults > 0 || first.context.storage.created.load(Ordering::Relaxed) == 1, "seed {seed}: rebuilt");
    }
}

#[test]
fn a_restore_from_an_old_checkpoint_changes_no_result() {
    for seed in [3, 9, 15, 40] {
        let kafka = broker();
        let ([first, mut second], deposed) = run_first_round(&kafka, seed, FAULTS_PERMILLE);
        wait_known(&second, "a checkpoint", |status| status.checkpoint_at.is_some());
        second.release();
        crash_in_second_round(&kafka, &first, seed);

        second.restore();
        assert_eq!(run_last_round(&kafka, &second, 2), *CLEAN_RUN, "seed {seed}");
        let families = second.statuses.meters().gather();
        let restores = families.iter().filter(|it| it.name() == "restore_seconds").flat_map(|it| it.get_metric());
        let used = restores.filter(|series| series.get_histogram().get_sample_count() > 0);
        let sources: Vec<_> = used.flat_map(|series| series.get_label()).map(|label| label.value()).collect();
        assert!(sources.contains(&"checkpoint"), "seed {seed}: the checkpoint was not used: {sources:?}");
        reconnect_and_stop(&first, deposed);
    }
}

#[test]
fn a_checkpoint_has_the_brokers_time_of_the_last_commit_of_input() {
    // The first node has written that commit, and the second has followed it.
    for (successor, has_append_time) in [(0, true), (1, true), (0, false), (1, false)] {
        let kafka = broker_with(has_append_time);
        let (mut nodes, running) = run_first_round(&kafka, 0, 0);
        finish(running);
        let node = &mut nodes[successor];
        let directory = Directory::open_to_read(node.folder.path().join(P0.to_string()));
        wait_known(node, "a checkpoint with all input", |status| {
            let progress = status.progress.as_ref().filter(|it| it.next_input_offset.0 == ROUND).map(|it| it.encode());
            directory.list().unwrap().iter().filter_map(|file| file.header()).any(|it| Some(it.progress) == progress)
        });
        node.release();
        node.restore();
        node.promotions.lock().clear();

        let running = node.promote(2);
        wait_known(node, "the promotion", |_| !node.promotions.lock().is_empty());
        assert_eq!(node.promotions.lock()[0].since_commit.is_some(), has_append_time, "node {successor}");
        assert_eq!(node.statuses.get(P0).unwrap().origin.unwrap().input_committed_ms, None);
        finish(running);
    }
}

#[test]
fn a_panic_outside_of_a_record_fails_the_tenure_and_the_replica_is_rebuilt() {
    let kafka = broker();
    let ([first, second], failing) = run_first_round(&kafka, 0, 0);
    first.context.storage.panics_in_seal.store(true, Ordering::Relaxed);
    feed(&kafka, 1);
    let end = failing.join();
    assert!(matches!(&end, TenureEnd::Failed(why) if why.contains("internal error: in seal")), "{end:?}");
    assert_eq!(run_last_round(&kafka, &second, 2), *CLEAN_RUN);
    wait_known(&first, "the rebuild", |status| status.progress.as_ref().is_some_and(|it| it.digest == CLEAN_RUN.1));
}

#[test]
fn records_that_panic_are_applied_at_most_twice_and_commits_continue() {
    const RECORDS: i64 = 600;
    let kafka = broker();
    let record = |number: i64| NewRecord {
        timestamp_ms: BEGIN_MS,
        key: Some("key".into()),
        value: (number % 3 == 2).then(|| vec![1].into()),
        ..NewRecord::default()
    };
    kafka.lock().append("readings", 0, &Vec::from_iter((0..RECORDS).map(record))).unwrap();
    let options = ActiveOptions { commit_interval: Duration::from_secs(1), ..OPTIONS };
    let node = Node::<Counter>::start_with(&kafka, NoSettings, (0, 0), options);
    let running = node.promote(1);
    node.wait_consumed(1, RECORDS, &running);
    let (outputs, _, records) = finish_last_round(&kafka, &node, running);
    assert_eq!((outputs, records), (vec!["100 at 299".to_owned(), "100 at 599".to_owned()], RECORDS as u64));
    let calls = node.context.storage.record_calls.load(Ordering::Relaxed);
    assert!(i64::from(calls) <= 2 * RECORDS, "{calls} calls of apply and reject");
}
