//! Keeps a node's copy equal to the topic, and writes the changes that the node receives. All calls block.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::{Log, LogError, OffsetSpec, Topic};
use hotspare_os::task::block_on;
use hotspare_os::wall_clock_ms;
use hotspare_types::sensors::device_table::{ChangeResult, ChangeSummary, TABLE_BYTES_MAX};
use hotspare_types::{Offset, PartitionId, WallTime};
use hotspare_windows::alarms::TableUse;
use hotspare_windows::devices::{DeviceTable, Schema, TableId};

use crate::catalog::{Catalog, Version};
use crate::change::{ChangeError, Draft, Edit};
use crate::edits::Edits;
use crate::export::ExportMark;
use crate::file::TableFile;
use crate::folder;
use crate::seal::{LayerId, Seal};
use crate::summary::{Change, Fleet};
use crate::topic::TableTopic;

/// A recreated topic can end at the same offset, so its last record is compared this often.
const COMPARE_EVERY: Duration = Duration::from_secs(5);
/// How long the other nodes leave the rewrite of a lost table to the first.
const RESTORE_DELAY: Duration = Duration::from_secs(3);
/// How often a change of a few cells is tried while other nodes write first.
const ATTEMPTS_MAX: usize = 20;

/// What a node's replicas need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    pub in_force: Vec<TableId>,
    /// Whether this node is the first to write a lost table again.
    pub restores_first: bool,
}

/// The node around the table.
pub trait Host: Send + Sync {
    /// `None` if the settings no longer have a table.
    fn demand(&self) -> Option<Demand>;

    /// Creates the missing topic, if the node may.
    fn create_topic(&self);
}

#[derive(Debug)]
pub struct ChangeRequest {
    pub schema: Arc<Schema>,
    pub by: String,
    pub reason: String,
    pub is_dry_run: bool,
    /// Whether the change also applies to input that is waiting.
    pub is_immediate: bool,
    /// The version in force in each partition of the cluster, as far as it is known.
    pub in_force: Vec<Option<u64>>,
    /// The newest version of which a live node has a copy.
    pub newest_copy: u64,
    /// For the summary. `None` if they are unknown.
    pub rules: Option<TableUse>,
    pub fleet: Option<Fleet>,
    /// Whether a warning in the summary refuses the change.
    pub is_strict: bool,
}

pub(crate) struct Follower {
    log: Arc<dyn Log>,
    folder: PathBuf,
    topic: TableTopic,
    pub(crate) catalog: Arc<Catalog>,
    /// The versions in force for which the catalog agrees with the topic.
    pub(crate) loaded_for: Option<Vec<TableId>>,
    compared_at: Instant,
    lost_since: Option<Instant>,
    saved: Vec<TableId>,
}

impl Follower {
    /// Starts from the copy on disk.
    pub(crate) fn new(log: Arc<dyn Log>, folder: PathBuf) -> Self {
        let catalog = folder::read(&folder).unwrap_or_else(|error| {
            // Layers are written only once, so a damaged one must go.
            if std::fs::remove_dir_all(&folder).is_ok() {
                tracing::warn!(%error, folder = %folder.display(), "discarded an unusable copy of the device table");
            }
            Catalog::default()
        });
        Self {
            log,
            folder,
            topic: TableTopic::default(),
            saved: catalog.ids(),
            catalog: Arc::new(catalog),
            loaded_for: None,
            compared_at: Instant::now(),
            lost_since: None,
        }
    }

    /// The catalog stays as it is while the topic is unreadable, or lacks some of it.
    pub(crate) fn follow(&mut self, demand: &Demand) -> Result<(), LogError> {
        let log = &*self.log;
        let is_loaded = self.loaded_for.take().as_ref() == Some(&demand.in_force);
        if self.topic.refresh(log, !is_loaded || self.compared_at.elapsed() >= COMPARE_EVERY)? {
            self.compared_at = Instant::now();
            if !self.topic.lost(&self.catalog, &demand.in_force).is_empty() {
                if !demand.restores_first && self.lost_since.get_or_insert_with(Instant::now).elapsed() < RESTORE_DELAY
                {
                    return Ok(());
                }
                self.topic.restore(log, &self.catalog, &demand.in_force)?;
                tracing::warn!("the device topic had lost the table; wrote it again from this node's copy");
                return Ok(());
            }
            self.lost_since = None;
            let loaded = self.topic.load_for(log, &self.catalog, &demand.in_force)?;
            if loaded.newest().is_some() || self.catalog.newest().is_none() {
                self.catalog = Arc::new(loaded);
            }
        }
        self.loaded_for = Some(demand.in_force.clone());
        Ok(())
    }

