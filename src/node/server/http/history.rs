//! `/v1/history`: outages, failovers, switchovers, incidents, standstills and changes of settings.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::Uri;
use hotspare_api::openapi;
use hotspare_api::responses::{HistoryDoc, HistoryEntry};
use hotspare_api::status::ongoing_outage;
use hotspare_cluster_core::history::{EventKind, Outage};
use hotspare_cluster_core::operation::OperationKind;
use hotspare_cluster_core::quorum::has_quorum;
use hotspare_types::{PartitionId, WallTime};

use super::Shared;
use super::error::HttpError;
use super::query::Parameters;

const EVENTS_DEFAULT: usize = 100;
const EVENTS_MAX: usize = 1000;

pub(super) async fn history(
    State(shared): State<Arc<Shared>>,
    uri: Uri,
) -> Result<Json<HistoryDoc<HistoryEntry>>, HttpError> {
    let parameters = Parameters::of(&uri)?.only(openapi::HISTORY)?;
    let partition = parameters.parse("partition", "its number, from 0")?.map(PartitionId);
    let before: Option<u64> = parameters.parse("before", "the number of an event")?;
    let limit = parameters.parse("limit", "a number from 1 to 1000")?.unwrap_or(EVENTS_DEFAULT);
    if !(1..=EVENTS_MAX).contains(&limit) {
        return Err(HttpError::bad_request(format!(
            "parameter \"limit\" is {limit}; write a number from 1 to {EVENTS_MAX}"
        )));
    }
    let name = parameters.text("kind");
    let without_events = matches!(name, Some("incident" | "standstill" | "outage" | "operation"));
    let kind = match name {
        Some(name) if !without_events => Some(parse_kind(name)?),
        _ => None,
    };
    // Only events have a sequence number to page by, so the other lists are on the first page.
    let includes = |list| before.is_none() && name.is_none_or(|name| name == list);
    let mut events = shared.source.history();
    let mut standstills = shared.source.standstills();
    let mut outages = Outage::all(&events, &standstills);
    outages.retain(|outage| {
        (includes("outage") || includes(outage.kind.name()))
            && partition.is_none_or(|partition| outage.partitions.contains(&partition))
    });
    let outages = outages.into_iter().rev().take(limit).collect();
    let mut operations = if includes("operation") { shared.source.operations() } else { Vec::new() };
    operations.retain(|operation| is_in_history(&operation.kind));
    let operations = operations.into_iter().rev().take(limit).collect();
    standstills.retain(|standstill| {
        includes("standstill") && partition.is_none_or(|partition| standstill.partitions.contains(&partition))
    });
    let standstills = standstills.into_iter().rev().take(limit).collect();
    let mut incidents = if includes("incident") { shared.source.incidents() } else { Vec::new() };
    incidents.retain(|incident| partition.is_none_or(|partition| incident.partition == partition));
    let incidents = incidents.into_iter().rev().take(limit).collect();
    events.retain(|event| {
        !without_events
            && partition.is_none_or(|partition| event.partition == partition)
            && kind.is_none_or(|kind| event.kind == kind)
            && before.is_none_or(|before| event.seq < before)
    });
    let newest = events.into_iter().rev().take(limit);
    let view = shared.source.view();
    let ongoing = ongoing_outage(&view, WallTime(jiff::Timestamp::now().as_millisecond()));
    Ok(Json(HistoryDoc {
        has_quorum: Some(has_quorum(&view)),
        ongoing_outage: ongoing
            .filter(|ongoing| partition.is_none_or(|partition| ongoing.partitions.contains(&partition))),
        events: newest.map(HistoryEntry::from).collect(),
        incidents,
        standstills,
        outages,
        operations,
        device_changes: if includes("operation") {
            super::devices::changes(&shared, &view, limit).await
        } else {
            Vec::new()
        },
    }))
}

fn is_in_history(kind: &OperationKind) -> bool {
    matches!(
        kind,
        OperationKind::Configure { .. }
            | OperationKind::AdoptPartitions { .. }
            | OperationKind::Finalize { .. }
            | OperationKind::ForgetDevice { .. }
            | OperationKind::ReleaseDevices { .. }
    )
}

fn parse_kind(name: &str) -> Result<EventKind, HttpError> {
    match name {
        "initial" => Ok(EventKind::Initial),
        "failover" => Ok(EventKind::Failover),
        "switchover" => Ok(EventKind::Switchover),
        _ => Err(HttpError::bad_request(format!(
            "parameter \"kind\" is \"{name}\"; write outage, initial, failover, switchover, incident, standstill or operation"
        ))),
    }
}
