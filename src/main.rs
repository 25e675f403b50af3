//! The `hotspare` command.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use hotspare_cli::printable::Printable;
use hotspare_cli::state::StateCommand;
use hotspare_config::Config;
use hotspare_system::failpoints;

/// Hot-standby replication cluster for windowed sensor aggregation on Kafka.
#[derive(Parser)]
#[command(version, arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Args)]
struct ConfigArguments {
    /// The configuration file.
    #[arg(long, value_name = "FILE", default_value = hotspare_config::DEFAULT_PATH, global = true)]
    config: PathBuf,
    /// Override a setting of the file and the environment, for example `failover.suspect_after=400ms`.
    #[arg(long = "set", value_name = "KEY=VALUE", global = true)]
    sets: Vec<String>,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node.
    Node(ConfigArguments),
    /// Compute the windows of a sample file, without Kafka.
    Try {
        /// The configuration file. Only [input], [window] and [output] are used.
        #[arg(long)]
        config: PathBuf,
        /// Show what became of each reading, and why.
        ///
        /// One line for each reading, in the order of the file:
        ///
        /// `p0 o17 body 2: device "a1" from /device_id; metric "temp" from /value; time 1577898000300 from
        /// "2020-01-01T17:00:00.3Z" at /ts; rejected not_numeric: "n/a" is text and no number`
        ///
        /// p is the partition, o the offset, and body the position in the record. Then comes what was read, and where it
        /// stood. The last part is the outcome with its reason: `counted: in [START, END)`, `late`, `missing`, `duplicate`,
        /// `null_record` or `rejected REASON`. Times are milliseconds since 1970. Long texts are cut after 120 characters.
        #[arg(long, verbatim_doc_comment)]
        explain: bool,
        /// Sample records: one payload per line, one JSON array, or the output of `kcat -J`.
        records: PathBuf,
    },
    /// Suggest or check a configuration.
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Start three nodes on a real Kafka, kill them under load, and verify every window.
    Demo(hotspare_cli::demo::DemoArgs),
    /// Inject faults and check that the cluster survives them.
    Drill {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(subcommand)]
        command: hotspare_cli::drill::DrillCommand,
    },
    /// Send synthetic readings, or readings from a file, to the input topic.
    Generate(hotspare_cli::generate::GenerateArgs),
    /// Print the published windows, one per line.
    Outputs {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: hotspare_cli::outputs::OutputsArgs,
    },
    /// Show the open windows of a device.
    Windows(hotspare_cli::windows::WindowsArgs),
    /// Show the state of the cluster.
    Status(hotspare_cli::status::StatusArgs),
    /// List the members of the Raft group.
    Members(hotspare_cli::members::MembersArgs),
    /// Plan and finalize a rolling upgrade.
    Upgrade {
        #[command(subcommand)]
        command: hotspare_cli::upgrade::UpgradeCommand,
    },
    #[command(flatten)]
    Operate(hotspare_cli::operate::OperateCommand),
    /// Start consuming partitions that were added to the input topic.
    AdoptPartitions {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        common: hotspare_cli::operate::OperationArgs,
    },
    /// Rebuild the cluster from one stopped node after a majority of the disks is lost.
    UnsafeRecover {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: hotspare_cli::recover::RecoverArgs,
    },
    /// Show failovers, switchovers and incidents, newest first.
    History(hotspare_cli::history::HistoryArgs),
    /// Recompute all windows from the input and compare them with the published windows.
    Verify(hotspare_cli::verify::VerifyArgs),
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
        command: hotspare_cli::topics::TopicsCommand,
    },
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Suggest an [input] section from sample records, with a confidence for each line.
    Init(hotspare_cli::config_init::InitArgs),
    /// Validate a configuration and predict how long a failover will take.
    Check {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        command: hotspare_cli::config_check::CheckArgs,
    },
    /// Compare [input], [window] and [output] with the settings of the running cluster. Exits with 3 if they differ.
    Diff(ConfigArguments),
    /// Apply [input], [window] and [output] to the running cluster. Refuses changes that are incompatible with its
    /// state.
    Apply {
        #[command(flatten)]
        config: ConfigArguments,
        #[command(flatten)]
        common: hotspare_cli::operate::OperationArgs,
    },
}

const EXIT_ERROR: u8 = 1;
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    match run(Arguments::parse().command) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let _ = writeln!(err(), "error: {error:#}");
            ExitCode::from(EXIT_ERROR)
        }
    }
}

fn out() -> Printable<io::Stdout> {
    Printable(io::stdout())
}

fn err() -> Printable<io::Stderr> {
    Printable(io::stderr())
}

