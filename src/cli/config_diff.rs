//! `hotspare config diff` and `hotspare config apply`.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

use hotspare_api::client::{EXIT_DONE, EXIT_REFUSED, EXIT_UNREACHABLE};
use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, LogError, Topic, Topics as _};
use hotspare_node::http::ActBody;
use hotspare_node::topics::{Role, Severity, TopicProblem, ensure};
use hotspare_replica::last_commit::effective_settings;
use hotspare_types::PartitionId;
use hotspare_windows::settings::{Difference, Semantics};
use hotspare_windows::store::Store;

use crate::operate;
use crate::operate::OperationArgs;
use crate::table::{Align, table};

/// How the settings in a partition's latest commit compare with the configuration.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Comparison {
    NoCommit,
    Same,
    /// The settings that differ, as a table.
    Different(String),
    /// The hashes differ, but the commit does not record its settings.
    Unrecorded,
}

struct ClusterSettings {
    found: BTreeMap<Comparison, Vec<PartitionId>>,
    /// The settings of one partition that differs from the configuration.
    other: Option<Arc<Semantics>>,
    /// A line for each partition whose rules have changed, or are older than those of this program.
    rules: Vec<String>,
}

pub fn run(config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let looked = match read_settings(config) {
        Ok(looked) => looked,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(EXIT_UNREACHABLE);
        }
    };
    let mut code = EXIT_DONE;
    for (found, partitions) in &looked.found {
        let names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
        let names = names.join(", ");
        match found {
            Comparison::NoCommit => {
                writeln!(out, "partition {names}: nothing is computed yet; this configuration will count")?
            }
            Comparison::Same => writeln!(out, "partition {names}: the same settings")?,
            Comparison::Unrecorded => {
                code = EXIT_REFUSED;
                writeln!(out, "partition {names}: other settings, and the changelog does not tell which")?;
            }
            Comparison::Different(differences) => {
                code = EXIT_REFUSED;
                writeln!(out, "partition {names}: other settings; those of the cluster count")?;
                out.write_all(differences.as_bytes())?;
            }
        }
    }
    looked.rules.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    Ok(code)
}

pub fn apply(config: &Config, args: &OperationArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let looked = match read_settings(config) {
        Ok(looked) => looked,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(EXIT_UNREACHABLE);
        }
    };
    if looked.found.contains_key(&Comparison::Unrecorded) {
        writeln!(
            out,
            "refused: an older program wrote the last commit, and did not say by which settings. Repair: upgrade all nodes first"
        )?;
        return Ok(EXIT_REFUSED);
    }
    let Some(cluster) = looked.other else {
        writeln!(out, "nothing is to be changed: the cluster has these settings")?;
        return Ok(EXIT_DONE);
    };
    let own = config.semantics();
    out.write_all(differences(&cluster, own).as_bytes())?;
    let why = if cluster.incompatible_changes(own).is_empty() {
        input_topic_problem(config)
    } else {
        let why = "the state of the cluster cannot go on with all of these. Repair: leave out what needs a second cluster, or start one \
                   beside this one (docs/guide/changing-settings.md)";
        Some(why.to_owned())
    };
    if let Some(why) = why {
        writeln!(out, "refused: {why}")?;
        return Ok(EXIT_REFUSED);
    }
    let body = ActBody {
        settings: Some(own.settings_json()),
        before: Some(format!("{:016x}", cluster.settings_hash())),
        reason: args.reason.clone(),
        dry_run: args.dry_run,
        ..ActBody::default()
    };
    operate::act("configure", args, &body, out, err)
}

/// Why the input topic is unsuitable for these settings. Ignores Kafka errors, because the caller has just reached
/// Kafka.
fn input_topic_problem(config: &Config) -> Option<String> {
    let ready = ensure(config, false).ok()?;
    let is_fatal = |problem: &&TopicProblem| problem.role == Role::Input && problem.severity == Severity::Fatal;
    ready.problems.iter().find(is_fatal).map(ToString::to_string)
}

fn read_settings(config: &Config) -> Result<ClusterSettings, LogError> {
    let log = KafkaLog::new(config.kafka_options())?;
    let own = config.semantics();
    let mut looked = ClusterSettings { found: BTreeMap::new(), other: None, rules: Vec::new() };
    for partition in (0..log.partitions(Topic::Changelog)?.unwrap_or(0)).map(PartitionId) {
        let (newest, settings) = effective_settings::<Store>(&log, own, partition)?;
        looked.rules.extend(rules(&settings).map(|rules| format!("partition {partition}: {rules}")));
        let what = match newest.map(|newest| newest.progress.semantics_hash) {
            None => Comparison::NoCommit,
            Some(hash) if hash != settings.hash() => Comparison::Unrecorded,
            Some(_) if settings.settings_hash() == own.settings_hash() => Comparison::Same,
            Some(_) => {
                let differences = differences(&settings, own);
                looked.other = Some(settings);
                Comparison::Different(differences)
            }
        };
        looked.found.entry(what).or_default().push(partition);
    }
    Ok(looked)
}

/// Describes the computation rules in force, if they have changed or an upgrade will change them.
fn rules(settings: &Arc<Semantics>) -> Option<String> {
    let rules = settings.describe_rules();
    if settings.has_rules_upgrade() {
        return Some(format!("{rules}; this program has newer rules, see hotspare upgrade status"));
    }
    let mut changes = settings.lineage().filter_map(|settings| settings.predecessor());
    let before = changes.find(|before| before.settings.describe_rules() != rules)?;
    Some(format!("{rules}, from input offset {} on", before.change.offset))
}

/// Renders the settings that differ, with the effect of applying each one.
fn differences(cluster: &Semantics, own: &Semantics) -> String {
    let refused = cluster.incompatible_changes(own);
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
    let row = |it: &Difference| {
        let is_refused = refused.iter().any(|refused| refused.key == it.key);
        vec![it.key.clone(), value(&it.one), value(&it.other), effect(it, is_refused).to_owned()]
    };
    let rows: Vec<_> = cluster.differences(own).iter().map(row).collect();
    let columns = ["SETTING", "CLUSTER", "THIS FILE", "IF APPLIED"].map(|name| (name, Align::Left));
    table(&columns, &rows)
}

fn effect(it: &Difference, is_refused: bool) -> &'static str {
    let is_new = it.one.is_none();
    match it.key.rsplit('.').next() {
        _ if is_refused => "needs a second cluster",
        _ if is_new && it.key != "window.name" => "counts from its first whole window on",
        _ if it.key == "input.value" => "new metrics count from their first whole window on",
        Some("grace") => "for windows that have not begun",
        Some("idle_close" | "retention") => "at once, for open windows too",
        _ => "from then on",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_difference_shows_both_values_and_its_effect() {
        let semantics =
            |window: &str| Semantics::from_toml(&format!("[input]\ntopic = \"t\"\n[window]\n{window}")).unwrap();
        let cluster = semantics("grace = \"5m\"\n");
        assert_eq!(
            differences(&cluster, &semantics("grace = \"15m\"\nidle_close = \"1h\"\nsize = \"1d\"\n")),
            "SETTING            CLUSTER  THIS FILE  IF APPLIED\n\
             window.grace       \"5m\"     \"15m\"      for windows that have not begun\n\
             window.idle_close  \"off\"    \"1h\"       at once, for open windows too\n\
             window.size        -        \"1d\"       needs a second cluster\n"
        );
    }
}
