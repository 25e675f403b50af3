//! Kafka loses markers, tails or the whole changelog under an active and its standby.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use hotspare_kafka::model::Kafka;
use hotspare_machine::changelog::RESEED_KEY;
use hotspare_os::sync::{Mutex, MutexGuard};
use hotspare_replica::control::TenureEnd;
use hotspare_replica::options::ActiveOptions;
use hotspare_replica::testing::OPTIONS;
use hotspare_types::{IncidentKind, Offset};

use super::{
    Node, P0, Running, WITHIN, broker, calm_run, committed, feed, finish, start_node, stopped_after, wait_known,
};

const TOPICS: [&str; 3] = ["changelog", "windows", "dead-letters"];
/// The number of input records that yields one commit with changelog entries, outputs and dead letters.
const BATCH: i64 = 100;
/// Each case consumes this many records in all.
const TOTAL: i64 = 5 * BATCH;

/// The windows and dead letters of an undisturbed run.
static EXPECTED: LazyLock<(Vec<String>, Vec<String>)> = LazyLock::new(|| calm_run(TOTAL));

/// What the active does after the loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// The active gets more input.
    Continues,
    /// The active gets no more input, so only its periodic check of topic offsets can find the loss.
    Idles,
    /// The active dies, and the standby takes over.
    Dies,
    /// Both nodes die, and a node without state takes over.
    AllDie,
}

const WITH_SURVIVOR: [Fate; 3] = [Fate::Continues, Fate::Idles, Fate::Dies];
const ALL_FATES: [Fate; 4] = [Fate::Continues, Fate::Idles, Fate::Dies, Fate::AllDie];

/// An active and a standby.
struct Pair {
    kafka: Arc<Mutex<Kafka>>,
    active: Node,
    standby: Node,
    running: Running,
    fate: Fate,
    fed: i64,
}

impl Pair {
    /// Starts both nodes and replicates the first input batches. Leaves two batches for the test, and one for `assert_recovers`
    /// unless the active idles.
    fn start(fate: Fate) -> Self {
        let kafka = broker();
        // Keep transactions tiny, so that a reseed needs several.
        let options = ActiveOptions { reseed_entries_max: 2, ..OPTIONS };
        let [active, standby] = [0, 1].map(|seed| Node::start_with(&kafka, super::defaults(), (seed, 0), options));
        let mut pair = Self { running: active.promote(1), kafka, active, standby, fate, fed: 0 };
        for _ in 0..if fate == Fate::Idles { 3 } else { 2 } {
            pair.replicate_batch();
        }
        pair
    }

    fn kafka(&self) -> MutexGuard<'_, Kafka> {
        self.kafka.lock()
    }

    fn end_of(&self, topic: &str) -> i64 {
        self.kafka().bounds(topic, 0).expect("the topic exists").end
    }

    fn feed_batch(&mut self) {
        feed(&self.kafka, self.fed..self.fed + BATCH);
        self.fed += BATCH;
    }

    fn commit_batch(&mut self) {
        self.feed_batch();
        self.active.wait_consumed(1, self.fed, &self.running);
        self.kafka().write_markers();
    }

    fn replicate_batch(&mut self) {
        self.commit_batch();
        wait_for_state(&self.standby, self.fed);
    }

    fn kill_active_when(&self, condition: impl Fn(&Kafka) -> bool + Send + Sync + 'static) {
        let kafka = Arc::clone(&self.kafka);
        let condition = move || condition(&kafka.lock());
        assert!(self.active.world.dies_when.set(Box::new(condition)).is_ok());
    }

    fn wait_for_death(&self) {
        wait_until(|| self.active.world.is_cut_off.load(Ordering::Relaxed));
        assert!(self.active.world.is_cut_off.load(Ordering::Relaxed), "the active never reached the step");
    }

    /// Kills the nodes that `fate` names and appends the remaining input. Asserts that the topics and all replicas match an
    /// undisturbed run. Returns the next input offset.
    fn assert_recovers(self) -> Offset {
        let Self { kafka, active, mut standby, mut running, fate, fed } = self;
        if fate == Fate::AllDie {
            standby.release();
            standby = start_node(&kafka, 2, 0);
        }
        if matches!(fate, Fate::Dies | Fate::AllDie) {
            active.world.is_cut_off.store(true, Ordering::Relaxed);
            running.stop();
            running = standby.promote(2);
        }
        if fed < TOTAL {
            feed(&kafka, fed..TOTAL);
        }
        let published = || (committed(&kafka, "windows"), committed(&kafka, "dead-letters"));
        wait_until(|| published() == *EXPECTED || running.end.get().is_some());
        assert!(running.end.get().is_none(), "{:?}", running.end);
        assert_eq!(published(), *EXPECTED);
        // A node without state shows that the changelog alone is complete.
        let digests = [&standby, &start_node(&kafka, 3, 0)].map(|node| wait_for_state(node, TOTAL));
        assert_eq!(digests[0], digests[1]);
        assert!(matches!(finish(running), TenureEnd::Stopped));
        assert_eq!(published(), *EXPECTED, "after the repair");
        assert_eq!(*standby.troubles.lock(), [""; 0]);
        standby.statuses.get(P0).and_then(|status| status.progress).expect("a commit").next_input_offset
    }
}

