//! The one watcher of whether Kafka works for this node. It writes all that a heartbeat says about Kafka.
//!
//! A frequent poll of any broker shows quickly that the node is cut off. Slower probes test each broker that the node would need as
//! an active. The client adds the errors and pauses with which brokers have responded.

mod probes;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_cluster_core::report::NodeReport;
use hotspare_kafka::{Log, LogError, ProbeTarget, Topic};
use hotspare_os::sync::Mutex;
use hotspare_os::{services, thread};
use hotspare_types::metrics::catalogue::{KAFKA_ERRORS, KAFKA_RTT};
use hotspare_types::{PartitionId, Problem, ProblemReport, ReplicaReport, Wait, WaitingOn};

use self::probes::Probes;
use super::inputs::SharedFindings;
use crate::health::Health;
use crate::replication::Statuses;

const TICK: Duration = Duration::from_millis(250);
/// The fastest round trip of this many polls is the usual one. A single ping may wait behind other work.
const ROUND_TRIP_POLLS: usize = 64;

/// One distant broker may hold none of the cluster's partitions.
fn lower_median(mut round_trips: Vec<Duration>) -> Option<Duration> {
    round_trips.sort_unstable();
    round_trips.get(round_trips.len().checked_sub(1)? / 2).copied()
}

/// The watcher runs until it is dropped.
pub(crate) struct KafkaWatch {
    log: Arc<dyn Log>,
    statuses: Statuses,
    inputs: SharedFindings,
    health: Arc<Health>,
    /// `failover.stalled_after`.
    stalled_after: Duration,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The partition count of the only input topic.
    partitions: Option<u32>,
    /// The error of the last poll, or the throttling.
    problem: Option<ProblemReport>,
    /// Whether `problem` is an error that names its repair.
    has_repair: bool,
    probes: Probes,
    /// The median of the round trips to the brokers at each recent poll, newest first.
    round_trips: VecDeque<Duration>,
}

impl Known {
    /// A poll can wait behind other requests to a slow broker. Unless the last poll has failed, their responses count too.
    fn count_other_response(&self, at: Option<Instant>, health: &Health) {
        if let Some(at) = at
            && health.kafka_contact().has_responded
            && !self.has(Problem::KafkaError)
        {
            health.record_kafka_response(at);
        }
    }

    fn has(&self, code: Problem) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.code == code)
    }
}

impl KafkaWatch {
    pub(crate) fn start(
        log: Arc<dyn Log>,
        statuses: Statuses,
        inputs: SharedFindings,
        health: Arc<Health>,
        stalled_after: Duration,
    ) -> std::io::Result<Arc<Self>> {
        let watch = Arc::new(Self { log, statuses, inputs, health, stalled_after, known: Mutex::default() });
        let this = Arc::downgrade(&watch);
        services::spawn("kafka-probes", keep_probing(this.clone()));
        services::spawn_thread("kafka-watch", move || keep_polling(&this))?;
        Ok(watch)
    }

    pub(crate) fn partitions(&self) -> Option<u32> {
        self.known.lock().partitions
    }

    /// A report with the replicas and the fields about Kafka.
    pub(crate) fn report(&self, mut replicas: Vec<ReplicaReport>, now: Instant) -> NodeReport {
        let known = self.known.lock();
        known.count_other_response(self.log.responded_at(), &self.health);
        let mut stalled = Vec::new();
        for replica in &mut replicas {
            if !replica.waiting_on.is_some_and(WaitingOn::is_unexplained) {
                continue;
            }
            if known.has(Problem::KafkaThrottled) {
                replica.waiting_on = Some(WaitingOn::Quota);
            } else if replica.waiting_ms >= Wait::OUTAGE_MS {
                self.name_refusal(replica, now);
                stalled.push(replica.partition);
            }
        }
        let contact = self.health.kafka_contact();
        NodeReport {
            kafka_ok: contact.is_ok(now),
            kafka_age_ms: ms(now - contact.last),
            kafka_heard_ms: ms(contact.last - contact.first),
            kafka_gap_ms: ms(contact.gap.get(now)),
            kafka_round_trip_us: known
                .round_trips
                .iter()
                .min()
                .map_or(0, |it| it.as_micros().try_into().unwrap_or(u32::MAX)),
            kafka_problem_code: known.problem.as_ref().map(|problem| problem.code),
            kafka_problem: known.problem.as_ref().map(|problem| problem.text.clone()),
            kafka_problem_has_repair: known.problem.is_some().then_some(known.has_repair),
            paths: Some(known.probes.report(replicas.iter().map(|replica| replica.partition), &stalled, now)),
            replicas,
            ..NodeReport::default()
        }
    }

    /// Marks the wait for a commit as refused, if Kafka has responded with an error since it began.
    fn name_refusal(&self, replica: &mut ReplicaReport, now: Instant) {
        let Some(refusal) = self.log.refusal(replica.partition) else { return };
        if replica.waiting_on != Some(WaitingOn::Commit) || ms(now - refusal.at) > replica.waiting_ms {
            return;
        }
        if refusal.is_size_limit {
            // The replica's own problem has the size of the record.
            replica.waiting_on = Some(WaitingOn::SizeLimit);
            return;
        }
        replica.waiting_on = Some(WaitingOn::Refused);
        replica.unshared_error = refusal.unshared_code;
        let code = *replica.problem_code.get_or_insert(Problem::CommitFailed);
        if matches!(code, Problem::CommitFailed | Problem::KafkaError | Problem::TenureFailed) {
            replica.problem = Some(refusal.text);
        }
    }

