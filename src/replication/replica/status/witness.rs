//! Lets a standby judge its partition by Kafka alone: does the committed input offset advance while stable input waits? That needs
//! neither the active's reports nor a quorum. It costs requests, so a standby watches only while its node doubts the active.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use hotspare_kafka::{Log, LogError, OffsetSpec, Topic};
use hotspare_machine::state_machine::StateMachine;
use hotspare_os::task;
use hotspare_types::{Offset, PartitionId, WitnessReport};

use super::offset_watch::{CHECK_INTERVAL, look_up};
use super::{Backlog, Published, Statuses};
use crate::scan::read_through;

const PEEK_TIMEOUT: Duration = Duration::from_secs(2);
const PEEKS_MAX: usize = 32;

#[derive(Clone, Copy, Debug, Default)]
pub struct Witness {
    /// The committed input offset at the last look, and the time of that look.
    looked: Option<(Offset, Instant)>,
    /// The offset has advanced after this time.
    advanced_after: Option<Instant>,
    backlog: Backlog,
    /// Whether the waiting input has a record. Nobody commits for markers and aborted records.
    has_record: bool,
}

impl Witness {
    fn look(&mut self, committed: Offset, now: Instant) {
        let before = self.looked.replace((committed, now));
        if before.is_none_or(|(offset, _)| offset != committed) {
            self.advanced_after = before.map(|(_, at)| at);
            self.backlog.settle(committed, now);
            self.has_record = false;
        }
    }

    /// The offset at which overdue input begins, until a record is found there.
    fn unchecked(&self, now: Instant) -> Option<Offset> {
        let is_overdue = self.backlog.due_at().is_some_and(|due_at| due_at < now);
        (is_overdue && !self.has_record).then(|| self.backlog.settled())
    }

    /// `None` if the watch has shown nothing yet.
    pub(super) fn report(&self, committed: Offset, age_ms: impl Fn(Instant) -> u64) -> Option<WitnessReport> {
        let (offset, looked_at) = self.looked?;
        let (advanced_after, due_at) = if offset == committed {
            (self.advanced_after, self.backlog.due_at().filter(|_| self.has_record))
        } else {
            (Some(looked_at), None)
        };
        let report = WitnessReport { advanced_ms: advanced_after.map(&age_ms), overdue_ms: due_at.map_or(0, &age_ms) };
        (report != WitnessReport::default()).then_some(report)
    }
}

impl<M: StateMachine> Statuses<M> {
    /// Starts and ends the watches. For a partition in doubt, `interval` returns how long input may wait for its commit.
    pub(crate) fn set_witnesses(&self, interval: impl Fn(PartitionId) -> Option<Duration>) {
        let now = Instant::now();
        for (partition, replica) in self.0.replicas.lock().iter() {
            let interval = interval(*partition);
            replica.update(|status| match (status.followed_input(now), interval) {
                (Some(committed), Some(interval)) => {
                    let witness = status.witness.get_or_insert_default();
                    witness.look(committed, now);
                    witness.backlog.allow(interval);
                }
                _ => status.witness = None,
            });
        }
    }
}

pub(crate) async fn run<M: StateMachine>(log: Weak<dyn Log>, statuses: Statuses<M>) {
    loop {
        task::sleep(CHECK_INTERVAL).await;
        let Some(log) = log.upgrade() else { return };
        let mut round: Vec<_> = statuses.0.replicas.lock().values().cloned().collect();
        round.retain(|replica| replica.update(|status| status.witness.is_some()));
        let inputs = round.iter().map(|replica| (Topic::Input, replica.partition)).collect();
        let ends = look_up(&*log, inputs, OffsetSpec::Stable).await;
        let mut checks = Vec::new();
        for replica in round {
            if let Some(end) = ends.get(&(Topic::Input, replica.partition)) {
                checks.push(check(&*log, replica, *end));
            }
        }
        futures_util::stream::iter(checks).buffer_unordered(PEEKS_MAX).collect::<()>().await;
    }
}

async fn check<M: StateMachine>(log: &dyn Log, replica: Arc<Published<M>>, end: Offset) {
    let unchecked = replica.update(|status| {
        let witness = status.witness.as_mut()?;
        witness.backlog.observe_end(end, Instant::now());
        witness.unchecked(Instant::now())
    });
    let Some(from) = unchecked else { return };
    let has_record = match has_record(log, replica.partition, from).await {
        Ok(has_record) => has_record,
        // Retention has deleted input that nobody has read.
        Err(LogError::OffsetOutOfRange { .. }) => true,
        Err(_) => return,
    };
    replica.update(|status| {
        let Some(witness) = status.witness.as_mut().filter(|witness| witness.backlog.settled() == from) else { return };
        witness.has_record = has_record;
        if !has_record {
            witness.backlog.settle(end, Instant::now());
        }
    });
}

/// Reads from an offset below the last stable one, until the first record or the end.
async fn has_record(log: &dyn Log, partition: PartitionId, from: Offset) -> Result<bool, LogError> {
    let mut reader = log.partition_reader(Topic::Input, partition, "witness")?;
    let mut is_found = false;
    read_through(&mut *reader, partition, from..Offset(from.0 + 1), PEEK_TIMEOUT, |_| is_found = true).await?;
    Ok(is_found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_waiting_record_is_overdue_and_only_until_the_offset_advances() {
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);
        let report = |witness: &Witness, committed, second| {
            let age_ms = |then: Instant| (at(second) - then).as_secs() * 1000;
            witness.report(Offset(committed), age_ms).map(|report| (report.advanced_ms, report.overdue_ms))
        };
        let mut witness = Witness::default();
        witness.look(Offset(5), at(0));
        witness.backlog.observe_end(Offset(9), at(1));
        witness.backlog.allow(Duration::from_secs(3));
        assert_eq!([witness.unchecked(at(4)), witness.unchecked(at(5))], [None, Some(Offset(5))]);
        assert_eq!(report(&witness, 5, 20), None, "the offsets may be those of markers");
        witness.has_record = true;
        witness.look(Offset(5), at(20));
        assert_eq!(report(&witness, 5, 20), Some((None, 16_000)));
        assert_eq!(report(&witness, 7, 21), Some((Some(1_000), 0)), "before the next look");
        witness.look(Offset(7), at(22));
        assert_eq!(report(&witness, 7, 30), Some((Some(10_000), 0)));
    }
}
