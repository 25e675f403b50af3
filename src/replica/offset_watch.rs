//! Looks up the offsets of all replicas of a node together, so that the number of requests follows the brokers. This finds their
//! lag, and data loss even in topics that get no further writes.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use hotspare_kafka::{Log, OffsetSpec, Topic};
use hotspare_system::sync::Mutex;
use hotspare_system::task;
use hotspare_system::workers::Workers;
use hotspare_types::{Offset, PartitionId};

pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a replica and the lookups share.
#[derive(Default)]
pub(crate) struct Watched {
    pub(crate) wanted: Wanted,
    /// The ends that were wanted in the previous round. Their transaction markers have had time to arrive since.
    earlier_ends: Vec<(Topic, Offset)>,
    /// The replica takes this.
    pub(crate) found: Found,
}

#[derive(Clone, Default)]
pub(crate) enum Wanted {
    #[default]
    Nothing,
    /// A standby lags, or its fetches fail.
    ChangelogEnd,
    /// An active expects these end offsets, and a changelog that starts no later than this.
    Commit { ends: Vec<(Topic, Offset)>, changelog_start: Offset },
}

#[derive(Default)]
pub(crate) struct Found {
    /// The last stable offset of the changelog.
    pub(crate) changelog_end: Option<Offset>,
    /// The last stable offset and the high watermark of the input.
    pub(crate) input_ends: Option<(Offset, Offset)>,
    /// Whether a topic no longer covers what the active has committed.
    pub(crate) is_suspicious: bool,
}

/// Its task runs while it has an entry.
#[derive(Default)]
pub(crate) struct OffsetWatch(Mutex<BTreeMap<PartitionId, Weak<Mutex<Watched>>>>);

impl OffsetWatch {
    pub(crate) fn add(
        self: &Arc<Self>,
        partition: PartitionId,
        log: &Arc<dyn Log>,
        workers: &Workers,
    ) -> Arc<Mutex<Watched>> {
        let (watched, mut all) = (Arc::default(), self.0.lock());
        if all.is_empty() {
            workers.spawn(Arc::clone(self).run(Arc::clone(log))).detach();
        }
        all.insert(partition, Arc::downgrade(&watched));
        watched
    }

    async fn run(self: Arc<Self>, log: Arc<dyn Log>) {
        loop {
            task::sleep(CHECK_INTERVAL).await;
            let mut round = Vec::new();
            self.0
                .lock()
                .retain(|partition, watched| watched.upgrade().map(|it| round.push((*partition, it))).is_some());
            if round.is_empty() {
                return;
            }
            // Nobody awaits this task. The panic hook logs the error, and the next round starts from nothing.
            let _ = AssertUnwindSafe(check(&*log, round)).catch_unwind().await;
        }
    }
}

async fn check(log: &dyn Log, round: Vec<(PartitionId, Arc<Mutex<Watched>>)>) {
    let (mut stable, mut input_ends, mut starts, mut wanted) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (partition, watched) in &round {
        let mut watched = watched.lock();
        let mut now = watched.wanted.clone();
        match &mut now {
            Wanted::Nothing => {}
            Wanted::ChangelogEnd => stable.push((Topic::Changelog, *partition)),
            Wanted::Commit { ends, .. } => {
                std::mem::swap(ends, &mut watched.earlier_ends);
                stable.extend(ends.iter().map(|(topic, _)| *topic).chain([Topic::Input]).map(|it| (it, *partition)));
                input_ends.push((Topic::Input, *partition));
                starts.push((Topic::Changelog, *partition));
            }
        }
        wanted.push(now);
    }
    let stable = look_up(log, stable, OffsetSpec::Stable).await;
    let input_ends = look_up(log, input_ends, OffsetSpec::End).await;
    let starts = look_up(log, starts, OffsetSpec::Start).await;
    for ((partition, watched), wanted) in round.into_iter().zip(wanted) {
        let (of, found) =
            (|offsets: &Offsets, topic| offsets.get(&(topic, partition)).copied(), &mut watched.lock().found);
        found.changelog_end = of(&stable, Topic::Changelog);
        if let Wanted::Commit { ends, changelog_start } = wanted {
            let is_short = ends.iter().any(|(topic, end)| of(&stable, *topic).is_some_and(|stable| stable < *end));
            let is_trimmed = of(&starts, Topic::Changelog) > Some(changelog_start);
            found.is_suspicious |= is_short || is_trimmed;
            found.input_ends = of(&stable, Topic::Input).zip(of(&input_ends, Topic::Input));
        }
    }
}

type Offsets = BTreeMap<(Topic, PartitionId), Offset>;

/// Failed lookups are left out. The readers and writers report Kafka's errors.
async fn look_up(log: &dyn Log, partitions: Vec<(Topic, PartitionId)>, spec: OffsetSpec) -> Offsets {
    let offsets = if partitions.is_empty() { Vec::new() } else { log.offsets(&partitions, spec).await };
    partitions.into_iter().zip(offsets).filter_map(|(partition, offset)| Some((partition, offset.ok()?))).collect()
}