    pub(crate) fn save(&mut self) -> std::io::Result<()> {
        if self.saved != self.catalog.ids() {
            folder::write(&self.folder, &self.catalog)?;
            self.saved = self.catalog.ids();
        }
        Ok(())
    }

    pub(crate) fn change(
        &mut self,
        request: &ChangeRequest,
        mut edit: Edit,
        demand: &Demand,
    ) -> Result<ChangeResult, ChangeError> {
        for _ in 0..ATTEMPTS_MAX {
            self.follow(demand)?;
            // A file can be large, so its client sends it again.
            let again = if matches!(edit, Edit::File { .. }) { None } else { Some(edit.clone()) };
            if let Some(result) = self.try_change(request, edit)? {
                return Ok(result);
            }
            let Some(again) = again else { break };
            edit = again;
        }
        Err(ChangeError::Unavailable("another change of the table came first; try again".to_owned()))
    }

    /// Returns `None` if another node has written first.
    fn try_change(&mut self, request: &ChangeRequest, edit: Edit) -> Result<Option<ChangeResult>, ChangeError> {
        let base = self.catalog.newest().cloned();
        let table = base.as_ref().map_or_else(DeviceTable::default, |base| base.table.clone());
        let newest = request.in_force.iter().flatten().copied().fold(self.topic.newest_version(), u64::max);
        if self.loaded_for.is_none() || request.newest_copy > table.id.version {
            return Err(ChangeError::Unavailable(
                "the device topic lacks the newest version, and a node is writing it again".to_owned(),
            ));
        }
        let is_lost = newest > table.id.version;
        let mut draft = Draft::new(&table, base.as_ref().map_or(0, |base| base.seal.change.rows));
        self.fill(&mut draft, edit, &request.schema, is_lost.then_some(newest))?;
        let Draft { layer, mut result, sheet, export, .. } = draft;
        let layer = Arc::new(layer.finish());
        let summarize = |rules| {
            Change { base: &table, layer: &layer, sheet: sheet.as_ref() }.summary(rules, request.fleet.as_ref())
        };
        result.summary = request.rules.as_ref().map(summarize);
        if request.is_strict {
            check_strictly(result.summary.as_ref())?;
        }
        let change = &mut result.change;
        // After a loss, a file that confirms an older copy also ends the wait.
        let is_needed = !change.is_empty() || export.is_some() || (is_lost && change.rows > result.kept);
        change.version = if is_needed { newest.saturating_add(1) } else { table.id.version };
        change.at = WallTime(wall_clock_ms());
        change.by.clone_from(&request.by);
        change.reason.clone_from(&request.reason);
        if !is_needed || request.is_dry_run {
            return Ok(Some(result));
        }
        let layers = table.layers_with(layer);
        let mut ids: Vec<_> =
            base.iter().flat_map(|base| base.seal.layers.iter().copied()).take(layers.len() - 1).collect();
        ids.extend(layers.last().map(|top| LayerId::of(change.version, top.bytes())));
        let bytes: usize = ids.iter().map(|id| id.bytes).sum();
        if bytes > TABLE_BYTES_MAX {
            return Err(ChangeError::Refused(format!(
                "the table would take {bytes} bytes; the limit is {TABLE_BYTES_MAX}"
            )));
        }
        let input_ends = self.input_ends(request.in_force.len());
        let seal = Seal { change: change.clone(), layers: ids, input_ends, is_immediate: request.is_immediate, export };
        Ok(self.publish(Version::new(Arc::new(seal), layers), request)?.then_some(result))
    }

