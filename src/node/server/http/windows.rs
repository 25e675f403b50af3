//! `GET /v1/windows` and `/v1/alarms`: the open windows and alarms of the whole cluster.

mod cluster;
mod local;
mod newest;
mod request;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use hotspare_api::responses::{AlarmsDoc, WindowsDoc};
use hotspare_cluster_agent::PeerQuery;
use hotspare_cluster_core::view::View;
use hotspare_replica::queries::QueryError;
use hotspare_types::PartitionId;

use cluster::Search;
pub(super) use local::serve_peers;
use local::{PartitionPage, page_end};
use newest::{Counts, Rules, add_counts, add_rules, keep_newest};
use request::{WindowsRequest, write_cursor};

use super::Shared;
use super::auth::token_hash;
use super::error::HttpError;
use crate::closed_windows::{ClosedQuery, SEARCH_TIMEOUT};

pub(super) async fn windows(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Json<WindowsDoc>, HttpError> {
    let request = WindowsRequest::parse(&uri, shared.options.query_windows_max)?;
    Ok(Json(find(&shared, &request, &headers, &uri).await?.0))
}

pub(super) async fn alarms(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Json<AlarmsDoc>, HttpError> {
    let request = WindowsRequest::parse(&uri, shared.options.query_windows_max)?;
    let (WindowsDoc { complete, missing, elsewhere, next, partitions }, counts, rules) =
        find(&shared, &request, &headers, &uri).await?;
    let age_ms = partitions.iter().map(|partition| partition.as_of.age_ms).max();
    let mut alarms = partitions.into_iter().flat_map(|partition| partition.windows).collect();
    if let Some(newest) = request.query.newest {
        keep_newest(&mut alarms, newest);
    }
    Ok(Json(AlarmsDoc { complete, missing, elsewhere, next, age_ms, counts, rules, alarms }))
}

fn requested_partitions(request: &WindowsRequest, view: &View) -> Result<Vec<PartitionId>, HttpError> {
    let all = view.partitions.iter().map(|known| known.partition);
    if view.partitions.is_empty() {
        return Err(HttpError::unavailable("not_here", "this node does not know the partitions yet: try again"));
    }
    match request.partition {
        Some(partition) if all.clone().any(|known| known == partition) => Ok(vec![partition]),
        Some(partition) => Err(HttpError::not_found(format!(
            "there is no partition {partition}; the partition count is {}",
            all.len()
        ))),
        None => Ok(all.filter(|known| *known >= request.first).collect()),
    }
}

/// Returns one page. Alarms take the place of windows in it.
async fn find(
    shared: &Shared,
    request: &WindowsRequest,
    headers: &HeaderMap,
    uri: &Uri,
) -> Result<(WindowsDoc, Counts, Rules), HttpError> {
    let view = shared.source.view();
    let partitions = requested_partitions(request, &view)?;
    let results = partitions.into_iter().map(|partition| (partition, Err(QueryError::NotHere))).collect();
    let forwarded = PeerQuery { target: uri.to_string(), partitions: Vec::new(), token: token_hash(headers) };
    let mut search = Search { shared, request, forwarded, results, peer_error: None };
    search.run().await;

    let mut document = WindowsDoc::default();
    let mut first_error = None;
    if let Some(end) = page_end(&search.results, request) {
        let following = search.results.split_off(&PartitionId(end.0 + 1)).into_keys().next();
        document.next = following.map(|following| write_cursor(following, None));
    }
    let mut total = Counts::new();
    let mut all_rules = Rules::new();
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    for (partition, result) in search.results {
        match result {
            Ok(PartitionPage { mut found, next, counts, rules, has_device }) => {
                add_rules(&mut all_rules, rules);
                add_counts(&mut total, counts);
                if let Some(device) = &request.query.device
                    && request.closed > 0
                    && (has_device || !found.windows.is_empty())
                {
                    let metric = request.query.metric.clone();
                    let query =
                        ClosedQuery { partition, device: device.clone(), metric, count: request.closed, deadline };
                    let closed = shared.source.closed(query).await;
                    found.closed = closed.windows;
                    found.closed_is_cut = !closed.is_whole;
                }
                document.partitions.push(found);
                if next.is_some() {
                    document.next = next;
                }
            }
            Err(QueryError::OtherState) => return Err(lost_cursor(partition)),
            Err(error) => {
                first_error.get_or_insert((partition, error));
                document.missing.push(partition);
            }
        }
    }
    document.complete = document.missing.is_empty();
    if !document.partitions.is_empty() {
        return Ok((document, total, all_rules));
    }
    let Some((partition, error)) = first_error else { return Ok((document, total, all_rules)) };
    let advice = if shared.source.health().is_kafka_silent() && error != QueryError::NotHere {
        "this node cannot reach Kafka; raise max_age to read its last known state".to_owned()
    } else {
        search.peer_error.unwrap_or_else(|| "try again".to_owned())
    };
    Err(query_error(partition, error, request.max_age, &advice))
}

fn lost_cursor(partition: PartitionId) -> HttpError {
    let detail = format!("the state of partition {partition} was rebuilt or has moved; restart without \"cursor\"");
    HttpError::new("cursor_lost", StatusCode::GONE, detail)
}

fn query_error(partition: PartitionId, error: QueryError, max_age: Duration, advice: &str) -> HttpError {
    let (kind, what) = match error {
        QueryError::Stale(Some(age)) => {
            ("stale", format!("is {} ms old, and max_age is {} ms", age.as_millis(), max_age.as_millis()))
        }
        QueryError::Stale(None) => ("stale", "was never up to date".to_owned()),
        QueryError::Busy => ("overloaded", "is busy".to_owned()),
        QueryError::NotHere | QueryError::OtherState => ("not_here", "is not available".to_owned()),
    };
    HttpError::unavailable(kind, format!("the state of partition {partition} {what}: {advice}"))
}
