//! Kills a process at each named point of the code. Only a few of the points get real processes in `tests/run`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hotspare_cluster_core::operation::OperationKind;
use hotspare_os::simulation::faults::{Dice, Fault};
use hotspare_os::simulation::{self, Crash, HostId};
use hotspare_types::Slot;

use crate::accidents::Scenario;
use crate::operators::Deed;
use crate::storm::Event;
use crate::world::{NAMES, Shape};

/// The failure of a seed in which no process came to the point.
pub const NOT_REACHED: &str = "the failpoint was not reached";

/// The points at which the old active, its successor or the Raft leader can die during an operation.
pub const OF_OPERATIONS: [&str; 11] = [
    "leader_before_switchover",
    "leader_after_switchover",
    "handover_before_ready",
    "handover_after_ready",
    "handover_before_last_commit",
    "handover_after_last_commit",
    "handover_after_left",
    "after_fence",
    "between_fence_and_catch_up",
    "before_settings_commit",
    "after_settings_commit",
];

/// The steps `form`, `retire` and `forget` need other nodes than these three voters. `tests/with-kafka/membership.rs` has them, and
/// `world/zones.rs` interrupts `set_voters`.
const OTHERS: [&str; 24] = [
    "active_turn",
    "after_decode",
    "mid_produce",
    "before_commit",
    "after_commit",
    "standby_read",
    "checkpoint_before_rename",
    "checkpoint_after_rename",
    "restore_mid",
    "after_reseed_commit",
    "leader_before_act",
    "leader_after_act",
    "leader_before_drained",
    "leader_after_drained",
    "leader_before_allot",
    "leader_after_allot",
    "leader_before_learn",
    "leader_after_learn",
    "adopt_before_identity",
    "adopt_after_identity",
    "leader_before_swap",
    "leader_after_swap",
    "leader_before_tombstone",
    "leader_after_tombstone",
];

pub fn all() -> impl Iterator<Item = &'static str> {
    OF_OPERATIONS.into_iter().chain(OTHERS)
}

static IS_REACHED: AtomicBool = AtomicBool::new(false);

/// Whether any process has died at a failpoint.
pub fn is_reached() -> bool {
    IS_REACHED.load(Ordering::Relaxed)
}

/// Arms a failpoint to kill the first process that reaches it.
pub fn kill_at(point: &'static str) {
    let done = Arc::new(AtomicBool::new(false));
    let kill = move || {
        if !done.swap(true, Ordering::Relaxed) {
            tracing::info!(point, "dies here");
            IS_REACHED.store(true, Ordering::Relaxed);
            simulation::kill_here();
        }
    };
    fail::cfg_callback(point, kill).expect("a callback is a valid action");
}

pub fn disarm() {
    all().chain(["before_table_seal"]).for_each(fail::remove);
}

/// The accident without which no process comes to the point.
pub fn scenario(point: &str) -> Option<Scenario> {
    (point == "after_reseed_commit").then_some(Scenario::DeletedChangelog)
}

/// Instead of a storm: a change of the settings, a drain, a restart and the loss of a disk, which together pass all points.
pub fn tour(seed: u64, shape: Shape, point: &'static str) -> Vec<(Duration, Event)> {
    let mut dice = Dice::new(seed, 11);
    let mut host = || HostId(usize::try_from(dice.below(shape.nodes as u64)).expect("few"));
    let (drained, lost) = (host(), host());
    let slot = Slot(NAMES[drained.0].into());
    let mut events = vec![(3_000, Event::Deed(Deed::KillAt(point)))];
    if scenario(point).is_none() {
        events.extend([
            (3_200, Event::Deed(Deed::Configure(host(), seed))),
            (4_000, Event::Deed(Deed::Ask(host(), OperationKind::Drain { slot: slot.clone(), evacuate: false }))),
            (6_000, Event::Deed(Deed::Ask(host(), OperationKind::Undrain { slot }))),
            (6_500, Event::Fault(Fault::Crash(drained, Crash::Process))),
            (6_700, Event::Fault(Fault::Start { host: drained, without_disk: false })),
            (9_000, Event::Fault(Fault::Crash(lost, Crash::Process))),
            (9_200, Event::Fault(Fault::Start { host: lost, without_disk: true })),
        ]);
    }
    events.into_iter().map(|(at_ms, event)| (Duration::from_millis(at_ms), event)).collect()
}
