//! Checks the end offsets of all actives of a node together, so that the number of requests follows the brokers. This finds the
//! input lag, and data loss even in topics that get no further writes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_kafka::{Log, OffsetSpec, Topic};
use hotspare_types::{Offset, PartitionId};

pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What an active and the check share.
#[derive(Default)]
pub(crate) struct Watched {
    /// The next input offset that the active will read.
    pub(crate) next_input: AtomicI64,
    /// Set if a topic no longer covers what the active has committed.
    pub(crate) is_suspicious: AtomicBool,
}

/// An active's part of the next check.
pub(crate) struct CheckRequest {
    pub(crate) watched: Weak<Watched>,
    /// The end offsets of a commit whose transaction markers have had time to arrive.
    pub(crate) ends: Vec<(Topic, Offset)>,
    /// The log start offset that the changelog must not pass.
    pub(crate) changelog_start: Option<Offset>,
}

#[derive(Default)]
pub(crate) struct OffsetWatch {
    requests: BTreeMap<PartitionId, CheckRequest>,
    started_at: Option<Instant>,
    /// Has a strong reference while a check runs.
    running: Weak<()>,
}

impl OffsetWatch {
    /// Adds a partition to the next check, and returns that check if it is due.
    pub(crate) fn add(&mut self, partition: PartitionId, request: CheckRequest) -> Option<Check> {
        self.requests.insert(partition, request);
        if self.running.strong_count() > 0 || self.started_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return None;
        }
        let running = Arc::new(());
        (self.started_at, self.running) = (Some(Instant::now()), Arc::downgrade(&running));
        Some(Check { requests: std::mem::take(&mut self.requests), _running: running })
    }
}

/// No other check starts until this one is dropped.
pub(crate) struct Check {
    requests: BTreeMap<PartitionId, CheckRequest>,
    _running: Arc<()>,
}

pub(crate) struct InputLag {
    pub(crate) records: i64,
    /// Whether any of them can be read. Records in a producer's open transaction cannot.
    pub(crate) is_waiting: bool,
}

impl Check {
    /// Marks the actives that must read their last commit back, and reports the input lag of each partition.
    pub(crate) fn run(&self, log: &dyn Log, report: impl Fn(PartitionId, InputLag)) {
        // Failed lookups are left out. The readers and writers report Kafka's errors.
        let look_up = |partitions: Vec<(Topic, PartitionId)>, spec| -> BTreeMap<_, _> {
            let offsets = log.offsets(&partitions, spec);
            partitions
                .into_iter()
                .zip(offsets)
                .filter_map(|(partition, offset)| Some((partition, offset.ok()?)))
                .collect()
        };
        let requests = &self.requests;
        let of_all = |topic| requests.keys().map(move |partition| (topic, *partition));
        let written = requests.iter().flat_map(|(partition, it)| it.ends.iter().map(|(topic, _)| (*topic, *partition)));
        let stable = look_up(of_all(Topic::Input).chain(written).collect(), OffsetSpec::Stable);
        let input_ends = look_up(of_all(Topic::Input).collect(), OffsetSpec::End);
        let starts = look_up(of_all(Topic::Changelog).collect(), OffsetSpec::Start);
        for (&partition, request) in requests {
            let Some(watched) = request.watched.upgrade() else { continue };
            let is_short = |(topic, end): &(Topic, Offset)| stable.get(&(*topic, partition)).is_some_and(|it| it < end);
            let start = starts.get(&(Topic::Changelog, partition));
            let is_trimmed = start.zip(request.changelog_start).is_some_and(|(start, expected)| *start > expected);
            watched.is_suspicious.fetch_or(is_trimmed || request.ends.iter().any(is_short), Ordering::Relaxed);
            let input = (Topic::Input, partition);
            let Some((stable, end)) = stable.get(&input).zip(input_ends.get(&input)) else { continue };
            let next = watched.next_input.load(Ordering::Relaxed);
            report(partition, InputLag { records: (end.0 - next).max(0), is_waiting: stable.0 > next });
        }
    }
}
