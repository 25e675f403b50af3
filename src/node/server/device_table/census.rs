//! Compares the device table with the devices that the actives know. A device can be on several partitions, so one node collects all.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use hotspare_api::status::outdated_partitions;
use hotspare_cluster_agent::{Cluster, PeerQuery};
use hotspare_cluster_core::operation::TokenHash;
use hotspare_cluster_core::view::View;
use hotspare_device_table::Fleet;
use hotspare_types::sensors::device_table::DeviceCounts;
use hotspare_types::{PartitionId, Role};
use hotspare_windows::devices::{DeviceTable, device_hash};
use hotspare_windows::store::{DevicesPage, Store};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::{FIRST_PARTITION, NodeTable};

const HASHES_QUERY: &str = "devices?from=";
const NAMES_QUERY: &str = "unlisted?from=";
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_PARTITIONS: usize = 8;

const TICK: Duration = Duration::from_secs(2);
/// The pause grows with the fleet, which bounds the share of the processor and the network that counting takes.
const PAUSE_PER_DEVICE: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// After a change or a failure, the pause is this many times shorter.
const HASTE: u32 = 10;

#[derive(Clone, Copy, Debug)]
pub enum Detail {
    Hashes,
    /// Also the names of the unlisted devices, for the client with this token.
    Names(Option<TokenHash>),
}

/// A peer's request for a page.
pub(crate) struct PageQuery {
    partition: PartitionId,
    from: u32,
    pub(crate) has_names: bool,
}

impl PageQuery {
    pub(crate) fn parse(query: &PeerQuery) -> Option<Self> {
        let (from, has_names) = match query.target.strip_prefix(NAMES_QUERY) {
            Some(from) => (from, true),
            None => (query.target.strip_prefix(HASHES_QUERY)?, false),
        };
        Some(Self { partition: *query.partitions.first()?, from: from.parse().ok()?, has_names })
    }
}

/// All lists are sorted, and have no duplicates.
#[derive(Debug, Default)]
pub struct Census {
    hashes: Vec<u64>,
    excluded: BTreeMap<Arc<str>, Vec<u64>>,
    pub(crate) unlisted: Vec<String>,
    /// The partitions that have not responded, or do not process their input.
    pub(crate) unknown: Vec<PartitionId>,
}

fn tidy<T: Ord>(list: &mut Vec<T>) {
    list.sort_unstable();
    list.dedup();
}

impl Census {
    fn add(&mut self, page: DevicesPage) {
        self.hashes.extend(page.hashes);
        self.unlisted.extend(page.unlisted);
        for (rule, hashes) in page.excluded {
            self.excluded.entry(rule).or_default().extend(hashes);
        }
    }

    fn sorted(mut self) -> Self {
        tidy(&mut self.hashes);
        tidy(&mut self.unlisted);
        tidy(&mut self.unknown);
        self.excluded.values_mut().for_each(tidy);
        self
    }

    /// `None` while a partition is unknown.
    pub(crate) fn into_fleet(self) -> Option<Fleet> {
        if !self.unknown.is_empty() {
            return None;
        }
        Some(Fleet { hashes: self.hashes, unlisted: self.unlisted })
    }

    /// Finds none while a partition is unknown.
    pub(crate) fn missing<'a>(&self, table: &'a DeviceTable) -> impl Iterator<Item = &'a str> {
        let devices = table.rows().map(|(device, _)| device);
        devices.filter(|device| self.unknown.is_empty() && self.hashes.binary_search(&device_hash(device)).is_err())
    }

    fn counts(&self, table: &DeviceTable) -> Option<DeviceCounts> {
        if !self.unknown.is_empty() {
            return None;
        }
        let missing = self.missing(table).count();
        let unlisted = self.hashes.len().saturating_sub(table.rows().count() - missing);
        let excluded = self.excluded.iter().map(|(rule, hashes)| (rule.to_string(), hashes.len() as u64)).collect();
        Some(DeviceCounts { missing: missing as u64, unlisted: unlisted as u64, excluded })
    }
}

