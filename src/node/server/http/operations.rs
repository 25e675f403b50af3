//! The handlers for operations. They authorize and validate requests; the Raft leader decides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, Path, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use hotspare_api::openapi;
use hotspare_api::operations::{self, AcceptedResponse, Body, Inject, InjectResponse, Join, JoinResponse, Route};
use hotspare_api::responses::{CanStopDoc, OperationList};
use hotspare_cluster_agent::JoinError;
use hotspare_cluster_core::operation::{Operation, OperationKind, OperationRequest, OperationResponse, TokenHash};
use hotspare_types::units::Timespan;
use hotspare_types::{OperationId, Slot};
use hotspare_windows::settings::{RULES_FORMAT_LEVEL, Settings};
use serde::de::DeserializeOwned;

use super::Shared;
use super::access;
use super::auth::token_hash;
use super::connection::Caller;
use super::error::HttpError;
use super::query::Parameters;

const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn start(
    route: &'static Route,
    State(shared): State<Arc<Shared>>,
    ConnectInfo(Caller { from, .. }): ConnectInfo<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, HttpError> {
    let body = parse_json::<Body>(&headers, &body);
    let by = match &body {
        Ok(body) if body.dry_run && shared.options.is_read_open() => String::new(),
        Ok(body) if body.dry_run => access::check_reader(&shared, token_hash(&headers), Some(from))?,
        _ => shared.auth.check(&headers, Some(from), route.role)?,
    };
    let request = resolve(&shared, route, body?).await?;
    let request_id = headers.get("idempotency-key").map(|id| id.to_str().unwrap_or_default().trim().to_owned());
    if request_id.as_ref().is_some_and(|id| id.is_empty() || id.len() > 200) {
        return Err(HttpError::bad_request("Idempotency-Key must have 1 to 200 visible characters"));
    }
    let changes = changed_settings(&shared, &request).await.unwrap_or_default();
    submit(&shared, OperationRequest { by, request_id, changes, ..request }, token_hash(&headers)).await
}

/// Describes each setting that the request changes, for the history.
async fn changed_settings(shared: &Shared, request: &OperationRequest) -> Option<Vec<String>> {
    let OperationKind::Configure { settings, .. } = &request.kind else { return None };
    let new = Arc::new(Settings::from_json(settings.parse().ok()?).ok()?).without_window_defaults();
    let value = |value: Option<String>| value.unwrap_or_else(|| "unset".to_owned());
    let differences = shared.source.settings().await?.differences(&new).into_iter();
    Some(differences.map(|it| format!("{}: {} → {}", it.key, value(it.one), value(it.other))).collect())
}

pub(super) async fn preflight(
    State(shared): State<Arc<Shared>>,
    Path(name): Path<String>,
    uri: Uri,
) -> Result<Response, HttpError> {
    let route =
        operations::route(&name).ok_or_else(|| HttpError::not_found(format!("unknown operation \"{name}\"")))?;
    let body = route.preflight_body(&Parameters::of(&uri)?.0).map_err(HttpError::bad_request)?;
    submit(&shared, resolve(&shared, route, body).await?, None).await
}

/// Calls [`Route::resolve`], then checks that this node allows a requested drill and that submitted settings are valid.
async fn resolve(shared: &Shared, route: &Route, body: Body) -> Result<OperationRequest, HttpError> {
    let mut kind = route.resolve(&body, &shared.source.view()).map_err(HttpError::bad_request)?;
    if matches!(kind, OperationKind::Drill { .. })
        && let Some(why) = shared.options.drill_refusal
    {
        return Err(HttpError::refused(why));
    }
    if let OperationKind::Configure { settings, .. } = &mut kind {
        let compiled = Settings::from_json(settings.parse().unwrap_or_default()).map_err(|errors| {
            let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
            HttpError::bad_request(format!("settings: {}", errors.join("; ")))
        })?;
        *settings = with_omitted_keys(shared, Arc::new(compiled)).await?.settings_json().to_string();
    }
    Ok(OperationRequest {
        kind,
        by: String::new(),
        reason: body.reason,
        request_id: None,
        dry_run: body.dry_run,
        changes: Vec::new(),
    })
}

/// Decides what an omitted `grace` or `idle_close` means.
async fn with_omitted_keys(shared: &Shared, requested: Arc<Settings>) -> Result<Arc<Settings>, HttpError> {
    let without_defaults = requested.without_window_defaults();
    // Until the upgrade is finalized, the client may be the previous release, which omits `0s` and `off`.
    if Arc::ptr_eq(&without_defaults, &requested) || shared.source.view().format_level < RULES_FORMAT_LEVEL {
        return Ok(without_defaults);
    }
    match shared.source.settings().await {
        Some(cluster) => Ok(requested.beside(&cluster)),
        None => {
            Err(HttpError::unavailable("kafka", "the cluster's settings cannot be read from Kafka. Repair: try again"))
        }
    }
}

async fn submit(shared: &Shared, request: OperationRequest, token: Option<TokenHash>) -> Result<Response, HttpError> {
    Ok(match shared.source.submit(request, token).await? {
        OperationResponse::Begun(operation) => {
            let location = format!("/v1/operations/{operation}");
            (StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(AcceptedResponse { operation })).into_response()
        }
        OperationResponse::WouldDo(preflight) => Json(preflight).into_response(),
    })
}

pub(super) fn parse_json<T: DeserializeOwned>(headers: &HeaderMap, body: &[u8]) -> Result<T, HttpError> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if content_type.split(';').next().map(str::trim) != Some("application/json") {
        let detail = "the body must be JSON, with content-type application/json";
        return Err(HttpError::new("unsupported_media_type", StatusCode::UNSUPPORTED_MEDIA_TYPE, detail));
    }
    serde_json::from_slice(body).map_err(|error| HttpError::bad_request(format!("invalid request body: {error}")))
}

