//! The wording of operations in the history. The API, the CLI and the reports all print these lines.

use std::collections::BTreeSet;
use std::fmt::Display;

use hotspare_types::sensors::release::none_forgotten;
use hotspare_types::units::Timespan;
use hotspare_types::{InputPosition, PartitionId, Slot, printable};

use super::{Operation, OperationKind, OperationState, PartitionSelector, Step, StepState};

/// A longer list is shown as a count.
const LISTED_MAX: usize = 5;
/// A longer change of a setting is shown without its values.
const CHANGE_CHARS_MAX: usize = 100;

impl Operation {
    /// One line that says what was requested, and for what. It omits the operator, the reason, the time and the result.
    #[must_use]
    pub fn summary(&self) -> String {
        let text = match &self.kind {
            OperationKind::Switchover { which, to, .. } => format!("switch over {}", self.moves(which, to.as_ref())),
            OperationKind::Failover { which, to, .. } => format!("fail over {}", self.moves(which, to.as_ref())),
            OperationKind::Pause { partition, for_ms } => {
                format!("pause automatic changes of {} for {}", scope(*partition), Timespan::from_ms(*for_ms))
            }
            OperationKind::Resume { partition } => format!("resume automatic changes of {}", scope(*partition)),
            OperationKind::Drain { slot, evacuate: false } => format!("drain {slot}"),
            OperationKind::Drain { slot, evacuate: true } => format!("drain {slot} and move its standbys"),
            OperationKind::Undrain { slot } => format!("undrain {slot}"),
            OperationKind::Remove { slot } => format!("remove {slot}"),
            OperationKind::Replace { slot } => format!("declare the disk of {slot} lost"),
            OperationKind::UnsafeRecover { lost, .. } => {
                format!("recover the cluster without {}", listed("node", lost.iter().map(|node| &node.slot)))
            }
            OperationKind::Finalize { level } => format!("finalize the upgrade: {}", self.upgrade(*level)),
            OperationKind::ChangeVersion { slot, version_before, version } => {
                format!("change {slot} from version {version_before} to {version}")
            }
            OperationKind::Drill { scenarios, .. } => format!("run the drill {}", scenarios.join(", ")),
            OperationKind::TargetDrill { drill, .. } => format!("name the targets of the drill {drill}"),
            OperationKind::FinishDrill { drill, .. } => format!("finish the drill {drill}"),
            OperationKind::Configure { .. } => format!("change {}", self.changed_settings()),
            OperationKind::RestartInput { which, from } => {
                let position = match from {
                    InputPosition::Start => "start",
                    InputPosition::End => "end",
                };
                format!("restart the input of {} at its {position}", self.partitions(which))
            }
            OperationKind::ResetDevice { device, time: None } => format!("reset device {device:?}"),
            OperationKind::ResetDevice { device, time: Some(time) } => format!("reset device {device:?} to {time}"),
            OperationKind::ResetLogTime => "reset the log time".to_owned(),
            OperationKind::ForgetDevice { .. } => {
                let devices = self.kind.forgotten_devices();
                format!("forget {}", listed("device", devices.iter().map(|device| format!("{device:?}"))))
            }
            OperationKind::ReleaseDevices { .. } => {
                format!("release the devices that have left {}", self.partitions(&PartitionSelector::All))
            }
            OperationKind::AdoptPartitions { count, .. } => format!("adopt new partitions, to a total of {count}"),
        };
        printable(&text).into_owned()
    }

    /// The steps, without those of `forget-device` that had nothing to do.
    #[must_use]
    pub fn steps_with_effect(&self) -> Vec<&Step> {
        let nothing = Some(none_forgotten(&self.kind.forgotten_devices()));
        self.steps.iter().filter(|step| step.detail != nothing).collect()
    }

