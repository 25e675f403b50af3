//! `/metrics` in the Prometheus text format, computed at each scrape from snapshots: nothing is counted per reading.

mod cluster;
mod family;
mod node;
mod process;
mod replicas;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_api::document::StatusDoc;
use hotspare_cluster_core::view::View;
use hotspare_types::PartitionId;
use hotspare_types::metrics::Meters;
use prometheus::TextEncoder;

use crate::replication::ReplicaStatus;

/// The node state from which one scrape is rendered.
pub(super) struct ScrapeInput<'a> {
    pub(super) cluster: &'a str,
    pub(super) slot: &'a str,
    /// The cluster as this node sees it.
    pub(super) view: &'a View,
    pub(super) status: &'a StatusDoc,
    /// This node's replicas.
    pub(super) replicas: &'a BTreeMap<PartitionId, ReplicaStatus>,
    pub(super) meters: &'a Meters,
    /// Whether enough of the Raft log is applied to export the history's counters.
    pub(super) history_known: bool,
    /// Whether series carry the `partition` label.
    pub(super) per_partition: bool,
    pub(super) settings: &'a super::options::ReportedSettings,
    pub(super) configured_hash: u64,
    /// Devices on more than one partition.
    pub(super) devices_split: usize,
    /// Time since a broker last responded, or since start-up if none has.
    pub(super) kafka_age: Duration,
    /// Time since the periodic liveness task last ran on the async runtime.
    pub(super) tick_age: Duration,
    pub(super) now: Instant,
    /// Now, in milliseconds since 1970.
    pub(super) wall_ms: i64,
}

impl ScrapeInput<'_> {
    /// Converts an age into a Unix timestamp in seconds.
    fn timestamp(&self, age: Duration) -> f64 {
        seconds(self.wall_ms) - age.as_secs_f64()
    }
}

pub(super) fn text(scrape: &ScrapeInput<'_>) -> prometheus::Result<String> {
    let mut page = family::Page::new(scrape.cluster, scrape.slot, scrape.per_partition, scrape.meters);
    node::export(&mut page, scrape);
    cluster::raft(&mut page, scrape);
    cluster::incidents(&mut page, scrape.view);
    cluster::planner(&mut page, scrape);
    if scrape.history_known {
        cluster::history(&mut page, scrape.view);
        cluster::statistics(&mut page, scrape);
    }
    replicas::export(&mut page, scrape);
    TextEncoder::new().encode_to_string(&page.into_families(process::families()))
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus knows only doubles")]
fn number(value: u64) -> f64 {
    value as f64
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus knows only doubles")]
fn signed(value: i64) -> f64 {
    value as f64
}

fn count(value: usize) -> f64 {
    number(u64::try_from(value).unwrap_or(u64::MAX))
}

fn flag(value: bool) -> f64 {
    f64::from(u8::from(value))
}

fn seconds(ms: i64) -> f64 {
    signed(ms) / 1000.0
}
