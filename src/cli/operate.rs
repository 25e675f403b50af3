//! `hotspare switchover`, `failover`, `drain`, `undrain`, `pause`, `resume`, `can-stop`: what operators ask for.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use hotspare_api::client::{
    Client, ClientArgs, ClientError, EXIT_DONE, EXIT_ERROR, EXIT_GOES_ON, EXIT_REFUSED, EXIT_UNREACHABLE, EXIT_USAGE,
    Format, Reply,
};
use hotspare_cluster::{Candidate, Operation, OperationState, PartitionPreflight, Preflight, Step, StepState};
use hotspare_node::http::{ActBody, Joins};
use hotspare_types::units::Timespan;
use hotspare_types::{InputPosition, OperationId, PartitionId, Slot};
use serde::Deserialize;

use crate::history::phases;

/// One look at an operation lasts at most so long.
const LOOK: Duration = Duration::from_secs(2);
/// Between looks where no node answers.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Flags of every command that changes something.
#[derive(Clone, Debug, clap::Args)]
pub struct OperationArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub client: ClientArgs,
    /// Reason for the history.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub reason: String,
    /// Id of this request. The same id never starts a second operation. By default each run has a new id.
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    /// Only show what would happen, with every candidate. Needs no token where reading is open.
    #[arg(long)]
    pub dry_run: bool,
    /// How long to wait for the end. After that the operation goes on, and the exit code is 4.
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    pub wait: Timespan,
}

/// Which partitions.
#[derive(Clone, Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct WhichArgs {
    /// Numbers of partitions.
    #[arg(value_name = "P")]
    pub partitions: Vec<u32>,
    /// All partitions that are active on this node.
    #[arg(long, value_name = "SLOT")]
    pub node: Option<String>,
    /// All partitions.
    #[arg(long)]
    pub all: bool,
}

/// Where an input is read on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum From {
    /// At the first record that the topic has.
    Start,
    /// After the last record. What the topic has now is not read.
    End,
}

