//! `hotspare config diff` and `config apply`: what a configuration says against the settings by which the cluster computes, and the change from
//! the one to the other.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

use hotspare_api::client::{EXIT_DONE, EXIT_REFUSED, EXIT_UNREACHABLE};
use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, LogError, Topic, Topics as _};
use hotspare_node::http::ActBody;
use hotspare_node::topics::{Role, Severity, TopicProblem, ensure};
use hotspare_replica::newest::followed;
use hotspare_types::PartitionId;
use hotspare_windows::settings::{Difference, Semantics};

use crate::operate;
use crate::operate::ActArgs;
use crate::status::show::{Align, table};

/// What the newest commit of a partition says of the settings.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    /// Nothing was committed yet.
    Nothing,
    Same,
    /// The settings that differ, as a table.
    Other(String),
    /// It does not tell them.
    Untold,
}

/// The settings of a cluster.
struct Looked {
    found: BTreeMap<Found, Vec<PartitionId>>,
    /// Those of a partition that has others than the configuration.
    other: Option<Arc<Semantics>>,
    /// A line for each partition whose rules have changed, or are older than those of this program.
    rules: Vec<String>,
}

/// Runs `config diff`. Blocks.
///
/// # Errors
/// Only if nothing can be written to `out` or `err`.
pub fn run(config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let looked = match look(config) {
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
            Found::Nothing => {
                writeln!(out, "partition {names}: nothing is computed yet; this configuration will count")?
            }
            Found::Same => writeln!(out, "partition {names}: the same settings")?,
            Found::Untold => {
                code = EXIT_REFUSED;
                writeln!(out, "partition {names}: other settings, and the changelog does not tell which")?;
            }
            Found::Other(differences) => {
                code = EXIT_REFUSED;
                writeln!(out, "partition {names}: other settings; those of the cluster count")?;
                out.write_all(differences.as_bytes())?;
            }
        }
    }
    looked.rules.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    Ok(code)
}

/// Runs `config apply`. Blocks.
///
/// # Errors
/// Only if nothing can be written to `out` or `err`.
pub fn apply(config: &Config, args: &ActArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let looked = match look(config) {
        Ok(looked) => looked,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(EXIT_UNREACHABLE);
        }
    };
    if looked.found.contains_key(&Found::Untold) {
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
    let why = if cluster.refused(own).is_empty() {
        unbounded(config)
    } else {
        let why = "the state of the cluster cannot go on with all of these. Repair: leave out what needs a second cluster, or start one \
                   beside this one (docs/new-results.md)";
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

/// What the input topic lacks for these settings. Whether Kafka answers was seen before.
fn unbounded(config: &Config) -> Option<String> {
    let ready = ensure(config, false).ok()?;
    let is_fatal = |problem: &&TopicProblem| problem.role == Role::Input && problem.severity == Severity::Fatal;
    ready.problems.iter().find(is_fatal).map(ToString::to_string)
}

fn look(config: &Config) -> Result<Looked, LogError> {
    let log = KafkaLog::new(config.kafka_options())?;
    let own = config.semantics();
    let mut looked = Looked { found: BTreeMap::new(), other: None, rules: Vec::new() };
    for partition in (0..log.partitions(Topic::Changelog)?.unwrap_or(0)).map(PartitionId) {
        let (newest, settings) = followed(&log, own, partition)?;
        looked.rules.extend(rules(&settings).map(|rules| format!("partition {partition}: {rules}")));
        let what = match newest.map(|newest| newest.progress.semantics_hash) {
            None => Found::Nothing,
            Some(hash) if hash != settings.hash() => Found::Untold,
            Some(_) if settings.settings_hash() == own.settings_hash() => Found::Same,
            Some(_) => {
                let differences = differences(&settings, own);
                looked.other = Some(settings);
                Found::Other(differences)
            }
        };
        looked.found.entry(what).or_default().push(partition);
    }
    Ok(looked)
}

/// The rules in force, if they have changed or will change.
fn rules(settings: &Arc<Semantics>) -> Option<String> {
    let rules = settings.describe_rules();
    if settings.has_rules_upgrade() {
        return Some(format!("{rules}; this program has newer rules, see hotspare upgrade status"));
    }
    let mut changes = settings.lineage().filter_map(|settings| settings.before());
    let before = changes.find(|before| before.settings.describe_rules() != rules)?;
    Some(format!("{rules}, from input offset {} on", before.change.offset))
}

/// The settings that differ, with what comes of each if it is applied.
fn differences(cluster: &Semantics, own: &Semantics) -> String {
    let refused = cluster.refused(own);
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
    let row = |it: &Difference| {
        let is_refused = refused.iter().any(|refused| refused.key == it.key);
        vec![it.key.clone(), value(&it.one), value(&it.other), meaning(it, is_refused).to_owned()]
    };
    let rows: Vec<_> = cluster.differences(own).iter().map(row).collect();
    let columns = ["SETTING", "CLUSTER", "THIS FILE", "IF APPLIED"].map(|name| (name, Align::Left));
    table(&columns, &rows)
}

fn meaning(it: &Difference, is_refused: bool) -> &'static str {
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
    fn each_setting_that_differs_has_a_line_with_both_values_and_what_comes_of_it() {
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
