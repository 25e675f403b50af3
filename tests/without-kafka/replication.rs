//! Replicas of the window store on the in-memory Kafka, with failovers, lost requests, and replaced topics and clusters.

mod losses;
mod restored;
mod settings;
mod unreadable;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_kafka::model::{Access, Code, Kafka, NewRecord, TopicConfig};
use hotspare_os::sync::Mutex;
use hotspare_os::task::block_on;
use hotspare_replica::amendment::amend;
use hotspare_replica::control::TenureEnd;
use hotspare_replica::testing::{BEGIN_MS, P0, Running, WITHIN, broker, committed, finish, wait_known};
use hotspare_types::Offset;
use hotspare_windows::changelog::{Counters, Progress};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;

const RECORDS: i64 = 3000;
const TENURES: i64 = 12;

type Node = hotspare_replica::testing::Node<Store>;

fn start_node(kafka: &Arc<Mutex<Kafka>>, seed: u64, trouble_permille: u32) -> Node {
    Node::start(kafka, defaults(), seed, trouble_permille)
}

/// Each series has one entry, its open window.
fn defaults() -> Settings {
    Settings::from_toml("[input]\ntopic = 'readings'\n[window]\ngrace = '0s'\nidle_close = 'off'\n").expect("settings")
}

/// Appends readings of five devices, each reporting every ten minutes. Some readings are late.
fn feed(kafka: &Mutex<Kafka>, numbers: std::ops::Range<i64>) {
    let record = |number: i64| {
        let late_ms = if number % 17 == 0 { 7_200_000 } else { 0 };
        let (device, ts) = (number % 5, BEGIN_MS - 100 * 86_400_000 + number / 5 * 600_000 - late_ms);
        let value = format!(r#"{{"device_id":"d{device}","ts":{ts},"value":{}.1}}"#, number * 7 % 101);
        NewRecord { timestamp_ms: ts, value: Some(value.into()), ..NewRecord::default() }
    };
    let records: Vec<_> = numbers.map(record).collect();
    kafka.lock().append("readings", 0, &records).expect("they are in order");
}

/// The windows and dead letters of a run without faults.
fn calm_run(records: i64) -> (Vec<String>, Vec<String>) {
    let kafka = broker();
    let node = start_node(&kafka, 0, 0);
    feed(&kafka, 0..records);
    let running = node.promote(1);
    node.wait_consumed(1, records, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    (committed(&kafka, "windows"), committed(&kafka, "dead-letters"))
}

#[test]
fn failovers_on_a_broker_that_loses_requests_change_no_output() {
    let (windows, dead_letters) = calm_run(RECORDS);
    assert!(windows.len() > 200 && dead_letters.len() > 20, "{} and {}", windows.len(), dead_letters.len());

    let kafka = broker();
    let nodes = [1, 2].map(|seed| start_node(&kafka, seed, 100));
    let share = RECORDS / TENURES;
    let (mut old, mut fenced): (Option<(usize, Running)>, _) = (None, 0);
    for tenure in 0..TENURES {
        let (epoch, who) = (u64::try_from(tenure).expect("from 0") + 1, usize::try_from(tenure % 2).expect("0 or 1"));
        feed(&kafka, tenure * share..(tenure + 1) * share);
        // The previous active is either cut off or keeps running as a zombie.
        if let Some((before, _)) = &old {
            nodes[*before].world.is_cut_off.store(tenure % 3 != 0, Ordering::Relaxed);
        }
        let running = nodes[who].promote(epoch);
        // Only the last tenure has to consume all input.
        let goal = if tenure + 1 == TENURES { RECORDS } else { tenure * share + share / 2 };
        nodes[who].wait_consumed(epoch, goal, &running);
        if let Some((before, zombie)) = old.replace((who, running)) {
            nodes[before].world.is_cut_off.store(false, Ordering::Relaxed);
            let end = finish(zombie);
            match end {
                TenureEnd::Fenced { .. } => fenced += 1,
                TenureEnd::Stopped => {}
                other => panic!("{other:?}"),
            }
        }
    }
    let (_, running) = old.expect("the last tenure");
    assert!(matches!(finish(running), TenureEnd::Stopped));
    assert!(fenced > 0, "nobody tried to write after it was deposed");
    let (changelog, end) = {
        let kafka = kafka.lock();
        let entries = kafka.entries("changelog", 0).expect("it is there").len();
        (entries, kafka.bounds("changelog", 0).expect("it is there").end)
    };
    assert!(i64::try_from(changelog).is_ok_and(|entries| entries < end), "nothing was compacted");
    for node in &nodes {
        assert_eq!(*node.troubles.lock(), Vec::<String>::new());
        node.release();
    }
    assert_eq!(committed(&kafka, "windows"), windows);
    assert_eq!(committed(&kafka, "dead-letters"), dead_letters);
}

/// A node whose active has consumed some records and was then stopped.
fn stopped_after(records: i64) -> (Arc<Mutex<Kafka>>, Node) {
    let kafka = broker();
    let node = start_node(&kafka, 0, 0);
    feed(&kafka, 0..records);
    let running = node.promote(1);
    node.wait_consumed(1, records, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    (kafka, node)
}

#[test]
fn an_aborted_tail_of_the_input_is_committed_so_that_kafka_may_delete_it() {
    let (kafka, node) = stopped_after(50);
    let running = node.promote(2);
    node.wait_consumed(2, 50, &running);
    {
        let mut kafka = kafka.lock();
        let bridge = kafka.init_producer_id("bridge", 60_000).expect("a new id");
        kafka.add_partition("bridge", bridge, "readings", 0).expect("it is there");
        kafka.produce("bridge", bridge, "readings", 0, (0, &[NewRecord::default()])).expect("it is open");
        kafka.end_transaction("bridge", bridge, false).expect("it is open");
        kafka.write_markers();
    }
    node.wait_consumed(2, 52, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    assert_eq!(
        node.statuses.get(P0).and_then(|status| status.progress).map(|progress| progress.counters.records),
        Some(50)
    );
    kafka.lock().delete_before("readings", 0, 52).expect("it is the end");
    feed(&kafka, 50..60);
    let running = node.promote(3);
    node.wait_consumed(3, 62, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
}

fn recreate_input(kafka: &Mutex<Kafka>, records: i64) {
    {
        let mut kafka = kafka.lock();
        kafka.delete_topic("readings").expect("it is there");
        kafka.create_topic("readings", 1, TopicConfig::default()).expect("it is gone");
    }
    feed(kafka, 0..records);
}

#[test]
fn a_recreated_input_is_read_only_once_an_operator_says_from_where() {
    let (kafka, node) = stopped_after(50);
    let before = committed(&kafka, "windows");
    recreate_input(&kafka, 80);
    let end = node.promote(2).join();
    let TenureEnd::Barred(bar) = end else { panic!("{end:?}") };
    assert!(bar.why.contains("recreated: offset 50 belongs to the one with id"), "{}", bar.why);
    assert_eq!(committed(&kafka, "windows"), before, "nothing is read");
    let topic_id = block_on(node.log.input_reader(P0)).expect("a reader").topic_id();
    let amended = amend::<Counters>(&*node.log, P0, |progress, origin| {
        progress.next_input_offset = Offset(0);
        (origin.input_topic_id, origin.input_leader_epoch, origin.begun_anew_at) = (topic_id, None, progress.commit);
    });
    assert_eq!(amended.expect("it is written").map(|newest| newest.progress.next_input_offset), Some(Offset(0)));
    wait_known(&node, "the operator's word", |status| {
        status.origin.as_ref().is_some_and(|origin| origin.begun_anew_at > 0)
    });
    let running = node.promote(3);
    node.wait_consumed(3, 80, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    let counted = node.statuses.get(P0).and_then(|status| status.progress).expect("a commit").counters;
    assert_eq!(counted.records, 130, "of both topics");
}

#[test]
fn an_active_whose_input_is_recreated_stops() {
    let kafka = broker();
    let node = start_node(&kafka, 0, 0);
    feed(&kafka, 0..50);
    let running = node.promote(1);
    node.wait_consumed(1, 50, &running);
    recreate_input(&kafka, 90);
    let end = running.join();
    assert!(matches!(&end, TenureEnd::Failed(why) if why.contains("recreated")), "{end:?}");
    let read = node.statuses.get(P0).and_then(|status| status.progress).expect("a commit").next_input_offset;
    assert_eq!(read, Offset(50), "nothing of the other topic is counted");
}

#[test]
fn a_second_cluster_of_the_same_name_fences_nobody_and_names_the_owner() {
    let kafka = broker();
    let node = start_node(&kafka, 0, 0);
    feed(&kafka, 0..50);
    let running = node.promote(1);
    node.wait_consumed(1, 50, &running);
    let mut other = start_node(&kafka, 1, 0);
    other.cluster_id = "theirs";
    let end = other.promote(7).join();
    let TenureEnd::Barred(bar) = end else { panic!("{end:?}") };
    for part in ["id ours (last written by a at a:1)", "this one has id theirs", "take-over --cluster-id theirs"] {
        assert!(bar.why.contains(part), "{part}: {}", bar.why);
    }
    feed(&kafka, 50..90);
    node.wait_consumed(1, 90, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped), "it was not disturbed");
    let amended = amend::<Counters>(&*other.log, P0, |_, origin| "theirs".clone_into(&mut origin.cluster_id));
    assert!(amended.expect("it is written").is_some());
    wait_known(&other, "the new owner", |status| status.origin.as_ref().is_some_and(|it| it.cluster_id == "theirs"));
    wait_known(&node, "the new owner", |status| status.origin.as_ref().is_some_and(|it| it.cluster_id == "theirs"));
    feed(&kafka, 90..120);
    let running = other.promote(8);
    other.wait_consumed(8, 120, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    assert!(matches!(node.promote(9).join(), TenureEnd::Barred(_)), "now it is the other way round");
}

#[test]
fn a_transactional_id_that_kafka_forgot_in_a_quiet_week_is_reacquired_by_the_same_tenure() {
    let kafka = broker();
    let node = start_node(&kafka, 0, 0);
    feed(&kafka, 0..50);
    let running = node.promote(1);
    node.wait_consumed(1, 50, &running);
    for round in 1..4 {
        {
            let mut kafka = kafka.lock();
            kafka.write_markers();
            kafka.expire_transactional_ids();
        }
        feed(&kafka, round * 50..(round + 1) * 50);
        node.wait_consumed(1, (round + 1) * 50, &running);
    }
    assert!(matches!(finish(running), TenureEnd::Stopped));
}

#[test]
fn a_standby_whose_fetches_fail_silently_reports_its_lag() {
    let (kafka, node) = stopped_after(50);
    let standby = start_node(&kafka, 1, 0);
    wait_known(&standby, "the end of the changelog", |status| status.digest_equal == Some(true));
    let running = node.promote(2);
    node.wait_consumed(2, 50, &running);
    kafka.lock().refuse("changelog", Access::Fetch, Some(Code::NotLeaderOrFollower));
    feed(&kafka, 50..100);
    node.wait_consumed(2, 100, &running);
    wait_known(&standby, "the lag", |status| status.lag_records() > 0);
    assert!(matches!(finish(running), TenureEnd::Stopped));
}

#[test]
fn a_wait_for_late_markers_is_reported_although_no_commit_was_slow() {
    let kafka = broker();
    let node = start_node(&kafka, 0, 0);
    feed(&kafka, 0..1);
    let running = node.promote(1);
    node.wait_consumed(1, 1, &running);
    let (statuses, found_late_at) = (node.statuses.clone(), Arc::new(Mutex::new((0, None))));
    let shared = Arc::clone(&found_late_at);
    // The markers of the last commit come between the active's first and second attempt to read that commit back.
    let is_late = move || {
        let (Some(status), (fed, at)) = (statuses.get(P0), &mut *shared.lock()) else { return false };
        if status.activity.in_kafka_call && status.progress.is_some_and(|it| it.next_input_offset == Offset(*fed)) {
            at.get_or_insert_with(Instant::now);
        }
        at.is_none_or(|at| at.elapsed() < Duration::from_millis(50))
    };
    kafka.lock().write_markers();
    assert!(node.world.delays_markers_while.set(Box::new(is_late)).is_ok());
    // On a busy machine the markers may come before the first attempt.
    let is_reported = (2..12).any(|fed| {
        *found_late_at.lock() = (fed, None);
        feed(&kafka, fed - 1..fed);
        wait_known(&node, "the read-back", |status| !status.activity.in_kafka_call && found_late_at.lock().1.is_some());
        node.statuses.get(P0).is_some_and(|status| status.report(P0, Instant::now()).waited_ms >= 1_000)
    });
    assert!(is_reported);
    assert!(matches!(finish(running), TenureEnd::Stopped));
}

#[test]
fn a_forged_offset_beyond_the_input_is_refused_with_both_numbers() {
    let (kafka, node) = stopped_after(50);
    let mut forged = node.statuses.get(P0).and_then(|status| status.progress).expect("a commit");
    (forged.commit, forged.next_input_offset) = (forged.commit + 1, Offset(5_000));
    let record = NewRecord {
        timestamp_ms: BEGIN_MS,
        key: Some(Progress::key().into()),
        value: Some(forged.encode().into()),
        ..NewRecord::default()
    };
    kafka.lock().append("changelog", 0, &[record]).expect("it is taken");
    wait_known(&node, "the forged record", |status| {
        status.progress.as_ref().is_some_and(|it| it.commit == forged.commit)
    });
    let end = node.promote(2).join();
    assert!(
        matches!(&end, TenureEnd::Failed(why) if why.contains("up to offset 5000, but the input ends at 50")),
        "{end:?}"
    );
}

#[test]
fn commit_limits_hold_after_each_record_and_within_a_large_one() {
    let kafka = broker();
    let settings = "[input]\ntopic = 'readings'\n[window]\nsize = '1s'\ngrace = '3h'\nidle_close = 'off'";
    let node = Node::start(&kafka, Settings::from_toml(settings).unwrap(), 0, 0);
    let record = |second: i64| {
        let ts = BEGIN_MS - 86_400_000 + second * 1000;
        let value = format!(r#"{{"device_id":"d","ts":{ts},"value":1}}"#);
        NewRecord { timestamp_ms: ts, value: Some(value.into()), ..NewRecord::default() }
    };
    // The last record closes the windows of all others.
    let records: Vec<_> = (0..4200).chain([80_000]).map(record).collect();
    kafka.lock().append("readings", 0, &records).expect("they are in order");
    let running = node.promote(1);
    node.wait_consumed(1, 4201, &running);
    assert!(matches!(finish(running), TenureEnd::Stopped));
    let progress = node.statuses.all()[&P0].progress.clone().expect("a commit");
    // Test nodes commit after 50 entries.
    assert!(progress.commit >= 4200 / 50 + 2, "{progress:?}");
    assert_eq!((committed(&kafka, "windows").len(), progress.counters.counted, progress.entries), (4200, 4201, 1));
}
