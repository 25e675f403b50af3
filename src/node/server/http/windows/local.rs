//! Queries this node's own replicas, for a client or for a peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use hotspare_api::operations::TokenRole;
use hotspare_api::responses::{AsOf, PartitionWindows};
use hotspare_cluster_agent::{IncomingQuery, PeerQuery, PeerQueryResult};
use hotspare_config::sections::ReadAccess;
use hotspare_replica::queries::QueryError;
use hotspare_types::{PartitionId, Role, Slot};
use hotspare_windows::store::QueryKind;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::newest::{Counts, Rules, add_counts, add_rules, describe_rules, keep_newest};
use super::request::{WindowsRequest, write_cursor};
use crate::device_table::census::PageQuery;
use crate::http::Shared;
use crate::http::error::HttpError;
use crate::http::permits::RequestClass;
use crate::replication::QueryResponse;

const CONCURRENT_PARTITIONS: usize = 64;

/// What one replica has found. Alarms take the place of windows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PartitionPage {
    pub(super) found: PartitionWindows,
    /// The cursor, if the partition may have more.
    pub(super) next: Option<String>,
    #[serde(default)]
    pub(super) counts: Counts,
    /// A node puts the rules of all its partitions on the first one, so that they cross the network once.
    #[serde(default, skip_serializing_if = "Rules::is_empty")]
    pub(super) rules: Rules,
    #[serde(default)]
    pub(super) has_device: bool,
}

/// As JSON, this is the response to a forwarded query.
pub(super) type Results = BTreeMap<PartitionId, Result<PartitionPage, QueryError>>;

/// The partition with which a page is full, if there is one.
pub(super) fn page_end(results: &Results, request: &WindowsRequest) -> Option<PartitionId> {
    if request.query.newest.is_some() {
        return None;
    }
    let mut count = 0;
    for page in results.values().flatten() {
        count += page.found.windows.len();
        if page.next.is_some() || count >= request.query.windows_max {
            return Some(page.found.partition);
        }
    }
    None
}

/// Queries the partitions in order, until a page is full.
pub(super) async fn query(shared: &Shared, request: &WindowsRequest, partitions: Vec<PartitionId>) -> Results {
    // A device or an alarm can be on any partition, so search them concurrently. A full listing soon fills its page.
    let is_listing = request.query.device.is_none() && request.query.kind == QueryKind::Windows;
    let ask = |partition| async move { (partition, query_partition(shared, request, partition).await) };
    let mut pages = stream::iter(partitions).map(ask).buffered(if is_listing { 1 } else { CONCURRENT_PARTITIONS });
    let mut results = Results::new();
    while page_end(&results, request).is_none()
        && let Some((partition, result)) = pages.next().await
    {
        results.insert(partition, result);
    }
    let mut found = results.values_mut().flatten();
    if let Some(first) = found.next() {
        found.for_each(|page| add_rules(&mut first.rules, std::mem::take(&mut page.rules)));
    }
    results
}

/// Reads one page, or for the newest alarms all of them.
async fn query_partition(
    shared: &Shared,
    request: &WindowsRequest,
    partition: PartitionId,
) -> Result<PartitionPage, QueryError> {
    let mut query = request.query(partition);
    let mut earlier: Option<PartitionPage> = None;
    loop {
        let response = shared.source.windows(partition, query.clone(), request.max_age).await?;
        query.from = response.found.next;
        let mut page = page(shared, request, partition, response)?;
        let Some(newest) = query.newest else { return Ok(page) };
        if let Some(earlier) = earlier {
            add_counts(&mut page.counts, earlier.counts);
            page.found.windows.extend(earlier.found.windows);
            keep_newest(&mut page.found.windows, newest);
        }
        if query.from.is_none() {
            return Ok(page);
        }
        earlier = Some(page);
    }
}

fn page(
    shared: &Shared,
    request: &WindowsRequest,
    partition: PartitionId,
    response: QueryResponse,
) -> Result<PartitionPage, QueryError> {
    let QueryResponse { found, commit, role, lag_records, age } = response;
    if request.only_active && role != Role::Active {
        return Err(QueryError::NotHere);
    }
    let windows = found.windows().filter(|window| request.is_in_range(window.start_ms, window.end_ms));
    let texts = windows.map(|window| window.text).chain(found.alarms.iter().cloned());
    // Parsing drops no window, because the store always renders valid JSON.
    let windows = texts.filter_map(|text| RawValue::from_string(text).ok()).collect();
    let as_of = AsOf {
        slot: Slot(shared.options.slot.clone()),
        role,
        epoch: commit.epoch,
        commit: commit.number,
        offset: commit.next_input,
        lag_records: lag_records.try_into().unwrap_or(0),
        age_ms: age.as_millis().try_into().unwrap_or(u64::MAX),
    };
    Ok(PartitionPage {
        found: PartitionWindows { partition, windows, closed: Vec::new(), closed_is_cut: false, as_of },
        next: found.next.map(|next| write_cursor(partition, Some(next))),
        rules: if request.query.newest.is_some() { describe_rules(found.alarm_rules()) } else { Rules::new() },
        counts: found.counts,
        has_device: found.has_device,
    })
}

/// Serves the queries that peers forward, for as long as the server runs.
pub(in crate::http) async fn serve_peers(shared: &Arc<Shared>) {
    let mut queries = shared.source.peer_queries();
    let serve = |IncomingQuery { query, respond }| async move {
        // The peer may have stopped waiting.
        respond.send(serve_peer(shared, query).await).ok();
    };
    stream::poll_fn(|cx| queries.poll_recv(cx)).for_each_concurrent(None, serve).await;
    std::future::pending().await
}

/// Applies this node's own access rules and limits.
async fn serve_peer(shared: &Shared, forwarded: PeerQuery) -> PeerQueryResult {
    if let Some((partition, from)) = crate::watch::moves::parse_query(&forwarded) {
        // The leader has no token, and gets neither names nor values.
        return serde_json::to_string(&shared.source.holdings(partition, from).await)
            .map_err(|error| error.to_string());
    }
    let options = &shared.options;
    let detail = |error: HttpError| error.0.detail;
    let page = PageQuery::parse(&forwarded);
    // `auto` is about this node's listener. The node that was asked has applied the rule of its own.
    if options.read == ReadAccess::Token && page.as_ref().is_none_or(|page| page.has_names) {
        shared.auth.check_hash(forwarded.token, None, TokenRole::Read).map_err(detail)?;
    }
    if let Some(page) = page
        && let Some(table) = shared.source.device_table()
    {
        return serde_json::to_string(&table.local_page(page).await).map_err(|error| error.to_string());
    }
    let _permit = shared.permits.try_acquire(RequestClass::Query, options).map_err(detail)?;
    let uri = forwarded.target.parse().map_err(|error| format!("invalid query: {error}"))?;
    let request = WindowsRequest::parse(&uri, options.query_windows_max).map_err(detail)?;
    serde_json::to_string(&query(shared, &request, forwarded.partitions).await).map_err(|error| error.to_string())
}
