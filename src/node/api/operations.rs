//! One request type for each operation. The command line, the drill, the server and the OpenAPI document all use these
//! types, and their doc comments are both the `--help` text and the OpenAPI description.
//!
//! To add an operation, define its type, implement [`Request`] and add the type to the `operations!` list.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::num::ParseIntError;

use hotspare_cluster_core::drill::{Fault, Verdict};
use hotspare_cluster_core::operation::{OperationKind, PartitionSelector};
use hotspare_cluster_core::view::View;
use hotspare_types::units::Timespan;
use hotspare_types::{InputPosition, OperationId, PartitionId, Slot, WallTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::request::check_length;
pub use crate::request::{Body, Request, Route, TokenRole};

macro_rules! operations {
    (commands: $($command:ident),*; others: $($other:ident),*;) => {
        pub static ROUTES: &[Route] = &[$(Route::of::<$command>(),)* $(Route::of::<$other>(),)*];

        /// The operations that are subcommands of `hotspare`. `F` holds the flags that they share.
        #[derive(Debug, clap::Subcommand)]
        pub enum Command<F: clap::Args> {
            $(#[group(skip)] $command { #[command(flatten)] request: $command, #[command(flatten)] flags: F },)*
        }

        impl<F: clap::Args> Command<F> {
            pub fn flags(&self) -> &F {
                match self { $(Self::$command { flags, .. } => flags,)* }
            }

            /// The path and the body to POST.
            pub fn encode(&self, reason: &str, dry_run: bool) -> (&'static str, Value) {
                match self { $(Self::$command { request, .. } => ($command::PATH, request.body(reason, dry_run)),)* }
            }
        }
    };
}

operations! {
    commands: Switchover, Failover, Drain, Undrain, Pause, Resume, RestartInput, ResetDevice, ForgetDevice, ResetLogTime, Replace, Remove;
    others: Finalize, Configure, AdoptPartitions, StartDrill, TargetDrill, FinishDrill;
}

/// Finds an operation by its [`OperationKind::name`].
#[must_use]
pub fn route(name: &str) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.name() == name)
}

pub fn parse_partition(text: &str) -> Result<PartitionId, ParseIntError> {
    text.parse().map(PartitionId)
}

fn parse_slot(text: &str) -> Result<Slot, Infallible> {
    Ok(Slot(text.to_owned()))
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema, clap::Args)]
#[serde(default)]
#[group(required = true, multiple = false)]
pub struct Selection {
    /// Partition numbers.
    #[arg(value_name = "P", value_parser = parse_partition)]
    pub partitions: Vec<PartitionId>,
    /// All partitions that are active on this node.
    #[arg(long, value_name = "SLOT", value_parser = parse_slot)]
    pub node: Option<Slot>,
    /// All partitions.
    #[arg(long)]
    pub all: bool,
}

impl Selection {
    fn resolve(self) -> Result<PartitionSelector, String> {
        match (self.partitions.is_empty(), self.node, self.all) {
            (false, None, false) => Ok(PartitionSelector::Partitions(self.partitions)),
            (true, Some(slot), false) => Ok(PartitionSelector::Node(slot)),
            (true, None, true) => Ok(PartitionSelector::All),
            _ => Err("set exactly one of \"partitions\", \"node\" and \"all\"".to_owned()),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum InputEdge {
    /// At the oldest record of the topic.
    Start,
    /// After the newest record, skipping everything that is in the topic now.
    End,
}

impl From<InputEdge> for InputPosition {
    fn from(edge: InputEdge) -> Self {
        match edge {
            InputEdge::Start => Self::Start,
            InputEdge::End => Self::End,
        }
    }
}

/// Move partitions to other nodes. The old active keeps working until its successor is ready.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Switchover {
    #[serde(flatten)]
    #[command(flatten)]
    pub selection: Selection,
    /// The node that takes over. Default: the best candidate.
    #[arg(long, value_name = "SLOT", value_parser = parse_slot)]
    pub to: Option<Slot>,
    /// Allow a standby that is far behind. The output then pauses for longer.
    #[serde(default)]
    #[arg(long)]
    pub allow_cold: bool,
}

impl Request for Switchover {
    const PATH: &str = "/v1/switchover";
    const ROLE: TokenRole = TokenRole::Operate;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::Switchover { which: self.selection.resolve()?, to: self.to, allow_cold: self.allow_cold })
    }
}