fn run(command: Command) -> anyhow::Result<u8> {
    match command {
        Command::Node(arguments) => {
            with_config(&arguments, |config| Ok(hotspare_node::run_process(config).map_or(EXIT_ERROR, |()| 0)))
        }
        Command::Try { config, explain, records } => {
            let mut out = io::BufWriter::new(io::stdout().lock());
            let run = if explain { hotspare_validation::sample::explain } else { hotspare_validation::sample::run };
            let note = run(&config, &records, &mut out)?;
            out.flush()?;
            if let Some(note) = note {
                writeln!(err(), "{note}")?;
            }
            Ok(0)
        }
        Command::Config { command: ConfigCommand::Init(arguments) } => {
            hotspare_cli::config_init::run(&arguments, &mut io::stdout())?;
            Ok(0)
        }
        Command::Config { command: ConfigCommand::Check { config, command } } => with_config(&config, |config| {
            Ok(hotspare_cli::config_check::run(&command, &config, &mut out(), &mut err())?)
        }),
        Command::Config { command: ConfigCommand::Diff(config) } => {
            with_config(&config, |config| Ok(hotspare_cli::config_diff::run(&config, &mut out(), &mut err())?))
        }
        Command::Config { command: ConfigCommand::Apply { config, common } } => with_config(&config, |config| {
            Ok(hotspare_cli::config_diff::apply(&config, &common, &mut out(), &mut err())?)
        }),
        Command::AdoptPartitions { config, common } => {
            with_config(&config, |config| Ok(hotspare_cli::adopt::run(&config, &common, &mut out(), &mut err())?))
        }
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut Arguments::command(), "hotspare", &mut io::stdout());
            Ok(0)
        }
        Command::Man { folder } => {
            clap_mangen::generate_to(Arguments::command(), folder)?;
            Ok(0)
        }
        Command::Windows(arguments) => Ok(hotspare_cli::windows::run(&arguments, &mut out(), &mut err())?),
        Command::Status(arguments) => Ok(hotspare_cli::status::run(&arguments, &mut out(), &mut err())?),
        Command::Members(arguments) => Ok(hotspare_cli::members::run(&arguments, &mut out(), &mut err())?),
        Command::Upgrade { command } => Ok(hotspare_cli::upgrade::run(&command, &mut out(), &mut err())?),
        Command::Operate(command) => Ok(hotspare_cli::operate::run(&command, &mut out(), &mut err())?),
        Command::History(arguments) => Ok(hotspare_cli::history::run(&arguments, &mut out(), &mut err())?),
        Command::Verify(arguments) => {
            let (mut out, mut err) = (out(), err());
            Ok(runtime()?.block_on(hotspare_cli::verify::run(&arguments, &mut out, &mut err))?.into())
        }
        Command::Demo(arguments) => {
            let (mut out, mut err) = (out(), err());
            Ok(runtime()?.block_on(hotspare_cli::demo::run(&arguments, &mut out, &mut err))?.into())
        }
        Command::Drill { config, command } => with_config(&config, |config| {
            let (mut out, mut err) = (out(), err());
            Ok(runtime()?.block_on(hotspare_cli::drill::run(&command, config, &mut out, &mut err))?.into())
        }),
        Command::Generate(arguments) => {
            let (mut out, mut err) = (out(), err());
            Ok(runtime()?.block_on(hotspare_cli::generate::run(&arguments, &mut out, &mut err))?.into())
        }
        Command::Outputs { config, command } => {
            with_config(&config, |config| Ok(hotspare_cli::outputs::run(command, &config, &mut out(), &mut err())?))
        }
        Command::UnsafeRecover { config, command } => with_config(&config, |config| {
            let (mut out, mut err) = (out(), err());
            Ok(runtime()?.block_on(hotspare_cli::recover::run(&command, &config, &mut out, &mut err))?)
        }),
        Command::State { command: StateCommand::Inspect { path }, .. } => {
            Ok(hotspare_cli::state::inspect(&path, &mut out(), &mut err())?)
        }
        Command::State { config, command: StateCommand::Kafka(command) } => with_config(&config, |config| {
            if config.drill.enabled
                && let Ok(text) = std::env::var(failpoints::VARIABLE)
            {
                failpoints::arm(&text)?;
            }
            Ok(hotspare_cli::state::run(&command, &config, &mut out(), &mut err(), &mut ask)?)
        }),
        Command::Topics { config, command } => with_config(&config, |config| {
            let (mut out, mut err, mut ask) = (out(), err(), ask);
            Ok(hotspare_cli::topics::run(&command, &config, &mut out, &mut err, &mut ask)?)
        }),
    }
}

fn with_config(arguments: &ConfigArguments, then: impl FnOnce(Config) -> anyhow::Result<u8>) -> anyhow::Result<u8> {
    match hotspare_config::load(Some(&arguments.config), std::env::vars(), &arguments.sets) {
        Ok(config) => then(config),
        Err(errors) => {
            writeln!(err(), "{errors}")?;
            Ok(EXIT_USAGE)
        }
    }
}

fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()
}

fn ask(question: &str) -> bool {
    let mut answer = String::new();
    let asked = write!(io::stderr(), "{question} [y/N] ").and_then(|()| io::stdin().read_line(&mut answer));
    asked.is_ok() && answer.trim().eq_ignore_ascii_case("y")
}
