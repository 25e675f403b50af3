//! Orders what a cluster has done between the input records: facts, releases, switches of the device table and changes of settings.
//!
//! Several of them can precede one offset. Each release, switch and change names the log time and the number of changes before it,
//! and that decides which facts come first.

use std::collections::VecDeque;
use std::sync::Arc;

use hotspare_types::Offset;
use hotspare_windows::changelog::{Release, ReplayPoint, TableSwitch};
use hotspare_windows::devices::{DeviceTable, TableId};
use hotspare_windows::settings::{Change, Settings};
use hotspare_windows::store::{Store, TimeFact, recorded_facts};

use super::{Host, Replay};

/// What is still to come, oldest first.
#[derive(Default)]
pub struct Schedule {
    /// Each with the input offset that it precedes.
    pub facts: VecDeque<(Offset, TimeFact)>,
    /// Each with its real time.
    pub switches: VecDeque<(TableSwitch, i64)>,
    /// Each with its real time.
    releases: VecDeque<(Release, i64)>,
    changes: VecDeque<(Change, Arc<Settings>)>,
    /// Whether the store must have the version of the table that its state names. Otherwise the caller may have supplied another.
    needs_recorded_table: bool,
}

impl Schedule {
    /// The facts, releases and switches that the cluster's state has recorded since the state `start`.
    #[must_use]
    pub fn recorded(start: &Store, cluster: &Store) -> Self {
        let begin = start.progress().map(|progress| progress.next_input_offset).unwrap_or_default();
        let mut facts = recorded_facts(cluster);
        facts.retain(|(before, _)| *before >= begin);
        let is_pending =
            |(release, _): &(Release, _)| release.point.before >= begin && !start.releases().contains_key(release);
        let releases = cluster.releases().clone().into_iter().filter(is_pending).collect();
        let is_newer = |(switch, _): &(TableSwitch, _)| switch.number > start.switch_count();
        let switches = cluster.table_switches().clone().into_iter().filter(is_newer).collect();
        Self { facts, switches, releases, changes: VecDeque::new(), needs_recorded_table: true }
    }

    /// Adds each change that leads from the settings `from` to `to`.
    pub fn add_changes(&mut self, from: &Settings, to: &Arc<Settings>) {
        for settings in to.lineage().take_while(|settings| settings.hash() != from.hash()) {
            if let Some(before) = settings.predecessor() {
                self.changes.push_front((before.change, Arc::clone(settings)));
            }
        }
    }

    /// Applies all that precedes the record at `offset`. `load` returns a version of the device table.
    pub fn advance<H: Host>(
        &mut self,
        replay: &mut Replay,
        offset: Offset,
        host: &mut H,
        mut load: impl FnMut(TableId) -> Result<DeviceTable, H::Error>,
    ) -> Result<(), H::Error> {
        loop {
            if self.needs_recorded_table
                && let Some(id) = replay.store.missing_table()
            {
                replay.store.supply_table(load(id)?);
            }
            let changes = replay.store.changes();
            let is_due = |point: ReplayPoint| point.before <= offset && point.changes <= changes;
            if let Some(&(Release { point, kind, .. }, _)) = self.releases.front()
                && is_due(point)
            {
                let next = || self.releases.pop_front_if(|(it, _)| it.point == point && it.kind == kind);
                let releases: Vec<_> = std::iter::from_fn(next).collect();
                self.advance_to(replay, point, host)?;
                replay.edit(point.before, host, |store| store.replay_releases(&releases))?;
            } else if let Some((switch, now_ms)) = self.switches.pop_front_if(|(switch, _)| is_due(switch.point)) {
                let TableSwitch { point, table, time_ms, written_ms, .. } = switch;
                self.advance_to(replay, point, host)?;
                let table = load(table)?;
                let switch = |store: &mut Store| store.switch_table(table, point.before, time_ms, written_ms, now_ms);
                replay.edit(point.before, host, switch)?;
            } else if let Some((change, next)) = self.changes.front().filter(|(it, _)| it.offset <= offset).cloned() {
                let point = ReplayPoint { before: change.offset, changes, log_time_ms: change.log_time_ms };
                self.advance_to(replay, point, host)?;
                self.changes.pop_front();
                replay.change(change.offset, next, host)?;
            } else {
                return self.apply_facts(replay, offset, None, host);
            }
        }
    }

    fn advance_to<H: Host>(&mut self, replay: &mut Replay, point: ReplayPoint, host: &mut H) -> Result<(), H::Error> {
        // Facts that follow a set-back at this offset must wait for it.
        let changes = self.changes.iter().map(|(change, _)| change).take_while(|change| change.offset == point.before);
        let until_ms = changes.filter_map(|change| change.set_back_ms).fold(point.log_time_ms, i64::min);
        self.apply_facts(replay, point.before, Some(until_ms), host)?;
        replay.raise_log_time(point.before, point.log_time_ms, host)
    }

    /// Applies the facts up to `offset`. If something changes there at log time `change_ms`, later facts wait for the change.
    fn apply_facts<H: Host>(
        &mut self,
        replay: &mut Replay,
        offset: Offset,
        change_ms: Option<i64>,
        host: &mut H,
    ) -> Result<(), H::Error> {
        let is_due = |(before, fact): &mut (Offset, TimeFact)| match (*fact, change_ms) {
            (TimeFact::LogTime(log_time_ms), Some(change_ms)) if *before == offset => log_time_ms <= change_ms,
            (TimeFact::Hold { from_ms, .. }, Some(change_ms)) if *before == offset => from_ms <= change_ms,
            (TimeFact::Outage(from_ms, ..), Some(change_ms)) if *before == offset => from_ms < change_ms,
            (TimeFact::Arrival(_) | TimeFact::Confirmation(..), Some(_)) => *before < offset,
            _ => *before <= offset,
        };
        while let Some((before, fact)) = self.facts.pop_front_if(is_due) {
            replay.fact(before, fact, host)?;
        }
        Ok(())
    }
}
