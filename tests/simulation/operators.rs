//! What operators do while things go wrong: acts on the cluster, planned stops of nodes, and the deaths that meet them in the
//! middle of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hotspare_cluster::{Act, ActRequest, TokenHash, View, Which};
use hotspare_system::simulation::faults::Dice;
use hotspare_system::simulation::{self, HostId};
use hotspare_types::{PartitionId, Slot};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::world::{NAMES, STORM_BEGIN, STORM_END, Shape};

/// Points of the code at which a process dies: of the old active, of its successor and of the Raft leader.
const POINTS: [&str; 11] = [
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

#[derive(Debug, Clone)]
pub enum Deed {
    /// An operator asks the node on this host for it.
    Ask(HostId, Act),
    /// An operator asks the node on this host for other settings, of which there are many.
    Configure(HostId, u64),
    /// SIGTERM; the process is started again a while after its end.
    Stop(HostId),
    /// Whoever comes to this point next dies there.
    KillAt(&'static str),
    /// The process of the Raft leader dies.
    KillLeader,
}

/// Deeds in the order of time.
pub fn draw(seed: u64, shape: Shape) -> Vec<(Duration, Deed)> {
    let mut dice = Dice::new(seed, 4);
    let mut drawn = Vec::new();
    for _ in 0..2 + dice.below(5) {
        let at = dice.time(STORM_BEGIN, STORM_END);
        let deed = one(&mut dice, shape);
        let moves = matches!(
            deed,
            Deed::Ask(_, Act::Switchover { .. } | Act::Drain { .. } | Act::Failover { .. }) | Deed::Stop(_)
        );
        if moves && dice.chance(400) {
            drawn.push((at, Deed::KillAt(dice.pick(&POINTS))));
        } else if dice.chance(150) {
            drawn.push((at + dice.time(Duration::ZERO, Duration::from_millis(60)), Deed::KillLeader));
        }
        drawn.push((at, deed));
    }
    // Of their own dice, so that the other acts of a seed stay what they are.
    let mut dice = Dice::new(seed, 6);
    for _ in 0..dice.below(4) {
        let at = dice.time(STORM_BEGIN, STORM_END);
        if dice.chance(300) {
            drawn.push((at, Deed::KillAt(dice.pick(&["before_settings_commit", "after_settings_commit"]))));
        }
        drawn.push((at, Deed::Configure(host(&mut dice, shape), dice.below(1_000))));
    }
    drawn.sort_by_key(|(at, _)| *at);
    drawn
}

/// Settings that differ from these in something with which a state can go on.
pub fn other_settings(settings: &str, number: u64) -> String {
    let mut settings: Value = serde_json::from_str(settings).expect("as it was written");
    settings.as_object_mut().expect("an object").remove("changes");
    let time = |times: [&str; 3]| Value::from(times[usize::try_from(number / 5 % 3).expect("few")]);
    if settings["window"].is_null() {
        settings["window"] = json!({});
    }
    if number % 5 == 3 {
        let mut first = settings["window"].clone();
        if first.is_object() {
            first["name"] = "first".into();
            settings["window"] = json!([first, { "name": "second", "size": "15s" }]);
        }
        return settings.to_string();
    }
    let windows = match &mut settings["window"] {
        Value::Array(windows) => windows.iter_mut().collect(),
        window => vec![window],
    };
    for window in windows {
        match number % 5 {
            0 => window["grace"] = time(["0s", "7s", "45s"]),
            1 => window["idle_close"] = time(["off", "5s", "30s"]),
            2 => window["retention"] = time(["off", "40s", "3m"]),
            _ => {}
        }
    }
    if number % 5 == 4 {
        settings["output"]["dead_letter"] =
            [json!([]), json!(["late"]), json!(["missing"])][usize::try_from(number / 5 % 3).expect("few")].clone();
    }
    settings.to_string()
}

fn host(dice: &mut Dice, shape: Shape) -> HostId {
    HostId(usize::try_from(dice.below(shape.nodes as u64)).expect("few"))
}

fn slot(dice: &mut Dice, shape: Shape) -> Slot {
    Slot(NAMES[host(dice, shape).0].into())
}

fn one(dice: &mut Dice, shape: Shape) -> Deed {
    let through = host(dice, shape);
    let partition = PartitionId(u32::try_from(dice.below(shape.partitions.into())).expect("few"));
    let one = Some(partition).filter(|_| dice.chance(500));
    let which = match dice.below(4) {
        0 => Which::All,
        1 => Which::Node(slot(dice, shape)),
        _ => Which::Partitions(vec![partition]),
    };
    let to = Some(slot(dice, shape)).filter(|_| dice.chance(400));
    let allow_cold = dice.chance(200);
    let act = match dice.below(20) {
        0..8 => Act::Switchover { which, to, allow_cold },
        8..10 => Act::Failover { which, to, allow_cold, allow_nofailover: false },
        10..12 => Act::Pause { partition: one, for_ms: 200 + dice.below(4_000) },
        12 => Act::Resume { partition: one },
        13..15 => Act::Drain { slot: slot(dice, shape), evacuate: dice.chance(200) },
        15 => Act::Undrain { slot: slot(dice, shape) },
        _ => return Deed::Stop(through),
    };
    Deed::Ask(through, act)
}

/// What the one operator shows.
pub const TOKEN: &str = "alice-0123456789-0123456789-0123456789";

pub fn token_hash() -> TokenHash {
    TokenHash(Sha256::digest(TOKEN).into())
}

pub fn request(act: Act) -> ActRequest {
    ActRequest { act, by: "alice".to_owned(), reason: "simulated".to_owned(), request_id: None, dry_run: false }
}

/// Arms a point: the first process that comes there dies.
pub fn kill_at(point: &'static str) {
    let done = Arc::new(AtomicBool::new(false));
    let kill = move || {
        if !done.swap(true, Ordering::Relaxed) {
            tracing::info!(point, "dies here");
            simulation::kill_here();
        }
    };
    fail::cfg_callback(point, kill).expect("a callback is a valid action");
}

/// Nobody dies at a point any more.
pub fn disarm() {
    POINTS.iter().for_each(fail::remove);
}

/// The acts that end what operators began and left: pauses and drains.
pub fn tidy(view: &View) -> Vec<Act> {
    let of_partition = |partition: &hotspare_cluster::PartitionView| {
        partition.pause.as_ref().map(|_| Act::Resume { partition: Some(partition.partition) })
    };
    let all = view.pause.as_ref().map(|_| Act::Resume { partition: None });
    let drained = view.nodes.iter().filter(|node| node.drain.is_some());
    let undrain = drained.map(|node| Act::Undrain { slot: node.slot.clone() });
    all.into_iter().chain(view.partitions.iter().filter_map(of_partition)).chain(undrain).collect()
}
