//! `hotspare config diff` and `hotspare config apply`.

use std::io::Write;

use hotspare_api::Exit;
use hotspare_config::Config;
use hotspare_node::maintenance::settings::{Comparison, differences, plan_apply, read_settings};

use crate::failure::CommandResult;
use crate::operate::OperationArgs;
use crate::table::{Align, list, table};

pub(crate) fn run(config: &Config, out: &mut dyn Write) -> CommandResult {
    let (settings, mut exit) = (read_settings(config)?, Exit::Done);
    for (comparison, partitions) in &settings.partitions {
        write!(out, "partition {}: ", list(partitions))?;
        match comparison {
            Comparison::NoCommit => writeln!(out, "no commit yet; this configuration will be used")?,
            Comparison::Same => writeln!(out, "the same settings")?,
            Comparison::Unrecorded => writeln!(out, "different settings, which the changelog does not record")?,
            Comparison::Different(rows) => {
                write!(out, "different settings; the cluster keeps its own\n{}", render(rows))?
            }
        }
        if matches!(comparison, Comparison::Unrecorded | Comparison::Different(_)) {
            exit = Exit::Refused;
        }
    }
    settings.rules.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    Ok(exit)
}

pub(crate) fn apply(config: &Config, args: &OperationArgs, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    let Some(cluster) = read_settings(config)?.outdated()? else {
        writeln!(out, "nothing to change: the cluster has these settings")?;
        return Ok(Exit::Done);
    };
    out.write_all(render(&differences(&cluster, config.semantics())).as_bytes())?;
    args.submit(&plan_apply(config, &cluster)?, out, err)
}

fn render(differences: &[Vec<String>]) -> String {
    table(&["SETTING", "CLUSTER", "THIS FILE", "IF APPLIED"].map(|title| (title, Align::Left)), differences)
}

#[cfg(test)]
mod tests {
    use hotspare_windows::settings::Semantics;

    use super::*;

    #[test]
    fn each_difference_shows_both_values_and_its_effect() {
        let semantics =
            |window: &str| Semantics::from_toml(&format!("[input]\ntopic = \"t\"\n[window]\n{window}")).unwrap();
        let cluster = semantics("grace = \"5m\"\n");
        assert_eq!(
            render(&differences(&cluster, &semantics("grace = \"15m\"\nidle_close = \"1h\"\nsize = \"1d\"\n"))),
            "SETTING            CLUSTER  THIS FILE  IF APPLIED\n\
             window.grace       \"5m\"     \"15m\"      for windows that have not begun\n\
             window.idle_close  \"off\"    \"1h\"       at once, for open windows too\n\
             window.size        -        \"1d\"       needs a second cluster\n"
        );
    }
}
