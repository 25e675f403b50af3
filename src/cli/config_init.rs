//! `hotspare config init`.

use std::io::Write;
use std::path::PathBuf;

use hotspare_api::Exit;
use hotspare_types::text_file::read_bytes;
use hotspare_windows::infer::{Sample, propose};

use crate::failure::{CommandResult, Failure};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InitArgs {
    /// Sample records: one payload per line, one JSON document, or the output of `kcat -J`. A thousand records are
    /// enough.
    #[arg(long, value_name = "FILE")]
    pub from: PathBuf,
    /// The input topic.
    #[arg(long, default_value = "readings")]
    pub topic: String,
}

pub(crate) fn run(args: &InitArgs, out: &mut dyn Write) -> CommandResult {
    let path = args.from.display();
    let bytes = read_bytes(&args.from).map_err(|error| Failure::other(format!("cannot read {path}: {error}")))?;
    let text =
        propose(&Sample::read(&bytes), &args.topic).map_err(|error| Failure::other(format!("{path}: {error}")))?;
    out.write_all(text.as_bytes())?;
    Ok(Exit::Done)
}
