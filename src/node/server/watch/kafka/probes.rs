//! What the rounds of probes have shown about each broker and each partition. Pure: the caller passes the time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_cluster_core::paths::{BrokenPath, Paths};
use hotspare_kafka::{BrokerResponse, ProbeFailure, ProbeFault, ProbeRound};
use hotspare_types::{PartitionId, Wait};

use super::ms;

const PROBE_EVERY: Duration = Duration::from_secs(2);
/// The pause after a failed round, and the wait of an active that brings the next round forward.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// A path is proven again once it has worked for this long. When a broker returns, the active gets that time to resume first.
const STEADY_AFTER: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Probes {
    last: ProbeRound,
    /// When the last round began.
    began_at: Option<Instant>,
    /// For each failure of the last round, when the first of the successive rounds with that fault began.
    failing_since: BTreeMap<PartitionId, Instant>,
    /// When each partition's probes last failed, and when each broker was last silent, if that is recent.
    failed_at: BTreeMap<PartitionId, Instant>,
    silent_at: BTreeMap<i32, Instant>,
}

impl Probes {
    pub(super) fn is_due(&self, longest_wait: Duration, now: Instant) -> bool {
        let Some(began_at) = self.began_at else { return true };
        let age = now - began_at;
        let has_new_wait = (RETRY_AFTER..age).contains(&longest_wait);
        let pause = if self.last.failures.is_empty() { PROBE_EVERY } else { RETRY_AFTER };
        has_new_wait || age >= pause
    }

    pub(super) fn record(&mut self, round: ProbeRound, begin: Instant, now: Instant) {
        self.failed_at.retain(|_, at| now - *at < STEADY_AFTER);
        self.silent_at.retain(|_, at| now - *at < Wait::KAFKA_HEALS_WITHIN);
        self.failing_since.retain(|partition, _| fault_of(&round, *partition) == fault_of(&self.last, *partition));
        for partition in round.failures.keys() {
            self.failing_since.entry(*partition).or_insert(begin);
            self.failed_at.insert(*partition, now);
        }
        for (broker, response) in &round.brokers {
            if *response == BrokerResponse::Missing {
                self.silent_at.insert(*broker, now);
            }
        }
        self.last = round;
        self.began_at = Some(begin);
    }

    /// A failure is reported once a second round confirms it, or the wait of one of the `stalled` actives does.
    pub(super) fn report(
        &self,
        held: impl Iterator<Item = PartitionId>,
        stalled: &[PartitionId],
        now: Instant,
    ) -> Paths {
        let Some(began_at) = self.began_at else {
            return Paths { age_ms: u64::MAX, reached: Some(Vec::new()), ..Paths::default() };
        };
        let prompt = self.last.brokers.iter().filter(|(_, response)| **response == BrokerResponse::Prompt);
        let mut paths = Paths {
            age_ms: ms(now - began_at),
            unproven: held.filter(|partition| !self.is_proven(*partition)).collect(),
            reached: Some(
                prompt.map(|(broker, _)| *broker).filter(|broker| self.is_steady(*broker, began_at)).collect(),
            ),
            silent: self.silent_at.keys().copied().collect(),
            ..Paths::default()
        };
        for (partition, ProbeFailure { fault, text: error, has_repair }) in &self.last.failures {
            let since = self.failing_since[partition];
            if since == began_at && !stalled.contains(partition) {
                continue;
            }
            let (list, broker) = match fault {
                ProbeFault::Refused(broker) => (&mut paths.refused, *broker),
                ProbeFault::Denied => (&mut paths.broken, None),
                ProbeFault::Silent(broker) => (&mut paths.broken, Some(*broker)),
            };
            // The errors of refusals name their partitions, and one example keeps the heartbeat small.
            let is_same = |path: &&mut BrokenPath| {
                path.broker == broker && (matches!(fault, ProbeFault::Refused(_)) || path.error == *error)
            };
            match list.iter_mut().find(is_same) {
                Some(path) => path.partitions.push(*partition),
                None => list.push(BrokenPath {
                    broker,
                    error: error.clone(),
                    has_repair: Some(*has_repair),
                    for_ms: ms(now - since),
                    partitions: vec![*partition],
                }),
            }
        }
        paths
    }

    fn is_proven(&self, partition: PartitionId) -> bool {
        self.last.partitions.contains(&partition) && !self.failed_at.contains_key(&partition)
    }

    fn is_steady(&self, broker: i32, round_began_at: Instant) -> bool {
        self.silent_at.get(&broker).is_none_or(|at| round_began_at - *at >= STEADY_AFTER)
    }
}

fn fault_of(round: &ProbeRound, partition: PartitionId) -> Option<ProbeFault> {
    round.failures.get(&partition).map(|failure| failure.fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROBED: PartitionId = PartitionId(1);
    const NEW: PartitionId = PartitionId(2);
    const SILENT: Option<ProbeFault> = Some(ProbeFault::Silent(7));

    /// The report after one round a second with these faults.
    fn after(faults: &[Option<ProbeFault>], stalled: &[PartitionId]) -> Paths {
        let mut probes = Probes::default();
        let mut now = Instant::now();
        for fault in faults {
            now += Duration::from_secs(1);
            let mut round = ProbeRound {
                partitions: [PROBED].into(),
                brokers: [(7, BrokerResponse::Prompt)].into(),
                ..ProbeRound::default()
            };
            if let Some(fault) = fault {
                round.add_failure(PROBED, ProbeFailure { fault: *fault, text: "error".to_owned(), has_repair: false });
            }
            probes.record(round, now, now);
        }
        probes.report([PROBED, NEW].into_iter(), stalled, now)
    }

    #[test]
    fn a_path_is_broken_after_two_failures_at_one_broker_or_one_failure_and_a_stall() {
        assert_eq!(after(&[SILENT, None, SILENT], &[]).broken, []);
        assert_eq!(after(&[Some(ProbeFault::Silent(8)), SILENT], &[]).broken, []);
        assert_eq!(after(&[SILENT, SILENT], &[]).broken[0].for_ms, 1_000);
        assert_eq!(after(&[SILENT], &[PROBED]).broken[0].broker, Some(7));
    }

    #[test]
    fn a_path_is_proven_after_a_steady_time_and_never_without_a_probe() {
        let early = after(&[SILENT, None, None, None], &[]);
        assert_eq!((early.unproven, early.reached), (vec![PROBED, NEW], Some(vec![])));
        let steady = after(&[SILENT, None, None, None, None], &[]);
        assert_eq!((steady.unproven, steady.reached, steady.silent), (vec![NEW], Some(vec![7]), vec![7]));
    }

    #[test]
    fn a_broker_that_responds_with_an_error_is_reached() {
        let paths = after(&[Some(ProbeFault::Refused(Some(7))); 3], &[PROBED]);
        assert_eq!(paths.refused[0].broker, Some(7));
        assert_eq!((paths.broken.len(), paths.refused.len(), paths.reached), (0, 1, Some(vec![7])));
    }
}
