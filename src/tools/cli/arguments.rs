//! The command tree. The doc comments are the `--help` text.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use hotspare_api::client::ClientArgs;
use hotspare_api::operations;

use crate::config_arguments::ConfigArguments;
use crate::operate::OperationArgs;
use crate::state::StateCommand;

/// Hot-standby replication cluster for windowed sensor aggregation on Kafka.
#[derive(Parser)]
#[command(name = "hotspare", arg_required_else_help = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub command: Command,
    /// Whether the command line has `--server`.
    #[arg(skip)]
    pub names_server: bool,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run a node.
    Node(ConfigArguments),
    /// Run three nodes on this machine until Ctrl-C. Restarts those that exit, and allows drills.
    Local {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: crate::local::LocalArgs,
    },
    /// Compute the windows and alarms of a sample file or of the newest records, without a cluster.
    Try(crate::try_sample::TryArgs),
    /// Write, check or change a configuration.
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Start three nodes on a real Kafka, kill them under load, and verify every window.
    Demo(crate::demo::DemoArgs),
    /// Inject faults and check that the cluster survives them.
    Drill {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(subcommand)]
        command: crate::drill::DrillCommand,
    },
    /// Send synthetic readings, or readings from a file, to the input topic.
    Generate(crate::generate::GenerateArgs),
    /// Print the published windows, one per line. Reads Kafka, or asks a node if --server is given.
    Outputs {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: crate::outputs::OutputsArgs,
    },
    /// Show the late and rejected readings, with reasons and repairs.
    DeadLetters {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: crate::dead_letters::DeadLettersArgs,
    },
    /// Show the open windows of a device.
    Windows(crate::windows::WindowsArgs),
    /// Show the open alarms or their events, or test their delivery.
    Alarms {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: crate::alarms::AlarmsArgs,
    },
    /// Change or show the table of devices, with their limits and sites.
    Devices {
        #[command(subcommand)]
        command: crate::devices::DevicesCommand,
    },
    /// Show the state of the cluster.
    Status(crate::status::StatusArgs),
    /// List the members of the Raft group.
    Members(crate::members::MembersArgs),
    /// Plan and finalize a rolling upgrade.
    Upgrade {
        #[command(subcommand)]
        command: crate::upgrade::UpgradeCommand,
    },
    #[command(flatten)]
    Operate(operations::Command<OperationArgs>),
    #[group(skip)]
    Join {
        #[command(flatten)]
        request: operations::Join,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Check whether nodes can be stopped safely. If not, prints the reason and exits with 3.
    CanStop(crate::can_stop::CanStopArgs),
    /// Start consuming partitions that were added to the input topic.
    AdoptPartitions {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        common: OperationArgs,
    },
    /// Rebuild the cluster from one stopped node after a majority of the disks is lost.
    UnsafeRecover {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: crate::recover::RecoverArgs,
    },
    /// Show outages, promotions, incidents and changes of settings, newest first.
    History(crate::history::HistoryArgs),
    /// Recompute all windows and alarms from the input, and compare them with the published ones.
    Verify(crate::verify::VerifyArgs),
    /// Compute the windows of a time range again from the input, into a file or another topic.
    Recompute {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: crate::recompute::RecomputeArgs,
    },
    /// Write the Grafana dashboards and the Prometheus rules of this version.
    Monitoring {
        /// The folder. Files of the same names are replaced.
        folder: PathBuf,
    },
    /// Print completions for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write manual pages.
    #[command(hide = true)]
    Man {
        /// The folder to write the pages to.
        folder: PathBuf,
    },
    /// Back up the state, import a backup, or recover from a lost changelog.
    State {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(subcommand)]
        command: StateCommand,
    },
    /// Check, create and repair topics.
    Topics {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(subcommand)]
        command: crate::topics::TopicsCommand,
    },
}

#[derive(Subcommand)]
pub(crate) enum ConfigCommand {
    /// Suggest an [input] section, or a whole configuration, from sample records. Each line has a confidence.
    Init(crate::config_init::InitArgs),
    /// Validate a configuration and predict how long a failover will take.
    Check {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: crate::config_check::CheckArgs,
    },
    /// Print [input], [window], [output], [[alarm]] and [devices] of the running cluster as TOML.
    Show(ConfigArguments),
    /// Compare [input], [window], [output], [[alarm]] and [devices] with the settings of the running cluster. Exits with 3 if they differ.
    Diff(ConfigArguments),
    /// Apply [input], [window], [output], [[alarm]] and [devices] to the running cluster. Refuses changes that are incompatible with its
    /// state.
    Apply {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        common: OperationArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;

    /// Guards against a doc comment on a flattened argument struct: clap would show it as the description of every command that
    /// uses the struct.
    #[test]
    fn every_command_has_its_own_description() {
        let root = super::Arguments::command();
        let (mut pending, mut seen) = (vec![&root], BTreeSet::new());
        while let Some(command) = pending.pop() {
            assert!(command.get_about().is_some_and(|about| seen.insert(about.to_string())), "{command}");
            pending.extend(command.get_subcommands());
        }
        root.debug_assert();
    }
}