/// Promote standbys without waiting for the old active, even during a pause. No data is lost.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Failover {
    #[serde(flatten)]
    #[command(flatten)]
    pub selection: Selection,
    /// The node that takes over. Default: the best candidate.
    #[arg(long, value_name = "SLOT", value_parser = parse_slot)]
    pub to: Option<Slot>,
    /// Allow a standby that is far behind. The output then pauses for longer.
    #[serde(default)]
    #[arg(long)]
    pub allow_cold: bool,
    /// Allow a node that has `node.nofailover` set.
    #[serde(default)]
    #[arg(long)]
    pub allow_nofailover: bool,
}

impl Request for Failover {
    const PATH: &str = "/v1/failover";
    const ROLE: TokenRole = TokenRole::Operate;
    const NEEDS_REASON: bool = true;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        let Self { selection, to, allow_cold, allow_nofailover } = self;
        Ok(OperationKind::Failover { which: selection.resolve()?, to, allow_cold, allow_nofailover })
    }
}

/// Move all actives off a node and assign it no new ones. Only one node can be drained at a time.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Drain {
    /// Name of the node.
    #[arg(value_parser = parse_slot)]
    pub slot: Slot,
    /// Also move the standbys, so that the node can be removed.
    #[serde(default)]
    #[arg(long)]
    pub evacuate: bool,
}

impl Request for Drain {
    const PATH: &str = "/v1/drain";
    const ROLE: TokenRole = TokenRole::Operate;
    const NEEDS_REASON: bool = true;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::Drain { slot: self.slot, evacuate: self.evacuate })
    }
}

/// End a drain, so that the node can run actives again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Undrain {
    /// Name of the node.
    #[arg(value_parser = parse_slot)]
    pub slot: Slot,
}

impl Request for Undrain {
    const PATH: &str = "/v1/undrain";
    const ROLE: TokenRole = TokenRole::Operate;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::Undrain { slot: self.slot })
    }
}

/// Suspend automatic failovers and rebalancing. The history records what would have happened.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Pause {
    /// Pause only this partition.
    #[arg(long, value_name = "P", value_parser = parse_partition)]
    pub partition: Option<PartitionId>,
    /// Length of the pause, at most 24h.
    #[serde(rename = "for")]
    #[schemars(with = "String")]
    #[arg(long = "for", value_name = "DURATION")]
    pub duration: Timespan,
}

impl Request for Pause {
    const PATH: &str = "/v1/pause";
    const ROLE: TokenRole = TokenRole::Operate;
    const NEEDS_REASON: bool = true;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::Pause { partition: self.partition, for_ms: self.duration.as_ms() })
    }
}

/// End a pause.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Resume {
    /// End the pause of this partition. Default: the pause of the whole cluster.
    #[arg(long, value_name = "P", value_parser = parse_partition)]
    pub partition: Option<PartitionId>,
}

impl Request for Resume {
    const PATH: &str = "/v1/resume";
    const ROLE: TokenRole = TokenRole::Operate;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::Resume { partition: self.partition })
    }
}

/// Restart partitions that stalled because unread input was deleted or the input topic was recreated.
///
/// Selecting a node or all partitions restarts only the stalled ones. The history records what was lost.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct RestartInput {
    #[serde(flatten)]
    #[command(flatten)]
    pub selection: Selection,
    /// Where the input resumes.
    #[arg(long, value_enum)]
    pub from: InputEdge,
}

impl Request for RestartInput {
    const PATH: &str = "/v1/restart-input";
    const ROLE: TokenRole = TokenRole::Operate;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::RestartInput { which: self.selection.resolve()?, from: self.from.into() })
    }
}

/// Declare a node's disk lost, so that an empty disk can take its slot at once. Refused while the node responds.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Replace {
    /// Name of the node.
    #[arg(value_parser = parse_slot)]
    pub slot: Slot,
}

impl Request for Replace {
    const PATH: &str = "/v1/replace";
    const ROLE: TokenRole = TokenRole::Operate;
    const NEEDS_REASON: bool = true;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::Replace { slot: self.slot })
    }
}