    /// The state, with the detail if that adds to the summary: `done`, or `failed: 1 of 2 not done`.
    #[must_use]
    pub fn outcome(&self) -> String {
        let is_forgetting = matches!(self.kind, OperationKind::ForgetDevice { .. });
        let state = match self.state {
            OperationState::Running => "running",
            OperationState::Done if is_forgetting && self.steps_with_effect().is_empty() => "nothing was forgotten",
            OperationState::Done => "done",
            OperationState::Failed => "failed",
        };
        match &self.detail {
            // The detail of a drill has its verdict.
            Some(detail) if self.drill_verdict().is_some() => printable(detail).into_owned(),
            Some(detail) if self.state != OperationState::Done => format!("{state}: {}", printable(detail)),
            _ => state.to_owned(),
        }
    }

    /// What the summary may leave out: each changed setting, each of several devices, and why steps have failed.
    #[must_use]
    pub fn details(&self) -> Vec<String> {
        let mut details = self.changes.clone();
        let devices = self.kind.forgotten_devices();
        if devices.len() > 1 {
            details.extend(devices);
        }
        for step in self.steps.iter().filter(|step| step.state == StepState::Failed) {
            details.push(format!("partition {}: {}", step.partition, step.detail.as_deref().unwrap_or("failed")));
        }
        details
    }

    fn partitions(&self, which: &PartitionSelector) -> String {
        match which {
            PartitionSelector::Partitions(partitions) => listed("partition", partitions),
            PartitionSelector::Node(_) | PartitionSelector::All => {
                listed("partition", self.steps.iter().map(|step| step.partition))
            }
        }
    }

    /// For example `partition 1 from a to b`. If the request names no target, the targets are those chosen so far.
    fn moves(&self, which: &PartitionSelector, target: Option<&Slot>) -> String {
        let sources = self.steps.iter().filter_map(|step| Some(&step.from.as_ref()?.slot));
        let chosen = self.steps.iter().filter_map(|step| Some(&step.to.as_ref()?.slot));
        self.partitions(which) + &nodes("from", sources) + &nodes("to", chosen.chain(target))
    }

    /// For example `version 0.6.0 → 0.7.0, format level 9 → 10`.
    fn upgrade(&self, level: u32) -> String {
        let levels = match &self.detail {
            Some(detail) if self.state == OperationState::Done => detail.clone(),
            _ => format!("format level {level}"),
        };
        [&self.changes[..], &[levels]].concat().join(", ")
    }

    fn changed_settings(&self) -> String {
        match &self.changes[..] {
            [] => "the settings".to_owned(),
            [change] if change.chars().count() <= CHANGE_CHARS_MAX => format!("setting {change}"),
            changes => listed("setting", changes.iter().filter_map(|change| change.split(": ").next())),
        }
    }
}

fn scope(partition: Option<PartitionId>) -> String {
    partition.map_or_else(|| "the cluster".to_owned(), |partition| format!("partition {partition}"))
}

/// For example `partition 1`, `partitions 1, 2` or `12 partitions`.
fn listed(noun: &str, items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    match items.len() {
        1 => format!("{noun} {}", items[0]),
        2..=LISTED_MAX => format!("{noun}s {}", items.join(", ")),
        count => format!("{count} {noun}s"),
    }
}

