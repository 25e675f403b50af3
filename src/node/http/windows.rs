//! `GET /v1/windows` and `/v1/alarms`: query this node's replicas for open windows and alarms.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use futures_util::{StreamExt as _, stream};
use hotspare_api::openapi;
use hotspare_api::responses::{AlarmsDoc, AsOf, PartitionWindows, WindowsDoc};
use hotspare_cluster::{Liveness, PartitionView, View};
use hotspare_replica::queries::QueryError;
use hotspare_types::units::Timespan;
use hotspare_types::{NodeId, PartitionId, Slot};
use hotspare_windows::store::{Cursor, Query, QueryKind};
use serde_json::value::RawValue;

use super::Shared;
use super::error::HttpError;
use super::query::Parameters;
use crate::replication::QueryResponse;

const MAX_AGE_DEFAULT: Duration = Duration::from_secs(1);
/// The maximum number of closed windows returned per series.
const CLOSED_MAX: usize = 100;
/// A node hears from Kafka several times a second, so this much silence explains a stale state.
const KAFKA_SILENCE: Duration = Duration::from_secs(2);
const CONCURRENT_PARTITIONS: usize = 64;

struct WindowsRequest {
    query: Query,
    /// The partition at which a paginated query resumes.
    first: PartitionId,
    partition: Option<PartitionId>,
    range_ms: (Option<i64>, Option<i64>),
    max_age: Duration,
    only_active: bool,
    /// The number of closed windows to return per series.
    closed: usize,
}

impl WindowsRequest {
    fn parse(parameters: &Parameters, kind: QueryKind, windows_max: usize) -> Result<Self, HttpError> {
        let text = |name| parameters.text(name).map(str::to_owned);
        let partition = parameters.parse("partition", "its number, from 0")?.map(PartitionId);
        let cursor = parameters.text("cursor").map(read_cursor).transpose()?;
        let max_age: Option<Timespan> = parameters.parse("max_age", "a duration such as 1s")?;
        let moment = "milliseconds since 1970";
        let range_ms = (parameters.parse("from_ms", moment)?, parameters.parse("to_ms", moment)?);
        let only_active = match parameters.text("role") {
            None | Some("any") => false,
            Some("active") => true,
            Some(other) => {
                return Err(HttpError::bad_request(format!("parameter \"role\" is \"{other}\"; write any or active")));
            }
        };
        let closed = parameters.parse("closed", "a number up to 100")?.unwrap_or(0);
        if closed > CLOSED_MAX || (closed > 0 && parameters.text("device").is_none()) {
            return Err(HttpError::bad_request(format!(
                "parameter \"closed\" needs \"device\", and is at most {CLOSED_MAX}"
            )));
        }
        let limit: Option<NonZeroUsize> = parameters.parse("limit", "a number from 1")?;
        let windows_max = limit.map_or(windows_max, |limit| limit.get().min(windows_max));
        let from = cursor.and_then(|(_, from)| from);
        Ok(Self {
            query: Query { kind, device: text("device"), metric: text("metric"), from, windows_max },
            first: cursor.map_or(PartitionId(0), |(partition, _)| partition),
            partition,
            range_ms,
            max_age: max_age.map_or(MAX_AGE_DEFAULT, Timespan::get),
            only_active,
            closed,
        })
    }

    /// Whether a window overlaps the requested time range.
    fn is_in_range(&self, start_ms: i64, end_ms: i64) -> bool {
        let (from_ms, to_ms) = self.range_ms;
        from_ms.is_none_or(|from_ms| end_ms > from_ms) && to_ms.is_none_or(|to_ms| start_ms < to_ms)
    }

    fn query(&self, partition: PartitionId) -> Query {
        let from = self.query.from.filter(|_| partition == self.first);
        Query { from, ..self.query.clone() }
    }
}

/// Encodes a pagination cursor as `{partition}-{state:x}-{series}`, or as `{partition}` for the start of a partition.
fn write_cursor(partition: PartitionId, from: Option<Cursor>) -> String {
    from.map_or_else(|| partition.to_string(), |Cursor { state, series }| format!("{partition}-{state:x}-{series}"))
}

