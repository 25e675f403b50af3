//! Probes for load balancers and process supervisors: `/livez`, `/readyz`, `/startupz`, `/active` and `/standby`.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Instant;

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use hotspare_api::document::Check;
use hotspare_api::health::{Probe, checks};
use hotspare_cluster_core::view::View;
use hotspare_types::units::Timespan;
use hotspare_types::{PartitionId, Role};

use super::Shared;
use super::error::HttpError;
use super::query::Parameters;
use crate::replication::ReplicaStatus;

pub(super) async fn livez(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Response, HttpError> {
    respond(&shared, &uri, Probe::Live)
}

pub(super) async fn startupz(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Response, HttpError> {
    respond(&shared, &uri, Probe::Startup)
}

pub(super) async fn readyz(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Response, HttpError> {
    respond(&shared, &uri, Probe::Ready)
}

fn respond(shared: &Shared, uri: &Uri, probe: Probe) -> Result<Response, HttpError> {
    let parameters = Parameters::of(uri)?;
    // The liveness and start-up probes trigger restarts, so they must not depend on the control plane.
    let view = if probe == Probe::Ready { shared.observe().0 } else { View::default() };
    let checks = checks(probe, &shared.source.health().probe_input(&view, Instant::now()));
    let excluded: Vec<&str> = parameters.all("exclude").collect();
    let failed: Vec<Check> =
        checks.iter().filter(|check| !check.ok && !excluded.contains(&check.name)).cloned().collect();
    if parameters.flag("verbose") {
        let status = if failed.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        return Ok((status, verbose(&checks, &excluded)).into_response());
    }
    if failed.is_empty() {
        return Ok("ok\n".into_response());
    }
    let text = |check: &Check| format!("{}: {}", check.name, check.detail);
    let detail = failed.iter().map(text).collect::<Vec<_>>().join("; ");
    let kind = match probe {
        Probe::Live => "not_live",
        Probe::Startup => "not_started",
        Probe::Ready => "not_ready",
    };
    Ok(HttpError::unavailable(kind, detail).with_checks(failed).into_response())
}

fn verbose(checks: &[Check], excluded: &[&str]) -> String {
    let mut text = String::new();
    for Check { name, ok, detail, .. } in checks {
        let skipped = excluded.contains(name);
        let line = match (skipped, ok) {
            (true, _) => format!("[+]{name} excluded"),
            (false, true) => format!("[+]{name} ok"),
            (false, false) => format!("[-]{name} {detail}"),
        };
        writeln!(text, "{line}").ok();
    }
    for name in excluded.iter().filter(|name| !checks.iter().any(|check| check.name == **name)) {
        writeln!(text, "warning: there is no check \"{name}\" to exclude").ok();
    }
    text
}

/// Succeeds if this node is the active of the given partition or, by default, of any partition.
pub(super) async fn active(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Response, HttpError> {
    let requested = partition(&Parameters::of(&uri)?)?;
    let view = shared.source.view();
    let replicas = shared.source.replicas();
    let mut own = replicas.iter().filter(|(partition, status)| is_active(&view, **partition, status));
    let found = match requested {
        Some(requested) => own.any(|(partition, _)| *partition == requested),
        None => own.next().is_some(),
    };
    if found {
        return Ok("ok\n".into_response());
    }
    let what = requested.map_or_else(|| "any partition".to_owned(), |requested| format!("partition {requested}"));
    Err(HttpError::unavailable("not_active", format!("{} is not active for {what}", view.slot)))
}

/// A replica that still acts as the active after it was replaced does not count as active.
fn is_active(view: &View, partition: PartitionId, status: &ReplicaStatus) -> bool {
    let known = view.partitions.iter().find(|known| known.partition == partition);
    let deposed = known.is_some_and(|known| known.epoch > status.epoch && known.active != Some(view.node_id));
    status.role == Role::Active && !deposed
}

/// Succeeds if this node has a standby of the partition that was caught up at most `max_age` ago.
pub(super) async fn standby(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Response, HttpError> {
    let parameters = Parameters::of(&uri)?;
    let requested =
        partition(&parameters)?.ok_or_else(|| HttpError::bad_request("name the partition: /standby?partition=0"))?;
    let max_age: Option<Timespan> = parameters.parse("max_age", "a duration such as 1s")?;
    let slot = shared.source.view().slot;
    let no = |detail: String| Err(HttpError::unavailable("not_standby", detail));
    let replicas = shared.source.replicas();
    let Some(status) = replicas.get(&requested).filter(|status| status.role == Role::Standby) else {
        return no(format!("{slot} is not a standby for partition {requested}"));
    };
    let Some(max_age) = max_age else {
        return Ok("ok\n".into_response());
    };
    match status.caught_up_at.map(|at| at.elapsed()) {
        Some(age) if age <= max_age.get() => Ok("ok\n".into_response()),
        age => {
            let age = age.map_or_else(|| "?".to_owned(), |age| format!("{:.1}", age.as_secs_f64()));
            no(format!("partition {requested} on {slot} is {age} s old, more than {max_age}"))
        }
    }
}

fn partition(parameters: &Parameters) -> Result<Option<PartitionId>, HttpError> {
    Ok(parameters.parse("partition", "its number, from 0")?.map(PartitionId))
}