/// A command that changes something.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum OperateCommand {
    /// Move partitions to other nodes. The old active works until its successor is ready.
    Switchover {
        /// Which partitions.
        #[command(flatten)]
        which: WhichArgs,
        /// The node that takes over. By default the best candidate.
        #[arg(long, value_name = "SLOT")]
        to: Option<String>,
        /// Allow a standby that is far behind. The pause is then longer.
        #[arg(long)]
        allow_cold: bool,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// Promote standbys now, without the help of the old active. Ignores pauses. Loses nothing.
    Failover {
        /// Which partitions.
        #[command(flatten)]
        which: WhichArgs,
        /// The node that takes over. By default the best candidate.
        #[arg(long, value_name = "SLOT")]
        to: Option<String>,
        /// Allow a standby that is far behind. The pause is then longer.
        #[arg(long)]
        allow_cold: bool,
        /// Allow a node with `node.nofailover`.
        #[arg(long)]
        allow_nofailover: bool,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// Move all actives away from a node, and keep new ones away. Its standbys go on. One node at a time.
    Drain {
        /// Name of the node.
        slot: String,
        /// Move the standbys away, too: the node is to be removed.
        #[arg(long)]
        evacuate: bool,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// End a drain: the node may have actives again.
    Undrain {
        /// Name of the node.
        slot: String,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// Stop automatic failovers and moves for a while. The history shows what would have been done.
    Pause {
        /// Only for this partition.
        #[arg(long, value_name = "P")]
        partition: Option<u32>,
        /// How long, at most 24h.
        #[arg(long = "for", value_name = "DURATION")]
        lasts: Timespan,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// Go on where input was deleted before it was read, or the input topic was created anew. The history says what was lost.
    RestartInput {
        /// Which partitions. With `--all`: those that stand still for it.
        #[command(flatten)]
        which: WhichArgs,
        /// Where to go on.
        #[arg(long, value_enum)]
        from: From,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// End a pause.
    Resume {
        /// End the pause of this partition. By default that of the whole cluster.
        #[arg(long, value_name = "P")]
        partition: Option<u32>,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// Say that the disk of a node is lost, so that an empty disk takes its slot at once. Refused while the old node answers.
    Replace {
        /// Name of the node.
        slot: String,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// Remove a dead or evacuated node from the cluster for good. Its id is never used again.
    Remove {
        /// Name of the node.
        slot: String,
        /// Flags of all operations.
        #[command(flatten)]
        common: OperationArgs,
    },
    /// Let a removed node join again, under a new id. Ask the removed node itself, with --server.
    Join {
        /// Confirm that the old state of the node is not needed.
        #[arg(long)]
        discard_state: bool,
        /// The removed node.
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Say whether nodes may be stopped now. Exit code 3 means no, with the reason.
    CanStop {
        /// Names of the nodes.
        #[arg(required = true)]
        slots: Vec<String>,
        /// Which node to ask.
        #[command(flatten)]
        client: ClientArgs,
    },
}

/// Runs a command: results to `out`, progress and errors to `err`. Returns the exit code. Blocks.
///
/// # Errors
/// Only if nothing can be written to `out` or `err`.
pub fn run(command: &OperateCommand, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let (name, common, body) = match command {
        OperateCommand::CanStop { slots, client } => return can_stop(slots, client, out, err),
        OperateCommand::Switchover { which, to, allow_cold, common } => {
            let to = to.clone().map(Slot);
            ("switchover", common, ActBody { to, allow_cold: *allow_cold, ..which.body() })
        }
        OperateCommand::Failover { which, to, allow_cold, allow_nofailover, common } => {
            let (to, allow_cold, allow_nofailover) = (to.clone().map(Slot), *allow_cold, *allow_nofailover);
            ("failover", common, ActBody { to, allow_cold, allow_nofailover, ..which.body() })
        }
        OperateCommand::Drain { slot, evacuate, common } => {
            let slot = Some(Slot(slot.clone()));
            ("drain", common, ActBody { slot, evacuate: *evacuate, ..ActBody::default() })
        }
        OperateCommand::Undrain { slot, common } => {
            ("undrain", common, ActBody { slot: Some(Slot(slot.clone())), ..ActBody::default() })
        }
        OperateCommand::Join { discard_state, client } => return join(*discard_state, client, out, err),
        OperateCommand::Replace { slot, common } => {
            ("replace", common, ActBody { slot: Some(Slot(slot.clone())), ..ActBody::default() })
        }
        OperateCommand::Remove { slot, common } => {
            ("remove", common, ActBody { slot: Some(Slot(slot.clone())), ..ActBody::default() })
        }
        OperateCommand::Pause { partition, lasts, common } => {
            let partition = partition.map(PartitionId);
            ("pause", common, ActBody { partition, lasts: Some(*lasts), ..ActBody::default() })
        }
        OperateCommand::RestartInput { which, from, common } => {
            writeln!(err, "{}", hotspare_replica::amendment::MIRROR_WARNING)?;
            let from = Some(if *from == From::Start { InputPosition::Start } else { InputPosition::End });
            ("restart-input", common, ActBody { from, ..which.body() })
        }
        OperateCommand::Resume { partition, common } => {
            ("resume", common, ActBody { partition: partition.map(PartitionId), ..ActBody::default() })
        }
    };
    let body = ActBody { reason: common.reason.clone(), dry_run: common.dry_run, ..body };
    act(name, common, &body, out, err)
}

fn join(discard_state: bool, args: &ClientArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    if args.servers.len() != 1 {
        writeln!(err, "join is about one node; name it with --server")?;
        return Ok(EXIT_USAGE);
    }
    let body = serde_json::json!({ "discard_state": discard_state }).to_string();
    let answer = Client::new(args).post("/v1/join", &body, &uuid::Uuid::new_v4().to_string());
    match answer.and_then(|answer| Ok((answer.document::<Joins>()?, answer))) {
        Ok((_, answer)) if args.format == Format::Json => writeln!(out, "{}", answer.body)?,
        Ok((joins, answer)) => {
            writeln!(out, "{} joins under a new id; its old identity is in {} there", answer.server, joins.aside)?;
        }
        Err(error) => return refused(&error, args.format, out, err),
    }
    Ok(EXIT_DONE)
}

impl WhichArgs {
    fn body(&self) -> ActBody {
        ActBody {
            partitions: self.partitions.iter().copied().map(PartitionId).collect(),
            node: self.node.clone().map(Slot),
            all: self.all,
            ..ActBody::default()
        }
    }
}

#[derive(Deserialize)]
struct Begun {
    operation: OperationId,
}

/// Asks for an act at its path under `/v1/`, and watches it to its end.
pub(super) fn act(
    name: &str,
    args: &OperationArgs,
    body: &ActBody,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<u8> {
    let client = Client::new(&args.client);
    let request_id = args.request_id.clone().unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    let answer = match ask(&client, name, &serde_json::to_string(body)?, &request_id, args.wait.get()) {
        Ok(answer) => answer,
        Err(error) => {
            if error.is_in_doubt() {
                writeln!(err, "request id: {request_id}")?;
            }
            return refused(&error, args.client.format, out, err);
        }
    };
    if body.dry_run {
        return match answer.document::<Preflight>() {
            Ok(_) if args.client.format == Format::Json => writeln!(out, "{}", answer.body).map(|()| EXIT_DONE),
            Ok(preflight) => {
                writeln!(out, "allowed: {}", preflight.detail)?;
                out.write_all(candidates(&preflight.partitions).as_bytes())?;
                Ok(EXIT_DONE)
            }
            Err(error) => refused(&error, args.client.format, out, err),
        };
    }
    match answer.document::<Begun>() {
        Ok(begun) => watch(&client, args, begun.operation, out, err),
        Err(error) => refused(&error, args.client.format, out, err),
    }
}

/// Asks for an act. Where it is not known whether it was taken, as when the Raft leader dies with it, the same request asks again.
fn ask(client: &Client, name: &str, body: &str, request_id: &str, wait: Duration) -> Result<Reply, ClientError> {
    let (begin, mut in_doubt) = (Instant::now(), false);
    loop {
        let answer = client.post(&format!("/v1/{name}"), body, request_id);
        let Err(error) = &answer else { return answer };
        in_doubt |= error.is_in_doubt();
        if !in_doubt || error.exit_code() != EXIT_UNREACHABLE || begin.elapsed() >= wait {
            return answer;
        }
        std::thread::sleep(LOOK_AGAIN);
    }
}

fn refused(error: &ClientError, format: Format, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    #[derive(Deserialize)]
    struct Refusal {
        detail: String,
        #[serde(default)]
        partitions: Vec<PartitionPreflight>,
    }
    if let ClientError::Refused { status: 409, body, .. } = error {
        match serde_json::from_str::<Refusal>(body) {
            Ok(_) if format == Format::Json => writeln!(out, "{body}")?,
            Ok(refusal) => {
                writeln!(out, "refused: {}", refusal.detail)?;
                out.write_all(candidates(&refusal.partitions).as_bytes())?;
            }
            Err(_) => writeln!(err, "{error}")?,
        }
        return Ok(EXIT_REFUSED);
    }
    writeln!(err, "{error}")?;
    Ok(error.exit_code())
}

/// Every candidate with its reason and its numbers.
fn candidates(partitions: &[PartitionPreflight]) -> String {
    let mut text = String::new();
    for part in partitions {
        let name =
            |node: &Option<hotspare_cluster::NodeRef>| node.as_ref().map_or("none", |node| &node.slot.0).to_owned();
        let predicted = part.predicted_ms.map_or_else(|| "?".to_owned(), |ms| format!("{ms:.0} ms"));
        let (from, to) = (name(&part.from), name(&part.to));
        writeln!(text, "  partition {}  {from} → {to}  predicted pause {predicted}", part.partition).ok();
        for Candidate { slot, reason, detail, .. } in &part.candidates {
            writeln!(text, "    {slot}  {:<16}  {detail}", reason.as_deref().unwrap_or("good")).ok();
        }
    }
    text
}

/// Looks at an operation until it has ended; a node that is gone does not end the looking.
fn watch(
    client: &Client,
    args: &OperationArgs,
    id: OperationId,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<u8> {
    let begin = Instant::now();
    let mut said = None;
    loop {
        let rest = args.wait.get().saturating_sub(begin.elapsed()).min(LOOK);
        let answer = client.get(&format!("/v1/operations/{id}?wait={}ms", rest.as_millis()));
        match answer.and_then(|answer| Ok((answer.document::<Operation>()?, answer))) {
            Ok((operation, answer)) if !operation.is_running() => {
                match args.client.format {
                    Format::Json => writeln!(out, "{}", answer.body)?,
                    Format::Table => out.write_all(render(&operation).as_bytes())?,
                }
                return Ok(if operation.state == OperationState::Done { EXIT_DONE } else { EXIT_ERROR });
            }
            Ok((operation, _)) => {
                let now = progress(&operation);
                if said.as_ref() != Some(&now) {
                    writeln!(err, "{now}")?;
                    said = Some(now);
                }
            }
            Err(_) => std::thread::sleep(LOOK_AGAIN.min(rest)),
        }
        if begin.elapsed() >= args.wait.get() {
            writeln!(err, "still running, {id}")?;
            return Ok(EXIT_GOES_ON);
        }
    }
}

fn progress(operation: &Operation) -> String {
    let Operation { id, act, steps, detail, .. } = operation;
    let done = steps.iter().filter(|step| step.state == StepState::Done).count();
    let steps = if steps.is_empty() { String::new() } else { format!("  {done} of {} done", steps.len()) };
    let detail = detail.as_ref().map(|detail| format!("  {detail}")).unwrap_or_default();
    format!("{id}  {}{steps}{detail}", act.name())
}

/// What became of an operation.
#[must_use]
pub fn render(operation: &Operation) -> String {
    let mut text = String::new();
    let name = |node: &Option<hotspare_cluster::NodeRef>| node.as_ref().map_or("?", |node| &node.slot.0).to_owned();
    for Step { partition, from, to, epoch_before, epoch, state, phases_ms, pause_ms, detail } in &operation.steps {
        if operation.act.runs_on_actives() {
            let (what, detail) = (if *state == StepState::Done { "" } else { "not done: " }, detail.as_deref());
            writeln!(text, "{}  partition {partition}  {what}{}", operation.id, detail.unwrap_or("?")).ok();
            continue;
        }
        let epoch = epoch.map_or_else(|| "?".to_owned(), |epoch| epoch.to_string());
        let (from, to) = (name(from), name(to));
        let head = format!("{}  partition {partition}  {from} → {to}  epoch {epoch_before} → {epoch}", operation.id);
        writeln!(text, "{head}").ok();
        if *state == StepState::Done {
            let pause = pause_ms.map(|ms| format!("  pause {ms:.0} ms")).unwrap_or_default();
            writeln!(text, "  {}{pause}", phases(phases_ms)).ok();
        } else {
            writeln!(text, "  not done: {}", detail.as_deref().unwrap_or("?")).ok();
        }
    }
    let longest = operation.steps.iter().filter_map(|step| step.pause_ms).max_by(f64::total_cmp);
    let end = match (operation.state, longest, &operation.detail) {
        (OperationState::Failed, _, detail) => format!("failed: {}", detail.as_deref().unwrap_or("?")),
        (_, Some(ms), _) => format!("done: pause {ms:.0} ms"),
        // The old active did not say when it stopped.
        _ if operation.act.name() == "switchover" => "done: pause ?".to_owned(),
        (_, None, Some(detail)) => format!("done: {detail}"),
        (_, None, None) => "done".to_owned(),
    };
    writeln!(text, "{}{end}", if operation.steps.is_empty() { format!("{}  ", operation.id) } else { String::new() })
        .ok();
    text
}

fn can_stop(slots: &[String], client: &ClientArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    match Client::new(client).get(&format!("/v1/can-stop/{}", slots.join(","))) {
        Ok(answer) if client.format == Format::Json => writeln!(out, "{}", answer.body)?,
        Ok(_) => writeln!(out, "yes: {} may stop now", slots.join(", "))?,
        Err(ClientError::Refused { status: 409, detail, body, .. }) => {
            let shown = if client.format == Format::Json { body } else { format!("no: {detail}") };
            writeln!(out, "{shown}")?;
            return Ok(EXIT_REFUSED);
        }
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(error.exit_code());
        }
    }
    Ok(EXIT_DONE)
}
