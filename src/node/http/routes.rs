//! The paths, and what they answer.

use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use hotspare_api::document::{NodeDoc, PartitionDoc, StatusDoc};
use hotspare_api::status::status;
use hotspare_types::PartitionId;
use serde::Serialize;

use super::error::HttpError;
use super::guard::guard;
use super::snapshot::snapshot;
use super::{Shared, events, history, metrics, operations, page, probes, runbooks, windows};

/// What operators may ask for.
const ACTS: [&str; 14] = [
    "/v1/switchover",
    "/v1/failover",
    "/v1/drain",
    "/v1/undrain",
    "/v1/pause",
    "/v1/resume",
    "/v1/replace",
    "/v1/remove",
    "/v1/upgrade/finalize",
    "/v1/configure",
    "/v1/restart-input",
    "/v1/adopt-partitions",
    "/v1/drill",
    "/v1/drill/finish",
];

/// All paths.
pub(super) fn router(shared: &Arc<Shared>) -> Router {
    let acts = ACTS.iter().fold(Router::new(), |router, path| router.route(path, post(operations::act)));
    let api = Router::new()
        .route(runbooks::PATH, get(runbooks::serve))
        .route("/v1/status", get(whole))
        .route("/v1/nodes", get(nodes))
        .route("/v1/partitions", get(partitions))
        .route("/v1/partitions/{partition}", get(partition))
        .route("/v1/history", get(history::history))
        .route("/v1/events", get(events::events))
        .route("/v1/windows", get(windows::windows))
        .route("/v1/operations", get(operations::operations))
        .route("/v1/operations/{id}", get(operations::operation))
        .route("/v1/join", post(operations::join))
        .route("/v1/drill/inject", post(operations::inject))
        .route("/v1/can-stop/{slot}", get(operations::may_stop))
        .route("/v1/preflight/{action}", get(operations::preflight))
        .merge(acts);
    complete(watched().merge(api).merge(page::router(shared.rules.page)), shared)
}

/// Metrics and health alone, for a listener of their own.
pub(super) fn monitoring_router(shared: &Arc<Shared>) -> Router {
    complete(watched(), shared)
}

fn watched() -> Router<Arc<Shared>> {
    Router::new()
        .route("/livez", get(probes::livez))
        .route("/readyz", get(probes::readyz))
        .route("/startupz", get(probes::startupz))
        .route("/active", get(probes::active))
        .route("/standby", get(probes::standby))
        .route("/metrics", get(scrape))
}

fn complete(router: Router<Arc<Shared>>, shared: &Arc<Shared>) -> Router {
    let bytes_max = usize::try_from(shared.rules.body_bytes_max).unwrap_or(usize::MAX);
    router
        .fallback(not_found)
        .method_not_allowed_fallback(not_allowed)
        .layer(DefaultBodyLimit::max(bytes_max))
        .layer(middleware::from_fn_with_state(Arc::clone(shared), guard))
        .with_state(Arc::clone(shared))
}

async fn not_found(uri: Uri) -> HttpError {
    HttpError::not_found(format!("there is nothing at {}", uri.path()))
}

async fn not_allowed(uri: Uri) -> HttpError {
    let detail = format!("{} does not take this method; the header Allow names those that it takes", uri.path());
    HttpError::new("method_not_allowed", StatusCode::METHOD_NOT_ALLOWED, detail)
}

pub(super) fn document(shared: &Shared) -> StatusDoc {
    let (view, replicas, now) = shared.observe();
    status(&snapshot(shared, view, &replicas, now))
}

async fn whole(State(shared): State<Arc<Shared>>) -> Json<StatusDoc> {
    Json(document(&shared))
}

#[derive(Serialize)]
struct Nodes {
    nodes: Vec<NodeDoc>,
}

async fn nodes(State(shared): State<Arc<Shared>>) -> Json<Nodes> {
    Json(Nodes { nodes: document(&shared).nodes })
}

#[derive(Serialize)]
struct Partitions {
    partitions: Vec<PartitionDoc>,
}

async fn partitions(State(shared): State<Arc<Shared>>) -> Json<Partitions> {
    Json(Partitions { partitions: document(&shared).partitions })
}

async fn partition(
    State(shared): State<Arc<Shared>>,
    Path(name): Path<String>,
) -> Result<Json<PartitionDoc>, HttpError> {
    let mut partitions = document(&shared).partitions;
    let asked = name.parse().ok().map(PartitionId);
    match partitions.iter().position(|partition| Some(partition.partition) == asked) {
        Some(index) => Ok(Json(partitions.swap_remove(index))),
        None => Err(HttpError::not_found(format!("there is no partition \"{name}\"; {} are known", partitions.len()))),
    }
}

async fn scrape(State(shared): State<Arc<Shared>>) -> Response {
    let (view, replicas, now) = shared.observe();
    let snapshot = snapshot(&shared, view, &replicas, now);
    let status = status(&snapshot);
    let (source, rules) = (&shared.source, &shared.rules);
    let health = source.health();
    let facts = metrics::ScrapeInput {
        cluster: &rules.cluster,
        slot: &rules.slot,
        view: &snapshot.view,
        status: &status,
        replicas: &replicas,
        tally: &source.meters().snapshot(),
        history_known: health.is_history_known(),
        per_partition: rules.per_partition,
        settings: &rules.shown,
        devices_split: snapshot.devices_split,
        kafka_age: health.kafka_contact_age(),
        tick_age: health.tick_age(),
        now,
        wall_ms: snapshot.at.0,
    };
    match metrics::text(&facts) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => HttpError::new("internal", StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