pub(super) async fn inject(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(Caller { from, .. }): ConnectInfo<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, HttpError> {
    shared.auth.check(&headers, Some(from), Inject::ROLE)?;
    let Inject { drill, slot, fault } = parse_json(&headers, &body)?;
    match shared.source.inject(slot.clone(), drill, fault, token_hash(&headers)).await {
        Ok(in_ms) => Ok((StatusCode::ACCEPTED, Json(InjectResponse { in_ms })).into_response()),
        Err(why) => Err(HttpError::refused(format!("{slot}: {why}"))),
    }
}

pub(super) async fn join(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(Caller { from, .. }): ConnectInfo<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, HttpError> {
    shared.auth.check(&headers, Some(from), Join::ROLE)?;
    if !parse_json::<Join>(&headers, &body)?.discard_state {
        return Err(HttpError::refused("a removed node must drop its old state to rejoin: set \"discard_state\""));
    }
    match shared.source.rejoin().await {
        Ok(aside) => {
            Ok((StatusCode::ACCEPTED, Json(JoinResponse { aside: aside.display().to_string() })).into_response())
        }
        Err(JoinError::Refused(detail)) => Err(HttpError::refused(detail)),
        Err(JoinError::Failed(detail)) => Err(HttpError::internal(detail)),
    }
}

pub(super) async fn list(State(shared): State<Arc<Shared>>) -> Json<OperationList> {
    let has_quorum = Some(hotspare_cluster_core::quorum::has_quorum(&shared.source.view()));
    Json(OperationList { has_quorum, operations: shared.source.operations().into_iter().rev().collect() })
}

/// Returns one operation. With `?wait=`, long-polls until the operation changes.
pub(super) async fn show(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<String>,
    uri: Uri,
) -> Result<Json<Operation>, HttpError> {
    let wait = Parameters::of(&uri)?.only(openapi::WAIT)?.parse("wait", "a duration such as 10s")?;
    let wait = wait.map_or(Duration::ZERO, Timespan::get).min(WAIT_MAX).min(shared.options.request_timeout / 2);
    let id: OperationId = id.parse().map_err(HttpError::not_found)?;
    let find = || shared.source.operations().into_iter().find(|operation| operation.id == id);
    let start = Instant::now();
    let initial = find();
    // Also wait for an unknown id, because a new operation may not have been replicated to this node yet.
    while initial.as_ref().is_none_or(Operation::is_running) && start.elapsed() < wait && find() == initial {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    find().map(Json).ok_or_else(|| HttpError::not_found(format!("{id} is not known here")))
}

pub(super) async fn can_stop(
    State(shared): State<Arc<Shared>>,
    Path(slots): Path<String>,
) -> Result<Json<CanStopDoc>, HttpError> {
    let slots: Vec<Slot> = slots.split(',').map(|slot| Slot(slot.to_owned())).collect();
    let objections =
        hotspare_cluster_core::can_stop::can_stop(&shared.observe().0, &slots).map_err(HttpError::not_found)?;
    if !objections.is_empty() {
        return Err(HttpError::refused(objections.join("; ")));
    }
    Ok(Json(CanStopDoc { can_stop: true, slots }))
}
