//! `hotspare local`.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use hotspare_api::Exit;
use hotspare_drill::local::from_file::{self, Options};

use crate::config_arguments::ConfigArguments;
use crate::failure::{CommandResult, Failure};
use crate::signals::run_until_stopped;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct LocalArgs {
    /// The folder for the nodes' data, their logs and the token. It is kept for the next start [default: CLUSTER-local].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Also run Prometheus with the alert rules. It must be installed.
    #[arg(long)]
    prometheus: bool,
}

pub(crate) async fn run(args: LocalArgs, arguments: &ConfigArguments, out: &mut dyn Write) -> CommandResult {
    let config = arguments.load()?;
    let dir = args.dir.unwrap_or_else(|| format!("{}-local", config.cluster.name).into());
    let options =
        Options { file: arguments.config.clone(), sets: arguments.sets.clone(), dir, prometheus: args.prometheus };
    let stop = Arc::<AtomicBool>::default();
    let flag = Arc::clone(&stop);
    let work = run_until_stopped(&stop, out, move |print| from_file::run(&config, &options, &flag, print));
    work.await?.map_err(Failure::other)?;
    Ok(Exit::Done)
}
