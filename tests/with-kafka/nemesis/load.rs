//! Produces readings continuously and measures the gaps between commits.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hotspare_harness::broker::Broker;
use hotspare_harness::records::Isolation;
use hotspare_harness::workload::Workload;
use hotspare_os::sync::{Mutex, MutexGuard};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Message, Offset, TopicPartitionList};

use super::meters::Meters;

/// Readings of one chunk, and the time from one to the next.
const CHUNK: usize = 10;
const EVERY: Duration = Duration::from_millis(50);

/// Shared by the producer thread and the thread that watches commits.
#[derive(Debug)]
pub struct Load {
    /// The producer holds this lock while it writes. A check takes the lock to pause the input.
    gate: Mutex<Meters>,
    ends: AtomicBool,
    /// Set when the watcher's changelog offset has become invalid.
    must_reassign: AtomicBool,
    fed: AtomicU64,
    commits: Mutex<Vec<Commits>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Commits {
    count: u64,
    last: Option<Instant>,
    longest: Duration,
}

impl Load {
    pub fn new(partitions: i32, meters: Meters) -> Self {
        let commits = vec![Commits::default(); usize::try_from(partitions).expect("partitions")];
        Self {
            gate: Mutex::new(meters),
            ends: AtomicBool::new(false),
            must_reassign: AtomicBool::new(false),
            fed: AtomicU64::new(0),
            commits: Mutex::new(commits),
        }
    }

    fn commits(&self) -> MutexGuard<'_, Vec<Commits>> {
        self.commits.lock()
    }

    /// Ends both threads.
    pub fn end(&self) {
        self.ends.store(true, Ordering::Release);
    }

    fn has_ended(&self) -> bool {
        self.ends.load(Ordering::Acquire)
    }

    /// Readings so far.
    pub fn fed(&self) -> u64 {
        self.fed.load(Ordering::Acquire)
    }

    pub fn feed(&self, broker: &Broker, topic: &str, mut workload: Workload) {
        while !self.has_ended() {
            let mut meters = self.gate.lock();
            broker.produce(topic, &workload.chunk(CHUNK));
            let sent = CHUNK + meters.send(broker, topic);
            drop(meters);
            self.fed.fetch_add(sent as u64, Ordering::AcqRel);
            std::thread::sleep(EVERY);
        }
    }

    /// Reads the changelog.
    pub fn watch(&self, broker: &Broker, changelog: &str) {
        while !self.has_ended() {
            self.watch_from_end(broker, changelog);
        }
    }

    /// Makes [`Load::watch`] continue at the end of a changelog that was truncated or recreated.
    pub fn reassign(&self) {
        self.must_reassign.store(true, Ordering::Release);
    }

    fn watch_from_end(&self, broker: &Broker, changelog: &str) {
        let consumer: BaseConsumer = broker.consumer(Isolation::Committed);
        let mut assignment = TopicPartitionList::new();
        for partition in (0..).take(self.commits().len()) {
            assignment.add_partition_offset(changelog, partition, Offset::End).expect("an offset");
        }
        consumer.assign(&assignment).expect("partitions can be assigned");
        while !self.has_ended() && !self.must_reassign.swap(false, Ordering::AcqRel) {
            let Some(Ok(record)) = consumer.poll(Duration::from_millis(100)) else { continue };
            let place = usize::try_from(record.partition()).expect("a partition");
            let mut commits = self.commits();
            let (now, seen) = (Instant::now(), &mut commits[place]);
            seen.count += 1;
            let pause = seen.last.map_or(Duration::ZERO, |last| now - last);
            (seen.last, seen.longest) = (Some(now), seen.longest.max(pause));
        }
    }

    /// Records of the changelog seen so far, by partition.
    pub fn seen(&self) -> Vec<u64> {
        self.commits().iter().map(|seen| seen.count).collect()
    }

    /// The longest gap between commits since the last call.
    pub fn longest_pause(&self) -> Duration {
        let mut commits = self.commits();
        let longest = commits.iter().map(|seen| seen.longest).max().unwrap_or_default();
        commits.iter_mut().for_each(|seen| seen.longest = Duration::ZERO);
        longest
    }

    /// Pauses the input until the guard is dropped.
    pub fn hold(&self) -> Held<'_> {
        Held { load: self, meters: self.gate.lock() }
    }
}

pub struct Held<'l> {
    load: &'l Load,
    pub meters: MutexGuard<'l, Meters>,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.load.commits().iter_mut().for_each(|seen| seen.last = None);
    }
}
