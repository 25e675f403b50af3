//! Parses the command line, with the rules that all commands share.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _, value_parser};
use hotspare_api::Exit;
use hotspare_api::operations::ROUTES;
use hotspare_config::{Config, DEFAULT_PATH};

use crate::arguments::Arguments;
use crate::config_arguments::ConfigArguments;
use crate::failure::Failure;
use crate::{help, hints};

/// The configuration file if none is named and [`DEFAULT_PATH`] does not exist.
const LOCAL_PATH: &str = "hotspare.toml";

fn default_path() -> &'static str {
    if !Path::new(DEFAULT_PATH).exists() && Path::new(LOCAL_PATH).exists() { LOCAL_PATH } else { DEFAULT_PATH }
}

pub(crate) fn parser() -> Command {
    let config = Arg::new("config").long("config").global(true).value_parser(value_parser!(PathBuf));
    let root = Arguments::command()
        .arg(config.help("The configuration file. It also sets the defaults of --server and --cluster"));
    let root = change_argument(root, "config", &|config| {
        let has_default = !config.get_default_values().is_empty();
        let config = config.short('c').env("HOTSPARE_CONFIG").value_name("FILE");
        if has_default { config.default_value(default_path()) } else { config }
    });
    help::with_groups_and_examples(root.mut_subcommands(require_reason))
}

/// Makes `--reason` mandatory if the server refuses the operation without one.
fn require_reason(command: Command) -> Command {
    if !ROUTES.iter().any(|route| route.needs_reason && route.name() == command.get_name()) {
        return command;
    }
    change_argument(command, "reason", &|reason| {
        let help = "Reason to record in the history. Required, except with --dry-run";
        reason.required_unless_present("dry_run").hide_default_value(true).help(help)
    })
}

/// Changes the argument with this id in a command and all its subcommands.
fn change_argument(command: Command, id: &str, change: &dyn Fn(Arg) -> Arg) -> Command {
    command
        .mut_args(|argument| if argument.get_id() == id { change(argument) } else { argument })
        .mut_subcommands(|command| change_argument(command, id, change))
}

/// Parses the arguments of this process. Exits if they are invalid.
pub(crate) fn parse(parser: Command) -> Result<Arguments, Failure> {
    let mut matches = parser.clone().try_get_matches().map_err(|error| {
        let words: Vec<_> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
        match hints::hint(&parser, &words).filter(|_| error.use_stderr()) {
            Some(hint) => Failure::new(
                Exit::Usage,
                format!("{}\n\nDid you mean: {hint}", error.to_string().lines().next().unwrap_or_default()),
            ),
            None => error.exit(),
        }
    })?;
    let names_server = is_client(&matches) && source(&matches, "servers") == Some(ValueSource::CommandLine);
    if is_client(&matches) {
        let named = config_for_server(&matches).map(|config| config.load()).transpose()?;
        let server = named.as_ref().map(server_of);
        // A file that is not needed otherwise may be unreadable for this user.
        let config = named.or_else(|| config_of(&matches).load().ok());
        let cluster = config.map(|config| config.cluster.name.clone());
        let defaults = [("servers", server), ("expected_cluster", cluster)].into_iter();
        let defaults = defaults.filter_map(|(id, value)| Some((id, &*value?.leak())));
        let with_default =
            |parser, (id, value): (_, &'static str)| change_argument(parser, id, &|it| it.default_value(value));
        matches = defaults.fold(parser, with_default).get_matches();
    }
    Ok(Arguments { names_server, ..Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()) })
}

fn innermost(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| innermost(inner))
}

fn source(matches: &ArgMatches, id: &str) -> Option<ValueSource> {
    innermost(matches).value_source(id)
}

/// Whether the command talks to a node.
fn is_client(matches: &ArgMatches) -> bool {
    innermost(matches).try_contains_id("servers").unwrap_or(false)
}

/// The configuration that the user has named, or else the default one.
fn config_of(matches: &ArgMatches) -> ConfigArguments {
    let matches = innermost(matches);
    let sets = matches.try_get_many::<String>("sets").ok().flatten().into_iter().flatten().cloned().collect();
    ConfigArguments {
        config: matches.get_one::<PathBuf>("config").cloned().unwrap_or_else(|| default_path().into()),
        sets,
    }
}

/// The configuration, if the command needs a node and the user has named a file but no server.
fn config_for_server(matches: &ArgMatches) -> Option<ConfigArguments> {
    let is_given = |id| source(matches, id).is_some_and(|source| source != ValueSource::DefaultValue);
    (is_client(matches) && !is_given("servers") && is_given("config")).then(|| config_of(matches))
}

/// The URL of the node that runs with this configuration on this machine.
fn server_of(config: &Config) -> String {
    let is_plain = config.tls.http_cert.as_os_str().is_empty();
    // Certificates usually have the name "localhost" rather than an address.
    let (scheme, local) = if is_plain { ("http", "127.0.0.1") } else { ("https", "localhost") };
    match config.http.listen.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_unspecified() || (address.ip().is_loopback() && !is_plain) => {
            format!("{scheme}://{local}:{}", address.port())
        }
        _ => format!("{scheme}://{}", config.http.listen),
    }
}

#[cfg(test)]
mod tests;