    /// If a version is `lost`, only a whole file can replace it.
    fn fill(
        &mut self,
        draft: &mut Draft<'_>,
        edit: Edit,
        schema: &Schema,
        lost: Option<u64>,
    ) -> Result<(), ChangeError> {
        let check_not_lost = || match lost {
            Some(version) => Err(ChangeError::Refused(format!(
                "version {version} of the device table is lost. Repair: hotspare devices apply FILE, with all rows and without the column of --for-edit"
            ))),
            None => Ok(()),
        };
        match edit {
            Edit::File { bytes, remove } => {
                let file = TableFile::open(bytes, schema).map_err(ChangeError::Refused)?;
                let mut edits = None;
                if let Some(mark) = file.export_mark().map_err(ChangeError::Refused)? {
                    check_not_lost()?;
                    edits = Some(self.begin_edits(mark)?);
                }
                draft.apply_file(&file, schema, remove, edits).map_err(ChangeError::Refused)
            }
            Edit::Cells { device, cells } => {
                check_not_lost()?;
                draft.apply_cells(device.trim(), &cells, schema).map_err(ChangeError::Refused)
            }
            Edit::Removal { device } => check_not_lost().map(|()| draft.remove(device.trim())),
        }
    }

    fn begin_edits(&mut self, mark: ExportMark) -> Result<Edits, ChangeError> {
        let loaded = self.topic.load(&*self.log, &self.catalog, |seal| seal.id() == mark.table)?;
        let exported = match loaded.newest() {
            Some(version) => version.table.clone(),
            None if mark.table == TableId::default() => DeviceTable::default(),
            None => {
                return Err(ChangeError::Refused(format!(
                    "the file is an export of version {}, which this cluster does not have, so its edits are unknown; a replaced version is kept for \
                     8 days. Repair: run hotspare devices export --for-edit again. To apply all cells, delete the column {mark}",
                    mark.table.version
                )));
            }
        };
        let mut applied = self.topic.seals().filter_map(|seal| Some((seal.version(), seal.export?)));
        Ok(Edits::new(
            mark,
            exported,
            applied.find(|(version, export)| *version > mark.table.version && export.id == mark.id),
        ))
    }

    fn publish(&mut self, version: Version, request: &ChangeRequest) -> Result<bool, LogError> {
        self.loaded_for = None;
        if !self.topic.write(&*self.log, &version)? {
            return Ok(false);
        }
        tracing::info!(by = request.by, change = %version.seal.change, "device table changed");
        let catalog = Arc::make_mut(&mut self.catalog);
        catalog.seals.push(Arc::clone(&version.seal));
        catalog.versions.push(version);
        let oldest_in_force = request.in_force.iter().flatten().copied().min().unwrap_or(0);
        // The earlier time counts, in case the clock of the node or the broker is ahead.
        let now_ms = wall_clock_ms().min(self.topic.written_ms);
        if let Err(error) = self.topic.delete_old(&*self.log, now_ms, oldest_in_force) {
            tracing::warn!(%error, "old versions of the device table stay until its next change");
        }
        Ok(true)
    }

    /// A partition whose end is unknown switches once it has caught up.
    fn input_ends(&self, partitions: usize) -> Vec<Offset> {
        let inputs: Vec<_> = (0..).take(partitions).map(|number| (Topic::Input, PartitionId(number))).collect();
        let ends = block_on(self.log.offsets(&inputs, OffsetSpec::Stable));
        ends.into_iter().map(|end| end.unwrap_or(Offset(i64::MAX))).collect()
    }
}

fn check_strictly(summary: Option<&ChangeSummary>) -> Result<(), ChangeError> {
    match summary {
        Some(summary) if !summary.warnings.is_empty() => Err(ChangeError::Refused(summary.warnings.join("; "))),
        Some(summary) if summary.unmatched_rows.is_some() => Ok(()),
        _ => Err(ChangeError::Refused(
            "--strict needs the rules and the reporting devices, and a partition cannot respond. Repair: see hotspare status".to_owned(),
        )),
    }
}