/// Returns when the condition holds or the time is up, so that the caller can assert with details.
fn wait_until(condition: impl Fn() -> bool) {
    let begin = Instant::now();
    while !condition() && begin.elapsed() < WITHIN {
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Waits until a replica has a proven state of this many records, and returns its digest.
fn wait_for_state(node: &Node, records: i64) -> Option<u128> {
    wait_known(node, &format!("a proven state of {records} records"), |status| {
        let has_all = status.progress.as_ref().is_some_and(|it| i64::try_from(it.counters.records) == Ok(records));
        has_all && status.digest_equal == Some(true) && status.problem.is_none()
    });
    Some(node.statuses.get(P0)?.progress?.digest)
}

/// Runs all cases at once, each in a thread that is named after it.
fn in_parallel<T: std::fmt::Debug + Send>(cases: impl IntoIterator<Item = T>, run: impl Fn(T) + Sync) {
    std::thread::scope(|scope| {
        for case in cases {
            std::thread::Builder::new().name(format!("{case:?}")).spawn_scoped(scope, || run(case)).expect("a thread");
        }
    });
}

/// The non-empty subsets of the topics.
fn subsets() -> impl Iterator<Item = Vec<&'static str>> {
    (1..8).map(|bits| (0..3).filter(|index| bits >> index & 1 == 1).map(|index| TOPICS[index]).collect())
}

fn lose_markers(also_abort_markers: bool) {
    for fate in ALL_FATES {
        in_parallel(subsets().map(|topics| (fate, topics)), |(fate, topics)| {
            let mut pair = Pair::start(fate);
            pair.replicate_batch();
            for topic in &topics {
                pair.kafka().lose_next_marker(topic, 0, true);
                if also_abort_markers {
                    pair.kafka().lose_next_marker(topic, 0, false);
                }
            }
            pair.commit_batch();
            assert!(pair.kafka().markers_lost() >= topics.len() as u64);
            pair.assert_recovers();
        });
    }
}

#[test]
fn a_commit_survives_the_loss_of_its_marker_in_any_topics() {
    lose_markers(false);
}

#[test]
fn a_commit_survives_the_loss_of_its_marker_and_of_the_next_abort_marker() {
    lose_markers(true);
}

#[test]
fn the_open_transaction_of_a_dead_active_stays_invisible_without_its_abort_markers() {
    in_parallel(subsets(), |topics| {
        let mut pair = Pair::start(Fate::Dies);
        topics.iter().for_each(|topic| pair.kafka().lose_next_marker(topic, 0, false));
        // Kill the active just before it commits, when it has written its dead letters.
        pair.kill_active_when(|kafka| kafka.bounds("dead-letters", 0).is_ok_and(|bounds| bounds.stable < bounds.end));
        pair.feed_batch();
        pair.wait_for_death();
        let kafka = Arc::clone(&pair.kafka);
        pair.assert_recovers();
        assert_eq!(kafka.lock().markers_lost(), topics.len() as u64);
    });
}

/// Truncates the last two commits and `extra` more offsets from the topics. With `extra` = 1, the preceding commit loses its
/// transaction marker.
fn lose_tails((fate, topics, extra): (Fate, Vec<&str>, i64)) {
    let mut pair = Pair::start(fate);
    let ends: Vec<_> = topics.iter().map(|topic| (topic, pair.end_of(topic) - extra)).collect();
    pair.replicate_batch();
    pair.replicate_batch();
    let mut kafka = pair.kafka();
    ends.into_iter().for_each(|(topic, end)| assert_eq!(kafka.truncate(topic, 0, end), Ok(end)));
    drop(kafka);
    pair.assert_recovers();
}

#[test]
fn a_surviving_active_writes_the_lost_tails_of_any_topics_again() {
    for fate in [Fate::Continues, Fate::Idles] {
        in_parallel(subsets().flat_map(|topics| [0, 1].map(|extra| (fate, topics.clone(), extra))), lose_tails);
    }
}

#[test]
fn a_successor_recovers_from_a_lost_tail_of_the_changelog() {
    for extra in [0, 1] {
        let with_changelog = subsets().filter(|topics| topics.contains(&"changelog"));
        in_parallel(
            with_changelog.flat_map(|topics| [Fate::Dies, Fate::AllDie].map(|fate| (fate, topics.clone(), extra))),
            lose_tails,
        );
    }
}

#[test]
fn a_successor_reports_the_lost_records_that_only_the_dead_active_had() {
    in_parallel(subsets().filter(|topics| !topics.contains(&"changelog")), |topics| {
        let mut pair = Pair::start(Fate::Dies);
        let ends: Vec<_> = topics.iter().map(|topic| (topic, pair.end_of(topic))).collect();
        pair.replicate_batch();
        pair.running.stop();
        ends.into_iter().for_each(|(topic, end)| assert_eq!(pair.kafka().truncate(topic, 0, end), Ok(end)));
        let running = pair.standby.promote(2);
        pair.standby.wait_consumed(2, pair.fed, &running);
        let incidents = pair.standby.statuses.take_incidents();
        let reported = incidents.iter().filter(|incident| incident.kind == IncidentKind::OutputsLost).count();
        assert_eq!(reported, topics.len());
        assert!(matches!(finish(running), TenureEnd::Stopped));
    });
}

fn damage_changelog(damage: fn(&mut Kafka, i64)) {
    in_parallel(WITH_SURVIVOR, |fate| {
        let mut pair = Pair::start(fate);
        pair.replicate_batch();
        pair.replicate_batch();
        let end = pair.end_of("changelog");
        damage(&mut pair.kafka(), end);
        pair.assert_recovers();
    });
}

#[test]
fn a_deleted_changelog_is_reseeded() {
    damage_changelog(|kafka, _| kafka.recreate_topic("changelog").expect("the topic exists"));
}

#[test]
fn a_changelog_that_is_trimmed_to_its_end_is_reseeded() {
    damage_changelog(|kafka, end| kafka.delete_before("changelog", 0, end).expect("an offset of the log"));
}

#[test]
fn a_changelog_that_is_trimmed_to_its_last_progress_record_is_reseeded() {
    damage_changelog(|kafka, end| kafka.delete_before("changelog", 0, end - 2).expect("an offset of the log"));
}

#[test]
fn a_standby_follows_a_reseed_from_an_older_state() {
    // With two offsets left, the changelog keeps its last commit number. With none, the number falls.
    in_parallel([0, 2], |offsets_left| {
        let kafka = broker();
        let [active, behind, ahead] = [0, 1, 2].map(|seed| start_node(&kafka, seed, 0));
        let running = active.promote(1);
        for batch in 1..=4 {
            behind.world.is_cut_off.store(batch > 1, Ordering::Relaxed);
            feed(&kafka, (batch - 1) * BATCH..batch * BATCH);
            active.wait_consumed(1, batch * BATCH, &running);
            kafka.lock().write_markers();
            wait_for_state(&ahead, batch * BATCH);
            wait_for_state(&behind, BATCH);
        }
        assert!(matches!(finish(running), TenureEnd::Stopped));
        active.release();
        let end = kafka.lock().bounds("changelog", 0).expect("the topic exists").end;
        kafka.lock().delete_before("changelog", 0, end - offsets_left).expect("an offset of the log");
        behind.world.is_cut_off.store(false, Ordering::Relaxed);

        let running = behind.promote(2);
        feed(&kafka, 4 * BATCH..TOTAL);
        behind.wait_consumed(2, TOTAL, &running);
        assert_eq!(wait_for_state(&ahead, TOTAL), wait_for_state(&behind, TOTAL));
        assert!(matches!(finish(running), TenureEnd::Stopped));
        assert_eq!((committed(&kafka, "windows"), committed(&kafka, "dead-letters")), *EXPECTED);
        assert_eq!(ahead.statuses.all()[&P0].checks.different, 0, "the reseed was reported as a divergence");
    });
}

#[test]
fn a_node_without_state_does_not_start_empty_on_a_deleted_changelog() {
    let (kafka, _) = stopped_after(BATCH);
    kafka.lock().recreate_topic("changelog").expect("the topic exists");
    let node = start_node(&kafka, 1, 0);
    let end = node.promote(2).join();
    assert!(matches!(&end, TenureEnd::Barred(bar) if bar.why.contains("hotspare state reseed")), "{end:?}");
}

/// Recreates the changelog under an idle active, and kills the active when its reseed reaches offset `end`. Returns the offset
/// range from the first to the last `RESEED_KEY` record.
fn reseed_until(end: Option<i64>) -> Option<Range<i64>> {
    let mut pair = Pair::start(Fate::Idles);
    pair.replicate_batch();
    pair.replicate_batch();
    pair.kafka().recreate_topic("changelog").expect("the topic exists");
    if let Some(end) = end {
        pair.kill_active_when(move |kafka| kafka.bounds("changelog", 0).is_ok_and(|bounds| bounds.end >= end));
        pair.wait_for_death();
        pair.fate = Fate::Dies;
    }
    let kafka = Arc::clone(&pair.kafka);
    pair.assert_recovers();
    let kafka = kafka.lock();
    let entries = kafka.entries("changelog", 0).ok()?.into_iter();
    let mut markers = entries.filter(|entry| entry.data().is_some_and(|data| data.key.as_deref() == Some(RESEED_KEY)));
    Some(markers.next()?.offset..markers.next_back()?.offset)
}

#[test]
fn the_standby_completes_a_reseed_that_is_interrupted_at_any_step() {
    let reseed = reseed_until(None).expect("a reseed of several transactions");
    // A reseed ends with three offsets: the `RESEED_KEY` tombstone, the progress record and the commit marker.
    in_parallel(reseed.start + 1..=reseed.end + 3, |end| {
        reseed_until(Some(end));
    });
}

#[test]
fn an_input_that_lost_its_tail_and_grew_again_is_resumed_where_the_logs_diverge() {
    in_parallel([Fate::Continues, Fate::Dies], |fate| {
        let mut pair = Pair::start(fate);
        pair.active.world.is_cut_off.store(true, Ordering::Relaxed);
        assert_eq!(pair.kafka().truncate("readings", 0, BATCH), Ok(BATCH));
        pair.feed_batch();
        pair.feed_batch();
        pair.active.world.is_cut_off.store(fate == Fate::Dies, Ordering::Relaxed);
        assert_eq!(pair.assert_recovers(), Offset(TOTAL - BATCH));
    });
}
