//! Checks the end offsets of all actives of a node together, so that the number of requests follows the brokers. This finds the
//! input lag, and data loss even in topics that get no further writes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_kafka::{Log, OffsetSpec, Topic};
use hotspare_system::thread;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Offset, PartitionId};

use crate::status::Statuses;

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

/// Adds a partition to the next check, and starts that check in the background if it is due.
pub(crate) fn request_check<M: StateMachine>(
    log: &Arc<dyn Log>,
    statuses: &Statuses<M>,
    partition: PartitionId,
    request: CheckRequest,
) {
    let mut watch = statuses.offset_watch();
    watch.requests.insert(partition, request);
    if watch.running.strong_count() > 0 || watch.started_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
        return;
    }
    let (requests, running) = (std::mem::take(&mut watch.requests), Arc::new(()));
    (watch.started_at, watch.running) = (Some(Instant::now()), Arc::downgrade(&running));
    drop(watch);
    let (log, statuses) = (Arc::clone(log), statuses.clone());
    thread::spawn(move || {
        check(&*log, &statuses, &requests);
        drop(running);
    });
}

fn check<M: StateMachine>(log: &dyn Log, statuses: &Statuses<M>, requests: &BTreeMap<PartitionId, CheckRequest>) {
    // Failed lookups are left out. The readers and writers report Kafka's errors.
    let look_up = |partitions: Vec<(Topic, PartitionId)>, spec| -> BTreeMap<_, _> {
        let offsets = log.offsets(&partitions, spec);
        partitions.into_iter().zip(offsets).filter_map(|(partition, offset)| Some((partition, offset.ok()?))).collect()
    };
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
        statuses.update(partition, |status| {
            let next = watched.next_input.load(Ordering::Relaxed);
            status.input_lag_records = Some((end.0 - next).max(0));
            // Records in a producer's open transaction are not yet readable, so they do not count as waiting.
            if stable.0 > next {
                status.waiting_since.get_or_insert_with(Instant::now);
            }
        });
    }
}
