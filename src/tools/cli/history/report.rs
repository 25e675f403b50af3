//! `hotspare history --out`.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use hotspare_api::Exit;
use hotspare_api::client::Client;
use hotspare_api::document::StatusDoc;
use hotspare_api::responses::{HistoryDoc, OperationList};
use hotspare_drill::durations::duration;
use hotspare_drill::html;
use hotspare_drill::period::filter::Filter;
use hotspare_drill::period::{Class, History, Period, Totals};
use hotspare_types::{PartitionId, WallTime};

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

/// `whole` has the entries of all pages, also those that the period and the filter exclude.
pub(super) fn write(client: &Client, whole: HistoryDoc, request: &Request<'_>, out: &mut dyn Write) -> CommandResult {
    let Request { file, since, until, partition, kind, objective } = *request;
    // The history of the previous release lacks most operations.
    let OperationList { operations, .. } = client.get("/v1/operations")?.document()?;
    let operations = BTreeMap::from_iter(whole.operations.into_iter().chain(operations).map(|it| (it.id, it)));
    let status: StatusDoc = client.get("/v1/status")?.document()?;
    let history = History {
        events: whole.events,
        standstills: whole.standstills,
        ongoing: whole.ongoing_outage,
        incidents: whole.incidents,
        operations: operations.into_values().collect(),
        device_changes: whole.device_changes,
        complete_since: whole.complete_since,
        partitions: status.partitions.len(),
        settings: status.settings,
        lacks_quorum: whole.has_quorum == Some(false),
        now: status.at,
    };
    let period = Period::new(history, since, until);
    let filter = Filter { kind, partition: partition.map(PartitionId) };
    let page = html::history::page(&status.cluster, &period, filter, objective);
    hotspare_os::private_files::create(file)
        .and_then(|mut file| file.write_all(page.as_bytes()))
        .map_err(|error| Failure::other(format!("cannot write {}: {error}", file.display())))?;
    writeln!(out, "{} events: {}\n{}", filter.count_events(&period), file.display(), period.coverage())?;
    if let Some(flags) = filter.flags() {
        writeln!(out, "The verdicts and the totals ignore {flags}.")?;
    }
    for answer in period.answers(objective) {
        writeln!(out, "{answer}")?;
    }
    // Totals of zero would claim that nothing happened.
    if period.covered.is_empty() {
        return Ok(Exit::Done);
    }
    for class in Class::ALL {
        let Totals { count, downtime_ms, unprotected_ms } = period.totals(class);
        let [downtime, unprotected] = [downtime_ms, unprotected_ms].map(duration);
        writeln!(out, "{}: {count}; downtime {downtime}; without a standby {unprotected}", class.name())?;
    }
    Ok(Exit::Done)
}
