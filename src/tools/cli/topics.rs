//! `hotspare topics` and `hotspare adopt-partitions`.

use std::io::{self, Write};

use hotspare_api::Exit;
use hotspare_api::client::Client;
use hotspare_api::document::StatusDoc;
use hotspare_api::operations::{AdoptPartitions, parse_partition};
use hotspare_config::Config;
use hotspare_kafka::KafkaLog;
use hotspare_maintenance::repairs::amend::{self, Goal};
use hotspare_maintenance::repairs::{self, MaintenanceError};
use hotspare_maintenance::topics::{
    ClusterDescription, RepairPlan, Severity, TopicProblem, TopicSpec, create, ensure, repair,
};
use hotspare_types::{InputPosition, PartitionId};

use crate::failure::{CommandResult, Failure};
use crate::operate::OperationArgs;
use crate::table::{Align, table};

#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum TopicsCommand {
    /// Check the settings of all topics, and the owner of the changelog. Exits with 3 if a node would refuse them.
    Check,
    /// Create the missing changelog, output and dead-letter topics. Never creates the input topic.
    Create {
        /// Only show what would be created.
        #[arg(long)]
        dry_run: bool,
    },
    /// Transfer the changelog of a permanently stopped cluster to a new cluster.
    TakeOver {
        /// Id of the new cluster, from `hotspare status`.
        #[arg(long, value_name = "ID")]
        cluster_id: String,
        #[command(flatten)]
        common: AmendArgs,
    },
    /// Move the input offset after the input topic was recreated or has lost records. Needs no running node.
    RestartInput {
        /// Where the input resumes.
        #[arg(long, value_enum)]
        from: ResumeFrom,
        #[command(flatten)]
        common: AmendArgs,
    },
    /// Correct the settings of one of hotspare's topics.
    Repair {
        /// The topic.
        name: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AmendArgs {
    /// Only this partition. Can be repeated.
    #[arg(long, value_name = "P", value_parser = parse_partition)]
    partition: Vec<PartitionId>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum ResumeFrom {
    /// At the oldest record of the topic.
    Start,
    /// After the newest record, skipping everything that is in the topic now.
    End,
    /// Where the last readable commit ended.
    Last,
}

/// Asks the operator a yes-or-no question.
type Confirm<'a> = &'a dyn Fn(&str) -> bool;

const NOT_CONFIRMED: &str = "not confirmed; nothing was changed";

pub(crate) fn run(
    command: &TopicsCommand,
    config: &Config,
    out: &mut dyn Write,
    confirm: Confirm<'_>,
) -> CommandResult {
    match command {
        TopicsCommand::Check => {
            let mut ready = ensure(config, false)?;
            match repairs::owner::check(config) {
                Ok(problem) => ready.problems.extend(problem),
                Err(error) => writeln!(out, "warning: cannot tell which cluster the changelog belongs to: {error}")?,
            }
            Ok(report(&ready.wanted, &ready.found, &ready.problems, out)?)
        }
        TopicsCommand::Create { dry_run } => run_create(config, *dry_run, out),
        TopicsCommand::Repair { name, yes } => run_repair(config, name, out, &|question| *yes || confirm(question)),
        TopicsCommand::TakeOver { cluster_id, common } => {
            run_amend(config, Goal::TakeOver { cluster_id }, common, out, confirm)
        }
        TopicsCommand::RestartInput { from, common } => {
            let from = match from {
                ResumeFrom::Start => Some(InputPosition::Start),
                ResumeFrom::End => Some(InputPosition::End),
                ResumeFrom::Last => None,
            };
            run_amend(config, Goal::RestartInput(from), common, out, confirm)
        }
    }
}

fn run_amend(
    config: &Config,
    goal: Goal<'_>,
    args: &AmendArgs,
    out: &mut dyn Write,
    confirm: Confirm<'_>,
) -> CommandResult {
    let log = KafkaLog::new(config.kafka_options())?;
    let amendments = amend::plan(&log, config, goal, &args.partition)?;
    if amendments.is_empty() {
        writeln!(out, "nothing to change: the changelog already matches")?;
        return Ok(Exit::Done);
    }
    amendments.iter().try_for_each(|amendment| writeln!(out, "{}", amendment.description))?;
    let question = match goal {
        Goal::TakeOver { cluster_id } => {
            &format!("Transfer them to cluster {cluster_id} and lock the old cluster out?")
        }
        Goal::RestartInput(_) => "Resume there, and keep the open windows?",
    };
    if !args.yes && !confirm(question) {
        return Err(Failure::Refused(NOT_CONFIRMED.to_owned()));
    }
    for amendment in &amendments {
        let partition = amendment.partition;
        match amendment.apply(&log) {
            Ok(Some(commit)) => writeln!(out, "partition {partition}: done with commit {commit}")?,
            Ok(None) => writeln!(out, "partition {partition}: the changelog no longer has a commit")?,
            Err(error) => return Err(Failure::new(Exit::Error, format!("partition {partition}: {error}"))),
        }
    }
    Ok(Exit::Done)
}

fn run_create(config: &Config, dry_run: bool, out: &mut dyn Write) -> CommandResult {
    let (created, ready) = if dry_run {
        let ready = ensure(config, false)?;
        (create(config, &ready.wanted, &ready.found, true)?, ready)
    } else {
        let ready = ensure(config, true)?;
        (ready.created.clone(), ready)
    };
    let verb = if dry_run { "would create" } else { "created" };
    for topic in &created {
        let partitions = if topic.partitions == 1 { "partition" } else { "partitions" };
        writeln!(out, "{verb} {} \"{}\" with {} {partitions}", topic.role, topic.name, topic.partitions)?;
    }
    // After a dry run the planned topics are still missing. Do not report that as a problem.
    let is_planned =
        |problem: &TopicProblem| problem.setting == "exists" && created.iter().any(|c| c.name == problem.topic);
    let left: Vec<TopicProblem> = ready.problems.iter().filter(|problem| !is_planned(problem)).cloned().collect();
    Ok(report(&ready.wanted, &ready.found, &left, out)?)
}

fn run_repair(config: &Config, name: &str, out: &mut dyn Write, confirm: Confirm<'_>) -> CommandResult {
    let mut ready = ensure(config, false)?;
    let (role, plan) = repairs::repair::plan(config, &ready, name)?;
    if plan.settings.is_empty() && plan.partitions.is_none() {
        ready.problems.retain(|problem| problem.topic == name);
        writeln!(out, "this command has nothing to repair")?;
        return Ok(report(&ready.wanted, &ready.found, &ready.problems, out)?);
    }
    print_plan(&plan, out)?;
    if !confirm(&format!("Apply these changes to {role} \"{name}\"?")) {
        return Err(Failure::Refused(NOT_CONFIRMED.to_owned()));
    }
    repair(config, &plan)?;
    writeln!(out, "repaired {role} \"{name}\"")?;
    Ok(Exit::Done)
}

/// Grows the cluster's topics to the number of input partitions, then asks the cluster to use the new partitions.
pub(crate) fn adopt(config: &Config, args: &OperationArgs, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    let status = || Client::new(&args.client).get("/v1/status").and_then(|reply| reply.document::<StatusDoc>());
    let assigned = || {
        let status = status().map_err(|error| MaintenanceError::Refused(error.to_string()))?;
        Ok(status.partitions.into_iter().map(|partition| partition.input).collect())
    };
    let log = KafkaLog::new(config.kafka_options())?;
    let plan =
        repairs::adoption::plan(&log, config, repairs::adoption::Scope::AllTopics, assigned).map_err(|error| {
            match error {
                MaintenanceError::Topics(error) => Failure::new(Exit::Unreachable, error),
                other => other.into(),
            }
        })?;
    plan.notes.iter().try_for_each(|note| writeln!(err, "left out: {note}"))?;
    // The nodes adopt partitions by themselves too, perhaps right now.
    let is_adopted = || {
        let has_all = |status: &StatusDoc| {
            let has_inputs = plan.inputs.is_empty() || status.partitions.iter().all(|it| it.input.is_some());
            status.partitions.len() >= plan.count as usize && has_inputs
        };
        status().is_ok_and(|status| status.cluster == config.cluster.name && has_all(&status))
    };
    if plan.is_done || is_adopted() {
        writeln!(err, "the cluster reads all partitions of its topics")?;
        return Ok(Exit::Done);
    }
    for plan in &plan.repairs {
        print_plan(plan, out)?;
        if !args.dry_run {
            repair(config, plan).map_err(|error| Failure::new(Exit::Refused, error))?;
        }
    }
    let result = args.submit(&AdoptPartitions { count: Some(plan.count), inputs: plan.inputs.clone() }, out, err);
    if !matches!(result, Ok(Exit::Done)) && is_adopted() {
        writeln!(err, "the cluster has adopted them by itself")?;
        return Ok(Exit::Done);
    }
    result
}

fn print_plan(plan: &RepairPlan, out: &mut dyn Write) -> io::Result<()> {
    for (setting, before, after) in &plan.settings {
        writeln!(out, "{}: {setting}  {before} → {after}", plan.topic)?;
    }
    plan.partitions.map_or(Ok(()), |(before, after)| writeln!(out, "{}: partitions  {before} → {after}", plan.topic))
}

/// Prints a table of the topics, followed by their problems.
fn report(
    wanted: &[TopicSpec],
    found: &ClusterDescription,
    problems: &[TopicProblem],
    out: &mut dyn Write,
) -> io::Result<Exit> {
    let columns = ["TOPIC", "ROLE", "PARTITIONS", "REPLICAS", "STATE"].map(|title| (title, Align::Left));
    let mut rows = Vec::new();
    for wanted in wanted {
        let (fatal, warnings) = count(problems, &wanted.name);
        let topic = found.topics.get(&wanted.name);
        let number = |number: Option<u32>| number.map_or("-".to_owned(), |number| number.to_string());
        let state = match (topic, fatal, warnings) {
            (None, 0, 0) => "to be created".to_owned(),
            (None, ..) => "missing".to_owned(),
            (_, 0, 0) => "ok".to_owned(),
            (_, 0, warnings) => format!("{warnings} warning{}", plural(warnings)),
            (_, fatal, _) => format!("{fatal} fatal"),
        };
        let role = wanted.role.to_string().trim_end_matches(" topic").to_owned();
        rows.push(vec![
            wanted.name.clone(),
            role,
            number(topic.map(|topic| topic.partitions)),
            number(topic.map(|topic| topic.replication_factor)),
            state,
        ]);
    }
    out.write_all(table(&columns, &rows).as_bytes())?;
    for problem in problems {
        writeln!(out, "{}: {problem}", problem.severity)?;
    }
    let is_refused = problems.iter().any(|problem| problem.severity == Severity::Fatal);
    Ok(if is_refused { Exit::Refused } else { Exit::Done })
}

fn count(problems: &[TopicProblem], topic: &str) -> (usize, usize) {
    let of =
        |severity| problems.iter().filter(|problem| problem.topic == topic && problem.severity == severity).count();
    (of(Severity::Fatal), of(Severity::Warning))
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

#[cfg(test)]
mod tests;
