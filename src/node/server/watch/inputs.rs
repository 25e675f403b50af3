//! Watches which topics and partitions the input has, and adopts new ones.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_cluster_agent::Cluster;
use hotspare_cluster_core::operation::{OperationKind, OperationRequest};
use hotspare_cluster_core::view::View;
use hotspare_config::Config;
use hotspare_kafka::{Log, LogError, Topic};
use hotspare_maintenance::recorded_settings::recorded_settings;
use hotspare_maintenance::repairs::MaintenanceError;
use hotspare_maintenance::repairs::adoption::{self, Scope, known_inputs};
use hotspare_os::services;
use hotspare_os::sync::Mutex;
use hotspare_os::thread;
use hotspare_types::{InputPartition, PartitionId, Problem, ProblemReport};
use hotspare_windows::settings::{RULES_FORMAT_LEVEL, Settings};

use super::growth::{self, Growth};
use crate::replication::Statuses;

const TICK: Duration = Duration::from_millis(250);
const LIST_EVERY: Duration = Duration::from_secs(2);
/// A pattern needs the metadata of all topics.
const MATCH_EVERY: Duration = Duration::from_secs(10);

/// What the node reports about its input topics.
#[derive(Clone, Default)]
pub(crate) struct InputFindings {
    pub(crate) partitions: Option<u32>,
    pub(crate) proposed: Vec<InputPartition>,
    pub(crate) retired: Vec<String>,
    pub(crate) warnings: Vec<ProblemReport>,
}

/// `None` while the cluster has one input topic.
pub(crate) type SharedFindings = Arc<Mutex<Option<InputFindings>>>;

/// Its thread runs until it is dropped.
pub(crate) struct InputWatch {
    pub(crate) config: Config,
    pub(crate) log: Arc<dyn Log>,
    pub(crate) cluster: Cluster,
    pub(crate) statuses: Statuses,
    pub(crate) findings: SharedFindings,
    /// Why the last automatic adoption has failed.
    pub(crate) adoption_problem: Arc<Mutex<Option<ProblemReport>>>,
    pub(crate) settled_partitions: super::moves::SettledPartitions,
    pub(crate) runtime: tokio::runtime::Handle,
}

impl InputWatch {
    pub(crate) fn start(self) -> std::io::Result<Arc<Self>> {
        let settings = Arc::clone(self.config.settings());
        let watch = Arc::new(self);
        let this = Arc::downgrade(&watch);
        services::spawn_thread("input-watch", move || run(&this, settings))?;
        Ok(watch)
    }

    /// Reads the settings again if no replica has them. The cluster's settings count, not the node's file.
    fn follow_settings(&self, settings: &mut Arc<Settings>) -> Result<(), LogError> {
        let mut first_with_settings = None;
        let mut is_current = false;
        self.statuses.for_each(|partition, status| {
            is_current |= status.settings_hash == Some(settings.settings_hash());
            if first_with_settings.is_none() && status.settings_hash.is_some() {
                first_with_settings = Some(partition);
            }
        });
        if !is_current && let Some(partition) = first_with_settings {
            *settings = recorded_settings(&*self.log, &self.config, partition)?;
        }
        Ok(())
    }

    fn look(&self, settings: &Arc<Settings>, view: &View) -> Result<InputFindings, LogError> {
        let input = settings.input_section();
        let log = &*self.log;
        let assigned: Vec<_> = view.partitions.iter().map(|partition| partition.input.clone()).collect();
        let known = known_inputs(log, &self.config, &assigned)?;
        let found = self.config.find_inputs(&input, |names| log.list_topics(names))?;
        let wanted: BTreeSet<_> = known.iter().flatten().map(|it| &it.topic).chain(&input.topics).collect();
        let missing = wanted.into_iter().filter(|topic| !found.contains_key(*topic) && !input.is_retired(topic));
        let warn = |topic| {
            Problem::TopicSettingWrong.report(format!(
                "input topic \"{topic}\" does not exist, or this cluster may not describe it. Repair: create it or allow access; \
                 if it is gone for good, add it to input.retired and run hotspare config apply"
            ))
        };
        let warnings = missing.map(warn).collect();
        let mut proposed = InputPartition::number(known, &found);
        if assigned.is_empty() {
            // Partitions that the changelog has no room for are adopted later.
            proposed.truncate(log.partitions(Topic::Changelog)?.unwrap_or(0) as usize);
        }
        let partitions = u32::try_from(proposed.len()).ok().filter(|count| *count > 0);
        if proposed.len() == assigned.len() && assigned.iter().all(Option::is_some) {
            proposed.clear();
        }
        Ok(InputFindings { partitions, proposed, retired: input.retired.clone(), warnings })
    }

