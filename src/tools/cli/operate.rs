//! Sends operations to the cluster and prints their progress.

use std::fmt::Write as _;
use std::io::Write;
use std::time::{Duration, Instant};

use hotspare_api::Exit;
use hotspare_api::client::{Client, ClientArgs, ClientError, Format, RETRY_DELAY, error_doc};
use hotspare_api::document::StatusDoc;
use hotspare_api::operations::{AcceptedResponse, Command, Join, JoinResponse, Request};
use hotspare_cluster_core::operation::{
    Candidate, Operation, OperationKind, OperationState, PartitionPreflight, Preflight, Step, StepState,
};
use hotspare_types::OperationId;
use hotspare_types::units::Timespan;
use serde_json::{Value, json};

use crate::failure::{CommandResult, Failure};
use crate::history::phases;
use crate::table::print_reply;

const LONG_POLL: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct OperationArgs {
    #[command(flatten)]
    pub client: ClientArgs,
    /// Reason to record in the history.
    #[arg(long, value_name = "TEXT", default_value = "")]
    reason: String,
    /// Requests with the same id start only one operation. Default: a new id for each run.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Only show what would happen, with every candidate. Needs read access only.
    #[arg(long)]
    pub dry_run: bool,
    /// How long to wait for the result. After that the operation continues, and the command exits with 4.
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    wait: Timespan,
}

impl OperationArgs {
    /// The flags for a second operation of the same command.
    pub(crate) fn next_request(&self) -> Self {
        Self { request_id: self.request_id.as_ref().map(|id| format!("{id}-2")), ..self.clone() }
    }

    /// Prints the name of the cluster, and refuses another one than the user means. Call it before changing anything.
    pub(crate) fn for_cluster(&self, err: &mut dyn Write) -> Result<Self, Failure> {
        Ok(Self { client: check_cluster(&self.client, err)?, ..self.clone() })
    }

    pub(crate) fn submit<R: Request>(&self, request: &R, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
        self.post(R::PATH, &request.body(&self.reason, self.dry_run), out, err)
    }

    fn post(&self, path: &str, body: &Value, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
        let client = Client::new(&self.client);
        let request_id = self.request_id.clone().unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
        match client.submit(path, &body.to_string(), &request_id, self.wait.get()) {
            Ok(reply) if self.dry_run => print_reply(&reply, self.client.format, out, |preflight: &Preflight| {
                format!("allowed: {}\n{}", preflight.detail, candidates(&preflight.partitions))
            }),
            Ok(reply) => watch(&client, self, reply.document::<AcceptedResponse>()?.operation, out, err),
            Err(error) => {
                if error.is_in_doubt() {
                    writeln!(err, "request id: {request_id}")?;
                }
                print_refusal("refused", error, self.client.format, out)
            }
        }
    }
}

/// Names the cluster before anything is changed in it. Returns the arguments with the node that has responded first.
pub(crate) fn check_cluster(args: &ClientArgs, err: &mut dyn Write) -> Result<ClientArgs, Failure> {
    let reply = match Client::new(args).get("/v1/status") {
        Err(error @ ClientError::Unreachable(_)) => return Err(error.into()),
        // The request itself will say what is wrong, and name the role that it needs.
        Err(_) => return Ok(args.clone()),
        Ok(reply) => reply,
    };
    let StatusDoc { cluster, .. } = reply.document()?;
    if let Some(wrong) = args.wrong_cluster(&cluster) {
        return Err(Failure::Refused(wrong));
    }
    writeln!(err, "cluster {cluster}, through {}", reply.server)?;
    let mut servers = args.servers.clone();
    servers.sort_by_key(|server| server.trim().trim_end_matches('/') != reply.server);
    Ok(ClientArgs { servers, cluster: Some(cluster), ..args.clone() })
}

pub(crate) fn run(command: &Command<OperationArgs>, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    if matches!(command, Command::RestartInput { .. }) {
        writeln!(err, "{}", hotspare_replica::amendment::MIRROR_WARNING)?;
    }
    let args = command.flags().for_cluster(err)?;
    if let Command::ResetDevice { request, .. } = command {
        crate::windows::warn_if_unknown(&args.client, &request.device, err)?;
    }
    let (path, body) = command.encode(&args.reason, args.dry_run);
    args.post(path, &body, out, err)
}

pub(crate) fn join(request: Join, args: &ClientArgs, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    if args.servers.len() != 1 {
        return Err(Failure::new(Exit::Usage, "join needs exactly one --server: the removed node"));
    }
    let client = Client::new(&check_cluster(args, err)?);
    match client.post(Join::PATH, &json!(request).to_string(), &uuid::Uuid::new_v4().to_string()) {
        Ok(reply) => print_reply(&reply, args.format, out, |JoinResponse { aside }| {
            format!("{} joins under a new id; its old identity is in {aside}\n", reply.server)
        }),
        Err(error) => print_refusal("refused", error, args.format, out),
    }
}

