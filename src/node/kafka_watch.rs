//! Monitors Kafka's reachability, the input's partition count and the topic settings.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_kafka::{Log, Topic};
use hotspare_replica::status::RECENT_PERIOD;
use hotspare_system::services;
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_system::thread;
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::{KAFKA_ERRORS, KAFKA_RTT, TOPIC_SETTING_WRONG};
use hotspare_types::{Problem, ProblemReport, RecentMax};
use tokio::sync::watch;

use crate::NodeError;
use crate::http::Health;
use crate::input_watch::{SharedFindings, follow_cluster_inputs};
use hotspare_admin::topics;
use hotspare_admin::topics::{Role, Severity, TopicProblem, TopicsReport};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const OK_WITHIN: Duration = Duration::from_secs(3);
/// Contact with Kafka counts as interrupted if two responses are further apart than this.
const GAP: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often a node checks that the changelog exists.
const CHANGELOG_EVERY: Duration = Duration::from_secs(2);
/// How long a starting node may take to learn the cluster's partition count.
const CLUSTER_KNOWN_WITHIN: Duration = Duration::from_secs(10);

/// Polls Kafka four times a second to detect quickly that this node is cut off. Uses its own thread because the request
/// blocks.
pub(super) struct KafkaWatch {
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
    pub(super) fn start(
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

    pub(super) fn partitions(&self) -> Option<u32> {
        Some(self.partitions.load(Ordering::Relaxed)).filter(|count| *count > 0)
    }

    fn refreshed_contact(&self) -> MutexGuard<'_, Contact> {
        let problem = self.problem.lock().as_ref().map(|problem| problem.code);
        let mut contact = self.contact.lock();
        contact.record_other(self.log.responded_at(), problem);
        contact
    }

    /// The current Kafka error or throttling on this node.
    pub(super) fn problem(&self) -> Option<ProblemReport> {
        self.problem.lock().clone()
    }

    fn set_problem(&self, problem: Option<ProblemReport>) {
        *self.problem.lock() = problem;
    }

    fn age(&self) -> Duration {
        self.refreshed_contact().last.elapsed()
    }

    /// How long contact with Kafka had been uninterrupted at the last response.
    pub(super) fn heard_ms(&self) -> u64 {
        let Contact { last, first, .. } = *self.refreshed_contact();
        last.duration_since(first).as_millis().try_into().unwrap_or(u64::MAX)
    }

    /// The longest recent time between two responses.
    pub(super) fn gap_ms(&self) -> u64 {
        self.refreshed_contact().gap.get(Instant::now()).as_millis().try_into().unwrap_or(u64::MAX)
    }

    pub(super) fn is_ok(&self) -> bool {
        self.age() < OK_WITHIN
    }

