use super::*;

const BASE: Duration = Duration::from_millis(100);

fn with_actives(count: u32) -> Pacer {
    Pacer { actives: (0..count).map(PartitionId).collect(), ..Pacer::default() }
}

fn sample(duration: Duration, bytes: usize, throttle_ms: u64) -> CommitSample {
    let throttle = Duration::from_millis(throttle_ms);
    CommitSample { partition: PartitionId(0), duration, bytes, throttle, transaction_timeout: Duration::from_secs(10) }
}

fn share(pacer: &Pacer, partition: u32, now: Instant) -> usize {
    pacer.budget.share(PartitionId(partition), pacer.actives(), now)
}

fn usual(pacer: &Pacer, now: Instant) -> Duration {
    pacer.interval(BASE, false, Situation::default(), now).length
}

fn commit(pacer: &mut Pacer, count: usize, ms: u64, now: Instant) -> u128 {
    let sample = sample(Duration::from_millis(ms), 100, 0);
    (0..count).for_each(|_| pacer.record(sample, now));
    usual(pacer, now).as_millis()
}

#[test]
fn commits_slow_down_for_a_busy_broker_but_not_for_a_distant_one() {
    let (mut near, mut distant, now) = (with_actives(40), with_actives(40), Instant::now());
    assert_eq!([commit(&mut distant, 100, 60, now), commit(&mut distant, 100, 90, now)], [100, 100]);
    assert_eq!([commit(&mut near, 100, 3, now), commit(&mut near, 200, 31, now)], [100, 499]);
    assert_eq!([commit(&mut near, 100, 9_000, now), commit(&mut near, 30, 3, now)], [1_000, 100]);
}

#[test]
fn only_a_node_with_many_actives_slows_down() {
    let slowest = |actives| {
        let (mut pacer, now) = (with_actives(actives), Instant::now());
        commit(&mut pacer, 1, 3, now);
        commit(&mut pacer, 200, 9_000, now)
    };
    assert_eq!([1, 4, 16, 100, 500].map(slowest), [100, 100, 400, 2_500, 2_999]);
}

#[test]
fn late_markers_slow_many_actives_down_although_their_commits_are_fast() {
    let interval_ms = |actives| {
        let (mut pacer, now) = (with_actives(actives), Instant::now());
        commit(&mut pacer, 100, 3, now);
        pacer.record_late_markers(Duration::from_secs(2));
        commit(&mut pacer, 1, 3, now)
    };
    assert_eq!([4, 100].map(interval_ms), [100, 1_750]);
}

#[test]
fn an_urgent_batch_is_committed_at_once_but_a_stream_of_them_only_once_an_interval() {
    let mut now = Instant::now();
    let mut commits = EarlyCommits::new(now);
    let mut commit_after = |pause: Duration| {
        let wait = commits.wait(BASE, now + pause);
        now += pause + wait;
        commits.record(BASE, now);
        wait
    };
    let waits: Vec<_> = (0..13).map(|_| commit_after(Duration::ZERO)).collect();
    assert_eq!(waits, [&[Duration::ZERO; 10][..], &[BASE; 3]].concat());
    assert_eq!(
        [3 * BASE, Duration::ZERO, Duration::ZERO, Duration::ZERO].map(commit_after)[2..],
        [Duration::ZERO, BASE]
    );
}

#[test]
fn the_longest_interval_wins_and_names_its_rule() {
    let (mut pacer, now) = (with_actives(40), Instant::now());
    let backlog = Situation { has_unread_input: true, ..Situation::default() };
    let of = |pacer: &Pacer, is_quiet, situation| {
        let Interval { length, reason } = pacer.interval(BASE, is_quiet, situation, now);
        (length.as_millis(), reason)
    };
    assert_eq!(of(&pacer, false, Situation::default()), (100, None));
    assert_eq!(of(&pacer, false, backlog), (500, Some(Adjustment::Backlog)));
    pacer.record_late_markers(Duration::from_secs(1));
    assert_eq!(of(&pacer, false, backlog), (1_000, Some(Adjustment::BusyBroker)));
    assert_eq!(of(&pacer, true, backlog), (3_000, Some(Adjustment::Quiet)));
}

#[test]
fn a_quiet_batch_waits_longer_under_load() {
    let (mut pacer, now) = (Pacer::default(), Instant::now());
    let seconds = [0, 3, 5, 100].map(|in_flight| {
        pacer.committing = (0..in_flight).map(PartitionId).collect();
        pacer.interval(BASE, true, Situation::default(), now).length.as_secs()
    });
    assert_eq!(seconds, [3, 3, 9, 30]);
    // A promotion in its first commit counts once.
    [pacer.committing, pacer.promoting] = [0..3, 2..4].map(|partitions| partitions.map(PartitionId).collect());
    assert_eq!(pacer.interval(BASE, true, Situation::default(), now).length.as_secs(), 6);
}

#[test]
fn commits_give_way_to_a_promotion_until_it_ends_or_hangs() {
    let (mut pacer, now) = (Pacer::default(), Instant::now());
    [0, 1].into_iter().for_each(|partition| pacer.begin_promotion(PartitionId(partition), now));
    pacer.end_promotion(PartitionId(0), now);
    assert_eq!([now, now + GIVE_WAY_MAX].map(|at| usual(&pacer, at)), [BASE + GIVE_WAY_MAX, BASE]);
    pacer.end_tenure(PartitionId(1));
    assert_eq!((usual(&pacer, now), pacer.actives()), (BASE, 1));
}

#[test]
fn each_full_transaction_raises_the_budget_while_several_are_in_flight() {
    let (mut pacer, now) = (Pacer::default(), Instant::now());
    (0..4).for_each(|partition| pacer.begin_promotion(PartitionId(partition), now));
    let sample = sample(BASE, share(&pacer, 0, now), 0);
    (0..4).for_each(|partition| pacer.record(CommitSample { partition: PartitionId(partition), ..sample }, now));
    assert_eq!([sample.bytes >> 10, share(&pacer, 0, now) >> 10], [128, 163]);
}

#[test]
fn a_busy_active_grows_beyond_the_shares_of_idle_ones_until_a_quota_shows() {
    let (mut pacer, now) = (with_actives(100), Instant::now());
    let mut fill = |partition, throttle_ms| {
        let sample = sample(BASE, share(&pacer, partition, now), throttle_ms);
        pacer.record(CommitSample { partition: PartitionId(partition), ..sample }, now);
        sample.bytes >> 10
    };
    let sizes = [0; 22].map(|partition| fill(partition, 0));
    assert_eq!([sizes[0], sizes[10], sizes[21]], [5, 47, 554]);
    assert_eq!([fill(1, 0), fill(0, 1), fill(0, 0), fill(0, 0)], [12, 601, 12, 12]);
    let later = now + budget::EVEN_AFTER_QUOTA;
    pacer.record(sample(BASE, share(&pacer, 0, later), 0), later);
    assert!(share(&pacer, 0, later) > share(&pacer, 1, later));
}

#[test]
fn transactions_grow_while_they_are_full_and_shrink_under_a_quota() {
    let (mut pacer, now) = (Pacer::default(), Instant::now());
    let mut fill = |count, throttle_ms| {
        for _ in 0..count {
            pacer.record(sample(BASE, share(&pacer, 0, now), throttle_ms), now);
        }
        [now, now + budget::KEPT].map(|at| share(&pacer, 0, at) >> 10)
    };
    assert_eq!([fill(2, 0), fill(5, 500)], [[800, 512]; 2]);
    assert_eq!([fill(1, 501), fill(9, 501)], [[400; 2], [32; 2]]);
}
