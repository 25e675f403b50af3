//! `hotspare status`.

mod render;

#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal, Write};
use std::thread;
use std::time::Duration;

use hotspare_api::Exit;
use hotspare_api::client::{Client, ClientArgs, Format};
use hotspare_api::document::{HealthState, StatusDoc};
use hotspare_types::PartitionId;
use render::{headline, render};

use crate::failure::{CommandResult, Failure};

/// The ANSI sequence that moves the cursor home and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub client: ClientArgs,
    /// Refresh at this interval until Ctrl-C.
    #[arg(short, long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2")]
    pub watch: Option<f64>,
    /// Show only this partition.
    #[arg(long, value_name = "P")]
    pub partition: Option<u32>,
    /// Print only the summary and the problems. Exits with 10 if degraded and with 11 in an outage.
    #[arg(long)]
    pub check: bool,
}

pub(crate) fn run(args: &StatusArgs, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    let client = Client::new(&args.client);
    let Some(seconds) = args.watch else {
        return once(args, &client, out);
    };
    let Some(pause) = Duration::try_from_secs_f64(seconds).ok().filter(|pause| *pause >= Duration::from_millis(100))
    else {
        let message = format!("--watch is {seconds}; it must be at least 0.1 seconds");
        return Err(Failure::new(Exit::Usage, message));
    };
    let clears = io::stdout().is_terminal() && args.client.format == Format::Table;
    loop {
        let mut page = Vec::new();
        let mut errors = Vec::new();
        let code = once(args, &client, &mut page).unwrap_or_else(|failure| failure.print(&mut page, &mut errors));
        if code == Exit::Usage {
            err.write_all(&errors)?;
            return Ok(code);
        }
        // Clear the screen after an error too, so that a stale status does not look current.
        if clears {
            // Bypass `out`, which escapes control characters.
            io::stdout().write_all(CLEAR.as_bytes())?;
        }
        out.write_all(&page)?;
        out.flush()?;
        err.write_all(&errors)?;
        thread::sleep(pause);
    }
}

fn once(args: &StatusArgs, client: &Client, out: &mut dyn Write) -> CommandResult {
    let reply = client.get("/v1/status")?;
    let mut status: StatusDoc = reply.document()?;
    if let Some(partition) = args.partition.map(PartitionId) {
        if !status.partitions.iter().any(|known| known.partition == partition) {
            let message =
                format!("there is no partition {partition}; the partition count is {}", status.partitions.len());
            return Err(Failure::new(Exit::Usage, message));
        }
        status.partitions.retain(|known| known.partition == partition);
        status.local.retain(|known| known.partition == partition);
    }
    match args.client.format {
        Format::Json if args.partition.is_none() => writeln!(out, "{}", reply.body)?,
        Format::Json => writeln!(out, "{}", serde_json::to_string(&status).map_err(Failure::other)?)?,
        Format::Table if args.check => {
            out.write_all(headline(&status).as_bytes())?;
            for problem in &status.problems {
                writeln!(out, "! {problem}")?;
            }
        }
        Format::Table => out.write_all(render(&status).as_bytes())?,
    }
    Ok(if args.check { check(status.health) } else { Exit::Done })
}

fn check(health: HealthState) -> Exit {
    match health {
        HealthState::Ok => Exit::Done,
        HealthState::Degraded => Exit::Degraded,
        HealthState::Outage => Exit::Outage,
    }
}