/// For example ` to a, b`. Empty if there is no node.
fn nodes<'a>(preposition: &str, slots: impl Iterator<Item = &'a Slot>) -> String {
    let slots = Vec::from_iter(BTreeSet::from_iter(slots.map(|slot| slot.0.as_str())));
    match slots.len() {
        0 => String::new(),
        1..=LISTED_MAX => format!(" {preposition} {}", slots.join(", ")),
        count => format!(" {preposition} {count} nodes"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn operation(mut fields: Value) -> Operation {
        let defaults = json!({"id": "op-1", "by": "alice", "reason": "rack 4", "at": "2026-03-01T14:00:00Z", "state": "done", "steps": []});
        for (name, value) in defaults.as_object().unwrap() {
            fields.as_object_mut().unwrap().entry(name).or_insert_with(|| value.clone());
        }
        serde_json::from_value(fields).unwrap()
    }

    fn step(partition: u32, from: &str, to: Option<&str>) -> Value {
        let node = |slot| json!({"slot": slot, "node_id": 1});
        json!({
            "partition": partition, "from": node(from), "to": to.map(node), "epoch_before": 1, "state": "done",
            "phases_ms": crate::history::Phases::default(),
        })
    }

    #[test]
    fn forgetting_an_unknown_device_is_not_called_done() {
        let outcome = |details: [&str; 2]| {
            let steps = details.map(|detail| {
                let mut step = step(0, "a", None);
                step["detail"] = detail.into();
                step
            });
            operation(json!({"kind": "forget_device", "device": "d", "steps": steps})).outcome()
        };
        assert_eq!(outcome(["has no device \"d\""; 2]), "nothing was forgotten");
        assert_eq!(outcome(["has no device \"d\"", "\"d\" was forgotten at input offset 7"]), "done");
    }

    #[test]
    fn a_summary_names_the_target() {
        let two = [step(0, "a", Some("b")), step(2, "a", Some("c"))];
        let many = Vec::from_iter((0..12).map(|partition| step(partition, "a", None)));
        let long = format!("alarm: {} → unset", "x".repeat(CHANGE_CHARS_MAX));
        for (fields, expected) in [
            (
                json!({"kind": "switchover", "which": {"node": "a"}, "allow_cold": false, "steps": two}),
                "switch over partitions 0, 2 from a to b, c",
            ),
            (
                json!({"kind": "failover", "which": "all", "to": "b", "allow_cold": false, "allow_nofailover": false, "steps": many}),
                "fail over 12 partitions from a to b",
            ),
            (
                json!({"kind": "pause", "partition": 1, "for_ms": 3_600_000}),
                "pause automatic changes of partition 1 for 1h",
            ),
            (json!({"kind": "resume"}), "resume automatic changes of the cluster"),
            (json!({"kind": "drain", "slot": "a", "evacuate": true}), "drain a and move its standbys"),
            (
                json!({"kind": "finalize", "level": 10, "changes": ["version 0.6.0 → 0.7.0"], "detail": "format level 9 → 10"}),
                "finalize the upgrade: version 0.6.0 → 0.7.0, format level 9 → 10",
            ),
            (
                json!({"kind": "finalize", "level": 10, "state": "failed", "detail": "too late"}),
                "finalize the upgrade: format level 10",
            ),
            (
                json!({"kind": "configure", "settings": "{}", "changes": ["window.grace: 5s → 7s"]}),
                "change setting window.grace: 5s → 7s",
            ),
            (json!({"kind": "configure", "settings": "{}", "changes": [long]}), "change setting alarm"),
            (
                json!({"kind": "configure", "settings": "{}", "changes": ["a: 1 → 2", "b: 3 → 4"]}),
                "change settings a, b",
            ),
            (
                json!({"kind": "restart_input", "which": {"partitions": [3]}, "from": "end"}),
                "restart the input of partition 3 at its end",
            ),
            (
                json!({"kind": "forget_device", "device": "fz-7 ", "others": ["a\nb"]}),
                r#"forget devices "fz-7 ", "a\nb""#,
            ),
            (json!({"kind": "drill", "scenarios": ["kill", "\n"], "for_ms": 1}), r"run the drill kill, \u000a"),
        ] {
            assert_eq!(operation(fields).summary(), expected);
        }
    }

    #[test]
    fn an_outcome_has_the_detail_of_a_failure_and_of_a_drill() {
        let outcomes = [
            json!({"kind": "resume", "detail": "as the summary says"}),
            json!({"kind": "resume", "state": "failed", "detail": "1 of 2 not done"}),
            json!({"kind": "drill", "scenarios": [], "for_ms": 1, "detail": "pass: 40 ms"}),
        ];
        assert_eq!(
            outcomes.map(|fields| operation(fields).outcome()),
            ["done", "failed: 1 of 2 not done", "pass: 40 ms"]
        );
    }
}
