//! Asks the cluster whether some nodes may stop.

use std::collections::BTreeSet;
use std::io::Write;

use hotspare_api::Exit;
use hotspare_api::client::{Client, ClientArgs, Format};
use hotspare_api::document::StatusDoc;
use hotspare_api::responses::{CanStopDoc, ErrorDoc};
use hotspare_cluster_core::can_stop::quorum_loss;
use hotspare_types::Slot;
use serde_json::{Value, json};

use crate::failure::{CommandResult, Failure};
use crate::operate::print_refusal;
use crate::table::print_reply;

#[derive(Debug, clap::Args)]
pub(crate) struct CanStopArgs {
    /// Names of the nodes.
    #[arg(required_unless_present = "zone", value_delimiter = ',')]
    slots: Vec<String>,
    /// All nodes of this zone.
    #[arg(long)]
    zone: Option<String>,
    /// Only check that the nodes do not take the quorum with them. Names that are not members pass.
    #[arg(long)]
    quorum_only: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) fn run(args: CanStopArgs, out: &mut dyn Write) -> CommandResult {
    let client = Client::new(&args.client);
    let format = args.client.format;
    let mut slots = args.slots;
    if let Some(zone) = &args.zone {
        slots.extend(slots_of_zone(&client, zone)?);
    }
    if args.quorum_only {
        return check_quorum(&client, slots.into_iter().map(Slot).collect(), format, out);
    }
    match client.get(&format!("/v1/can-stop/{}", slots.join(","))) {
        Ok(reply) => print_reply(&reply, format, out, |_: &Value| format!("yes: {} may stop now\n", slots.join(", "))),
        Err(error) => print_refusal("no", error, format, out),
    }
}

fn check_quorum(client: &Client, slots: Vec<Slot>, format: Format, out: &mut dyn Write) -> CommandResult {
    let StatusDoc { nodes, has_quorum, .. } = client.get("/v1/status")?.document()?;
    if !has_quorum {
        let message = "the node knows no Raft leader, so it may not know the voters. Repair: wait, or ask another node";
        return Err(Failure::new(Exit::Unreachable, message));
    }
    let Some(detail) = quorum_loss(nodes.iter().map(|doc| &doc.node), &slots) else {
        match format {
            Format::Json => writeln!(out, "{}", json!(CanStopDoc { can_stop: true, slots }))?,
            Format::Table => writeln!(out, "yes: the quorum does not depend on these nodes")?,
        }
        return Ok(Exit::Done);
    };
    let refusal = ErrorDoc { kind: "refused".to_owned(), status: 409, detail, ..ErrorDoc::default() };
    match format {
        Format::Json => writeln!(out, "{}", json!(refusal))?,
        Format::Table => writeln!(out, "no: {}", refusal.detail)?,
    }
    Ok(Exit::Refused)
}

fn slots_of_zone(client: &Client, zone: &str) -> Result<Vec<String>, Failure> {
    let StatusDoc { mut nodes, .. } = client.get("/v1/status")?.document()?;
    nodes.retain(|node| !node.zone.is_empty());
    let slots: Vec<_> = nodes.iter().filter(|node| node.zone == zone).map(|node| node.slot.0.clone()).collect();
    if !slots.is_empty() {
        return Ok(slots);
    }
    let zones = Vec::from_iter(BTreeSet::from_iter(nodes.iter().map(|node| node.zone.as_str()))).join(", ");
    let known = if zones.is_empty() { "no node has node.zone".to_owned() } else { format!("the zones are {zones}") };
    Err(Failure::new(Exit::Usage, format!("there is no zone {zone}; {known}")))
}