    /// Holds the silence in grown topics. Returns what the leader should adopt, if there is anything.
    fn follow_growth(&self, settings: &Settings, view: &View, growth: &mut Growth) -> Option<Scope> {
        let topics = growth::counts(view, settings.has_several_topics());
        let mut settled = view.live_reports().filter_map(|report| report.settled_partitions);
        // A leader of the previous release would never end the hold.
        if view.format_level >= RULES_FORMAT_LEVEL {
            growth.observe(&topics, settled.any(|count| count as usize >= view.partitions.len()), Instant::now());
        }
        let topic_of = |partition| if settings.has_several_topics() { view.topic_of(partition) } else { "" };
        self.statuses.set_growth(|partition| growth.grown_at(topic_of(partition)));
        let has_grown = topics.values().any(|counts| counts.existing > counts.adopted);
        match self.config.input.adopt_automatically {
            _ if !view.is_leader || view.partitions.is_empty() => None,
            Some(true) if has_grown || !view.proposed_inputs().is_empty() => Some(Scope::AllTopics),
            None if has_grown => Some(Scope::KnownTopics),
            _ => None,
        }
    }

    fn adopt(&self, view: &View, scope: Scope) -> Result<(), MaintenanceError> {
        let assigned: Vec<_> = view.partitions.iter().map(|partition| partition.input.clone()).collect();
        let plan = adoption::plan(&*self.log, &self.config, scope, || Ok(assigned))?;
        plan.repairs.iter().try_for_each(|repair| hotspare_maintenance::topics::repair(&self.config, repair))?;
        let kind = OperationKind::AdoptPartitions { count: plan.count, inputs: plan.inputs };
        let by = view.slot.clone();
        let reason = "input.adopt_automatically".to_owned();
        let request = OperationRequest { kind, by, reason, request_id: None, dry_run: false, changes: Vec::new() };
        let cluster = self.cluster.clone();
        // A refused request is repeated after the next look.
        let _context = self.runtime.enter();
        services::spawn("adoption", async move {
            let result = cluster.submit(request, None).await;
            tracing::info!(?result, "adopting partitions");
        });
        Ok(())
    }

    /// Returns the pause until the next look.
    fn update(&self, settings: &Arc<Settings>, view: &View) -> Result<Duration, LogError> {
        let mut findings = self.look(settings, view)?;
        if !view.partitions.is_empty() && !self.config.node.replicas {
            // Without replicas, the node does not learn of new settings.
            findings = InputFindings::default();
        }
        *self.findings.lock() = Some(findings);
        if view.partitions.is_empty() {
            Ok(TICK)
        } else if settings.input_section().topic_pattern.is_some() {
            Ok(MATCH_EVERY)
        } else {
            Ok(LIST_EVERY)
        }
    }
}

fn run(watch: &Weak<InputWatch>, mut settings: Arc<Settings>) {
    let mut due_at = Instant::now();
    let mut looked_with = None;
    let mut growth = Growth::default();
    let mut adopted_at = None;
    while let Some(watch) = watch.upgrade() {
        let view = watch.cluster.view();
        match watch.follow_growth(&settings, &view, &mut growth) {
            None => *watch.adoption_problem.lock() = None,
            Some(scope) if adopted_at.is_none_or(|at| Instant::now() - at >= LIST_EVERY) => {
                let text =
                    watch.adopt(&view, scope).err().map(|error| format!("automatic adoption has failed: {error}"));
                *watch.adoption_problem.lock() = text.map(|text| Problem::PartitionsNotAdopted.report(text));
                adopted_at = Some(Instant::now());
            }
            Some(_) => {}
        }
        let result = watch.follow_settings(&mut settings).and_then(|()| {
            let is_new = looked_with != Some(settings.settings_hash());
            if !settings.has_several_topics() {
                *watch.findings.lock() = None;
            } else if is_new || Instant::now() >= due_at {
                due_at = Instant::now() + watch.update(&settings, &view)?;
                looked_with = Some(settings.settings_hash());
            }
            Ok(())
        });
        // `KafkaWatch` reports an unreachable Kafka.
        let pause = if result.is_ok() { TICK } else { LIST_EVERY };
        drop(watch);
        thread::sleep(pause);
    }
}

/// Gives the configuration the cluster's settings if these have further topics, because the file may not know of them.
pub(crate) fn follow_cluster_inputs(log: &dyn Log, config: &mut Config) {
    if let Ok(settings) = recorded_settings(log, config, PartitionId(0))
        && has_further_topics(&settings)
    {
        *config = config.with_settings(settings);
    }
}

fn has_further_topics(settings: &Settings) -> bool {
    settings.has_several_topics() || settings.has_alarm_rules() || settings.devices().is_some()
}
