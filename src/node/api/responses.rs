//! The response bodies other than the status document.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_cluster_core::history::{CompleteSince, HistoryEvent, Incident, Outage, Standstill};
use hotspare_cluster_core::operation::{Operation, PartitionPreflight};
use hotspare_types::sensors::device_table::TableChange;
use hotspare_types::{Epoch, Offset, PartitionId, Role, Slot};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::document::{Check, NodeDoc, OngoingOutage, PartitionDoc};

/// An error response (RFC 9457).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErrorDoc {
    /// A stable name for the kind of error, such as `refused` or `no_leader`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The HTTP status.
    pub status: u16,
    /// What went wrong and how to fix it.
    pub detail: String,
    /// The failed checks of a health probe.
    #[serde(skip_serializing_if = "Vec::is_empty", skip_deserializing)]
    pub checks: Vec<Check>,
    /// For a refused operation, the nodes that were considered as the successor for each partition.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionPreflight>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct NodeList {
    pub nodes: Vec<NodeDoc>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct PartitionList {
    pub partitions: Vec<PartitionDoc>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OperationList {
    /// Whether the responding node knows of a Raft quorum. Without one, the list may be out of date.
    #[serde(default)]
    pub has_quorum: Option<bool>,
    pub operations: Vec<Operation>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct CanStopDoc {
    pub can_stop: bool,
    pub slots: Vec<Slot>,
}

/// A page of the history, newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HistoryDoc<E = HistoryEvent, O = Operation> {
    /// Whether the responding node knows of a Raft quorum. Without one, the history may be out of date.
    #[serde(default)]
    pub has_quorum: Option<bool>,
    /// The outage that goes on now. `outages` may hold its first part.
    #[serde(default)]
    pub ongoing_outage: Option<OngoingOutage>,
    pub events: Vec<E>,
    #[serde(default)]
    pub incidents: Vec<Incident>,
    /// The periods in which partitions stood still.
    #[serde(default)]
    pub standstills: Vec<Standstill>,
    /// The downtime that the events and standstills add up to, one entry for each fault.
    #[serde(default)]
    pub outages: Vec<Outage>,
    /// What operators and the cluster have changed, and the drills.
    #[serde(default = "Vec::<O>::new")]
    pub operations: Vec<O>,
    /// The changes of the device table, which count as operations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub device_changes: Vec<TableChange>,
    #[serde(default)]
    pub complete_since: CompleteSince,
    /// The `cursor` of the next page, which continues all lists. Null on the last page.
    #[serde(default)]
    pub next: Option<String>,
}

/// An operation in the history. A `forget-device` has only the steps of the partitions that had one of its devices.
#[derive(Debug, Serialize, JsonSchema)]
pub struct OperationEntry {
    #[serde(flatten)]
    operation: Operation,
    /// One line that says what was requested, and for what.
    summary: String,
    /// The state, with the detail if that adds to the summary.
    outcome: String,
}

impl From<Operation> for OperationEntry {
    fn from(mut operation: Operation) -> Self {
        operation.steps = operation.steps_with_effect().into_iter().cloned().collect();
        Self { summary: operation.summary(), outcome: operation.outcome(), operation }
    }
}

/// A failover, a switchover or the first promotion of a partition.
#[derive(Debug, Serialize, JsonSchema)]
pub struct HistoryEntry {
    #[serde(flatten)]
    event: HistoryEvent,
    /// The cause of the event: its `reason`, or a more specific cause if one is known.
    cause: &'static str,
}

impl From<HistoryEvent> for HistoryEntry {
    fn from(event: HistoryEvent) -> Self {
        Self { cause: event.cause(), event }
    }
}

/// The fields that every window has in the JSON output format. Configured aggregates add further fields.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct WindowDoc {
    pub device: String,
    pub metric: String,
    /// The input topic, if the cluster has several. `partition` is then a partition of that topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The name of the window definition, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    pub partition: PartitionId,
    pub window_start_ms: i64,
    pub window_end_ms: i64,
    pub count: u64,
    pub mean: Option<f64>,
    pub min: f64,
    pub max: f64,
    pub last: f64,
    pub last_ms: i64,
    /// The increase of a counter. It is provisional unless the window is final.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub increase: Option<f64>,
    #[serde(rename = "final")]
    pub is_final: bool,
}

/// The response of `/v1/windows`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct WindowsDoc {
    /// Whether all requested partitions are included.
    pub complete: bool,
    /// The requested partitions that no replica could serve.
    pub missing: Vec<PartitionId>,
    /// Always empty.
    pub elsewhere: Vec<String>,
    /// The `cursor` of the next page, or null on the last page.
    pub next: Option<String>,
    /// The windows, by partition.
    pub partitions: Vec<PartitionWindows>,
}