/// Let the readings of a device count again after its clock ran ahead. Discards its windows in the future.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct ResetDevice {
    /// Name of the device, as in the outputs.
    pub device: String,
    /// The event time to set the device back to, such as 2026-03-01T10:00:00Z. Windows that start later begin anew. Default: now.
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse)]
    pub time: Option<WallTime>,
}

impl Request for ResetDevice {
    const PATH: &str = "/v1/reset-device";
    const ROLE: TokenRole = TokenRole::Admin;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        check_length("device", &self.device)?;
        Ok(OperationKind::ResetDevice { device: self.device, time: self.time })
    }
}

/// Forget scrapped devices: clear their alarms, publish their open windows and remove their state.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct ForgetDevice {
    /// Name of a device, as in the outputs.
    #[arg(required = true)]
    pub device: Option<String>,
    /// Names of further devices. One request can have 1000 devices.
    #[serde(default)]
    pub devices: Vec<String>,
}

const FORGOTTEN_DEVICES_MAX: usize = 1000;
/// An older node would forget only the first device of a list.
const DEVICE_LIST_LEVEL: u32 = 10;

impl Request for ForgetDevice {
    const PATH: &str = "/v1/forget-device";
    const ROLE: TokenRole = TokenRole::Admin;

    fn resolve(self, view: &View) -> Result<OperationKind, String> {
        let mut devices = BTreeSet::from_iter(self.device.into_iter().chain(self.devices));
        devices.iter().try_for_each(|device| check_length("device", device))?;
        let count = devices.len();
        if count > FORGOTTEN_DEVICES_MAX {
            return Err(format!("{count} devices are too many. Repair: name {FORGOTTEN_DEVICES_MAX} at a time"));
        }
        if count > 1 && view.format_level < DEVICE_LIST_LEVEL {
            return Err(format!(
                "a list needs format level {DEVICE_LIST_LEVEL}. Repair: run hotspare upgrade finalize, or name one device at a time"
            ));
        }
        let device = devices.pop_first().ok_or("set \"device\" or \"devices\"")?;
        Ok(OperationKind::ForgetDevice { device, others: Vec::from_iter(devices) })
    }
}

/// Set log time back to now in each partition where a wrong clock has raised it. Windows in the future can open again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct ResetLogTime {}

impl Request for ResetLogTime {
    const PATH: &str = "/v1/reset-log-time";
    const ROLE: TokenRole = TokenRole::Admin;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::ResetLogTime)
    }
}

/// Permanently remove a dead or evacuated node. Its id is never reused.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Remove {
    /// Name of the node.
    #[arg(value_parser = parse_slot)]
    pub slot: Slot,
}

impl Request for Remove {
    const PATH: &str = "/v1/remove";
    const ROLE: TokenRole = TokenRole::Admin;
    const NEEDS_REASON: bool = true;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::Remove { slot: self.slot })
    }
}

/// Complete an upgrade. Afterwards, older versions cannot start in this cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, clap::Args)]
pub struct Finalize {
    /// The new format level. Default: the highest level that any node supports.
    #[arg(long, value_name = "N")]
    pub level: Option<u32>,
}

impl Request for Finalize {
    const PATH: &str = "/v1/upgrade/finalize";
    const ROLE: TokenRole = TokenRole::Admin;

    fn resolve(self, view: &View) -> Result<OperationKind, String> {
        let level = self.level.or_else(|| view.nodes.iter().filter_map(|node| node.format_level).max());
        Ok(OperationKind::Finalize { level: level.ok_or("no node has reported its format level yet; set \"level\"")? })
    }
}

/// Apply new settings to the running cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Configure {
    /// An object with the configuration tables `input`, `window` and `output`.
    pub settings: Value,
    /// Refuse the change unless the current settings have this `semantics_hash`.
    pub before: Option<String>,
}

impl Request for Configure {
    const PATH: &str = "/v1/configure";
    const ROLE: TokenRole = TokenRole::Admin;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::Configure { settings: self.settings.to_string(), before: self.before })
    }
}

