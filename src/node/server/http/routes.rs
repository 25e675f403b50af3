//! The route table, and the handlers for status and metrics.

use std::sync::{Arc, LazyLock};

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, delete, get, post};
use axum::{Json, Router, middleware};
use hotspare_api::devices::{MISSING_PATH, REMOVE_PATH, ROW_PATH, TABLE_PATH, UNLISTED_PATH};
use hotspare_api::document::{PartitionDoc, StatusDoc};
use hotspare_api::operations::{Inject, Join, ROUTES, SendTest};
use hotspare_api::responses::{NodeList, PartitionList};
use hotspare_api::status::status;
use hotspare_types::PartitionId;

use super::error::HttpError;
use super::guard::guard;
use super::snapshot::snapshot;
use super::{
    Shared, devices, events, handover, history, metrics, operations, page, probes, records, runbooks, test_event,
    windows,
};

static OPENAPI: LazyLock<serde_json::Value> = LazyLock::new(hotspare_api::openapi::document);

type Routes = Vec<(&'static str, MethodRouter<Arc<Shared>>)>;

/// Metrics and health, which can also have a listener of their own.
pub(super) fn monitoring() -> Routes {
    vec![
        ("/livez", get(probes::livez)),
        ("/readyz", get(probes::readyz)),
        ("/startupz", get(probes::startupz)),
        ("/active", get(probes::active)),
        ("/standby", get(probes::standby)),
        ("/metrics", get(scrape)),
    ]
}

pub(super) fn all(with_page: bool) -> Routes {
    let mut routes = monitoring();
    routes.extend([
        (runbooks::PATH, get(runbooks::serve)),
        ("/v1/openapi.json", get(async || Json(&*OPENAPI))),
        ("/v1/status", get(cluster_status)),
        ("/v1/nodes", get(nodes)),
        ("/v1/partitions", get(partitions)),
        ("/v1/partitions/{partition}", get(partition)),
        ("/v1/history", get(history::history)),
        ("/v1/events", get(events::events)),
        ("/v1/windows", get(windows::windows)),
        ("/v1/alarms", get(windows::alarms)),
        ("/v1/outputs", get(records::outputs)),
        ("/v1/alarm-events", get(records::alarm_events)),
        (TABLE_PATH, get(devices::export).post(devices::apply)),
        (ROW_PATH, get(devices::row).post(devices::set)),
        (REMOVE_PATH, post(devices::remove)),
        (MISSING_PATH, get(devices::missing)),
        (UNLISTED_PATH, get(devices::unlisted)),
        ("/v1/operations", get(operations::list)),
        ("/v1/operations/{id}", get(operations::show)),
        ("/v1/can-stop/{slot}", get(operations::can_stop)),
        ("/v1/preflight/{action}", get(operations::preflight)),
        (Join::PATH, post(operations::join)),
        (Inject::PATH, post(operations::inject)),
        (SendTest::PATH, post(test_event::send)),
    ]);
    for route in ROUTES {
        let handler = move |shared, caller, headers, body| operations::start(route, shared, caller, headers, body);
        routes.push((route.path, post(handler)));
    }
    if with_page {
        routes.extend([("/", get(page::page)), ("/assets/{name}", get(page::asset))]);
        routes.push((hotspare_api::openapi::HANDOVER_PATH, delete(handover::redeem).post(handover::leave)));
    }
    routes
}

pub(super) fn router(routes: Routes, shared: &Arc<Shared>) -> Router {
    let router = routes.into_iter().fold(Router::new(), |router, (path, handler)| router.route(path, handler));
    let bytes_max = usize::try_from(shared.options.body_bytes_max).unwrap_or(usize::MAX);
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
    let detail = format!("{} does not support this method; see the Allow header", uri.path());
    HttpError::new("method_not_allowed", StatusCode::METHOD_NOT_ALLOWED, detail)
}

async fn cluster_status(State(shared): State<Arc<Shared>>) -> Json<StatusDoc> {
    Json(shared.status())
}

async fn nodes(State(shared): State<Arc<Shared>>) -> Json<NodeList> {
    Json(NodeList { nodes: shared.status().nodes })
}

async fn partitions(State(shared): State<Arc<Shared>>) -> Json<PartitionList> {
    Json(PartitionList { partitions: shared.status().partitions })
}

async fn partition(
    State(shared): State<Arc<Shared>>,
    Path(name): Path<String>,
) -> Result<Json<PartitionDoc>, HttpError> {
    let mut partitions = shared.status().partitions;
    let requested = name.parse().ok().map(PartitionId);
    match partitions.iter().position(|partition| Some(partition.partition) == requested) {
        Some(index) => Ok(Json(partitions.swap_remove(index))),
        None => Err(HttpError::not_found(format!(
            "there is no partition \"{name}\"; the partition count is {}",
            partitions.len()
        ))),
    }
}

async fn scrape(State(shared): State<Arc<Shared>>) -> Response {
    let (view, replicas, now) = shared.observe();
    let snapshot = snapshot(&shared, view, &replicas, now);
    let status = status(&snapshot);
    let (source, options) = (&shared.source, &shared.options);
    let health = source.health();
    let scrape = metrics::ScrapeInput {
        cluster: &options.cluster,
        slot: &options.slot,
        view: &snapshot.view,
        status: &status,
        replicas: &replicas,
        meters: source.meters(),
        history_known: health.is_history_known(),
        per_partition: options.per_partition,
        settings: &options.reported,
        configured_hash: health.file_settings(None).map_or(0, |settings| settings.settings_hash()),
        devices_split: snapshot.devices_split,
        kafka_age: health.kafka_contact_age(),
        tick_age: health.tick_age(),
        now,
        wall_ms: snapshot.at.0,
    };
    match metrics::text(&scrape) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => HttpError::internal(error.to_string()).into_response(),
    }
}