impl NodeTable {
    /// `None` while it is unknown whether there is a table.
    pub(crate) fn newest(&self) -> Option<DeviceTable> {
        Some(self.service.catalog()?.newest().map(|version| version.table.clone()).unwrap_or_default())
    }

    pub(crate) async fn local_page(&self, query: PageQuery) -> Option<DevicesPage> {
        let table = if query.has_names { Some(self.newest()?) } else { None };
        let read = move |store: &Store| Ok(store.devices(query.from, table.as_ref()));
        let response = self.statuses.query(None, query.partition, read, Duration::MAX).await.ok()?;
        if response.role == Role::Active { Some(response.found) } else { None }
    }

    async fn pages(
        &self,
        cluster: &Cluster,
        view: &View,
        partition: PartitionId,
        detail: Detail,
    ) -> Option<Vec<DevicesPage>> {
        let active = view.node(view.partitions.iter().find(|entry| entry.partition == partition)?.active?)?;
        let (target, token) = match detail {
            Detail::Hashes => (HASHES_QUERY, None),
            Detail::Names(token) => (NAMES_QUERY, token),
        };
        let mut pages = Vec::new();
        let mut next = Some(0);
        while let Some(from) = next {
            let query = PeerQuery { target: format!("{target}{from}"), partitions: vec![partition], token };
            let page: DevicesPage = if active.node_id == view.node_id {
                self.local_page(PageQuery::parse(&query)?).await?
            } else {
                let body = timeout(PAGE_TIMEOUT, cluster.query(&active.slot, query)).await.ok()?.ok()?;
                serde_json::from_str(&body).ok()?
            };
            next = page.next;
            pages.push(page);
        }
        Some(pages)
    }

    /// `None` if the node does not know the partitions.
    pub(crate) async fn census(&self, cluster: &Cluster, detail: Detail) -> Option<Census> {
        let view = &cluster.view();
        let mut census = Census { unknown: outdated_partitions(view), ..Census::default() };
        let partitions = (0..=view.partitions.last()?.partition.0).map(PartitionId);
        let read = |partition| async move { (partition, self.pages(cluster, view, partition, detail).await) };
        let mut responses = stream::iter(partitions).map(read).buffer_unordered(CONCURRENT_PARTITIONS);
        while let Some((partition, pages)) = responses.next().await {
            match pages {
                Some(pages) => pages.into_iter().for_each(|page| census.add(page)),
                None => census.unknown.push(partition),
            }
        }
        spawn_blocking(|| census.sorted()).await.ok()
    }

    fn has_first_active(&self) -> bool {
        self.statuses.get(FIRST_PARTITION).is_some_and(|status| status.role == Role::Active)
    }

    /// Keeps the counts of the status up to date, while it is this node's turn.
    pub(crate) async fn count_devices(self: Arc<Self>, cluster: Cluster) -> Infallible {
        let mut pause = Duration::ZERO;
        let mut counted_at = Instant::now();
        let mut counted_for = None;
        loop {
            sleep(TICK).await;
            let table = match self.newest() {
                Some(table) if self.has_first_active() => table,
                _ => {
                    *self.counts.lock() = None;
                    continue;
                }
            };
            let is_current = counted_for == Some(table.id) && self.counts.lock().is_some();
            let due_after = if is_current { pause } else { pause / HASTE };
            if counted_at.elapsed() < due_after {
                continue;
            }
            let Some(census) = self.census(&cluster, Detail::Hashes).await else { continue };
            let rows = self.service.catalog().and_then(|catalog| Some(catalog.newest()?.seal.change.rows)).unwrap_or(0);
            let devices = u32::try_from(rows.max(census.hashes.len() as u64)).unwrap_or(u32::MAX);
            pause = PAUSE_PER_DEVICE.saturating_mul(devices).min(PAUSE_MAX);
            counted_at = Instant::now();
            counted_for = Some(table.id);
            let counts = spawn_blocking(move || census.counts(&table)).await.ok().flatten();
            *self.counts.lock() = counts;
        }
    }
}