/// Start consuming partitions or topics that were added to the input.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AdoptPartitions {
    /// The new number of partitions. Default: the number of input partitions.
    pub count: Option<u32>,
    /// With several input topics: what each partition reads, the existing ones first. Default: the numbering that the nodes propose.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<hotspare_types::InputPartition>,
}

impl Request for AdoptPartitions {
    const PATH: &str = "/v1/adopt-partitions";
    const ROLE: TokenRole = TokenRole::Admin;

    fn resolve(self, view: &View) -> Result<OperationKind, String> {
        let inputs = if self.inputs.is_empty() { view.proposed_inputs().to_vec() } else { self.inputs };
        let listed = u32::try_from(inputs.len()).ok().filter(|count| *count > 0);
        let count = self.count.or(listed).or(view.partitions_of_input);
        let count = count.ok_or("the partition count of the input is not known yet; set \"count\"")?;
        Ok(OperationKind::AdoptPartitions { count, inputs })
    }
}

/// Reserve the cluster for a drill. Repeat the request with the same Idempotency-Key to extend the reservation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StartDrill {
    /// The names of the scenarios.
    pub scenarios: Vec<String>,
    /// Length of the reservation, at most 15m.
    #[serde(rename = "for")]
    #[schemars(with = "String")]
    pub duration: Timespan,
}

impl Request for StartDrill {
    const PATH: &str = "/v1/drill";
    const ROLE: TokenRole = TokenRole::Operate;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        if self.scenarios.is_empty() {
            return Err("\"scenarios\" must not be empty".to_owned());
        }
        Ok(OperationKind::Drill { scenarios: self.scenarios, for_ms: self.duration.as_ms() })
    }
}

/// Name the nodes that a drill is about to fail. The history marks their failovers, and alerts leave those out.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TargetDrill {
    pub drill: OperationId,
    /// Replaces the nodes of the previous request.
    #[serde(default)]
    pub slots: Vec<Slot>,
}

impl Request for TargetDrill {
    const PATH: &str = "/v1/drill/target";
    const ROLE: TokenRole = TokenRole::Operate;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        Ok(OperationKind::TargetDrill { drill: self.drill, slots: self.slots })
    }
}

/// End a drill and record its result.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FinishDrill {
    pub drill: OperationId,
    /// The verdict of each scenario.
    #[serde(default)]
    pub verdicts: BTreeMap<String, Verdict>,
    /// A summary of at most 1000 characters.
    #[serde(default)]
    pub detail: String,
}

impl Request for FinishDrill {
    const PATH: &str = "/v1/drill/finish";
    const ROLE: TokenRole = TokenRole::Operate;

    fn resolve(self, _: &View) -> Result<OperationKind, String> {
        check_length("detail", &self.detail)?;
        Ok(OperationKind::FinishDrill { drill: self.drill, verdicts: self.verdicts, detail: self.detail })
    }
}

/// The leader has accepted an operation. `/v1/operations/{id}` reports its progress.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AcceptedResponse {
    pub operation: OperationId,
}

// The requests below address one node. They do not pass through Raft and have no dry run.

/// Make a node inject a fault into itself during a drill.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Inject {
    pub drill: OperationId,
    pub slot: Slot,
    pub fault: Fault,
}

impl Inject {
    pub const PATH: &str = "/v1/drill/inject";
    pub const ROLE: TokenRole = TokenRole::Operate;
}

/// Has a node send a test event to each of its receivers, and returns their names. Needs `drill.enabled`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SendTest {
    /// Any other node responds with 503.
    pub slot: Slot,
}

impl SendTest {
    pub const PATH: &str = "/v1/drill/send-test";
    pub const ROLE: TokenRole = TokenRole::Operate;
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InjectResponse {
    /// The fault starts this many milliseconds after the response.
    pub in_ms: u64,
}

/// Let a removed node rejoin under a new id. Send this request to the removed node itself.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub struct Join {
    /// Confirm that the node's old state is no longer needed.
    #[arg(long = "yes")]
    pub discard_state: bool,
}

impl Join {
    pub const PATH: &str = "/v1/join";
    pub const ROLE: TokenRole = TokenRole::Admin;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JoinResponse {
    /// The folder on the node that now holds its old identity and Raft log.
    pub aside: String,
}

#[cfg(test)]
mod tests;