    /// Blocks.
    fn poll(&self) -> Result<(), LogError> {
        // One of several input topics says nothing about Kafka as a whole.
        let topic = if self.inputs.lock().is_some() { Topic::Changelog } else { Topic::Input };
        let count = self.log.partitions(topic)?;
        let round_trips = self.log.round_trips();
        let seconds = round_trips.iter().map(|(broker, time)| (broker.as_str(), time.as_secs_f64()));
        self.statuses.meters().replace(&KAFKA_RTT, seconds);
        let mut known = self.known.lock();
        known.count_other_response(self.log.responded_at(), &self.health);
        self.health.record_kafka_response(Instant::now());
        if known.has(Problem::KafkaError) {
            tracing::info!("kafka answers again");
        }
        if let Some(median) = lower_median(round_trips.into_values().collect()) {
            known.round_trips.push_front(median);
            known.round_trips.truncate(ROUND_TRIP_POLLS);
        }
        known.partitions = if topic == Topic::Input { count } else { None };
        known.problem = throttling(&self.log.throttled()).map(|text| Problem::KafkaThrottled.report(text));
        known.has_repair = false;
        Ok(())
    }

    fn poll_failed(&self, error: &LogError) {
        self.statuses.meters().count(&KAFKA_ERRORS, &["queries", error.class()]);
        let mut known = self.known.lock();
        if !known.has(Problem::KafkaError) {
            tracing::warn!(%error, "kafka does not respond, retrying");
        }
        known.problem = Some(Problem::KafkaError.report(error.to_string()));
        known.has_repair = error.has_repair();
    }

    fn probe_targets(&self) -> Vec<ProbeTarget> {
        let retired = self.inputs.lock().as_ref().map(|findings| findings.retired.clone()).unwrap_or_default();
        let mut targets = Vec::new();
        self.statuses.for_each(|partition, status| {
            let has_input = self.log.inputs().get(partition).is_none_or(|input| !retired.contains(&input.topic));
            targets.push(ProbeTarget { partition, has_input, has_alarms: !status.stats.alarms.is_empty() });
        });
        targets
    }

    async fn probe_if_due(&self) {
        let begin = Instant::now();
        let mut longest_wait_ms = 0;
        self.statuses.for_each(|_, status| {
            longest_wait_ms = longest_wait_ms.max(status.waiting.get(begin).map_or(0, |wait| wait.own_ms));
        });
        if self.known.lock().probes.is_due(Duration::from_millis(longest_wait_ms), begin) {
            let round = self.log.probe(&self.probe_targets(), 2 * self.stalled_after).await;
            self.known.lock().probes.record(round, begin, Instant::now());
        }
    }
}

fn keep_polling(watch: &Weak<KafkaWatch>) {
    while let Some(watch) = watch.upgrade() {
        fail::fail_point!("kafka_watch_panic", |_| panic!("failpoint kafka_watch_panic"));
        if let Err(error) = watch.poll() {
            watch.poll_failed(&error);
        }
        drop(watch);
        thread::sleep(TICK);
    }
}

async fn keep_probing(watch: Weak<KafkaWatch>) {
    while let Some(watch) = watch.upgrade() {
        tokio::join!(watch.probe_if_due(), tokio::time::sleep(TICK));
    }
}

fn ms(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

/// The warning about the actives whose producers Kafka blocks. It is no problem of a replica, because a successor would wait too.
pub(crate) fn blocked_input(blocked: &[(PartitionId, Duration)]) -> Option<ProblemReport> {
    let (partition, longest) = blocked.iter().max_by_key(|(_, time)| *time)?;
    let others = if blocked.len() > 1 { format!(" and {} more", blocked.len() - 1) } else { String::new() };
    Some(Problem::InputBlocked.report(format!(
        "Kafka has not replicated the input of partition {partition}{others} for {} s, so producers wait and timeouts stand \
         still. Repair: check the brokers and the in-sync replicas of the input",
        longest.as_secs()
    )))
}

/// Describes the quota throttling that brokers apply to this node, if any.
fn throttling(pauses: &BTreeMap<String, Duration>) -> Option<String> {
    if pauses.is_empty() {
        return None;
    }
    let texts: Vec<_> = pauses.iter().map(|(broker, pause)| format!("{broker} {} ms", pause.as_millis())).collect();
    Some(format!(
        "brokers are throttling this client ({}): raise its quota with kafka-configs.sh --entity-type clients",
        texts.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_distant_broker_does_not_set_the_round_trip() {
        let median_ms =
            |ms: &[u64]| Some(lower_median(ms.iter().copied().map(Duration::from_millis).collect())?.as_millis());
        assert_eq!([&[][..], &[80, 1], &[1, 80, 2], &[80, 1, 70]].map(median_ms), [None, Some(1), Some(2), Some(70)]);
    }

    #[test]
    fn other_responses_do_not_hide_a_failed_poll() {
        let health = Health::default();
        let begin = Instant::now();
        health.record_kafka_response(begin);
        let failed = Known { problem: Some(Problem::KafkaError.report("denied")), ..Known::default() };
        failed.count_other_response(Some(begin + TICK), &health);
        assert_eq!(health.kafka_contact().last, begin);
        Known::default().count_other_response(Some(begin + TICK), &health);
        assert_eq!(health.kafka_contact().last, begin + TICK);
    }
}
