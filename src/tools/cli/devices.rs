//! `hotspare devices`.

use std::fmt::Write as _;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hotspare_api::Exit;
use hotspare_api::client::{Client, ClientArgs, ClientError, Format, Reply};
use hotspare_api::devices::{
    DeviceList, MISSING_PATH, REMOVE_PATH, ROW_PATH, RemoveRow, RowDoc, SetCells, TABLE_PATH, TIMEOUT, UNLISTED_PATH,
};
use hotspare_api::document::StatusDoc;
use hotspare_types::printable;
use hotspare_types::sensors::device_table::{ChangeResult, ChangeSummary};
use hotspare_types::units::Timespan;
use serde_json::{Value, json};

use crate::failure::{CommandResult, Failure};
use crate::operate::{check_cluster, print_refusal};
use crate::table::{Align, list, print_reply, table};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum DevicesCommand {
    /// Write the rows and columns of a CSV file into the table. All other cells stay.
    ///
    /// One fault refuses the whole file. The limits are 2,000,000 rows, 256 MiB, and 255 bytes in a cell.
    Apply {
        /// The file, or - for standard input.
        file: PathBuf,
        /// Also remove the rows that the file lacks. This must be their number, which --dry-run shows.
        #[arg(long, value_name = "COUNT")]
        remove: Option<u64>,
        /// Refuse a file that reaches no reporting device, or fills none of the columns that raise and clear read.
        #[arg(long)]
        strict: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Change cells of one device. Adds its row if there is none.
    Set {
        /// The name of the device.
        device: String,
        /// The new cells. Without a value, a cell returns to its default.
        #[arg(value_name = "COLUMN=VALUE", required = true, value_parser = parse_cell)]
        cells: Vec<(String, Value)>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove the row of one device, which then has the defaults.
    Remove {
        /// The name of the device.
        device: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Show the row of one device, with its defaults.
    Show {
        /// The name of the device.
        device: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the table as CSV.
    Export {
        /// A version of the last 8 days. Default: the newest.
        #[arg(long, value_name = "NUMBER")]
        version: Option<u64>,
        /// Name the version in an extra column. Applying the file then changes only the cells that you have edited.
        #[arg(long)]
        for_edit: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List the devices that have a row, but have never reported or were forgotten.
    Missing(ListArgs),
    /// List the devices that have reported, but have no row.
    Unlisted(ListArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Reason to record in the history.
    #[arg(long, value_name = "TEXT", default_value = "")]
    reason: String,
    /// Only show what would change. Needs a token of any role.
    #[arg(long)]
    dry_run: bool,
    /// Also apply the change to input that is waiting. Default: that input is judged by the table of its time.
    #[arg(long)]
    now: bool,
    /// How long to wait until all partitions use the new version. The change is stored in any case.
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    wait: Timespan,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Print at most this many. Default: all.
    #[arg(short = 'n', long, value_name = "COUNT")]
    limit: Option<u64>,
}

fn parse_cell(text: &str) -> Result<(String, Value), &'static str> {
    let (column, value) = text.split_once('=').ok_or("write COLUMN=VALUE, such as maintenance=true")?;
    Ok((column.to_owned(), value.into()))
}

/// Leaves out the parameters that are null.
fn url(path: &str, parameters: &Value) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    for (name, value) in parameters.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        query.append_pair(name, &plain(value));
    }
    format!("{path}?{}", query.finish())
}

fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string().trim_end_matches(".0").to_owned(),
    }
}

/// For requests whose time grows with the table.
fn patient_client(args: &ClientArgs) -> Client {
    let timeout = Timespan::from_secs(args.timeout.get().max(TIMEOUT).as_secs());
    Client::new(&ClientArgs { timeout, ..args.clone() })
}

pub(crate) fn run(command: &DevicesCommand, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    match command {
        DevicesCommand::Apply { file, remove, strict, change } => {
            let bytes = hotspare_advice::device_table::read_bytes(file)
                .map_err(|error| Failure::new(Exit::Usage, format!("cannot read {}: {error}", file.display())))?;
            let url = change.url(TABLE_PATH, json!({ "remove": remove, "strict": strict.then_some(true) }));
            change.send(|args| patient_client(args).post_csv(&url, &bytes), out, err)
        }
        DevicesCommand::Set { device, cells, change } => {
            let body = json!(SetCells { device: device.clone(), cells: cells.iter().cloned().collect() }).to_string();
            change.send(|args| Client::new(args).post(&change.url(ROW_PATH, json!({})), &body, ""), out, err)
        }
        DevicesCommand::Remove { device, change } => {
            let body = json!(RemoveRow { device: device.clone() }).to_string();
            change.send(|args| Client::new(args).post(&change.url(REMOVE_PATH, json!({})), &body, ""), out, err)
        }
        DevicesCommand::Show { device, client } => print_reply(
            &Client::new(client).get(&url(ROW_PATH, &json!({ "device": device })))?,
            client.format,
            out,
            render_row,
        ),
        DevicesCommand::Export { version, for_edit, client } => {
            let reply = patient_client(client)
                .get(&url(TABLE_PATH, &json!({ "version": version, "for_edit": for_edit.then_some(true) })))?;
            crate::printable::results().write_all(reply.body.as_bytes())?;
            Ok(Exit::Done)
        }
        DevicesCommand::Missing(args) => args.print(MISSING_PATH, "missing", out, err),
        DevicesCommand::Unlisted(args) => args.print(UNLISTED_PATH, "unlisted", out, err),
    }
}

impl ChangeArgs {
    fn url(&self, path: &str, mut parameters: Value) -> String {
        parameters["dry_run"] = self.dry_run.into();
        parameters["now"] = self.now.into();
        parameters["reason"] = self.reason.as_str().into();
        url(path, &parameters)
    }

    /// A change can be repeated, because the second time it changes nothing.
    fn send(
        &self,
        post: impl Fn(&ClientArgs) -> Result<Reply, ClientError>,
        out: &mut dyn Write,
        err: &mut dyn Write,
    ) -> CommandResult {
        let args = check_cluster(&self.client, err)?;
        let begin = Instant::now();
        let mut is_in_doubt = false;
        let reply = loop {
            let error = match post(&args) {
                Ok(reply) => break reply,
                Err(error) => error,
            };
            is_in_doubt |= error.is_unanswered() && !self.dry_run;
            let may_pass = matches!(error, ClientError::Unreachable(_) | ClientError::Refused { status: 502.., .. });
            if may_pass && begin.elapsed() < args.timeout.get() {
                std::thread::sleep(RETRY_AFTER);
                continue;
            }
            if is_in_doubt {
                writeln!(
                    err,
                    "note: the outcome is unknown: a node may have stored the change, or may still do so. To find out, look at hotspare history, \
                     or repeat the command with --dry-run, which then shows no change"
                )?;
            }
            return print_refusal("refused", error, args.format, out);
        };
        print_reply(&reply, args.format, out, |result| render_change(result, self.dry_run))?;
        let ChangeResult { change, summary, .. } = reply.document()?;
        let summary = summary.unwrap_or_default();
        if args.format == Format::Table {
            summary.notes().iter().try_for_each(|note| writeln!(err, "note: {}", printable(note)))?;
            summary.warnings.iter().try_for_each(|warning| writeln!(err, "warning: {warning}"))?;
        }
        let client = Client::new(&args);
        if self.dry_run {
            return Ok(Exit::Done);
        }
        if !self.await_switch(&client, change.version) {
            writeln!(
                err,
                "note: some partitions still read older input, or stand still. They switch once they have caught up; see hotspare status"
            )?;
        } else if change.added + change.removed > 0 && summary.unmatched_rows.is_none() && args.format == Format::Table
        {
            // These show a mistyped key.
            for (path, name) in [(MISSING_PATH, "missing"), (UNLISTED_PATH, "unlisted")] {
                let found = client.get(&url(path, &json!({ "limit": 3 }))).and_then(|reply| reply.document());
                if let Ok(DeviceList { count: Some(count @ 1..), devices, .. }) = found {
                    writeln!(err, "note: {count} {name}, such as {devices:?}; see hotspare devices {name}")?;
                }
            }
        }
        Ok(Exit::Done)
    }

    fn await_switch(&self, client: &Client, version: u64) -> bool {
        let begin = Instant::now();
        loop {
            let status = client.get("/v1/status").and_then(|reply| reply.document::<StatusDoc>());
            let is_done =
                status.is_ok_and(|status| status.devices.is_some_and(|devices| devices.version_in_force >= version));
            if is_done || begin.elapsed() >= self.wait.get() {
                return is_done;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl ListArgs {
    fn print(&self, path: &str, name: &str, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
        let reply = patient_client(&self.client).get(&url(path, &json!({ "limit": self.limit })))?;
        let lines = |found: &DeviceList| found.devices.iter().map(|device| printable(device) + "\n").collect();
        print_reply(&reply, self.client.format, &mut std::io::BufWriter::new(out), lines)?;
        let DeviceList { version, count, unknown_partitions, .. } = reply.document()?;
        let Some(count) = count else {
            let partitions = list(&unknown_partitions);
            return Err(Failure::other(format!(
                "the {name} devices are unknown, because partition {partitions} cannot respond; see hotspare status"
            )));
        };
        writeln!(err, "{count} {name} in version {version} of the table")?;
        Ok(Exit::Done)
    }
}

fn render_change(result: &ChangeResult, is_dry_run: bool) -> String {
    let ChangeResult { change, kept, ignored_columns, absent_columns, summary } = result;
    let mut text = format!("{}{change}\n", if is_dry_run { "dry run, would be " } else { "" });
    for example in &change.examples {
        writeln!(text, "  {}", printable(example)).ok();
    }
    let more = (change.added + change.changed + change.removed).saturating_sub(change.examples.len() as u64);
    if more > 0 {
        writeln!(text, "  and {more} more").ok();
    }
    if *kept > 0 {
        let is_advised = summary.as_ref().is_none_or(ChangeSummary::advises_removal);
        let advice = if is_advised { format!("; --remove {kept} removes them") } else { String::new() };
        writeln!(text, "rows that are not in the file and stay: {kept}{advice}").ok();
    }
    for (what, columns) in
        [("ignored columns", ignored_columns), ("columns that are not in the file and stay", absent_columns)]
    {
        if !columns.is_empty() {
            writeln!(text, "{what}: {}", printable(&list(columns))).ok();
        }
    }
    text
}

fn render_row(row: &RowDoc) -> String {
    let line = |(column, value): (&String, &Value)| {
        vec![column.clone(), plain(value), if row.defaults.contains(column) { "default" } else { "table" }.to_owned()]
    };
    let lines: Vec<_> = row.cells.iter().map(line).collect();
    let state = if row.listed { "is listed" } else { "is not listed" };
    let cells = table(&["COLUMN", "VALUE", "FROM"].map(|title| (title, Align::Left)), &lines);
    format!("{:?} {state} in version {}\n{cells}", row.device, row.version)
}
