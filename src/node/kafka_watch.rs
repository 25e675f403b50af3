//! Whether Kafka answers, how many partitions the input has, and whether the topics are as exactness needs them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_kafka::{Log, Topic};
use hotspare_replica::status::OF_LATE;
use hotspare_system::sync::{Mutex, MutexGuard};
use hotspare_system::thread;
use hotspare_types::Longest;
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::{KAFKA_ERRORS, KAFKA_RTT, TOPIC_SETTING_WRONG};
use tokio::sync::watch;

use crate::http::Health;
use crate::topics::{Ready, Severity, TopicProblem};
use crate::{NodeError, topics};

const ASK_EVERY: Duration = Duration::from_millis(250);
const OK_WITHIN: Duration = Duration::from_secs(3);
/// A longer time without an answer is a gap.
const GAP: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often a node checks that the changelog exists.
const CHANGELOG_EVERY: Duration = Duration::from_secs(2);
/// So long after its start a node knows the cluster, if there is one.
const CLUSTER_KNOWN_WITHIN: Duration = Duration::from_secs(10);

/// Asks Kafka four times a second, so that a node that is cut off from it is known soon, on a thread of its own because the question blocks.
pub(super) struct KafkaWatch {
    partitions: AtomicU32,
    answered: Mutex<Answered>,
    problem: Mutex<Option<String>>,
}

/// When Kafka answered.
#[derive(Clone, Copy)]
struct Answered {
    last: Instant,
    /// The first answer after the last gap.
    first: Instant,
    /// Whether it ever did.
    ever: bool,
    /// The time from one to the next.
    gap: Longest<Instant>,
}

impl KafkaWatch {
    pub(super) fn start(log: Arc<dyn Log>, health: Arc<Health>, meters: Meters) -> std::io::Result<Arc<Self>> {
        let long_ago = Instant::now() - OK_WITHIN;
        let answered =
            Mutex::new(Answered { last: long_ago, first: long_ago, ever: false, gap: Longest::new(OF_LATE, long_ago) });
        let watch = Arc::new(Self { partitions: AtomicU32::new(0), answered, problem: Mutex::default() });
        let this = Arc::downgrade(&watch);
        thread::Builder::new().name("kafka-watch".to_owned()).spawn(move || ask(&this, &log, &health, &meters))?;
        Ok(watch)
    }

    pub(super) fn partitions(&self) -> Option<u32> {
        Some(self.partitions.load(Ordering::Relaxed)).filter(|count| *count > 0)
    }

    fn answered(&self) -> MutexGuard<'_, Answered> {
        self.answered.lock()
    }

    /// What Kafka lacks for this node.
    pub(super) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    fn set_problem(&self, problem: Option<String>) {
        *self.problem.lock() = problem;
    }

    fn note_answer(&self) {
        let now = Instant::now();
        let mut answered = self.answered();
        let gap = now.duration_since(answered.last);
        if gap > GAP {
            answered.first = now;
        }
        if std::mem::replace(&mut answered.ever, true) {
            answered.gap.note(now, gap);
        }
        answered.last = now;
    }

    fn age(&self) -> Duration {
        self.answered().last.elapsed()
    }

    /// Milliseconds from the first answer after the last gap to the last answer.
    pub(super) fn heard_ms(&self) -> u64 {
        let Answered { last, first, .. } = *self.answered();
        last.duration_since(first).as_millis().try_into().unwrap_or(u64::MAX)
    }

    /// The longest time between two answers of late, in milliseconds.
    pub(super) fn gap_ms(&self) -> u64 {
        self.answered().gap.get(Instant::now()).as_millis().try_into().unwrap_or(u64::MAX)
    }

    pub(super) fn is_ok(&self) -> bool {
        self.age() < OK_WITHIN
    }

    pub(super) fn age_ms(&self) -> u64 {
        self.age().as_millis().try_into().unwrap_or(u64::MAX)
    }
}

fn ask(watch: &Weak<KafkaWatch>, log: &Arc<dyn Log>, health: &Health, meters: &Meters) {
    let mut silent = false;
    while let Some(watch) = watch.upgrade() {
        match log.partitions(Topic::Input) {
            Ok(count) => {
                watch.note_answer();
                watch.partitions.store(count.unwrap_or(0), Ordering::Relaxed);
                health.kafka_answered();
                watch.set_problem(throttling(&log.throttled()));
                let round_trips = log.round_trips();
                let seconds = round_trips.iter().map(|(broker, time)| (broker.as_str(), time.as_secs_f64()));
                meters.replace(&KAFKA_RTT, seconds);
                if std::mem::take(&mut silent) {
                    tracing::info!("kafka answers again");
                }
            }
            Err(error) => {
                meters.count(&KAFKA_ERRORS, &["queries", error.class()]);
                watch.set_problem(Some(error.to_string()));
                if !std::mem::replace(&mut silent, true) {
                    tracing::warn!(%error, "kafka does not answer, trying on");
                }
            }
        }
        drop(watch);
        thread::sleep(ASK_EVERY);
    }
}

/// Quotas that slow this node down.
fn throttling(pauses: &BTreeMap<String, Duration>) -> Option<String> {
    let texts: Vec<_> = pauses.iter().map(|(broker, pause)| format!("{broker} {} ms", pause.as_millis())).collect();
    (!texts.is_empty()).then(|| {
        format!(
            "brokers ask for pauses ({}): raise this client's quota, kafka-configs.sh --entity-type clients",
            texts.join(", ")
        )
    })
}

