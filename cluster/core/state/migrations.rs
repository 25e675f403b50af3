//! Reads the Raft logs and snapshots of releases before the previous one.
//!
//! An old log entry must have the effect that it had when it was committed, or nodes that replay it would differ from those that
//! load a snapshot. So the state machine still knows what each format level has changed.

use hotspare_types::{PREVIOUS_FORMAT_LEVEL, WallTime};

use super::{Command, Stage, State};
use crate::history::{EventKind, EventResult};
use crate::operation::{Operation, OperationKind, OperationRequest};

/// The operator's name in a migration.
const MIGRATED_BY: &str = "hotspare";

impl State {
    /// Raises a cluster of an older release to the previous release's level. It must precede all promotions.
    ///
    /// Unlike `upgrade finalize`, it needs only a quorum: older nodes are refused at the handshake.
    pub(crate) fn migration(&self, at: WallTime) -> Option<Command> {
        if self.nodes.is_empty() || self.has_format_level(PREVIOUS_FORMAT_LEVEL) {
            return None;
        }
        let request = OperationRequest {
            kind: OperationKind::Finalize { level: PREVIOUS_FORMAT_LEVEL },
            by: MIGRATED_BY.to_owned(),
            reason: "the data is from an older release".to_owned(),
            request_id: None,
            dry_run: false,
            changes: Vec::new(),
        };
        Some(Command::Begin { request: Box::new(request), steps: Vec::new(), at })
    }

    /// Whether an automatic promotion is ignored if a pause was committed after it was planned.
    pub(super) fn has_strict_pause(&self) -> bool {
        self.has_format_level(3)
    }

    /// Whether a drill names the nodes that it fails.
    pub(super) fn records_drill_targets(&self) -> bool {
        self.has_format_level(5)
    }

    /// Whether an adopted partition records that it is the first of its topic.
    pub(super) fn records_new_topics(&self) -> bool {
        self.has_format_level(7)
    }

    /// Whether the history records when the cluster was protected again.
    pub(super) fn records_protection(&self) -> bool {
        self.has_format_level(8)
    }

    /// Whether each group of operations has a limit of its own.
    pub(super) fn groups_operations(&self) -> bool {
        self.has_format_level(10)
    }

    /// Whether the state records the version of each node.
    pub(crate) fn records_versions(&self) -> bool {
        self.has_format_level(10)
    }

    /// The version that the cluster ran before it recorded versions. Only one release has format level 9, but a migration also
    /// brings the data of older releases to that level.
    pub(super) fn unrecorded_version(&self) -> Option<&'static str> {
        let is_migration = |operation: &Operation| {
            matches!(operation.kind, OperationKind::Finalize { .. }) && operation.by == MIGRATED_BY
        };
        if self.records_versions() || self.operations.iter().any(is_migration) { None } else { Some("0.6.0") }
    }

    /// Derives `Partition::had_state` from the history, if the snapshot's writer knew no format level above 4.
    pub fn infer_had_state(&mut self, writer_level: u32) {
        if writer_level >= 5 {
            return;
        }
        let history = &self.history;
        let successes: u64 = history.ended.iter().filter(|(key, _)| key.ends_with("/success")).map(|(_, n)| n).sum();
        let retained = history.events.iter().filter(|event| event.result == EventResult::Success).count();
        let success_was_trimmed = successes > retained as u64;
        for (partition, entry) in &mut self.partitions {
            let events = || history.events.iter().filter(|event| event.partition == *partition);
            let is_complete = entry.order.is_none() || events().any(|event| event.kind == EventKind::Initial);
            // A successful promotion that was trimmed from the history may belong to any partition. When in doubt, set
            // `had_state`: at worst, an operator has to intervene needlessly.
            entry.had_state = entry.stage == Stage::Confirmed
                || events().any(|event| event.result == EventResult::Success)
                || (success_was_trimmed && !is_complete);
        }
    }
}
