//! `/v1/devices`: reads and changes the device table. Every node does that itself, so neither needs the Raft leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt as _;
use hotspare_api::devices::{DeviceList, ROLE, RemoveRow, RowDoc, SetCells, newest_copy, versions_in_force};
use hotspare_api::openapi;
use hotspare_api::operations::TokenRole;
use hotspare_cluster_core::view::View;
use hotspare_device_table::{ChangeError, ChangeRequest, Edit, TableReader, to_csv, to_csv_for_edit};
use hotspare_types::sensors::device_table::{ChangeResult, TABLE_BYTES_MAX, TableChange};
use hotspare_windows::devices::{DeviceTable, Schema};
use hotspare_windows::settings::Settings;
use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::spawn_blocking;

use super::Shared;
use super::auth::token_hash;
use super::connection::Caller;
use super::error::HttpError;
use super::operations::parse_json;
use super::query::Parameters;
use crate::device_table::NodeTable;
use crate::device_table::census::{Census, Detail};

/// How long a request waits for this node to load a version that others have.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A file does not wait longer than this for the list of the reporting devices.
const CENSUS_TIMEOUT: Duration = Duration::from_secs(20);
const REASON_BYTES_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Turns {
    upload: Mutex<()>,
    listing: Arc<Mutex<()>>,
}

fn unavailable(detail: impl ToString) -> HttpError {
    HttpError::unavailable("unavailable", detail.to_string())
}

/// The settings are `None` if only a replica knows the columns.
async fn table_of(shared: &Shared) -> Result<(&NodeTable, Arc<Schema>, Option<Arc<Settings>>), HttpError> {
    let absent = || {
        HttpError::refused(
            "the cluster has no device table. Repair: add [devices] to the configuration, and run hotspare config apply",
        )
    };
    let table = shared.source.device_table().ok_or_else(absent)?;
    // The changelog is never behind a `config apply` that has ended, but a standby can be.
    let settings = shared.source.settings().await;
    let schema = match &settings {
        Some(settings) => settings.devices().cloned().ok_or_else(absent)?,
        None => table.schema().ok_or_else(|| unavailable("this node cannot read the cluster's settings"))?,
    };
    Ok((table, schema, settings))
}

