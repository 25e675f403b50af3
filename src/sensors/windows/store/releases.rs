//! Removes the series and subjects of devices that have moved or were scrapped. SEMANTICS 10.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_types::Offset;
use hotspare_types::sensors::release::{NameHash, ReleaseKind, ReleaseRequest, Released};
use serde::{Deserialize, Serialize};

use super::series::definition::Definition;
use super::tables::subjects::SubjectId;
use super::{SeriesId, Store};
use crate::changelog::Release;

/// A page of holdings covers this many series and subjects, so that it occupies the replica only briefly.
const PAGE_SLOTS: u32 = 2_000;

/// What a partition holds of one series or device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// The time of the newest reading.
    pub newest_ms: i64,
    /// The watermark that closes the last open window. `None` without a series.
    pub closes_ms: Option<i64>,
    /// The arrival of the last sign of life. `None` without a subject.
    pub active_ms: Option<i64>,
    pub has_open_alarm: bool,
    /// Whether a `for` is running.
    pub is_raising: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HoldingsPage {
    /// A name can occur twice.
    pub holdings: Vec<(NameHash, Holding)>,
    pub next: Option<u32>,
}

#[derive(Clone, Copy, Default)]
struct Ids {
    series: Option<SeriesId>,
    subject: Option<SubjectId>,
}

impl Store {
    /// Lists the series and subjects from a cursor on. The first cursor is 0.
    #[must_use]
    pub fn holdings(&self, from: u32) -> HoldingsPage {
        let table = self.engine.series();
        let subjects = self.engine.alarms().subjects();
        let slots = table.slots().max(subjects.slots());
        let until = from.saturating_add(PAGE_SLOTS).min(slots);
        let mut holdings = Vec::new();
        for id in (from..until).map(SeriesId) {
            if let Some(key) = table.names_of(id) {
                let ids = Ids { series: Some(id), subject: None };
                holdings.push((NameHash::of(key.device, Some(key.metric)), self.holding(ids)));
            }
            if let Some((key, _)) = subjects.get(id) {
                let ids = Ids { series: key.metric.and_then(|it| table.find(key.device, it)), subject: Some(id) };
                holdings.push((NameHash::of(key.device, key.metric), self.holding(ids)));
            }
        }
        HoldingsPage { holdings, next: (until < slots).then_some(until) }
    }

    fn holding(&self, ids: Ids) -> Holding {
        let mut holding = Holding { newest_ms: i64::MIN, ..Holding::default() };
        if let Some(series) = ids.series.and_then(|id| self.engine.series().snapshot(id.0, self.settings.windows())) {
            let windows = Definition::all(&self.settings)
                .filter_map(|definition| Some(definition.due_ms(series.open_windows(definition, i64::MIN).last()?)));
            holding.newest_ms = series.metadata.watermark_ms;
            holding.closes_ms = Some(windows.fold(series.newest_end_ms(&self.settings), i64::max));
        }
        if let Some((_, subject)) = ids.subject.and_then(|id| self.engine.alarms().subjects().get(id)) {
            let heard_ms = subject.followed.map(|followed| followed.time_ms).or(subject.heard_ms);
            holding.newest_ms = heard_ms.unwrap_or(holding.newest_ms);
            // Without a reading, the active time is that of a window or of a new rule.
            holding.active_ms = Some(if subject.followed.is_some() { subject.active_ms } else { i64::MIN });
            holding.has_open_alarm = subject.open_alarms().next().is_some();
            holding.is_raising =
                subject.alarms.iter().any(|alarm| alarm.raised.is_none() && alarm.kind.judges_readings());
        }
        holding
    }

    fn find_ids(&self, is_wanted: impl Fn(NameHash) -> bool) -> BTreeMap<NameHash, Ids> {
        let table = self.engine.series();
        let mut found = BTreeMap::<_, Ids>::new();
        for id in (0..table.slots()).map(SeriesId) {
            let name = table.names_of(id).map(|key| NameHash::of(key.device, Some(key.metric)));
            if let Some(name) = name.filter(|name| is_wanted(*name)) {
                found.entry(name).or_default().series = Some(id);
            }
        }
        for (id, key, _) in self.engine.alarms().subjects().iter() {
            let name = NameHash::of(key.device, key.metric);
            if is_wanted(name) {
                found.entry(name).or_default().subject = Some(id);
            }
        }
        found
    }

    /// Removes devices just before an input offset, until the open batch has about `entries_max` entries. The batch must be empty,
    /// and no timer overdue. Unless the result says that it is done, the caller commits and calls again.
    pub fn release(
        &mut self,
        request: &ReleaseRequest,
        before: Offset,
        now_ms: i64,
        entries_max: usize,
    ) -> Result<Released, String> {
        let targets: Vec<_> = match request {
            ReleaseRequest::Devices(devices) => {
                let devices = BTreeSet::from_iter(devices.iter().map(|device| NameHash::of(device, None).device));
                let found = self.find_ids(|name| devices.contains(&name.device)).into_iter();
                found.map(|(name, ids)| (name, ReleaseKind::Forgotten, ids)).collect()
            }
            ReleaseRequest::Moves(moves) => {
                let moves: BTreeMap<_, _> = moves.iter().map(|it| (it.name, it)).collect();
                let mut found = self.find_ids(|name| moves.contains_key(&name));
                found.retain(|name, ids| self.holding(*ids).newest_ms == moves[name].newest_ms);
                found.into_iter().map(|(name, ids)| (name, moves[&name].kind, ids)).collect()
            }
        };
        let point = self.point_at(before);
        let mut count = 0;
        for (name, kind, Ids { series, subject }) in targets {
            let release = Release { point, kind, name };
            if count > 0 && self.pending().entries >= entries_max {
                return Ok(Released { count, is_done: false });
            }
            if !self.releases().contains_key(&release) {
                self.engine.release(&self.settings, release, now_ms, series, subject);
                count += 1;
            }
        }
        Ok(Released { count, is_done: true })
    }

    /// Those of the devices that were forgotten just before an input offset.
    pub(super) fn forgotten_at<'a>(&self, devices: &'a [String], before: Offset) -> Vec<&'a String> {
        let point = self.point_at(before);
        let releases = self.releases().keys().filter(|it| it.point == point && it.kind == ReleaseKind::Forgotten);
        let forgotten = BTreeSet::from_iter(releases.map(|release| release.name.device));
        devices.iter().filter(|device| forgotten.contains(&NameHash::of(device, None).device)).collect()
    }

    /// The recent releases in order, each with its real time.
    #[must_use]
    pub fn releases(&self) -> &BTreeMap<Release, i64> {
        self.engine.time().facts().releases()
    }

    /// Repeats the releases of one point and kind. There must be no open batch.
    pub fn replay_releases(&mut self, releases: &[(Release, i64)]) {
        let found = self.find_ids(|name| releases.binary_search_by_key(&name, |(release, _)| release.name).is_ok());
        for (release, now_ms) in releases {
            let Ids { series, subject } = found.get(&release.name).copied().unwrap_or_default();
            self.engine.release(&self.settings, *release, *now_ms, series, subject);
        }
    }
}