/// Waits until the topics can be used, and creates ours where that is allowed.
///
/// # Errors
/// A topic has settings with which the result would be wrong; waiting does not help.
pub(super) async fn usable_topics(
    config: &Arc<Config>,
    log: &Arc<dyn Log>,
    health: &Health,
    meters: &Meters,
    known: impl Fn() -> u32,
) -> Result<(), NodeError> {
    let (mut said, begin) = (String::new(), Instant::now());
    loop {
        let (asked, settings) = (Arc::clone(log), Arc::clone(config));
        let ensured = tokio::task::spawn_blocking(move || {
            asked.admission().map_err(|error| error.to_string())?;
            topics::ensure(&settings, settings.topics.create).map_err(|error| error.to_string())
        });
        let ensured = ensured.await.unwrap_or_else(|error| Err(error.to_string()));
        if let Ok(ready) = &ensured {
            show_topics(config, ready, known(), meters);
        }
        let problem = match ensured {
            // What was made just now may be forbidden to this client.
            Ok(ready) if !ready.created.is_empty() => continue,
            Ok(ready) if blocking(&ready.problems, known()).is_empty() => {
                health.set_topics(None);
                for problem in &ready.problems {
                    tracing::warn!(%problem, "topic setting");
                }
                return Ok(());
            }
            Ok(ready) => {
                let texts: Vec<_> = ready.problems.iter().map(ToString::to_string).collect();
                let text = texts.join("; ");
                // A missing topic may come, and another node may be creating ours just now; a wrong setting stays. Whether
                // the input has grown since the cluster was made is known when the cluster is.
                let may_change = |problem: &TopicProblem| {
                    problem.setting == "exists" || (has_grown(problem) && begin.elapsed() < CLUSTER_KNOWN_WITHIN)
                };
                if !blocking(&ready.problems, known()).into_iter().all(may_change) {
                    return Err(NodeError::Topics(text));
                }
                text
            }
            Err(error) => error,
        };
        if said != problem {
            tracing::warn!(problem, "waiting for usable topics");
            health.set_topics(Some(problem.clone()));
            said = problem;
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Whether the input has more partitions than the changelog.
fn has_grown(problem: &TopicProblem) -> bool {
    let number = |text: &str| text.parse::<u32>().ok();
    problem.setting == "partitions" && number(&problem.value) < number(&problem.wanted)
}

/// What keeps a node from working on a cluster with so many partitions; 0: not known. Partitions that were added to the
/// input later are not read: a reading's partition comes from its key and their number, so its window would go on elsewhere
/// from nothing. That is said, and the others go on.
fn blocking(problems: &[TopicProblem], known: u32) -> Vec<&TopicProblem> {
    let covers = |problem: &TopicProblem| known > 0 && problem.value.parse::<u32>().is_ok_and(|found| found >= known);
    let blocks =
        |problem: &&TopicProblem| problem.severity == Severity::Fatal && !(has_grown(problem) && covers(problem));
    problems.iter().filter(blocks).collect()
}

/// Looks at the topics again and again while the node works. A deleted changelog is recreated, so that the actives can reseed it.
pub(super) async fn check_topics(
    config: Arc<Config>,
    log: Arc<dyn Log>,
    health: Arc<Health>,
    meters: Meters,
    known: impl Fn() -> u32,
    mut ended: watch::Receiver<bool>,
) {
    let (interval, mut checked_at, mut was_missing) = (config.topics.check_interval.get(), Instant::now(), false);
    loop {
        tokio::select! {
            _ = ended.wait_for(|set| *set) => return,
            () = tokio::time::sleep(interval.min(CHANGELOG_EVERY)) => {}
        }
        let log = Arc::clone(&log);
        let is_missing =
            matches!(tokio::task::spawn_blocking(move || log.partitions(Topic::Changelog)).await, Ok(Ok(None)));
        if !std::mem::replace(&mut was_missing, is_missing) && !is_missing && checked_at.elapsed() < interval {
            continue;
        }
        checked_at = Instant::now();
        let (settings, create) = (Arc::clone(&config), is_missing && config.topics.create);
        let ensured = tokio::task::spawn_blocking(move || topics::ensure(&settings, create)).await;
        let ensured =
            ensured.map_err(|error| error.to_string()).and_then(|ensured| ensured.map_err(|error| error.to_string()));
        if let Ok(ready) = &ensured {
            show_topics(&config, ready, known(), &meters);
        }
        match ensured {
            Ok(ready) if blocking(&ready.problems, known()).is_empty() => health.set_topics(None),
            Ok(ready) => {
                let texts: Vec<_> = ready.problems.iter().map(ToString::to_string).collect();
                tracing::error!(problems = texts.join("; "), "a topic was changed");
                health.set_topics(Some(texts.join("; ")));
            }
            // Whether Kafka answers is watched elsewhere.
            Err(error) => tracing::debug!(%error, "topics not checked"),
        }
    }
}

/// Sets the gauge of each setting that is checked: 1 where it is wrong. So is an input with more partitions than the cluster was made for,
/// whatever the changelog has.
fn show_topics(config: &Config, ready: &Ready, known: u32, meters: &Meters) {
    for wanted in topics::wanted(config, None) {
        let settings = wanted.settings.iter().map(|setting| setting.name);
        for setting in settings.chain(["exists", "partitions", "replication.factor", "message.timestamp.type"]) {
            meters.set(&TOPIC_SETTING_WRONG, &[&wanted.name, setting], 0.0);
        }
    }
    if known > 0 && ready.input_partitions(config).is_some_and(|count| count > known) {
        meters.set(&TOPIC_SETTING_WRONG, &[&config.input.topic, "partitions"], 1.0);
    }
    for problem in &ready.problems {
        meters.set(&TOPIC_SETTING_WRONG, &[&problem.topic, problem.setting], 1.0);
    }
}
