//! The `hotspare` command: parses arguments, calls the other crates and prints the results. `src/main.rs` only calls [`main`].
//!
//! ```text
//! command line --> parser.rs --> run --> the command's module --+--> hotspare-server: runs a node
//!                                                               +--> hotspare-api: sends a request to a node
//!                                                               +--> hotspare-maintenance, -advice, -verify, -drill
//! ```
//!
//! Begin with `arguments.rs`, the command tree. Its doc comments are the `--help` text. Then read `run` in this file, which passes each
//! command to its module. Most modules are named after their command. Decisions belong in the other crates.
//!
//! - `operate.rs` sends operations to the cluster and prints their progress. Their arguments are the request types of `hotspare-api`.
//! - `failure.rs` maps the errors of all commands to messages and exit codes.
//! - `help.rs` groups the commands in `--help`, and adds examples. `hints.rs` corrects a command line that is spelled as in other tools.
//! - `table.rs` lays out text in columns. `printable.rs` escapes control characters, so that a device name cannot control the terminal.
//! - `progress.rs` shows on a terminal how far a long command has come.
//! - `tail.rs` reads the outputs or the alarm events, from Kafka or through a node.
//!
//! To add a command, give it a variant in `arguments.rs`, a module, an arm in `run`, and a group and an example in `help.rs`.

mod alarms;
mod arguments;
mod can_stop;
mod config_arguments;
mod config_check;
mod config_diff;
mod config_init;
mod confirm_arguments;
mod dead_letters;
mod demo;
mod devices;
mod drill;
mod failure;
mod generate;
mod help;
mod hints;
mod history;
mod import;
mod kafka;
mod local;
mod members;
mod monitoring;
mod operate;
mod outputs;
mod parser;
mod printable;
mod progress;
mod receivers;
mod recompute;
mod recover;
mod report_files;
mod signals;
mod sizing;
mod state;
mod status;
mod table;
mod tail;
mod topics;
mod try_sample;
mod upgrade;
mod verify;
mod windows;

use std::io::{self, Write};
use std::process::ExitCode;

use hotspare_api::Exit;
use hotspare_types::FORMAT_LEVEL;
use tokio::runtime::Runtime;

use crate::arguments::{Arguments, Command, ConfigCommand};
use crate::failure::{CommandResult, Failure};
use crate::printable::Printable;
use crate::state::StateCommand;

/// Runs the program. The binary passes in the Git commit hash, so that a new hash does not rebuild any library.
#[must_use]
pub fn main(commit: &'static str) -> ExitCode {
    hotspare_server::http::COMMIT.get_or_init(|| commit);
    let version = format!("{} (commit {commit}, format level {FORMAT_LEVEL})", env!("CARGO_PKG_VERSION"));
    let parser = parser::parser().version(&*version.leak());
    let (out, err) = (&mut Printable(io::stdout()), &mut Printable(io::stderr()));
    let result = parser::parse(parser.clone()).and_then(|arguments| run(arguments, parser, out, err));
    let exit = result.unwrap_or_else(|failure| failure.print(out, err));
    ExitCode::from(exit as u8)
}

fn run(arguments: Arguments, mut parser: clap::Command, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    // Only what other users' programs must read is public. A command that names its output allows for a group there.
    if !matches!(arguments.command, Command::Monitoring { .. } | Command::Man { .. }) {
        hotspare_os::private_files::restrict();
    }
    match arguments.command {
        // Return only an exit code, because the node has already logged any error.
        Command::Node(config) => Ok(hotspare_server::run_process(config.load()?).map_or(Exit::Error, |()| Exit::Done)),
        Command::Local { config, command } => block_on(local::run(command, &config, out)),
        Command::Try(args) => try_sample::run(&args, err),
        Command::Config { command } => match command {
            ConfigCommand::Init(args) => config_init::run(&args, out, err),
            ConfigCommand::Check { config, command } => config_check::run(&command, &config.load()?, out),
            ConfigCommand::Show(config) => config_diff::show(&config.load()?, out, err),
            ConfigCommand::Diff(config) => config_diff::run(&config.load()?, out),
            ConfigCommand::Apply { config, common, yes } => {
                config_diff::apply(&config.load()?, &common, out, err, |question| yes || confirm(question))
            }
        },
        Command::Windows(args) => windows::run(&args, out, err),
        Command::Alarms { config, command } if command.send_test => {
            receivers::send_test(&command, &config.load()?, out, err)
        }
        Command::Alarms { config, command: ref args @ alarms::AlarmsArgs { resolve_cluster: Some(ref name), .. } } => {
            receivers::resolve_cluster(name, args, &config.load()?, out, err)
        }
        Command::Alarms { config, command } => {
            let reads_topic = command.follow || command.since.is_some();
            let config = (reads_topic && !config.is_absent()).then(|| config.load()).transpose()?;
            alarms::run(&command, config.as_ref(), out, err)
        }
        Command::Devices { command } => devices::run(&command, out, err),
        Command::Status(args) => status::run(&args, out, err),
        Command::Members(args) => members::run(&args, out),
        Command::History(args) => history::run(&args, out),
        Command::Upgrade { command } => upgrade::run(&command, out, err),
        Command::Operate(command) => operate::run(&command, out, err),
        Command::Join { request, client } => operate::join(request, &client, out, err),
        Command::CanStop(args) => can_stop::run(args, out),
        Command::AdoptPartitions { config, common } => {
            topics::adopt(&config.load()?, &common.for_cluster(err)?, out, err)
        }
        Command::Topics { config, command } => topics::run(&command, &config.load()?, out, &confirm),
        Command::DeadLetters { config, command } => dead_letters::run(command, &config.load()?, out),
        Command::Outputs { config, command } => {
            outputs::run(&command, (!arguments.names_server).then(|| config.load()).transpose()?.as_ref(), out, err)
        }
        Command::State { config, command } => match command {
            StateCommand::Inspect { path } => state::inspect(&path, out),
            StateCommand::Kafka(command) => state::run(&command, &config.load()?, out, err, confirm),
        },
        Command::UnsafeRecover { config, command } => block_on(recover::run(command, &config.load()?, out)),
        Command::Recompute { config, command } => recompute::run(command, &config.load()?, err),
        Command::Verify(args) => block_on(verify::run(&args, out, err)),
        Command::Demo(args) => block_on(demo::run(&args, out, err)),
        Command::Drill { config, command } => block_on(drill::run(&command, &config, out, err)),
        Command::Generate(args) => block_on(generate::run(&args, out, err)),
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut parser, "hotspare", &mut io::stdout());
            Ok(Exit::Done)
        }
        Command::Monitoring { folder } => monitoring::run(&folder, out),
        Command::Man { folder } => Ok(clap_mangen::generate_to(parser, folder).map(|()| Exit::Done)?),
    }
}

fn block_on(command: impl Future<Output = Result<Exit, impl Into<Failure>>>) -> CommandResult {
    Runtime::new()?.block_on(command).map_err(Into::into)
}

fn confirm(question: &str) -> bool {
    let mut answer = String::new();
    let read = write!(io::stderr(), "{question} [y/N] ").and_then(|()| io::stdin().read_line(&mut answer));
    read.is_ok() && answer.trim().eq_ignore_ascii_case("y")
}