/// Prints a 409 response as the command's result. Returns any other error.
pub(crate) fn print_refusal(label: &str, error: ClientError, format: Format, out: &mut dyn Write) -> CommandResult {
    let ClientError::Refused { status: 409, detail, body, .. } = &error else { return Err(error.into()) };
    match format {
        Format::Json => writeln!(out, "{body}")?,
        Format::Table => write!(out, "{label}: {detail}\n{}", candidates(&error_doc(body).partitions))?,
    }
    Ok(Exit::Refused)
}

fn candidates(partitions: &[PartitionPreflight]) -> String {
    let mut text = String::new();
    for part in partitions {
        let name = |node: &Option<hotspare_cluster_core::history::NodeRef>| {
            node.as_ref().map_or("none", |node| &node.slot.0).to_owned()
        };
        let predicted = part.predicted_ms.map_or_else(|| "?".to_owned(), |ms| format!("{ms:.0} ms"));
        let (from, to) = (name(&part.from), name(&part.to));
        writeln!(text, "  partition {}  {from} → {to}  predicted pause {predicted}", part.partition).ok();
        for Candidate { slot, reason, detail, .. } in &part.candidates {
            writeln!(text, "    {slot}  {:<16}  {detail}", reason.as_deref().unwrap_or("good")).ok();
        }
    }
    text
}

/// Polls an operation until it ends or `--wait` expires. Errors are retried, because the node may be restarting.
fn watch(
    client: &Client,
    args: &OperationArgs,
    id: OperationId,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    let begin = Instant::now();
    let mut printed = None;
    loop {
        let remaining = args.wait.get().saturating_sub(begin.elapsed()).min(LONG_POLL);
        let reply = client.get(&format!("/v1/operations/{id}?wait={}ms", remaining.as_millis()));
        match reply.and_then(|reply| Ok((reply.document::<Operation>()?, reply))) {
            Ok((operation, reply)) if !operation.is_running() => {
                print_reply(&reply, args.client.format, out, render)?;
                match &unknown_devices(&operation)[..] {
                    [] => {}
                    [device] => {
                        let similar = crate::windows::similar_devices(&args.client, device);
                        writeln!(err, "warning: no partition knows {device:?}{similar}")?;
                    }
                    several => writeln!(err, "warning: no partition knows these devices: {several:?}")?,
                }
                return Ok(if operation.state == OperationState::Done { Exit::Done } else { Exit::Error });
            }
            // All partitions take part, although few have a device.
            Ok((Operation { kind: OperationKind::ForgetDevice { .. }, .. }, _)) if begin.elapsed() < LONG_POLL => {}
            Ok((operation, _)) => {
                let now = progress(&operation);
                if printed.as_ref() != Some(&now) {
                    writeln!(err, "{now}")?;
                    printed = Some(now);
                }
            }
            Err(_) => std::thread::sleep(RETRY_DELAY.min(remaining)),
        }
        if begin.elapsed() >= args.wait.get() {
            writeln!(err, "still running, {id}")?;
            return Ok(Exit::StillRunning);
        }
    }
}

fn progress(operation: &Operation) -> String {
    let Operation { id, kind, steps, detail, .. } = operation;
    let done = steps.iter().filter(|step| step.state == StepState::Done).count();
    let steps = if steps.is_empty() { String::new() } else { format!("  {done} of {} done", steps.len()) };
    let detail = detail.as_ref().map(|detail| format!("  {detail}")).unwrap_or_default();
    format!("{id}  {}{steps}{detail}", kind.name())
}

/// The devices of a completed `forget-device` that no step names in its result.
fn unknown_devices(operation: &Operation) -> Vec<String> {
    let results = String::from_iter(operation.steps_with_effect().iter().filter_map(|step| step.detail.as_deref()));
    let mut devices = operation.kind.forgotten_devices();
    devices.retain(|device| operation.state == OperationState::Done && !results.contains(&format!("{device:?}")));
    devices
}

fn render(operation: &Operation) -> String {
    let steps = operation.steps_with_effect();
    if steps.is_empty() && !operation.steps.is_empty() {
        return format!("{}  nothing was forgotten\n", operation.id);
    }
    let mut text = String::new();
    let name = |node: &Option<hotspare_cluster_core::history::NodeRef>| {
        node.as_ref().map_or("?", |node| &node.slot.0).to_owned()
    };
    for Step { partition, from, to, epoch_before, epoch, state, phases_ms, pause_ms, detail } in steps {
        if operation.kind.runs_on_actives() {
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
        // The old active did not report when it stopped, so the length of the output pause is unknown.
        _ if matches!(operation.kind, OperationKind::Switchover { .. }) => "done: pause ?".to_owned(),
        (_, None, Some(detail)) => format!("done: {detail}"),
        (_, None, None) => "done".to_owned(),
    };
    writeln!(text, "{}{end}", if operation.steps.is_empty() { format!("{}  ", operation.id) } else { String::new() })
        .ok();
    text
}
