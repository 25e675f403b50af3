//! `hotspare config show`, `diff` and `apply`.

use std::io::{self, IsTerminal as _, Write};
use std::time::{Duration, Instant};

use hotspare_api::Exit;
use hotspare_api::client::Client;
use hotspare_api::document::StatusDoc;
use hotspare_api::responses::OperationList;
use hotspare_cluster_core::operation::Operation;
use hotspare_config::Config;
use hotspare_maintenance::repairs::settings::{
    ClusterSettings, Comparison, create_optional_topics, differences, in_effect, plan_apply, read_settings,
};
use hotspare_windows::settings::{InputSection, RULES_FORMAT_LEVEL};

use crate::failure::{CommandResult, Failure};
use crate::operate::OperationArgs;
use crate::table::{Align, list, table};

const NEW_RULES_WITHIN: Duration = Duration::from_secs(10);
const NEW_RULES_POLL: Duration = Duration::from_millis(200);

pub(crate) fn show(config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    let mut found = in_effect(config)?;
    found.sort_by_key(|(_, partitions)| partitions.len());
    let Some((settings, _)) = found.pop() else {
        return Err(Failure::other(format!(
            "topic \"{}\" has no commit with settings that this program can read. Repair: start the cluster, use the nodes' version, or \
             check cluster.name and input.topic",
            config.topics.changelog()
        )));
    };
    for (_, partitions) in found {
        writeln!(err, "partition {} has other settings; hotspare config diff shows them", list(&partitions))?;
    }
    out.write_all(settings.to_toml().map_err(Failure::other)?.as_bytes())?;
    Ok(Exit::Done)
}

pub(crate) fn run(config: &Config, out: &mut dyn Write) -> CommandResult {
    let (settings, mut exit) = (read_settings(config)?, Exit::Done);
    for (comparison, partitions) in &settings.partitions {
        write!(out, "partition {}: ", list(partitions))?;
        match comparison {
            Comparison::NoCommit => writeln!(out, "no commit yet; this configuration will be used")?,
            Comparison::Same => writeln!(out, "the same settings")?,
            Comparison::Unrecorded => {
                writeln!(out, "different settings, which the changelog does not record, or which need a newer program")?
            }
            Comparison::Different(rows) => {
                write!(out, "different settings; the cluster keeps its own\n{}", render(rows))?
            }
        }
        if matches!(comparison, Comparison::Unrecorded | Comparison::Different(_)) {
            exit = Exit::Refused;
        }
    }
    settings.rules.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    settings.lost_columns(config).iter().try_for_each(|warning| writeln!(out, "warning: {warning}"))?;
    Ok(exit)
}

pub(crate) fn apply(
    config: &Config,
    args: &OperationArgs,
    out: &mut dyn Write,
    err: &mut dyn Write,
    confirm: impl Fn(&str) -> bool,
) -> CommandResult {
    config.settings().warnings(None).iter().try_for_each(|warning| writeln!(err, "warning: {warning}"))?;
    let settings = settled_settings(config, args)?;
    settings.lost_columns(config).iter().try_for_each(|warning| writeln!(err, "warning: {warning}"))?;
    let outdated = settings.outdated()?;
    let Some(cluster) = outdated.first() else {
        writeln!(err, "cluster {}", config.cluster.name)?;
        writeln!(out, "nothing to change: the cluster has these settings")?;
        return Ok(Exit::Done);
    };
    let config = &config.with_settings(config.settings().beside(cluster));
    out.write_all(render(&differences(cluster, config.settings())).as_bytes())?;
    let request = plan_apply(config, &outdated)?;
    let args = &args.for_cluster(err)?;
    if let Some(Operation { id, by, at, .. }) = replacement(config, args) {
        writeln!(
            err,
            "warning: this file has the settings that {by} replaced at {at} ({id}), so it would undo that change"
        )?;
        // A script cannot be asked, and may well mean to roll back.
        if !args.dry_run && io::stdin().is_terminal() && !confirm("Apply the old settings?") {
            return Err(Failure::Refused("nothing was changed".to_owned()));
        }
    }
    if !args.dry_run {
        create_optional_topics(config)?;
    }
    let exit = args.submit(&request, out, err)?;
    let selection = |input: &InputSection| (input.topics.clone(), input.topic_pattern.clone());
    if exit != Exit::Done || args.dry_run || selection(&cluster.input_section()) == selection(&config.input) {
        return Ok(exit);
    }
    crate::topics::adopt(config, &args.next_request(), out, err)
}

/// Right after `upgrade finalize`, this waits for the partitions to switch to the new rules.
fn settled_settings(config: &Config, args: &OperationArgs) -> Result<ClusterSettings, Failure> {
    let status = || Client::new(&args.client).get("/v1/status").ok()?.document::<StatusDoc>().ok();
    let deadline = Instant::now() + NEW_RULES_WITHIN;
    loop {
        let settings = read_settings(config)?;
        let is_switching = settings.has_older_rules(config.settings())
            && status().is_some_and(|status| status.format_level >= RULES_FORMAT_LEVEL);
        if !is_switching || Instant::now() >= deadline {
            return Ok(settings);
        }
        std::thread::sleep(NEW_RULES_POLL);
    }
}

/// The operation that has replaced the settings of this file, if any. The submission reports an unreachable cluster.
fn replacement(config: &Config, args: &OperationArgs) -> Option<Operation> {
    let hash = format!("{:016x}", config.settings().settings_hash());
    let list: OperationList = Client::new(&args.client).get("/v1/operations").ok()?.document().ok()?;
    list.operations.into_iter().find(|operation| operation.replaced_settings() == Some(&hash))
}

fn render(differences: &[Vec<String>]) -> String {
    table(&["SETTING", "CLUSTER", "THIS FILE", "IF APPLIED"].map(|title| (title, Align::Left)), differences)
}

#[cfg(test)]
mod tests {
    use hotspare_windows::settings::Settings;

    use super::*;

    #[test]
    fn each_difference_shows_both_values_and_its_effect() {
        let settings =
            |window: &str| Settings::from_toml(&format!("[input]\ntopic = \"t\"\n[window]\n{window}")).unwrap();
        let cluster = settings("grace = \"5m\"\n");
        assert_eq!(
            render(&differences(&cluster, &settings("grace = \"15m\"\nidle_close = \"1h\"\nsize = \"1d\"\n"))),
            "SETTING            CLUSTER  THIS FILE  IF APPLIED\n\
             window.grace       \"5m\"     \"15m\"      for windows that have not begun\n\
             window.idle_close  \"35d\"    \"1h\"       at once, for open windows too\n\
             window.size        -        \"1d\"       needs a second cluster\n"
        );
    }
}
