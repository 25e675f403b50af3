//! `/v1/history`: outages, failovers, switchovers, incidents, standstills and operations.

mod cursor;

use std::io::Write as _;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use hotspare_api::openapi;
use hotspare_api::responses::{HistoryDoc, HistoryEntry, OperationEntry};
use hotspare_api::status::ongoing_outage;
use hotspare_cluster_core::history::{EventKind, Outage};
use hotspare_cluster_core::operation::OperationKind;
use hotspare_cluster_core::quorum::has_quorum;
use hotspare_types::{PartitionId, WallTime};

use self::cursor::Cursor;
use super::Shared;
use super::error::HttpError;
use super::query::Parameters;

const EVENTS_DEFAULT: usize = 100;
const EVENTS_MAX: usize = 1000;

type Page = HistoryDoc<HistoryEntry, OperationEntry>;

/// A page has up to a megabyte of similar entries, and the status page reads it after each change. So it is compressed.
pub(super) async fn history(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, HttpError> {
    let page = page(&shared, &uri).await?;
    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if !accepted.split(',').any(|coding| coding.trim() == "gzip") {
        return Ok(Json(page).into_response());
    }
    let body = tokio::task::spawn_blocking(move || compress(&page)).await.map_err(std::io::Error::other).flatten();
    let body = body.map_err(|error| HttpError::internal(error.to_string()))?;
    Ok(([(header::CONTENT_TYPE, "application/json"), (header::CONTENT_ENCODING, "gzip")], body).into_response())
}

fn compress(page: &Page) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&serde_json::to_vec(page)?)?;
    encoder.finish()
}

async fn page(shared: &Shared, uri: &Uri) -> Result<Page, HttpError> {
    let parameters = Parameters::of(uri)?.only(openapi::HISTORY)?;
    let partition = parameters.parse("partition", "its number, from 0")?.map(PartitionId);
    let before = parameters.parse("before", "the number of an event")?.map(Cursor::events_before);
    let cursor = parameters.parse("cursor", "the value of \"next\" on the previous page")?;
    let mut cursor: Cursor = cursor.or(before).unwrap_or_default();
    let limit = parameters.parse("limit", "a number from 1 to 1000")?.unwrap_or(EVENTS_DEFAULT);
    if !(1..=EVENTS_MAX).contains(&limit) {
        return Err(HttpError::bad_request(format!(
            "parameter \"limit\" is {limit}; write a number from 1 to {EVENTS_MAX}"
        )));
    }
    let name = parameters.text("kind");
    let without_events = matches!(name, Some("incident" | "standstill" | "outage" | "operation" | "drill"));
    let kind = match name {
        Some(name) if !without_events => Some(parse_kind(name)?),
        _ => None,
    };
    let includes = |list| before.is_none() && name.is_none_or(|name| name == list);
    let view = shared.source.view();

    // Copying the events and deriving the outages is most of the work, and three kinds need neither.
    let needs_events = !matches!(name, Some("incident" | "operation" | "drill"));
    let mut events = if needs_events { shared.source.history() } else { Vec::new() };
    let mut standstills = if needs_events { shared.source.standstills() } else { Vec::new() };
    let mut outages = Outage::all(&events, &standstills);
    outages.retain(|outage| {
        (includes("outage") || includes(outage.kind.name()))
            && partition.is_none_or(|partition| outage.partitions.contains(&partition))
    });
    standstills.retain(|standstill| {
        includes("standstill") && partition.is_none_or(|partition| standstill.partitions.contains(&partition))
    });
    events.retain(|event| {
        !without_events
            && partition.is_none_or(|partition| event.partition == partition)
            && kind.is_none_or(|kind| event.kind == kind)
    });
    let mut incidents = if includes("incident") { shared.source.incidents() } else { Vec::new() };
    incidents.retain(|incident| partition.is_none_or(|partition| incident.partition == partition));
    let only_drills = name == Some("drill");
    let mut operations = if includes("operation") || only_drills { shared.source.operations() } else { Vec::new() };
    operations.retain(|operation| !only_drills || matches!(operation.kind, OperationKind::Drill { .. }));
    operations.retain(|operation| partition.is_none_or(|partition| operation.affects(partition)));
    let device_changes = if includes("operation") { super::devices::changes(shared, &view).await } else { Vec::new() };

    // It is read after the lists, so that it covers what was dropped meanwhile.
    let mut complete_since = shared.source.complete_since();
    if let Some(oldest) = device_changes.first().filter(|oldest| oldest.version > 1) {
        complete_since.devices = complete_since.devices.into_iter().chain([oldest.at]).max();
    }
    let events = cursor.events.take_by_number(events, limit, |event| event.seq);
    let incidents = cursor.incidents.take_by_time(incidents, limit, |incident| incident.at);
    let standstills = cursor.standstills.take_by_time(standstills, limit, |standstill| standstill.at);
    let outages = cursor.outages.take_by_time(outages, limit, |outage| outage.at);
    let operations = cursor.operations.take_by_number(operations, limit, |operation| operation.id.0);
    let device_changes = cursor.device_changes.take_by_number(device_changes, limit, |change| change.version);
    let ongoing = ongoing_outage(&view, WallTime(jiff::Timestamp::now().as_millisecond()));
    Ok(HistoryDoc {
        has_quorum: Some(has_quorum(&view)),
        ongoing_outage: ongoing
            .filter(|ongoing| partition.is_none_or(|partition| ongoing.partitions.contains(&partition))),
        events: events.into_iter().map(HistoryEntry::from).collect(),
        incidents,
        standstills,
        outages,
        operations: operations.into_iter().map(OperationEntry::from).collect(),
        device_changes,
        complete_since,
        next: cursor.encode(),
    })
}

fn parse_kind(name: &str) -> Result<EventKind, HttpError> {
    match name {
        "initial" => Ok(EventKind::Initial),
        "failover" => Ok(EventKind::Failover),
        "switchover" => Ok(EventKind::Switchover),
        _ => Err(HttpError::bad_request(format!(
            "parameter \"kind\" is \"{name}\"; write outage, initial, failover, switchover, incident, standstill, operation or drill"
        ))),
    }
}