/// The open windows of a partition.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PartitionWindows {
    pub partition: PartitionId,
    /// Open windows in the JSON output format, with `"final":false`.
    #[schemars(with = "Vec<WindowDoc>")]
    pub windows: Vec<Box<RawValue>>,
    /// The last closed windows of the same series, if requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<WindowDoc>")]
    pub closed: Vec<Box<RawValue>>,
    /// Whether older closed windows may be missing, because the search has failed or reached its limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub closed_is_cut: bool,
    pub as_of: AsOf,
}

/// An event of the alarm topic.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlarmDoc {
    /// The same in a `raised` event and its `cleared` event.
    pub id: String,
    /// The name of the rule.
    pub alarm: String,
    /// `raised` or `cleared`.
    pub state: String,
    pub reason: String,
    pub device: String,
    /// Null for an alarm of a whole device.
    pub metric: Option<String>,
    /// The input topic, if the cluster has several. `partition` is then a partition of that topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    pub partition: PartitionId,
    pub time_ms: i64,
    /// When the condition or the silence began.
    pub since_ms: i64,
    pub raised_ms: i64,
    pub value: Option<f64>,
    /// The values that the rule has read as `latest`, by metric.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub latest: BTreeMap<String, f64>,
    /// The labels of the input and of the rule.
    pub labels: BTreeMap<String, Option<String>>,
    /// The labels of the `raised` event, if they differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raised_labels: Option<BTreeMap<String, Option<String>>>,
    /// In a `raised` event, the cells of the device table that the rule has read.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub row: BTreeMap<String, serde_json::Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// Whether the event comes from records that are older than the cluster's start on their topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub history: bool,
}

impl AlarmDoc {
    /// The values of `latest`, such as `flow=0.2 valve=1`.
    #[must_use]
    pub fn latest_text(&self) -> Option<String> {
        self.latest
            .iter()
            .map(|(metric, value)| format!("{metric}={value}"))
            .reduce(|all, next| format!("{all} {next}"))
    }
}

/// The response of `/v1/alarms`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlarmsDoc {
    /// Whether all requested partitions are included.
    pub complete: bool,
    /// The requested partitions that no replica could serve.
    pub missing: Vec<PartitionId>,
    /// Always empty.
    pub elsewhere: Vec<String>,
    /// The `cursor` of the next page, or null on the last page.
    pub next: Option<String>,
    /// The page includes everything that was committed at least this many milliseconds ago.
    #[serde(default)]
    pub age_ms: Option<u64>,
    /// With `newest`: the number of matching alarms by rule.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counts: BTreeMap<String, u64>,
    /// With `newest`: the current rules by name, including those without an open alarm.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rules: BTreeMap<String, RuleDoc>,
    /// The `raised` event of each open alarm.
    #[schemars(with = "Vec<AlarmDoc>")]
    pub alarms: Vec<Box<RawValue>>,
}

/// An alarm rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleDoc {
    /// When the rule raises and clears, for people.
    pub condition: String,
    /// The names of the labels that its alarms have.
    pub labels: BTreeSet<String>,
}

/// The response of `/v1/outputs` and `/v1/alarm-events`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordsDoc {
    /// Committed records, in order for each device.
    pub records: Vec<RecordDoc>,
    /// The `cursor` of the next request, which may go to any node.
    pub next: String,
    /// Whether all partitions were read to their end.
    pub is_at_end: bool,
}

/// A record of the output topic or the alarm topic.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordDoc {
    pub device: String,
    /// The record as it was published: a JSON object, or a string in the `influx` format.
    #[schemars(with = "serde_json::Value")]
    pub value: Box<RawValue>,
}

impl RecordDoc {
    #[must_use]
    pub fn new(key: &[u8], value: &[u8]) -> Self {
        let quoted = || serde_json::value::to_raw_value(&String::from_utf8_lossy(value)).unwrap_or_default();
        let value = serde_json::from_slice(value).unwrap_or_else(|_| quoted());
        Self { device: String::from_utf8_lossy(key).into_owned(), value }
    }

    /// The text that was published.
    #[must_use]
    pub fn text(&self) -> String {
        serde_json::from_str(self.value.get()).unwrap_or_else(|_| self.value.get().to_owned())
    }
}

/// The commit that a query result reflects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AsOf {
    /// The node of the queried replica.
    pub slot: Slot,
    /// The role of the queried replica.
    pub role: Role,
    /// The epoch of the last included commit, or 0 before the first commit.
    pub epoch: Epoch,
    /// The number of the last included commit.
    pub commit: u64,
    /// The offset of the first input record that is not included.
    pub offset: Offset,
    /// The number of committed changelog records known to be missing from the result.
    pub lag_records: u64,
    /// The result includes everything that was committed at least this many milliseconds ago.
    pub age_ms: u64,
}
