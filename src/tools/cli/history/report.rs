//! `hotspare history --out`.

use std::io::Write;
use std::path::Path;

use hotspare_api::Exit;
use hotspare_api::client::Client;
use hotspare_api::document::StatusDoc;
use hotspare_api::responses::{HistoryDoc, OperationList};
use hotspare_cluster_core::operation::OperationKind;
use hotspare_drill::html;
use hotspare_drill::period::{Class, History, Period, Totals, duration};
use hotspare_types::WallTime;

use crate::failure::{CommandResult, Failure};

/// The flags that define a report.
pub(super) struct Request<'a> {
    pub(super) file: &'a Path,
    pub(super) since: Option<WallTime>,
    pub(super) until: Option<WallTime>,
    pub(super) partition: Option<u32>,
    pub(super) kind: Option<&'a str>,
    pub(super) objective: f64,
}

/// `history` has the entries of all pages, also those outside the period.
pub(super) fn write(client: &Client, history: HistoryDoc, request: &Request<'_>, out: &mut dyn Write) -> CommandResult {
    let HistoryDoc { events, standstills, ongoing_outage: ongoing, has_quorum, .. } = history;
    let OperationList { operations: mut drills, .. } = client.get("/v1/operations")?.document()?;
    drills.retain(|operation| matches!(operation.kind, OperationKind::Drill { .. }));
    let status: StatusDoc = client.get("/v1/status")?.document()?;
    let history = History {
        events,
        standstills,
        ongoing,
        drills,
        partitions: status.partitions.len(),
        lacks_quorum: has_quorum == Some(false),
    };
    let period = Period::new(history, request.since, request.until.unwrap_or(status.at).min(status.at));
    // A selection of the history would give too high an availability.
    let objective = if request.kind.is_none() && request.partition.is_none() { Some(request.objective) } else { None };
    let file = request.file;
    let page = html::history::page(&status.cluster, &period, objective);
    hotspare_os::private_files::create(file)
        .and_then(|mut file| file.write_all(page.as_bytes()))
        .map_err(|error| Failure::other(format!("cannot write {}: {error}", file.display())))?;
    writeln!(out, "{} events: {}", period.events.len(), file.display())?;
    if let Some(objective) = objective {
        writeln!(out, "{}\n{}", period.coverage(), period.describe_availability(objective))?;
        for class in Class::ALL {
            let Totals { count, downtime_ms, unprotected_ms } = period.totals(class);
            writeln!(
                out,
                "{}: {count}; downtime {}; without a standby {}",
                class.name(),
                duration(downtime_ms),
                duration(unprotected_ms)
            )?;
        }
    }
    Ok(Exit::Done)
}
