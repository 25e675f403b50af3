//! Decides which partitions release a series or device that several of them hold. SEMANTICS 10.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_types::sensors::release::{DeviceMove, NameHash, ReleaseKind};
use hotspare_types::{Epoch, PartitionId};
use hotspare_windows::store::Holding;

/// A reading that is further ahead does not show where its device is.
const AHEAD_MAX_MS: i64 = 60_000;
/// Records without a key make a device hop for ever, and each release restarts its alarms. So the pause between them doubles.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_hours(24);

pub(super) struct Held {
    pub(super) name: NameHash,
    pub(super) partition: PartitionId,
    pub(super) holding: Holding,
}

/// For each partition of a topic, a value that changes when the partition gains a name.
pub(super) type KeyVersions = Vec<(Epoch, u64)>;

#[derive(Default)]
pub(super) struct Planner {
    /// The versions before the last scan, if that scan was complete and found no name twice.
    settled_at: Option<KeyVersions>,
    /// The time of each name's last release, and the pause that follows it.
    released: BTreeMap<NameHash, (Instant, Duration)>,
}

impl Planner {
    /// Whether a scan would find nothing. A device that moves is a new name in its new partition.
    pub(super) fn is_settled(&self, versions: Option<&KeyVersions>) -> bool {
        versions.is_some() && versions == self.settled_at.as_ref()
    }

    /// Call it before [`Self::plan`], with `None` if the holdings are incomplete.
    pub(super) fn begin_scan(&mut self, versions: Option<KeyVersions>) {
        self.settled_at = versions;
    }

    /// Takes the holdings of one topic.
    pub(super) fn plan(&mut self, mut held: Vec<Held>, now_ms: i64, now: Instant) -> Vec<DeviceMove> {
        self.released.retain(|_, (at, _)| now - *at < 2 * BACKOFF_MAX);
        // The holding with the subject includes the series.
        held.sort_unstable_by_key(|it| (it.name, it.partition, Reverse(it.holding.active_ms)));
        held.dedup_by_key(|it| (it.name, it.partition));
        let mut moves = Vec::new();
        for holders in held.chunk_by(|one, other| one.name == other.name).filter(|holders| holders.len() > 1) {
            self.settled_at = None;
            let name = holders[0].name;
            let last = self.released.get(&name).copied();
            if last.is_some_and(|(at, pause)| now - at < pause) {
                continue;
            }
            let count = moves.len();
            for old in holders {
                let kinds = holders.iter().filter_map(|new| release_kind(&old.holding, &new.holding, now_ms));
                let Some(kind) = kinds.max() else { continue };
                // Without a subject, the first release only records that the device has moved.
                if kind == ReleaseKind::Series || old.holding.active_ms.is_some() || last.is_none() {
                    moves.push(DeviceMove { from: old.partition, name, kind, newest_ms: old.holding.newest_ms });
                }
            }
            if moves.len() > count {
                let pause = match last {
                    Some((_, pause)) => (2 * pause).min(BACKOFF_MAX),
                    None => BACKOFF_MIN,
                };
                self.released.insert(name, (now, pause));
            }
        }
        moves.sort_by_key(|it| it.from);
        moves
    }
}

/// What `old` has to release, if the device has moved on to `new`.
fn release_kind(old: &Holding, new: &Holding, now_ms: i64) -> Option<ReleaseKind> {
    let is_ahead = |holding: &Holding| holding.newest_ms > now_ms + AHEAD_MAX_MS;
    // A backlog makes old readings arrive late, and a wrong clock makes them look new. So both times have to agree.
    let has_moved = match (is_ahead(old), is_ahead(new)) {
        (true, false) => is_more_recently_active(new, old),
        (false, true) if !is_more_recently_active(new, old) => false,
        _ => new.newest_ms > old.newest_ms && !is_more_recently_active(old, new),
    };
    // Otherwise a freezer that is still warm would seem to recover for the length of `for`.
    let awaits_alarm = old.has_open_alarm && new.is_raising;
    let has_passed_windows = old.closes_ms.is_some_and(|closes_ms| closes_ms <= new.newest_ms);
    if !has_moved || awaits_alarm {
        None
    } else if has_passed_windows {
        Some(ReleaseKind::Series)
    } else {
        Some(ReleaseKind::Alarms)
    }
}

/// A holding without a subject counts as never active.
fn is_more_recently_active(one: &Holding, other: &Holding) -> bool {
    let Some(one_ms) = one.active_ms else { return false };
    other.active_ms.is_none_or(|other_ms| one_ms > other_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time_ms: i64) -> Holding {
        Holding { newest_ms: time_ms, closes_ms: Some(time_ms + 100), active_ms: Some(time_ms), ..Holding::default() }
    }

    fn plan(planner: &mut Planner, holdings: [Holding; 2], now: Instant) -> Vec<(u32, ReleaseKind)> {
        let held = |(number, holding)| Held { name: NameHash::of("d", None), partition: PartitionId(number), holding };
        planner
            .plan((0..).zip(holdings).map(held).collect(), 1_000, now)
            .iter()
            .map(|it| (it.from.0, it.kind))
            .collect()
    }

    #[test]
    fn scans_rest_while_no_name_is_held_twice_or_added() {
        let held = |partition| Held {
            name: NameHash::of("a", None),
            partition: PartitionId(partition),
            holding: Holding::default(),
        };
        let versions = vec![(Epoch(1), 7)];
        let mut planner = Planner::default();
        for holders in [2, 1] {
            planner.begin_scan(Some(versions.clone()));
            planner.plan((0..holders).map(held).collect(), 0, Instant::now());
            assert_eq!(planner.is_settled(Some(&versions)), holders == 1);
        }
        assert!(!planner.is_settled(Some(&vec![(Epoch(1), 8)])) && !planner.is_settled(None));
    }

    #[test]
    fn only_the_partition_that_the_device_has_left_releases_it() {
        let alarms = Some(ReleaseKind::Alarms);
        for (case, old, new, wanted) in [
            ("within the window", at(0), at(99), alarms),
            ("after the window", at(0), at(100), Some(ReleaseKind::Series)),
            ("the same reading", at(0), at(0), None),
            ("a backlog in the old partition", Holding { active_ms: Some(500), ..at(0) }, at(100), None),
            ("a clock that was ahead", Holding { active_ms: Some(0), ..at(9_000_000) }, at(100), alarms),
            ("still warm", Holding { has_open_alarm: true, ..at(0) }, Holding { is_raising: true, ..at(1) }, None),
        ] {
            let found = plan(&mut Planner::default(), [old, new], Instant::now());
            assert_eq!(found, Vec::from_iter(wanted.map(|kind| (0, kind))), "{case}");
        }
    }

    #[test]
    fn a_device_that_keeps_hopping_is_released_ever_more_rarely() {
        let mut planner = Planner::default();
        let start = Instant::now();
        let hop = |second: u32| {
            plan(&mut planner, [at(1), at(i64::from(second % 2 * 2))], start + Duration::from_secs(second.into()))
        };
        assert_eq!((0..3_600).flat_map(hop).count(), 12);
    }
}
