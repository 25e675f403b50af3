//! Simulated operator activity during faults: operations, planned stops, and crashes in the middle of them.

use std::time::Duration;

use hotspare_cluster_core::operation::{OperationKind, OperationRequest, PartitionSelector, TokenHash};
use hotspare_cluster_core::view::View;
use hotspare_os::simulation::HostId;
use hotspare_os::simulation::faults::Dice;
use hotspare_types::{PartitionId, Slot, WallTime};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::failpoints;
use crate::input::FIRST_MS;
use crate::world::{NAMES, STORM_BEGIN, STORM_END, Shape};

#[derive(Debug, Clone)]
pub enum Deed {
    /// Submits an operation through this host.
    Ask(HostId, OperationKind),
    /// Submits one of many settings variants through this host.
    Configure(HostId, u64),
    /// Applies one of many files of devices through this host.
    ChangeTable(HostId, u64),
    /// Sends SIGTERM. The process restarts some time after it exits.
    Stop(HostId),
    /// Kills the next process that reaches this failpoint.
    KillAt(&'static str),
    /// The process of the Raft leader dies.
    KillLeader,
}

/// Generates a seed's operator actions in chronological order.
pub fn draw(seed: u64, shape: Shape) -> Vec<(Duration, Deed)> {
    let mut dice = Dice::new(seed, 4);
    let mut drawn = Vec::new();
    for _ in 0..2 + dice.below(5) {
        let at = dice.time(STORM_BEGIN, STORM_END);
        let deed = one(&mut dice, shape);
        let moves = matches!(
            deed,
            Deed::Ask(
                _,
                OperationKind::Switchover { .. } | OperationKind::Drain { .. } | OperationKind::Failover { .. }
            ) | Deed::Stop(_)
        );
        if moves && dice.chance(400) {
            drawn.push((at, Deed::KillAt(dice.pick(&failpoints::OF_OPERATIONS))));
        } else if dice.chance(150) {
            drawn.push((at + dice.time(Duration::ZERO, Duration::from_millis(60)), Deed::KillLeader));
        }
        drawn.push((at, deed));
    }
    // Use a separate random stream, so that the seed's other actions do not change.
    let mut dice = Dice::new(seed, 6);
    for _ in 0..dice.below(4) {
        let at = dice.time(STORM_BEGIN, STORM_END);
        if dice.chance(300) {
            drawn.push((at, Deed::KillAt(dice.pick(&["before_settings_commit", "after_settings_commit"]))));
        }
        let deed = if dice.chance(300) {
            let (device, time) = (format!("d{}", dice.below(6)), WallTime(FIRST_MS).after(dice.below(60_000)));
            Deed::Ask(host(&mut dice, shape), OperationKind::ResetDevice { device, time: Some(time) })
        } else {
            Deed::Configure(host(&mut dice, shape), dice.below(1_000))
        };
        drawn.push((at, deed));
    }
    let mut dice = Dice::new(seed, 79);
    for _ in 0..dice.below(3) {
        let first = dice.below(6);
        let others = (first + 1..first + seed % 3 + 1).map(|number| format!("d{number}")).collect();
        let kind = OperationKind::ForgetDevice { device: format!("d{first}"), others };
        drawn.push((dice.time(STORM_BEGIN, STORM_END), Deed::Ask(host(&mut dice, shape), kind)));
    }
    drawn.sort_by_key(|(at, _)| *at);
    drawn
}

/// Derives different settings that are compatible with the existing state.
pub fn other_settings(mut settings: Value, number: u64) -> String {
    match number % 7 {
        0 => settings["input"]["value"] = json!([{ "name": "value", "pointer": "/value", "scale": 0.1 }]),
        1 => settings["output"]["increase"] = json!({ "restarts": true }),
        2 => settings["output"]["percentiles"] = json!({ "of": [90] }),
        3 => settings["input"]["label"] = json!([{ "name": "sender", "from": "key" }]),
        4 => settings["output"]["format"] = if number.is_multiple_of(2) { "connect" } else { "influx" }.into(),
        _ => {}
    }
    // Rules come, change and go, together with the other changes.
    match number / 7 % 4 {
        0 => settings["alarm"] = json!([]),
        1 => {
            settings["alarm"] =
                json!([{ "name": "high", "raise": "value > 300", "for": "2s" }, { "name": "offline", "silent": "11s" }])
        }
        2 => settings["alarm"] = json!([{ "name": "high", "metrics": ["value"], "silent": "10s" }]),
        _ => {
            let rules = settings.get_mut("alarm").and_then(Value::as_array_mut).into_iter().flatten();
            for rule in rules.filter(|rule| rule["name"] == "dry") {
                rule["raise"] = format!("latest.valve == 1 && latest.value < {number}").into();
            }
        }
    }
    if number.is_multiple_of(3)
        && let Some(devices) = settings.get_mut("devices")
    {
        devices["columns"]["limit"] = number.into();
    }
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
        0 => PartitionSelector::All,
        1 => PartitionSelector::Node(slot(dice, shape)),
        _ => PartitionSelector::Partitions(vec![partition]),
    };
    let to = Some(slot(dice, shape)).filter(|_| dice.chance(400));
    let allow_cold = dice.chance(200);
    let kind = match dice.below(20) {
        0..8 => OperationKind::Switchover { which, to, allow_cold },
        8..10 => OperationKind::Failover { which, to, allow_cold, allow_nofailover: false },
        10..12 => OperationKind::Pause { partition: one, for_ms: 200 + dice.below(4_000) },
        12 => OperationKind::Resume { partition: one },
        13..15 => OperationKind::Drain { slot: slot(dice, shape), evacuate: dice.chance(200) },
        15 => OperationKind::Undrain { slot: slot(dice, shape) },
        16 => OperationKind::ResetLogTime,
        _ => return Deed::Stop(through),
    };
    Deed::Ask(through, kind)
}

/// The token of the only operator.
pub const TOKEN: &str = "alice-0123456789-0123456789-0123456789";

pub fn token_hash() -> TokenHash {
    TokenHash(Sha256::digest(TOKEN).into())
}

pub fn request(kind: OperationKind) -> OperationRequest {
    OperationRequest {
        kind,
        by: "alice".to_owned(),
        reason: "simulated".to_owned(),
        request_id: None,
        dry_run: false,
        changes: Vec::new(),
    }
}

/// The operations that end all remaining pauses and drains.
pub fn tidy(view: &View) -> Vec<OperationKind> {
    let of_partition = |partition: &hotspare_cluster_core::view::PartitionView| {
        partition.pause.as_ref().map(|_| OperationKind::Resume { partition: Some(partition.partition) })
    };
    let all = view.pause.as_ref().map(|_| OperationKind::Resume { partition: None });
    let drained = view.nodes.iter().filter(|node| node.drain.is_some());
    let undrain = drained.map(|node| OperationKind::Undrain { slot: node.slot.clone() });
    all.into_iter().chain(view.partitions.iter().filter_map(of_partition)).chain(undrain).collect()
}
