//! Monitors Kafka's reachability, the input's partition count and the topic settings.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_kafka::{Log, Topic};
use hotspare_replica::status::RECENT_PERIOD;
use hotspare_system::services;
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_system::thread;
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::{KAFKA_ERRORS, KAFKA_RTT};
use hotspare_types::{Problem, ProblemReport, RecentMax};

use crate::health::Health;
use crate::watch::inputs::SharedFindings;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const OK_WITHIN: Duration = Duration::from_secs(3);
/// Contact with Kafka counts as interrupted if two responses are further apart than this.
const GAP: Duration = Duration::from_secs(1);

/// Polls Kafka four times a second to detect quickly that this node is cut off. Uses its own thread because the request
/// blocks.
pub(crate) struct KafkaWatch {
    log: Arc<dyn Log>,
    inputs: SharedFindings,
    partitions: AtomicU32,
    contact: Mutex<Contact>,
    problem: Mutex<Option<ProblemReport>>,
}

/// The times of Kafka's responses.
#[derive(Clone, Copy)]
struct Contact {
    last: Instant,
    /// When Kafka first responded after the last interruption.
    first: Instant,
    has_responded: bool,
    /// The longest recent time between two responses.
    gap: RecentMax<Instant>,
}

impl Contact {
    fn new(now: Instant) -> Self {
        let long_ago = now - OK_WITHIN;
        Self { last: long_ago, first: long_ago, has_responded: false, gap: RecentMax::new(RECENT_PERIOD, long_ago) }
    }

    fn record(&mut self, at: Instant) {
        let Some(gap) = at.checked_duration_since(self.last) else { return };
        if gap > GAP {
            self.first = at;
        }
        // The first gap starts `OK_WITHIN` before the process did. It counts if the node started during an outage.
        if std::mem::replace(&mut self.has_responded, true) || gap >= 2 * OK_WITHIN {
            self.gap.record(at, gap);
        }
        self.last = at;
    }

    /// A poll can wait behind other requests to a slow broker. Unless the last poll has failed, their responses count too.
    fn record_other(&mut self, at: Option<Instant>, problem: Option<Problem>) {
        if let Some(at) = at.filter(|_| self.has_responded && problem != Some(Problem::KafkaError)) {
            self.record(at);
        }
    }
}

impl KafkaWatch {
    pub(crate) fn start(
        log: Arc<dyn Log>,
        inputs: SharedFindings,
        health: Arc<Health>,
        meters: Meters,
    ) -> std::io::Result<Arc<Self>> {
        let (contact, partitions) = (Mutex::new(Contact::new(Instant::now())), AtomicU32::new(0));
        let watch = Arc::new(Self { log, inputs, partitions, contact, problem: Mutex::default() });
        let this = Arc::downgrade(&watch);
        services::spawn_thread("kafka-watch", move || poll(&this, &health, &meters))?;
        Ok(watch)
    }

    pub(crate) fn partitions(&self) -> Option<u32> {
        Some(self.partitions.load(Ordering::Relaxed)).filter(|count| *count > 0)
    }

    fn refreshed_contact(&self) -> MutexGuard<'_, Contact> {
        let problem = self.problem.lock().as_ref().map(|problem| problem.code);
        let mut contact = self.contact.lock();
        contact.record_other(self.log.responded_at(), problem);
        contact
    }

    /// The current Kafka error or throttling on this node.
    pub(crate) fn problem(&self) -> Option<ProblemReport> {
        self.problem.lock().clone()
    }

    fn set_problem(&self, problem: Option<ProblemReport>) {
        *self.problem.lock() = problem;
    }

    fn age(&self) -> Duration {
        self.refreshed_contact().last.elapsed()
    }

    /// How long contact with Kafka had been uninterrupted at the last response.
    pub(crate) fn heard_ms(&self) -> u64 {
        let Contact { last, first, .. } = *self.refreshed_contact();
        last.duration_since(first).as_millis().try_into().unwrap_or(u64::MAX)
    }

    /// The longest recent time between two responses.
    pub(crate) fn gap_ms(&self) -> u64 {
        self.refreshed_contact().gap.get(Instant::now()).as_millis().try_into().unwrap_or(u64::MAX)
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.age() < OK_WITHIN
    }

    pub(crate) fn age_ms(&self) -> u64 {
        self.age().as_millis().try_into().unwrap_or(u64::MAX)
    }
}

fn poll(watch: &Weak<KafkaWatch>, health: &Health, meters: &Meters) {
    let mut is_unreachable = false;
    while let Some(watch) = watch.upgrade() {
        fail::fail_point!("kafka_watch_panic", |_| panic!("failpoint kafka_watch_panic"));
        let log = &watch.log;
        // One of several input topics says nothing about Kafka as a whole.
        let topic = if watch.inputs.lock().is_some() { Topic::Changelog } else { Topic::Input };
        match log.partitions(topic) {
            Ok(count) => {
                watch.refreshed_contact().record(Instant::now());
                watch.partitions.store(count.filter(|_| topic == Topic::Input).unwrap_or(0), Ordering::Relaxed);
                health.record_kafka_response();
                watch.set_problem(throttling(&log.throttled()).map(|text| Problem::KafkaThrottled.report(text)));
                let round_trips = log.round_trips();
                let seconds = round_trips.iter().map(|(broker, time)| (broker.as_str(), time.as_secs_f64()));
                meters.replace(&KAFKA_RTT, seconds);
                if std::mem::take(&mut is_unreachable) {
                    tracing::info!("kafka answers again");
                }
            }
            Err(error) => {
                meters.count(&KAFKA_ERRORS, &["queries", error.class()]);
                watch.set_problem(Some(Problem::KafkaError.report(error.to_string())));
                if !std::mem::replace(&mut is_unreachable, true) {
                    tracing::warn!(%error, "kafka does not respond, retrying");
                }
            }
        }
        drop(watch);
        thread::sleep(POLL_INTERVAL);
    }
}

/// Describes the quota throttling that brokers apply to this node, if any.
fn throttling(pauses: &BTreeMap<String, Duration>) -> Option<String> {
    let texts: Vec<_> = pauses.iter().map(|(broker, pause)| format!("{broker} {} ms", pause.as_millis())).collect();
    (!texts.is_empty()).then(|| {
        format!(
            "brokers are throttling this client ({}): raise its quota with kafka-configs.sh --entity-type clients",
            texts.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_responses_keep_the_contact_while_a_poll_waits_but_hide_no_outage() {
        let begin = Instant::now();
        let (mut contact, at) = (Contact::new(begin), |ms| begin + Duration::from_millis(ms));
        contact.record(at(0));
        [900, 1_800, 700].into_iter().for_each(|ms| contact.record_other(Some(at(ms)), None));
        assert_eq!((contact.first, contact.last), (at(0), at(1_800)));
        contact.record_other(Some(at(2_000)), Some(Problem::KafkaError));
        assert_eq!(contact.last, at(1_800));
        contact.record_other(Some(at(5_000)), None);
        assert_eq!((contact.first, contact.last), (at(5_000), at(5_000)));
    }
}