/// Fails instead of returning a table that is known to be replaced.
async fn newest(table: &NodeTable, view: &View) -> Result<DeviceTable, HttpError> {
    let copied = newest_copy(view).map(|copy| copy.version);
    let wanted = versions_in_force(view).into_iter().flatten().chain(copied).max().unwrap_or(0);
    let begin = Instant::now();
    table.service.start();
    while begin.elapsed() < LOAD_TIMEOUT {
        if let Some(found) = table.newest()
            && found.id.version >= wanted
        {
            return Ok(found);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    let cause =
        table.service.failure().unwrap_or_else(|| "it is being loaded, or lost; see hotspare status".to_owned());
    Err(unavailable(format!("this node lacks the newest device table: {cause}")))
}

/// Keeps the turn until the work has ended, even if the client leaves.
async fn compute<T: Send + 'static>(
    turn: OwnedMutexGuard<()>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, HttpError> {
    let (result, _turn) =
        spawn_blocking(|| (work(), turn)).await.map_err(|error| HttpError::internal(error.to_string()))?;
    Ok(result)
}

/// For the history, oldest first.
pub(super) async fn changes(shared: &Shared, view: &View) -> Vec<TableChange> {
    let Some(table) = shared.source.device_table() else { return Vec::new() };
    if newest_copy(view).is_none() {
        return Vec::new();
    }
    if table.service.failure().is_none() {
        // An older list is better than none.
        newest(table, view).await.ok();
    }
    table.service.catalog().unwrap_or_default().seals.iter().map(|seal| seal.change.clone()).collect()
}

pub(super) async fn export(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Response, HttpError> {
    let parameters = Parameters::of(&uri)?.only(openapi::EXPORT)?;
    let version: Option<u64> = parameters.parse("version", "its number")?;
    let is_for_edit = parameters.flag("for_edit");
    let to_csv = if is_for_edit { to_csv_for_edit } else { to_csv };
    let (table, schema, _) = table_of(&shared).await?;
    let newest = newest(table, &shared.source.view()).await?;
    let log = shared.source.log();
    let write = move || {
        let version = version.unwrap_or(newest.id.version);
        if version == newest.id.version {
            return Ok(to_csv(&newest, &schema));
        }
        let log = log.ok_or_else(|| unavailable("this node cannot reach Kafka"))?;
        match TableReader::new(&*log).version(Some(version)).map_err(unavailable)? {
            Some(older) => Ok(to_csv(&older, &schema)),
            None => Err(HttpError::not_found(format!(
                "there is no version {version}: the newest is {}, and a replaced one is kept for 8 days",
                newest.id.version
            ))),
        }
    };
    let text = compute(Arc::clone(&shared.turns.listing).lock_owned().await, write).await??;
    Ok(([(header::CONTENT_TYPE, "text/csv; charset=utf-8")], text).into_response())
}

pub(super) async fn row(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Json<RowDoc>, HttpError> {
    let parameters = Parameters::of(&uri)?.only(openapi::ROW)?;
    let device = parameters.text("device").ok_or_else(|| HttpError::bad_request("parameter \"device\" is required"))?;
    let (table, schema, _) = table_of(&shared).await?;
    let table = newest(table, &shared.source.view()).await?;
    let row = table.row(device);
    Ok(Json(RowDoc {
        device: device.to_owned(),
        version: table.id.version,
        listed: row.is_listed(),
        cells: schema.columns.iter().map(|column| (column.name.clone(), json!(row.value(column)))).collect(),
        defaults: schema
            .columns
            .iter()
            .filter(|column| row.cell(column).is_none())
            .map(|column| column.name.clone())
            .collect(),
    }))
}

pub(super) async fn missing(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Json<DeviceList>, HttpError> {
    list(&shared, &uri, Detail::Hashes).await.map(Json)
}

pub(super) async fn unlisted(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Json<DeviceList>, HttpError> {
    list(&shared, &uri, Detail::Names(token_hash(&headers))).await.map(Json)
}

/// Lists the unlisted devices if the census has their names, and else the missing ones.
async fn list(shared: &Shared, uri: &Uri, detail: Detail) -> Result<DeviceList, HttpError> {
    let limit = Parameters::of(uri)?.only(openapi::DEVICE_LIST)?.parse("limit", "a number")?.unwrap_or(usize::MAX);
    let table = newest(table_of(shared).await?.0, &shared.source.view()).await?;
    let turn = Arc::clone(&shared.turns.listing).lock_owned().await;
    let census =
        shared.source.census(detail).await.ok_or_else(|| unavailable("this node does not know the partitions yet"))?;
    let select = move || {
        let mut names: Vec<_> = match detail {
            Detail::Hashes => census.missing(&table).collect(),
            Detail::Names(_) => {
                census.unlisted.iter().map(String::as_str).filter(|device| !table.row(device).is_listed()).collect()
            }
        };
        names.sort_unstable();
        DeviceList {
            version: table.id.version,
            count: census.unknown.is_empty().then_some(names.len() as u64),
            devices: names.into_iter().take(limit).map(str::to_owned).collect(),
            unknown_partitions: census.unknown,
        }
    };
    compute(turn, select).await
}

async fn authorize<'a>(
    shared: &'a Shared,
    caller: &Caller,
    headers: &HeaderMap,
    parameters: &Parameters,
) -> Result<(&'a NodeTable, ChangeRequest), HttpError> {
    let is_dry_run = parameters.flag("dry_run");
    let by = shared.auth.check(headers, Some(caller.from), if is_dry_run { TokenRole::Read } else { ROLE })?;
    let reason = parameters.text("reason").unwrap_or_default().to_owned();
    if reason.len() > REASON_BYTES_MAX {
        return Err(HttpError::bad_request(format!(
            "the reason has {} bytes; shorten it to {REASON_BYTES_MAX}",
            reason.len()
        )));
    }
    let (table, schema, settings) = table_of(shared).await?;
    let rules = settings.map(|settings| settings.table_use());
    let request = table.request(&shared.source.view(), schema, by);
    Ok((table, ChangeRequest { reason, rules, is_dry_run, is_immediate: parameters.flag("now"), ..request }))
}

async fn change(table: &NodeTable, request: ChangeRequest, edit: Edit) -> Result<Json<ChangeResult>, HttpError> {
    match table.service.change(request, edit).await {
        Ok(result) => Ok(Json(result)),
        Err(ChangeError::Refused(why)) => Err(HttpError::refused(why)),
        Err(error) => Err(unavailable(error)),
    }
}

pub(super) async fn apply(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    uri: Uri,
    body: Body,
) -> Result<Json<ChangeResult>, HttpError> {
    let parameters = Parameters::of(&uri)?.only(openapi::APPLY_FILE)?;
    let remove = parameters.parse("remove", "the number of rows")?;
    let (table, request) = authorize(&shared, &caller, &headers, &parameters).await?;
    let _turn = shared.turns.upload.lock().await;
    let bytes = read_file(body).await?;
    let census = tokio::time::timeout(CENSUS_TIMEOUT, shared.source.census(Detail::Names(token_hash(&headers)))).await;
    let fleet = census.ok().flatten().and_then(Census::into_fleet);
    change(
        table,
        ChangeRequest { fleet, is_strict: parameters.flag("strict"), ..request },
        Edit::File { bytes, remove },
    )
    .await
}

async fn read_file(body: Body) -> Result<Vec<u8>, HttpError> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    while announced.max(bytes.len()) <= TABLE_BYTES_MAX {
        let Some(chunk) = chunks.next().await else { return Ok(bytes) };
        bytes.reserve(announced.saturating_sub(bytes.len()));
        bytes.extend_from_slice(
            &chunk.map_err(|error| HttpError::bad_request(format!("cannot read the file: {error}")))?,
        );
    }
    Err(HttpError::new(
        "body_too_large",
        StatusCode::PAYLOAD_TOO_LARGE,
        format!("the file exceeds the limit of {} MiB", TABLE_BYTES_MAX >> 20),
    ))
}

pub(super) async fn set(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    uri: Uri,
    body: Bytes,
) -> Result<Json<ChangeResult>, HttpError> {
    let (table, request) =
        authorize(&shared, &caller, &headers, &Parameters::of(&uri)?.only(openapi::CHANGE_ROW)?).await?;
    let SetCells { device, cells } = parse_json(&headers, &body)?;
    let text = |value| match value {
        Value::Null => String::new(),
        Value::String(text) => text,
        other => other.to_string(),
    };
    change(
        table,
        request,
        Edit::Cells { device, cells: cells.into_iter().map(|(column, value)| (column, text(value))).collect() },
    )
    .await
}

pub(super) async fn remove(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    uri: Uri,
    body: Bytes,
) -> Result<Json<ChangeResult>, HttpError> {
    let (table, request) =
        authorize(&shared, &caller, &headers, &Parameters::of(&uri)?.only(openapi::CHANGE_ROW)?).await?;
    let RemoveRow { device } = parse_json(&headers, &body)?;
    change(table, request, Edit::Removal { device }).await
}
