//! Describes what a running operation is waiting for.

use hotspare_types::PartitionId;

use super::{Partition, Stage, State};
use crate::operation::{Operation, OperationKind, Step, StepState};

fn listed(partitions: &[PartitionId]) -> String {
    let numbers: Vec<String> = partitions.iter().map(ToString::to_string).collect();
    format!("{} {}", if partitions.len() == 1 { "partition" } else { "partitions" }, numbers.join(", "))
}

impl State {
    /// Returns a copy of the operation for display. If it is running, an empty `detail` is filled in with what it is waiting for.
    pub fn with_progress(&self, operation: &Operation) -> Operation {
        let mut shown = operation.clone();
        if operation.is_running() && operation.detail.is_none() {
            shown.detail = self.waits_for(operation);
        }
        shown
    }

    fn waits_for(&self, operation: &Operation) -> Option<String> {
        let of = |state: StepState| -> Vec<PartitionId> {
            let steps = operation.steps.iter().filter(|step: &&Step| step.state == state);
            steps.map(|step| step.partition).collect()
        };
        match &operation.kind {
            OperationKind::Drain { slot, evacuate } => {
                let node = self.holder(slot)?;
                let held = |holds: &dyn Fn(&Partition) -> bool| -> Vec<PartitionId> {
                    self.partitions.iter().filter(|(_, entry)| holds(entry)).map(|(number, _)| *number).collect()
                };
                // The old active keeps working until its successor has committed.
                let is_source = |entry: &Partition| {
                    let from = entry.order.as_ref().and_then(|order| order.from);
                    entry.active == Some(node) || (from == Some(node) && entry.stage == Stage::Ordered)
                };
                let actives = held(&is_source);
                let copies = held(&|entry| entry.standbys.contains(&node));
                if !actives.is_empty() {
                    return Some(format!("waits: {slot} still works on {}", listed(&actives)));
                }
                if *evacuate && !copies.is_empty() {
                    return Some(format!(
                        "waits: {slot} keeps its replicas of {} until their replacements are warm",
                        listed(&copies)
                    ));
                }
                Some("waits for the Raft leader to end it".to_owned())
            }
            OperationKind::Remove { slot } => {
                let node = self.holder(slot)?;
                Some(format!("waits until node id {node} of {slot} has left the Raft group"))
            }
            OperationKind::Switchover { .. } | OperationKind::Failover { .. } => {
                let waiting = of(StepState::Waiting);
                let ordered = of(StepState::Ordered);
                match (waiting.is_empty(), ordered.is_empty()) {
                    (_, false) => Some(format!("waits for the successor of {} to commit", listed(&ordered))),
                    (false, true) => Some(format!("waits: no successor has been chosen for {} yet", listed(&waiting))),
                    (true, true) => None,
                }
            }
            kind if kind.runs_on_actives() => {
                Some(format!("waits for the active of {}", listed(&of(StepState::Waiting))))
            }
            _ => None,
        }
    }
}