    pub(super) fn age_ms(&self) -> u64 {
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

/// Waits until the topics are usable, creating the missing ones if `topics.create` allows it.
///
/// Fails if a topic has a setting that would make results wrong, because waiting does not fix that.
pub(super) async fn wait_for_topics(
    config: &Arc<Config>,
    log: &Arc<dyn Log>,
    health: &Health,
    meters: &Meters,
    partitions: impl Fn() -> u32,
) -> Result<TopicsReport, NodeError> {
    let (mut last_problem, started_at) = (String::new(), Instant::now());
    loop {
        let (log, mut settings, create) = (Arc::clone(log), Config::clone(config), config.topics.create);
        let ensured = tokio::task::spawn_blocking(move || {
            log.check_access().map_err(|error| error.to_string())?;
            check(&*log, &mut settings, create).map_err(|error| error.to_string())
        });
        let ensured = ensured.await.unwrap_or_else(|error| Err(error.to_string()));
        if let Ok(report) = &ensured {
            update_topic_gauges(report, partitions(), meters);
        }
        let problem = match ensured {
            // Check again: this client may lack permissions on the new topics.
            Ok(report) if report.has_new_topics => continue,
            Ok(report) if blocking(&report.problems, partitions()).is_empty() => {
                health.set_topic_problem(None);
                for problem in &report.problems {
                    tracing::warn!(%problem, "a topic setting differs from the recommended value");
                }
                return Ok(report);
            }
            Ok(report) => {
                let texts: Vec<_> = report.problems.iter().map(ToString::to_string).collect();
                let text = texts.join("; ");
                // A missing topic may still appear, but a wrong setting will not fix itself. Extra input partitions can
                // be judged only once the node knows the cluster's partition count.
                let may_change = |problem: &TopicProblem| {
                    problem.setting == "exists" || (has_grown(problem) && started_at.elapsed() < CLUSTER_KNOWN_WITHIN)
                };
                if !blocking(&report.problems, partitions()).into_iter().all(may_change) {
                    return Err(NodeError::Topics(text));
                }
                text
            }
            Err(error) => error,
        };
        if last_problem != problem {
            tracing::warn!(problem, "waiting for usable topics");
            health.set_topic_problem(Some(problem.clone()));
            last_problem = problem;
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Like [`topics::ensure`], but no problem with one of several input topics stops the node.
fn check(log: &dyn Log, config: &mut Config, create_missing: bool) -> Result<TopicsReport, topics::TopicsError> {
    follow_cluster_inputs(log, config);
    let mut report = topics::ensure(config, create_missing)?;
    let of_inputs =
        report.problems.iter_mut().filter(|it| it.role == Role::Input && config.semantics().has_several_topics());
    of_inputs.for_each(|problem| problem.severity = Severity::Warning);
    Ok(report)
}

/// Whether the input has more partitions than the changelog.
fn has_grown(problem: &TopicProblem) -> bool {
    let number = |text: &str| text.parse::<u32>().ok();
    problem.setting == "partitions" && number(&problem.value) < number(&problem.wanted)
}

/// The problems that prevent work in a cluster of `partitions` partitions (0 if not known yet).
///
/// Partitions added to the input later do not block the others. They are reported but not consumed, because keys that
/// moved to them would restart their windows from an empty state.
fn blocking(problems: &[TopicProblem], partitions: u32) -> Vec<&TopicProblem> {
    let covers =
        |problem: &TopicProblem| partitions > 0 && problem.value.parse::<u32>().is_ok_and(|found| found >= partitions);
    let blocks =
        |problem: &&TopicProblem| problem.severity == Severity::Fatal && !(has_grown(problem) && covers(problem));
    problems.iter().filter(blocks).collect()
}

/// Checks the topics periodically. Recreates a deleted changelog so that the actives can reseed it.
pub(super) async fn check_topics(
    config: Arc<Config>,
    log: Arc<dyn Log>,
    health: Arc<Health>,
    meters: Meters,
    partitions: impl Fn() -> u32,
    mut ended: watch::Receiver<bool>,
) {
    let (interval, mut checked_at, mut was_missing) = (config.topics.check_interval.get(), Instant::now(), false);
    // Keeps the cluster's settings for the time when the changelog is missing.
    let followed = Arc::new(Mutex::new(Config::clone(&config)));
    loop {
        tokio::select! {
            _ = ended.wait_for(|set| *set) => return,
            () = tokio::time::sleep(interval.min(CHANGELOG_EVERY)) => {}
        }
        let (log, asked) = (Arc::clone(&log), Arc::clone(&log));
        let is_missing =
            matches!(tokio::task::spawn_blocking(move || asked.partitions(Topic::Changelog)).await, Ok(Ok(None)));
        if !std::mem::replace(&mut was_missing, is_missing) && !is_missing && checked_at.elapsed() < interval {
            continue;
        }
        checked_at = Instant::now();
        let (settings, create) = (Arc::clone(&followed), is_missing && config.topics.create);
        let ensured = tokio::task::spawn_blocking(move || check(&*log, &mut settings.lock(), create)).await;
        let ensured =
            ensured.map_err(|error| error.to_string()).and_then(|ensured| ensured.map_err(|error| error.to_string()));
        if let Ok(report) = &ensured {
            update_topic_gauges(report, partitions(), &meters);
        }
        match ensured {
            Ok(report) if blocking(&report.problems, partitions()).is_empty() => health.set_topic_problem(None),
            Ok(report) => {
                let texts: Vec<_> = report.problems.iter().map(ToString::to_string).collect();
                tracing::error!(problems = texts.join("; "), "a topic was changed");
                health.set_topic_problem(Some(texts.join("; ")));
            }
            // `KafkaWatch` already reports an unreachable Kafka.
            Err(error) => tracing::debug!(%error, "topics not checked"),
        }
    }
}

/// Sets the gauge `topic_setting_wrong` for each checked topic setting. An input topic with more partitions than the cluster
/// consumes also counts as wrong.
fn update_topic_gauges(report: &TopicsReport, partitions: u32, meters: &Meters) {
    for wanted in &report.wanted {
        let settings = wanted.settings.iter().map(|setting| setting.name);
        for setting in
            settings.chain(["access", "exists", "partitions", "replication.factor", "message.timestamp.type"])
        {
            meters.set(&TOPIC_SETTING_WRONG, &[&wanted.name, setting], 0.0);
        }
    }
    if partitions > 0
        && let Some((topic, _)) = report.inputs.iter().find(|(_, count)| **count > partitions)
    {
        meters.set(&TOPIC_SETTING_WRONG, &[topic, "partitions"], 1.0);
    }
    for problem in &report.problems {
        meters.set(&TOPIC_SETTING_WRONG, &[&problem.topic, problem.setting], 1.0);
    }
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