fn read_cursor(text: &str) -> Result<(PartitionId, Option<Cursor>), HttpError> {
    let read = || {
        let (partition, from) = text.split_once('-').map_or((text, None), |(partition, from)| (partition, Some(from)));
        let cursor = |from: &str| {
            let (state, series) = from.split_once('-')?;
            Some(Cursor { state: u64::from_str_radix(state, 16).ok()?, series: series.parse().ok()? })
        };
        let from = match from {
            Some(from) => Some(cursor(from)?),
            None => None,
        };
        Some((PartitionId(partition.parse().ok()?), from))
    };
    read().ok_or_else(|| {
        HttpError::bad_request(format!("parameter \"cursor\" is \"{text}\"; pass the \"next\" of the previous page"))
    })
}

pub(super) async fn windows(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Json<WindowsDoc>, HttpError> {
    find(&shared, &Parameters::of(&uri)?.only(openapi::WINDOWS)?, QueryKind::Windows).await.map(Json)
}

pub(super) async fn alarms(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Json<AlarmsDoc>, HttpError> {
    let parameters = Parameters::of(&uri)?.only(openapi::ALARMS)?;
    let kind = QueryKind::Alarms(parameters.text("alarm").map(str::to_owned));
    let WindowsDoc { complete, missing, elsewhere, next, partitions } = find(&shared, &parameters, kind).await?;
    let alarms = partitions.into_iter().flat_map(|partition| partition.windows).collect();
    Ok(Json(AlarmsDoc { complete, missing, elsewhere, next, alarms }))
}

/// Returns one page. Alarms take the place of windows in it.
async fn find(shared: &Shared, parameters: &Parameters, kind: QueryKind) -> Result<WindowsDoc, HttpError> {
    let request = WindowsRequest::parse(parameters, kind, shared.options.query_windows_max)?;
    let view = shared.source.view();
    let requested: Vec<PartitionId> = match request.partition {
        Some(partition) if view.partitions.iter().all(|known| known.partition != partition) => {
            let known = view.partitions.len();
            return Err(HttpError::not_found(format!(
                "there is no partition {partition}; the partition count is {known}"
            )));
        }
        Some(partition) => vec![partition],
        None => view.partitions.iter().map(|known| known.partition).filter(|known| *known >= request.first).collect(),
    };
    // A device or an alarm can be on any partition, so search them concurrently. A full listing pages through them in order.
    let is_listing = request.query.device.is_none() && request.query.kind == QueryKind::Windows;
    let concurrency = if is_listing { 1 } else { CONCURRENT_PARTITIONS };
    let is_active =
        |id| view.partitions.iter().any(|known| known.partition == id && known.active == Some(view.node_id));
    let ask = |partition| {
        let may_answer = !request.only_active || is_active(partition);
        let pending = may_answer.then(|| shared.source.windows(partition, request.query(partition), request.max_age));
        async move { (partition, if let Some(pending) = pending { pending.await } else { Err(QueryError::NotHere) }) }
    };
    let mut results = stream::iter(requested.iter().copied()).map(ask).buffered(concurrency);
    let mut document = WindowsDoc::default();
    let (mut missing, mut windows) = (Vec::new(), 0);
    while let Some((partition, answer)) = results.next().await {
        let response = match answer {
            Ok(response) => response,
            Err(QueryError::OtherState) => return Err(lost_cursor(partition)),
            Err(why) => {
                missing.push((partition, why));
                continue;
            }
        };
        document.next = response.found.next.map(|next| write_cursor(partition, Some(next)));
        let mut found = partition_windows(shared, &request, partition, response);
        if let (Some(device), 1.., false) = (&request.query.device, request.closed, found.windows.is_empty()) {
            let metric = request.query.metric.clone();
            found.closed = shared.source.closed(partition, device.clone(), metric, request.closed).await;
        }
        windows += found.windows.len();
        document.partitions.push(found);
        if document.next.is_some() {
            break;
        }
        if windows >= request.query.windows_max {
            let following = requested.iter().find(|requested| **requested > partition);
            document.next = following.map(|following| write_cursor(*following, None));
            break;
        }
    }
    drop(results);
    document.complete = missing.is_empty();
    document.missing = missing.iter().map(|(partition, _)| *partition).collect();
    document.elsewhere = elsewhere(&view, &missing, request.only_active);
    match missing.first() {
        Some((partition, why)) if document.partitions.is_empty() => {
            let is_cut_off = shared.source.health().kafka_contact_age() > KAFKA_SILENCE;
            let error = query_error(*partition, *why, &document.elsewhere, request.max_age, is_cut_off);
            Err(error.with_elsewhere(document.elsewhere))
        }
        _ => Ok(document),
    }
}

fn partition_windows(
    shared: &Shared,
    request: &WindowsRequest,
    partition: PartitionId,
    response: QueryResponse,
) -> PartitionWindows {
    let QueryResponse { found, commit, role, lag_records, age } = response;
    let windows = found.windows();
    let windows = windows.filter(|window| request.is_in_range(window.start_ms, window.end_ms));
    let texts = windows.map(|window| window.text).chain(found.alarms.iter().cloned());
    PartitionWindows {
        partition,
        // Parsing drops no window, because the store always renders valid JSON.
        windows: texts.filter_map(|text| RawValue::from_string(text).ok()).collect(),
        closed: Vec::new(),
        as_of: AsOf {
            slot: Slot(shared.options.slot.clone()),
            role,
            epoch: commit.epoch,
            commit: commit.number,
            offset: commit.next_input,
            lag_records: lag_records.try_into().unwrap_or(0),
            age_ms: age.as_millis().try_into().unwrap_or(u64::MAX),
        },
    }
}

/// For each missing partition, finds the HTTP address of its active, or else of a standby.
fn elsewhere(view: &View, missing: &[(PartitionId, QueryError)], only_active: bool) -> Vec<String> {
    let address = |id: &NodeId| {
        let node = view.node(*id).filter(|node| node.node_id != view.node_id)?;
        node.report.as_ref().filter(|_| node.state == Liveness::Live)?.http_address.clone()
    };
    let holders = |partition: &PartitionView| {
        let standbys = partition.standbys.iter().filter(|_| !only_active);
        partition.active.iter().chain(standbys).find_map(address)
    };
    let is_missing = |partition: &&PartitionView| missing.iter().any(|(missing, _)| *missing == partition.partition);
    view.partitions.iter().filter(is_missing).filter_map(holders).collect::<BTreeSet<_>>().into_iter().collect()
}

fn lost_cursor(partition: PartitionId) -> HttpError {
    let detail = format!(
        "the state of partition {partition} was rebuilt, or the cursor is from another node; restart without \"cursor\""
    );
    HttpError::new("cursor_lost", StatusCode::GONE, detail)
}

fn query_error(
    partition: PartitionId,
    why: QueryError,
    elsewhere: &[String],
    max_age: Duration,
    is_cut_off: bool,
) -> HttpError {
    let ask = match elsewhere {
        _ if is_cut_off => "this node cannot reach Kafka; raise max_age to read its last known state".to_owned(),
        [] => "try again".to_owned(),
        _ => format!("ask {}", elsewhere.join(" or ")),
    };
    let (kind, what) = match why {
        QueryError::Stale(Some(age)) => {
            ("stale", format!("is {} ms old, and max_age is {} ms", age.as_millis(), max_age.as_millis()))
        }
        QueryError::Stale(None) => ("stale", "was never up to date".to_owned()),
        QueryError::Busy => ("overloaded", "is busy".to_owned()),
        QueryError::NotHere | QueryError::OtherState => ("not_here", "is not available on this node".to_owned()),
    };
    HttpError::unavailable(kind, format!("the state of partition {partition} {what}: {ask}"))
}
