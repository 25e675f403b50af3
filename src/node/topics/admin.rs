//! Looking at our topics, creating and repairing them. All calls block.

use std::thread::sleep;
use std::time::{Duration, Instant};

use hotspare_config::Config;
use hotspare_kafka::{Admin, LogError, NewTopic};

use super::{Found, Role, Severity, TopicProblem, TopicsError, Wanted, problems, wanted};

/// How long to wait before looking again for a topic just created.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(50);

fn admin(config: &Config) -> Result<Admin, TopicsError> {
    // A secret that cannot be read is no fault of Kafka's.
    config.kafka.admin_properties()?;
    Ok(config.kafka_admin())
}

/// A topic that was created, or would be in a dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created {
    /// What it is for.
    pub role: Role,
    /// Its name.
    pub name: String,
    /// Number of partitions.
    pub partitions: u32,
}

/// Creates those of our topics that are missing; never the input. With `dry_run` the broker only checks.
///
/// One that somebody else created meanwhile is no error. All are tried, also after one failed.
///
/// # Errors
/// No broker answers, or it refuses one; those before it are created.
pub fn create(config: &Config, wanted: &[Wanted], found: &Found, dry_run: bool) -> Result<Vec<Created>, TopicsError> {
    let is_missing = |wanted: &&Wanted| wanted.role != Role::Input && !found.topics.contains_key(&wanted.name);
    let new = |wanted: &Wanted| {
        let settings = wanted.settings.iter().map(|setting| (setting.name, setting.value.clone())).collect();
        let replication_factor = wanted.replication_factor?;
        Some(NewTopic { name: wanted.name.clone(), partitions: wanted.partitions?, replication_factor, settings })
    };
    let (missing, new): (Vec<_>, Vec<_>) =
        wanted.iter().filter(is_missing).filter_map(|wanted| Some((wanted, new(wanted)?))).unzip();
    if new.is_empty() {
        return Ok(Vec::new());
    }
    let results = admin(config)?.create(&new, dry_run).map_err(|error| TopicsError::new(config, error))?;
    let mut created = Vec::new();
    let mut first_error = None;
    for ((wanted, new), result) in missing.into_iter().zip(new).zip(results) {
        match result {
            Ok(true) => created.push(Created { role: wanted.role, name: new.name, partitions: new.partitions }),
            Ok(false) => {}
            Err(error) => {
                first_error.get_or_insert_with(|| refusal(config, &new, found.brokers, error));
            }
        }
    }
    first_error.map_or(Ok(created), Err)
}

/// With what helps where there are fewer brokers than replicas.
fn refusal(config: &Config, new: &NewTopic, brokers: u32, error: LogError) -> TopicsError {
    let factor = new.replication_factor;
    match TopicsError::new(config, error) {
        TopicsError::Refused(text) if factor > brokers => {
            let possible = brokers.max(1);
            TopicsError::Refused(format!(
                "{text}. topics.replication_factor is {factor}, and Kafka has brokers: {brokers}. Repair: start more brokers, \
                 or set topics.replication_factor = {possible} and \
                 topics.min_insync_replicas = {}",
                possible.saturating_sub(1).max(1)
            ))
        }
        other => other,
    }
}

/// What a repair of one topic would change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairPlan {
    /// The topic.
    pub topic: String,
    /// Settings to set, with the value before.
    pub settings: Vec<(String, String, String)>,
    /// New number of partitions, if it grows, with the number before.
    pub partitions: Option<(u32, u32)>,
}

/// What to change so that these problems of a topic of ours are gone. What cannot be repaired so is left out.
#[must_use]
pub fn plan_repair(topic: &str, problems: &[TopicProblem]) -> RepairPlan {
    let mut plan = RepairPlan { topic: topic.to_owned(), settings: Vec::new(), partitions: None };
    for problem in problems.iter().filter(|problem| problem.topic == topic && problem.role != Role::Input) {
        match problem.setting {
            "exists" | "replication.factor" => {}
            "partitions" => {
                let numbers = (problem.value.parse().unwrap_or(0), problem.wanted.parse().unwrap_or(0));
                plan.partitions = Some(numbers).filter(|(before, after)| after > before);
            }
            setting => plan.settings.push((setting.to_owned(), problem.value.clone(), problem.wanted.clone())),
        }
    }
    plan
}

/// Carries a repair out: the settings first, then the number of partitions.
///
/// # Errors
/// No broker answers, or it refuses.
pub fn repair(config: &Config, plan: &RepairPlan) -> Result<(), TopicsError> {
    let admin = admin(config)?;
    let failed = |error| TopicsError::new(config, error);
    if !plan.settings.is_empty() {
        let settings: Vec<_> = plan.settings.iter().map(|(name, _, wanted)| (name.as_str(), wanted.as_str())).collect();
        admin.set(&plan.topic, &settings).map_err(failed)?;
    }
    plan.partitions.map_or(Ok(()), |(_, partitions)| admin.grow(&plan.topic, partitions)).map_err(failed)
}

/// The topics of a node that may start, or what keeps it from starting.
#[derive(Clone, Debug)]
pub struct Ready {
    /// What is there.
    pub found: Found,
    /// Created just now.
    pub created: Vec<Created>,
    /// What is wrong.
    pub problems: Vec<TopicProblem>,
}

impl Ready {
    /// Whether nothing fatal is wrong.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.problems.iter().all(|problem| problem.severity != Severity::Fatal)
    }

    /// Number of partitions of the input; `None` if it does not exist.
    #[must_use]
    pub fn input_partitions(&self, config: &Config) -> Option<u32> {
        self.found.topics.get(&config.input.topic).map(|topic| topic.partitions)
    }
}

/// Looks at the four topics of a configuration and, with `create_missing`, creates those of ours that are missing.
///
/// # Errors
/// No broker answers, or it refuses something. What is wrong with topics that exist is no error but in the answer.
pub fn ensure(config: &Config, create_missing: bool) -> Result<Ready, TopicsError> {
    let admin = admin(config)?;
    let names: Vec<String> = wanted(config, None).into_iter().map(|wanted| wanted.name).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let find = || admin.find(&names).map_err(|error| TopicsError::new(config, error));
    let mut found = find()?;
    let input_partitions = |found: &Found| found.topics.get(&config.input.topic).map(|topic| topic.partitions);
    let mut all_wanted = wanted(config, input_partitions(&found));
    let mut created = Vec::new();
    if create_missing {
        created = create(config, &all_wanted, &found, false)?;
        // Brokers learn of a new topic one after the other.
        let begun = Instant::now();
        let is_visible = |found: &Found| created.iter().all(|created| found.topics.contains_key(&created.name));
        while !is_visible(&found) && begun.elapsed() < config.kafka.operation_timeout.get() {
            sleep(LOOK_AGAIN_AFTER);
            found = find()?;
        }
        all_wanted = wanted(config, input_partitions(&found));
    }
    let problems = problems(&all_wanted, &found);
    Ok(Ready { found, created, problems })
}
